package durability

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// This file has the backup of a trial, and the restores that check it against agent/backup/chain/doc.go.

// backups is the state of a trial's backup.
type backups struct {
	key string // the private key, if the backup is encrypted
	// stalled is a node that cannot upload SSTables, so its base backups get old while its archive goes on.
	stalled *sim.Node
	// unreachable has the elapsed time until which a node cannot reach the bucket.
	unreachable map[*sim.Node]time.Duration

	events []int64 // Unix seconds at which a restore is most likely to go wrong
	stalls []int64 // those of them at which a node was stalled
	purged int64   // one of those, soon after rows were purged; 0 if none were
	// weak has the nodes that have missed writes or were stalled. A restore should have to rely on their chains.
	weak    map[helenus.HostID]bool
	copies  []backupCopy
	enabled time.Duration // the elapsed time at which the backup began
}

// backupCopy is one history of the backup, as it would be if the cluster had been destroyed at some moment.
type backupCopy struct {
	url     string
	history int
	taken   int64 // in Unix seconds
	windows []chain.Window
}

func (c backupCopy) has(at int64) bool {
	return slices.ContainsFunc(c.windows, func(w chain.Window) bool { return w.From <= at && at <= w.To })
}

const (
	retentionSeconds = 60
	archiveSeconds   = 5
)

func (x *trial) enableBackup() {
	change := report.BackupChange{URL: new(backupURL), ArchiveSeconds: new(int64(archiveSeconds)),
		BaseSeconds: new(int64(60)), RetentionSeconds: new(int64(retentionSeconds))}
	if x.draw("encryption", 3) == 0 {
		private, public, _ := bucket.GenerateKey()
		x.key, change.Recipients = private, &[]string{public}
	}
	x.enabled = x.Elapsed()
	x.Operate(x.Nodes[0], "/backup/enable", harness.JSON(change))
	x.RunJob(x.Nodes[0], "/backup/now", "{}", "")
	x.Objects.Unreachable = func(n *sim.Node) bool { return x.Elapsed() < x.unreachable[n] }
	x.disturbRequests(func(q sim.ObjectRequest) int {
		switch {
		case q.Op == "delete":
			return 60
		case q.Op == "put" && !strings.Contains(q.Name, "-log-"):
			return 150
		}
		return 500
	})
}

// disturbRequests makes one in rarity requests to the bucket crash a node, and as many fail, if the trial has that
// fault. Either may happen before or after the request has taken effect.
func (x *trial) disturbRequests(rarity func(sim.ObjectRequest) int) {
	x.Objects.After = func(q sim.ObjectRequest) error {
		if x.calm || !x.has(failingRequests) {
			return nil
		}
		switch x.Rand().IntN(2 * rarity(q)) {
		case 0:
			x.crash(q.Node, 2*time.Second)
			if q.Op == "delete" {
				x.copyBackup()
			}
		case 1:
			return bucket.ErrUnreachable
		}
		return nil
	}
	x.Objects.Before = func(q sim.ObjectRequest) error {
		if q.Node == x.stalled && q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
			return bucket.ErrUnreachable
		}
		return x.Objects.After(q)
	}
}

// bucketOutage makes the bucket full, or unreachable for one node.
func (x *trial) bucketOutage(lasts time.Duration) {
	if x.Rand().IntN(2) == 0 {
		x.unreachable[x.anyNode()] = x.Elapsed() + 2*lasts
		return
	}
	x.Objects.Full = true
	x.At(lasts, "the bucket has space", func() { x.Objects.Full = false })
}

// noteEvent makes the current time a candidate for a restore, and keeps a copy of the backup from soon afterwards.
func (x *trial) noteEvent() {
	if !x.has(backedUp) || x.T.Failed() {
		return
	}
	x.events = append(x.events, x.now().Unix())
	if x.stalled != nil {
		x.stalls, x.weak[x.stalled.HostID()] = append(x.stalls, x.now().Unix()+2), true
		x.RunFor(archiveSeconds * time.Second)
	}
	x.RunFor(x.upTo(4 * time.Second))
	x.stalled = nil
	x.copyBackup()
}

