package schedule

import (
	"context"
	crand "crypto/rand"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/repair/plan"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// cluster has real metadata and Schedulers, but its repairs only take time.
type cluster struct {
	*testing.T
	mu      sync.Mutex // guards what follows
	state   *meta.State
	changed chan struct{}
	entries int
	dead    map[helenus.HostID]bool
	all     []*member
	// length is how long one table takes to repair in the whole ring, besides the eleven seconds of each session.
	length time.Duration
	missed []Missed // reported by every node
	// stale has the results of Host.StaleUntil.
	stale map[helenus.HostID]time.Time
	fails atomic.Pointer[func(Work) error]
	// stuck, if set, gets the first repair that a follower runs. That node goes down, but keeps the request open.
	stuck chan meta.RepairID
}

type member struct {
	id   helenus.HostID
	s    *Scheduler
	stop context.CancelFunc
	done sync.WaitGroup
}

func (c *cluster) State() *meta.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

func (c *cluster) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

func (c *cluster) Commit(_ context.Context, change meta.Change) (*meta.State, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, err := meta.Apply(c.state, change)
	if err == nil && next != c.state {
		c.state, c.entries = next, c.entries+1
		close(c.changed)
		c.changed = make(chan struct{})
	}
	return next, err
}

// made returns the number of metadata entries committed.
func (c *cluster) made() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries
}

func (c *cluster) Alive(id helenus.HostID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.dead[id]
}

// leader returns the first live node.
func (c *cluster) leader() helenus.HostID {
	for _, n := range c.State().Nodes {
		if c.Alive(n.HostID) {
			return n.HostID
		}
	}
	return helenus.HostID{}
}

func found(t *testing.T, nodes, tables int) *cluster {
	c := foundRing(t, nodes, 4, 1, tables)
	for _, m := range c.all {
		c.start(m)
	}
	return c
}

