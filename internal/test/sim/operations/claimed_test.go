package operations

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/recovery/offline"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// These tests cover a seed that has lost its data, and is its own only seed.

const (
	clusterSecret = "the secret of the cluster"
	otherSecret   = "the secret of another cluster"
)

// loneSeed returns a stopped node with an empty disk and the settings of the first node, which is its own only seed.
func loneSeed(r *harness.Cluster, name, at string, settings ...string) *sim.Node {
	o := r.AllNodes()[0].Options
	o.Name = name
	o.Address, o.Seeds = at, []string{at}
	o.Disk = nil
	o.Settings = sim.WithSettings(o.Settings, settings...)
	n, err := r.NewNode(o)
	if err != nil {
		r.T.Fatal(err)
	}
	return n
}

// wipeSeed replaces the first node by a stopped loneSeed at the same address, and returns the lost host ID.
func wipeSeed(r *harness.Cluster, settings ...string) (wiped *sim.Node, lost helenus.HostID) {
	seed := r.Nodes[0]
	lost, at := seed.HostID(), seed.Options.Address
	r.Lose(seed)
	if err := r.Readdress([]*sim.Node{seed}, []string{sim.NodeAddress(100)}, nil); err != nil {
		r.T.Fatal(err)
	}
	return loneSeed(r, "wiped", at, settings...), lost
}

// startAndWatch starts a node, and reports whether it serves clients before it exits or a minute has passed.
func startAndWatch(r *harness.Cluster, n *sim.Node) (serves bool) {
	r.Do("operator", func(*sim.Actor) error { return n.Start() })
	r.RunUntil(time.Minute, func() bool {
		serves = n.Agent().Address() != ""
		return serves || n.Exited()
	})
	return serves
}

// wantsClaimed checks that a node exits within some seconds, and names the remedies.
func wantsClaimed(r *harness.Cluster, n *sim.Node) {
	r.T.Helper()
	if !r.RunUntil(10*time.Second, n.Exited) {
		r.T.Fatalf("%s is still running:\n%s", n.Name(), sim.Tail(n.Log()))
	}
	var err error
	r.Do("operator", func(*sim.Actor) error {
		err = n.Stop()
		return nil
	})
	if !helenus.IsMisconfigured(err) {
		r.T.Fatalf("%s has exited with %v", n.Name(), err)
	}
	r.WantAdvice(err.Error(), "helenus-agent recover", "To keep it")
}

// However long the seed was down, the members reach it before it founds a cluster.
func TestWipedSeedFoundsNoCluster(t *testing.T) {
	for name, layout := range map[string]sim.Layout{
		"two nodes":  {Nodes: 2},
		"nine nodes": {Nodes: 9, Racks: 3},
		"secret":     {Nodes: 3, Settings: map[string]string{"cluster_secret": clusterSecret}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				wiped, _ := wipeSeed(r)
				for down := time.Duration(0); down < 40*time.Second; down = 2*down + 700*time.Millisecond {
					r.RunFor(down)
					if startAndWatch(r, wiped) {
						t.Fatalf("the seed serves clients after %s", down)
					}
					wantsClaimed(r, wiped)
				}
			})
		})
	}
}

// A container that is created again can have another address, which the members find by the seed's name.
func TestWipedSeedAtNewAddress(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		seed := r.Nodes[0]
		r.SetName("one", seed)
		for _, n := range r.Nodes[1:] {
			n.Options.Seeds = []string{"one"}
			(&harness.SecuredCluster{Cluster: r}).RestartWithOptions(n)
		}
		r.Lose(seed)
		wiped := loneSeed(r, "wiped", sim.NodeAddress(100))
		r.SetName("one", wiped)
		if startAndWatch(r, wiped) {
			t.Fatal("the seed serves clients")
		}
		wantsClaimed(r, wiped)
	})
}

