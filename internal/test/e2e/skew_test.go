//go:build linux

package e2e

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"helenus"
	"helenus/balance"
	"helenus/ctl"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

const (
	evenKeys  = 2000
	hotPasses = 10 // so that the reads outweigh the checked load
)

// skewedLab is seven nodes with the table bench.t at RF 3, and bench1.t at RF 1.
type skewedLab struct {
	*lab
	partitioner token.Partitioner
	tokens      int // per node
	conn        *client.Conn
	rand        *rand.ChaCha8
	hot         [][]byte // the keys that are read, if traffic is balanced
	weights     []float64
}

// TestBalanceSkews balances each kind of skew under a checked load, and compares the plan with the nodes' own table
// statistics. Without HELENUS_SOAK it runs two of the cases. With -v it prints the figures of each case.
func TestBalanceSkews(t *testing.T) {
	testenv.NeedLong(t)
	for _, p := range []token.Partitioner{token.Murmur3Partitioner{}, token.ByteOrderedPartitioner{}} {
		for _, tokens := range []int{1, 16} {
			for _, skew := range []string{"band", "sequential", "huge", "factors", "disk", "reads"} {
				name := fmt.Sprintf("%T/%d/%s", p, tokens, skew)[len("token."):]
				always := name == "Murmur3Partitioner/1/reads" || name == "ByteOrderedPartitioner/16/sequential"
				if always || testenv.Soak() > 0 {
					t.Run(name, func(t *testing.T) { newSkewedLab(t, p, tokens, skew).check() })
				}
			}
		}
	}
}

func newSkewedLab(t *testing.T, p token.Partitioner, tokens int, skew string) *skewedLab {
	l := &skewedLab{partitioner: p, tokens: tokens, rand: rand.NewChaCha8([32]byte{}),
		weights: slices.Repeat([]float64{1}, 7),
		lab: &lab{t: t, more: helenusPeriodic + streamsFree + faultTimeouts +
			fmt.Sprintf("partitioner: %s\nnum_tokens: %d\n", p.Name(), tokens)}}
	if skew == "disk" {
		l.weights[3], l.own = 0.5, l.mountDisk
	}
	l.begin(slices.Repeat([]place{{"dc1", "rack1"}}, 7)...)
	l.conn = l.nodes[0].session()
	t.Cleanup(func() { _ = l.conn.Close() })
	for keyspace, factor := range map[string]int{"bench": 3, "bench1": 1} {
		l.nodes[0].query(l.conn, fmt.Sprintf("CREATE KEYSPACE %s WITH replication = "+
			"{'class': 'NetworkTopologyStrategy', 'dc1': %d}", keyspace, factor))
		l.nodes[0].query(l.conn, "CREATE TABLE "+keyspace+".t (k blob, c int, v blob, PRIMARY KEY (k, c))")
	}
	l.makeRegisters("'dc1': 3")
	even := l.keysIn(0, 1, evenKeys)
	switch skew {
	case "band":
		l.insert("bench", l.keysIn(0.3, 0.002, 2000))
	case "sequential":
		for i := range even {
			even[i] = binary.BigEndian.AppendUint64(nil, uint64(i))
		}
	case "huge":
		l.insert("bench", slices.Repeat(l.keysIn(0.3, 0.01, 3), 300))
	case "factors":
		l.insert("bench1", l.keysIn(0.1, 0.03, 2000))
	case "reads":
		l.hot = slices.Concat(even, slices.Repeat(slices.DeleteFunc(slices.Clone(even),
			func(k []byte) bool { return p.Prefix(k) > math.MaxUint64/20 }), 20))
	}
	l.insert("bench", even)
	l.ctl("flush", "--all")
	return l
}

// mountDisk gives a node a volume whose size follows its weight.
func (l *skewedLab) mountDisk(p *process) string {
	dir := p.dir + "/data"
	if err := os.Mkdir(dir, 0o700); err != nil {
		l.t.Fatal(err)
	}
	if out, err := mount(dir, fmt.Sprintf("size=%.0fg", 4*l.weights[slices.Index(l.nodes, p)])); err != nil {
		l.t.Skipf("needs to mount a tmpfs: %s", out)
	}
	l.t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return ""
}

// keysIn returns random keys from a part of the ring.
func (l *skewedLab) keysIn(from, width float64, count int) (out [][]byte) {
	for len(out) < count {
		key := binary.BigEndian.AppendUint64(nil, l.rand.Uint64())
		if at := float64(l.partitioner.Prefix(key)) / (1 << 64); from <= at && at < from+width {
			out = append(out, key)
		}
	}
	return out
}

