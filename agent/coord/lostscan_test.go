package coord

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
	"helenus/store/row"
)

// A QUORUM scan returns all rows if each partition has two intact replicas, whichever the third is. It fails otherwise.
func TestScansGoAroundLostPartitions(t *testing.T) {
	const partitions = 30
	for _, seed := range testenv.ShortSeedList(4, 30) {
		r := rand.New(rand.NewPCG(seed, 96))
		size := 3 + 2*int(seed%2)
		layout := spec{places: strings.Repeat("dc1/r1 ", size), keyspaces: map[string]string{"ks": "3"}}
		runServing(t, layout, func(c *nodes) {
			replicasOf := func(k int) (replicas []int) {
				for _, n := range c.state.Placement("ks").Replicas(token.Murmur3Partitioner{}.Token(keyOf(k).Bytes)) {
					isReplica := func(x *testNode) bool { return x.id == n.HostID }
					replicas = append(replicas, slices.IndexFunc(c.all, isReplica))
				}
				return replicas
			}
			lose := func(i, k int) {
				c.corruptSSTable(i, k)
				if err := c.all[i].store.Examine(c.Context(), c.table("ks").ID, store.OnDemand); err != nil {
					c.Fatal(err)
				}
			}
			// Each partition is lost before the others are written, so that it has its SSTable to itself.
			lost := r.Perm(partitions)[:2+r.IntN(10)]
			losers := map[int]int{}
			for _, k := range lost {
				losers[k] = replicasOf(k)[r.IntN(3)]
				lose(losers[k], k)
			}
			var keys []row.Key
			for k := range partitions {
				if err := c.put(0, helenus.All, "ks", k, 5, "x"); err != nil {
					c.Fatal(err)
				}
				keys = append(keys, keyOf(k))
			}
			slices.SortFunc(keys, func(a, b row.Key) int { return row.CompareKeys(a, b, nil) })
			for range 6 {
				scan, byKey := c.command("ks"), c.command("ks")
				from := r.IntN(partitions)
				scan.Start = row.KeyBound(keys[from], true)
				byKey.Keys = keys[from:]
				scan.Limits.Rows = r.IntN(2) * partitions
				want, err := c.read(0, helenus.Quorum, byKey)
				if err != nil {
					c.Fatal(err)
				}
				if got, err := c.read(r.IntN(size), helenus.Quorum, scan); err != nil || rowsOf(got) != rowsOf(want) {
					c.Fatalf("seed %d: got %q, %v; want %q", seed, got, err, want)
				}
			}
			k := lost[0]
			lose(slices.DeleteFunc(replicasOf(k), func(i int) bool { return i == losers[k] })[0], k)
			if _, err := c.read(0, helenus.Quorum, c.command("ks")); !strings.Contains(fmt.Sprint(err), "failures") {
				c.Errorf("seed %d: a scan of a partition that has no quorum returns %v", seed, err)
			}
		})
	}
}

// corruptBlock flushes node i, and corrupts the block at a fraction of its only SSTable. The node does not notice.
func (c *nodes) corruptBlock(i int, at float64) {
	c.Helper()
	must := func(err error) {
		c.Helper()
		if err != nil {
			c.Fatal(err)
		}
	}
	n, table := c.all[i], c.table("ks").ID
	must(n.store.Flush(c.Context(), table))
	dir := n.store.DataDirs(table)[0]
	names, err := n.fs.List(dir)
	must(err)
	isData := func(name string) bool { return strings.HasSuffix(name, "Data.db") }
	path := vfs.Join(dir, names[slices.IndexFunc(names, isData)])
	info, err := n.fs.Stat(path)
	must(err)
	f, err := n.fs.OpenReadWrite(path)
	must(err)
	must(vfs.WriteDurablyAt(f, []byte("corrupt"), int64(at*float64(info.Size))))
	must(f.Close())
}

// loseBlock is like corruptBlock, and has the loss recorded.
func (c *nodes) loseBlock(i int, at float64) {
	c.Helper()
	c.corruptBlock(i, at)
	s, table := c.all[i].store, c.table("ks").ID
	if s.Verify(c.Context(), table, store.VerifyOptions{}, func(int64) {}) == nil {
		c.Fatalf("the SSTable of node %d is not corrupt", i)
	}
	if err := s.Examine(c.Context(), table, store.OnDemand); err != nil {
		c.Fatal(err)
	}
}

