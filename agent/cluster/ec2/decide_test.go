package ec2

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/cloud"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

const region = "us-east-1"

func host(n int) helenus.HostID { return helenus.HostID{byte(n)} }

func address(n int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}) }

// world is a cluster of nodes 1 to 4 in zones a, a, b and c. Each zone has a group of the same name.
type world struct {
	*meta.State
	down []int
}

func newWorld(t *testing.T) *world {
	w := &world{State: meta.New(nil)}
	security := &meta.Security{}
	w.apply(t, meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "shop", Partitioner: "Murmur3Partitioner",
		Security: security})
	for i, zone := range []string{"a", "a", "b", "c"} {
		w.apply(t, meta.Register{Node: node(i+1, zone)})
		w.admit(i+1, zone, 0)
	}
	return w
}

func node(n int, zone string) meta.Node {
	at := netip.AddrPortFrom(address(n), 7000)
	return meta.Node{HostID: host(n), Broadcast: at, Listen: at, Native: at, Datacenter: region,
		Rack: helenus.Rack(zone), Level: meta.CurrentLevel,
		Tokens: []token.Token{token.Murmur3Partitioner{}.Token([]byte{byte(n)})}}
}

func (w *world) apply(t *testing.T, c meta.Change) {
	t.Helper()
	var err error
	if w.State, err = meta.Apply(w.State, c); err != nil {
		t.Fatal(err)
	}
}

func (w *world) admit(n int, zone string, replaces int) {
	w.Security.Nodes = append(w.Security.Nodes, meta.NodeKey{Host: host(n), Replaces: host(replaces),
		Instance: meta.Instance{Region: region, Zone: zone, ID: fmt.Sprint("i-", n), Group: zone}})
}

func (w *world) terminate(nodes ...int) {
	for _, n := range nodes {
		w.Security.Node(host(n)).Instance.Terminated = true
	}
	w.down = append(w.down, nodes...)
}

// expand begins a movement for new nodes in zone a.
func (w *world) expand(t *testing.T, nodes ...int) {
	var joining []helenus.HostID
	for _, n := range nodes {
		w.apply(t, meta.Join{Node: node(n, "a")})
		w.admit(n, "a", 0)
		joining = append(joining, host(n))
	}
	w.apply(t, meta.BeginMovement{Joining: joining})
	w.Movement.Phase = meta.Copying // without tables there is nothing to copy
}

func (w *world) alive(id helenus.HostID) bool { return !slices.Contains(w.down, int(id[0])) }

// check compares a decision with want, which is the formatted result or a part of the error.
func check(t *testing.T, name string, got any, err error, want string) {
	t.Helper()
	if (err != nil && (len(want) < 8 || !strings.Contains(err.Error(), want))) ||
		(err == nil && fmt.Sprint(got) != want) {
		t.Errorf("%s: got %v, %v; want %q", name, got, err, want)
	}
}

func TestVerify(t *testing.T) {
	public := netip.MustParseAddr("192.0.2.1")
	for _, c := range []struct {
		name   string
		from   netip.Addr
		change func(*cloud.Machine, *cloud.Group)
		want   string
	}{
		{"private address", address(1), func(*cloud.Machine, *cloud.Group) {}, "a"},
		{"public address", public, func(*cloud.Machine, *cloud.Group) {}, "a"},
		{"impostor", address(2), func(*cloud.Machine, *cloud.Group) {}, "not an address of instance"},
		{"other account", address(1), func(m *cloud.Machine, _ *cloud.Group) { m.ID = "i-2" }, "does not list"},
		{"stopped", address(1), func(m *cloud.Machine, _ *cloud.Group) { m.State = "stopped" }, "is stopped"},
		{"other cluster", address(1), func(m *cloud.Machine, _ *cloud.Group) { m.Cluster = "x" }, "have the tag"},
		{"other group", address(1), func(_ *cloud.Machine, g *cloud.Group) { g.Instances = nil }, "not in an Auto"},
	} {
		m := cloud.Machine{ID: "i-1", State: cloud.Running, Cluster: "shop", Private: address(1), Public: public}
		g := cloud.Group{Name: "a", Instances: []string{"i-1"}}
		c.change(&m, &g)
		got, err := verify("shop", meta.Instance{Region: region, ID: "i-1"}, c.from, []cloud.Machine{m},
			[]cloud.Group{g})
		check(t, c.name, got.group.Name, err, c.want)
	}
}

