package orchestrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// model is a Cassandra cluster with one token per node and SimpleStrategy. Like the real one, it continues its work
// when the caller hangs up, and its nodes learn of a move at different times. It fails the test if a node gets a range
// while it has stale data, or takes part in two repairs.
type model struct {
	t    *testing.T
	fs   *vfstest.Mem
	out  strings.Builder
	work sync.WaitGroup

	mu           sync.Mutex
	factor       int
	authFactor   int // of system_auth, if it exists
	size         func(node int) int64
	tokens       []int64 // by node
	previous     []int64 // before the last move
	moved        time.Time
	moving       int // a node, or -1
	down         map[int]bool
	closed       map[int]bool // is up, but its JMX port is unreachable
	stale        map[int]bool // has data that it does not own
	dirty        map[int]bool // has such data in memtables too
	cleaning     map[int]bool
	starting     map[int]bool // responds, but has no schema yet
	cleanupTakes time.Duration
	logs         bool // there is a second keyspace, which is small
	changes      int  // the nodes whose ranges have changed, summed over all moves
	cleanups     int
	failNext     int  // so many moves or repairs fail
	hangNext     bool // the next repair runs until it is terminated
	jobs         []*report.Job
	repairs      map[int]int // the coordinator of the repair in which a node takes part
	stop         map[int]func()
	repaired     map[string][]token.Range
	sessions     int
	parallel     int // the most repairs at once
}

const gossipDelay = 20 * time.Second // until the odd nodes know of a move

func simulate(t *testing.T, factor int, tokens []int64, test func(m *model)) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{t: t, fs: vfstest.NewMem(), factor: factor, tokens: slices.Clone(tokens), moving: -1,
			down: map[int]bool{}, stale: map[int]bool{}, repairs: map[int]int{},
			dirty: map[int]bool{}, cleaning: map[int]bool{}, starting: map[int]bool{}, cleanupTakes: 10 * time.Second,
			stop: map[int]func(){}, repaired: map[string][]token.Range{}}
		defer m.work.Wait()
		test(m)
		if t.Failed() {
			t.Log(m.out.String())
		}
	})
}

func (m *model) locked(do func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	do()
}

func hostID(node int) string { return fmt.Sprintf("00000000-0000-0000-0000-%012d", node) }

type modelNode struct {
	*model
	at int
}

func (n modelNode) To(id string) operation.Node {
	at, _ := strconv.Atoi(id[24:])
	return modelNode{n.model, at}
}

// membersOf returns the tokens as a node knows them.
func (n modelNode) membersOf() []int64 {
	if n.at%2 == 1 && time.Since(n.moved) < gossipDelay {
		return n.previous
	}
	return n.tokens
}

// ranges returns the ranges between tokens, and the replicas of each.
func (m *model) ranges() (ranges []token.Range, replicas [][]int) {
	sorted := slices.Sorted(slices.Values(m.tokens))
	for i, end := range sorted {
		start := sorted[(i+len(sorted)-1)%len(sorted)]
		ranges = append(ranges, token.Range{Left: token.FromInt64(start), Right: token.FromInt64(end)})
		replicas = append(replicas, nil)
		for k := range m.factor {
			replicas[i] = append(replicas[i], slices.Index(m.tokens, sorted[(i+k)%len(sorted)]))
		}
	}
	return ranges, replicas
}

func (m *model) owned(node int) (out []token.Range) {
	ranges, replicas := m.ranges()
	for i, r := range ranges {
		if slices.Contains(replicas[i], node) {
			out = append(out, r)
		}
	}
	return token.Normalize(out)
}

// background starts a job. When it has taken its time or is stopped, end runs under the lock.
func (m *model) background(took time.Duration, end func(stopped bool) error) (report.Job, func()) {
	job := &report.Job{ID: strconv.Itoa(len(m.jobs)), State: report.Running}
	m.jobs = append(m.jobs, job)
	ctx, stop := context.WithCancel(context.Background())
	m.work.Go(func() {
		defer stop()
		stopped := !pause.For(ctx, took)
		m.locked(func() {
			job.State = report.Done
			if err := end(stopped); err != nil {
				job.State, job.Error = report.Failed, err.Error()
			}
		})
	})
	return *job, stop
}

func (m *model) fails() bool {
	m.failNext--
	return m.failNext >= 0
}

