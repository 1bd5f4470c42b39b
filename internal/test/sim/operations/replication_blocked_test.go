package operations

import (
	"context"
	"fmt"
	"regexp"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// onlyBeside returns the statement that gives a keyspace replicas only in the datacenter of n.
func onlyBeside(keyspace string, n *sim.Node, factor int) string {
	return fmt.Sprintf("ALTER KEYSPACE %s WITH replication = {'class': 'NetworkTopologyStrategy', '%s': %d}",
		keyspace, n.Options.Datacenter, factor)
}

// remedyIn returns the part of some output that the first group of a regular expression matches.
func remedyIn(r *harness.Cluster, out, expression string) string {
	found := regexp.MustCompile(expression).FindStringSubmatch(oneLine(out))
	if found == nil {
		r.T.Fatalf("no match of %q in:\n%s", expression, out)
	}
	return found[1]
}

// oneLine undoes the wrapping of lines.
func oneLine(out string) string { return regexp.MustCompile(`\s+`).ReplaceAllString(out, " ") }

// awaitReplicas waits until the data of a keyspace has moved to the given number of replicas.
func awaitReplicas(r *harness.Cluster, n *sim.Node, keyspace string, factor int) {
	r.T.Helper()
	if !r.RunUntil(time.Minute, func() bool {
		s := n.State()
		return !s.ReplicationPending(keyspace) && s.Placement(keyspace).Strategy.Factor() == factor
	}) {
		r.T.Fatalf("keyspace %s does not get %d replicas: %s", keyspace, factor, r.Operate(n, "/movement", ""))
	}
}

const loseWritesRemedy = `\(ctl (replication ks \S+ --lose-writes[^)]*)\)`

// An ALTER KEYSPACE that needs a dead datacenter says so everywhere, holds up nothing else, and its remedies work.
func TestBlockedReplicationChange(t *testing.T) {
	harness.Run(t, 1, unevenDatacenters(), func(r *harness.Cluster) {
		near, far := sides(r)
		n := near[0]
		r.Define("CREATE"+onlyBeside("loc", n, 1)[len("ALTER"):], "CREATE TABLE loc.t (k int PRIMARY KEY)")
		r.KillAndWait(far...)
		r.WantAdvice(warningsOf(r, n, onlyBeside("ks", n, 3)), "cannot begin", far[0].Options.Address)

		r.WantMatch(warningsOf(r, n, onlyBeside("loc", n, 2)), "cannot begin", false)
		awaitReplicas(r, n, "loc", 2)
		r.MustCtl(n, fmt.Sprintf("replication loc %s:3", n.Options.Datacenter))
		r.MustCtl(n, "repair loc")
		r.MustCtl(n, "rebuild --keyspace loc")

		r.CtlPrints(near[1], "status", "Waiting: ", "keyspace ks", "--lose-writes")
		r.WantAdvice(r.FailingCtl(n, "repair ks"), "keyspace ks", "--lose-writes")
		r.WantAdvice(r.FailingCtl(n, "repair -local"), "only the old replicas were repaired", "keyspace ks")
		r.WantAdvice(r.FailingCtl(n, "movement abort"), "has not begun", "ALTER KEYSPACE ks")
		revert := remedyIn(r, r.CtlPrints(n, "doctor", "movement-blocked"), `(ALTER KEYSPACE [^}]*})`)
		r.Must(n, helenus.One, revert)
		r.WantMatch(r.CtlPrints(n, "doctor"), "movement-blocked", false)
		r.WantMatch(r.CtlPrints(n, "status"), "Waiting: ", false)

		r.Must(n, helenus.One, onlyBeside("ks", n, 3))
		r.MustCtl(n, remedyIn(r, r.CtlPrints(n, "doctor"), loseWritesRemedy))
		r.Must(n, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		r.WantMatch(r.CtlPrints(n, "doctor"), "movement-blocked", false)
		r.RestartAndWait(far...)
		r.AwaitStable(time.Minute)
	})
}

// The datacenter dies just before the statement, so that the movement begins and then waits.
func TestReplicationChangeLosesDatacenter(t *testing.T) {
	harness.Run(t, 1, unevenDatacenters(), func(r *harness.Cluster) {
		near, far := sides(r)
		n := near[0]
		r.Define("CREATE KEYSPACE other WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3, 'dc2': 3}",
			"CREATE TABLE other.t (k int PRIMARY KEY)")
		r.CutApart(near, far, true)
		r.Must(n, helenus.One, onlyBeside("ks", n, 3))
		r.RunFor(2 * harness.ConvictionTime)
		if n.State().Movement == nil {
			t.Fatal("the movement has not begun")
		}
		r.CtlPrints(n, "status", "Waiting: ", "keyspace ks", far[0].Options.Address)
		// The flag accepts no loss in another keyspace.
		r.WantAdvice(r.FailingCtl(n, fmt.Sprintf("replication other %s:3 --lose-writes", n.Options.Datacenter)),
			"keyspace ks", "--also-in ks")
		r.MustCtl(n, remedyIn(r, r.CtlPrints(n, "doctor"), loseWritesRemedy))
		awaitReplicas(r, n, "ks", 3)
		r.CutApart(near, far, false)
		r.AwaitStable(time.Minute)
	})
}

// Two keyspaces move together when a datacenter is cut off. The remedy names both, and they can be repaired
// afterwards although the datacenter stays away. Their tombstones wait for it, because it may hold hints.
func TestTwoKeyspacesLoseDatacenter(t *testing.T) {
	harness.Run(t, 1, unevenDatacenters(), func(r *harness.Cluster) {
		near, far := sides(r)
		n := near[0]
		r.Define("CREATE KEYSPACE other WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3, 'dc2': 3}",
			"CREATE TABLE other.t (k int PRIMARY KEY)",
			"CREATE TABLE ks.kept (k int PRIMARY KEY) WITH gc_grace_seconds = 60")
		r.RunFor(5 * time.Second)
		var both meta.ChangeReplicas
		for _, name := range []string{"ks", "other"} {
			from := n.State().Schema.Keyspaces[name].Replication
			to := from
			to.Options = map[string]string{string(n.Options.Datacenter): "3"}
			both.Keyspaces = append(both.Keyspaces, meta.ReplicationChange{Keyspace: name, From: from, To: to})
		}
		r.CutApart(near, far, true)
		r.Do("operator", func(*sim.Actor) error {
			_, err := n.Agent().Commit(context.Background(), both)
			return err
		})
		r.RunFor(2 * harness.ConvictionTime)
		command := fmt.Sprintf("replication ks %s:3 --lose-writes", n.Options.Datacenter)
		remedy := remedyIn(r, r.FailingCtl(n, command), loseWritesRemedy)
		r.CtlPrints(n, "doctor", "--also-in other")
		r.WantAdvice(r.MustCtl(n, remedy), "may be lost in keyspace ks", "may be lost in keyspace other")
		awaitReplicas(r, n, "other", 3)

		r.Must(n, helenus.All, "DELETE FROM ks.kept WHERE k = 1")
		r.Flush(n)
		if got := r.TableStats(n, "ks", "kept").SSTables; got != 1 {
			t.Fatalf("the tombstone is in %d SSTables, want 1", got)
		}
		for _, skew := range []time.Duration{harness.Day, 2 * harness.Day} { // a table's first repair releases nothing
			r.JumpTo(skew)
			r.MustCtl(n, "repair ks")
		}
		r.RunFor(time.Minute)
		r.MustCtl(n, "compact ks")
		holds := r.TableStats(n, "ks", "kept").Retention.Holds
		r.WantAdvice(fmt.Sprint(holds), "needs every member", far[0].Options.Address)

		r.CutApart(near, far, false)
		r.AwaitStable(time.Minute)
		r.RunFor(harness.ConvictionTime)
		r.MustCtl(n, "repair ks")
		r.RunFor(time.Minute)
		r.MustCtl(n, "compact ks")
		if table := r.TableStats(n, "ks", "kept"); table.SSTables != 0 {
			r.Errorf("the tombstone is not purged: %+v", table.Retention)
		}
	})
}

// A datacenter that was taken out of a keyspace was only cut off, and has kept serving. Its return undoes nothing.
func TestDatacenterReturnsAfterLoseWrites(t *testing.T) {
	l := unevenDatacenters()
	l.Settings = map[string]string{"hinted_handoff_enabled": "false"}
	harness.Run(t, 1, l, func(r *harness.Cluster) {
		near, far := sides(r)
		n := near[0]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		r.Operate(n, "/repair/schedule", `{"paused": true}`)
		r.Must(n, helenus.All, "INSERT INTO ks.t (k, v) VALUES (1, 1)")
		r.KillAndWait(near[1:]...) // so that only one replica that survives has these writes
		r.Must(n, helenus.Quorum, "INSERT INTO ks.t (k, v) VALUES (2, 2)",
			"INSERT INTO ks.t (k, v) VALUES (3, 3) IF NOT EXISTS")
		r.RestartAndWait(near[1:]...)
		r.RunFor(harness.ConvictionTime)

		r.CutApart(near, far, true)
		r.RunFor(harness.ConvictionTime)
		command := fmt.Sprintf("replication ks %s:3", n.Options.Datacenter)
		r.WantAdvice(r.FailingCtl(n, command), command+" --lose-writes")
		r.WantAdvice(r.MustCtl(n, command+" --lose-writes --dry-run"), "may be lost in keyspace ks, in 100%")
		r.WantAdvice(r.MustCtl(n, command+" --lose-writes"), "may be lost in keyspace ks, in 100%", "only cut off")
		r.CutOff(n, true)
		r.RunFor(harness.ConvictionTime)
		r.Want(near[1], helenus.Quorum, "SELECT v FROM ks.t WHERE k = 2", "2")
		r.Want(near[1], helenus.Serial, "SELECT v FROM ks.t WHERE k = 3", "3")
		r.CutApart(near[:1], near[1:], false)
		r.RunFor(harness.ConvictionTime)
		r.Must(n, helenus.All, "DELETE FROM ks.t WHERE k = 1", "UPDATE ks.t SET v = 4 WHERE k = 3 IF v = 3")
		r.Must(far[0], helenus.LocalQuorum, "INSERT INTO ks.t (k, v) VALUES (5, 5)")
		r.RunFor(time.Second) // until the third replica has applied it too
		r.Ledger.Forget()     // that write is the loss that the flag names
		r.MustCtl(n, "repair ks")

		r.CutApart(near, far, false)
		r.RunFor(harness.ConvictionTime)
		r.AwaitStable(time.Minute)
		if _, err := r.Query(far[0], helenus.LocalQuorum, "SELECT v FROM ks.t WHERE k = 1"); err == nil {
			r.Errorf("a datacenter without replicas serves LOCAL_QUORUM")
		}
		r.MustCtl(n, "replication ks dc1:3,dc2:3")
		r.RunFor(5 * time.Second)
		for k, want := range []string{2: "2", 3: "4", 5: ""} {
			r.Want(far[0], helenus.LocalSerial, fmt.Sprint("SELECT v FROM ks.t WHERE k = ", k), want)
		}
	})
}

func TestAlterKeyspaceWithoutReplicas(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		_, err := r.Query(n, helenus.One,
			"ALTER KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 0}")
		r.WantError("ALTER KEYSPACE", err, "no node would hold keyspace ks")
	})
}

// A repair that waits for a change of replication says so.
func TestRepairNamesItsWait(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2}, func(r *harness.Cluster) {
		r.FillLarge(1, 10)
		for _, n := range r.Nodes {
			n.Hold("Data.db")
			r.At(2*time.Second, "streaming on "+n.Name(), func() { n.Hold() })
		}
		r.Must(r.Nodes[0], helenus.One, onlyBeside("large", r.Nodes[0], 2))
		r.CtlPrints(r.Nodes[0], "repair large", "waiting for the new replicas of keyspace large", "completed")
		r.AwaitStable(time.Minute)
	})
}
