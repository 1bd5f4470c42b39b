package replica

import (
	"net/netip"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// outcome records the error with which a read or a write ends.
type outcome struct{ err error }

func (o *outcome) Partitions(row.Partitions) error { return nil }
func (o *outcome) ReadDone(err error)              { o.err = err }
func (o *outcome) WriteDone(w *LocalWrite)         { o.err = w.Err }

// twoNodes returns a ring in which node 1 owns the tokens up to "m" and above "t", and node 2 those between.
func twoNodes(t *testing.T) *meta.State {
	by := token.ByteOrderedPartitioner{}
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c", Partitioner: by.Name()}}
	for i, key := range []string{"m", "t"} {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)}), 7000)
		changes = append(changes,
			meta.Register{Node: meta.Node{HostID: helenus.HostID{byte(i + 1)}, Broadcast: at, Listen: at,
				Native: at, Datacenter: "dc", Rack: "r", Tokens: []token.Token{by.Token([]byte(key))},
				Level: meta.CurrentLevel}})
	}
	replication := ddl.Property{Name: "replication", IsMap: true, Map: map[string]string{"class": "SimpleStrategy"}}
	changes = append(changes, ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{replication}},
		ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, KeyClauses: 1, PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Blob)}}})
	s := meta.New(nil)
	for _, c := range changes {
		var err error
		if s, err = meta.Apply(s, c); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// TestMisroutedRequests: every kind of request for another node's token is rejected before it reaches
// the store, which this replica does not have.
func TestMisroutedRequests(t *testing.T) {
	s := twoNodes(t)
	table := s.Schema.Find("ks", "t")
	r := New(Options{Self: helenus.HostID{1}, States: fixed{s}})
	defer r.Close()
	key := func(k string) row.Key { return row.Key{Prefix: s.Partitioner.Prefix([]byte(k)), Bytes: []byte(k)} }
	at := func(k string, inclusive bool) row.Bound {
		return row.TokenBound(s.Partitioner.Token([]byte(k)), inclusive)
	}
	var b row.Builder
	b.Reset()
	for _, k := range []string{"a", "p", "z"} {
		b.Begin(table, []byte(k))
		b.DeletePartition(row.Deletion{Timestamp: 1, LocalTime: 1})
	}
	mutation, open := b.Finish(nil), row.Bound{Open: true}
	read := func(c row.Command) func(*outcome) {
		c.Table = table
		return func(o *outcome) { r.Read(s.Epoch, &c, o) }
	}
	requests := map[string]func(o *outcome){
		"write":            func(o *outcome) { r.Write(&LocalWrite{Epoch: s.Epoch, Mutation: mutation, Owner: o}) },
		"hint":             func(o *outcome) { r.ApplyHint(&LocalWrite{Epoch: s.Epoch, Mutation: mutation, Owner: o}) },
		"keys":             read(row.Command{Keys: []row.Key{key("a"), key("t")}}),
		"whole ring":       read(row.Command{Start: open, End: open}),
		"range ends late":  read(row.Command{Start: at("a", false), End: at("n", true)}),
		"range from token": read(row.Command{Start: at("t", true), End: open}),
		"paxos": func(o *outcome) {
			r.ReadSeveral(s.Epoch, table.ID, []byte("p"), func(store.ReadMode) error { return nil }, o.ReadDone)
		},
	}
	for name, request := range requests {
		var o outcome
		request(&o)
		if o.err == nil || !strings.Contains(o.err.Error(), "is not a replica of token") {
			t.Errorf("%s: got %v", name, o.err)
		}
	}
	if n := r.Stats().Misrouted.Load(); n != uint64(len(requests)) {
		t.Errorf("counted %d of %d requests", n, len(requests))
	}
	if err := r.Confirm(t.Context(), s.Epoch); err != nil { // hangs if a rejected request stays in the barrier
		t.Error(err)
	}
	for _, c := range []row.Command{{Keys: []row.Key{key("m"), key("u")}}, {Start: open, End: at("m", true)},
		{Start: at("t", false), End: open}} {
		c.Table = table
		if err := r.checkCommand(s, &c); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestReadOfFormerPendingReplicaIsStale(t *testing.T) {
	s := twoNodes(t)
	s.WritersEpoch = s.Epoch // as when a movement has just ended
	r := New(Options{Self: helenus.HostID{1}, States: fixed{s}})
	defer r.Close()
	var o outcome
	r.Read(s.Epoch-1, &row.Command{Table: s.Schema.Find("ks", "t"), Keys: []row.Key{{Bytes: []byte("p")}}}, &o)
	if o.err == nil || r.Stats().Refused.Load() != 1 || r.Stats().Misrouted.Load() != 0 {
		t.Errorf("got %v", o.err)
	}
}

// A node may have given up a key and be about to get it back, so replicating the key is not enough.
func TestReadOfEarlierReadersIsStale(t *testing.T) {
	s := twoNodes(t)
	s.ReadersEpoch = s.Epoch
	r := New(Options{Self: helenus.HostID{1}, States: fixed{s}})
	defer r.Close()
	command := &row.Command{Table: s.Schema.Find("ks", "t"), Keys: []row.Key{{Bytes: []byte("a")}}}
	if err := r.checkCommand(s, command); err != nil {
		t.Fatal(err)
	}
	// ReadStored comes first: if it is admitted, it reports the missing store as an error, whereas Read would panic.
	for _, read := range []func(meta.Epoch, *row.Command, ReadOwner){r.ReadStored, r.Read} {
		var o outcome
		read(s.Epoch-1, command, &o)
		if ReasonOf(o.err) != ReasonOutdated {
			t.Fatalf("got %v, want a stale read", o.err)
		}
	}
}
