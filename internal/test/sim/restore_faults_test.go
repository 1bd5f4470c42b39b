package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/bucket"
	"helenus/internal/cql/client"
	"helenus/internal/report"
	"helenus/internal/test/history"
	"helenus/internal/test/testenv"
)

// TestRestoreUnderFaults backs up a cluster under load while its topology changes, its nodes crash and its bucket
// fails. It then destroys the cluster, restores it onto three nodes at several times, and checks each result against
// the guarantee in docs/design/backup.md. The seed chooses the cluster's variant, the order of events and the faults.
func TestRestoreUnderFaults(t *testing.T) {
	for _, seed := range testenv.SeedList(max(4, 100*testenv.Soak())) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			b := &backedUp{skewed: seed%2 == 1, jumps: seed%3 == 2, periodic: seed%5 == 3}
			layout := Layout{Nodes: 5, Racks: 3,
				Settings: map[string]string{"hinted_handoff_enabled": fmt.Sprint(seed%4 == 3)}}
			if seed%7 == 4 {
				layout.Nodes, layout.Datacenters = 7, 2
			}
			if seed%11 != 5 { // the tiny default makes a node flush all the time, which takes most of the test's time
				layout.Settings = withSettings(layout.Settings, "commitlog_segment_size", "128KiB",
					"commitlog_total_space", "2MiB")
			}
			if b.periodic {
				layout.Settings = withSettings(layout.Settings, "commitlog_sync", "periodic",
					"commitlog_sync_period", "2s", "commitlog_sync_decided", "true")
			}
			inCluster(t, seed, layout, func(r *testCluster) {
				b.testCluster = r
				b.enable(seed%3 == 1)
				b.live()
				b.checkWindows()
				if b.loseAll(b.nodes...); r.t.Failed() {
					return
				}
				clusterIn(r.t, seed, Layout{Nodes: 3, Racks: 3}, func(target *testCluster) {
					target.Objects, b.testCluster = b.Objects, target
					b.restoreSome()
					b.loseAll(b.nodes...) // skips the final repair, which would have nothing to find
				})
			})
		})
	}
}

// backedUp is the state of one TestRestoreUnderFaults.
type backedUp struct {
	*testCluster      // first the cluster that is backed up, then the one that restores
	skewed       bool // the clocks differ, by too little for the nodes to correct it
	jumps        bool // all clocks jump ahead once, so that a repair lets old tombstones be purged
	periodic     bool // the commit log is synced periodically, so a crash would lose writes, and there is none

	timeline *history.Timeline
	key      string
	behind   atomic.Int64 // the time.Duration by which all clocks are behind until they jump
	skews    map[*Node]time.Duration
	over     atomic.Bool // the load and the faults have ended
	// stalled is a node that cannot upload SSTables, so its base backups get old while its archive goes on.
	stalled *Node
	// unreachable has the elapsed time until which a node cannot reach the bucket.
	unreachable map[*Node]time.Duration

	events []int64 // Unix seconds at which a restore is most likely to go wrong
	stalls []int64 // those of them at which a node was stalled
	// weak has the nodes that have missed writes or were stalled. A restore should have to rely on their chains.
	weak    map[helenus.HostID]bool
	copies  []backupCopy
	crashes int
}

// backupCopy is the backup as it would be if the cluster had been destroyed at some moment.
type backupCopy struct {
	url     string
	taken   int64 // in Unix seconds
	windows []chain.Window
}

func (c backupCopy) has(at int64) bool {
	return slices.ContainsFunc(c.windows, func(w chain.Window) bool { return w.From <= at && at <= w.To })
}

const (
	skewMax          = 1400 * time.Millisecond
	retentionSeconds = 60
	archiveSeconds   = 5
)

// now returns the time that a correct clock would show.
func (b *backedUp) now() time.Time { return time.Now().Add(-time.Duration(b.behind.Load())) }

func (b *backedUp) setClocks() {
	for _, n := range b.nodes {
		if _, ok := b.skews[n]; !ok && b.skewed {
			b.skews[n] = time.Duration(b.Rand().Int64N(int64(2*skewMax))) - skewMax
		}
		n.SetSkew(b.skews[n] - time.Duration(b.behind.Load()))
	}
}