func TestPlace(t *testing.T) {
	const full = "already has 2 of 2 nodes"
	for _, c := range []struct {
		name  string
		setUp func(*world, *candidate)
		want  string // the node to replace, or 0
	}{
		{"all up", func(*world, *candidate) {}, full},
		{"scale out", func(_ *world, c *candidate) { c.group.Desired = 3 }, "0"},
		{"only down", func(w *world, _ *candidate) { w.down = []int{2} }, full},
		{"terminated", func(w *world, _ *candidate) { w.terminate(2) }, "2"},
		{"terminated, and scale out", func(w *world, c *candidate) { w.terminate(2); c.group.Desired = 3 }, "2"},
		{"terminated but up", func(w *world, _ *candidate) { w.terminate(2); w.down = nil }, "is still up"},
		{"with a volume", func(w *world, c *candidate) { w.terminate(2); c.volumes = volumes(2) }, "on volume vol-2"},
		{"one of two volumes", func(w *world, c *candidate) { w.terminate(1, 2); c.volumes = volumes(1) }, "2"},
		{"other zone", func(w *world, _ *candidate) { w.terminate(3) }, full},
		{"other region", func(w *world, c *candidate) { w.terminate(2); c.region = "eu-west-1" }, "0"},
		{"reused address", func(w *world, c *candidate) { w.terminate(1, 2); c.Private = address(2) }, "2"},
		{"reserved", func(w *world, _ *candidate) { w.terminate(2); w.admit(5, "a", 2) }, full},
		{"two at a time", func(w *world, _ *candidate) { w.terminate(2, 3); w.admit(5, "b", 3) }, "2"},
		{"replaced by an operator", func(w *world, c *candidate) {
			w.apply(t, meta.Join{Node: node(5, "a"), Replaces: host(2)})
			w.terminate(2)
			c.group.Desired = 1
		}, "already has 1 of 1 nodes"},
		{"joining", func(w *world, c *candidate) {
			w.expand(t, 5)
			w.terminate(5)
			c.volumes = volumes(5) // which has only a part of the data
		}, "5"},
		{"replacement", func(w *world, _ *candidate) {
			w.apply(t, meta.Join{Node: node(5, "a"), Replaces: host(2)})
			w.admit(5, "a", 2)
			w.terminate(2, 5)
		}, "5"},
		{"movement", func(w *world, _ *candidate) {
			w.apply(t, meta.BeginMovement{Leaving: []helenus.HostID{host(4)}})
			w.terminate(2)
		}, "2"},
		{"member", func(w *world, c *candidate) { w.terminate(2); c.ID = "i-1" }, "joined before"},
		{"removed", func(w *world, c *candidate) { w.Security.Revoke(host(1), true); c.ID = "i-1" }, "joined before"},
	} {
		w := newWorld(t)
		newcomer := candidate{cloud.Machine{ID: "i-9", Zone: "a", Private: address(9)}, region,
			cloud.Group{Name: "a", Desired: 2}, nil}
		c.setUp(w, &newcomer)
		got, err := place(w.State, w.Security, newcomer, w.alive)
		check(t, c.name, got[0], err, c.want)
	}
}

