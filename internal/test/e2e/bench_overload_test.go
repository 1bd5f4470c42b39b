//go:build linux

package e2e

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"helenus"
)

var (
	quotaFlag = flag.Float64(
		"quota",
		0.1,
		"TestBenchOverload: cores of each of three nodes; a single node has no quota",
	)
	serverFlag = flag.String("server", "", "TestBenchOverload: measure only Helenus, Cassandra or baseline")
	levelFlag  = flag.String("level", "LOCAL_QUORUM", "TestBenchOverload: consistency level")
	fanOutFlag = flag.String("fan-out", "1,8", "TestBenchOverload: comma-separated numbers of connections to each node")
)

const (
	// stormOnset is how long a server has to detect an overload. The goodput does not count that time.
	stormOnset = 5 * time.Second
	// The role lightRole sends lightRate reads and as many writes per second, and waits as long as the Java driver does.
	lightRole    = "light"
	lightRate    = 30
	javaPatience = 2 * time.Second
	// After an overload, errors must end within errorsEnd, and the latency must be normal after latencyEnd.
	errorsEnd  = 10 * time.Second
	latencyEnd = 30 * time.Second
)

// overloadBench is one server of TestBenchOverload.
type overloadBench struct {
	*bench
	s            *server
	level        helenus.Consistency
	quotas       []limits // of each node; empty for a single node
	floods, jobs *figure
}

// TestBenchOverload offers a server three times its capacity for each kind of request, and then 60% of it, while
// another role sends a light load from the same address. It also measures batch jobs, which have a fixed number of
// requests in flight: on healthy nodes, and beside a slow and a paused replica. -loads selects among the stormKinds and
// the jobs.
func TestBenchOverload(t *testing.T) {
	benchWanted(t)
	// Roles need passwords, and nodes with passwords need certificates to form a cluster.
	*passwordsFlag, *tlsFlag = true, *nodesFlag > 1
	defer func() { *passwordsFlag, *tlsFlag = false, false }()
	defer setPriority(t, 0)

	where := map[int]string{1: "one node", 3: "three nodes"}[*nodesFlag]
	floods := newFigure(t, fmt.Sprint("overload-", *nodesFlag), "Overload of "+where)
	jobs := newFigure(t, fmt.Sprint("overload-jobs-", *nodesFlag), "512 requests in flight on "+where)
	var all []*overloadBench
	for _, name := range []string{"Helenus", rival()} {
		if *serverFlag == "" || *serverFlag == name {
			all = append(all, newOverloadBench(t, name, floods, jobs))
		}
	}
	if len(all) == 0 {
		t.Fatalf("-server is %q; use Helenus or %s", *serverFlag, rival())
	}
	setPriority(t, -10) // so that requests are sent on time however busy the server is

	alternate := func(measure func(b *overloadBench)) {
		for range all[0].size.rounds {
			for _, b := range all {
				b.s.resume()
				b.agree(b.s)
				measure(b)
				b.s.pause()
			}
		}
	}
	for _, kind := range stormKinds() {
		for _, word := range benchWords(*fanOutFlag) {
			if all[0].wants(kind.name) {
				alternate(func(b *overloadBench) { b.flood(kind, must(strconv.Atoi(word))) })
			}
		}
	}
	if all[0].wants("jobs") {
		alternate((*overloadBench).runJobs)
	}
}