// A follow-up request has no spare, and may be the first to meet a bad block. The read must fail only if it needs that
// replica.
func TestFollowUpsGoAroundBadBlock(t *testing.T) {
	layout := spec{places: "dc1/r1 dc1/r1 dc1/r1", keyspaces: map[string]string{"ks": "3"}}
	layout.change = func(_ int, o *Options) { o.ResponseBytes = 8 << 10 }
	for _, x := range []struct {
		level      helenus.Consistency
		partitions int
		keys       []int
	}{{helenus.Quorum, 80, nil}, {helenus.One, 80, nil}, {helenus.One, 1, []int{0}}, {helenus.All, 80, nil}} {
		runServing(t, layout, func(c *nodes) {
			for n := range 80 {
				text := fmt.Sprintf("partition %d\nrow %d live=1 v=%s@1", n%x.partitions, n, strings.Repeat("v", 1000))
				for i := range c.all {
					c.applyAt(i, "ks", text)
				}
			}
			c.corruptBlock(0, 0.6)
			got, err := c.read(0, x.level, c.command("ks", x.keys...))
			rows := len(strings.Fields(rowsOf(got)))
			switch {
			case len(c.all[0].store.CorruptFiles()) == 0:
				c.Errorf("%+v: the read has not met the bad block", x)
			case x.level == helenus.All:
				if !hasFailure(err, replica.ReasonUnknown) {
					c.Errorf("%+v: the read returns %v", x, err)
				}
			case err != nil || rows != 80:
				c.Errorf("%+v: got %d rows, %v", x, rows, err)
			}
		})
	}
}

// Each replica has a bad block in the middle of its SSTable, and lacks some writes. A scan must read each of them right
// up to its bad block, also with follow-up requests, and return each row once.
func TestScansGoAroundBadBlocks(t *testing.T) {
	const partitions = 160
	for _, seed := range testenv.ShortSeedList(2, 8) {
		r := rand.New(rand.NewPCG(seed, 97))
		layout := spec{places: "dc1/r1 dc1/r1 dc1/r1", keyspaces: map[string]string{"ks": "3"}}
		if seed%2 == 0 {
			layout.change = func(_ int, o *Options) {
				o.ResponseBytes = 8 << 10
				o.RetainBytes = 1
			}
		}
		runServing(t, layout, func(c *nodes) {
			order := r.Perm(partitions)
			slices.SortFunc(order, func(a, b int) int { return row.CompareKeys(keyOf(a), keyOf(b), nil) })
			var keys []row.Key
			var rows []string
			for _, k := range order {
				value := fmt.Sprintf("k%dx%s", k, strings.Repeat("v", 1000))
				outdated := r.IntN(3)
				for i := range c.all {
					if i == outdated {
						c.applyAt(i, "ks", rowText(k, 1, "old"+value))
					} else {
						c.applyAt(i, "ks", rowText(k, 2, value))
					}
				}
				keys = append(keys, keyOf(k))
				rows = append(rows, "1="+value)
			}
			for third, i := range r.Perm(3) {
				c.loseBlock(i, (float64(third)+0.3+0.3*r.Float64())/3)
			}
			for range 8 {
				first := r.IntN(partitions / 2)
				last := first + r.IntN(partitions-first)
				scan := c.command("ks")
				scan.Start = row.KeyBound(keys[first], true)
				scan.End = row.TokenBound(token.Token{Prefix: keys[last].Prefix}, true)
				scan.Limits.Rows = r.IntN(2) * partitions
				got, err := c.read(r.IntN(3), helenus.Quorum, scan)
				if err != nil || rowsOf(got) != strings.Join(rows[first:last+1], " ") {
					c.Fatalf("seed %d: partitions %d to %d: got %d rows, %v", seed, first, last,
						len(strings.Fields(rowsOf(got))), err)
				}
			}
		})
	}
}

// A cut must not give a scan more time. Otherwise a replica that keeps naming lower positions could keep it running.
func TestScanIsNotCutAfterItsDeadline(t *testing.T) {
	const timeout = time.Second / 2
	layout := spec{places: "dc1/r1 dc1/r1 dc1/r1", keyspaces: map[string]string{"ks": "3"}}
	layout.change = func(_ int, o *Options) {
		o.Timeouts = func() Timeouts { return Timeouts{Read: timeout, Range: timeout} }
	}
	runServing(t, layout, func(c *nodes) {
		c.applyAt(0, "ks", rowText(1, 1, "lost"))
		c.loseBlock(0, 0.3)
		c.isolate(0, true)
		began := time.Now() // the bubble's clock
		_, err := c.read(0, helenus.Quorum, c.command("ks"))
		if took := time.Since(began); err == nil || took > timeout {
			c.Errorf("the scan returns %v after %v, want an error after %v", err, took, timeout)
		}
	})
}

// Only a faulty replica names a position for a read by key. Planning that read again would skip keys.
func TestReadByKeyIsNotCut(t *testing.T) {
	open := row.Bound{Open: true}
	g := &partRead{
		command:      row.Command{Keys: []row.Key{keyOf(1)}, Start: open, End: open},
		responses:    []replicaResponse{{failed: true}},
		replicaCalls: []*replicaCall{{err: &replica.LostError{From: 100}}},
	}
	if cut, ok := g.beforeLastLoss(); ok {
		t.Errorf("the read is cut at %v", cut)
	}
}
