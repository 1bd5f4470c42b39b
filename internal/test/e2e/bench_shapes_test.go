//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/stress/campaign"
	"helenus/stress/classic"
	"helenus/stress/profile"
)

// TestBenchShapes compares the CPU time of the workloads in bench_shapelist_test.go with Cassandra's, both beyond and
// within Helenus's block cache. With -nodes=3 it runs the main ones at QUORUM. -loads selects shapes by a word of their
// name, or by the name of their data.
func TestBenchShapes(t *testing.T) {
	benchWanted(t)
	b := &shapeBench{bench: newBench(t)}
	name, title := "shapes", "One node"
	b.level = helenus.One
	if b.nodes > 1 {
		name, title = "shapes-quorum", "Three nodes at QUORUM"
		b.level = helenus.Quorum
	}
	ratios := newFigure(t, name, title+": CPU time per operation (Cassandra = 1)")
	b.costs = newFigure(t, name+"-costs", title+": cost of each shape")
	failures := newFigure(t, name+"-jobs", title+": batch jobs")
	b.start()
	var results []shapeResult
	for _, d := range shapeList() {
		shapes := slices.DeleteFunc(d.shapes, func(sh workloadShape) bool { return !b.wants(d, sh) })
		if len(shapes) == 0 {
			continue
		}
		b.each(func(c *shapeClient) { c.prepare(d) })
		for _, sh := range shapes {
			for _, c := range b.clients {
				c.pageRows = shapePageRows
				if sh.unpaged {
					c.pageRows = 0
				}
			}
			if sh.jobInFlight > 0 {
				b.each(func(c *shapeClient) { c.runJob(sh, failures) })
				continue
			}
			r := b.compare(d, sh)
			if !b.rivalFailed {
				results = append(results, r)
			}
		}
	}
	if len(results) > 0 {
		b.addRatios(results, ratios, newFigure(t, name+"-summary", title+": all shapes (Cassandra = 1)"))
	}
}

// addRatios lists the shapes with the worst first, and summarizes them for each pair.
func (b *shapeBench) addRatios(results []shapeResult, ratios, summary *figure) {
	slices.SortStableFunc(results, func(x, y shapeResult) int {
		return cmp.Compare(middle(y.pairs[0].cpu), middle(x.pairs[0].cpu))
	})
	for i, p := range b.pairs {
		var cpu, rates []float64
		for _, r := range results {
			for _, ratio := range r.pairs[i].cpu {
				ratios.add(r.name, p.ours.s.name, ratio)
			}
			cpu = append(cpu, middle(r.pairs[i].cpu))
			rates = append(rates, middle(r.pairs[i].rate))
		}
		summary.add("worst", p.ours.s.name, slices.Max(cpu))
		summary.add("median", p.ours.s.name, middle(cpu))
		summary.add("lowest rate", p.ours.s.name, slices.Min(rates))
		summary.add("median rate", p.ours.s.name, middle(rates))
	}
}

// shapeData is a table with its contents, and the shapes that run on it. It is a stress profile, unless the shapes need
// a layout of SSTables or arguments that a profile cannot describe.
type shapeData struct {
	name   string
	shapes []workloadShape

	// If partitions is not 0, name is that of ctl stress example, and so many partitions are written.
	partitions int
	// Otherwise load creates the tables in the keyspace bench, and fills them.
	load func(c *shapeClient)
}

// workloadShape is one kind of operation.
type workloadShape struct {
	name   string
	quorum bool // it also runs on three nodes

	mix string // the operations of a profile

	cql    string
	values func(r *rand.Rand) []proto.Value
	// differs is set if the servers may return different rows. All other results are compared.
	differs bool
	unpaged bool // ORDER BY with IN on the partition key cannot be paged
	// jobInFlight makes this a batch job with so many requests in flight, whose failures are counted instead.
	jobInFlight int

	// command, if set, is one round of the shape, and returns its number of operations. setUp precedes each round, and
	// is not measured.
	command func(c *shapeClient) int64
	setUp   func(c *shapeClient)
}

type shapeResult struct {
	name  string
	pairs []shapeRatios // in the order of shapeBench.pairs
}

// shapeRatios has the CPU time per operation and the rate of Helenus, divided by its rival's, for each round.
type shapeRatios struct{ cpu, rate []float64 }

