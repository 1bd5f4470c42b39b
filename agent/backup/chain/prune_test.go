package chain

import (
	"context"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// chunk returns an empty chunk of a log whose positions are also its seconds.
func chunk(after, end int) upload {
	return upload{entry: entry{kind: chunkEntry, after: position(after), end: position(end),
		start: int64(after), seal: int64(end)}}
}

// A late chunk shares its number with a longer one from after the restart, and either name can sort first. Pruning must
// keep the run from before the base backup in both cases.
func TestPruneKeepsBaseAfterLateChunk(t *testing.T) {
	const horizon = 45
	ctx := t.Context()
	for _, lateEnd := range []int{9, 10} {
		b := bucket.Checked(bucket.NewDir(vfstest.NewMem(), "/"))
		w := &Writer{bucket: b, chain: newChain(helenus.HostID{})}
		base := Base{From: position(15), At: position(35), Second: 35}
		state := upload{entry: entry{kind: stateEntry, end: position(30), start: 30, epoch: 1},
			plain: pack(nil, codec.Append(nil, layout{}))}
		err := w.append(ctx, chunk(1, 2), chunk(2, 3), chunk(3, 20), state, chunk(20, 50),
			manifest{Bases: []Base{base}}.upload())
		if err != nil {
			t.Fatal(err)
		}
		late := chunk(3, lateEnd)
		late.number = 3
		if err := b.Put(ctx, sequencePrefix(w.host)+late.name(), strings.NewReader("")); err != nil {
			t.Fatal(err)
		}
		pruned, err := w.Prune(ctx, horizon, nil)
		if err != nil || pruned.Objects == 0 {
			t.Fatalf("pruned %+v, %v", pruned, err)
		}
		if m, ok := w.chain.at(horizon, noEpochMax); !ok || m.coverage(base.Table).Oldest() == nil {
			t.Errorf("with a late chunk up to %d, the horizon has no base backup; runs %+v", lateEnd, w.chain.runs)
		}
	}
}

// uploadsWithDrop returns the chain of a single node, whose table ks.t is dropped in second 30.
func uploadsWithDrop() []upload {
	paxos, batches := schema.TableID{1}, schema.TableID{2}
	table := Table{schema.TableID{3}, "ks", "t"}
	state := func(second int, tables ...layoutTable) upload {
		l := layout{Nodes: []layoutNode{{}}, Tables: tables, Paxos: paxos, Batches: batches,
			Placements: []placement{{Ranges: []replicaRange{{token.Whole(), []uint16{0}}}}}}
		e := entry{kind: stateEntry, end: position(second), start: int64(second), epoch: meta.Epoch(second),
			content: meta.Epoch(second)}
		return upload{entry: e, plain: pack(nil, codec.Append(nil, l))}
	}
	bases := func(second int, tables ...schema.TableID) upload {
		var m manifest
		for _, id := range tables {
			at := position(second)
			m.Bases = append(m.Bases, Base{Table: id, From: at, At: at, Second: int64(second)})
		}
		return m.upload()
	}
	return []upload{chunk(1, 2), chunk(2, 5), state(6, layoutTable{Table: table}), chunk(5, 10),
		bases(7, paxos, batches, table.ID), chunk(10, 15), chunk(15, 20), chunk(20, 26), bases(25, paxos, batches),
		state(30), chunk(26, 50)}
}

// The retention passes the time of a DROP while the table is being restored.
func TestHoldKeepsDroppedTable(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, now := t.Context(), time.Unix(50, 0)
	c := (&Catalog{root: bucket.Checked(bucket.NewDir(vfstest.NewMem(), "/"))}).In(FirstHistory)
	w := &Writer{bucket: c.bucket, chain: newChain(helenus.HostID{})}
	must(w.append(ctx, uploadsWithDrop()...))
	must(c.Refresh(ctx))
	plan, err := c.Plan(ctx, Query{Keyspace: "ks", Table: "t"})
	must(err)
	must(c.Hold(ctx, "restore", plan.Point.Time, now))
	horizon, err := c.OldestHold(ctx, now)
	must(err)
	pruned, err := w.Prune(ctx, horizon, nil)
	must(err)
	if _, err := c.Part(ctx, plan.Point, w.host); err != nil || pruned.Objects == 0 {
		t.Errorf("after pruning %d objects: %v", pruned.Objects, err)
	}
}

// watchedBucket calls beforeList with the prefix of each listing.
type watchedBucket struct {
	bucket.Bucket
	beforeList func(prefix string)
}

func (b watchedBucket) List(ctx context.Context, prefix, after string, visit func(bucket.Object) error) error {
	b.beforeList(prefix)
	return b.Bucket.List(ctx, prefix, after, visit)
}

// An operator enables the backup of a node while another node prunes its chain. No manifest names its SSTables yet.
func TestPruneStoppedSparesNodeThatResumes(t *testing.T) {
	ctx := t.Context()
	var host helenus.HostID
	name := filesPrefix(host) + "abc"
	for _, resumes := range []bool{false, true} {
		b := bucket.Checked(bucket.NewDir(vfstest.NewMem(), "/"))
		if err := b.Put(ctx, name, strings.NewReader("rows")); err != nil {
			t.Fatal(err)
		}
		uploads := false
		c := &Catalog{bucket: watchedBucket{b, func(prefix string) {
			if prefix == filesPrefix(host) {
				uploads = resumes
			}
		}}}
		if _, err := c.PruneStopped(ctx, host, 1, true, func() bool { return uploads }); err != nil {
			t.Fatal(err)
		}
		if err := c.Verify(ctx, name); IsLost(err) == resumes {
			t.Errorf("the node resumes: %t; reading its SSTable: %v", resumes, err)
		}
	}
}