func (l *skewedLab) each(keys [][]byte, statement func(i int, key []byte) string) {
	var g errgroup.Group
	g.SetLimit(32)
	for i, key := range keys {
		request := l.conn.QueryRequest(statement(i, key))
		request.Params.Consistency = helenus.All
		g.Go(func() error {
			_, err := l.conn.Do(l.t.Context(), request)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		l.t.Fatal(err)
	}
}

func (l *skewedLab) insert(keyspace string, keys [][]byte) {
	value := make([]byte, 12<<10)
	l.each(keys, func(i int, key []byte) string {
		_, _ = l.rand.Read(value)
		return fmt.Sprintf("INSERT INTO %s.t (k, c, v) VALUES (0x%x, %d, 0x%x)", keyspace, key, i, value)
	})
}

func (l *skewedLab) read(keys [][]byte) {
	l.each(keys, func(_ int, key []byte) string { return fmt.Sprintf("SELECT c FROM bench.t WHERE k = 0x%x", key) })
}

func (l *skewedLab) ctl(args ...string) []byte {
	l.t.Helper()
	if !slices.Contains(args, "--contact") {
		p := l.nodes[0]
		args = append(args, "--host", p.host, "--port", strconv.Itoa(p.admin))
	}
	var out, problems bytes.Buffer
	if ctl.Run(l.t.Context(), ctl.Env{Args: args, Out: &out, Err: &problems}) != 0 {
		l.t.Fatalf("ctl %v: %s%s", args, &out, &problems)
	}
	return out.Bytes()
}

func (l *skewedLab) plan(args ...string) (p balance.Plan) {
	if err := json.Unmarshal(l.ctl(append([]string{"balance", "plan", "-o", "json"}, args...)...), &p); err != nil {
		l.t.Fatal(err)
	}
	return p
}

// loads returns each node's bytes, or its requests if the traffic is repeated, from its table statistics.
func (l *skewedLab) loads() []float64 {
	out := make([]float64, len(l.nodes))
	add := func(of func(*report.TableStats) int64) {
		for i, p := range l.nodes {
			for _, keyspace := range []string{"bench", "bench1"} {
				var list report.TableList
				if err := p.call("/tables?keyspace="+keyspace, nil, &list); err != nil {
					l.t.Fatal(err)
				}
				out[i] += float64(of(&list.Tables[0]))
			}
		}
	}
	if l.hot == nil {
		add(func(s *report.TableStats) int64 { return s.LiveBytes })
		return out
	}
	// The traffic was many passes over the hot keys, and one insert per key.
	for weight, keys := range map[int64][][]byte{hotPasses: l.hot, 1: l.hot[:evenKeys]} {
		add(func(s *report.TableStats) int64 { return -weight * s.Reads })
		l.read(keys)
		add(func(s *report.TableStats) int64 { return weight * s.Reads })
	}
	return out
}

func (l *skewedLab) check() {
	t := l.t
	if l.hot != nil {
		l.ctl("balance", "goal", "--by", "traffic")
		for range hotPasses {
			l.read(l.hot)
		}
	}
	// The volume that the nodes share may be nearly full.
	flags := []string{"--headroom", "1%"}
	// With one token each, the nodes that share a hot band can hold nothing else.
	if l.hot != nil && l.tokens == 1 {
		flags = append(flags, "--max-byte-skew", "1000%")
	}
	plan := l.plan(flags...)
	if other := l.plan(
		"--headroom",
		"1%",
		"--contact",
		fmt.Sprint(l.nodes[1].host, ":", l.nodes[1].cql),
	); l.hot == nil &&
		other.Summary.Bytes != plan.Summary.Bytes {
		t.Errorf("the plan streams %s bytes, and with --contact %s", plan.Summary.Bytes, other.Summary.Bytes)
	}
	file := t.TempDir() + "/plan.json"
	text, _ := json.Marshal(plan)
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	load := newLoad(t, helenus.LocalQuorum, 0, l.nodes...)
	load.pause = 200 * time.Millisecond
	load.begin()
	var run report.Balancing
	_ = json.Unmarshal(l.ctl("balance", "run", file, "-o", "json"), &run) // or it is an empty plan
	load.end()
	if again := l.plan("--headroom", "1%"); len(again.Steps) > 0 {
		t.Errorf("a second plan has %d moves", len(again.Steps))
	}
	var total, weights, worst, mistake, streamed float64
	loads := l.loads()
	for i := range loads {
		total, weights = total+loads[i], weights+l.weights[i]
	}
	for i, p := range l.nodes {
		deviation := loads[i]/total*weights/l.weights[i] - 1
		worst = max(worst, math.Abs(deviation))
		mistake = max(mistake, math.Abs(deviation-plan.Ownership.After[p.host].Deviation))
		for _, m := range copiedBytes.FindAllStringSubmatch(p.log.String(), -1) {
			n, _ := strconv.ParseFloat(m[2], 64)
			streamed += n
		}
	}
	t.Logf(
		"worst %.0f%% -> %.1f%%, prediction off by %.1f%%, %d moves of %d, %.1f MB streamed, %.1f planned, bound %.1f; %s",
		100*plan.Ownership.Stats.Before.Worst,
		100*worst,
		100*mistake,
		run.Moves,
		plan.Summary.Moves,
		streamed/1e6,
		plan.Summary.Bytes.Float()/1e6,
		plan.Summary.LowerBound.Float()/1e6,
		load,
	)
	if worst > 0.1 || mistake > 0.05 {
		t.Errorf("the loads are %.0f", loads)
	}
	load.check(l.nodes[0], "in the end")
}