// newOverloadBench starts a server, creates its roles and tables, and suspends it.
func newOverloadBench(t *testing.T, name string, floods, jobs *figure) *overloadBench {
	const (
		views    = "materialized_views_enabled: true\n"
		settings = "memory_limit: 512MiB\n"
	)
	b := &overloadBench{bench: newBench(t), level: must(helenus.ParseConsistency(*levelFlag)), floods: floods,
		jobs: jobs}
	if b.nodes > 1 {
		for range b.nodes {
			b.quotas = append(b.quotas, newLimits(t)) // before the processes, so that they are removed after them
		}
	}

	security := newBenchSecurity(t)
	switch {
	case name == "Cassandra":
		b.s = newCassandra(t, name, b.size.heap, cassandraSynced+views, b.nodes)
	case b.nodes > 1:
		b.s = newHelenusNodes(b.bench, name, settings, func(p *process) string {
			if name == rival() {
				p.binary = *baselineFlag
			}
			return security.agentYAML(p)
		})
	case name == rival():
		b.s = b.newRival(name, "", settings)
	default:
		b.s = newHelenus(t, name, settings, 1)
	}
	for i, g := range b.quotas {
		g.set(t, "cpu.cfs_period_us", quotaPeriodMicros)
		g.add(t, b.s.nodes[i].pid())
	}

	b.s.createRole(benchRole)
	b.s.createRole(lightRole)
	awaitSchemaAgreement(t, b.clients(lightRole, 1))
	b.setup(b.s, awake())
	for _, kind := range slices.Concat(stormKinds(), lightKinds()) {
		if kind.name == "" || b.wants(kind.name) || b.wants("jobs") {
			kind.create(t, b.clients(benchRole, 1))
		}
	}
	b.s.pause()
	return b
}

// quotaPeriodMicros is the default period of a CPU quota.
const quotaPeriodMicros = 100_000

// setCores gives a node a CPU quota, or removes it if cores is 0.
func (g limits) setCores(t *testing.T, cores float64) {
	g.set(t, "cpu.cfs_quota_us", cmp.Or(int(cores*quotaPeriodMicros), -1))
}

func (b *overloadBench) setCores(cores float64) {
	for _, g := range b.quotas {
		g.setCores(b.t, cores)
	}
}

func (b *overloadBench) clients(role string, connections int) stormOptions {
	return stormOptions{addresses: b.s.addresses(), username: role, password: role, connections: connections,
		streams: javaStreams}
}

// begin connects a storm, warms the server up, and applies the quota.
func (b *overloadBench) begin(kind stormKind, opts stormOptions) *storm {
	s := newStorm(b.t, kind, b.level, opts)
	if b.s.warmDepth > 0 {
		b.repeatUntilWarm(kind.name, b.s, func() int64 { return s.count(warmRound, kind.depth) })
	}
	b.setCores(*quotaFlag)
	return s
}

// end removes the quota, and waits for the work that a storm has left, which would otherwise burden the next one.
func (b *overloadBench) end(s *storm) {
	s.close()
	b.setCores(0)
	b.s.awaitIdle()
}

// flood measures one kind of request.
func (b *overloadBench) flood(kind stormKind, connections int) {
	var light []*storm
	for _, k := range lightKinds() {
		s := newStorm(b.t, k, b.level, b.clients(lightRole, 1))
		defer s.close()
		light = append(light, s)
	}
	s := b.begin(kind, b.clients(benchRole, connections))
	defer b.end(s)

	capacity := s.capacity(cmp.Or(*cellFlag, 6*time.Second))
	if capacity == 0 { // a rate of 0 would never end
		b.t.Logf("%s completes no request of the kind %s in time, even without overload", b.s.name, kind.name)
		return
	}
	before := s.offer(stormOnset, 0.6*capacity)

	lasts := cmp.Or(*pacedFlag, time.Minute)
	var others sync.WaitGroup
	for _, l := range light {
		others.Go(func() { l.offer(lasts, lightRate) })
	}
	others.Go(func() { b.probeCluster(lasts) })
	during := s.offer(lasts, 3*capacity)
	after := s.offer(latencyEnd+stormOnset, 0.6*capacity)
	others.Wait()

	all := s.collect()
	row := fmt.Sprintf("%s, %d per node: %s", kind.name, connections, b.s.name)
	b.logSeconds(row, all, period{before.from, after.to})
	late := all.dueIn(after.after(errorsEnd))
	b.floods.add(row, "capacity per second", capacity)
	b.floods.add(row, "goodput, %", 100*all.goodput(during.after(stormOnset), 2*kind.timeout)/capacity)
	b.floods.add(row, "p99, ms", all.dueIn(during).p99Millis())
	b.floods.add(row, "other role, %", min(light[0].collect().percentInTime(javaPatience),
		light[1].collect().percentInTime(javaPatience)))
	b.floods.add(row, "errors after 10 s", float64(len(late)-len(late.with(stormSucceeded))))
	b.floods.add(row, "p99 before, ms", all.dueIn(before).p99Millis())
	b.floods.add(row, "p99 after 30 s, ms", all.dueIn(after.after(latencyEnd)).p99Millis())
}

