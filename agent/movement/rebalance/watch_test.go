package rebalance

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/movement"
	"helenus/balance"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// modelCluster runs a Rebalancer with the real metadata, merging and planner. Its data is only a list of sizes, and
// moves take no time.
type modelCluster struct {
	*Rebalancer
	t     *testing.T
	state *meta.State
	now   time.Time
	rand  *rand.Rand
	data  []token.Sample
	// stored has, for each node, the indexes in data that it replicates, and gaveUp when it lost one.
	stored    map[helenus.HostID][]int
	gaveUp    map[string]time.Time
	streamed  float64
	rewritten float64
	noise     float64 // the most by which a node's report is off, as a fraction
	failure   error   // of every node's report
}

func newModelCluster(t *testing.T, nodes, tokens int) *modelCluster {
	c := &modelCluster{t: t, state: meta.New(nil), now: time.Unix(1e9, 0), rand: rand.New(rand.NewPCG(1, 2)),
		gaveUp: map[string]time.Time{}, noise: 0.02}
	c.apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c", Partitioner: token.Murmur3Partitioner{}.Name()})
	for i := range nodes {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 7000)
		n := meta.Node{HostID: helenus.HostID{1, byte(i >> 8), byte(i)}, Broadcast: at, Listen: at, Native: at,
			Datacenter: "dc", Rack: helenus.Rack(fmt.Sprint("r", i%3)), Release: "5.0.9", Level: meta.CurrentLevel}
		for range tokens {
			n.Tokens = append(n.Tokens, token.Token{Prefix: c.rand.Uint64()})
		}
		c.apply(meta.Register{Node: n})
	}
	c.apply(ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
		Map: map[string]string{"class": "NetworkTopologyStrategy", "dc": "3"}}}})
	c.apply(
		ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, KeyClauses: 1, PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}},
	)
	c.Rebalancer = New(Options{Metadata: c, Members: c, Mover: c, Log: slog.New(slog.DiscardHandler),
		Now: func() time.Time { return c.now }})
	c.opts.Node = append(c.Handlers(), operation.Ring.By(c.members), operation.DescribeCluster.By(c.describe))
	return c
}

// fill spreads partitions of 1 GB evenly.
func (c *modelCluster) fill(count, tables int) {
	for i := range count {
		c.data = append(c.data, token.Sample{Token: token.Token{Prefix: math.MaxUint64/uint64(count)*uint64(i) + 1},
			Amount: 1e9, Table: fmt.Sprint("ks.t", i%tables)})
	}
	c.place()
}

func (c *modelCluster) place() {
	c.stored = map[helenus.HostID][]int{}
	for i, x := range c.data {
		for _, n := range c.state.Placement("ks").Replicas(x.Token) {
			c.stored[n.HostID] = append(c.stored[n.HostID], i)
		}
	}
}

func (c *modelCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *modelCluster) apply(change meta.Change) {
	_, err := c.Commit(c.t.Context(), change)
	c.must(err)
}

func (c *modelCluster) State() *meta.State        { return c.state }
func (c *modelCluster) Changed() <-chan struct{}  { return nil }
func (c *modelCluster) Alive(helenus.HostID) bool { return true }

func (c *modelCluster) Commit(_ context.Context, change meta.Change) (*meta.State, error) {
	next, err := meta.Apply(c.state, change)
	if err == nil {
		c.state = next
	}
	return next, err
}

func (c *modelCluster) members(context.Context, report.KeyspaceRequest) (out report.Ring, _ error) {
	for _, n := range c.state.Nodes {
		m := report.Member{Address: n.Broadcast.Addr().String(), HostID: n.HostID.String(), Datacenter: "dc",
			Rack: string(n.Rack), Liveness: report.Up, Movement: report.Normal}
		for _, at := range n.Tokens {
			m.Tokens = append(m.Tokens, c.state.Partitioner.Format(at))
		}
		out.Members = append(out.Members, m)
	}
	return out, nil
}

func (c *modelCluster) describe(context.Context, report.Empty) (report.Cluster, error) {
	return report.Cluster{Partitioner: c.state.Partitioner.Name()}, nil
}

// Node returns a node whose disk is about as large as the others', and whose report is off by c.noise, as if it were
// ahead or behind with its compactions.
func (c *modelCluster) Node(name string) (operation.Node, error) {
	return operation.Handlers{operation.BalanceNodeLoad.By(
		func(context.Context, report.NodeLoadRequest) (report.RingLoad, error) {
			return c.report(name), c.failure
		})}, nil
}