func (b *backedUp) anyNode() *Node { return b.nodes[b.Rand().IntN(len(b.nodes))] }

func (b *backedUp) upTo(d time.Duration) time.Duration { return upTo(d)(b.Rand()) }

// enable creates the tables, enables backup, and starts the load and the faults.
func (b *backedUp) enable(encrypted bool) {
	b.skews, b.unreachable = map[*Node]time.Duration{}, map[*Node]time.Duration{}
	b.instantReads.Store(true)
	if b.jumps {
		b.behind.Store(int64(2 * time.Hour))
	}
	b.setClocks()
	b.timeline = history.NewTimeline("ks", b.now)
	b.define(b.timeline.Tables()...)
	b.insist(b.timeline.Fill)
	change := report.BackupChange{URL: new(backupURL), ArchiveSeconds: new(int64(archiveSeconds)),
		BaseSeconds: new(int64(60)), RetentionSeconds: new(int64(retentionSeconds))}
	if encrypted {
		private, public, _ := bucket.GenerateKey()
		b.key, change.Recipients = private, &[]string{public}
	}
	b.operate(b.nodes[0], "/backup/enable", jsonOf(change))
	b.runJob(b.nodes[0], "/backup/now", "{}", "")
	for i := range 2 {
		b.Go(fmt.Sprint("writer", i+1), b.write(b.timeline.Writer()))
	}
	b.Objects.Unreachable = func(n *Node) bool { return b.Elapsed() < b.unreachable[n] }
	b.disturbRequests(func(q ObjectRequest) int {
		switch {
		case q.Op == "delete":
			return 60
		case q.Op == "put" && !strings.Contains(q.Name, "-log-"):
			return 150
		}
		return 500
	})
}

func (b *backedUp) write(w *history.Writer) func(*Actor) {
	return func(a *Actor) {
		conns := map[*Node]*client.Conn{}
		defer a.closeAll(conns)
		for a.Pause = 500 * time.Millisecond; !b.over.Load(); a.Turn() {
			n := b.nodes[a.Rand.IntN(len(b.nodes))]
			if !n.Up() {
				continue
			}
			if c := b.load.connection(a, conns, n); c != nil {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				// A failure says nothing about the write. The checks fail if too few succeed.
				_ = w.Write(ctx, c, a.Rand, []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}[a.Rand.IntN(2)])
				cancel()
			}
		}
	}
}

// disturbRequests makes one in rarity requests to the bucket crash a node, and as many fail. Either may happen before
// or after the request has taken effect.
func (b *backedUp) disturbRequests(rarity func(ObjectRequest) int) {
	b.Objects.After = func(q ObjectRequest) error {
		switch b.Rand().IntN(2 * rarity(q)) {
		case 0:
			b.crash(q.Node, 2*time.Second)
			if q.Op == "delete" {
				b.copyBackup()
			}
		case 1:
			return bucket.ErrUnreachable
		}
		return nil
	}
	b.Objects.Before = func(q ObjectRequest) error {
		if q.Node == b.stalled && q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
			return bucket.ErrUnreachable
		}
		return b.Objects.After(q)
	}
}

// crash kills a node or cuts its power, and restarts it within the given time.
func (b *backedUp) crash(n *Node, within time.Duration) {
	if !n.Up() || b.periodic {
		return
	}
	b.Note("%s crashes", n.name)
	b.crashes++
	if b.Rand().IntN(2) == 0 {
		b.kill(n)
	} else {
		b.power(n)
	}
	r := b.testCluster
	r.At(b.upTo(within), "restart of "+n.name, func() { r.Restart(n) })
}

// disturb starts a random fault every few seconds.
func (b *backedUp) disturb() {
	b.At(b.upTo(10*time.Second), "fault", func() {
		if b.over.Load() {
			return
		}
		b.disturb()
		switch n, lasts := b.anyNode(), b.upTo(6*time.Second); b.Rand().IntN(8) {
		case 0:
			b.crash(n, 6*time.Second)
		case 1:
			b.unreachable[n] = b.Elapsed() + 2*lasts
		case 2:
			b.Objects.Full = true
			b.At(lasts, "the bucket has space", func() { b.Objects.Full = false })
		default:
			f := choose(b.Rand(), len(b.nodes), []Kind{Isolate, CutOneWay, Slow, Break, Pause, SlowDisk})
			f.At, f.For = b.Elapsed(), lasts
			b.Inject(slices.Clone(b.nodes), []Fault{f})
		}
	})
}