// foundRing creates a cluster whose nodes are all down.
func foundRing(t *testing.T, nodes, tokens, keyspaces, tables int) *cluster {
	c := &cluster{T: t, state: meta.New(nil), changed: make(chan struct{}), dead: map[helenus.HostID]bool{}}
	rnd := rand.New(rand.NewPCG(1, 2))
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test",
		Partitioner: token.Murmur3Partitioner{}.Name()}}
	for i := range nodes {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), 7000)
		n := meta.Node{HostID: helenus.HostID{byte(i + 1)}, Broadcast: at, Listen: at, Native: at, Datacenter: "dc1",
			Rack: "r1", Level: meta.CurrentLevel}
		for range tokens {
			n.Tokens = append(n.Tokens, token.Token{Prefix: rnd.Uint64()})
		}
		changes = append(changes, meta.Register{Node: n})
	}
	for k := range keyspaces {
		name := "shop" + strings.Repeat("s", k)
		changes = append(changes,
			ddl.CreateKeyspace{Name: name,
				Properties: []ddl.Property{{Name: "replication", IsMap: true,
					Map: map[string]string{"class": "SimpleStrategy", "replication_factor": "3"}}}})
		for i := range tables {
			changes = append(changes,
				ddl.CreateTable{ID: schema.TableID{byte(i + 1), byte(k)}, Keyspace: name,
					Name: "t" + string(rune('a'+i)), PartitionKey: []string{"k"}, KeyClauses: 1,
					Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
		}
	}
	for _, change := range changes {
		if _, err := c.Commit(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range c.state.Nodes {
		c.all = append(c.all, &member{id: n.HostID})
		c.dead[n.HostID] = true
	}
	return c
}

func (c *cluster) start(m *member) {
	ctx := c.join(m)
	m.done.Go(func() { c.run(ctx, m) })
}

// join makes a node respond to others. It schedules nothing until its controller runs.
func (c *cluster) join(m *member) context.Context {
	ctx, stop := context.WithCancel(c.Context())
	m.stop = stop
	m.s = New(Options{Self: m.id, Metadata: c, Members: c, Host: &host{c: c, m: m, ctx: ctx},
		Rand: func(b []byte) { _, _ = crand.Read(b) },
		Node: operation.Handlers{}, Now: time.Now, Log: slog.New(slog.DiscardHandler)})
	c.mu.Lock()
	c.dead[m.id] = false
	c.mu.Unlock()
	return ctx
}

func (c *cluster) markDown(m *member) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dead[m.id] = true
}

// kill stops a node abruptly. Its repairs stay in the metadata for a minute.
func (c *cluster) kill(m *member) {
	c.markDown(m)
	m.stop()
	m.done.Wait()
	time.AfterFunc(time.Minute, func() {
		for _, r := range c.State().Repairs {
			if r.Host == m.id {
				_, _ = c.Commit(context.Background(), meta.EndRepair{ID: r.ID})
			}
		}
	})
}

// repair takes eleven seconds, as that of an idle table does.
func (c *cluster) repair(node, asked context.Context, w Work) error {
	if r := c.State().Repair(w.Repair); r == nil || !slices.Equal(r.Ranges, token.Normalize(w.Ranges)) ||
		len(r.Tables) != len(w.Tables) {
		return report.Errorf(report.Internal, "the metadata know nothing of it")
	}
	took, err := c.runToLimit(asked, w)
	if err != nil {
		return err
	}
	select {
	case <-time.After(11*time.Second + took):
		if fails := c.fails.Load(); fails != nil {
			err = (*fails)(w)
		}
	case <-asked.Done():
		err = asked.Err()
	case <-node.Done():
		return node.Err()
	}
	return err
}

// runToLimit shortens a repair to what it can finish within its limit, and returns how long that takes.
func (c *cluster) runToLimit(ctx context.Context, w Work) (took time.Duration, err error) {
	length := float64(c.length) * float64(len(w.Tables))
	for i, r := range w.Ranges {
		more := time.Duration(length * token.Murmur3Partitioner{}.Share(r.Left, r.Right))
		if took+more > w.Limit+time.Second {
			unfinished := slices.Clone(w.Ranges[i:])
			unfinished[0].Left.Prefix += uint64(float64(w.Limit+time.Second-took) / length * (1 << 64))
			_, err := c.Commit(ctx, meta.ShortenRepair{ID: w.Repair, Unfinished: unfinished})
			return w.Limit, err
		}
		took += more
	}
	return took, nil
}

func (c *cluster) end() {
	for _, m := range c.all {
		m.stop()
	}
	for _, m := range c.all {
		m.done.Wait()
	}
}

func (c *cluster) status() report.RepairStatus {
	for _, m := range c.all {
		if c.Alive(m.id) {
			s, err := m.s.status(c.Context(), report.TablesRequest{})
			if err != nil {
				c.Fatal(err)
			}
			return s
		}
	}
	panic("nobody lives")
}

// Six nodes run for four days while nodes, including the leader, are killed. Everything must be repaired daily, with
// few metadata entries.
func TestDeadlinesAreMetDespiteNodeFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := found(t, 6, 8)
		defer c.end()
		day := int64(24 * 3600)
		if _, err := c.all[5].s.order(t.Context(), report.RepairScheduleChange{IntervalSeconds: &day}); err != nil {
			t.Fatal(err)
		}
		rnd := rand.New(rand.NewPCG(3, 4))
		time.Sleep(10 * time.Minute)
		for hour := range 4 * 24 {
			m := c.all[rnd.IntN(6)]
			time.Sleep(time.Duration(rnd.IntN(3600)) * time.Second)
			c.kill(m)
			time.Sleep(time.Duration(rnd.IntN(600)) * time.Second)
			c.start(m)
			s := c.status()
			for _, table := range s.Tables {
				if table.Late > 0 || table.Never > 0 {
					t.Fatalf("hour %d: %+v", hour, table)
				}
			}
			if !strings.HasPrefix(s.Summary, "all ranges repaired within ") {
				t.Fatalf("hour %d: %s", hour, s.Summary)
			}
		}
		if made := c.made(); made > 4*24*20 {
			t.Errorf("%d entries in four days", made)
		}
		t.Log(c.made(), "entries;", c.status().Summary)
	})
}

// Repairing a hundred nodes takes few metadata entries, even with several keyspaces.
func TestIdleCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const days = 3
		c := foundRing(t, 30, 16, 2, 1)
		defer c.end()
		before := c.made()
		for i, m := range c.all {
			if i == 0 {
				c.start(m)
			} else {
				c.join(m)
			}
		}
		time.Sleep(days * 24 * time.Hour)
		s := c.status()
		for _, table := range s.Tables {
			if table.Late > 0 || table.Never > 0 {
				t.Errorf("table status = %+v, want nothing late or never repaired", table)
			}
		}
		made := c.made() - before
		if made > 100*days || made < days {
			t.Errorf("%d entries in %d days", made, days)
		}
		t.Logf("%d entries in %d days; %s", made, days, s.Summary)
	})
}

