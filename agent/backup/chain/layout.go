package chain

import (
	"errors"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// Table names a table that is backed up.
type Table struct {
	ID             schema.TableID
	Keyspace, Name string
}

// String returns keyspace.table.
func (t Table) String() string { return t.Keyspace + "." + t.Name }

// layout is the part of the metadata that planning needs: the tables and their replicas. It is not encrypted, so that
// nodes can compute the restore window and prune without the private key.
type layout struct {
	Nodes      []layoutNode
	Placements []placement
	Tables     []layoutTable
	// Paxos and Batches are the system tables that can hold the only copy of an acknowledged write.
	Paxos, Batches schema.TableID
	Settings       Settings
}

// Settings are those settings of the backup that a restore must know.
type Settings struct {
	Changed     meta.Epoch // when the backup's settings last changed
	Datacenters []string   // the datacenters that are backed up; empty means all
	// LagMax is how many seconds one node's archive may be behind another's without anything being wrong.
	LagMax int64
}

// includes reports whether a restore needs a majority of the replicas in a datacenter.
func (l *layout) includes(q Query, dc helenus.Datacenter) bool {
	names := q.Datacenters
	if len(names) == 0 {
		names = l.Settings.Datacenters
	}
	return len(names) == 0 || slices.Contains(names, string(dc))
}

type layoutNode struct {
	Host       helenus.HostID
	Datacenter helenus.Datacenter
	Address    string
}

func (n layoutNode) String() string { return n.Address + " in " + string(n.Datacenter) }

// placement lists the replicas that serve reads, for all keyspaces with one replication.
type placement struct {
	// PerDatacenter is set if each datacenter has quorums of its own.
	PerDatacenter bool
	Ranges        []replicaRange
}

type replicaRange struct {
	Range    token.Range
	Replicas []uint16 // indexes into layout.Nodes
}

type layoutTable struct {
	Table
	Placement uint16         // index into layout.Placements
	FirstID   schema.TableID `cbor:",omitzero"` // zero in the table's first generation
	// Filled is set if the table already had rows when it appeared in the schema, because a restore published it.
	Filled bool
}

// Includes reports whether nodes back up a table. They do for all user tables except materialized views, which a
// restore rebuilds, and for the two system tables that can hold writes to them.
func Includes(t *schema.Table) bool {
	if meta.IsSystemKeyspace(t.Keyspace) {
		return t.Keyspace == "system" && (t.Name == "paxos" || t.Name == "batches")
	}
	return t.View == nil && !t.Staged && !t.Virtual
}

// Tables returns the tables that Includes accepts.
func Tables(s *meta.State) (out []*schema.Table) {
	for _, ks := range s.Schema.Sorted() {
		out = append(out, slices.DeleteFunc(ks.SortedTables(), func(t *schema.Table) bool { return !Includes(t) })...)
	}
	return out
}

func layoutOf(s *meta.State, settings Settings) *layout {
	l := &layout{Settings: settings,
		Paxos: s.Schema.Find("system", "paxos").ID, Batches: s.Schema.Find("system", "batches").ID}
	nodes := map[helenus.HostID]uint16{}
	for i, n := range s.Nodes {
		nodes[n.HostID] = uint16(i)
		l.Nodes = append(l.Nodes, layoutNode{n.HostID, n.Datacenter, n.Broadcast.Addr().String()})
	}
	var placements []*ring.Placement
	for _, t := range Tables(s) {
		if meta.IsSystemKeyspace(t.Keyspace) {
			continue
		}
		p := s.Placement(t.Keyspace)
		i := slices.Index(placements, p)
		if i < 0 {
			i = len(placements)
			placements = append(placements, p)
			l.Placements = append(l.Placements, placementOf(p, nodes))
		}
		l.Tables = append(l.Tables, layoutTable{
			Table:     Table{t.ID, t.Keyspace, t.Name},
			Placement: uint16(i),
			FirstID:   t.TruncatedFrom,
			Filled:    t.Published,
		})
	}
	return l
}

func placementOf(p *ring.Placement, nodes map[helenus.HostID]uint16) placement {
	// A strategy that ignores datacenters reports its whole factor for every name, even the empty one.
	out := placement{PerDatacenter: p.Strategy.FactorIn("") == 0}
	for _, r := range p.Ranges() {
		one := replicaRange{Range: r.Range}
		for _, n := range r.Replicas {
			one.Replicas = append(one.Replicas, nodes[n.HostID])
		}
		out.Ranges = append(out.Ranges, one)
	}
	return out
}

// table returns the table with an id, or nil.
func (l *layout) table(id schema.TableID) *layoutTable {
	if i := slices.IndexFunc(l.Tables, func(t layoutTable) bool { return t.ID == id }); i >= 0 {
		return &l.Tables[i]
	}
	return nil
}

func decodeLayout(b []byte) (*layout, error) {
	l := new(layout)
	if err := codec.Decode(b, l); err != nil {
		return nil, err
	}
	for _, t := range l.Tables {
		if int(t.Placement) >= len(l.Placements) {
			return nil, fmt.Errorf("table %s has no replicas", t.Table)
		}
	}
	for _, p := range l.Placements {
		for _, r := range p.Ranges {
			if len(r.Replicas) > 0 && int(slices.Max(r.Replicas)) >= len(l.Nodes) {
				return nil, errors.New("a replica is not a member")
			}
		}
	}
	return l, nil
}

// Note is what a node appends to its commit log for the backup, besides mutations. At most one field is set; the
// notes of changefeeds have none.
type Note struct {
	Metadata *Metadata `cbor:",omitzero"`
	Repairs  *Metadata `cbor:",omitzero"` // its State is a delta, and it has no Layout; see NoteRepairs
	Break    *Break    `cbor:",omitzero"`
	Piece    *Piece    `cbor:",omitzero"`
	// Disabled stands for a gap, in a log that is still retained for changefeeds. The notes of the backup end here.
	Disabled bool `cbor:",omitzero"`
}

// Metadata is the cluster metadata as a node notes it, just before it starts to serve requests of that epoch.
type Metadata struct {
	Epoch         meta.Epoch
	Content       meta.Epoch // of the last change that can have altered the layout
	Layout, State []byte     // compressed
	// Emptied are the tables that this epoch has created or truncated. The note is an empty base backup of each.
	Emptied []schema.TableID
}

// NoteMetadata returns the note for a State. before is the State that the node used until now; it is nil if the node
// has just started. filled are tables that have gained rows since the store applied s. The result leaves out the
// cluster's keys, and of its jobs all but the definitions and topics of changefeeds.
func NoteMetadata(before, s *meta.State, settings Settings, filled []schema.TableID) []byte {
	stored := *s
	stored.Jobs = s.Feeds()
	stored.Security = nil
	stored.PagingKey = meta.PagingKey{}
	m := &Metadata{Epoch: s.Epoch, Content: contentEpoch(s, settings),
		Layout: pack(nil, codec.Append(nil, layoutOf(s, settings))), State: pack(nil, meta.EncodeState(nil, &stored))}
	for _, t := range Tables(s) {
		if before == nil || slices.Contains(filled, t.ID) {
			continue
		}
		if before.Schema.Table(t.ID) == nil && !t.Published {
			m.Emptied = append(m.Emptied, t.ID)
		}
	}
	return codec.Append(nil, Note{Metadata: m})
}

func contentEpoch(s *meta.State, settings Settings) meta.Epoch {
	return max(s.ContentEpoch, settings.Changed)
}

// NoteRepairs takes the place of NoteMetadata if only the repair times have changed. In a large cluster that happens
// every few seconds, and the whole metadata has megabytes. The log must have the repair times of before already.
func NoteRepairs(before, s *meta.State, settings Settings) []byte {
	delta := pack(nil, meta.EncodeRepairDelta(nil, before, s))
	return codec.Append(nil, Note{Repairs: &Metadata{Epoch: s.Epoch, Content: contentEpoch(s, settings), State: delta}})
}

// Piece is a part of a note that is too large for one record. The note counts as written at its last piece.
type Piece struct {
	Index, Count int
	Bytes        []byte
}

// pieceOverhead is at least the size of a note with an empty Piece.
const pieceOverhead = 64

// Split returns the records of at most bytesMax bytes in which to append a note to the commit log. No other note of
// the backup may come between them, and no Batch may end between them.
func Split(note []byte, bytesMax int) (records [][]byte) {
	if len(note) <= bytesMax {
		return [][]byte{note}
	}
	parts := slices.Collect(slices.Chunk(note, bytesMax-pieceOverhead))
	for i, part := range parts {
		records = append(records, codec.Append(nil, Note{Piece: &Piece{Index: i, Count: len(parts), Bytes: part}}))
	}
	return records
}

// NoteBreak returns the note that rows are about to enter some ranges of a table without passing the commit log. Nil
// ranges mean the whole ring.
func NoteBreak(table schema.TableID, ranges []token.Range) []byte {
	return codec.Append(nil, Note{Break: &Break{Table: table, Ranges: ranges}})
}

// NoteDisabled returns the note with Note.Disabled.
func NoteDisabled() []byte { return codec.Append(nil, Note{Disabled: true}) }

func decodeNote(b []byte) (n Note, err error) {
	err = codec.Decode(b, &n)
	return n, err
}
