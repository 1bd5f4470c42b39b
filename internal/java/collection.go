package java

import (
	"cmp"
	"math/bits"
	"slices"
)

// collection is a java.util.Collection or an array.
type collection interface {
	size() int
	// iterator returns a function that yields the next element. That function throws ConcurrentModificationException in
	// exactly the cases in which Java's iterator does.
	iterator(f *frame) func() (any, bool)
}

// list is an ArrayList or an array.
type list struct {
	items   []any
	fixed   bool // the list cannot change its size, as for the result of Arrays.asList
	changes int  // counts structural changes, like Java's modCount, for iterators to check
}

// dict is a LinkedHashMap or HashMap, or the map behind a set.
type dict struct {
	index   map[any]*entry // keyed by identity(key)
	order   []*entry       // in insertion order, including some removed entries
	changes int
	set     bool
	// hashed is true for a HashMap or HashSet, whose iteration order must match Java's: by hash bucket, and in
	// insertion order within a bucket. buckets holds the number of entries in each bucket of Java's hash table.
	hashed  bool
	buckets []int32
	// unordered is set once Java may have turned a bucket into a tree. We cannot reproduce the iteration order from
	// then on.
	unordered bool
}

type entry struct {
	key, value any
	hash       uint32
	removed    bool
}

// view is a Set, or the keySet, values or entrySet of a Map.
type view struct {
	dict *dict
	part part
}

type part uint8

const (
	keys part = iota
	values
	entries
)

func checkUnchanged(before, now int) {
	if before != now {
		throw("ConcurrentModificationException", "")
	}
}

func (l *list) size() int { return len(l.items) }

func (l *list) iterator(*frame) func() (any, bool) {
	i, changes := 0, l.changes
	return func() (any, bool) {
		if i == len(l.items) {
			return nil, false
		}
		checkUnchanged(changes, l.changes)
		i++
		return l.items[i-1], true
	}
}

// splice replaces the elements in [from, to).
func (l *list) splice(f *frame, from, to int, items ...any) {
	if l.fixed {
		if from != to || len(items) > 0 {
			throw("UnsupportedOperationException", "")
		}
		return
	}
	f.allocate(32 * len(items))
	f.step((len(l.items) - from) / 16)
	l.items = slices.Replace(l.items, from, to, items...)
	l.changes++
}

func (l *list) at(i int32) *any {
	if l.fixed {
		checkIndex("ArrayIndexOutOfBoundsException", i, len(l.items))
	}
	checkIndex("IndexOutOfBoundsException", i, len(l.items))
	return &l.items[i]
}

func (v view) size() int { return len(v.dict.index) }

func (v view) iterator(f *frame) func() (any, bool) {
	d := v.dict
	if d.unordered && len(d.index) > 1 {
		unsupported("iterating over a HashMap or HashSet with these keys (use LinkedHashMap or LinkedHashSet)")
	}
	f.step(len(d.order))
	rest := d.live()
	changes := d.changes
	if d.hashed {
		mask := uint32(len(d.buckets) - 1)
		slices.SortStableFunc(rest, func(a, b *entry) int { return cmp.Compare(a.hash&mask, b.hash&mask) })
	}
	return func() (any, bool) {
		if len(rest) == 0 {
			return nil, false
		}
		checkUnchanged(changes, d.changes)
		e := rest[0]
		rest = rest[1:]
		return [...]any{e.key, e.value, e}[v.part], true
	}
}

func (f *frame) items(c collection) []any {
	f.allocate(16 * c.size())
	out := make([]any, c.size())
	next := c.iterator(f)
	for i := range out {
		out[i], _ = next()
	}
	return out
}

func (f *frame) indexOf(c collection, v any) int32 {
	id := identity(v)
	return int32(slices.IndexFunc(f.items(c), func(x any) bool { f.step(1 + f.read(x)/32); return identity(x) == id }))
}

func (f *frame) newDict(set, hashed bool) *dict {
	f.allocate(256)
	return &dict{index: make(map[any]*entry), set: set, hashed: hashed}
}

func (d *dict) live() []*entry {
	return slices.DeleteFunc(slices.Clone(d.order), func(e *entry) bool { return e.removed })
}

func (d *dict) get(key, absent any) any {
	if e := d.index[identity(key)]; e != nil {
		return e.value
	}
	return absent
}

func (d *dict) has(key any) bool { return d.index[identity(key)] != nil }