func (c *modelCluster) report(name string) report.RingLoad {
	id, groups := meta.FindNode(c.state, name).HostID, groupsOf(c.state)
	noise := 1 - c.noise + 2*c.noise*rand.New(rand.NewPCG(uint64(id[2]), uint64(c.now.Unix()))).Float64()
	for _, i := range c.stored[id] {
		x := c.data[i]
		x.Amount *= noise
		groups[0].bytes = append(groups[0].bytes, x)
	}
	machine := report.MachineLoad{HostID: name, CapacityBytes: 1e13 + 2e10*int64(id[2]), FreeBytes: 5e12,
		Bytes: int64(token.Total(groups[0].bytes))}
	return report.RingLoad{
		Nodes:     []report.MachineLoad{machine},
		Densities: encode(c.state, groups, samplesPerNode(c.state)),
	}
}

func (c *modelCluster) AbortMove(context.Context) error { return nil }

func (c *modelCluster) NeededDown(*meta.State, meta.BeginMovement) []helenus.HostID { return nil }

func (c *modelCluster) BlockedByLease(*meta.State, meta.BeginMovement) error { return nil }

func (c *modelCluster) MoveTokens(_ context.Context, to []meta.Relocation) error {
	before := c.state.Placement("ks")
	c.apply(meta.BeginMovement{Moving: to})
	for c.state.Movement != nil && len(c.state.Movement.Waits) > 0 {
		c.apply(meta.Copied{Movement: c.state.Movement.Began, Host: c.state.Movement.Waits[0]})
	}
	if c.state.Movement != nil {
		c.apply(meta.EndMovement{Movement: c.state.ReadersEpoch})
	}
	after := c.state.Placement("ks")
	only := func(p, other *ring.Placement, at token.Token) []*ring.Node {
		return slices.DeleteFunc(
			slices.Clone(p.Replicas(at)),
			func(n *ring.Node) bool { return other.Replicates(n.HostID, at) },
		)
	}
	run, _ := read(c.state)
	for i, x := range c.data {
		for _, n := range only(before, after, x.Token) {
			c.gaveUp[fmt.Sprint(n.HostID, i)] = c.now
		}
		for _, n := range only(after, before, x.Token) {
			c.streamed += x.Amount
			if age := c.now.Sub(c.gaveUp[fmt.Sprint(n.HostID, i)]); age < 24*time.Hour && run.Automatic() {
				c.t.Fatalf("partition %d returns to %s after %v", i, n.Endpoint, age)
			}
		}
	}
	c.place()
	return nil
}

// runFor lets the leader look at the ring, finish any run, and wait.
func (c *modelCluster) runFor(d time.Duration) {
	end := c.now.Add(d)
	// To save time, the leader looks only once unless it is waiting for a skew to last. A real one always looks often.
	for pending := true; pending && c.now.Before(end); c.now = c.now.Add(10 * time.Minute) {
		c.must(c.watch(c.t.Context(), c.state))
		_, seen, _ := c.goal.Load(c.state)
		pending = strings.Contains(seen.Waiting, "must last")
	}
	for ; Active(c.state); c.now = c.now.Add(automaticDelaySeconds * time.Second) {
		c.must(c.step(c.t.Context(), c.state))
		c.cleanUp()
	}
	c.now = end
}

// cleanUp rewrites all data of the nodes whose cleanup is due.
func (c *modelCluster) cleanUp() {
	run, _ := read(c.state)
	for _, l := range c.state.Leftovers {
		if isDeferred(&run, l.Host) {
			continue
		}
		c.apply(meta.Cleaned{Host: l.Host, Epoch: c.state.Epoch})
		for _, i := range c.stored[l.Host] {
			c.rewritten += c.data[i].Amount
		}
	}
}

// worst returns the largest true deviation.
func (c *modelCluster) worst() (worst float64) {
	mean := 3 * token.Total(c.data) / float64(len(c.state.Nodes))
	for _, n := range c.state.Nodes {
		sum := 0.0
		for _, i := range c.stored[n.HostID] {
			sum += c.data[i].Amount
		}
		worst = max(worst, math.Abs(sum/mean-1))
	}
	return worst
}

// TestThirtyDays runs 30 nodes through a month of growth and expiry, with a hot spot that moves every day, and then
// through five days without change.
func TestThirtyDays(t *testing.T) {
	testenv.NeedLong(t)
	for _, tokens := range []int{1, 16} {
		t.Run(fmt.Sprint(tokens, " tokens"), func(t *testing.T) {
			c := newModelCluster(t, 30, tokens)
			c.fill(3000, 1)
			_, err := c.begin(t.Context(), report.BalanceRequest{Goal: `{"tolerance": "0.05"}`})
			c.must(err)
			c.runFor(24 * time.Hour)
			_, err = c.changeGoal(t.Context(), report.BalanceGoalChange{Automatic: new(true)})
			c.must(err)
			// Each day adds 1 % everywhere, and 4 % of a node to a hot spot, where it expires after ten days.
			var spots []int
			heat := func(day int, sign float64) {
				for i := range 20 {
					c.data[spots[day]+i].Amount += sign * 0.04 * 300e9 / 20 / 24
				}
			}
			var worst, total float64
			for day := range 36 {
				c.streamed, spots = 0, append(spots, c.rand.IntN(len(c.data)/3))
				for range 24 {
					if day < 30 {
						for i := range c.data {
							c.data[i].Amount += 0.01 * 1e9 / 24
						}
						heat(day, 1)
						if day >= 10 {
							heat(day-10, -1)
						}
					}
					worst = max(worst, c.worst())
					c.runFor(time.Hour)
				}
				total += c.streamed
				if c.streamed > 3*token.Total(c.data)/10 || (day > 30 && c.streamed > 0) {
					t.Errorf("%.0f GB were streamed on day %d", c.streamed/1e9, day)
				}
			}
			t.Logf("the worst deviation was %.1f%%, and %.1f%% of the data was streamed", 100*worst,
				100*total/3/token.Total(c.data))
			if worst > 0.1 || total == 0 {
				t.Fail()
			}
		})
	}
}

