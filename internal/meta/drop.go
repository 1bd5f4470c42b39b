package meta

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

// Drop is a statement that has retired table IDs. Nodes name their automatic snapshots after its time, so that they all
// use the same name, including a node that was down and learns of the statement later.
type Drop struct {
	Tables []schema.TableID // sorted
	Millis int64            // the proposer's time, in milliseconds since 1970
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
	if drop.Millis != 0 {
		s.addDrop(drop, old.Keyspaces[keyspace])
	}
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