func (n modelNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if (n.down[n.at] || n.closed[n.at]) && s != operation.Job.Spec { // jobs are kept by ctl
		return nil, &operation.Unreachable{Address: strconv.Itoa(n.at), Cause: errors.New("connection refused")}
	}
	switch s {
	case operation.Version.Spec:
		return report.Version{Release: "5.0.9"}, nil
	case operation.StatusGossip.Spec:
		return report.Service{Running: !n.starting[n.at]}, nil
	case operation.Flush.Spec:
		delete(n.dirty, n.at)
		return report.Empty{}, nil
	case operation.CompactionStats.Spec:
		if n.cleaning[n.at] {
			return report.CompactionStats{Active: []report.Compaction{{Kind: "Cleanup"}}}, nil
		}
		return report.CompactionStats{}, nil
	case operation.Ring.Spec:
		return n.ring(), nil
	case operation.DescribeCluster.Spec:
		return n.describeCluster(), nil
	case operation.DescribeRing.Spec:
		return n.describeRing(), nil
	case operation.TableStats.Spec:
		if n.size != nil {
			return report.TableList{Tables: []report.TableStats{{LiveBytes: n.size(n.at)}}}, nil
		}
		if request.(report.TablesRequest).Keyspace == "logs" {
			return report.TableList{Tables: []report.TableStats{{Table: "log"}}}, nil
		}
		return report.TableList{Tables: []report.TableStats{{Table: "large", LiveBytes: 20 << 30}, {Table: "small"},
			{Table: "small.index"}}}, nil
	case operation.TPStats.Spec:
		if n.stop[n.at] != nil {
			return report.Pools{Pools: []report.Pool{{Name: "Repair#3"}}}, nil
		}
		return report.Pools{}, nil
	case operation.CancelRepair.Spec:
		n.stop[n.at]()
		return report.Empty{}, nil
	case operation.Job.Spec:
		if n.closed[n.at] {
			return report.Job{State: report.Failed, Error: "connection lost", ErrorKind: report.Unreachable}, nil
		}
		i, _ := strconv.Atoi(request.(report.JobRequest).ID)
		return *n.jobs[i], nil
	case operation.Move.Spec:
		return n.move(request.(report.MoveRequest)), nil
	case operation.Cleanup.Spec:
		return n.cleanup(), nil
	}
	return n.repair(request.(report.RepairRequest)), nil
}

func (n modelNode) ring() (out report.Ring) {
	for i, t := range n.membersOf() {
		m := report.Member{Address: fmt.Sprint("10.0.0.", i), HostID: hostID(i), Datacenter: "dc1", Rack: "r1",
			Liveness: report.Up, Movement: report.Normal, Tokens: []string{fmt.Sprint(t)}}
		if n.down[i] || (n.starting[i] && i != n.at) {
			m.Liveness = report.Down
		}
		if i == n.moving {
			m.Movement = report.Moving
		}
		out.Members = append(out.Members, m)
	}
	return out
}

func (n modelNode) describeCluster() report.Cluster {
	c := report.Cluster{Partitioner: "org.apache.cassandra.dht.Murmur3Partitioner",
		Schemas:   []report.SchemaVersion{{Version: hostID(0)}},
		Keyspaces: []report.Keyspace{{Name: "system", Class: "LocalStrategy"}}}
	if n.starting[n.at] {
		return c
	}
	c.Schemas[0].Version = hostID(n.factor)
	if n.authFactor > 0 {
		c.Keyspaces = append(c.Keyspaces, report.Keyspace{Name: "system_auth", Class: "SimpleStrategy",
			Options: map[string]string{"replication_factor": fmt.Sprint(n.authFactor)}})
	}
	for _, name := range []string{"logs", "shop"} {
		if name != "logs" || n.logs {
			c.Keyspaces = append(c.Keyspaces, report.Keyspace{Name: name, Class: "SimpleStrategy",
				Options: map[string]string{"replication_factor": fmt.Sprint(n.factor)}})
		}
	}
	return c
}

func (n modelNode) describeRing() (out report.TokenRanges) {
	ranges, replicas := n.ranges()
	for i, r := range ranges {
		one := report.TokenRange{Start: fmt.Sprint(r.Left.Int64()), End: fmt.Sprint(r.Right.Int64())}
		for _, node := range replicas[i] {
			one.Replicas = append(one.Replicas, report.Replica{HostID: hostID(node)})
		}
		out.Ranges = append(out.Ranges, one)
	}
	return out
}

