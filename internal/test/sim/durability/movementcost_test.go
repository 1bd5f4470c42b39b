package durability

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// These tests measure what each kind of movement costs on disks that are 85% full. All sizes are scaled down, so that
// a node of a few megabytes has the 100 SSTables of a node of 100 GB. docs/benchmarks.md has the results.

const (
	costRowBytes   = 18_000
	costShardBytes = 384 << 10
	costNodes      = 4    // at the start
	costTokens     = 4    // per node
	costWindows    = 4    // the days over which the rows' timestamps are spread
	costPosition   = 0.37 // of the tokens; see costLayout
	fullestPercent = 85

	// The limits are multiples of the bytes that must change hands.
	networkMax = 1.1
	writtenMax = 1.25
	extraMax   = 0.1
)

// layoutOfRing is who owns what in large.t. Its keys are numbers of nodes, which a replacement inherits.
type layoutOfRing struct {
	tokens map[int][]int64
	factor int
}

// with returns a copy in which a node has other tokens. Without any, it has left.
func (l layoutOfRing) with(node int, tokens ...int64) layoutOfRing {
	l.tokens = maps.Clone(l.tokens)
	l.tokens[node] = tokens
	return l
}

func (l layoutOfRing) withFactor(factor int) layoutOfRing {
	l.factor = factor
	return l
}

// rowsOf returns the keys that each node replicates.
func (l layoutOfRing) rowsOf(t testing.TB, rows int) map[int]map[int]bool {
	var nodes []placement.Node
	out := map[int]map[int]bool{}
	for i, tokens := range l.tokens {
		n := placement.Node{HostID: helenus.HostID{byte(i)}}
		for _, at := range tokens {
			n.Tokens = append(n.Tokens, token.FromInt64(at))
		}
		nodes = append(nodes, n)
		out[i] = map[int]bool{}
	}
	strategy, err := placement.NewStrategy(placement.SimpleName,
		map[string]string{placement.FactorOption: fmt.Sprint(l.factor)})
	if err != nil {
		t.Fatal(err)
	}
	p := placement.NewPlacement(strategy, placement.NewTopology(nodes))
	for k := range rows {
		for _, n := range p.Replicas(token.Murmur3Partitioner{}.Token(binary.BigEndian.AppendUint32(nil, uint32(k)))) {
			out[int(n.HostID[0])][k] = true
		}
	}
	return out
}

// tokensAt returns evenly spaced tokens. position is a fraction of their distance, and keeps them off shard borders.
func tokensAt(position float64) (out []int64) {
	for i := range costTokens {
		out = append(out, int64(((float64(i)+position)/costTokens-0.5)*math.MaxUint64))
	}
	return out
}

func tokenList(tokens []int64) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(tokens), "[]"), " ", ",")
}

// diskCost is what a node has done to its disk since a measurement began.
type diskCost struct {
	written int64 // to large.t
	before  int64 // the bytes in use at the start
	peak    int64 // the most bytes in use
}

// costBench is a cluster whose movements are measured.
type costBench struct {
	*harness.Cluster
	layout   layoutOfRing
	byNumber map[int]*sim.Node
	rows     int
	deleted  int     // the keys below it have been deleted
	rowBytes float64 // on disk

	capacity int64 // of every disk
	costs    map[*sim.Node]*diskCost
	// rewritten is how many times the receivers' compactions may rewrite what they receive, beyond the limits.
	rewritten float64
	// tooCostly names the movements that have missed a limit. Failing at once would stop the simulation.
	tooCostly []string
}

// costLayout returns a cluster with scaled sizes, and its ring. position is that of the first node's tokens, as a
// fraction of the distance to the second node's.
func costLayout(nodes int, position float64) (sim.Layout, layoutOfRing) {
	layout := sim.Layout{Nodes: nodes, Settings: map[string]string{
		"hinted_handoff_enabled": "false",
		"num_tokens":             fmt.Sprint(costTokens),
		"memtable_heap_space":    "32MiB",
		"memory_limit":           "256MiB",
		"commitlog_segment_size": "2MiB",
		"commitlog_total_space":  "32MiB",
	}}
	layout.Thresholds.StreamUnitBytes = 8 * costShardBytes
	layout.Thresholds.Store.ShardBytes = costShardBytes
	layout.Thresholds.Store.TableBytes = costShardBytes * 3 / 4
	owners := layoutOfRing{map[int][]int64{}, 3}
	for i := range nodes {
		owners.tokens[i] = tokensAt((float64(i) + position) / float64(nodes))
		layout.Tokens = append(layout.Tokens, tokenList(owners.tokens[i]))
	}
	return layout, owners
}

