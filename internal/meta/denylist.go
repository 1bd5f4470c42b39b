package meta

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"helenus"
)

// DeniedPartition is an entry of Cassandra's partition denylist. As in Cassandra, it refers to its table by name, and so
// stays in effect if the table is truncated, restored, or dropped and created again.
type DeniedPartition struct {
	Keyspace, Table string
	Key             []byte // the serialized partition key
}

// Denylist is sorted by keyspace, table and key.
type Denylist []DeniedPartition

// EditDenylist changes the denied partitions of one table.
type EditDenylist struct {
	Keyspace, Table string
	Add, Remove     [][]byte
	Clear           bool // remove all of the table's keys
}

const (
	// denylistBytesMax limits State.Denylist, because every member keeps it in memory.
	denylistBytesMax = 4 << 20
	// deniedOverheadBytes is the encoded size of a DeniedPartition without its values.
	deniedOverheadBytes = 24
)

// Of returns the entries of a table.
func (d Denylist) Of(keyspace, table string) Denylist {
	order := func(i int) int { return cmp.Or(cmp.Compare(d[i].Keyspace, keyspace), cmp.Compare(d[i].Table, table)) }
	from := sort.Search(len(d), func(i int) bool { return order(i) >= 0 })
	to := sort.Search(len(d), func(i int) bool { return order(i) > 0 })
	return d[from:to]
}

// Contains reports whether a partition is denied.
func (d Denylist) Contains(p DeniedPartition) bool {
	_, found := slices.BinarySearchFunc(d, p, compareDenied)
	return found
}

func compareDenied(a, b DeniedPartition) int {
	return cmp.Or(cmp.Compare(a.Keyspace, b.Keyspace), cmp.Compare(a.Table, b.Table), bytes.Compare(a.Key, b.Key))
}

// Kind implements Change.
func (EditDenylist) Kind() string { return "edit_denylist" }

func (d EditDenylist) apply(s *State) (*State, error) {
	if len(d.Add) > 0 && (IsSystemKeyspace(d.Keyspace) || s.Schema.Find(d.Keyspace, d.Table) == nil) {
		return nil, helenus.Invalid("Cannot denylist a partition of %q.%q: there is no such user table", d.Keyspace,
			d.Table)
	}

	removed := map[string]bool{}
	for _, key := range d.Remove {
		removed[string(key)] = true
	}
	next := slices.DeleteFunc(slices.Clone(s.Denylist), func(p DeniedPartition) bool {
		sameTable := p.Keyspace == d.Keyspace && p.Table == d.Table
		return sameTable && (d.Clear || removed[string(p.Key)])
	})

	for _, key := range d.Add {
		if len(key) == 0 {
			return nil, helenus.Invalid("Key may not be empty")
		}
		next = append(next, DeniedPartition{d.Keyspace, d.Table, key})
	}

	same := func(a, b DeniedPartition) bool { return compareDenied(a, b) == 0 }
	slices.SortFunc(next, compareDenied)
	next = slices.CompactFunc(next, same)
	if slices.EqualFunc(next, s.Denylist, same) {
		return s, nil
	}

	if next.sizeBytes() > denylistBytesMax {
		return nil, helenus.Invalid("The partition denylist would exceed %d MiB; delete some of its rows",
			denylistBytesMax>>20)
	}

	n := s.clone()
	n.Denylist = nil
	if len(next) > 0 {
		n.Denylist = next
	}
	return n, nil
}

func (d Denylist) sizeBytes() (n int) {
	for _, p := range d {
		n += len(p.Keyspace) + len(p.Table) + len(p.Key) + deniedOverheadBytes
	}
	return n
}