// checkHistory checks whether the cluster has stopped its backup, which only copied disks may cause. If it has, the
// operator starts a new history.
func (x *trial) checkHistory(diverged bool) {
	switch {
	case !x.has(backedUp) || x.T.Failed():
	case hasDiverged(x.Cluster) != diverged:
		x.Errorf("the backup has diverged: %t, want %t", !diverged, diverged)
	case diverged:
		x.RunFor(time.Second) // until the node has applied that metadata, and reports it to the operator
		startNewHistory(x.Cluster)
	}
}

// checkBackup destroys the cluster, and restores it onto three nodes at several times.
func (x *trial) checkBackup() {
	x.Objects.Before = nil
	x.Objects.After = nil
	x.Objects.Unreachable = nil
	x.checkHistory(false)
	x.TryJob(x.anyNode(), "/backup/prune", "{}")
	x.RunFor(x.upTo(2 * time.Second))
	x.copyBackup()
	x.checkWindows()
	x.checkLatestIsAmbiguous()
	x.discard(x.Nodes...)
	if x.T.Failed() {
		return
	}
	harness.RunInBubble(x.T, x.seed, sim.Layout{Nodes: 3, Racks: 3, Settings: harness.RoomyLog},
		func(target *harness.Cluster) {
			target.Objects = x.Objects
			x.Cluster = target
			x.calm = false
			x.restoreSome()
			x.discard(x.Nodes...) // skips the final repair, which would have nothing to find
		})
}

// copyBackup adds the current contents of the bucket to copies.
func (x *trial) copyBackup() {
	c := backupCopy{url: fmt.Sprint("s3://bucket/copy", len(x.copies)), taken: x.now().Unix()}
	x.Objects.Copy(backupURL, c.url, func(string) bool { return true })
	histories, err := x.open(c.url).Histories(context.Background())
	if err != nil {
		x.Errorf("%s: %v", c.url, err)
	}
	for _, h := range histories {
		c.history = h.Number
		x.copies = append(x.copies, c)
	}
}

func (x *trial) open(url string) *chain.Catalog {
	u, _ := bucket.ParseURL(url)
	c, err := chain.Open(context.Background(), x.Objects.Bucket(u))
	if err != nil {
		x.T.Fatalf("%s: %v", url, err)
	}
	return c
}

func (x *trial) catalog(url string, history int) *chain.Catalog {
	c := x.open(url).In(history)
	if err := c.Refresh(context.Background()); err != nil {
		x.T.Fatalf("%s: %v", url, err)
	}
	return c
}

// checkWindows checks that most seconds could be restored at some moment, and that pruning has taken none too early.
func (x *trial) checkWindows() {
	if x.T.Failed() {
		return
	}
	restorable := map[int64]int{} // by second, the history
	for i := range x.copies {
		c := &x.copies[i]
		var err error
		if c.windows, err = x.catalog(c.url, c.history).Windows(context.Background(), chain.Query{}); err != nil {
			x.Errorf("%s: %v", c.url, err)
		}
		for _, at := range slices.Sorted(maps.Keys(restorable)) {
			if restorable[at] == c.history && at > c.taken-retentionSeconds+2 && !c.has(at) {
				x.Errorf("%s can no longer be restored at %s; the windows are %v", chain.FormatTime(at),
					chain.FormatTime(c.taken), c.windows)
			}
		}
		for _, w := range c.windows {
			for at := w.From; at <= w.To; at++ {
				restorable[at] = c.history
			}
		}
	}
	// Nothing can be restored while a disaster has left a range without a majority of its replicas.
	possible := x.Elapsed() - x.enabled
	if x.disaster != nil {
		possible -= x.now().Sub(x.disaster.began)
	}
	x.T.Logf("%d of %.0f seconds were restorable", len(restorable), possible.Seconds())
	if len(restorable) < int(possible.Seconds()/2) {
		last := x.copies[len(x.copies)-1]
		for at := last.taken - retentionSeconds; at < last.taken; at += archiveSeconds {
			_, err := x.catalog(last.url, last.history).Plan(context.Background(), chain.Query{Time: at})
			if err != nil {
				x.T.Log(err)
			}
		}
		x.Errorf("only %d seconds were restorable: %+v", len(restorable), x.copies)
	}
}

