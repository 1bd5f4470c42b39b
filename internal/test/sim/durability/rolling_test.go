package durability

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/ctl"
	adminop "helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// fleet runs maintenance on a cluster, restarts the nodes that exit as systemd would, and checks that no range of ks
// loses its local quorum. It judges by the processes, and never by what the nodes believe.
type fleet struct {
	*harness.Cluster
	impaired []*sim.Node // they do not serve as replicas, for reasons other than maintenance
	ended    bool        // only the scheduler uses it
	exited   map[*sim.Incarnation]bool
}

func newFleet(r *harness.Cluster, impaired ...*sim.Node) *fleet {
	f := &fleet{Cluster: r, impaired: impaired, exited: map[*sim.Incarnation]bool{}}
	for _, n := range r.Nodes {
		f.exited[n.Incarnation()] = n.Exited() // it has left the cluster, and cannot start again
	}
	f.watch()
	return f
}

func (f *fleet) watch() {
	f.At(50*time.Millisecond, "fleet", func() {
		if f.ended {
			return
		}
		for _, n := range f.Nodes {
			if n.Exited() && !f.exited[n.Incarnation()] {
				f.exited[n.Incarnation()] = true
				f.Go(fmt.Sprint("supervisor of ", n.Name(), " ", n.Starts()), func(a *sim.Actor) { f.reboot(a, n) })
			}
		}
		f.checkQuorums()
		f.watch()
	})
}

// reboot stops a node, and starts it again within a few seconds.
func (f *fleet) reboot(a *sim.Actor, n *sim.Node) {
	if err := n.Stop(); err != nil {
		f.Errorf("stop of %s: %v", n.Name(), err)
	}
	a.Pause = 4 * time.Second
	a.Turn()
	if err := n.Start(); err != nil {
		f.Errorf("start of %s: %v", n.Name(), err)
	}
}

func isServing(n *sim.Node) bool { return n.Up() && n.Agent().Address() != "" }

func (f *fleet) checkQuorums() {
	for _, ring := range ringsOf(f.Newest.Placement("ks")) {
		for _, r := range ring.Ranges() {
			for _, dc := range f.Newest.Topology.Datacenters() {
				serving, stopped := f.countReplicas(r.Replicas, dc)
				if len(stopped) > 0 && serving < replicasToKeep(ring.Strategy, dc) {
					f.Errorf("range %v has no quorum in %s, because maintenance has stopped %s", r.Range, dc, stopped)
				}
			}
		}
	}
}

// replicasToKeep returns the local quorum, but never all replicas. With a factor below three, maintenance only warns.
func replicasToKeep(s placement.Strategy, dc helenus.Datacenter) int {
	return min(placement.BlockFor(helenus.LocalQuorum, s, dc), s.FactorIn(dc)-1)
}

// countReplicas returns how many replicas serve in a datacenter, and the names of those that maintenance has stopped.
func (f *fleet) countReplicas(replicas []*placement.Node, dc helenus.Datacenter) (serving int, stopped []string) {
	for _, n := range f.Nodes {
		i := slices.IndexFunc(replicas, func(r *placement.Node) bool { return r.Endpoint.Addr() == n.Host().Addr() })
		switch {
		case i < 0 || n.Options.Datacenter != dc || slices.Contains(f.impaired, n):
		case isServing(n):
			serving++
		default:
			stopped = append(stopped, n.Name())
		}
	}
	return serving, stopped
}

// terminal is an operator's machine. Its commands connect to one node, and keep their journals in home.
type terminal struct {
	*fleet
	host *sim.Node
	home string
}

func (f *fleet) newTerminal(host *sim.Node) terminal { return terminal{f, host, f.T.TempDir()} }

// ctl runs a command from within an actor, and returns its exit code and output.
func (m terminal) ctl(ctx context.Context, line string) (int, string) {
	var out bytes.Buffer
	code := ctl.Run(ctx, ctl.Env{Args: strings.Fields(line), Out: &out, Err: &out,
		Getenv: func(name string) string { return map[string]string{"XDG_STATE_HOME": m.home}[name] },
		Dial:   func(address string) adminop.Node { return harness.AdminClient(m.host, address) }})
	m.T.Logf("at %v: %s: ctl %s: exit code %d\n%s", m.Elapsed().Round(time.Millisecond), m.host.Name(), line, code,
		&out)
	return code, out.String()
}

// wants runs a command, and checks its exit code and a part of its output.
func (m terminal) wants(line string, code int, words string) {
	m.Do("operator", func(*sim.Actor) error {
		if got, out := m.ctl(context.Background(), line); got != code || !strings.Contains(out, words) {
			return fmt.Errorf("ctl %s: got exit code %d, want %d and %q", line, got, code, words)
		}
		return nil
	})
}