func (d *dict) chain(e *entry) *int32 { return &d.buckets[int(e.hash)&(len(d.buckets)-1)] }

// resize sets the number of buckets to the next power of two that is at least n.
func (d *dict) resize(n int) {
	if d.hashed {
		d.buckets = make([]int32, 1<<bits.Len(uint(n-1)))
		for _, e := range d.index {
			*d.chain(e)++
		}
	}
}

func (f *frame) put(d *dict, key, value any) (old any) {
	id := identity(key)
	if e := d.index[id]; e != nil {
		old, e.value = e.value, value
		return old
	}

	f.allocate(128 + 2*addSize(0, key))
	e := &entry{key: key, value: value}
	if d.hashed {
		if d.buckets == nil {
			d.resize(16)
		}
		h := hashCode(key)
		e.hash = uint32(h) ^ uint32(h)>>16
		*d.chain(e)++
	}

	d.index[id], d.order = e, append(d.order, e)
	if d.hashed && *d.chain(e) > 8 {
		// When a bucket has more than 8 entries, Java doubles a small hash table. In a large table it turns the bucket
		// into a tree instead.
		if len(d.buckets) < 64 {
			d.resize(2 * len(d.buckets))
		} else {
			d.unordered = true
		}
	}

	d.changes++
	if len(d.index) > len(d.buckets)*3/4 {
		d.resize(2 * len(d.buckets))
	}
	return nil
}

func (d *dict) remove(key any) any {
	id := identity(key)
	e := d.index[id]
	if e == nil {
		return nil
	}
	delete(d.index, id)
	e.removed = true
	if d.hashed {
		*d.chain(e)--
	}
	d.changes++
	if len(d.order) > 2*len(d.index) {
		d.order = d.live()
	}
	return e.value
}

func (f *frame) clear(d *dict) {
	f.step(len(d.buckets) / 16)
	clear(d.buckets)
	d.index = make(map[any]*entry)
	d.order = nil
	d.changes++
}

func (f *frame) putAll(d, from *dict) {
	n := len(from.index)
	if n > 0 && d.buckets == nil {
		d.resize(n*4/3 + 1)
	}
	for d.hashed && n > len(d.buckets)*3/4 {
		d.resize(2 * len(d.buckets))
	}
	for _, e := range f.items(view{from, entries}) {
		f.read(e.(*entry).key)
		f.put(d, e.(*entry).key, e.(*entry).value)
	}
}

func (f *frame) addAll(to, from collection) bool {
	before := to.size()
	for _, v := range f.items(from) {
		f.add(to, v)
	}
	if l, ok := to.(*list); ok {
		l.splice(f, 0, 0) // counts as a change even if nothing was added
	}
	return to.size() > before
}

func (f *frame) add(to collection, v any) bool {
	before := to.size()
	if l, ok := to.(*list); ok {
		l.splice(f, before, before, v)
	} else if d := to.(view).dict; d.set {
		f.read(v)
		f.put(d, v, nil)
	} else {
		throw("UnsupportedOperationException", "")
	}
	return to.size() > before
}

func (f *frame) sort(l *list) {
	if len(l.items) > 1 && slices.Contains(l.items, nil) {
		unsupported("sorting null elements")
	}
	slices.SortStableFunc(l.items, func(a, b any) int { f.step(1 + f.read(a)/32); return int(compare(a, b)) })
	if !l.fixed {
		l.changes++
	}
}

