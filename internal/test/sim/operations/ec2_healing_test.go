package operations

import (
	"testing"
	"time"

	"helenus"
	"helenus/cloud"
	"helenus/internal/meta"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// boot starts the node of an instance once it has entered. Its copies do not finish until the test calls Hold.
func (r ec2Cluster) boot(all ...*instance) {
	for _, i := range all {
		r.until(i.node.Name()+" has entered", func() bool { return i.entered })
	}
	for _, i := range all {
		i.node.Hold(harness.CopyReportFile)
		r.Restart(i.node)
		r.Nodes = append(r.Nodes, i.node)
	}
}

// grow adds an instance to the group of each zone, and waits until all of them are copying.
func (r ec2Cluster) grow(zones ...string) (joiners []*instance, began meta.Epoch) {
	for _, zone := range zones {
		r.aws.with(func() { r.aws.desired[region+zone]++ })
		joiners = append(joiners, r.launch(zone))
	}
	r.boot(joiners...)
	r.until("all are copying", func() bool {
		m := r.Nodes[0].State().Movement
		return m != nil && len(m.Nodes) == len(zones)
	})
	if r.T.Failed() {
		r.T.Fatal("no expansion")
	}
	return joiners, r.Nodes[0].State().Movement.Began
}

// finishJoins checks that exactly the running nodes end up as members, with all keys.
func (r ec2Cluster) finishJoins(keys int) {
	harness.ReleaseHolds(r.Nodes)
	r.start()
	r.WantKeys("ks.r", helenus.All, keys)
}

// An old instance, a joining one and its successor are terminated during an expansion, which goes on.
func TestEC2HealsDuringExpansion(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		a, _, c := r.form()
		r.InsertKeys("ks.r", 30)
		joiners, began := r.grow("a", "b")
		replace := func(lost *instance, zone string) *instance {
			r.terminate(lost)
			next := r.launch(zone)
			r.boot(next)
			r.until("the successor is part of the first movement", func() bool {
				m := r.Nodes[0].State().Movement
				return m != nil && m.Began == began && m.JoinedLate(next.node.HostID())
			})
			return next
		}
		replace(joiners[1], "b")
		replace(replace(c, "c"), "c")
		if m := a.node.State().Movement; m == nil || m.Began != began {
			r.Errorf("the expansion was aborted")
		}
		r.finishJoins(30)
	})
}

// The joins that an operator has aborted stay paused, and those that a shrinking group has aborted start again.
func TestEC2ResumesOnlyInterruptedJoins(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		a, _, _ := r.form()
		r.InsertKeys("ks.r", 30)
		joiners, _ := r.grow("a", "b")
		r.MustCtl(a.node, "movement abort")
		harness.ReleaseHolds(r.Nodes)
		r.RunFor(30 * time.Second)
		if !a.node.State().Node(joiners[0].node.HostID()).Paused {
			r.Errorf("the operator's abort was undone")
		}
		for _, i := range joiners {
			i.node.Hold(harness.CopyReportFile)
		}
		r.TryJob(a.node, "/bootstrap/resume", "{}")
		r.until("they are copying again", func() bool { return a.node.State().Movement != nil })
		r.shrink(joiners[1])
		r.until("the surplus node has completed its hook", func() bool { return joiners[1].released })
		surplus := joiners[1].node.HostID()
		r.terminate(joiners[1])
		r.until("it is removed", func() bool { return a.node.State().Node(surplus) == nil })
		r.finishJoins(30)
	})
}

// The successor of a joining node boots so late that the leader has aborted the expansion and removed that node.
func TestEC2HealsAfterLateSuccessor(t *testing.T) {
	testenv.Slow(t)
	onEC2(t, func(r ec2Cluster) {
		a, _, _ := r.form()
		r.InsertKeys("ks.r", 30)
		joiners, _ := r.grow("a", "b")
		lost := joiners[1].node.HostID()
		r.terminate(joiners[1])
		next := r.launch("b")
		r.RunFor(9 * time.Minute)
		r.until("the terminated node is removed", func() bool { return a.node.State().Node(lost) == nil })
		r.boot(next)
		r.finishJoins(30)
	})
}

// A host fails, so nobody on it completes its hook. Its node is back on the successor without an operator.
func TestEC2ReplacesFailedHost(t *testing.T) {
	testenv.Slow(t)
	onEC2(t, func(r ec2Cluster) {
		r.aws.spec = &cloud.VolumeSpec{}
		a, b, c := r.form()
		r.StopAndWait(c.node)
		next := r.roll(c)
		r.RunFor(9*time.Minute + 50*time.Second)
		r.until("the hook still waits", c.inHook)
		r.until("the leader has completed the hook", func() bool { return c.released })
		r.detach(c)
		r.awaitContacts(a, b, r.resume(c, next))
	})
}

// The successor takes the volume of an instance that was terminated through EC2, so no member names that instance any
// more. A stopped instance still has its data, and its hook must keep waiting.
func TestEC2CompletesHookOfTerminatedInstance(t *testing.T) {
	testenv.Slow(t)
	onEC2(t, func(r ec2Cluster) {
		r.aws.spec = &cloud.VolumeSpec{}
		a, b, c := r.form()
		r.detach(c)
		r.awaitContacts(a, b, r.resume(c, r.launch("c")))
		r.StopAndWait(b.node)
		r.aws.with(func() {
			b.machine.State = "stopped"
			b.beginHook()
		})

		r.until("the leader has completed the hook", func() bool { return c.released })
		r.RunFor(3 * time.Minute)
		r.until("the hook of the stopped instance still waits", b.inHook)
	})
}

// A node that was decommissioned while its instance was retained completes the hook of the second termination.
func TestEC2CompletesSecondHook(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		a, _, _ := r.form()
		r.aws.with(func() { r.aws.desired[region+"a"] = 2 })
		extra := r.launch("a")
		r.start(extra)
		host := extra.node.HostID()
		r.shrink(extra)
		r.aws.with(func() { extra.hookEnds = time.Now() })
		r.until("it has left", func() bool { return a.node.State().Security.IsRevoked(host) })
		r.RunFor(15 * time.Second)
		r.StopAndWait(r.Nodes[:3]...) // so that no leader completes the hook
		r.aws.with(extra.beginHook)
		r.until("it has completed the second hook", func() bool { return extra.released })
	})
}
