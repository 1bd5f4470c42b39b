//go:build linux

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/ctl"
	"helenus/ctl/adminclient"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
	"helenus/stress"
	"helenus/stress/preset"
)

// TestBalanceRun balances a ring of six nodes under load. The plan must predict the bytes of each move within 5%, and
// the nodes' final sizes must be within 5% of their mean. It then repeats the run, killing the leader or the moving
// node during every move. The cluster holds 1 GiB per unit of HELENUS_SOAK.
func TestBalanceRun(t *testing.T) {
	testenv.NeedSoak(t)
	all := testenv.Scale(1024)
	const replicas = 3
	data := writeFiles(t, movedTable(all/replicas))
	for _, tokens := range []int{1, 16} {
		for _, killed := range []bool{false, true} {
			t.Run(fmt.Sprintf("tokens=%d,killed=%v", tokens, killed), func(t *testing.T) {
				l := unequalLab(t, tokens, data)
				load := newLoad(t, helenus.LocalQuorum, 0, l.nodes...)
				load.begin()
				run := l.balance(killed)
				load.end()
				t.Logf("%d moves of %d, %s", run.Moves, run.Planned, load)
				load.check(l.nodes[0], "in the end")
				if run.State != report.BalanceDone {
					t.Fatalf("the run ended as %s: %s", run.State, run.Reason)
				}
				if !killed { // a restarted node does not log what it had copied before
					l.comparePlan(run)
				}
				l.compareLoads()
			})
		}
	}
}

// unequalLab returns six nodes with random tokens, loaded with data.
func unequalLab(t *testing.T, tokens int, data tableFiles) *lab {
	l := &lab{t: t, more: helenusPeriodic + streamsFree + "compaction_throughput: 0MiB/s\n"}
	l.own = func(p *process) string {
		i := slices.Index(l.nodes, p)
		rng := rand.New(rand.NewPCG(uint64(tokens), uint64(i)))
		var own []string
		for j := range tokens {
			at := float64(i*tokens+j) + 0.9*rng.Float64()
			if tokens > 1 {
				at = float64(6*tokens) * rng.Float64()
			}
			own = append(own, strconv.FormatInt(int64((at/float64(6*tokens)*2-1)*(1<<62)*1.99), 10))
		}
		return fmt.Sprintf("num_tokens: %d\ninitial_token: '%s'\n", tokens, strings.Join(own, ","))
	}
	l.begin(slices.Concat(racks("dc1", 3), racks("dc1", 3))...)
	l.makeRegisters("'dc1': 3")
	l.fill(data)
	eventually(t, "a node to know the size of all nodes", func() bool { return l.loadsKnown(l.nodes[0]) })
	return l
}

// fill creates a table with three replicas and gives each node its share of the rows.
func (l *lab) fill(data tableFiles) {
	l.t.Helper()
	cfg := preset.Config{Consistency: helenus.Quorum, Workload: workload(data.Table, preset.Sequential, preset.Insert)}
	cfg.Config = stress.Config{Connections: 1, Depth: 1, Operations: 1,
		StallTimeout: time.Minute}
	if l.net != nil {
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return l.clients.Dial(ctx, "tcp", address)
		}
	}
	for _, p := range l.nodes {
		cfg.Addresses = append(cfg.Addresses, net.JoinHostPort(p.host, strconv.Itoa(p.cql)))
	}
	if err := preset.Setup(context.Background(), cfg, "{'class': 'NetworkTopologyStrategy', 'dc1': 3}"); err != nil {
		l.t.Fatal(err)
	}
	p := l.nodes[0] // it may be in a network namespace
	node := adminclient.New(net.JoinHostPort(p.operator, strconv.Itoa(p.admin))).With(adminclient.Options{
		Dial: func(ctx context.Context, address string) (net.Conn, error) { return p.dialAdmin(ctx, "tcp", address) },
	})
	var out strings.Builder
	env := ctl.Env{
		Args: []string{"load", "--keyspace", data.Keyspace, "--table", data.Name, data.dir},
		Out:  &out,
		Err:  &out,
		Dial: func(string) operation.Node { return node },
	}
	if ctl.Run(l.t.Context(), env) != 0 {
		l.t.Fatalf("ctl load: %s", &out)
	}
}