func (n modelNode) move(r report.MoveRequest) report.Job {
	if n.moving >= 0 || len(n.stale) > 0 || len(n.down) > 0 {
		n.t.Errorf("a move started with moving %d, stale %v, down %v", n.moving, n.stale, n.down)
	}
	n.moving = n.at
	job, _ := n.background(time.Minute, func(bool) error {
		n.moving = -1
		if n.fails() {
			return errors.New("stream failed")
		}
		auth := &model{factor: n.authFactor, tokens: n.tokens}
		authBefore := &model{factor: n.authFactor, tokens: slices.Clone(n.tokens)}
		var before [][]token.Range
		for i := range n.tokens {
			before = append(before, n.owned(i))
		}
		n.previous, n.moved = slices.Clone(n.tokens), time.Now()
		n.tokens[n.at], _ = strconv.ParseInt(r.To[0], 10, 64)
		for i := range n.tokens {
			if len(token.Subtract(before[i], n.owned(i))) > 0 ||
				len(token.Subtract(authBefore.owned(i), auth.owned(i))) > 0 {
				n.stale[i], n.dirty[i] = true, true
			}
			if !slices.Equal(before[i], n.owned(i)) {
				n.changes++
			}
		}
		return errors.New("connection reset") // the outcome of the call must not matter
	})
	return job
}

func (n modelNode) cleanup() report.Job {
	if n.cleaning[n.at] {
		return report.Job{State: report.Failed, Error: "aborted"}
	}
	n.cleanups++
	n.cleaning[n.at] = true
	works := slices.Equal(n.membersOf(), n.tokens) && !n.dirty[n.at]
	job, _ := n.background(n.cleanupTakes, func(bool) error {
		delete(n.cleaning, n.at)
		if works {
			delete(n.stale, n.at)
		}
		return nil
	})
	return job
}

func (n modelNode) repair(r report.RepairRequest) report.Job {
	asked, _ := token.ParseRange(token.Murmur3Partitioner{}, r.StartToken, r.EndToken)
	ranges, all := n.ranges()
	i := slices.IndexFunc(ranges, func(in token.Range) bool {
		return len(token.Subtract(token.Normalize([]token.Range{asked}), token.Normalize([]token.Range{in}))) == 0
	})
	if i < 0 || !slices.Contains(all[i], n.at) || !r.Full || r.Primary || r.Keyspace == "system" {
		n.t.Errorf("node %d cannot repair %+v", n.at, r)
		return report.Job{State: report.Failed}
	}
	for _, node := range all[i] {
		if other, busy := n.repairs[node]; busy {
			n.t.Errorf("node %d takes part in the repairs of %d and %d", node, other, n.at)
		}
		n.repairs[node] = n.at
	}
	took := 10 * time.Minute
	if n.hangNext {
		took, n.hangNext = 1000*time.Hour, false
	}
	job, stop := n.background(took, func(stopped bool) error {
		delete(n.stop, n.at)
		maps.DeleteFunc(n.repairs, func(_, coordinator int) bool { return coordinator == n.at })
		if stopped || n.fails() || slices.ContainsFunc(all[i], func(node int) bool { return n.down[node] }) {
			return errors.New("validation failed")
		}
		n.sessions++
		for _, table := range r.Tables {
			n.repaired[table] = append(n.repaired[table], asked)
		}
		return nil
	})
	n.stop[n.at], n.parallel = stop, max(n.parallel, len(n.stop)+1)
	return job
}

// ctl runs a job as one invocation of ctl, which is killed after a time. It loses what it has not synced.
func (m *model) ctl(killAfter time.Duration, job func(context.Context, *Cluster) error) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), killAfter)
	defer cancel()
	killed := vfstest.NewFaulty(m.fs, func(vfstest.Op) vfstest.Fault {
		if ctx.Err() != nil {
			return vfstest.Fault{Err: ctx.Err()}
		}
		return vfstest.Fault{}
	})
	c, err := Open(ctx, Options{Node: modelNode{m, 0}, FS: killed, Dir: "/state", Out: &m.out})
	if err != nil {
		return err
	}
	defer c.Close()
	return job(ctx, c)
}

