package compact

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/cache"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

var partitioner = token.Murmur3Partitioner{}

const dir = "/data"

// node holds the SSTables of one table and its unflushed writes.
type node struct {
	t        testing.TB
	fs       vfs.FS
	cache    *cache.Cache
	table    *schema.Table
	live     []*sstable.Table
	memory   []*row.Buffered
	next     uint64
	gcBefore int64
	maxBytes int64 // maximum size of a compaction output
}

func newNode(t testing.TB) *node {
	n := &node{t: t, fs: vfstest.NewMem(), cache: cache.New(budget.New("cache", 4<<20))}
	n.must(n.fs.MkdirAll(dir))
	var err error
	n.table, err = rowtest.ParseTable("k int | c int | s int static, v int, m map<int,text>")
	n.must(err)
	return n
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) id() sstable.ID { n.next++; return sstable.SequenceID(n.next) }

func (n *node) open(d sstable.Descriptor) {
	t, err := sstable.Open(sstable.OpenOptions{FS: n.fs, Dir: dir, Descriptor: d, Table: n.table,
		Partitioner: partitioner, Cache: n.cache})
	n.must(err)
	n.live = append(n.live, t)
}

// flush writes an SSTable.
func (n *node) flush(ks []*row.Buffered) {
	d := sstable.Descriptor{Version: sstable.NB, ID: n.id()}
	m, err := sstable.Write(sstable.WriterOptions{FS: n.fs, Dir: dir, Table: n.table, Partitioner: partitioner,
		Descriptor: d,
		Keys:       int64(max(10, len(ks)))}, row.BufferedPartitions(false, ks...))
	n.must(err)
	if m != nil {
		n.open(d)
	}
}

func (n *node) sources() []row.Partitions {
	out := []row.Partitions{row.BufferedPartitions(false, n.memory...)}
	for _, t := range n.live {
		out = append(out, t.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{}))
	}
	return out
}

// read returns all data, merged. With purged set, it returns only live data and tombstones within gc_grace.
func (n *node) read(purged bool) string {
	ps := row.MergePartitions(partitioner.CompareTie, false, n.sources()...)
	if purged {
		ps = row.PurgePartitions(ps, &row.Purger{Table: n.table, Now: now, GCBefore: token.Times{Plus: n.gcBefore}})
	}
	b, err := rowtest.PrintAll(nil, n.table, ps)
	n.must(err)
	n.must(ps.Close())
	return string(b)
}

func (n *node) outside(look func(Outside)) {
	look(Outside{Tables: sstable.NewRuns(n.live), MemtableMin: func(k row.Key) int64 {
		for _, m := range n.memory {
			if string(m.PartitionKey.Bytes) == string(k.Bytes) {
				return minTimestamp(m)
			}
		}
		return math.MaxInt64
	}})
}

func minTimestamp(k *row.Buffered) int64 {
	least := int64(math.MaxInt64)
	see := func(ts int64) {
		if ts != row.NoTimestamp {
			least = min(least, ts)
		}
	}
	see(k.Deleted.Timestamp)
	rows := k.Rows
	if k.Static != nil {
		rows = append([]row.Unfiltered{{Row: k.Static}}, rows...)
	}
	for _, u := range rows {
		if m := u.Marker; m != nil {
			see(m.Before.Timestamp)
			see(m.After.Timestamp)
			continue
		}
		see(u.Row.Liveness.Timestamp)
		see(u.Row.Deletion.Timestamp)
		for _, c := range u.Row.Complex {
			see(c.Deletion.Timestamp)
		}
		for _, c := range u.Row.Cells {
			see(c.Timestamp)
		}
	}
	return least
}

// compact merges some SSTables and drops others.
func (n *node) compact(inputs, expired []*sstable.Table) []sstable.Descriptor {
	n.t.Helper()
	j := n.job(inputs, expired)
	r, err := Run(context.Background(), j)
	n.must(err)
	old := j.old()
	n.live = deleteAll(n.live, old)
	r.Retire()
	for _, t := range old {
		n.must(t.Unref())
	}
	for _, d := range r.New {
		n.open(d)
	}
	return r.New
}