// logSeconds logs the course of a storm.
func (b *overloadBench) logSeconds(title string, all stormResults, whole period) {
	const step = 5 * time.Second
	text := title
	for from := whole.from; from+step/2 < whole.to; from += step {
		part := all.dueIn(period{from, from + step})
		failed := part.with(stormFailed)
		text += fmt.Sprintf("\n%4.0f s: %6d succeeded, p99 %5.0f ms, %6d rejected, %6d failed",
			(from - whole.from).Seconds(), len(part.with(stormSucceeded)), part.p99Millis(),
			len(part.with(stormRejected)), len(failed))
		if len(failed) > 0 {
			text += fmt.Sprintf(" (%.90v)", failed[0].err)
		}
	}
	b.t.Log(text)
}

// probeCluster logs how a cluster's own traffic fares in the middle of a storm. A schema change needs a round of Raft.
func (b *overloadBench) probeCluster(stormLasts time.Duration) {
	c := b.clients(lightRole, 1).connect(b.t, b.s.nodes[0].address)
	defer c.Close()
	wait(stormLasts / 2)
	began := time.Now()
	_, err := c.Query(b.t.Context(), fmt.Sprintf("ALTER TABLE bench.awake WITH comment = '%v'", began))
	b.t.Logf("a schema change took %v (error: %v)", time.Since(began).Round(time.Millisecond), err)
}

// runJobs measures the goodput and the errors of batch jobs. Their clients avoid the last node while that is slow.
func (b *overloadBench) runJobs() {
	const inFlight = 512
	lasts := cmp.Or(*cellFlag, 15*time.Second)
	last := len(b.s.nodes) - 1
	run := func(kind, condition string, nodes int, fault func()) {
		opts := b.clients(benchRole, 1)
		opts.addresses = opts.addresses[:nodes]
		s := b.begin(stormKindNamed(kind), opts)
		s.next.Store(time.Now().UnixMicro()) // new keys
		fault()
		p := s.saturate(lasts, inFlight)
		b.s.resume()
		b.end(s)
		b.agree(b.s)

		all, row := s.collect(), kind+", "+condition
		b.jobs.add(row, b.s.name+", per second", all.goodput(p, 2*s.kind.timeout))
		b.jobs.add(row, b.s.name+", errors", float64(len(all)-len(all.with(stormSucceeded))))
	}

	for _, kind := range []string{"plain", "reads"} {
		run(kind, "healthy", len(b.s.nodes), func() {})
	}
	if last == 0 {
		return
	}
	for _, kind := range []string{"plain", "reads", "batches"} {
		run(kind, "one replica is slow", last, func() { b.quotas[last].setCores(b.t, *quotaFlag/5) })
		run(kind, "one replica is paused", last, func() { _ = syscall.Kill(b.s.nodes[last].pid(), syscall.SIGSTOP) })
	}
}

// setPriority sets the nice value of this process.
func setPriority(t *testing.T, nice int) {
	threads, err := os.ReadDir("/proc/self/task")
	for _, x := range threads {
		id, _ := strconv.Atoi(x.Name())
		err = errors.Join(err, syscall.Setpriority(syscall.PRIO_PROCESS, id, nice))
	}
	if err != nil {
		t.Logf("cannot set the clients' priority: %v", err)
	}
}