func balanceAll(ctx context.Context, c *Cluster) error {
	if err := c.FinishMove(ctx); err != nil {
		return err
	}
	ring, err := live.Ring(ctx, c.opts.Node)
	if err != nil {
		return err
	}
	plan, err := planner.MakePlan(ring, balance.Goal{Tolerance: "0.01"})
	if err == nil {
		_, err = c.Balance(ctx, ring, plan, Pacing{})
	}
	return err
}

func repairAll(ctx context.Context, c *Cluster) error {
	_, err := c.Repair(ctx, report.RepairRequest{Primary: true})
	return err
}

const forever = 100 * time.Hour

func unevenTokens() []int64 { return []int64{-8e18, -7e18, -6.5e18, -5e18, 1e18, 1.5e18, 2e18} }

func (m *model) checkBalanced() {
	m.t.Helper()
	for i := range m.tokens {
		share := 0.0
		for _, r := range m.owned(i) {
			share += token.Murmur3Partitioner{}.Share(r.Left, r.Right)
		}
		if fair := float64(m.factor) / float64(len(m.tokens)); math.Abs(share/fair-1) > 0.011 {
			m.t.Errorf("node %d owns %.3f, want %.3f", i, share, fair)
		}
	}
	if len(m.stale) > 0 {
		m.t.Errorf("not cleaned up: %v", m.stale)
	}
}

func (m *model) checkRepaired() {
	m.t.Helper()
	want := []string{"large", "small"}
	if m.logs {
		want = []string{"large", "log", "small"}
	}
	if tables := slices.Sorted(maps.Keys(m.repaired)); !slices.Equal(tables, want) {
		m.t.Errorf("repaired %v", tables)
	}
	for table, ranges := range m.repaired {
		if missing := token.Complement(token.Normalize(ranges)); len(missing) > 0 {
			m.t.Errorf("%s is not repaired in %v", table, missing)
		}
	}
}

func TestBalanceCleansUpExactlyTheChangedNodes(t *testing.T) {
	simulate(t, 2, unevenTokens(), func(m *model) {
		if err := m.ctl(forever, balanceAll); err != nil {
			m.t.Fatal(err)
		}
		m.checkBalanced()
		if m.cleanups != m.changes {
			m.t.Errorf("%d cleanups, want %d", m.cleanups, m.changes)
		}
	})
}

func TestBalanceResumesAfterKills(t *testing.T) {
	for _, seconds := range []int{13, 35, 61, 70, 83, 97} {
		simulate(t, 2, unevenTokens(), func(m *model) {
			m.failNext = 1
			runs := 1
			for ; m.ctl(time.Duration(seconds)*time.Second, balanceAll) != nil && runs < 500; runs++ {
			}
			m.checkBalanced()
			if runs < 3 {
				m.t.Errorf("only %d runs", runs)
			}
		})
	}
}

func TestBalanceWaitsForNodes(t *testing.T) {
	for _, node := range []int{0, 3} {
		simulate(t, 3, unevenTokens(), func(m *model) {
			time.AfterFunc(70*time.Second, func() { m.locked(func() { m.down[node] = true }) })
			time.AfterFunc(time.Hour, func() { m.locked(func() { clear(m.down) }) })
			if err := m.ctl(forever, balanceAll); err != nil || !strings.Contains(m.out.String(), "is down") {
				m.t.Error(err)
			}
			m.checkBalanced()
		})
	}
}

func TestBalanceStops(t *testing.T) {
	for want, disturb := range map[string]func(m *model){
		"in 3 attempts":       func(m *model) { m.failNext = 3 },
		"replication has cha": func(m *model) { m.factor++ },
		"the ring or":         func(m *model) { m.tokens[6]++ },
	} {
		simulate(t, 2, unevenTokens(), func(m *model) {
			time.AfterFunc(30*time.Second, func() { m.locked(func() { disturb(m) }) })
			if err := m.ctl(forever, balanceAll); err == nil || !strings.Contains(err.Error(), want) {
				m.t.Errorf("got %v, want %s", err, want)
			}
		})
	}
}

func TestOneJobAtATime(t *testing.T) {
	simulate(t, 2, unevenTokens(), func(m *model) {
		err := m.ctl(forever, func(context.Context, *Cluster) error { return m.ctl(forever, repairAll) })
		if err == nil || !strings.Contains(err.Error(), "another ctl") {
			m.t.Error(err)
		}
	})
}

