package thrift

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"helenus"
	"helenus/agent/query"
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// writer translates the mutations of one column family.
type writer struct {
	*family
	session *session
	key     []byte // of the current row
	changes []query.Change
}

func (s *session) newWriter(name string, key []byte) (*writer, error) {
	f, err := s.family(name)
	if err != nil {
		return nil, err
	}
	return &writer{family: f, session: s, key: key}, f.checkKey(key)
}

func (w *writer) update() query.Update { return query.Update{Table: w.Table, Changes: w.changes} }

func (s *session) insert(key []byte, in ColumnParent, c Column, level Level) error {
	set := &ColumnOrSuperColumn{Column: &c}
	if in.Super != nil {
		set = &ColumnOrSuperColumn{Super: &SuperColumn{in.Super, []Column{c}}}
	}
	return s.batchMutate(Mutations{string(key): {in.Family: {{Set: set}}}}, level)
}

func (s *session) add(key []byte, in ColumnParent, c CounterColumn, level Level) error {
	set := &ColumnOrSuperColumn{Counter: &c}
	if in.Super != nil {
		set = &ColumnOrSuperColumn{CounterSuper: &CounterSuperColumn{in.Super, []CounterColumn{c}}}
	}
	return s.batchMutate(Mutations{string(key): {in.Family: {{Set: set}}}}, level)
}

func (s *session) remove(key []byte, path ColumnPath, timestamp int64, level *Level) error {
	return s.removePath(key, path, &timestamp, *cmp.Or(level, new(One)))
}

func (s *session) removeCounter(key []byte, path ColumnPath, level Level) error {
	return s.removePath(key, path, nil, level)
}

// removePath deletes counters if timestamp is nil.
func (s *session) removePath(key []byte, path ColumnPath, timestamp *int64, level Level) error {
	f, err := s.family(path.Family)
	if err != nil {
		return err
	}
	if err := f.checkCounters(timestamp == nil); err != nil {
		return err
	}
	d := &Deletion{Timestamp: timestamp, Super: path.Super}
	if path.Column != nil {
		if f.super && path.Super == nil {
			return f.errNoSuperColumn()
		}
		d.Predicate = &SlicePredicate{Names: [][]byte{path.Column}}
	}
	return s.batchMutate(Mutations{string(key): {path.Family: {{Deletion: d}}}}, level)
}

func (s *session) batchMutate(all Mutations, level Level) error { return s.mutate(all, false, level) }

func (s *session) atomicBatchMutate(all Mutations, level Level) error {
	return s.mutate(all, true, level)
}

func (s *session) mutate(all Mutations, logged bool, level Level) error {
	changes := map[string]query.Update{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		for name, mutations := range all[key] {
			w, err := s.newWriter(name, []byte(key))
			if err != nil {
				return err
			}
			w.changes = changes[name].Changes
			for _, m := range mutations {
				if err := w.mutate(m); err != nil {
					return err
				}
			}
			if len(w.changes) > 0 {
				changes[name] = w.update()
			}
		}
	}
	if len(changes) == 0 {
		return nil
	}
	byName := func(a, b query.Update) int { return cmp.Compare(a.Table.Name, b.Table.Name) }
	updates := slices.SortedFunc(maps.Values(changes), byName)
	return s.cells(&query.Cells{Updates: updates, Logged: logged}, level, Serial)
}

func (w *writer) mutate(m Mutation) error {
	switch {
	case (m.Set == nil) == (m.Deletion == nil):
		return helenus.Invalid("Mutation must have one and only one of column_or_supercolumn or deletion")
	case m.Deletion != nil:
		return w.delete(m.Deletion)
	}
	switch c := *m.Set; c {
	case ColumnOrSuperColumn{}:
	case ColumnOrSuperColumn{Column: c.Column}:
		return w.setColumns(nil, *c.Column)
	case ColumnOrSuperColumn{Super: c.Super}:
		return w.setColumns(c.Super.Name, c.Super.Columns...)
	case ColumnOrSuperColumn{Counter: c.Counter}:
		return w.addToCounters(nil, *c.Counter)
	case ColumnOrSuperColumn{CounterSuper: c.CounterSuper}:
		return w.addToCounters(c.CounterSuper.Name, c.CounterSuper.Columns...)
	}
	return helenus.Invalid("ColumnOrSuperColumn must have one (and only one) of column, super_column, counter and " +
		"counter_super_column")
}

func (f *family) checkCounters(want bool) error {
	switch {
	case want == f.counters:
		return nil
	case want:
		return helenus.Invalid("invalid operation for non commutative table %s", f.Name)
	}
	return helenus.Invalid("invalid operation for commutative table %s", f.Name)
}

func (f *family) errNoSuperColumn() error {
	return helenus.Invalid("A column cannot be specified without specifying a super column for super CF %s", f.Name)
}

// columnFor returns the table's column that stores the values of a Thrift column.
func (f *family) columnFor(name []byte) *schema.Column { return cmp.Or(f.declared(name), f.value) }

func (f *family) checkValue(name, value []byte) error {
	if value == nil {
		return helenus.Invalid("Column value is required")
	}
	if err := f.columnFor(name).Type.Validate(value); err != nil {
		return helenus.Invalid("(%s) [%s][%s][%.100q] failed validation", err.Error(), f.Keyspace, f.Name, name)
	}
	return nil
}

// parentOfCells returns the row or super column that a mutation writes columns or counters into.
func (f *family) parentOfCells(super []byte, counters bool) (parent, error) {
	p, err := f.parent(super)
	if err == nil && p.ofSuperColumns() {
		err = f.errNoSuperColumn()
	}
	return p, cmp.Or(f.checkCounters(counters), err)
}