// The status names the node that repairs are waiting for, and they start as soon as it is back.
func TestLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := found(t, 4, 1)
		defer c.end()
		time.Sleep(time.Hour)
		c.kill(c.all[2])
		time.Sleep(8 * 24 * time.Hour)
		s := c.status()
		if !strings.HasSuffix(s.Summary, "of shop.ta not repaired for 9 days: node 10.0.0.3 is down") {
			t.Errorf("summary during the outage = %q, want shop.ta not repaired for 9 days because 10.0.0.3 is down",
				s.Summary)
		}
		c.start(c.all[2])
		time.Sleep(time.Hour)
		if s = c.status(); !strings.HasPrefix(s.Summary, "all ranges repaired within ") {
			t.Errorf(`summary after the outage = %q, want "all ranges repaired within ..."`, s.Summary)
		}
	})
}

// A repair ends if the node that runs it is down, even if that node keeps its connections.
func TestRunnerThatIsDownButConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := foundRing(t, 6, 4, 1, 1)
		c.stuck = make(chan meta.RepairID)
		for _, m := range c.all {
			c.start(m)
		}
		defer c.end()
		id := <-c.stuck
		time.Sleep(3 * time.Minute)
		if r := c.State().Repair(id); r != nil {
			t.Errorf("the repair still keeps its replicas busy: %+v", r)
		}
	})
}

// The leader records the repairs of all nodes. They must not keep it from repairing its own ranges.
func TestLeaderIsBusyOnlyAsReplica(t *testing.T) {
	c := foundRing(t, 6, 1, 1, 1)
	leader := c.all[0]
	c.join(leader)
	arcs := c.State().Placement("shop").Ranges()
	isForeign := func(arc ring.RangeReplicas) bool { return !slices.Contains(hosts(arc.Replicas), leader.id) }
	arc := arcs[slices.IndexFunc(arcs, isForeign)]
	if _, err := c.Commit(t.Context(), meta.BeginRepair{Repair: meta.Repair{ID: meta.RepairID{1}, Host: leader.id,
		Tables: []schema.TableID{{1}}, Ranges: []token.Range{arc.Range}, Before: 1}}); err != nil {
		t.Fatal(err)
	}
	if busy := leader.s.cluster(leader.s.version(), time.Now()).Busy; busy[leader.id] || len(busy) != 3 {
		t.Errorf("the busy nodes are %v, want %v", busy, hosts(arc.Replicas))
	}
}

// The leader's request names its tables, and can reach a runner that still has their earlier generations.
func TestRunnerResolvesNamesInTheLeadersEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := foundRing(t, 1, 1, 1, 1)
		defer c.end()
		runner := c.all[0]
		c.join(runner)
		var repaired []schema.TableID
		note := func(w Work) error { repaired = w.Tables; return nil }
		c.fails.Store(&note)
		session := &run{repair: meta.RepairID{1},
			Session: plan.Session{Tables: [][16]byte{{1}}, Ranges: []token.Range{token.Whole()}, Replicas: &plan.Set{}}}
		task := request(runner.s.version(), session, c.State().Epoch+2)
		runner.done.Go(func() { _, _ = runner.s.coordinate(t.Context(), task) })
		synctest.Wait()
		state, err := c.Commit(t.Context(), meta.Truncate{Table: schema.TableID{1}})
		if err != nil {
			t.Fatal(err)
		}
		want := []schema.TableID{state.Schema.Find("shop", "ta").ID}
		if _, err := c.Commit(t.Context(), meta.BeginRepair{Repair: meta.Repair{ID: session.repair, Host: runner.id,
			Tables: want, Ranges: session.Ranges, Before: 1}}); err != nil {
			t.Fatal(err)
		}
		runner.done.Wait()
		if !slices.Equal(repaired, want) {
			t.Errorf("repaired the tables %v, want %v", repaired, want)
		}
	})
}

// The tables of a session that was aborted are not the cause, so they must not be retried one by one.
func TestAbortedSessionCountsAsInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := found(t, 3, 4)
		defer c.end()
		var sessions atomic.Int64
		abortFirst := func(w Work) error {
			if sessions.Add(1) > 1 {
				return nil
			}
			_, _ = c.Commit(t.Context(), meta.EndRepair{ID: w.Repair})
			return meta.ErrRepairAborted(w.Repair)
		}
		c.fails.Store(&abortFirst)
		time.Sleep(3 * time.Hour)
		if n := sessions.Load(); n != 2 {
			t.Errorf("got %d sessions, want the aborted one and one retry", n)
		}
	})
}