func TestRepairCoversTheRingOnce(t *testing.T) {
	simulate(t, 2, unevenTokens(), func(m *model) {
		if err := m.ctl(forever, repairAll); err != nil {
			m.t.Fatal(err)
		}
		m.checkRepaired()
		total := 0.0
		for _, r := range m.repaired["large"] {
			total += token.Murmur3Partitioner{}.Share(r.Left, r.Right)
		}
		if total > 1.001 || len(m.repaired["large"]) < 2*len(m.tokens) || m.parallel < 2 ||
			!strings.Contains(m.out.String(), "s left") {
			m.t.Errorf("%d subranges cover the ring %.2f times, %d at once", len(m.repaired["large"]), total,
				m.parallel)
		}
	})
}

func TestRepairResumesAfterKills(t *testing.T) {
	simulate(t, 3, unevenTokens(), func(m *model) {
		m.logs = true // it is completely repaired before the last run
		runs := 1
		for ; m.ctl(35*time.Minute, repairAll) != nil && runs < 100; runs++ {
		}
		m.checkRepaired()
		if runs < 3 || runs == 100 ||
			!strings.Contains(m.out.String(), "another repair is running") {
			m.t.Errorf("%d runs", runs)
		}
	})
}

func TestRepairDoesNotResumeAnOldRun(t *testing.T) {
	simulate(t, 3, unevenTokens(), func(m *model) {
		if m.ctl(35*time.Minute, repairAll) == nil {
			m.t.Fatal("it was not interrupted")
		}
		time.Sleep(2 * resumeWithin)
		m.locked(func() { clear(m.repaired) })
		if err := m.ctl(forever, repairAll); err != nil {
			m.t.Error(err)
		}
		m.checkRepaired()
	})
}

func TestRepairSurvivesFaults(t *testing.T) {
	testenv.Slow(t)
	for name, disturb := range map[string]func(m *model){
		"failures":             func(m *model) { m.failNext = 4 },
		"a hung repair":        func(m *model) { m.hangNext = true },
		"a replica restarts":   func(m *model) { m.down[4] = true },
		"the contact restarts": func(m *model) { m.down[0] = true },
		"the contact starts":   func(m *model) { m.starting[0] = true },
		"connections are lost": func(m *model) {
			m.closed = map[int]bool{0: true, 1: true, 2: true, 3: true, 4: true, 5: true, 6: true}
			time.AfterFunc(time.Minute, func() { m.locked(func() { clear(m.closed) }) })
		},
		"a token moves": func(m *model) { m.tokens[6] = 5e18 },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3, unevenTokens(), func(m *model) {
				time.AfterFunc(15*time.Minute, func() { m.locked(func() { disturb(m) }) })
				time.AfterFunc(30*time.Minute, func() { m.locked(func() { clear(m.down); clear(m.starting) }) })
				if err := m.ctl(forever, repairAll); err != nil {
					m.t.Error(err)
				}
				m.checkRepaired()
			})
		})
	}
}

func TestRepairFailsIfItKeepsFailing(t *testing.T) {
	simulate(t, 3, unevenTokens(), func(m *model) {
		m.failNext = 1000
		err := m.ctl(forever, repairAll)
		if err == nil || !strings.Contains(err.Error(), " failed: validation failed") || m.failNext < 950 {
			m.t.Errorf("after %d failures: %v", 1000-m.failNext, err)
		}
	})
}

func TestRepairFailsIfANodeStaysDown(t *testing.T) {
	simulate(t, 3, unevenTokens(), func(m *model) {
		m.down[4] = true
		err := m.ctl(forever, repairAll)
		if err == nil || !strings.Contains(err.Error(), "node 10.0.0.4 is down") || m.sessions == 0 {
			m.t.Errorf("after %d sessions: %v", m.sessions, err)
		}
	})
}

func TestBalanceWaitsForAnEarlierCleanup(t *testing.T) {
	simulate(t, 2, unevenTokens(), func(m *model) {
		m.cleanupTakes = 5 * time.Minute
		if m.ctl(2*time.Minute, balanceAll) == nil {
			m.t.Fatal("it was not interrupted")
		}
		if err := m.ctl(forever, balanceAll); err != nil || !strings.Contains(m.out.String(), "another cleanup") {
			m.t.Error(err)
		}
		m.checkBalanced()
	})
}

