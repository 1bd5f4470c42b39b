package operations

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestUnreachableSeeds checks that a new node without a reachable seed neither serves clients nor founds a cluster,
// while an existing member starts alone and serves its own data.
func TestUnreachableSeeds(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			key := r.KeysOf(1, r.Nodes...)[0]
			r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7)", key))
			r.StopAndWait(r.Nodes...)
			lonely, err := r.NewNode(sim.Options{Name: "lonely", Address: sim.NodeAddress(7),
				Seeds: []string{sim.NodeAddress(0), sim.NodeAddress(1), sim.NodeAddress(2)}, Datacenter: "dc1",
				Rack: "rack1"})
			if err != nil {
				t.Fatal(err)
			}
			r.Restart(lonely)
			r.RunFor(5 * time.Minute)
			r.Do("client", func(a *sim.Actor) error {
				ctx, cancel := context.WithTimeout(context.Background(), sim.DialTimeout)
				defer cancel()
				if c, err := a.Connect(ctx, lonely); err == nil {
					return fmt.Errorf("a node that is not a member serves clients: %w", c.Close())
				}
				return nil
			})
			if s := lonely.State(); s != nil && s.Founded() {
				r.Errorf("a node without a reachable seed is in a cluster")
			}
			r.RestartAndWait(r.Nodes[1])
			r.Want(r.Nodes[1], helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "7")
			if _, err := r.Query(r.Nodes[1], helenus.Quorum,
				"SELECT v FROM ks.r WHERE k = '"+key+"'"); !harness.IsUnavailable(err, helenus.Quorum, 2, 1) {
				r.Errorf("at QUORUM, alone: %v", err)
			}
			r.Must(r.Nodes[1], helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 8)", key))
			r.RestartAndWait(r.Nodes[0], r.Nodes[2])
			r.Want(r.Nodes[0], helenus.All, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "8")
		})
	}
}

// TestWithoutVoters kills all metadata voters. A non-voting member must keep serving its data, also after a restart,
// and reject schema changes. Schema changes work again when the voters return, or after ctl metadata recover, in which
// case the old voters follow the recovered node.
func TestWithoutVoters(t *testing.T) {
	for _, recovered := range []bool{false, true} {
		for _, seed := range testenv.SeedList(1) {
			harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
				withoutVoters(r, recovered)
			})
		}
	}
}

func withoutVoters(r *harness.Cluster, recovered bool) {
	const table = "CREATE TABLE ks.n (k int PRIMARY KEY)"
	other, voters := r.Electorate()
	replicas := []*sim.Node{other} // one in each rack
	for _, n := range voters {
		if n.Options.Rack != other.Options.Rack {
			replicas = append(replicas, n)
		}
	}
	key := r.KeysOf(1, replicas...)[0]
	read := "SELECT v FROM ks.r WHERE k = '" + key + "'"
	r.Must(other, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('"+key+"', 7)")
	r.KillAndWait(voters...)
	for _, value := range []int{7, 8} {
		r.Want(other, helenus.One, read, fmt.Sprint(value))
		r.Must(other, helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %d)", key, value+1))
		if _, err := r.Query(other, helenus.One, table); err == nil ||
			!strings.Contains(err.Error(), "2 of 3 voters must agree") {
			r.Errorf("a change without voters: %v", err)
		}
		r.Kill(other)
		r.RestartAndWait(other)
	}
	if recovered {
		r.Operate(other, "/metadata/recover", "{}")
		r.Must(other, helenus.One, table)
	}
	r.RestartAndWait(voters...)
	if !recovered {
		r.Must(other, helenus.One, table)
	}
	sameSchema(r, 10*time.Second)
	r.Want(replicas[1], helenus.All, read, "9")
	r.Must(voters[0], helenus.Quorum, "INSERT INTO ks.n (k) VALUES (1)")
}

// TestEventsOfARestart checks that a registered client gets exactly one DOWN and one UP event when a node is killed,
// stopped or loses power, and one event per schema change.
func TestEventsOfARestart(t *testing.T) {
	for _, seed := range testenv.SeedList(3) {
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			var listeners []*client.Conn
			r.RunFor(5 * time.Second) // until all nodes see each other as serving
			for _, n := range r.Nodes[:2] {
				listeners = append(listeners, listen(r, n))
			}
			third := r.Nodes[2]
			wants := func(when string, want ...string) {
				for i, c := range listeners {
					if got := drainEvents(c); !slices.Equal(got, want) && !t.Failed() {
						r.Errorf("%s: %s sent the events %q, want %q", when, r.Nodes[i].Name(), got, want)
					}
				}
			}
			down, up := "DOWN "+third.Address(), "UP "+third.Address()
			for _, ending := range []struct {
				name string
				do   func()
			}{{"killed", func() { r.Kill(third) }}, {"without power", func() { r.CutPower(third) }},
				{"stopped", func() { r.StopAndWait(third) }}} {
				ending.do()
				r.RunFor(2 * harness.ConvictionTime)
				wants(ending.name, down)
				r.RestartAndWait(third)
				r.RunFor(harness.ConvictionTime)
				wants(ending.name+" and started", up)
			}
			for _, change := range []string{"CREATE TABLE ks.e (k int PRIMARY KEY)", "ALTER TABLE ks.e ADD v int",
				"DROP TABLE ks.e"} {
				r.Define(change) // one at a time: changes that a node learns together are coalesced
			}
			r.RunFor(10 * time.Second)
			wants("changes", "CREATED TABLE ks e", "UPDATED TABLE ks e", "DROPPED TABLE ks e")
			fourth, err := r.NewNode(sim.Options{Name: "n4", Address: sim.NodeAddress(3),
				Seeds: []string{sim.NodeAddress(0), sim.NodeAddress(1), sim.NodeAddress(2)}, Datacenter: "dc1",
				Rack: "rack1"})
			if err != nil {
				t.Fatal(err)
			}
			r.RestartAndWait(fourth)
			r.RunFor(harness.ConvictionTime)
			wants("a new node", "NEW_NODE "+fourth.Address(), "UP "+fourth.Address())
		})
	}
}