// checkLatestIsAmbiguous checks that the latest time of a backup with several histories needs a choice, even if the
// later ones have lost their base backups.
func (x *trial) checkLatestIsAmbiguous() {
	last := x.copies[len(x.copies)-1]
	if last.history == chain.FirstHistory {
		return
	}
	incomplete := last.url + "-incomplete"
	x.Objects.Copy(last.url, incomplete, func(name string) bool {
		return !strings.HasPrefix(name, "histories/") || !strings.Contains(name, "-manifest-")
	})
	for _, url := range []string{last.url, incomplete} {
		chosen, err := x.open(url).ChooseHistory(context.Background(), 0, chain.Query{}, chain.Viewer{})
		if err == nil {
			_, err = chosen.Plan(context.Background(), chain.Query{})
		}
		if err == nil {
			x.Errorf("%s has several histories, but its latest time is that of history %d", url, chosen.History)
		}
	}
}

// restoreSome restores the newest time, and either the oldest time of some copy or a time around an event.
func (x *trial) restoreSome() {
	x.stalled = nil
	x.SetInstantReads(true)
	usable := slices.DeleteFunc(slices.Clone(x.copies), func(c backupCopy) bool { return len(c.windows) == 0 })
	last, other := usable[len(usable)-1], usable[x.Rand().IntN(len(usable))]
	if required := x.restoreTo(last, 0); required < requiredMin && !x.mayHaveLostAll() {
		x.Errorf("the newest restore had to have only %d partitions", required)
	}
	switch choice := x.Rand().IntN(6); {
	case choice == 0:
		x.restoreTo(other, other.windows[0].From)
	case choice > 1 && x.purged != 0:
		x.restoreNear(usable, []int64{x.purged})
	case choice > 2 && len(x.stalls) > 0:
		x.restoreNear(usable, x.stalls)
	default:
		x.restoreNear(usable, x.events)
	}
}

// restoreNear restores a time around one of some events, from any of the copies that has it.
func (x *trial) restoreNear(copies []backupCopy, events []int64) {
	for range 1000 {
		c, at := copies[x.Rand().IntN(len(copies))], events[x.Rand().IntN(len(events))]+x.Rand().Int64N(6)-2
		if c.has(at) {
			x.restoreTo(c, at)
			return
		}
	}
}

// withoutChains returns the URL of a backup that lacks the chains of up to three nodes, and can still restore a time.
func (x *trial) withoutChains(c backupCopy, at int64) (url string, plan *chain.Plan) {
	plan, err := x.catalog(c.url, c.history).Plan(context.Background(), chain.Query{Time: at})
	if err != nil {
		x.T.Fatalf("%s has the windows %v: %v", c.url, c.windows, err)
	}
	url, hosts := c.url, plan.Point.Hosts()
	hosts = slices.DeleteFunc(hosts, func(h helenus.HostID) bool { return x.weak[h] && x.Rand().IntN(4) > 0 })
	for _, i := range x.Rand().Perm(len(hosts))[:min(len(hosts), 3*x.Rand().IntN(2))] {
		fewer := fmt.Sprint(url, "-", x.Events, "-", i)
		x.Objects.Copy(url, fewer, func(name string) bool { return !strings.Contains(name, hosts[i].String()) })
		if p, err := x.catalog(fewer, c.history).Plan(context.Background(),
			chain.Query{Time: plan.Point.Time}); err == nil {
			url, plan = fewer, p
		}
	}
	return url, plan
}