func (w *writer) setColumns(super []byte, columns ...Column) error {
	p, err := w.parentOfCells(super, false)
	for i := 0; i < len(columns) && err == nil; i++ {
		c := &columns[i]
		if c.Timestamp == nil {
			return helenus.Invalid("Column timestamp is required")
		}
		err = cmp.Or(w.change(p, c.Name, query.Change{Value: c.Value, TTL: c.TTL, Timestamp: *c.Timestamp}),
			w.checkValue(c.Name, c.Value))
	}
	return err
}

func (w *writer) addToCounters(super []byte, counters ...CounterColumn) error {
	p, err := w.parentOfCells(super, true)
	for i := 0; i < len(counters) && err == nil; i++ {
		err = w.change(p, counters[i].Name, query.Change{Value: row.AppendCounterDelta(nil, counters[i].Value)})
	}
	return err
}

// change completes a change of the column or super column with the given name, and adds it.
func (w *writer) change(p parent, name []byte, c query.Change) error {
	clustering, err := p.clustering(name)
	switch {
	case err != nil:
		return err
	case p.ofSuperColumns():
		return w.deleteSpan(spanOf(clustering), c.Timestamp)
	}
	c.Key, c.Column = w.key, w.declared(name)
	if c.Column == nil {
		c.Column, c.Clustering = w.value, clustering
	}
	w.changes = append(w.changes, c)
	return nil
}

func (w *writer) delete(d *Deletion) error {
	p, err := w.parent(d.Super)
	switch {
	case err != nil:
		return err
	case d.Timestamp == nil && !w.counters:
		return helenus.Invalid("Deletion timestamp is not optional for non commutative table %s", w.Name)
	}
	timestamp := *cmp.Or(d.Timestamp, new(int64))
	switch {
	case d.Predicate != nil:
		return w.deleteSome(p, d.Predicate, timestamp)
	case d.Super != nil:
		return w.deleteSpan(spanOf(p.prefix), timestamp)
	}
	w.changes = append(w.changes, query.Change{Key: w.key, Timestamp: timestamp})
	return nil
}

func (w *writer) deleteSome(p parent, predicate *SlicePredicate, timestamp int64) error {
	err := predicate.check()
	for i := 0; i < len(predicate.Names) && err == nil; i++ {
		err = w.change(p, predicate.Names[i], query.Change{Timestamp: timestamp})
	}
	r := predicate.Range
	if r == nil || err != nil {
		return err
	}
	if p.prefix != nil {
		return unsupported("range deletions of subcolumns; delete them by name")
	}
	if _, err := p.span(r.Start, r.Finish, r.Reversed); err != nil {
		return err
	}
	// Cassandra uses Reversed only to validate a deletion. If the bounds descend, it deletes nothing.
	if s, err := p.span(r.Start, r.Finish, false); err == nil {
		return w.deleteSpan(s, timestamp)
	}
	return nil
}

func (w *writer) deleteSpan(s span, timestamp int64) error {
	w.changes = append(w.changes, query.Change{Key: w.key, Timestamp: timestamp, Range: &query.RowRange{
		Start: s.start.prefix, ExcludesStart: s.start.side > 0, End: s.end.prefix, ExcludesEnd: s.end.side < 0}})
	declared := w.declaredIn(w.slices(s))
	for _, d := range declared {
		w.changes = append(w.changes, query.Change{Key: w.key, Timestamp: timestamp, Column: d.Column})
	}
	return w.session.link.Charge(len(declared) * elementBytes)
}

// cas writes the columns in set if the columns in expect have the expected values. If expect is empty, it writes them
// only if the row has no columns.
func (s *session) cas(key []byte, name string, expect, set *[]Column, serial, commit Level) (*CASResult, error) {
	expected := *cmp.Or(expect, new([]Column))
	updates := *cmp.Or(set, new([]Column))
	w, err := s.newWriter(name, key)
	switch {
	case err != nil:
		return nil, err
	case w.super:
		return nil, helenus.Invalid("CAS does not support supercolumns")
	}

	for i := range updates {
		updates[i].Timestamp = new(int64) // the Paxos round chooses it
	}
	if err := w.setColumns(nil, updates...); err != nil {
		return nil, err
	}

	r, err := s.conditionReader(w.family, expected)
	if err != nil {
		return nil, err
	}
	r.command.Keys = []row.Key{s.key(key)}
	request := &query.Cells{Command: &r.command, Reader: r, Updates: []query.Update{w.update()}}
	if err := s.cells(request, commit, serial); err != nil {
		return nil, err
	}

	if r.Holds() {
		return &CASResult{Success: true}, nil
	}
	out := &CASResult{Current: []Column{}}
	for _, c := range r.firstRow() {
		out.Current = append(out.Current, *c.Column)
	}
	return out, nil
}

func (s *session) conditionReader(f *family, expected []Column) (*reader, error) {
	if len(expected) == 0 {
		r := s.newReader(f.first(1))
		r.command.Limits.Rows = 1
		r.condition = func(found []ColumnOrSuperColumn) bool { return len(found) == 0 }
		return r, nil
	}
	var names [][]byte
	for _, c := range expected {
		names = append(names, c.Name)
	}
	sel, err := parent{family: f}.selectNames(names...)
	if err != nil {
		return nil, err
	}
	r := s.newReader(sel)
	r.condition = func(found []ColumnOrSuperColumn) bool {
		values := map[string][]byte{}
		for _, c := range found {
			values[string(c.Column.Name)] = c.Column.Value
		}
		return !slices.ContainsFunc(expected, func(c Column) bool {
			value, exists := values[string(c.Name)]
			return exists != (c.Value != nil) || !bytes.Equal(value, c.Value)
		})
	}
	return r, nil
}
