package schema

import "cmp"

// A generation is one life of a table's data. CREATE starts the first, and each TRUNCATE retires one and starts the
// next. Table.ID names the generation, so nothing that was written, read or agreed for one generation can reach
// another. Clients and operators see Table.PublicID, which stays the same. See agent/cluster/catalog/doc.go.

// FirstID returns the ID of the table's first generation. Tables with the same FirstID have the same column IDs, and no
// statement can give a new table the FirstID of a dropped one.
func (t *Table) FirstID() TableID { return cmp.Or(t.TruncatedFrom, t.ID) }

// PublicID returns the ID that system_schema, DESCRIBE and the name of the table's directory show.
func (t *Table) PublicID() TableID { return cmp.Or(t.ChosenID, t.FirstID()) }

// SetID makes t, which must be an unshared copy, a new table with the given ID.
func (t *Table) SetID(id TableID) {
	t.ID = id
	t.TruncatedFrom = TableID{}
	t.ChosenID = TableID{}
}

// InGeneration returns the same definition for another generation of the table. The result shares its columns with t,
// so a request that was compiled for t can continue with it.
func (t *Table) InGeneration(id TableID) *Table {
	other := *t
	other.ID = id
	other.TruncatedFrom = t.FirstID()
	if t.withDropped != nil {
		other.withDropped = t.withDropped.InGeneration(id)
	}
	return &other
}

// Emptied returns the definition that a TRUNCATE gives the table. base is the new ID of a view's base table, and is
// ignored for other tables.
func (t *Table) Emptied(id, base TableID) *Table {
	next := t.InGeneration(id)
	next.Published = false
	if t.View != nil {
		view := *t.View
		view.Base = base
		next.View = &view
	}
	return next.Finish()
}

// Current returns the current generation of the live or staged table with the given FirstID, or nil if it was dropped.
func (s *Schema) Current(first TableID) *Table { return cmp.Or(s.truncated[first], s.tables[first]) }

// UsesID reports whether a live or staged table has the given ID, FirstID or PublicID.
func (s *Schema) UsesID(id TableID) bool {
	for _, t := range s.tables {
		if id == t.ID || id == t.FirstID() || id == t.PublicID() {
			return true
		}
	}
	return false
}

// index makes Table and Current find t. s must not be shared yet.
func (s *Schema) index(t *Table) {
	s.tables[t.ID] = t
	if t.TruncatedFrom == (TableID{}) {
		return
	}
	if s.truncated == nil {
		s.truncated = map[TableID]*Table{}
	}
	s.truncated[t.TruncatedFrom] = t
}