// restartInterrupted runs a rolling restart, kills it a few times at random moments, and repeats it until it has taken
// all the nodes that it can.
func (m terminal) restartInterrupted(a *sim.Actor, selection string) {
	const attemptsMax = 20
	a.Pause = 6 * time.Second
	kills := a.Rand.IntN(4)
	for attempt := 0; attempt < attemptsMax && !m.T.Failed(); attempt++ {
		patience := time.Hour
		if attempt < kills {
			// Half of the kills come within the milliseconds in which the first node gets its lease and its order.
			patience = sim.UpTo(harness.Pick(a.Rand, 40*time.Millisecond, 15*time.Second))(a.Rand)
		}
		ctx, kill := context.WithTimeout(context.Background(), patience)
		code, out := m.ctl(ctx, "rolling restart "+selection)
		kill()
		hasTooFewReplicas := strings.Contains(out, "with a lower --consistency") // as some keyspaces of a trial do
		if code == 0 || strings.Contains(out, "nodes were left out") || hasTooFewReplicas {
			return
		}
		a.Turn()
	}
	m.Errorf("a rolling restart does not end after %d attempts", attemptsMax)
}

// patch does what an outside tool does to a node. It waits a while before the reboot, as for an installation.
func (m terminal) patch(a *sim.Actor, n *sim.Node) {
	arguments := " --owner patch --timeout 1m " + n.Options.Address
	began, _ := m.ctl(context.Background(), "maintenance begin"+arguments)
	if began == 0 {
		a.Pause = 10 * time.Second
		a.Turn()
		m.reboot(a, n)
	}
	// A begin that has lost its connection may have taken the lease all the same. Without a majority, both fail.
	if code, out := m.ctl(context.Background(), "maintenance end"+arguments); code != 0 && began == 0 {
		m.Errorf("the lease of %s does not end: %s", n.Name(), out)
	}
}

// maintainAtRandom runs two rolling restarts and an outside tool at once, and checks that they leave no lease.
func (f *fleet) maintainAtRandom() {
	healthy := slices.DeleteFunc(slices.Clone(f.Nodes), func(n *sim.Node) bool {
		return slices.Contains(f.impaired, n)
	})
	var running atomic.Int32
	launch := func(name string, script func(terminal, *sim.Actor)) {
		m := f.newTerminal(harness.Pick(f.Rand(), healthy...))
		running.Add(1)
		f.Go(name, func(a *sim.Actor) {
			defer running.Add(-1)
			script(m, a)
		})
	}
	rack := harness.Pick(f.Rand(), healthy...).Options.Rack
	launch("first restart", func(m terminal, a *sim.Actor) { m.restartInterrupted(a, "--all") })
	launch("second restart", func(m terminal, a *sim.Actor) {
		m.restartInterrupted(a, "--whole-racks --rack "+string(rack))
	})
	launch("outside tool", func(m terminal, a *sim.Actor) { m.patch(a, harness.Pick(a.Rand, healthy...)) })
	if !f.RunUntil(20*time.Minute, func() bool { return running.Load() == 0 }) && !f.T.Failed() {
		f.Errorf("the maintenance does not end")
	}
	f.RunFor(5 * time.Second)
	f.ended = true
	if f.T.Failed() {
		return
	}
	if left := harness.Admin[report.Leases](f.Cluster, healthy[0], "/maintenance", "").Leases; len(left) > 0 {
		f.Errorf("leases remain: %+v", left)
	}
}

// readConstantly reads at LOCAL_QUORUM through random nodes until done is set. A read may fail only if its coordinator
// is stopping.
func (f *fleet) readConstantly(done *atomic.Bool) {
	f.Go("reader", func(a *sim.Actor) {
		a.Pause = 200 * time.Millisecond
		for ; !done.Load(); a.Turn() {
			n := harness.Pick(a.Rand, f.Nodes...)
			if !isServing(n) {
				continue
			}
			life := n.Incarnation()
			text := fmt.Sprintf("SELECT k FROM ks.t WHERE k = 'k%d'", a.Rand.IntN(10))
			if _, err := f.QueryAs(a, n, helenus.LocalQuorum, text); err != nil && n.Incarnation() == life &&
				isServing(n) {
				f.Errorf("%s through %s: %v", text, n.Name(), err)
			}
		}
	})
}

