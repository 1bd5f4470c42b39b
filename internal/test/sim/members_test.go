package sim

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
	"helenus/internal/test/testenv"
)

// TestUnreachableSeeds checks that a new node without a reachable seed neither serves clients nor founds a cluster,
// while an existing member starts alone and serves its own data.
func TestUnreachableSeeds(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
			key := r.keysOf(1, r.nodes...)[0]
			r.must(r.nodes[0], helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7)", key))
			r.stop(r.nodes...)
			lonely, err := r.NewNode(Options{Name: "lonely", Address: address(7),
				Seeds: []string{address(0), address(1), address(2)}, Datacenter: "dc1", Rack: "rack1"})
			if err != nil {
				t.Fatal(err)
			}
			r.Restart(lonely)
			r.RunFor(5 * time.Minute)
			r.do("client", func(a *Actor) error {
				ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
				defer cancel()
				if c, err := a.Connect(ctx, lonely); err == nil {
					return fmt.Errorf("a node that is not a member serves clients: %w", c.Close())
				}
				return nil
			})
			if s := lonely.State(); s != nil && s.Founded() {
				r.Errorf("a node without a reachable seed is in a cluster")
			}
			r.restart(r.nodes[1])
			r.wants(r.nodes[1], helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "7")
			if _, err := r.query(r.nodes[1], helenus.Quorum,
				"SELECT v FROM ks.r WHERE k = '"+key+"'"); !unavailable(err, helenus.Quorum, 2, 1) {
				r.Errorf("at QUORUM, alone: %v", err)
			}
			r.must(r.nodes[1], helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 8)", key))
			r.restart(r.nodes[0], r.nodes[2])
			r.wants(r.nodes[0], helenus.All, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "8")
		})
	}
}

// TestWithoutVoters kills all metadata voters. A non-voting member must keep serving its data, also after a restart,
// and reject schema changes. Schema changes work again when the voters return, or after ctl metadata recover, in which
// case the old voters follow the recovered node.
func TestWithoutVoters(t *testing.T) {
	for _, recovered := range []bool{false, true} {
		for _, seed := range testenv.SeedList(1) {
			inCluster(t, seed, Layout{Nodes: 4, Racks: 3}, func(r *testCluster) { r.withoutVoters(recovered) })
		}
	}
}

func (r *testCluster) withoutVoters(recovered bool) {
	const table = "CREATE TABLE ks.n (k int PRIMARY KEY)"
	other, voters := r.electorate()
	replicas := []*Node{other} // one in each rack
	for _, n := range voters {
		if n.options.Rack != other.options.Rack {
			replicas = append(replicas, n)
		}
	}
	key := r.keysOf(1, replicas...)[0]
	read := "SELECT v FROM ks.r WHERE k = '" + key + "'"
	r.must(other, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('"+key+"', 7)")
	r.die(voters...)
	for _, value := range []int{7, 8} {
		r.wants(other, helenus.One, read, fmt.Sprint(value))
		r.must(other, helenus.One, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %d)", key, value+1))
		if _, err := r.query(other, helenus.One, table); err == nil ||
			!strings.Contains(err.Error(), "2 of 3 voters must agree") {
			r.Errorf("a change without voters: %v", err)
		}
		r.kill(other)
		r.restart(other)
	}
	if recovered {
		r.operate(other, "/metadata/recover", "{}")
		r.must(other, helenus.One, table)
	}
	r.restart(voters...)
	if !recovered {
		r.must(other, helenus.One, table)
	}
	r.sameSchema(10 * time.Second)
	r.wants(replicas[1], helenus.All, read, "9")
	r.must(voters[0], helenus.Quorum, "INSERT INTO ks.n (k) VALUES (1)")
}

// TestEventsOfARestart checks that a registered client gets exactly one DOWN and one UP event when a node is killed,
// stopped or loses power, and one event per schema change.
func TestEventsOfARestart(t *testing.T) {
	for _, seed := range testenv.SeedList(3) {
		inCluster(t, seed, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
			var listeners []*client.Conn
			r.RunFor(5 * time.Second) // until all nodes see each other as serving
			for _, n := range r.nodes[:2] {
				listeners = append(listeners, r.listen(n))
			}
			third := r.nodes[2]
			wants := func(when string, want ...string) {
				for i, c := range listeners {
					if got := drainEvents(c); !slices.Equal(got, want) && !t.Failed() {
						r.Errorf("%s: %s sent the events %q, want %q", when, r.nodes[i].name, got, want)
					}
				}
			}
			down, up := "DOWN "+third.Address(), "UP "+third.Address()
			for _, ending := range []struct {
				name string
				do   func()
			}{{"killed", func() { r.kill(third) }}, {"without power", func() { r.power(third) }},
				{"stopped", func() { r.stop(third) }}} {
				ending.do()
				r.RunFor(2 * convicted)
				wants(ending.name, down)
				r.restart(third)
				r.RunFor(convicted)
				wants(ending.name+" and started", up)
			}
			for _, change := range []string{"CREATE TABLE ks.e (k int PRIMARY KEY)", "ALTER TABLE ks.e ADD v int",
				"DROP TABLE ks.e"} {
				r.define(change) // one at a time: changes that a node learns together are coalesced
			}
			r.RunFor(10 * time.Second)
			wants("changes", "CREATED TABLE ks e", "UPDATED TABLE ks e", "DROPPED TABLE ks e")
			fourth, err := r.NewNode(Options{Name: "n4", Address: address(3),
				Seeds: []string{address(0), address(1), address(2)}, Datacenter: "dc1", Rack: "rack1"})
			if err != nil {
				t.Fatal(err)
			}
			r.restart(fourth)
			r.RunFor(convicted)
			wants("a new node", "NEW_NODE "+fourth.Address(), "UP "+fourth.Address())
		})
	}
}

// listen opens a connection that is registered for all events of a node.
func (r *testCluster) listen(n *Node) (c *client.Conn) {
	r.do("listener", func(a *Actor) (err error) {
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
	encrypted := Layout{Nodes: 4, Settings: map[string]string{
		"server_encryption_options": "{internode_encryption: all, keystore: n1.pem, truststore: trusted.pem}"}}
	synctest.Test(t, func(t *testing.T) { encrypted.Files = keystores(t, 1) }) // valid at the simulation's time
	secured := Layout{Nodes: 4, Managed: true, Secured: true}
	for name, c := range map[string]struct {
		layout              Layout
		keyBefore, keyAfter bool
	}{
		"open":       {layout: Layout{Nodes: 4}},
		"keystores":  {layout: encrypted},
		"key before": {layout: secured, keyBefore: true},
		"key after":  {layout: secured, keyAfter: true},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, c.layout, func(r *testCluster) {
				left := r.nodes[3]
				o := r.nodes[0].options
				fresh, err := r.NewNode(Options{Name: "n5", Address: address(4), Seeds: []string{left.options.Address},
					Settings: o.Settings, Files: o.Files, Datacenter: o.Datacenter, Rack: o.Rack})
				if err != nil {
					t.Fatal(err)
				}
				if c.keyBefore {
					r.mustJoin(fresh, r.joinToken(left, 1))
				}
				r.runJob(left, "/decommission", "{}", "")
				r.nodes = r.nodes[:3]
				r.awaitStable(time.Minute)
				r.RunFor(convicted)
				if c.keyAfter {
					r.mustJoin(fresh, r.joinToken(r.nodes[0], 1))
				}
				r.Restart(fresh)
				r.nodes = append(r.nodes, fresh)
				r.awaitStable(2 * time.Minute)
			})
		})
	}
}