func collectionMethods() table {
	asList := func(l *list) *list { return &list{items: l.items, fixed: true} }
	sortArray := func(f *frame, l *list) { f.sort(asList(l)) }
	return table{
		"int Collection.size()":        func(c collection) int32 { return int32(c.size()) },
		"boolean Collection.isEmpty()": func(c collection) bool { return c.size() == 0 },
		"boolean List.contains(K)":     func(f *frame, l *list, v any) bool { return f.indexOf(l, v) >= 0 },
		"int List.indexOf(K)":          (*frame).indexOf,
		"boolean List.add(E)":          (*frame).add, "boolean List.addAll(Collection<E>)": (*frame).addAll,
		"boolean Set.add(K)": (*frame).add, "boolean Set.addAll(Collection<K>)": (*frame).addAll,
		"E List.get(int)":    func(l *list, i int32) any { return *l.at(i) },
		"E List.set(int, E)": func(l *list, i int32, v any) any { v, *l.at(i) = *l.at(i), v; return v },
		"void List.clear()":  func(f *frame, l *list) { l.splice(f, 0, len(l.items)) },
		"void List.add(int, E)": func(f *frame, l *list, i int32, v any) {
			if !l.fixed {
				checkIndex("IndexOutOfBoundsException", i, len(l.items)+1)
			}
			l.splice(f, int(i), int(i), v)
		},
		"E List.remove(int)": func(f *frame, l *list, i int32) (old any) {
			if !l.fixed {
				old = *l.at(i)
			}
			l.splice(f, int(i), int(i)+1)
			return old
		},
		"boolean List.remove(K)": func(f *frame, l *list, v any) bool {
			i := int(f.indexOf(l, v))
			if i >= 0 {
				l.splice(f, i, i+1)
			}
			return i >= 0
		},
		"boolean Set.contains(K)": func(s view, v any) bool { return s.dict.has(v) },
		"boolean Set.remove(K)":   func(s view, v any) bool { had := s.dict.has(v); s.dict.remove(v); return had },
		"void Set.clear()":        func(f *frame, s view) { f.clear(s.dict) },

		"static ArrayList<E> ArrayList.new()": func(f *frame) *list { f.allocate(48); return &list{} },
		"static ArrayList<E> ArrayList.new(int)": func(f *frame, n int32) *list {
			f.allocate(48)
			if n < 0 {
				throw("IllegalArgumentException", "Illegal Capacity: %d", n)
			}
			return &list{}
		},
		"static ArrayList<E> ArrayList.new(Collection<E>)": func(f *frame, c collection) *list {
			return &list{items: f.items(c)}
		},
		"static List<E> Arrays.asList(E[])": asList, "static List<E> Arrays.asList(E...)": asList,
		"static void Collections.sort(List<K>)": (*frame).sort, "static void Arrays.sort(K[])": sortArray,
		"static void Arrays.sort(int[])": sortArray, "static void Arrays.sort(long[])": sortArray,
		"static void Arrays.sort(double[])": sortArray, "static void Arrays.sort(char[])": sortArray,
	}
}

func mapMethods() table {
	t := table{
		"int Map.size()":             func(d *dict) int32 { return int32(len(d.index)) },
		"boolean Map.isEmpty()":      func(d *dict) bool { return len(d.index) == 0 },
		"boolean Map.containsKey(K)": (*dict).has,
		"V Map.get(K)":               func(d *dict, key any) any { return d.get(key, nil) },
		"V Map.getOrDefault(K, V)":   (*dict).get,
		"V Map.put(K, V)":            (*frame).put,
		"V Map.putIfAbsent(K, V)": func(f *frame, d *dict, key, value any) any {
			if old := d.get(key, nil); old != nil {
				return old
			}
			return f.put(d, key, value)
		},
		"void Map.putAll(Map<K,V>)":             (*frame).putAll,
		"V Map.remove(K)":                       (*dict).remove,
		"void Map.clear()":                      (*frame).clear,
		"Set<E> Map.keySet()":                   func(d *dict) view { return view{d, keys} },
		"Collection<V> Map.values()":            func(d *dict) view { return view{d, values} },
		"Collection<Entry<E,V>> Map.entrySet()": func(d *dict) view { return view{d, entries} },
		"E Entry.getKey()":                      func(e *entry) any { return e.key },
		"V Entry.getValue()":                    func(e *entry) any { return e.value },
	}

	for class, hashed := range map[string]bool{"Hash": true, "LinkedHash": false} {
		newMap := "static " + class + "Map<E,V> " + class + "Map.new"
		t[newMap+"()"] = func(f *frame) *dict { return f.newDict(false, hashed) }
		t[newMap+"(Map<K,V>)"] = func(f *frame, from *dict) *dict {
			d := f.newDict(false, hashed)
			f.putAll(d, from)
			return d
		}
		newSet := "static " + class + "Set<E> " + class + "Set.new"
		t[newSet+"()"] = func(f *frame) view { return view{f.newDict(true, hashed), keys} }
		t[newSet+"(Collection<K>)"] = func(f *frame, from collection) view {
			s := view{f.newDict(true, hashed), keys}
			s.dict.resize(max(from.size()*4/3+1, 16))
			f.addAll(s, from)
			return s
		}
	}
	return t
}
