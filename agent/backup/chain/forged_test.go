package chain

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// forgery is the content of a chain, which can restore second 15 until it is changed. Anybody can compute checksums.
type forgery struct {
	state    entry
	layout   layout
	manifest manifest
}

func (f forgery) upload(t *testing.T, c *Catalog, host helenus.HostID) {
	chunk := entry{number: 3, kind: chunkEntry, after: position(1), end: position(9), start: 10, seal: 20}
	m := f.manifest.upload()
	m.number = 2
	for name, content := range map[string][]byte{f.state.name(): pack(nil, codec.Append(nil, f.layout)),
		m.name(): m.plain, chunk.name(): nil} {
		if err := c.bucket.Put(t.Context(), sequencePrefix(host)+name, bytes.NewReader(content)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestForgedChain(t *testing.T) {
	a := helenus.HostID{1}
	b := helenus.HostID{2}
	table := schema.TableID{3}
	valid := func() forgery {
		f := forgery{state: entry{number: 1, kind: stateEntry, end: position(2), start: 11, epoch: 5, content: 5},
			layout: layout{Paxos: schema.TableID{1}, Batches: schema.TableID{2},
				Nodes:      []layoutNode{{Host: a}, {Host: b}},
				Placements: []placement{{Ranges: []replicaRange{{token.Whole(), []uint16{0, 1}}}}},
				Tables:     []layoutTable{{Table: Table{table, "ks", "t"}}}}}
		for _, id := range []schema.TableID{{1}, {2}, table} {
			f.manifest.Bases = append(f.manifest.Bases, Base{Table: id, From: position(3), At: position(3), Second: 12})
		}
		return f
	}
	for name, forge := range map[string]func(a, b *forgery){
		"nothing":  func(_, _ *forgery) {},
		"no epoch": func(a, b *forgery) { a.state.epoch, b.state.epoch = 0, 0 },
		"other system tables": func(_, b *forgery) {
			b.state.epoch = 4
			b.state.content = 4
			b.layout.Paxos = table
			b.manifest.Bases[0].Table = table
		},
		"a path as an SSTable": func(a, _ *forgery) { a.manifest.Bases[2].Files = []File{{ID: "x/y", Size: 1}} },
	} {
		ctx := t.Context()
		c := (&Catalog{root: bucket.Checked(bucket.NewDir(vfstest.NewMem(), "/"))}).In(FirstHistory)
		first, second := valid(), valid()
		forge(&first, &second)
		first.upload(t, c, a)
		second.upload(t, c, b)
		foreign := []string{filesPrefix(a) + "x/y", holdsPrefix + "table/Data.db"}
		for _, name := range foreign {
			_ = c.bucket.Put(ctx, name, strings.NewReader("x"))
		}
		if err := c.Refresh(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Plan(ctx, Query{Time: 15}); (err == nil) != (name == "nothing") {
			t.Errorf("with %s forged, planning returns %v", name, err)
		}
		_, _ = c.OldestHold(ctx, time.Now())
		_, _ = c.DeleteHistory(ctx)
		for _, object := range foreign {
			if err := c.Verify(ctx, object); err != nil {
				t.Errorf("pruning has deleted what no node can have written: %v", err)
			}
		}
	}
}

func TestForgedSizeIsRefused(t *testing.T) {
	head := []byte{0x20, 0, 0, 0, 0, 0x40, 0, 0} // 512 MiB, compressed to 4 MiB
	if err := decodeAll(bytes.NewReader(head), new(manifest)); err == nil || !strings.Contains(err.Error(), "claims") {
		t.Errorf("got %v", err)
	}
}