// withFullDisks runs test on a cluster with three replicas of large.t, in which each node has about that many shards.
func withFullDisks(t *testing.T, compaction string, shards int, test func(b *costBench)) {
	withFullNodes(t, costNodes, compaction, shards, test)
}

// withFullNodes is like withFullDisks, for any number of nodes.
func withFullNodes(t *testing.T, nodes int, compaction string, shards int, test func(b *costBench)) {
	layout, owners := costLayout(nodes, costPosition)
	b := &costBench{layout: owners, byNumber: map[int]*sim.Node{}}
	// Halving the ring gives shards between half of the limit and all of it.
	b.rows = shards * (costShardBytes * 3 / 4) / costRowBytes * nodes / b.layout.factor
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		b.Cluster = r
		for i, n := range r.Nodes {
			b.byNumber[i] = n
		}
		r.MustCtl(r.Nodes[0], "repair pause")
		r.Operate(r.Nodes[0], "/balance/goal", `{"bytes_min": 1000000000}`) // planning a better ring is expensive
		b.fill(compaction)
		test(b)
		b.checkRows()
		r.Define("DROP KEYSPACE large") // the checks at the end of every test would read it again on each node
	})
	if len(b.tooCostly) > 0 {
		t.Errorf("these cost too much: %s", strings.Join(b.tooCostly, ", "))
	}
}

// fill writes most rows in a few large flushes, which is cheap, and lets the strategy compact them. The newest rows are
// in a flush that is smaller than a shard, as on a real node.
func (b *costBench) fill(compaction string) {
	b.FillLarge(b.layout.factor, 0)
	// The index summary, from which sizes are estimated, is scaled down too.
	b.Define("ALTER TABLE large.t WITH min_index_interval = 2 AND read_repair = 'NONE' AND compaction = " + compaction)
	const flushesPerDay = 2
	perFlush := b.rows * 99 / 100 / (costWindows * flushesPerDay)
	for i := range costWindows * flushesPerDay {
		b.write(i*perFlush, (i+1)*perFlush, costWindows-i/flushesPerDay)
	}
	b.StopAndWait(b.Nodes...)
	for _, n := range b.Nodes {
		settings := b.smallBuffers()
		for _, name := range slices.Sorted(maps.Keys(settings)) {
			b.SetSetting(n, name, settings[name])
		}
	}
	b.RestartAndWait(b.Nodes...)
	b.write(costWindows*flushesPerDay*perFlush, b.rows, 0)
	var bytes int64
	for _, n := range b.Nodes {
		bytes += b.tableBytes(n)
		b.T.Logf("%s has %d KiB in %d SSTables", n.Name(), b.tableBytes(n)>>10, b.TableStats(n, "large", "t").SSTables)
	}
	b.rowBytes = float64(bytes) / float64(b.rows*b.layout.factor)
}

// smallBuffers returns the settings that scale the memtables and the commit log to the data.
func (b *costBench) smallBuffers() map[string]string {
	return map[string]string{
		// A node keeps twice this much free for its flushes, which is 3% of its data.
		"memtable_heap_space":    fmt.Sprint(b.rows*costRowBytes*costNodes/len(b.layout.tokens)/100>>10, "KiB"),
		"commitlog_segment_size": "64KiB",
		"commitlog_total_space":  "320KiB",
	}
}

// write writes the keys in [from, to) with a timestamp of some days ago, and waits until they have been compacted.
func (b *costBench) write(from, to, daysAgo int) {
	var inserts []string
	for k := from; k < to; k++ {
		var value []byte
		for len(value) < costRowBytes {
			value = strconv.AppendUint(value, b.Rand().Uint64(), 36)
		}
		inserts = append(inserts, fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s') USING TIMESTAMP %d",
			k, value, time.Now().AddDate(0, 0, -daysAgo).UnixMicro()))
	}
	b.Must(b.Nodes[0], helenus.All, inserts...)
	for _, n := range b.Nodes {
		b.MustCtl(n, "flush large")
	}
	b.awaitCompactions()
}

