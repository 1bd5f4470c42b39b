package operations

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestChangedAddresses checks that members keep their identity when they restart at other addresses, even if they swap
// addresses or all addresses change.
func TestChangedAddresses(t *testing.T) {
	testenv.Slow(t)
	const (
		a = "10.0.0.1"
		b = "10.0.0.2"
		c = "10.0.0.3"
	)
	for _, test := range []struct {
		name  string
		moves int // how many of the three nodes move
		to    []string
		seeds []string
	}{
		{name: "two exchanged", moves: 2, to: []string{b, a}, seeds: []string{a, b, c}},
		{name: "three in a circle", moves: 3, to: []string{b, c, a}, seeds: []string{a, b, c}},
		{name: "all elsewhere", moves: 3, to: []string{"10.0.0.11", "10.0.0.12", "10.0.0.13"},
			seeds: []string{"10.0.0.12"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
				r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.r (k, v) VALUES ('x', 7)")
				moved := r.Nodes[:test.moves]
				ids := map[*sim.Node]helenus.HostID{}
				for _, n := range r.Nodes {
					ids[n] = hostIDOf(n)
				}
				r.StopAndWait(moved...)
				if err := r.Readdress(moved, test.to, test.seeds); err != nil {
					t.Fatal(err)
				}
				r.RestartAndWait(moved...)
				registered := func() bool {
					for _, n := range r.Nodes {
						for _, m := range r.Nodes {
							if s := n.State(); s == nil || s.Node(ids[m]) == nil ||
								s.Node(ids[m]).Broadcast.Addr() != m.Host().Addr() {
								return false
							}
						}
					}
					return true
				}
				if !t.Failed() && !r.RunUntil(time.Minute, registered) {
					r.Errorf("the metadata does not have the new addresses after a minute")
				}
				r.RunFor(5 * time.Second)
				for _, n := range r.Nodes {
					r.Want(n, helenus.All, "SELECT v FROM ks.r WHERE k = 'x'", "7")
				}
				r.Define("CREATE TABLE ks.after (k int PRIMARY KEY)")
			})
		})
	}
}

// TestChangedAddressWithoutMajority checks that drivers learn an address that the metadata cannot record yet, even if
// a member that is down had it before.
func TestChangedAddressWithoutMajority(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 5, Racks: 5}, func(r *harness.Cluster) {
		var voters, others []*sim.Node
		for _, n := range r.Nodes {
			if slices.Contains(n.State().Voters, hostIDOf(n)) {
				voters = append(voters, n)
			} else {
				others = append(others, n)
			}
		}
		all := slices.Concat(others, voters)
		moved, peer := all[0], all[1]
		down := all[2:]
		id, address := hostIDOf(moved), down[0].Host().Addr()
		r.StopAndWait(down...)
		r.StopAndWait(moved)
		if err := r.Readdress([]*sim.Node{down[0], moved}, []string{"10.0.0.99", address.String()},
			[]string{peer.Host().Addr().String()}); err != nil {
			t.Fatal(err)
		}
		r.RestartAndWait(moved)
		r.RunFor(5 * time.Second)
		if peer.State().Node(id).Broadcast.Addr() == address {
			t.Fatal("the metadata has the new address")
		}
		const where = " WHERE peer = '%s'"
		r.Want(peer, helenus.One, fmt.Sprintf("SELECT host_id FROM system.peers"+where, address), id.String())
		want, err := r.Query(peer, helenus.One, fmt.Sprintf("SELECT peer FROM system.peers"+where, address))
		if err != nil {
			t.Fatal(err)
		}
		r.Want(peer, helenus.One, fmt.Sprintf("SELECT native_address FROM system.peers_v2"+where, address), want)
		r.Want(moved, helenus.One, "SELECT rpc_address FROM system.local", want)
	})
}

// hostIDOf returns the host ID of a running node.
func hostIDOf(n *sim.Node) (id helenus.HostID) {
	for _, m := range n.State().Nodes {
		if m.Broadcast.Addr() == n.Host().Addr() {
			id = m.HostID
		}
	}
	return id
}

// TestUnresolvedSeeds checks that a seed name that does not resolve does not keep a member from starting, and is used
// as soon as it resolves.
func TestUnresolvedSeeds(t *testing.T) {
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.r (k, v) VALUES ('x', 7)")
		names := []string{"one", "two", "three"}
		r.StopAndWait(r.Nodes...)
		if err := r.Readdress(r.Nodes, []string{"10.0.1.1", "10.0.1.2", "10.0.1.3"}, names); err != nil {
			t.Fatal(err)
		}
		// As with containers, each name resolves only once its node starts.
		for i, n := range r.Nodes {
			r.SetName(names[i], n)
			r.RestartAndWait(n)
		}
		r.RunFor(20 * time.Second)
		r.Want(r.Nodes[1], helenus.All, "SELECT v FROM ks.r WHERE k = 'x'", "7")
		if text := r.Nodes[0].Log(); !strings.Contains(text, "cannot resolve seeds") ||
			!strings.Contains(text, "three (lookup three: no such host)") {
			r.Errorf("the log does not say which seeds do not resolve")
		}

		// A new node joins through the seed that it can reach.
		fourth, err := r.NewNode(sim.Options{Name: "n4", Address: "10.0.1.4", Seeds: []string{"gone", "one"},
			Datacenter: "dc1", Rack: "rack1"})
		if err != nil {
			t.Fatal(err)
		}
		r.RestartAndWait(fourth)
		// Without a reachable seed, it waits and logs why.
		fifth, err := r.NewNode(sim.Options{Name: "n5", Address: "10.0.1.5", Seeds: []string{"gone", "10.0.1.5"},
			Datacenter: "dc1", Rack: "rack1"})
		if err != nil {
			t.Fatal(err)
		}
		r.Restart(fifth)
		r.RunFor(time.Minute)
		if s := fifth.State(); s == nil || s.Founded() ||
			!strings.Contains(fifth.Log(), "all seeds must resolve before one is created: waiting for gone") {
			r.Errorf("a new node with an unresolved seed founded a cluster, or did not log what it is waiting for")
		}
		r.SetName("gone", r.Nodes[0])
		r.RunFor(10 * time.Second)
		if s := fifth.State(); s == nil || len(s.Nodes) != 5 {
			r.Errorf("a new node did not look its seed up again")
		}
	})
}
