//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus"
	"helenus/ctl"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
	"helenus/stress/preset"
)

// ringSizes returns the sizes for three nodes. They suit a two-core machine, where three Cassandra nodes serve a few
// thousand requests per second.
func ringSizes() benchSize {
	if *sizeFlag == "full" {
		return adjusted(benchSize{name: "full", cell: 4 * time.Second, paced: 8 * time.Second, rounds: 2,
			warmFor:  4 * time.Minute,
			keptRows: 100_000, rates: []uint64{500, 2000}, memory: "1GiB", heap: "1g"})
	}
	return adjusted(benchSize{name: "smoke", cell: 2 * time.Second, paced: 4 * time.Second, rounds: 1,
		warmFor:  30 * time.Second,
		keptRows: 30_000, rates: []uint64{500}, memory: "1GiB", heap: "1g"})
}

// ringPlan returns the plan for three nodes with replication factor 3.
func ringPlan(size benchSize) plan {
	kept := table("kept", size.keptRows, 1)
	shapes := []shape{{3, 1}, {9, 32}}
	insert := workload(table("written", endless, 1), preset.Sequential, preset.Insert)
	read := workload(kept, preset.Uniform, preset.Select)
	return plan{nodes: 3, replication: "{'class': 'NetworkTopologyStrategy', 'replication_factor': 3}",
		launch: launchRings, crowd: shape{9, 32}, rampUp: time.Second,
		pairs: []pair{
			{"both periodic", "Helenus periodic", "Cassandra periodic"},
			{"defaults", "Helenus group", "Cassandra periodic"},
		},
		loads: append([]benchLoad{
			{name: "insert-quorum", title: "INSERT at QUORUM", workload: insert, level: helenus.Quorum, shapes: shapes,
				rates: size.rates},
			{name: "insert-one", title: "INSERT at ONE", workload: insert, level: helenus.One, shapes: shapes,
				rates: size.rates},
			{name: "select-quorum", title: "SELECT by key at QUORUM", workload: read, level: helenus.Quorum,
				readOnly: true, shapes: shapes, rates: size.rates},
			{name: "select-one", title: "SELECT by key at ONE", workload: read, level: helenus.One, readOnly: true,
				shapes: shapes, rates: size.rates},
		}, agreementLoads(shapes)...),
		kept: []preset.Table{kept},
	}
}

func newRingBench(t *testing.T) *bench {
	size := ringSizes()
	return &bench{t: t, size: size, plan: ringPlan(size)}
}

// tableFiles is a table with a directory of SSTables.
type tableFiles struct {
	preset.Table
	dir string
}

// writeFiles generates a table's SSTables on one Helenus node. All servers import the same files, which is much faster
// than writing gigabytes to Cassandra row by row.
func writeFiles(t *testing.T, data preset.Table) tableFiles {
	b, s := newRingBench(t),
		newHelenus(t, "writer", testagent.LongTimeouts+helenusPeriodic+"compaction_throughput: 0MiB/s\n", 1)
	b.replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
	b.setup(s, workload(data, preset.Sequential, preset.Insert))
	cfg := b.config(benchLoad{workload: workload(data, preset.Sequential, preset.Insert), level: helenus.One}, s,
		shape{2, 64})
	for rows := data.Partitions * data.Rows; cfg.Workload.First < rows; {
		cfg.Operations = min(100_000, rows-cfg.Workload.First)
		res, err := preset.Run(t.Context(), cfg)
		if err != nil || res.ErrorCount() != res.Errors["overloaded"] {
			t.Fatalf("loading rows = %+v, %v, want no errors other than overloaded", res, err)
		}
		if res.ErrorCount() == 0 { // otherwise the node was overloaded; write these rows again
			cfg.Workload.First += cfg.Operations
		}
	}
	s.flush()
	s.awaitIdle()
	dir := s.nodes[0].tableDir(t, data.Keyspace, data.Name)
	s.kill()
	s.nodes = nil // nothing to resume in the cleanup
	return tableFiles{data, dir}
}

// store creates a table and imports its SSTables on every node.
func (b *bench) store(s *server, data tableFiles) {
	b.setup(s, workload(data.Table, preset.Sequential, preset.Insert))
	b.setup(s, awake())
	b.agree(s)
	s.load(data)
	s.flush()
	unix.Sync() // so that the copies are not written back during a measurement
	s.rest()
}