// awaitCompactions waits until no node has written to large.t for a while.
func (b *costBench) awaitCompactions() {
	if b.costs == nil {
		b.watchDisks()
	}
	for last := int64(-1); ; b.RunFor(time.Second) {
		var written int64
		for _, c := range b.costs {
			written += c.written
		}
		if written == last {
			return
		}
		last = written
	}
}

func (b *costBench) watchDisks() {
	b.costs = map[*sim.Node]*diskCost{}
	for _, n := range b.Nodes {
		b.watch(n)
	}
}

// watch gives a node's disk the size of the others, and starts to measure its use.
func (b *costBench) watch(n *sim.Node) {
	c := &diskCost{before: n.UsedBytes()}
	b.costs[n] = c
	n.Disk().SetCapacity(cmp.Or(b.capacity, 1<<30))
	n.OnDiskOp = func(op vfstest.Op) {
		if op.Kind == vfstest.OpWrite && strings.HasPrefix(op.Name, "/data/large/") {
			c.written += op.Size
		}
		c.peak = max(c.peak, n.UsedBytes())
	}
}

// start starts a new node under a number.
func (b *costBench) start(number int, n *sim.Node) {
	b.byNumber[number] = n
	b.watch(n)
	b.Restart(n)
	b.Nodes = append(b.Nodes, n)
}

// makeReplicasDiffer lets two nodes miss a delete each.
func (b *costBench) makeReplicasDiffer() {
	for _, n := range b.Nodes[:2] {
		b.StopAndWait(n)
		b.Must(b.Nodes[2], helenus.Quorum, fmt.Sprintf("DELETE FROM large.t WHERE k = %d", b.deleted))
		b.deleted++
		b.RestartAndWait(n)
	}
}

// tableBytes returns the size of all files of large.t on a node.
func (b *costBench) tableBytes(n *sim.Node) (bytes int64) {
	for _, name := range harness.EveryFile(b.T.(*testing.T), n.Disk(), "/data/large") {
		if info, err := n.Disk().Stat(name); err == nil {
			bytes += info.Size
		}
	}
	return bytes
}

func (b *costBench) sentBytes() (bytes int64) {
	for _, n := range b.AllNodes() {
		bytes += n.Host().SentBytes()
	}
	return bytes
}

// movementCost is the cost of one movement, in bytes. The disks are those of the nodes that gain data.
type movementCost struct {
	needed  float64 // must change hands
	network float64
	written float64 // until compactions have ended
	grown   float64 // at the peak
}

// costOf calls begin, which starts a movement to another layout, and waits for its end. All disks get the size at which
// the fullest one is 85% full before or afterwards.
func (b *costBench) costOf(after layoutOfRing, begin func()) (cost movementCost) {
	had, has := b.layout.rowsOf(b.T, b.rows), after.rowsOf(b.T, b.rows)
	gains := map[int]bool{}
	var fullest float64
	for i := range has {
		for k := range has[i] {
			if !had[i][k] {
				gains[i] = true
				cost.needed += b.rowBytes
			}
		}
		fullest = max(fullest, b.rowBytes*float64(max(len(had[i]), len(has[i]))))
	}
	besidesTable := b.Nodes[0].UsedBytes() - b.tableBytes(b.Nodes[0])
	b.capacity = (besidesTable + int64(fullest)) * 100 / fullestPercent
	b.watchDisks()
	sent := b.sentBytes()
	begin()
	b.AwaitStable(2 * time.Minute)
	cost.network = float64(b.sentBytes() - sent)
	b.awaitCompactions()
	b.layout = after
	for i := range gains {
		c := b.costs[b.byNumber[i]]
		cost.written += float64(c.written)
		cost.grown += float64(c.peak - max(c.before, besidesTable)) // a new node starts without even its metadata
	}
	return cost
}

// measure is like costOf, and checks the cost.
func (b *costBench) measure(name string, after layoutOfRing, begin func()) {
	c := b.costOf(after, begin)
	network := c.network / c.needed
	written := c.written / c.needed
	extra := c.grown/c.needed - 1
	b.T.Logf("%s: %.0f KiB needed; network %.2f, written %.2f, extra space %.2f", name, c.needed/1024, network, written,
		extra)
	if network > networkMax || written > writtenMax+b.rewritten || extra > extraMax+b.rewritten {
		b.tooCostly = append(b.tooCostly, name)
	}
}

