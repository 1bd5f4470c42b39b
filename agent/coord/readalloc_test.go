//go:build !race

package coord

import (
	"testing"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// noWire reaches nobody.
type noWire struct{}

func (noWire) Call(_ wire.Target, c *wire.Call) { c.Owner.CallDone(c) }

// TestLocalReadAllocations nothing though there are other nodes.
func TestLocalReadAllocations(t *testing.T) {
	self := helenus.HostID{1}
	n := new(counter)
	c := New(Options{Self: self, Datacenter: "dc", Partitioner: token.Murmur3Partitioner{}, Replica: new(echo),
		Tables: noTables{}, Wire: noWire{}})
	key := row.Key{Bytes: []byte("key")}
	open := row.Bound{Open: true}
	for name, cmd := range map[string]*row.Command{
		"by key": {Table: &schema.Table{Keyspace: "ks", Name: "t"}, Keys: []row.Key{key}},
		"all":    {Table: &schema.Table{Keyspace: "ks", Name: "t"}, Start: open, End: open},
	} {
		r := &Read{State: oneNode(t, self), Consistency: helenus.LocalOne, Done: n, Command: cmd}
		if got := testing.AllocsPerRun(500, func() { c.Read(r) }); got > 0 {
			t.Errorf("%s: %v allocations", name, got)
		}
		if r.Err != nil {
			t.Error(r.Err)
		}
	}
	if n.reads != 1002 {
		t.Errorf("%d reads", n.reads)
	}
}

func TestAllocations(t *testing.T) {
	self := helenus.HostID{1}
	e, n := new(echo), new(counter)
	c := New(Options{Self: self, Datacenter: "dc", Partitioner: token.Murmur3Partitioner{}, Replica: e,
		Tables: noTables{}, Wire: noCalls{}})
	state := oneNode(t, self)
	key := row.Key{Bytes: []byte("key")}
	w := &Write{State: state, Targets: []Target{{Keyspace: "ks", Key: key}}, Consistency: helenus.LocalOne, Done: n}
	r := &Read{State: state, Consistency: helenus.LocalOne, Done: n,
		Command: &row.Command{Table: &schema.Table{Keyspace: "ks", Name: "t"}, Keys: []row.Key{key}}}
	for name, do := range map[string]func(){"write": func() { c.Write(w) }, "read": func() { c.Read(r) }} {
		if got := testing.AllocsPerRun(500, do); got > 0 {
			t.Errorf("%s: %v allocations", name, got)
		}
	}
	if w.Err != nil || r.Err != nil || n.writes != 501 || n.reads != 501 {
		t.Errorf("%+v: %v, %v", n, w.Err, r.Err)
	}
	// What is kept for the next request must not bring an old error along.
	e.err = helenus.Errorf(helenus.CodeServer, "broken")
	c.Write(w)
	c.Read(r)
	if w.Err == nil || r.Err == nil {
		t.Errorf("no error: %v, %v", w.Err, r.Err)
	}
	e.err = nil
	c.Write(w)
	c.Read(r)
	if w.Err != nil || r.Err != nil {
		t.Errorf("an error of another request: %v, %v", w.Err, r.Err)
	}
}