// load imports a copy of all files of a table. The node must replicate all their partitions.
func (p *process) load(data tableFiles) {
	p.t.Helper()
	p.awaitJob(p.startJob("/import",
		report.ImportRequest{Keyspace: data.Keyspace, Table: data.Name, Directories: []string{data.dir}, Copy: true,
			NoVerify: true}))
}

// tableBytes returns the size of the keyspace bench on a node.
func (l *lab) tableBytes(p *process) (sum int64) {
	l.t.Helper()
	var tables report.TableList
	if err := p.call("/tables?keyspace=bench", nil, &tables); err != nil {
		l.t.Fatalf("%s: %v", p.host, err)
	}
	for _, t := range tables.Tables {
		sum += t.LiveBytes
	}
	return sum
}

// loadsKnown reports whether a node has learned the current size of all nodes.
func (l *lab) loadsKnown(p *process) bool {
	var ring report.Ring
	if p.call("/status", nil, &ring) != nil || len(ring.Members) != len(l.nodes) {
		return false
	}
	return !slices.ContainsFunc(l.nodes, func(o *process) bool {
		return !slices.ContainsFunc(ring.Members, func(n report.Member) bool {
			return n.Address == o.host && n.LoadBytes != nil && *n.LoadBytes >= l.tableBytes(o)
		})
	})
}

// balance starts a balance run and waits for it to finish.
func (l *lab) balance(kills bool) (run report.Balancing) {
	l.t.Helper()
	if err := l.nodes[0].call("/balance/run", report.BalanceRequest{Goal: `{"tolerance": "0.03"}`}, &run); err != nil {
		l.t.Fatal(err)
	}
	killed := 0
	eventually(l.t, "a balanced ring", func() bool {
		if !slices.ContainsFunc(l.nodes, func(p *process) bool { return p.call("/balance", nil, &run) == nil }) {
			return false
		}
		var m report.DataMovement
		if step := run.Step; kills && step != nil && step.N > killed && l.nodes[0].call("/movement", nil, &m) == nil &&
			m.Phase == "copying" {
			killed = step.N
			address := []string{step.By, step.Node}[step.N%2]
			victim := l.nodes[slices.IndexFunc(l.nodes, func(p *process) bool { return p.host == address })]
			l.t.Logf("move %d: killing %s", step.N, victim.host)
			victim.kill()
			wait(2 * time.Second)
			victim.launch()
		}
		return run.State.Over()
	})
	return run
}

var copiedBytes = regexp.MustCompile(`streaming for movement finished" movement=(\d+) bytes=(\d+)`)

// comparePlan compares the planned bytes of each move with the bytes that the nodes logged.
func (l *lab) comparePlan(run report.Balancing) {
	l.t.Helper()
	copied := map[int]int64{} // by movement
	for _, p := range l.nodes {
		for _, m := range copiedBytes.FindAllStringSubmatch(p.log.String(), -1) {
			movement, _ := strconv.Atoi(m[1])
			bytes, _ := strconv.ParseInt(m[2], 10, 64)
			copied[movement] += bytes
		}
	}
	var moves []int
	for m := range copied {
		moves = append(moves, m)
	}
	slices.Sort(moves)
	moves = moves[max(0, len(moves)-len(run.Done)):]
	for i, m := range moves {
		off := float64(copied[m])/float64(run.Done[i].Bytes) - 1
		l.t.Logf("move %d: %d bytes planned, %d copied (%+.1f %%)", run.Done[i].N, run.Done[i].Bytes, copied[m],
			100*off)
		if max(off, -off) > 0.05 {
			l.t.Errorf("move %d is off by more than 5%%", run.Done[i].N)
		}
	}
}

// compareLoads checks that each node's size is within 5% of the mean.
func (l *lab) compareLoads() {
	l.t.Helper()
	var loads []int64
	sum := int64(0)
	for _, p := range l.nodes {
		loads = append(loads, l.tableBytes(p))
		sum += loads[len(loads)-1]
	}
	l.t.Logf("bytes on the nodes: %d", loads)
	for _, n := range loads {
		if off := float64(n)*float64(len(loads))/float64(sum) - 1; max(off, -off) > 0.05 {
			l.t.Errorf("%d bytes are %+.1f %% off the mean", n, 100*off)
		}
	}
}