// insist repeats a request on random nodes until it succeeds.
func (b *backedUp) insist(request func(context.Context, *client.Conn) error) {
	err := errors.New("not sent")
	for i := 0; i < 60 && err != nil && !b.t.Failed(); i++ {
		n := b.anyNode()
		b.do("operator", func(a *Actor) error {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			defer cancel()
			var c *client.Conn
			if c, err = a.Connect(ctx, n); err == nil {
				err = errors.Join(request(ctx, c), c.Close())
			}
			return nil
		})
		if err != nil {
			b.RunFor(time.Second)
		}
	}
	if err != nil {
		b.Errorf("a request keeps failing: %v", err)
	}
}

// everywhere sends a request to all nodes. It may fail.
func (b *backedUp) everywhere(path, body string) {
	for _, n := range b.nodes {
		b.try(n, path, body)
	}
	b.RunFor(time.Second)
}

// live takes the cluster through its events, in a random order.
func (b *backedUp) live() {
	b.disturb()
	steps := []func(){b.join, b.replace, b.decommission, b.truncate, b.repair, b.purge}
	b.Rand().Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	if b.jumps {
		steps = slices.Insert(steps, 1+b.Rand().IntN(3), b.jump)
	}
	// A node that is down misses writes, which then depend on the backups of the other two replicas.
	absent := b.anyNode()
	b.weak = map[helenus.HostID]bool{absent.HostID(): true}
	b.stop(absent)
	b.RunFor(4 * time.Second)
	b.Restart(absent)
	for _, step := range steps {
		if b.t.Failed() {
			return
		}
		step()
		b.events = append(b.events, b.now().Unix())
		if b.stalled != nil && !b.t.Failed() {
			b.stalls, b.weak[b.stalled.HostID()] = append(b.stalls, b.now().Unix()+2), true
			b.RunFor(archiveSeconds * time.Second)
		}
		b.RunFor(b.upTo(4 * time.Second))
		b.stalled = nil
		b.copyBackup()
	}
	b.over.Store(true)
	b.Objects.Before, b.Objects.After, b.Objects.Unreachable = nil, nil, nil
	if !b.RunUntil(time.Minute, b.agreed) {
		b.Errorf("the nodes have not recovered")
	}
	b.RunFor(2 * archiveSeconds * time.Second)
	b.try(b.anyNode(), "/backup/prune", "{}")
	b.RunFor(b.upTo(2 * time.Second))
	b.copyBackup()
}

// moves waits for the end of a movement to n. Often n's base backups are late, so its archive alone must not count.
func (b *backedUp) moves(n *Node) {
	if b.setClocks(); b.Rand().IntN(2) == 0 {
		b.stalled = n
	}
	b.awaitStable(5 * time.Minute)
}

func (b *backedUp) join() { b.moves(b.add()) }

func (b *backedUp) replace() {
	n := b.anyNode()
	b.events = append(b.events, b.now().Unix())
	b.lose(n)
	b.moves(b.testCluster.replace(n, false))
}

func (b *backedUp) decommission() {
	near := slices.DeleteFunc(slices.Clone(b.nodes), func(n *Node) bool { return n.options.Datacenter != "dc1" })
	n := near[b.Rand().IntN(len(near))]
	b.RunUntil(time.Minute, n.Up)
	id := n.HostID()
	gone := func() bool {
		return slices.ContainsFunc(b.nodes, func(x *Node) bool { return x.Up() && x.State().Node(id) == nil })
	}
	for i := 0; i < 60 && !gone() && !b.t.Failed(); i++ {
		b.try(n, "/decommission", "{}")
		b.RunUntil(5*time.Second, gone)
	}
	b.RunFor(b.upTo(2 * time.Second))
	b.lose(n)
	b.moves(b.anyNode())
}

func (b *backedUp) truncate() { b.insist(b.timeline.Truncate) }

func (b *backedUp) compact() {
	b.everywhere("/flush", `{"keyspace": "ks"}`)
	b.everywhere("/compact", `{"keyspace": "ks"}`)
}