// listen opens a connection that is registered for all events of a node.
func listen(r *harness.Cluster, n *sim.Node) (c *client.Conn) {
	r.Do("listener", func(a *sim.Actor) (err error) {
		if c, err = a.Connect(context.Background(), n); err != nil {
			return err
		}
		return c.Register(context.Background(), proto.EventStatus, proto.EventTopology, proto.EventSchema)
	})
	return c
}

// drainEvents returns the events received so far, as text.
func drainEvents(c *client.Conn) (out []string) {
	for {
		select {
		case e := <-c.Events():
			if e.Type == proto.EventSchema {
				out = append(out, fmt.Sprintf("%s %s %s %s", e.Schema.Change, e.Schema.Target, e.Schema.Keyspace,
					e.Schema.Name))
			} else {
				out = append(out, fmt.Sprintf("%s %s", e.Change, e.Node))
			}
		default:
			return out
		}
	}
}

// TestJoinThroughSeedThatHasLeft: the only seed of a new node still runs after its decommission, but its metadata no
// longer advances. With managed certificates, the node gets its key either before or after the seed's key is revoked,
// and also has the seeds that the join has recorded.
func TestJoinThroughSeedThatHasLeft(t *testing.T) {
	encrypted := sim.Layout{Nodes: 4, Settings: map[string]string{
		"server_encryption_options": "{internode_encryption: all, keystore: n1.pem, truststore: trusted.pem}"}}
	synctest.Test(t, func(t *testing.T) { encrypted.Files = keystores(t, 1) }) // valid at the simulation's time
	secured := sim.Layout{Nodes: 4, Managed: true, Secured: true}
	for name, c := range map[string]struct {
		layout              sim.Layout
		keyBefore, keyAfter bool
	}{
		"open":       {layout: sim.Layout{Nodes: 4}},
		"keystores":  {layout: encrypted},
		"key before": {layout: secured, keyBefore: true},
		"key after":  {layout: secured, keyAfter: true},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, c.layout, func(r *harness.Cluster) {
				left := r.Nodes[3]
				o := r.Nodes[0].Options
				fresh, err := r.NewNode(sim.Options{Name: "n5", Address: sim.NodeAddress(4),
					Seeds:    []string{left.Options.Address},
					Settings: o.Settings, Files: o.Files, Datacenter: o.Datacenter, Rack: o.Rack})
				if err != nil {
					t.Fatal(err)
				}
				if c.keyBefore {
					r.MustJoin(fresh, r.JoinToken(left, 1))
				}
				r.RunJob(left, "/decommission", "{}", "")
				r.Nodes = r.Nodes[:3]
				r.AwaitStable(time.Minute)
				r.RunFor(harness.ConvictionTime)
				if c.keyAfter {
					r.MustJoin(fresh, r.JoinToken(r.Nodes[0], 1))
				}
				r.Restart(fresh)
				r.Nodes = append(r.Nodes, fresh)
				r.AwaitStable(2 * time.Minute)
			})
		})
	}
}
