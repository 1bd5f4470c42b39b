package replication

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// traced runs a statement with tracing, and returns the WHERE clause that selects its trace.
func traced(r *harness.Cluster, n *sim.Node, level helenus.Consistency, text string) (where string) {
	r.Do("client", func(a *sim.Actor) error {
		ctx := context.Background()
		c, err := a.Connect(ctx, n)
		if err != nil {
			return err
		}
		defer c.Close()
		req := c.QueryRequest(text)
		req.Flags, req.Params.Consistency = req.Flags|proto.FlagTracing, level
		res, err := c.Do(ctx, req)
		if err != nil {
			return err
		}
		if !res.HasTracing {
			return errors.New("no session")
		}
		where = " WHERE session_id = " + helenus.HostID(res.Tracing).String()
		// A driver may look only once.
		if res, err = c.Query(ctx, "SELECT duration FROM system_traces.sessions"+where); err == nil &&
			res.Rows.Count != 1 {
			err = errors.New("the trace was not stored before the response")
		}
		return err
	})
	return where
}

// wantsEvents checks that each pattern matches the source and activity of some event of a trace.
func wantsEvents(r *harness.Cluster, n *sim.Node, where string, patterns ...string) {
	r.T.Helper()
	got, err := r.Query(n, helenus.One, "SELECT source, activity, source_elapsed FROM system_traces.events"+where)
	for _, p := range patterns {
		if err != nil || !regexp.MustCompile(p).MatchString(got) {
			r.Errorf("%s has no event %q (error %v):\n%s", n.Name(), p, err, got)
		}
	}
}

func TestTraceShowsWorkOfReplicas(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		first, third := r.Nodes[0], r.Nodes[2]
		onEach := func(activity string) (out []string) {
			for i := range r.Nodes {
				out = append(out, fmt.Sprintf(`10.0.0.%d' '%s`, i+1, activity))
			}
			return out
		}
		traced(r, first, helenus.All, "CREATE TABLE ks.q (k int, c int, v int, PRIMARY KEY (k, c))")
		where := traced(r, first, helenus.One, "INSERT INTO ks.q (k, c, v) VALUES (1, 1, 1)")
		wantsEvents(r, third, where, onEach(`Appended \d+ bytes to the commit log`)...)
		wantsEvents(r, third, where, onEach(`Added the mutation to the memtable`)...)

		r.Operate(third, "/flush", `{}`)
		traced(r, first, helenus.All, "DELETE FROM ks.q WHERE k = 1 AND c = 2")
		const read = "SELECT * FROM ks.q WHERE k = 1"
		where = traced(r, first, helenus.All, read)
		wantsEvents(r, first, where, onEach(`Read 1 live rows and 1 tombstone cells`)...)
		wantsEvents(r, first, where, `10.0.0.2' 'Merged data from 1 memtables and 0 SSTables`,
			`10.0.0.3' 'Merged data from 1 memtables and 1 SSTables`)
		wantsEvents(r, first, traced(r, third, helenus.One, read), `Merged data from 1 memtables and \d SSTables`,
			`Read 1 live rows and 1 tombstone cells`)

		where = traced(r, first, helenus.Quorum, "UPDATE ks.q SET v = 2 WHERE k = 1 AND c = 1 IF v = 1")
		wantsEvents(r, first, where, onEach(`Promised the Paxos ballot`)...)
		wantsEvents(r, first, where, append(onEach(`Accepted the Paxos proposal`), "Committing the Paxos round")...)

		r.Operate(first, "/hints/settings", `{"paused": true}`)
		r.Kill(third)
		r.RunFor(time.Minute)
		where = traced(r, first, helenus.Quorum, "INSERT INTO ks.q (k, c, v) VALUES (1, 3, 3)")
		wantsEvents(r, first, where, "Replica 10.0.0.3 is down", "Stored a hint for 10.0.0.3")
		r.RestartAndWait(third)
		r.RunFor(time.Minute)
		wantsEvents(r, first, traced(r, first, helenus.All, read), "Digest mismatch",
			"Sending read repair mutation to 10.0.0.3", `10.0.0.3' 'Added the mutation to the memtable`)
	})
}

// A trace can be read through every node at every level, while its coordinator is down, and after all nodes have
// restarted, until it expires.
func TestTraceIsStored(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 1}, func(r *harness.Cluster) {
		where := traced(r, r.Nodes[0], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
		readable := func(when string, nodes []*sim.Node) {
			for _, n := range nodes {
				for _, level := range []helenus.Consistency{helenus.LocalOne, helenus.Three, helenus.All, helenus.Any,
					helenus.Serial} {
					got, err := r.Query(n, level, "SELECT coordinator, ttl(duration) FROM system_traces.sessions"+where)
					if err != nil || !regexp.MustCompile(`10.0.0.1' 8[56]\d\d\d\b`).MatchString(got) {
						r.Errorf("%s, %s at %s: %q, %v", when, n.Name(), level, got, err)
					}
				}
				wantsEvents(r, n, where, "Request received")
			}
		}
		readable("at first", r.Nodes)
		r.RunFor(time.Minute)
		r.Kill(r.Nodes[0])
		r.RunFor(time.Minute)
		readable("without the coordinator", r.Nodes[1:])
		for _, n := range r.Nodes[1:] {
			r.Kill(n)
		}
		r.RestartAndWait(r.Nodes...)
		r.RunFor(time.Minute)
		readable("after a restart", r.Nodes)
	})
}

// The two replicas of a trace may be in any datacenter. It stays readable at the levels of a datacenter, and it moves
// and is repaired like other data.
func TestTraceInTwoDatacenters(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 1}, func(r *harness.Cluster) {
		const traces = 12
		for i := range traces {
			n := r.Nodes[i%len(r.Nodes)]
			where := traced(r, n, helenus.EachQuorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
			for _, level := range []helenus.Consistency{helenus.LocalOne, helenus.LocalQuorum, helenus.EachQuorum,
				helenus.LocalSerial} {
				r.Want(n, level, "SELECT command FROM system_traces.sessions"+where, "'QUERY'")
			}
		}
		r.RunFor(time.Minute)
		for range 4 {
			r.RunJob(r.Nodes[len(r.Nodes)-1], "/decommission", "{}", "")
			r.StopRemoved(r.Nodes[len(r.Nodes)-1])
			r.AwaitStable(time.Minute)
		}
		for _, n := range r.Nodes { // Each of the last two nodes is now a replica of everything.
			r.Want(n, helenus.One, "SELECT count(*) FROM system_traces.sessions", fmt.Sprint(traces))
		}
		r.RunJob(r.Nodes[0], "/repair", `{"keyspace": "system_traces"}`, "")
		r.Must(r.Nodes[0], helenus.All, "TRUNCATE system_traces.sessions")
		r.Want(r.Nodes[1], helenus.All, "SELECT count(*) FROM system_traces.sessions", "0")
	})
}
