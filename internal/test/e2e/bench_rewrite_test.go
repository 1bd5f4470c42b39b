//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/balance"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testagent"
)

const blobBytes = 128 << 10

var (
	streamedBytes  = regexp.MustCompile(`streaming for movement finished" movement=\d+ bytes=(\d+)`)
	rewrittenBytes = regexp.MustCompile(`cleanup finished.* rewritten_bytes=(\d+)`)
)

// TestBenchRewrite measures what a join and a balancing run stream and write, and compares that with their plans. It
// starts with three nodes at RF 2. -mib is the size of each; the test needs up to seven times as much disk space.
func TestBenchRewrite(t *testing.T) {
	benchWanted(t)
	l := &skewedLab{lab: &lab{t: t, more: helenusPeriodic + streamsFree + testagent.LongTimeouts +
		"compaction_throughput: 0MiB/s\nmemory_limit: 3GiB\nnum_tokens: 16\n" +
		"allocate_tokens_for_local_replication_factor: 2\n"}}
	at := place{"dc1", "rack1"}
	l.begin(at, at, at)
	l.insertBlobs(cmp.Or(*mibFlag, 256) << 20 * 3 / 2 / blobBytes)
	l.ctl("flush", "--all")
	l.awaitQuiet()

	joining := l.newNode(len(l.nodes))
	l.configure(joining, at, l.more)
	l.measureWrites("join", l.plan("--join", joining.host+"@dc1/rack1"), func() {
		l.nodes = append(l.nodes, joining)
		joining.launch()
		eventually(t, joining.host+" to serve", joining.ready)
	})

	l.ctl("balance", "goal", "--weight", l.nodes[0].host+"=0.6")
	l.measureWrites("balance run", l.plan(), func() { t.Logf("%s", l.ctl("balance", "run")) })
	t.Logf("%s", l.ctl("balance", "show"))
}

// insertBlobs creates bench.t and fills it with incompressible rows.
func (l *skewedLab) insertBlobs(count int) {
	p := l.nodes[0]
	conn := p.session()
	defer conn.Close()
	p.query(conn, "CREATE KEYSPACE bench WITH durable_writes = false AND "+
		"replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}")
	p.query(conn, "CREATE TABLE bench.t (k int PRIMARY KEY, v blob)")
	l.awaitSchema()
	value := make([]byte, blobBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	g, ctx := errgroup.WithContext(l.t.Context())
	g.SetLimit(4)
	for k := range count {
		g.Go(func() error {
			request := conn.QueryRequest(fmt.Sprintf("INSERT INTO bench.t (k, v) VALUES (%d, ?)", k))
			request.Params.Consistency = helenus.All
			request.Params.Flags |= proto.ParamValues
			request.Params.Values = []proto.Value{{Bytes: value}}
			_, err := conn.Do(ctx, request)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		l.t.Fatal(err)
	}
}

// awaitQuiet waits for the end of all movements and cleanups, and until the nodes have stopped writing.
func (l *skewedLab) awaitQuiet() {
	eventually(l.t, "the end of the cleanups", (&movingLab{lab: l.lab}).isStable)
	for written := -1.0; written < l.writeTotals().written-(1<<20); {
		written = l.writeTotals().written
		wait(5 * time.Second)
	}
}

// writeTotals is what all nodes have done so far, in bytes.
type writeTotals struct{ streamed, rewritten, written float64 }

func (l *skewedLab) writeTotals() (sum writeTotals) {
	for _, p := range l.nodes {
		logged := func(pattern *regexp.Regexp) (bytes float64) {
			for _, m := range pattern.FindAllStringSubmatch(p.log.String(), -1) {
				n, _ := strconv.ParseFloat(m[1], 64) // the pattern matches only digits
				bytes += n
			}
			return bytes
		}
		sum.streamed += logged(streamedBytes)
		sum.rewritten += logged(rewrittenBytes)
		sum.written += float64(procNumber(l.t, p.cmd.Process.Pid, "io", "write_bytes"))
	}
	return sum
}

// measureWrites makes a change of the ring. Its cleanups must rewrite what was planned, and the displayed sizes must
// then be those of the files.
func (l *skewedLab) measureWrites(name string, plan balance.Plan, change func()) {
	const gib = 1 << 30
	before := l.writeTotals()
	change()
	l.awaitQuiet()
	after := l.writeTotals()
	rewritten := after.rewritten - before.rewritten
	l.t.Logf("%s: %d steps; streamed %.2f GiB (planned %.2f); rewritten %.2f GiB (planned %.2f); written %.2f GiB",
		name, len(plan.Steps), (after.streamed-before.streamed)/gib, plan.Summary.Bytes.Float()/gib, rewritten/gib,
		plan.Summary.Rewritten.Float()/gib, (after.written-before.written)/gib)
	if !(math.Abs(plan.Summary.Rewritten.Float()/rewritten-1) <= 0.25) {
		l.t.Errorf("%s: the rewritten bytes are more than 25%% from the plan", name)
	}
	var loads report.NodeLoads
	if err := l.nodes[0].call("/balance/nodes", nil, &loads); err != nil || len(loads.Nodes) != len(l.nodes) {
		l.t.Fatalf("the loads are %+v: %v", loads, err)
	}
	for i, p := range l.nodes {
		files := float64(dirBytes(l.t, filepath.Join(p.dir, "data", "bench")))
		if shown := loads.Nodes[i].Actual; math.Abs(shown/files-1) > 0.05 {
			l.t.Errorf("%s has %.0f bytes, and shows %.0f", p.host, files, shown)
		}
	}
}