func TestRunOnEmptyClusterCausesNoRest(t *testing.T) {
	c := newModelCluster(t, 6, 1)
	_, err := c.begin(t.Context(), report.BalanceRequest{Goal: "{}"})
	c.must(err)
	c.runFor(time.Hour)
	if run, _ := read(c.state); run.Moves == 0 || run.LastMoved != nil {
		t.Errorf("the run has ended as %+v", run)
	}
}

// TestBudget has nodes of about 300 GB whose SSTables span the ring, so the budget allows one or two cleanups per day.
func TestBudget(t *testing.T) {
	testenv.Slow(t)
	c := newModelCluster(t, 6, 1)
	c.fill(600, 1)
	_, err := c.changeGoal(t.Context(), report.BalanceGoalChange{Automatic: new(true), BudgetBytes: new(int64(600e9))})
	c.must(err)
	for day := range 2 {
		c.streamed, c.rewritten = 0, 0
		for range 12 {
			c.runFor(2 * time.Hour)
		}
		if c.streamed < 25e9 || c.streamed+c.rewritten > 620e9 { // the reports are off by 2 %
			t.Errorf("%.0f GB were streamed and %.0f GB rewritten on day %d", c.streamed/1e9, c.rewritten/1e9, day)
		}
	}
}

func TestFilesOfLargeNode(t *testing.T) {
	var files []extent
	for i := range uint64(10_000) {
		files = append(files, extent{token.Token{Prefix: i << 40}, token.Token{Prefix: i<<40 + 1<<39}, 1})
	}
	var bytes int64
	merged := encodeFiles(newModelCluster(t, 3, 1).state, files)
	for _, e := range merged {
		bytes += e.Bytes
	}
	if len(merged) < 256 || len(merged) > 512 || bytes != 10_000 {
		t.Errorf("%d extents have %d bytes", len(merged), bytes)
	}
}

// TestMovingDataAwaitsNoCleanup gives every node an SSTable with all data, while a token moves.
func TestMovingDataAwaitsNoCleanup(t *testing.T) {
	c := newModelCluster(t, 6, 1)
	c.fill(600, 1)
	c.apply(meta.BeginMovement{Moving: []meta.Relocation{
		{Host: c.state.Nodes[0].HostID, Tokens: []token.Token{{Prefix: c.state.Nodes[3].Tokens[0].Prefix - 1<<60}}}}})
	for _, n := range c.state.Nodes {
		kept := movement.Owned(c.state.Placement("ks"), n.HostID)
		removed := slices.DeleteFunc(slices.Clone(c.data), func(x token.Sample) bool {
			return slices.ContainsFunc(kept, func(r token.Range) bool { return r.Contains(x.Token) })
		})
		if got := groupsOf(c.state)[0].addFile(n.HostID, "ks", slices.Clone(c.data)); got != token.Total(removed) {
			t.Errorf("%s reports %.0f bytes, and a cleanup removes %.0f", n.Broadcast, got, token.Total(removed))
		}
	}
}

func TestMissingReport(t *testing.T) {
	c := newModelCluster(t, 6, 1)
	c.fill(600, 1)
	c.failure = context.DeadlineExceeded
	_, err := c.begin(t.Context(), report.BalanceRequest{Goal: "{}"})
	if err == nil || !strings.Contains(err.Error(), "has sent no report") || Active(c.state) {
		t.Errorf("a run without reports: %v", err)
	}
}

func TestReportsOfLargeCluster(t *testing.T) {
	testenv.NeedLong(t)
	c := newModelCluster(t, 300, 16)
	c.fill(400_000, 500)
	size := func(v any) int {
		text, err := json.Marshal(v)
		c.must(err)
		return len(text)
	}
	sum := 0
	for _, n := range c.state.Nodes {
		sum += size(c.report(n.HostID.String()))
	}
	v, err := c.situation(t.Context(), balance.Goal{})
	c.must(err)
	t.Logf("the reports have %d bytes, and %d when merged", sum, size(v.load))
	if max(sum, size(v.load)) > 4<<20 {
		t.Fail()
	}
}