func TestRetire(t *testing.T) {
	for _, c := range []struct {
		name                    string
		self, retiring, desired int
		setUp                   func(*world)
		want                    any
	}{
		{"same size", 1, 0, 2, func(*world) {}, byDrain},
		{"lowered", 1, 0, 1, func(*world) {}, byDecommission},
		{"lowered before a cleanup", 1, 0, 1, func(w *world) {
			w.apply(t, ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
				Map: map[string]string{"class": "NetworkTopologyStrategy", region: "3"}}}})
			w.apply(t, meta.Cleaning{Host: host(2)})
		}, byDecommission},
		{"not a member", 9, 3, 1, func(*world) {}, atOnce},
		{"joining", 5, 3, 1, func(w *world) { w.apply(t, meta.Join{Node: node(5, "a")}) }, atOnce},
		{"copying", 5, 0, 3, func(w *world) { w.expand(t, 5) }, atOnce},
		{"copying, and lowered", 5, 0, 2, func(w *world) { w.expand(t, 5) }, byAbort},
		{"no successor", 1, 0, 3, func(*world) {}, "describe-scaling-activities"},
		{"own turn", 1, 1, 1, func(*world) {}, byDecommission},
		{"turn of another", 1, 3, 1, func(*world) {}, "has not left"},
		{"previous one is gone", 1, 9, 2, func(*world) {}, byDrain},
		{"successor never started", 1, 0, 2, func(w *world) { w.admit(5, "a", 0); w.terminate(5) }, byDrain},
		{"movement", 1, 0, 1, func(w *world) {
			w.apply(t, meta.BeginMovement{Leaving: []helenus.HostID{host(4)}})
		}, "being moved"},
	} {
		w := newWorld(t)
		w.Voters = []helenus.HostID{host(1), host(3), host(4)}
		c.setUp(w)
		group := cloud.Group{Name: "a", Desired: c.desired, InService: []string{"i-2", "i-9"}}
		got, err := retire(w.State, host(c.self), host(c.retiring), region, group)
		check(t, c.name, got, err, fmt.Sprint(c.want))
	}
}

// A movement is left to the replacements of its terminated nodes.
func TestAbandoned(t *testing.T) {
	w := newWorld(t)
	w.expand(t, 5)
	w.Movement.Donors = []helenus.HostID{host(1)}
	w.Movement.Waits = []helenus.HostID{host(5)}
	w.apply(t, meta.Join{Node: node(6, "a")})
	w.admit(6, "a", 0)
	w.terminate(1, 5)
	check(t, "a donor and a receiver", abandoned(w.State, w.alive), nil, "<nil>")
	w.terminate(6)
	check(t, "a waiting node", abandoned(w.State, w.alive), nil, fmt.Sprint(meta.Withdraw{Host: host(6)}))
}

// The successor of a replacement that is removed replaces the original member instead.
func TestReservationOutlivesReplacement(t *testing.T) {
	w := newWorld(t)
	w.apply(t, meta.Join{Node: node(5, "a"), Replaces: host(2)})
	w.admit(5, "a", 2)
	w.admit(6, "a", 5)
	w.apply(t, meta.Withdraw{Host: host(5)})
	check(t, "reserved", w.Security.Node(host(6)).Replaces[0], nil, "2")
}

func TestMayResume(t *testing.T) {
	for _, c := range []struct {
		name                        string
		automatic, terminated, want bool
	}{
		{"aborted by an operator", false, true, false},
		{"interrupted", true, true, true},
		{"its member may return", true, false, false},
	} {
		w := newWorld(t)
		w.expand(t, 5)
		w.apply(t, meta.Join{Node: node(6, "a"), Replaces: host(2)})
		w.admit(6, "a", 2)
		if c.terminated {
			w.terminate(2)
		}
		w.apply(t, meta.AbortMovement{Movement: w.Movement.Began, Pause: []helenus.HostID{host(6)},
			Automatic: c.automatic})
		check(t, c.name+", an additional node", mayResume(w.State, w.Node(host(5))), nil, fmt.Sprint(c.automatic))
		check(t, c.name+", a replacement", mayResume(w.State, w.Node(host(6))), nil, fmt.Sprint(c.want))
	}
}