// A table that cannot be repaired does not block the others, and is retried with backoff.
func TestTableThatCannotBeRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := found(t, 3, 8)
		defer c.end()
		var tries atomic.Int64
		fails := func(w Work) error {
			for _, id := range w.Tables {
				if id == (schema.TableID{3}) {
					tries.Add(1)
					return report.Errorf(report.Internal, "a file is damaged")
				}
			}
			return nil
		}
		c.fails.Store(&fails)
		time.Sleep(24 * time.Hour)
		for _, table := range c.status().Tables {
			if want := table.Table == "tc"; (table.Never > 0) != want {
				t.Errorf("table status = %+v, want Never > 0 for tc and no other table", table)
			}
		}
		if n := tries.Load(); n < 5 || n > 40 {
			t.Errorf("%d tries in a day", n)
		}
	})
}

func TestScheduleChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := foundRing(t, 3, 4, 1, 2)
		defer c.end()
		var run []func()
		for _, m := range c.all {
			ctx := c.join(m)
			run = append(run, func() { c.run(ctx, m) })
		}
		yes := true
		minute := int64(60)
		bad := 1.5
		s := c.all[0].s
		for _, one := range []struct {
			change report.RepairScheduleChange
			err    string
		}{
			{report.RepairScheduleChange{Paused: &yes}, ""},
			{report.RepairScheduleChange{IntervalSeconds: &minute, Blackouts: &[]string{"08:00-18:00"},
				Rules: []report.RepairRule{{Name: "shop.tb", Off: true}}}, ""},
			{report.RepairScheduleChange{Rules: []report.RepairRule{{Name: "shop.tz", Off: true}}},
				"unknown keyspace or table shop.tz: use the form shop or shop.orders"},
			{report.RepairScheduleChange{Intensity: &bad},
				"intensity must be a fraction of time between 0 and 1, such as 0.25; 0 selects the default (0.25)"},
			{report.RepairScheduleChange{Blackouts: &[]string{"8-18"}},
				`invalid time window "8-18": expected a form like 22:00-06:00 or Mon-Fri 08:00-18:00 (UTC)`},
		} {
			if _, err := s.order(t.Context(), one.change); (err == nil) != (one.err == "") ||
				(err != nil && err.Error() != one.err) {
				t.Errorf("%+v: %v", one.change, err)
			}
		}
		for i, m := range c.all { // only now, or a first repair could begin before the pause
			m.done.Go(run[i])
		}
		time.Sleep(24 * time.Hour)
		now := c.status()
		if len(now.Tables) != 2 || now.Tables[0].Never == 0 || now.Tables[1].IntervalSeconds != 0 ||
			now.Waits != "repairs are paused: run ctl repair resume" {
			t.Errorf("status while paused = %+v, want 2 tables, the first never repaired and the second without an "+
				"interval, and a note that repairs are paused", now)
		}
		no := false
		if _, err := c.all[2].s.order(t.Context(),
			report.RepairScheduleChange{Paused: &no, Blackouts: &[]string{}}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if now = c.status(); now.Tables[0].Never > 0 {
			t.Errorf("status after resuming = %+v, want the first table repaired", now)
		}
	})
}

// TestUndecodableSchedule checks that a corrupt schedule is reported with its remedy, and that a change replaces it.
func TestUndecodableSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := foundRing(t, 3, 4, 1, 1)
		defer c.end()
		for _, m := range c.all {
			c.join(m)
		}
		s := c.all[0].s
		corrupt := meta.Job{Kind: Kind, Request: `{"interval_seconds": 120, "paused": 7}`, Cursor: "{}"}
		if _, err := c.Commit(t.Context(), meta.SetJob{Job: corrupt}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.settings(t.Context(), report.Empty{}); err == nil ||
			!strings.Contains(err.Error(), "ctl repair resume") {
			t.Errorf("reading a corrupt schedule: %v", err)
		}
		half := 0.5
		if _, err := s.order(t.Context(), report.RepairScheduleChange{Intensity: &half}); err != nil {
			t.Fatal(err)
		}
		if got, err := s.settings(t.Context(), report.Empty{}); err != nil || got.Intensity != half ||
			got.IntervalSeconds != 0 {
			t.Errorf("after the change: %+v, %v", got, err)
		}
	})
}