func (n *node) job(inputs, expired []*sstable.Table) *Job {
	n.next++
	return &Job{FS: n.fs, Dir: dir, Table: n.table, Partitioner: partitioner, Inputs: inputs, Expired: expired,
		Outside: n.outside, Now: now, GCBefore: token.Times{Plus: n.gcBefore}, NewID: n.id,
		TxnID: [16]byte{byte(n.next)}, MaxBytes: n.maxBytes}
}

func deleteAll(from, what []*sstable.Table) (out []*sstable.Table) {
next:
	for _, t := range from {
		for _, w := range what {
			if t == w {
				continue next
			}
		}
		out = append(out, t)
	}
	return out
}

const now = 1000

// randomWrites uses few keys and timestamps, to cause many conflicts.
func randomWrites(r *rand.Rand) string {
	var b strings.Builder
	for range 1 + r.IntN(8) {
		k := r.IntN(2)
		c := r.IntN(2)
		ts := r.IntN(4)
		at, ttl := 950+r.IntN(100), 10+r.IntN(90)
		fmt.Fprintf(&b, "partition %d", k)
		if r.IntN(8) == 0 {
			fmt.Fprintf(&b, " del=%d/%d", ts, at)
		}
		b.WriteByte('\n')
		switch r.IntN(9) {
		case 0:
			fmt.Fprintf(&b, "static s=%d@%d\n", r.IntN(9), ts)
		case 1:
			fmt.Fprintf(&b, "row %d live=%d v=%d@%d\n", c, ts, r.IntN(9), ts)
		case 2:
			fmt.Fprintf(&b, "row %d v=%d@%d!%d/%d\n", c, r.IntN(9), ts, ttl, at)
		case 3:
			fmt.Fprintf(&b, "row %d live=%d!%d/%d v=1@%d!%d/%d\n", c, ts, ttl, at, ts, ttl, at)
		case 4:
			fmt.Fprintf(&b, "row %d v=~@%d/%d\n", c, ts, at)
		case 5:
			fmt.Fprintf(&b, "row %d del=%d/%d\n", c, ts, at)
		case 6:
			fmt.Fprintf(&b, "row %d m[]=~@%d/%d m[%d]=x@%d\n", c, ts, at, r.IntN(2), ts+1)
		case 7:
			fmt.Fprintf(&b, "range >=%d <%d del=%d/%d\n", c, c+1+r.IntN(3), ts, at)
		case 8:
			fmt.Fprintf(&b, "row %d m[%d]=y@%d\n", c, r.IntN(2), ts)
		}
	}
	return b.String()
}

func (n *node) parse(text string) []*row.Buffered {
	ks, err := rowtest.Parse(n.table, partitioner, text)
	n.must(err)
	return ks
}

// TestCompactionPreservesReads compacts random SSTables at random times. Reads must not change while tombstones are
// kept, and purging must not resurrect data.
func TestCompactionPreservesReads(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		n := newNode(t)
		n.gcBefore = []int64{0, 900, now + 100}[r.IntN(3)]
		n.maxBytes = int64(seed % 2) // a limit of 1 gives each partition its own SSTable
		if n.maxBytes > 0 {
			n.table.Options.Compression = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1"}
		}
		for range 2 + r.IntN(5) {
			n.flush(n.parse(randomWrites(r)))
		}
		if r.IntN(2) == 0 {
			n.memory = n.parse(randomWrites(r))
		}
		purged := n.gcBefore > 0
		for range 3 {
			before := n.read(purged)
			r.Shuffle(len(n.live), func(i, j int) { n.live[i], n.live[j] = n.live[j], n.live[i] })
			if len(n.live) == 0 {
				break
			}
			some := append([]*sstable.Table(nil), n.live[:1+r.IntN(len(n.live))]...)
			var all string
			for _, s := range n.sources() {
				b, err := rowtest.PrintAll(nil, n.table, s)
				n.must(err)
				all += string(b) + "--\n"
			}
			if purged {
				n.compact(some, nil)
			} else {
				n.compactAsIs(some)
			}
			if after := n.read(purged); after != before {
				t.Fatalf("seed %d, gcBefore %d: read\n%s\nbefore, and\n%s\nafter; %d of memory and tables\n%s", seed,
					n.gcBefore, before, after, len(some), all)
			}
		}
	}
}