// restoreTo restores a time, or the newest if at is 0, while nodes crash. It checks the result, and returns how many
// partitions that had to have.
func (x *trial) restoreTo(c backupCopy, at int64) (required int) {
	if x.T.Failed() {
		return 0
	}
	url, plan := x.withoutChains(c, at)
	what := fmt.Sprintf("the restore of %s to %s", url, chain.FormatTime(plan.Point.Time))
	clear(x.Conns) // their nodes may crash
	q := report.RestoreRequest{From: url, Time: plan.Point.Time, Key: x.key}
	if x.copies[len(x.copies)-1].history > 1 {
		// The operator names the history only if the time is refused without it.
		switch chosen := harness.TryAdmin[report.RestorePlan](x.Cluster, x.Nodes[0], "/restore/plan",
			harness.JSON(q)).History; {
		case chosen == 0:
			q.History = c.history
		case chosen != c.history:
			x.Errorf("%s would use history %d, although history %d has that time", what, chosen, c.history)
		}
	}
	restoring{x.Cluster}.start(q)
	x.awaitRestore(what)

	var found map[history.Place]history.Value
	for _, n := range x.Nodes {
		x.Do("reader", func(a *sim.Actor) error {
			conn, err := a.Connect(context.Background(), n)
			if err != nil {
				return err
			}
			defer conn.Close()
			own, err := x.timeline.Read(context.Background(), conn, helenus.One)
			if err == nil && found != nil && !maps.Equal(own, found) {
				err = fmt.Errorf("after %s, %s differs from %s", what, n.Name(), x.Nodes[0].Name())
			}
			found = own
			return err
		})
	}
	e := history.Expectation{At: time.Unix(plan.Point.Time, 0)}
	if x.has(skewedClocks) {
		e.ClockError = skewMax
	}
	warnings := strings.Join(plan.Warnings, "")
	if !strings.Contains(warnings, "writes at ONE") {
		e.Copies = history.OneReplica
	}
	required, err := x.timeline.Check(found, e)
	if err == nil && !strings.Contains(warnings, "logged batch") {
		err = x.timeline.CheckBatches(found, e)
	}
	if err == nil && !x.T.Failed() {
		err = x.checkDerived(found)
	}
	if err != nil {
		x.Errorf("%s, with the warnings %q: %v", what, plan.Warnings, err)
	}
	return required
}

// awaitRestore waits until the running restore has succeeded. Nodes crash at its requests to the bucket, and at some
// random event, which is mostly a disk operation.
func (x *trial) awaitRestore(what string) {
	x.disturbRequests(func(sim.ObjectRequest) int { return 400 })
	crashAt := x.Events + x.Rand().IntN(5000)
	x.After = func(string) {
		if x.Events == crashAt {
			x.crash(x.anyNode(), time.Second)
		}
	}
	var status report.Restore
	for i := 0; i < 300 && !x.T.Failed() && (i == 0 || status.State == report.Running); i++ {
		x.RunFor(time.Second)
		if strings.Contains(strings.Join(status.Waiting, ""), "private key") {
			n := x.Nodes[i%len(x.Nodes)]
			x.TryJob(n, "/restore/key", harness.JSON(report.RestoreKey{Key: x.key}))
		}
		status = harness.TryAdmin[report.Restore](x.Cluster, x.Nodes[i%len(x.Nodes)], "/restore", "")
		if status.State == "" {
			status.State = report.Running // the node is down
		}
	}
	x.After = nil
	x.Objects.Before = nil
	x.Objects.After = nil
	if status.State != report.Done {
		x.Errorf("%s has not succeeded: %+v\n%s", what, status, harness.QuietLog(x.Nodes[0].Log()))
	}
	if err := x.Settle(x.Nodes, time.Minute); err != nil || !x.RunUntil(time.Minute, x.Agreed) {
		x.Errorf("after %s the nodes have not recovered: %v", what, err)
	}
}

// A node that has just received a range may have the only copy of a write at ONE, and no base backup of it yet.
func TestRestoreWarnsOfLateBaseBackup(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, "", func(r restoring) {
		joins := r.AddNode()
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if q.Node == joins && q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.AwaitStable(time.Minute)
		r.RunFor(45 * time.Second)
		r.AdminContains(r.Nodes[0], "/restore/plan", `{"keyspace": "ks", "as": "copy"}`,
			"no backup of some of its data")
	})
}