// rest waits for compactions, however long they take.
func (s *server) rest() {
	eventually(s.t, "idle nodes", func() bool { return s.awaitQuiet() <= behindMax })
}

// launchRings starts the three clusters to compare. The first two have their default commit logs.
func launchRings(b *bench) []*server {
	memory := "memory_limit: " + b.size.memory + "\n"
	return []*server{
		newCassandra(b.t, "Cassandra periodic", b.size.heap, cassandraPeriodic, b.nodes),
		newHelenusRing(b, "Helenus group", memory, newBenchSecurity(b.t).agentYAML),
		newHelenusRing(b, "Helenus periodic", memory+helenusPeriodic, newBenchSecurity(b.t).agentYAML),
	}
}

// newHelenusRing uses the same timeouts as Cassandra, since a server that times out earlier does less work.
func newHelenusRing(b *bench, name, more string, own func(p *process) string) *server {
	return newHelenusNodes(b, name, testagent.LongTimeouts+more, own)
}

// newHelenusNodes runs three nodes in three racks.
func newHelenusNodes(b *bench, name, more string, own func(p *process) string) *server {
	b.t.Helper()
	began := time.Now()
	s := &server{t: b.t, name: name}
	l := &lab{t: b.t, own: own, more: "num_tokens: 16\n" + more} // on loopback, as Cassandra is
	l.begin(racks("dc1", 3)...)
	for _, p := range l.nodes {
		s.nodes = append(s.nodes, p.node())
	}
	s.flush = func() {
		for _, p := range l.nodes {
			p.flush()
		}
	}
	s.without = func(do func()) {
		l.kill(len(l.nodes) - 1)
		do()
		l.start([]int{len(l.nodes) - 1})
	}
	s.repair = func(full bool) string { return l.nodes[0].repair(report.RepairRequest{Keyspace: "bench", Full: full}) }
	s.load = func(data tableFiles) {
		for _, p := range l.nodes {
			p.load(data)
		}
	}
	s.bulkLoad = func(dir string) {
		var out bytes.Buffer
		args := []string{"load", "-h", l.nodes[0].host, "-p", strconv.Itoa(l.nodes[0].admin), dir}
		if ctl.Run(b.t.Context(), ctl.Env{Args: args, Out: &out, Err: &out}) != 0 {
			b.t.Fatalf("ctl load failed:\n%s", out.String())
		}
	}
	add := func(rack int, more string) (serverNode, string) {
		p := l.newNode(len(l.nodes))
		l.configure(p, place{"dc1", fmt.Sprintf("rack%d", rack)}, l.more+more)
		l.nodes = append(l.nodes, p)
		p.launch()
		// Poll the log first: a readiness request makes the node plan its movement, which would count as its cost.
		eventually(b.t, "the new node to finish streaming", func() bool {
			return strings.Contains(p.log.String(), "streaming for movement finished")
		})
		eventually(b.t, "the new node to be ready", p.ready)
		return p.node(), p.log.String()
	}
	s.join = func() (serverNode, string) { return add(len(l.nodes)+1, "") }
	s.loseLast = func() func() (serverNode, string) {
		last := len(l.nodes) - 1
		l.kill(last)
		return func() (serverNode, string) {
			return add(last+1, fmt.Sprintf("replace_address_first_boot: %q\n", l.nodes[last].storage()))
		}
	}
	s.note("%.1f s to build and start, empty", time.Since(began).Seconds())
	b.t.Cleanup(s.resume)
	return s
}

// TestBenchEncrypted measures the cost of internode encryption on three nodes.
func TestBenchEncrypted(t *testing.T) {
	benchWanted(t)
	b := newRingBench(t)
	b.loads = slices.DeleteFunc(b.loads, func(l benchLoad) bool { return l.level != helenus.Quorum })
	for _, own := range []func(p *process) string{nil, encrypted(t)} {
		name := map[bool]string{true: "encrypted", false: "plain"}[own != nil]
		b.servers = append(b.servers, newHelenusRing(b, name, helenusPeriodic, own))
		b.servers[len(b.servers)-1].pause()
	}
	b.fill()
	for _, l := range b.loads {
		b.measure(l)
	}
	for _, c := range b.cells {
		t.Logf("%s, %d x %d, %d/s, %s: %v of CPU per operation", c.load, c.shape.connections, c.shape.depth, c.rate,
			c.server, c.cpuPerOp)
	}
}