func TestUnreachablePortIsAnError(t *testing.T) {
	simulate(t, 2, unevenTokens(), func(m *model) {
		m.closed = map[int]bool{3: true}
		for _, job := range []func(context.Context, *Cluster) error{balanceAll, repairAll} {
			if err := m.ctl(time.Minute, job); !errors.As(err, new(*operation.Unreachable)) {
				m.t.Error(err)
			}
		}
	})
}

func TestRepairStartsAgainForNewReplicas(t *testing.T) {
	for _, interrupted := range []bool{false, true} {
		simulate(t, 2, unevenTokens(), func(m *model) {
			alter := func() { m.locked(func() { m.factor = 3; clear(m.repaired) }) }
			if !interrupted {
				time.AfterFunc(25*time.Minute, alter)
			} else if m.ctl(25*time.Minute, repairAll) != nil {
				m.work.Wait()
				alter()
			}
			if err := m.ctl(forever, repairAll); err != nil || m.factor != 3 {
				m.t.Error(err)
			}
			m.checkRepaired()
		})
	}
}

func TestDailyRepairIsNotStuckOnADownNode(t *testing.T) {
	simulate(t, 3, unevenTokens(), func(m *model) {
		m.down[4] = true
		var sessions []int
		for range 3 {
			if m.ctl(forever, repairAll) == nil {
				m.t.Error("it succeeded")
			}
			sessions = append(sessions, m.sessions)
			time.Sleep(resumeWithin * 3 / 4)
		}
		if sessions[1] != sessions[0] || sessions[2] == sessions[1] {
			m.t.Errorf("sessions after each day: %v", sessions)
		}
	})
}

func TestRepairContinuesElsewhereAfterAFailure(t *testing.T) {
	simulate(t, 2, unevenTokens(), func(m *model) {
		m.hangNext, m.failNext = true, 1
		time.AfterFunc(29*time.Minute, func() {
			m.locked(func() {
				if m.sessions < 2 {
					m.t.Errorf("only %d sessions have finished beside a slow one", m.sessions)
				}
			})
		})
		if err := m.ctl(forever, repairAll); err != nil {
			m.t.Error(err)
		}
	})
}

func TestRepairOfTokenRange(t *testing.T) {
	simulate(t, 2, append(unevenTokens(), math.MinInt64), func(m *model) {
		r := report.RepairRequest{StartToken: "1200000000000000000", EndToken: "-7500000000000000000"}
		err := m.ctl(forever, func(ctx context.Context, c *Cluster) error {
			_, err := c.Repair(ctx, r)
			return err
		})
		want := token.Range{Left: token.FromInt64(1.2e18), Right: token.FromInt64(-7.5e18)}
		got := token.Normalize(m.repaired["large"])
		if err != nil || !slices.Equal(got, token.Normalize([]token.Range{want})) {
			m.t.Errorf("repaired %v: %v", got, err)
		}
	})
}

func TestRepairOfOneNode(t *testing.T) {
	simulate(t, 1, []int64{7}, func(m *model) {
		if err := m.ctl(forever, repairAll); err != nil || m.sessions > 0 {
			m.t.Errorf("%d sessions: %v", m.sessions, err)
		}
	})
}

// All ranges then have the same replicas, so the planner merges them.
func TestRepairWithReplicasEverywhere(t *testing.T) {
	simulate(t, 3, unevenTokens()[:3], func(m *model) {
		if err := m.ctl(forever, repairAll); err != nil {
			m.t.Error(err)
		}
		m.checkRepaired()
	})
}

func TestCleanupStartsAgainIfTheRingChanges(t *testing.T) {
	simulate(t, 2, unevenTokens(), func(m *model) {
		m.cleanupTakes = time.Hour
		var cleaned map[int]bool
		time.AfterFunc(30*time.Minute, func() { m.locked(func() { cleaned = maps.Clone(m.cleaning) }) })
		time.AfterFunc(90*time.Minute, func() { m.locked(func() { m.tokens[6]++; maps.Copy(m.stale, cleaned) }) })
		if err := m.ctl(forever, balanceAll); !errors.Is(err, ErrOutdated) || len(cleaned) != 1 || len(m.stale) > 0 {
			m.t.Errorf("%v are stale after the cleanup of %v: %v", m.stale, cleaned, err)
		}
	})
}