// A seed that no member reaches founds a second cluster. It exits as soon as one does, serves nothing after a restart,
// and has its rows when the operator decides to keep it.
func TestSecondClusterStopsWhenClaimed(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		wiped, lost := wipeSeed(r)
		r.CutOff(wiped, true)
		began := r.Elapsed()
		if !startAndWatch(r, wiped) || r.Elapsed()-began > 3500*time.Millisecond {
			t.Fatalf("the seed has not founded a cluster within %s", r.Elapsed()-began)
		}
		r.Do("application", func(a *sim.Actor) error {
			return a.Exec(context.Background(), wiped,
				"CREATE KEYSPACE own WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
				"CREATE TABLE own.t (k int PRIMARY KEY)", "INSERT INTO own.t (k) VALUES (7)")
		})

		r.CutOff(wiped, false)
		wantsClaimed(r, wiped)
		if startAndWatch(r, wiped) {
			t.Fatal("the second cluster serves clients after a restart")
		}
		wantsClaimed(r, wiped)
		if !strings.Contains(wiped.Log(), "creating a new cluster") || r.Nodes[0].State().Node(lost) == nil {
			t.Fatal("the test has not had two clusters")
		}

		r.Do("operator", func(*sim.Actor) error {
			advice, err := wiped.Recover(offline.Request{})
			for _, words := range []string{"founded a second cluster", "only copy", "replace_address_first_boot"} {
				if !strings.Contains(advice, words) {
					return fmt.Errorf("recover does not say %q: %s %w", words, advice, err)
				}
			}
			return nil
		})

		if err := r.Readdress([]*sim.Node{wiped}, []string{sim.NodeAddress(101)},
			[]string{sim.NodeAddress(101)}); err != nil {
			t.Fatal(err)
		}
		if !startAndWatch(r, wiped) {
			t.Fatalf("the node cannot be kept at another address:\n%s", sim.Tail(wiped.Log()))
		}
		r.Want(wiped, helenus.One, "SELECT k FROM own.t", "7")
	})
}

// A cluster that has another name, or cannot prove the node's secret, cannot stop it.
func TestUnrelatedClusterClaimsNothing(t *testing.T) {
	withSecret := map[string]string{"cluster_secret": clusterSecret}
	for name, tt := range map[string]struct {
		cluster map[string]string
		node    []string
	}{
		"another name":     {nil, []string{"cluster_name", "other"}},
		"no secret":        {nil, []string{"cluster_secret", clusterSecret}},
		"a wrong secret":   {withSecret, []string{"cluster_secret", otherSecret}},
		"accepts no peers": {nil, []string{"authenticator", "PasswordAuthenticator"}},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 2, Settings: tt.cluster}, func(r *harness.Cluster) {
				n, _ := wipeSeed(r, tt.node...)
				if !startAndWatch(r, n) || r.RunUntil(30*time.Second, n.Exited) {
					t.Fatalf("the node does not serve:\n%s", sim.Tail(n.Log()))
				}
			})
		})
	}
}

// A cluster that was open before it got passwords keeps its members, and tells a removed one, but admits no new node.
func TestOpenClusterWithPasswordsAdmitsNoNode(t *testing.T) {
	harness.RunSecured(t, func(r *harness.SecuredCluster) {
		stranger := r.BlankNode()
		r.SetSetting(stranger, "authorizer", "AllowAllAuthorizer")
		r.SetSetting(stranger, "authenticator", "AllowAllAuthenticator")
		if startAndWatch(r.Cluster, stranger) || len(r.Nodes[0].State().Nodes) != len(r.Nodes) {
			t.Fatal("a node without a secret has joined")
		}
		r.WantAdvice(stranger.Log(), "admits no node without a secret")
		r.AdminContains(r.Nodes[0], "/status", "", "CRITICAL: the cluster is not secured")
		r.AdminContains(r.Nodes[0], "/doctor", "", "without a login", "close-the-storage-port")

		gone := r.Nodes[2]
		id := gone.HostID()
		r.Do("operator", func(*sim.Actor) error { return gone.Stop() })
		r.RunFor(harness.ConvictionTime)
		r.Operate(r.Nodes[0], "/assassinate", fmt.Sprintf(`{"addresses": [%q]}`, gone.Options.Address))
		if !r.RunUntil(2*time.Minute, func() bool { return r.Nodes[0].State().Node(id) == nil }) {
			t.Fatal("the node was not removed")
		}
		r.Forget(gone)
		r.Do("operator", func(*sim.Actor) error { return gone.Start() })
		if !r.RunUntil(time.Minute, func() bool { return gone.State().Node(id) == nil }) {
			t.Error("the removed node does not learn of its removal")
		}
	})
}

// Rolling restarts give an open cluster a secret, and replace that, without a failed request.
func TestClusterSecretIsAddedAndChanged(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		for step, settings := range [][]string{
			{"cluster_secret", otherSecret, "server_encryption_options", "{optional: true}"},
			{"cluster_secret", otherSecret},
			{"cluster_secret", otherSecret + "\n" + clusterSecret},
			{"cluster_secret", clusterSecret + "\n" + otherSecret},
			{"cluster_secret", clusterSecret},
		} {
			for _, n := range r.Nodes {
				n.Options.Settings = sim.WithSettings(nil, settings...)
				clear(r.Conns)
				(&harness.SecuredCluster{Cluster: r}).RestartWithOptions(n)
				for _, through := range r.Nodes {
					r.Want(through, helenus.All, "SELECT count(*) FROM ks.r", "0")
				}
				if t.Failed() {
					t.Fatalf("step %d, after the restart of %s", step, n.Name())
				}
			}
		}
		if status := r.Operate(r.Nodes[0], "/status", ""); strings.Contains(status, "not secured") {
			t.Error(status)
		}
	})
}