func (b *backedUp) repair() {
	b.try(b.anyNode(), "/repair", `{"keyspace": "ks", "tables": ["plain"]}`)
	b.RunFor(3 * time.Second)
	b.compact()
}

// purge deletes rows for good. All nodes but one then make base backups that have neither the rows nor tombstones.
func (b *backedUp) purge() {
	b.stalled = b.anyNode()
	b.insist(b.timeline.Thin)
	b.RunFor(2 * skewMax)
	b.compact()
	b.try(b.anyNode(), "/backup/now", "{}")
	b.RunFor(archiveSeconds * time.Second)
}

// jump makes all tombstones so far old enough to be purged after the next repair.
func (b *backedUp) jump() {
	b.behind.Store(0)
	b.setClocks()
	b.repair()
}

// copyBackup adds the current contents of the bucket to copies.
func (b *backedUp) copyBackup() {
	c := backupCopy{url: fmt.Sprint("s3://bucket/copy", len(b.copies)), taken: b.now().Unix()}
	b.Objects.copy(backupURL, c.url, func(string) bool { return true })
	b.copies = append(b.copies, c)
}

// copy copies the objects at one URL to another, if their names match.
func (o *ObjectStore) copy(from, to string, match func(name string) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for key, data := range maps.Clone(o.objects) {
		if name, ok := strings.CutPrefix(key, from+"/"); ok && match(name) {
			o.objects[to+"/"+name] = data
		}
	}
}

func (b *backedUp) catalog(url string) *chain.Catalog {
	u, _ := bucket.ParseURL(url)
	c, err := chain.Open(context.Background(), b.Objects.Bucket(u))
	if err == nil {
		err = c.Refresh(context.Background())
	}
	if err != nil {
		b.t.Fatalf("%s: %v", url, err)
	}
	return c
}

// checkWindows checks that most seconds could be restored at some moment, and that pruning has taken none too early.
func (b *backedUp) checkWindows() {
	if b.t.Failed() {
		return
	}
	restorable := map[int64]bool{}
	for i := range b.copies {
		c := &b.copies[i]
		var err error
		if c.windows, err = b.catalog(c.url).Windows(context.Background(), chain.Query{}); err != nil {
			b.Errorf("%s: %v", c.url, err)
		}
		for _, at := range slices.Sorted(maps.Keys(restorable)) {
			if at > c.taken-retentionSeconds+2 && !c.has(at) {
				b.Errorf("%s can no longer be restored at %s; the windows are %v", chain.FormatTime(at),
					chain.FormatTime(c.taken), c.windows)
			}
		}
		for _, w := range c.windows {
			for at := w.From; at <= w.To; at++ {
				restorable[at] = true
			}
		}
	}
	b.t.Logf("%d of %.0f seconds were restorable; %d crashes; %s", len(restorable), b.Elapsed().Seconds(), b.crashes,
		b.timeline)
	if len(restorable) < int(b.Elapsed().Seconds()/2) {
		b.Errorf("only %d seconds were restorable: %+v", len(restorable), b.copies)
	}
}

// restoreSome restores the newest and the oldest time of some copy of the backup, and times around the events.
func (b *backedUp) restoreSome() {
	b.stalled, b.periodic = nil, false
	b.instantReads.Store(true)
	b.RunFor(history.ShortTTL)
	usable := slices.DeleteFunc(b.copies, func(c backupCopy) bool { return len(c.windows) == 0 })
	last, other := usable[len(usable)-1], usable[b.Rand().IntN(len(usable))]
	if required := b.restore(last, 0); required < 50 {
		b.Errorf("the newest restore had to have only %d partitions", required)
	}
	if b.Rand().IntN(4) == 0 {
		b.restore(other, other.windows[0].From)
	} else {
		b.restoreNear(usable, b.events)
	}
	b.restoreNear(usable, b.stalls)
}

// restoreNear restores a time around one of some events, from any of the copies that has it.
func (b *backedUp) restoreNear(copies []backupCopy, events []int64) {
	for range 1000 {
		c, at := copies[b.Rand().IntN(len(copies))], events[b.Rand().IntN(len(events))]+b.Rand().Int64N(6)-2
		if c.has(at) {
			b.restore(c, at)
			return
		}
	}
}