// compactAsIs compacts at a time when nothing has expired, so the data must be completely unchanged.
func (n *node) compactAsIs(some []*sstable.Table) {
	j := n.job(some, nil)
	j.Now = 0
	r, err := Run(context.Background(), j)
	n.must(err)
	n.live = deleteAll(n.live, some)
	r.Retire()
	for _, t := range some {
		n.must(t.Unref())
	}
	for _, d := range r.New {
		n.open(d)
	}
}

func TestInputsDeletedOnLastRelease(t *testing.T) {
	n := newNode(t)
	n.flush(n.parse("partition 1\nrow 1 v=1@5\n"))
	n.flush(n.parse("partition 1\nrow 2 v=1@5\n"))
	reader := n.live[0]
	if !reader.Ref() {
		t.Fatal("no reference")
	}
	n.compact(append([]*sstable.Table(nil), n.live...), nil)
	sets, _, err := sstable.List(n.fs, dir)
	n.must(err)
	if len(sets) != 2 || sets[0] != reader.Descriptor() {
		t.Fatalf("%v while one is read, want only that input and the output", sets)
	}
	b, err := rowtest.PrintAll(nil, n.table, reader.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{}))
	if err != nil || !strings.Contains(string(b), "row 1") {
		t.Fatalf("scan of a compacted SSTable that is still referenced = %q, %v, want row 1", b, err)
	}
	n.must(reader.Unref())
	if sets, _, err = sstable.List(n.fs, dir); err != nil || len(sets) != 1 || sets[0].ID != "4" {
		t.Fatalf("SSTables after the last release = %v, %v, want only ID 4", sets, err)
	}
	if names, _ := n.fs.List(dir); len(names) != 9 {
		t.Fatalf("left over: %v", names)
	}
}

func TestCancelAndThrottle(t *testing.T) {
	n := newNode(t)
	n.table.Options.Compression = map[string]string{"enabled": "false"}
	var b strings.Builder
	for k := range 300 {
		fmt.Fprintf(&b, "partition %d\nrow 1 m[1]=%s@5\n", k, strings.Repeat("x", 1000))
	}
	n.flush(n.parse(b.String()))
	before := n.read(false)
	ctx, cancel := context.WithCancel(context.Background())
	j := n.job(n.live, nil)
	calls := 0
	j.Throttle = func(ctx context.Context, bytes int64) error {
		if calls++; calls == 3 {
			cancel()
		}
		return nil
	}
	reported := int64(0)
	j.Progress = func(done, total int64) {
		if done < reported || done > total {
			t.Errorf("progress %d after %d of %d", done, reported, total)
		}
		reported = done
	}
	if _, err := Run(ctx, j); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if calls != 3 || reported == 0 {
		t.Fatalf("%d calls, progress %d", calls, reported)
	}
	if names, _ := n.fs.List(dir); len(names) != 9 || n.read(false) != before {
		t.Fatalf("files after a cancelled compaction = %v, want 9 files and unchanged data", names)
	}
}

// A canceled compaction must neither visit its remaining shards nor commit the ones that it has written.
func TestCancelBetweenShards(t *testing.T) {
	n := newNode(t)
	var b strings.Builder
	for k := range 30 {
		fmt.Fprintf(&b, "partition %d\nrow 1 m[1]=x@5\n", k)
	}
	n.flush(n.parse(b.String()))
	ctx, cancel := context.WithCancel(t.Context())
	j := n.job(n.live, nil)
	for i := uint64(1); i < 1<<10; i++ {
		j.Borders = append(j.Borders, i<<54)
	}
	asked := 0
	j.Workers = func() int {
		asked++
		cancel()
		return 1
	}
	if _, err := Run(ctx, j); !errors.Is(err, context.Canceled) || asked > 1 {
		t.Errorf("got %v after %d shards", err, asked)
	}
}