// middle returns the median, or the higher of the two values in the middle.
func middle(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

type shapeBench struct {
	*bench
	level   helenus.Consistency
	clients []*shapeClient
	pairs   []shapePair
	costs   *figure

	rivalFailed bool // Cassandra has failed operations of the current shape, so its cost means nothing
}

// shapePair is Helenus with one size of its block cache, and what it is compared with.
type shapePair struct{ ours, theirs *shapeClient }

const (
	shapeInFlight = 32
	shapePageRows = 5000
)

// shapeCaches are the sizes of Helenus's block cache, with the ends of the servers' names. The first is smaller than
// each of the tables that are read from SSTables. The second is the default, and holds any of them.
var shapeCaches = []struct{ suffix, yaml string }{{"", "file_cache_size: 4MiB\n"}, {" cached", ""}}

// start starts the servers with their default commit logs and timeouts. Only that of Helenus syncs each write.
func (b *shapeBench) start() {
	const (
		unthrottled = "compaction_throughput: 0MiB/s\n"
		cassandra   = cassandraPeriodic + unthrottled + "materialized_views_enabled: true\nauto_snapshot: true\n"
	)
	var theirs *shapeClient
	for _, cache := range shapeCaches {
		name, settings := "Helenus"+cache.suffix, "memory_limit: 3GiB\n"+unthrottled+cache.yaml
		var ours *shapeClient
		if b.nodes == 1 {
			ours = b.connect(newHelenus(b.t, name, settings, 1))
		} else {
			ours = b.connect(newHelenusNodes(b.bench, name, settings, nil))
		}

		// Cassandra has no block cache, so one server does for both sizes.
		if theirs == nil || theirs.s.isHelenus() {
			theirs = b.connect(b.newRival(rival()+cache.suffix, cassandra, settings))
		}
		b.pairs = append(b.pairs, shapePair{ours, theirs})
	}
}

// connect creates the keyspace on a server that has just started, and suspends the server.
func (b *shapeBench) connect(s *server) *shapeClient {
	b.alter(s, "CREATE KEYSPACE bench WITH replication = "+b.replication)
	b.setup(s, awake())
	conn := must(client.Connect(b.t.Context(), s.addresses()[0], client.Config{Dial: benchDial}))
	b.t.Cleanup(func() { _ = conn.Close() })
	s.pause()

	c := &shapeClient{shapeBench: b, s: s, conn: conn}
	b.clients = append(b.clients, c)
	return c
}

func (b *shapeBench) wants(d shapeData, sh workloadShape) bool {
	isNamed := func(word string) bool { return word == d.name || strings.Contains(sh.name, word) }
	return (b.nodes == 1 || sh.quorum) && (len(b.only) == 0 || slices.ContainsFunc(b.only, isNamed))
}

// each calls do for one server after the other, while the others are suspended.
func (b *shapeBench) each(do func(c *shapeClient)) {
	for _, c := range b.clients {
		c.s.resume()
		if b.nodes > 1 {
			b.agree(c.s)
		}
		do(c)
		c.s.pause()
	}
}

// compare warms a shape up, and measures it in alternating rounds.
func (b *shapeBench) compare(d shapeData, sh workloadShape) shapeResult {
	b.rivalFailed = false
	runs := map[*shapeClient]shapeRun{}
	samples := map[*shapeClient][][][]byte{}
	b.each(func(c *shapeClient) {
		switch {
		case sh.mix != "":
			runs[c] = c.profileRun(d, sh)
		case sh.command != nil:
			runs[c] = func(time.Duration, int) int64 { return sh.command(c) }
		default:
			runs[c] = c.statementRun(sh)
			samples[c] = c.sample(sh)
		}
		c.warm(sh, runs[c])
	})
	for _, p := range b.pairs {
		if ours, theirs := samples[p.ours], samples[p.theirs]; !sh.differs && !reflect.DeepEqual(ours, theirs) {
			b.t.Errorf("%s: the servers return different rows: %d and %d", sh.name, len(ours), len(theirs))
		}
	}

	result := shapeResult{name: sh.name, pairs: make([]shapeRatios, len(b.pairs))}
	for range b.size.rounds {
		costs := map[*shapeClient]shapeCost{}
		b.each(func(c *shapeClient) { costs[c] = c.measure(sh, runs[c]) })
		for i, p := range b.pairs {
			r := &result.pairs[i]
			r.cpu = append(r.cpu, costs[p.ours].micros/costs[p.theirs].micros)
			r.rate = append(r.rate, costs[p.ours].rate/costs[p.theirs].rate)
		}
	}
	for i, p := range b.pairs {
		b.t.Logf("%s: %s: CPU time %s, rate %s", sh.name, p.ours.s.name, summarize(result.pairs[i].cpu),
			summarize(result.pairs[i].rate))
	}
	return result
}

// shapeCost is the CPU time per operation, and the operations per second.
type shapeCost struct{ micros, rate float64 }

// measure runs one round of a shape.
func (c *shapeClient) measure(sh workloadShape, run shapeRun) shapeCost {
	c.setUp(sh)
	before, began := c.chargedCPU(), time.Now()
	operations := float64(run(c.size.cell, shapeInFlight))
	cost := shapeCost{rate: operations / time.Since(began).Seconds()}
	c.s.settle()
	cost.micros = float64((c.chargedCPU() - before).Microseconds()) / operations

	if c.s.isHelenus() || !c.rivalFailed {
		c.costs.add(sh.name, c.s.name+", µs of CPU", cost.micros)
		c.costs.add(sh.name, c.s.name+", per second", cost.rate)
	}
	return cost
}

// chargedCPU is the CPU time of the server and of the shells that have run COPY on it. The time of Cassandra's compiler
// is left out, because it ends sooner or later.
func (c *shapeClient) chargedCPU() time.Duration { return c.s.cpu() - c.s.compilerCPU() + c.shellCPU }

func (c *shapeClient) setUp(sh workloadShape) {
	if sh.setUp != nil {
		sh.setUp(c)
		c.s.awaitQuiet()
	}
}

// shapeRun runs a shape for some time, and returns the number of operations.
type shapeRun func(lasts time.Duration, inFlight int) int64

// shapeClient is the client of one server.
type shapeClient struct {
	*shapeBench
	s    *server
	conn *client.Conn
	// pageRows is the page size of the current shape, or 0 for no paging.
	pageRows int32
	shellCPU time.Duration
}

func (c *shapeClient) prepare(d shapeData) {
	if d.partitions == 0 {
		d.load(c)
	} else {
		load := c.campaign(d, "insert=1", fmt.Sprintf("-pop seq=1..%d no-wrap -insert visits=fixed(1) "+
			"select-ratio=fixed(1)/1", d.partitions))
		if _, _, err := load.Probe(c.t.Context(), campaign.Probe{InFlight: 4}); err != nil {
			c.t.Fatalf("%s: load %s: %v", c.s.name, d.name, err)
		}
		c.s.flush()
	}
	c.s.awaitQuiet()
}

// warm runs a shape until the JIT compiler is nearly idle, with few requests in flight so that it gets CPU time.
func (c *shapeClient) warm(sh workloadShape, run shapeRun) {
	for began := time.Now(); ; {
		c.setUp(sh)
		cpu, compiling := c.s.cpu(), c.s.compilerCPU()
		run(c.size.cell, c.nodes+1)
		isWarm := c.s.compilerCPU()-compiling < (c.s.cpu()-cpu)/10
		if isWarm && time.Since(began) > 2*c.size.cell {
			return
		}
		if time.Since(began) > c.size.warmFor {
			c.t.Logf("%s: %s was still compiling at the end of its warm-up", sh.name, c.s.name)
			return
		}
	}
}

// campaign connects a load of an example profile.
func (c *shapeClient) campaign(d shapeData, mix, options string) *campaign.Campaign {
	settings := must(classic.Parse([]string{"user", "profile=" + d.name, "ops(" + mix + ")", "cl=" + c.level.String(),
		"no-warmup", options, "-node", c.s.addresses()[0]}))
	load, err := campaign.Start(c.t.Context(), settings, campaign.Env{Out: io.Discard, Err: io.Discard,
		Read: func(name string) ([]byte, error) { return profile.Example(name), nil }})
	if err != nil {
		c.t.Fatalf("%s: %s: %v", c.s.name, d.name, err)
	}
	c.t.Cleanup(func() { load.Close() })
	return load
}

func (c *shapeClient) profileRun(d shapeData, sh workloadShape) shapeRun {
	load := c.campaign(d, sh.mix, fmt.Sprintf("clustering=fixed(1) -pop dist=uniform(1..%d)", d.partitions))
	return func(lasts time.Duration, inFlight int) int64 {
		res, _, err := load.Probe(c.t.Context(), campaign.Probe{InFlight: inFlight, Duration: lasts})
		if err != nil {
			c.t.Errorf("%s: %s: %v", c.s.name, sh.name, err)
		}
		return max(res.Operations, 1)
	}
}

func (c *shapeClient) statementRun(sh workloadShape) shapeRun {
	p := c.statement(sh.cql)
	return func(lasts time.Duration, inFlight int) int64 {
		done, failed, err := c.repeat(p, sh, lasts, inFlight)
		if failed > 0 {
			c.noteFailure(sh.name, failed, err)
		}
		return max(done, 1)
	}
}

// noteFailure fails the test for Helenus. For Cassandra, it only leaves the shape without a ratio.
func (c *shapeClient) noteFailure(shape string, failed int64, err error) {
	report := c.t.Errorf
	if !c.s.isHelenus() {
		report = c.t.Logf
		c.rivalFailed = true
	}
	report("%s: %s: %d operations failed: %v", c.s.name, shape, failed, err)
}

// runJob runs a client that keeps a fixed number of requests in flight, and does not retry.
func (c *shapeClient) runJob(sh workloadShape, failures *figure) {
	p := c.statement(sh.cql)
	c.warm(sh, c.statementRun(sh))
	began := time.Now()
	done, failed, err := c.repeat(p, sh, c.size.paced, sh.jobInFlight)
	c.t.Logf("%s: %s: %d succeeded, %d failed: %v", sh.name, c.s.name, done, failed, err)
	failures.add(sh.name, c.s.name+", percent failed", 100*float64(failed)/float64(done+failed))
	failures.add(sh.name, c.s.name+", per second", float64(done)/time.Since(began).Seconds())
	c.s.awaitQuiet()
}

// repeat executes a shape's statement in a closed loop. It returns one of the errors, if there are any.
func (c *shapeClient) repeat(
	p *client.Prepared, sh workloadShape, lasts time.Duration, inFlight int,
) (done, failed int64, err error) {
	var mu sync.Mutex
	var workers sync.WaitGroup
	end := time.Now().Add(lasts)
	for range inFlight {
		workers.Go(func() {
			r := rand.New(rand.NewPCG(rand.Uint64(), 0))
			for time.Now().Before(end) {
				_, failure := c.execute(p, sh.values(r)...)
				mu.Lock()
				if failure == nil {
					done++
				} else {
					failed++
					err = failure
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return done, failed, err
}

// sample returns the rows of a few operations, which are the same for each server.
func (c *shapeClient) sample(sh workloadShape) (rows [][][]byte) {
	p, r := c.statement(sh.cql), rand.New(rand.NewPCG(1, 2))
	for range 5 {
		res, err := c.execute(p, sh.values(r)...)
		if err != nil {
			c.t.Fatalf("%s: %s: %v", c.s.name, sh.name, err)
		}
		rows = append(rows, must(res.All())...)
	}
	if len(rows) == 0 && strings.HasPrefix(sh.cql, "SELECT") {
		c.t.Errorf("%s: %s finds no rows", c.s.name, sh.name)
	}
	return rows
}

func (c *shapeClient) statement(text string) *client.Prepared {
	p, err := c.conn.Prepare(c.t.Context(), text, "")
	if err != nil {
		c.t.Fatalf("%s: %s: %v", c.s.name, text, err)
	}
	return p
}

// execute fetches the first page of a statement.
func (c *shapeClient) execute(p *client.Prepared, values ...proto.Value) (*client.Result, error) {
	req := c.conn.ExecuteRequest(p, values...)
	req.Params.Consistency = c.level
	req.Params.PageSize = c.pageRows
	return c.conn.DoPrepared(c.t.Context(), p, req)
}

// createTable creates a table that is never compacted, so that it keeps one SSTable per flush, and indexes some
// columns.
func (c *shapeClient) createTable(name, columns string, indexed ...string) {
	statements := []string{fmt.Sprintf("CREATE TABLE bench.%s (%s) WITH compaction = "+
		"{'class': 'SizeTieredCompactionStrategy', 'enabled': 'false'}", name, columns)}
	for _, column := range indexed {
		statements = append(statements,
			fmt.Sprintf("CREATE CUSTOM INDEX ON bench.%s (%s) USING 'StorageAttachedIndex'", name, column))
	}
	c.alter(c.s, statements...)
}

// write executes a statement for the rows from 0 to count-1, in batches of consecutive rows that divide count. A batch
// should have one partition. Cassandra's timeouts are retried, because its first writes are slow.
func (c *shapeClient) write(text string, count, batchRows, inFlight int, values func(i int) []proto.Value) {
	if batchRows > 1 {
		kind := map[bool]string{false: "UNLOGGED", true: "COUNTER"}[strings.HasPrefix(text, "UPDATE")]
		text = "BEGIN " + kind + " BATCH " + strings.Repeat(text+"; ", batchRows) + "APPLY BATCH"
	}
	p := c.statement(text)
	var next atomic.Int64
	var workers sync.WaitGroup
	for range inFlight {
		workers.Go(func() {
			for {
				first := int(next.Add(int64(batchRows))) - batchRows
				if first >= count {
					return
				}
				var all []proto.Value
				for i := range batchRows {
					all = append(all, values(first+i)...)
				}
				_, err := c.execute(p, all...)
				for try := 0; err != nil && try < 3 && !c.s.isHelenus(); try++ {
					_, err = c.execute(p, all...)
				}
				if err != nil {
					c.t.Errorf("%s: %.100s: %v", c.s.name, text, err)
					return
				}
			}
		})
	}
	workers.Wait()
}