// TestRollingCommands runs maintainAtRandom on a healthy cluster, beside a dead node, and beside a replica that has
// lost data. The nodes that share no range with the impaired one in their datacenter must all be restarted.
func TestRollingCommands(t *testing.T) {
	for _, seed := range testenv.SeedList(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			layout := sim.Layout{Nodes: 6, Datacenters: 2, Racks: 3}
			if seed%3 == 0 {
				layout.Datacenters = 1
			}
			harness.Run(t, seed, layout, func(r *harness.Cluster) {
				r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
				r.InsertKeys("ks.t", 10)
				var impaired []*sim.Node
				victim := harness.Pick(r.Rand(), r.Nodes...)
				switch seed % 3 {
				case 1:
					impaired = append(impaired, victim)
					r.KillAndWait(victim)
				case 2:
					impaired = append(impaired, victim)
					r.LoseSSTables(victim, "t")
				}
				lives := map[*sim.Node]int{}
				for _, n := range r.Nodes {
					lives[n] = n.Starts()
				}
				f := newFleet(r, impaired...)
				var done atomic.Bool
				f.readConstantly(&done)
				f.maintainAtRandom()
				done.Store(true)
				r.RunFor(time.Second)
				for _, n := range r.Nodes {
					isSpared := len(impaired) == 0 || impaired[0].Options.Datacenter != n.Options.Datacenter
					if isSpared && n.Starts() == lives[n] {
						r.Errorf("%s was not restarted", n.Name())
					}
				}
				if seed%3 == 2 {
					r.MustCtl(victim, "recover --lose-writes") // the final checks repair all replicas
				}
			})
		})
	}
}

// TestMaintenanceLeases follows the life of leases, and the advice that the commands give.
func TestMaintenanceLeases(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		a := r.Nodes[0]
		b := r.Nodes[1]
		c := r.Nodes[2]
		f := newFleet(r)
		m := f.newTerminal(a)
		m.wants("drain --all", 1, "may not stop together")

		// Of two tools that ask at the same moment, one gets its lease.
		var granted atomic.Int32
		for _, n := range []*sim.Node{b, c} {
			r.Go("tool on "+n.Name(), func(*sim.Actor) {
				if code, _ := f.newTerminal(n).ctl(context.Background(),
					"maintenance begin --owner tool --timeout 0"); code == 0 {
					granted.Add(1)
				}
			})
		}
		r.RunFor(5 * time.Second)
		leases := harness.Admin[report.Leases](r, a, "/maintenance", "").Leases
		if granted.Load() != 1 || len(leases) != 1 {
			t.Fatalf("%d tools were granted the leases %+v", granted.Load(), leases)
		}

		// The lease outlasts a restart, and the doctor says how to end it.
		leased := b
		if leases[0].Address == c.Options.Address {
			leased = c
		}
		r.StopAndWait(leased)
		r.RestartAndWait(leased)
		m.wants("maintenance begin --owner other --timeout 2s", 3, "is leased to tool")
		r.JumpTo(2 * time.Hour)
		const remedy = "maintenance end --all --owner tool"
		r.AdminContains(a, "/doctor", "", "old-lease", remedy)
		m.wants(remedy, 0, "")

		// No movement makes a quorum depend on a leased node.
		r.Define("CREATE TABLE ks.leased (k text PRIMARY KEY)")
		m.wants("maintenance begin --owner tool "+b.Options.Address, 0, "")
		giveUp := "maintenance end " + b.Options.Address + " --force"
		m.wants("decommission --force", 1, giveUp)
		m.wants(giveUp, 0, "")
		m.wants("decommission --force --dry-run", 0, "")

		// A node completes a plain restart and ends its lease, although the command is gone.
		ctx, kill := context.WithCancel(context.Background())
		r.Go("killed restart", func(*sim.Actor) { m.ctl(ctx, "rolling restart --rack rack2") })
		r.RunUntil(time.Minute, func() bool { return !isServing(b) })
		kill()
		r.RunFor(15 * time.Second)
		r.WantAdvice(b.Log(), "drained: the node can be stopped")
		m.wants("maintenance status", 0, "No node is leased")

		// The doctor's remedy for a changed setting also brings back a drained node, even the one at --host.
		r.SetSetting(c, "key_cache_size", "1MiB")
		r.AdminContains(a, "/doctor", "", "restart-pending", "key_cache_size", "ctl rolling restart --all")
		m.wants("drain", 0, "")
		m.wants("rolling restart --all", 0, "[3/3]")
		if found := r.Operate(a, "/doctor", ""); strings.Contains(found, "restart-pending") {
			r.Errorf("findings: %s", found)
		}

		f.ended = true
		r.KillAndWait(b, c)
		m.wants("maintenance begin --owner tool --timeout 0", 3, "--force")
		m.wants("maintenance begin --owner tool --force", 0, "without a lease")
	})
}

// maintainFleet runs rolling commands in some seeds of TestLiveness, while the nodes of the outage are still down.
func (o *operator) maintainFleet() {
	lasting := o.outage.Load()
	if len(lasting.down) == 0 || o.draw("rolling commands", 2) != 0 || !needsStableRing(o, o.anyOf(o.serving())) {
		return
	}
	// The application's oracle knows only the outage. The fleet has its own.
	o.application.strict.Store(false)
	defer o.application.strict.Store(true)
	newFleet(o.Cluster, slices.DeleteFunc(slices.Clone(o.Nodes), o.mustServe)...).maintainAtRandom()
	o.RunFor(noticeMax)
}