func TestExpendable(t *testing.T) {
	w := newWorld(t)
	w.expand(t, 5)
	w.admit(6, "a", 0)
	w.Security.Revoke(host(6), false)
	w.Security.Revoked = append(w.Security.Revoked, meta.Revocation{Host: host(7), Instance: "i-3"})
	dead := []helenus.HostID{host(1), host(2), host(5)}
	for _, c := range []struct {
		name, instance string
		want           bool
	}{
		{"dead, with a volume", "i-1", true},
		{"dead, with an instance store", "i-2", false},
		{"up, with a second key that is revoked", "i-3", false},
		{"dead and joining", "i-5", true},
		{"removed", "i-6", true},
		{"unknown", "i-9", false},
	} {
		check(t, c.name, expendable(w.State, c.instance, dead, volumes(1, 3)), nil, fmt.Sprint(c.want))
	}
}

// A decommission does not wait for the data of its terminated node, which has no successor if its group has shrunk.
func TestAbandonedDonor(t *testing.T) {
	w := newWorld(t)
	w.apply(t, meta.Decommission(host(1), false))
	check(t, "a live donor", fmt.Sprintf("%T", abandoned(w.State, w.alive)), nil, "<nil>")
	w.terminate(1)
	check(t, "a terminated donor", fmt.Sprintf("%T", abandoned(w.State, w.alive)), nil, "meta.ReleaseDonors")
}

func TestDrainReason(t *testing.T) {
	start := time.Unix(1e9, 0)
	event := cloud.Notices{Events: []cloud.Event{{Code: "system-reboot", NotBefore: start}}}
	for _, c := range []struct {
		name         string
		notices      cloud.Notices
		started, now time.Duration // relative to the event
		want         string
	}{
		{"lifecycle hook", cloud.Notices{Terminating: true}, -time.Hour, 0, ""},
		{"spot", cloud.Notices{Spot: true}, -time.Hour, 0, "spot interruption"},
		{"maintenance", cloud.Notices{Events: []cloud.Event{{Code: "system-maintenance", NotBefore: start}}},
			-time.Hour, 0, ""},
		{"far ahead", event, -time.Hour, -3 * time.Minute, ""},
		{"soon", event, -time.Hour, -time.Minute, "scheduled event system-reboot"},
		{"late", event, -time.Hour, 10 * time.Minute, "scheduled event system-reboot"},
		{"never came", event, -time.Hour, 20 * time.Minute, ""},
		{"after the reboot", event, 2 * time.Minute, 3 * time.Minute, ""},
	} {
		check(t, c.name, drainReason(c.notices, start.Add(c.started), start.Add(c.now)), nil, c.want)
	}
}

// volumes returns detached volumes of the given nodes in zone a.
func volumes(nodes ...int) (out []cloud.Volume) {
	for _, n := range nodes {
		out = append(out, cloud.Volume{ID: fmt.Sprint("vol-", n), Zone: "a", Host: host(n).String()})
	}
	return out
}

func TestInherit(t *testing.T) {
	for _, c := range []struct {
		name  string
		setUp func(*world, *cloud.Volume)
		want  string
	}{
		{"detached", func(*world, *cloud.Volume) {}, "vol-2"},
		{"attached elsewhere", func(_ *world, v *cloud.Volume) { v.Instance = "i-2" }, ""},
		{"attached by an earlier run", func(_ *world, v *cloud.Volume) { v.Instance = "i-9" }, "vol-2"},
		{"other zone", func(_ *world, v *cloud.Volume) { v.Zone = "b" }, ""},
		{"no member", func(_ *world, v *cloud.Volume) { v.Host = host(7).String() }, ""},
		{"being replaced", func(w *world, _ *cloud.Volume) { w.admit(5, "a", 2) }, ""},
		{"joining", func(w *world, v *cloud.Volume) {
			w.apply(t, meta.Join{Node: node(5, "a")})
			v.Host = host(5).String()
		}, ""},
	} {
		w, listed := newWorld(t), volumes(2)
		c.setUp(w, &listed[0])
		check(t, c.name, inherit(cloud.Identity{ID: "i-9", Zone: "a"}, listed, resumable(w.State)).ID, nil, c.want)
	}
}

func TestOnlyVolumesOfRemovedNodesAreUnused(t *testing.T) {
	w := newWorld(t)
	w.Security.Revoke(host(1), false)
	check(t, "unused", unused(w.State, volumes(1, 2, 7)), nil, "[vol-1]")
}