func (b *costBench) join(number int, tokens []int64) {
	b.measure("join", b.layout.with(number, tokens...), func() {
		n := b.NewNodeIn(b.Nodes[0].Options.Datacenter)
		b.SetSetting(n, "initial_token", tokenList(tokens))
		b.start(number, n)
	})
}

// move gives a node another first token.
func (b *costBench) move(number int, to int64) {
	tokens := slices.Clone(b.layout.tokens[number])
	from := tokens[0]
	tokens[0] = to
	b.measure("move", b.layout.with(number, tokens...), func() {
		b.RunJob(b.byNumber[number], "/move", fmt.Sprintf(`{"from": "%d", "to": ["%d"]}`, from, to), "")
	})
}

func (b *costBench) decommission(number int) {
	b.measure("decommission", b.layout.with(number), func() {
		b.RunJob(b.byNumber[number], "/decommission", "{}", "")
		b.StopRemoved(b.byNumber[number])
	})
}

// replace replaces a node. The replacement gets a number of its own, so that all its rows count as gained.
func (b *costBench) replace(number, fresh int) {
	lost := b.byNumber[number]
	b.LoseAll(lost)
	b.measure("replace", b.layout.with(number).with(fresh, b.layout.tokens[number]...), func() {
		n := b.NewReplacement(lost, false)
		b.SetSetting(n, "initial_token", "")
		b.start(fresh, n)
	})
}

func (b *costBench) removeNode(number int) {
	lost := b.byNumber[number]
	id := lost.HostID()
	b.LoseAll(lost)
	b.measure("removenode", b.layout.with(number), func() { b.MustCtl(b.Nodes[0], "removenode "+id.String()) })
}

func (b *costBench) setReplicas(factor int) {
	b.MustCtl(b.Nodes[0], fmt.Sprint("replication large ", factor))
}

func (b *costBench) raiseFactor(factor int) {
	b.measure("a higher factor", b.layout.withFactor(factor), func() { b.setReplicas(factor) })
}

// lowerFactor checks that the remaining replicas are not sent what they have already.
func (b *costBench) lowerFactor(factor int) {
	kept := b.rowBytes * float64(b.rows*factor)
	network := b.costOf(b.layout.withFactor(factor), func() { b.setReplicas(factor) }).network / kept
	b.T.Logf("a lower factor: %.0f KiB kept; network %.2f", kept/1024, network)
	if network > networkMax-1 {
		b.tooCostly = append(b.tooCostly, "a lower factor")
	}
}

func (b *costBench) checkRows() {
	if got := b.Count(b.Nodes[0], helenus.Quorum, "SELECT k FROM large.t"); got != b.rows-b.deleted {
		b.Errorf("%d rows, want %d", got, b.rows-b.deleted)
	}
}

const sizeTiered = "{'class': 'SizeTieredCompactionStrategy', 'min_sstable_size': 4096}"

func TestMovementCost(t *testing.T) {
	testenv.NeedLong(t)
	for _, c := range []struct {
		name, compaction string
		rewritten        float64 // by receivers that have other data; see docs/benchmarks.md
	}{
		{"size-tiered", sizeTiered, 0},
		{"leveled", "{'class': 'LeveledCompactionStrategy'}", 0.75},
		{"unified", "{'class': 'UnifiedCompactionStrategy', 'sstable_growth': '0', 'min_sstable_size': '8KiB'}", 1.25},
		{"time-window", "{'class': 'TimeWindowCompactionStrategy', 'min_sstable_size': 4096}", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFullDisks(t, c.compaction, 100, func(b *costBench) {
				b.makeReplicasDiffer()
				b.replace(3, 4)
				b.join(5, tokensAt(0.97))
				// A move brings only about 28 shards, so a single compaction of four is more than the limit.
				b.rewritten = max(c.rewritten, 4.0/28)
				b.move(0, tokensAt(0.71)[1])
				b.rewritten = c.rewritten
				b.decommission(2)
				b.raiseFactor(4)
				b.lowerFactor(3)
				b.removeNode(1)
			})
		})
	}
}

func TestLowerFactorOnFullDisks(t *testing.T) {
	withFullDisks(t, sizeTiered, 12, func(b *costBench) { b.lowerFactor(2) })
}
