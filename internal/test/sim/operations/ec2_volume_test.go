package operations

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"helenus/cloud"
	"helenus/internal/pause"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

func (i *instance) Volumes(context.Context, string, string) (out []cloud.Volume, err error) {
	err = i.call(func() { out = slices.Clone(i.volumes) })
	return out, err
}

func (i *instance) CreateVolume(_ context.Context, at cloud.Identity, _, host string, _ cloud.VolumeSpec) error {
	return i.call(func() { i.volumes = append(i.volumes, cloud.Volume{ID: "vol-" + host, Zone: at.Zone, Host: host}) })
}

// AttachVolume is slow, so that instances race, and loses its response even if it succeeds.
func (i *instance) AttachVolume(ctx context.Context, to cloud.Identity, id string) error {
	pause.For(ctx, 500*time.Millisecond)
	return errors.Join(errors.New("connection reset"), i.call(func() {
		for at, v := range i.volumes {
			if v.ID == id && v.Instance == "" {
				i.volumes[at].Instance = to.ID
			}
		}
	}))
}

func (i *instance) SetAddresses(_ context.Context, _, _, _ string, addresses []netip.Addr) error {
	return i.call(func() { i.contacts = addresses })
}

// detach terminates an instance, and keeps its node's disk.
func (r ec2Cluster) detach(i *instance) {
	r.StopAndWait(i.node)
	r.aws.with(func() {
		i.setTerminated()
		for at, v := range r.aws.volumes {
			if v.Instance == i.machine.ID {
				r.aws.volumes[at].Instance = ""
			}
		}
	})
}

// resume waits until next has the volume of old, and starts the node of old there.
func (r ec2Cluster) resume(old, next *instance) *instance {
	r.until("the successor has entered", func() bool { return next.entered })
	if host, _ := harness.StoredHostID(old.node); next.result.Inherited.Host != host.String() {
		r.T.Fatalf("%s has got %+v instead of the volume of %s", next.machine.ID, next.result.Inherited, host)
	}
	if err := r.Readdress([]*sim.Node{old.node, next.node},
		[]string{next.machine.Private.String(), old.machine.Private.String()}, next.result.Seeds); err != nil {
		r.T.Fatal(err)
	}
	next.node.Lose()
	next.node, old.node.Options.Cloud = old.node, next
	r.Restart(next.node)
	return next
}

func (r ec2Cluster) awaitContacts(all ...*instance) {
	r.until("the contact name is current", func() bool {
		return len(r.aws.contacts) == len(all) && !slices.ContainsFunc(all,
			func(i *instance) bool { return !slices.Contains(r.aws.contacts, i.machine.Private) })
	})
}

// Nodes move to new instances with their volumes, one at a time or all at once.
func TestEC2SuccessorsTakeVolumes(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		r.aws.spec = &cloud.VolumeSpec{}
		a, b, c := r.form()
		quorumLoad(r.Cluster, time.Minute, a.node)
		winner, loser := r.roll(b), r.launch("b")
		r.until("the first node has drained", func() bool { return b.released })
		early := r.roll(c)
		r.detach(b)
		r.until("one of two successors has the volume", func() bool { return winner.entered || loser.entered })
		if loser.entered {
			winner, loser = loser, winner
		}
		r.waits(loser, "its data is on volume")
		r.until("the second node waits", func() bool { return !c.released })
		b = r.resume(b, winner)
		loser.cancel()

		r.until("the second node has drained", func() bool { return c.released && !early.entered })
		r.detach(c)
		c = r.resume(c, early)
		r.awaitContacts(a, b, c)
		wantNoFailedRequest(r.Cluster)

		for _, i := range []*instance{a, b, c} {
			r.detach(i)
		}
		r.awaitContacts(r.resume(a, r.launch("a")), r.resume(b, r.launch("b")), r.resume(c, r.launch("c")))
		r.Workload.Nodes = r.Nodes
		r.SettleAndCheck(false)
	})
}

// A node without a volume is replaced, and the volume of a replaced node is not used if it turns up again.
func TestEC2ReplacesNodesWithoutVolumes(t *testing.T) {
	onEC2(t, func(r ec2Cluster) {
		_, _, c := r.form() // with their data on the root volumes
		r.aws.spec = &cloud.VolumeSpec{}
		r.terminate(c)
		c = r.launch("c")
		r.start(c)

		var stale []cloud.Volume
		r.detach(c)
		r.terminate(c)
		r.aws.with(func() { stale, r.aws.volumes = r.aws.volumes, nil })
		c = r.launch("c")
		r.start(c)

		r.aws.with(func() { r.aws.volumes = append(r.aws.volumes, stale...) })
		r.waits(r.launch("c"), "already has 1 of 1 nodes")
	})
}