func TestShardsHaveMinimumSize(t *testing.T) {
	u := defaultUnified()
	u.MinBytes = 0
	u.BaseShards = 4_000_000
	for density, want := range map[float64]int{765e3: 1, 64 << 20: 64} {
		if got := u.shards(density); got != want {
			t.Errorf("%.0f bytes are cut into %d shards, want %d", density, got, want)
		}
	}
}

// Partitions that exceed a shard are separated from each other, but not by empty shards without number.
func TestBordersAroundLargePartitions(t *testing.T) {
	const partitions = 20
	n := newNode(t)
	for k := range partitions {
		n.flush(n.parse(fmt.Sprintf("partition %d del=1/1", k)))
	}
	borders := Borders(n.live, 1)
	shards := map[int]bool{}
	for _, table := range n.live {
		shard, _ := slices.BinarySearch(borders, table.FirstKey().Prefix)
		shards[shard] = true
	}
	if len(shards) != partitions || len(borders) > 3*partitions {
		t.Errorf("%d borders divide %d partitions among %d shards", len(borders), partitions, len(shards))
	}
}

func TestEverythingExpired(t *testing.T) {
	n := newNode(t)
	n.gcBefore = now
	n.flush(n.parse("partition 1\nrow 1 v=~@5/10\n"))
	n.flush(n.parse("partition 2\nrow 1 v=~@5/10\n"))
	if m := n.compact(n.live[:1:1], n.live[1:]); len(m) != 0 || len(n.live) != 0 {
		t.Fatalf("compaction of expired data wrote %+v and left %d SSTables, want none", m, len(n.live))
	}
	if names, _ := n.fs.List(dir); len(names) != 0 {
		t.Fatalf("left over: %v", names)
	}
}

// TestSeveralOutputs checks that outputs are disjoint, ordered and close to the requested size.
func TestSeveralOutputs(t *testing.T) {
	n := newNode(t)
	n.table.Options.Compression = map[string]string{"enabled": "false"}
	for range 2 {
		var b strings.Builder
		for k := range 300 {
			fmt.Fprintf(&b, "partition %d\nrow %d m[1]=%s@5\n", k, n.next, strings.Repeat("x", 1000))
		}
		n.flush(n.parse(b.String()))
	}
	before := n.read(false)
	n.maxBytes = 100 << 10
	made := n.compact(n.live, nil)
	if after := n.read(false); after != before || len(made) < 4 || len(made) > 6 {
		t.Fatalf("%d tables", len(made))
	}
	for i := 1; i < len(n.live); i++ {
		if row.CompareKeys(n.live[i-1].LastKey(), n.live[i].FirstKey(), partitioner.CompareTie) >= 0 {
			t.Fatalf("tables %d and %d overlap", i-1, i)
		}
	}
}

// TestTrim checks that exactly the data in the ranges is kept.
func TestTrim(t *testing.T) {
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 2))
		n := newNode(t)
		for range 2 + r.IntN(3) {
			n.flush(n.parse(randomWrites(r)))
		}
		left := r.Uint64()
		ranges := []token.Range{{Left: token.Token{Prefix: left}, Right: token.Token{Prefix: left + r.Uint64()}}}
		wanted := &inRange{ranges[0], row.MergePartitions(partitioner.CompareTie, false, n.sources()...)}
		want, err := rowtest.PrintAll(nil, n.table, wanted)
		n.must(err)
		old := n.live
		result, err := Trim(context.Background(), n.job(old[1:], old[:0]), ranges)
		n.must(err)
		first, err := Trim(context.Background(), n.job(old[:1], nil), ranges)
		n.must(err)
		n.live = nil
		result.Retire()
		first.Retire()
		for _, t := range old {
			n.must(t.Unref())
		}
		for _, d := range append(first.New, result.New...) {
			n.open(d)
			n.must(n.live[len(n.live)-1].Verify(true))
		}
		if got := n.read(false); got != string(want) {
			t.Fatalf("seed %d: %s\nwant\n%s", seed, got, want)
		}
	}
}

type inRange struct {
	token.Range
	row.Partitions
}

func (x *inRange) Next() (row.Partition, error) {
	for {
		p, err := x.Partitions.Next()
		if p == nil || err != nil || x.Contains(partitioner.Token(p.Key().Bytes)) {
			return p, err
		}
	}
}