// withoutChains returns the URL of a backup that lacks the chains of up to three nodes, and can still restore a time.
func (b *backedUp) withoutChains(c backupCopy, at int64) (url string, plan *chain.Plan) {
	plan, err := b.catalog(c.url).Plan(context.Background(), chain.Query{Time: at})
	if err != nil {
		b.t.Fatalf("%s has the windows %v: %v", c.url, c.windows, err)
	}
	url, hosts := c.url, plan.Point.Hosts()
	hosts = slices.DeleteFunc(hosts, func(h helenus.HostID) bool { return b.weak[h] && b.Rand().IntN(4) > 0 })
	for _, i := range b.Rand().Perm(len(hosts))[:min(len(hosts), 3*b.Rand().IntN(2))] {
		fewer := fmt.Sprint(url, "-", b.Events, "-", i)
		b.Objects.copy(url, fewer, func(name string) bool { return !strings.Contains(name, hosts[i].String()) })
		if p, err := b.catalog(fewer).Plan(context.Background(), chain.Query{Time: plan.Point.Time}); err == nil {
			url, plan = fewer, p
		}
	}
	return url, plan
}

// restore restores a time, or the newest one if at is 0, while nodes crash. It checks the result, and returns how many
// partitions that had to have.
func (b *backedUp) restore(c backupCopy, at int64) (required int) {
	if b.t.Failed() {
		return 0
	}
	url, plan := b.withoutChains(c, at)
	what := fmt.Sprintf("the restore of %s to %s", url, chain.FormatTime(plan.Point.Time))
	restoring{b.testCluster}.start(report.RestoreRequest{From: url, Time: plan.Point.Time, Key: b.key})
	b.awaitRestore(what)

	var found map[history.Place]history.Value
	for _, n := range b.nodes {
		b.do("reader", func(a *Actor) error {
			conn, err := a.Connect(context.Background(), n)
			if err != nil {
				return err
			}
			defer conn.Close()
			own, err := b.timeline.Read(context.Background(), conn, helenus.One)
			if err == nil && found != nil && !maps.Equal(own, found) {
				err = fmt.Errorf("after %s, %s differs from %s", what, n.name, b.nodes[0].name)
			}
			found = own
			return err
		})
	}
	var clockError time.Duration
	if b.skewed {
		clockError = skewMax
	}
	required, err := b.timeline.Check(found, time.Unix(plan.Point.Time, 0), clockError)
	if err == nil && !strings.Contains(strings.Join(plan.Warnings, ""), "logged batch") {
		err = b.timeline.CheckBatches(found)
	}
	if err != nil {
		b.Errorf("%s, with the warnings %q: %v", what, plan.Warnings, err)
	}
	return required
}

// awaitRestore waits until the running restore has succeeded. Nodes crash at its requests to the bucket, and at some
// random event, which is mostly a disk operation.
func (b *backedUp) awaitRestore(what string) {
	b.disturbRequests(func(ObjectRequest) int { return 400 })
	crashAt := b.Events + b.Rand().IntN(5000)
	b.After = func(string) {
		if b.Events == crashAt {
			b.crash(b.anyNode(), time.Second)
		}
	}
	var status report.Restore
	for i := 0; i < 300 && !b.t.Failed() && (i == 0 || status.State == report.Running); i++ {
		b.RunFor(time.Second)
		if n := b.nodes[i%len(b.nodes)]; strings.Contains(strings.Join(status.Waiting, ""), "private key") {
			b.try(n, "/restore/key", jsonOf(report.RestoreKey{Key: b.key}))
		}
		status = tryAdmin[report.Restore](b.testCluster, b.nodes[i%len(b.nodes)], "/restore", "")
		if status.State == "" {
			status.State = report.Running // the node is down
		}
	}
	b.After, b.Objects.Before, b.Objects.After = nil, nil, nil
	if status.State != report.Done {
		b.Errorf("%s has not succeeded: %+v\n%s", what, status, quiet(b.nodes[0].Log()))
	}
	if err := b.Settle(b.nodes, time.Minute); err != nil || !b.RunUntil(time.Minute, b.agreed) {
		b.Errorf("after %s the nodes have not recovered: %v", what, err)
	}
}