// TestOnlyLostWritesAreRepairedAtOnce: a node that keeps dropping writes under load must not be repaired continuously.
func TestOnlyLostWritesAreRepairedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := found(t, 3, 1)
		defer c.end()
		time.Sleep(3 * time.Hour) // for the first repair
		var repairs atomic.Int64
		count := func(Work) error { repairs.Add(1); return nil }
		c.fails.Store(&count)
		for _, tt := range []struct {
			name   string
			table  schema.TableID
			atOnce bool
		}{{"dropped", schema.TableID{1}, false}, {"lost", schema.TableID{}, true}, {"both", schema.TableID{1}, false}} {
			c.mu.Lock()
			c.missed = append([]Missed{{Host: c.all[1].id, Table: tt.table, Last: time.Now()}}, c.missed...)
			c.mu.Unlock()
			time.Sleep(time.Hour)
			if n := repairs.Swap(0); (n > 0) != tt.atOnce {
				t.Errorf("%s: %d repairs within an hour", tt.name, n)
			}
		}
		time.Sleep(24 * time.Hour)
		if repairs.Load() == 0 {
			t.Error("the dropped writes were not repaired within a day")
		}
	})
}

// A node that has lost commit log records serves no reads until a repair has passed the time of the loss. It dates the
// loss when it starts, before it has compared its clock with the others.
func TestStaleReplicaIsRepairedSoon(t *testing.T) {
	for _, tt := range []struct {
		name        string
		down, ahead time.Duration // how long the node was down, and by how much its clock is ahead when it starts
	}{
		{"short outage", time.Minute, 0},
		{"outage beyond the hint window", 4*time.Hour + 3*time.Minute, 0},
		{"clock behind", time.Minute, -25 * time.Minute},
		{"clock ahead", time.Minute, 25 * time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := found(t, 3, 1)
				defer c.end()
				time.Sleep(5 * time.Minute) // for the first repair
				table, m := schema.TableID{1}, c.all[1]
				c.kill(m)
				time.Sleep(tt.down)
				started := time.Now().Add(tt.ahead)
				staleAt := max(started.Unix(), c.State().LatestRepair(table))
				c.mu.Lock()
				c.stale = map[helenus.HostID]time.Time{m.id: time.Unix(staleAt+1, 0)}
				// Hints correct a time in the future.
				c.missed = []Missed{{Host: m.id, Last: time.Now().Add(min(tt.ahead, 0))}}
				c.mu.Unlock()
				c.start(m)
				time.Sleep(max(tt.ahead, 0) + missedInterval + 2*time.Minute)
				if at := c.State().RepairedSince(table, token.Whole()); at <= staleAt {
					t.Errorf("the last repair is from %d s before the loss", staleAt-at)
				}
			})
		})
	}
}

// run runs a member's controller until ctx is done.
func (c *cluster) run(ctx context.Context, m *member) {
	jobs, err := job.Open(job.Options{FS: vfstest.NewMem(), States: c, Leads: func() bool { return c.leader() == m.id },
		Log: m.s.opts.Log})
	if err == nil {
		err = jobs.Run(ctx, m.s.Controller())
	}
	if err != nil {
		c.Error(err)
	}
}

func (c *cluster) Node(name string) (operation.Node, error) {
	for _, other := range c.all {
		if other.id.String() == name && c.Alive(other.id) {
			return other.s.Handlers(), nil
		}
	}
	return nil, report.Errorf(report.Unreachable, "%s does not respond", name)
}

// host is an idle node.
type host struct {
	c   *cluster
	m   *member
	ctx context.Context // of the process
}

func (h *host) Missed() []Missed {
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	return h.c.missed
}

func (h *host) StaleUntil() time.Time {
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	return h.c.stale[h.m.id]
}

func (h *host) Repair(ctx context.Context, w Work) error {
	if h.m.id != h.c.leader() {
		select {
		case h.c.stuck <- w.Repair:
			h.c.markDown(h.m)
			<-ctx.Done()
			return ctx.Err()
		default:
		}
	}
	return h.c.repair(h.ctx, ctx, w)
}

func (*host) Runs() []report.RepairRun                           { return nil }
func (*host) Note(meta.RepairID, bool)                           {}
func (*host) LongestRequest() time.Duration                      { return 10 * time.Second }
func (*host) CheckLoad() error                                   { return nil }
func (*host) TombstonePressure(context.Context) []*schema.Table  { return nil }
func (*host) Missing() map[*schema.Table][]token.Range           { return nil }
func (*host) HintWindow() time.Duration                          { return 3 * time.Hour }
func (*host) Repaired(helenus.HostID, schema.TableID, time.Time) {}

func TestStatusDoesNotDenyAnUnrecordedRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := found(t, 3, 1)
		defer c.end()
		for began := time.Now(); len(c.State().Repairs) == 0; time.Sleep(5 * time.Second) {
			if time.Since(began) > 24*time.Hour {
				t.Fatal("no repair begins")
			}
		}
		if got := c.status().Summary; !strings.Contains(got, "about to be recorded") {
			t.Errorf("summary: %s", got)
		}
	})
}
