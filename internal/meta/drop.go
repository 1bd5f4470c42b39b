package meta

import (
	"errors"
	"maps"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// Drop is a statement that has retired table IDs. Nodes name their automatic snapshots after its time, so that they all
// use the same name, including a node that was down and learns of the statement later.
type Drop struct {
	Tables []schema.TableID // sorted
	Millis int64            // the proposer's time, in milliseconds since 1970
	Epoch  Epoch            `cbor:",omitzero"`
	// Names lists the tables of the keyspace From whose names a DROP has freed, sorted. See NameReuse.
	Names []string             `cbor:",omitzero"`
	From  *KeyspaceReplication `cbor:",omitzero"`
}

// dropsMax limits State.Drops. A node that has missed more drops names the snapshots of the older ones by its own
// clock.
const dropsMax = 100

// noteDrop records the tables that a statement has dropped from the schema old, if any. It modifies s, which must be
// unpublished.
func (s *State) noteDrop(old *schema.Schema, statement ddl.Statement) {
	var keyspace string
	var drop Drop
	switch c := statement.(type) {
	case ddl.DropKeyspace:
		keyspace, drop.Millis = c.Name, c.Millis
	case ddl.DropTable:
		keyspace, drop.Millis = c.Keyspace, c.Millis
	case ddl.DropView:
		keyspace, drop.Millis = c.Keyspace, c.Millis
	}
	if drop.Millis == 0 {
		return
	}
	ks := old.Keyspaces[keyspace]
	// The decoder rejects some replication factors that earlier releases have accepted. They must not outlive the DROP.
	if from := (&KeyspaceReplication{keyspace, s.PlacedBy(ks)}); validateStruct(from, false) == nil {
		drop.From = from
	}
	for _, name := range slices.Sorted(maps.Keys(ks.Tables)) {
		if s.Schema.Find(keyspace, name) == nil {
			drop.Names = append(drop.Names, name)
		}
	}
	s.addDrop(drop, ks)
}

// addDrop completes a Drop with the tables of the given keyspaces that s no longer has, and records it if there are
// any. It modifies s, which must be unpublished.
func (s *State) addDrop(drop Drop, old ...*schema.Keyspace) {
	for _, ks := range old {
		for _, t := range ks.Tables {
			if s.Schema.Table(t.ID) == nil {
				drop.Tables = append(drop.Tables, t.ID)
			}
		}
	}
	if len(drop.Tables) > 0 {
		drop.Epoch = s.Epoch + 1
		slices.SortFunc(drop.Tables, compareTables)
		s.Drops = append(slices.Clone(s.Drops[max(0, len(s.Drops)+1-dropsMax):]), drop)
	}
}

// RemovedAt returns when a table's rows were last removed by TRUNCATE or DROP, by the proposer's clock and in
// milliseconds since 1970. It returns 0 if that is not known.
func (s *State) RemovedAt(id schema.TableID) int64 {
	if i, ok := s.findTruncation(id); ok && s.Truncations[i].Millis != 0 {
		return s.Truncations[i].Millis
	}
	for _, d := range slices.Backward(s.Drops) {
		if _, ok := slices.BinarySearchFunc(d.Tables, id, compareTables); ok {
			return d.Millis
		}
	}
	return 0
}

// NameReuse describes the creation of a table whose name a dropped table may have had. Replicas that have missed the DROP
// acknowledge writes to the dropped table, which their clients would take for writes to the new one. So every quorum of
// Replicas must have a node that has applied the epoch Freed before the table is used.
type NameReuse struct {
	Table    string // the qualified name
	Freed    Epoch
	Replicas *ring.Placement
}

// createdTable returns the names of the table that c creates. They are empty for other changes.
func createdTable(c Change) (keyspace, name string) {
	switch c := c.(type) {
	case Proposal:
		return createdTable(c.Change)
	case Creation:
		return createdTable(c.Change)
	case ddl.CreateTable:
		return c.Keyspace, c.Name
	case ddl.CopyTable:
		return c.Keyspace, c.Name
	}
	return "", ""
}

// NameReuse returns nil unless c would create a table under the name of a dropped one.
func (s *State) NameReuse(c Change) *NameReuse {
	keyspace, name := createdTable(c)
	if s.Placement(keyspace) == nil || s.Schema.Find(keyspace, name) != nil {
		return nil
	}
	for _, d := range slices.Backward(s.Drops) {
		if d.From != nil && d.From.Keyspace == keyspace && slices.Contains(d.Names, name) {
			return &NameReuse{keyspace + "." + name, d.Epoch, placementOf(d.From.Replication, s.Topology)}
		}
	}
	if len(s.Drops) == dropsMax { // an earlier drop may have freed any name
		return &NameReuse{keyspace + "." + name, s.Drops[0].Epoch, s.Placement(keyspace)}
	}
	return nil
}

// NameChecked returns c as a change whose proposer has waited for s.NameReuse(c). It fails if s lacks a DROP that matters:
// once the table exists, nothing keeps clients from using it. Below Level3, and for other changes, it returns c itself.
func (s *State) NameChecked(c Change) Change {
	keyspace, name := createdTable(c)
	if s.Level < Level3 || name == "" {
		return c
	}
	p := proposalOf(c)
	p.NameChecked = s.Epoch
	if s.Placement(keyspace) == nil {
		p.NameChecked = 1 // NameReuse has ignored all drops
	}
	return p
}

func (s *State) nameFreedSince(c Change, checked Epoch) bool {
	reuse := s.NameReuse(c)
	return reuse != nil && reuse.Freed > checked
}

var errNameUnchecked = helenus.Invalid("the proposer has missed a DROP that may have freed the table's name")

// IsNameUnchecked reports whether a change from NameChecked has failed, on any node, because its State was too old.
func IsNameUnchecked(err error) bool {
	e, ok := errors.AsType[*helenus.Error](err)
	return ok && e.Message == errNameUnchecked.Message
}
