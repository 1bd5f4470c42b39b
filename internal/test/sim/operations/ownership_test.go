package operations

import (
	"context"
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestGeneratedValues runs statements with uuid() and now() in every position on a cluster with more
// nodes than replicas. Each partition must be stored on its own replicas, whatever the statement.
func TestGeneratedValues(t *testing.T) {
	testenv.Slow(t)
	const times = 12
	for _, rf := range []int{3, 1} {
		t.Run(fmt.Sprint("RF ", rf), func(t *testing.T) {
			harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 6, Racks: 3}, func(r *harness.Cluster) {
				r.Define(fmt.Sprintf("CREATE KEYSPACE g WITH replication = {'class': 'SimpleStrategy', "+
					"'replication_factor': %d}", rf),
					"CREATE TABLE g.t (k uuid, c timeuuid, v uuid, l list<timeuuid>, PRIMARY KEY (k, c))",
					"CREATE TABLE g.n (k uuid PRIMARY KEY, n counter)")
				statements := []string{
					"INSERT INTO g.t (k, c, v) VALUES (uuid(), now(), uuid())",
					"INSERT INTO g.t (k, c, v) VALUES (uuid(), now(), uuid()) IF NOT EXISTS",
					"INSERT INTO g.t (k, c) VALUES (blob_as_uuid(timeuuid_as_blob(now())), now()) IF NOT EXISTS",
					"UPDATE g.t SET v = uuid() WHERE k = uuid() AND c = now() IF v != uuid()",
					"UPDATE g.t SET v = uuid(), l = l - [now()] WHERE k = uuid() AND c = now()",
					"BEGIN BATCH INSERT INTO g.t (k, c) VALUES (uuid(), now()) IF NOT EXISTS APPLY BATCH",
				}
				for i := range times {
					r.Must(r.Nodes[i%len(r.Nodes)], helenus.Quorum,
						append(statements, "UPDATE g.n SET n = n + 1 WHERE k = uuid()")...)
				}
				r.Do("batch", func(a *sim.Actor) error { return repeatInBatch(r, a, statements[0], times) })
				for _, cl := range []helenus.Consistency{helenus.Quorum, helenus.All} {
					r.Want(r.Nodes[0], cl, "SELECT count(*) FROM g.t", fmt.Sprint(times*(len(statements)+1)))
					r.Want(r.Nodes[1], cl, "SELECT sum(n) FROM g.n", fmt.Sprint(times))
				}
				if values, _ := r.Query(r.Nodes[0], helenus.Quorum,
					"SELECT uuid() FROM g.t LIMIT 2"); len(values) != 73 || values[:36] == values[37:] {
					r.Errorf("SELECT uuid() must yield a new value for each row, got %q", values)
				}
				r.VerifyOwnership("g")
			})
		})
	}
}

// repeatInBatch runs a logged batch that holds one prepared statement count times.
func repeatInBatch(r *harness.Cluster, a *sim.Actor, text string, count int) error {
	ctx := context.Background()
	c, err := r.Conn(ctx, a, r.Nodes[0])
	if err != nil {
		return err
	}
	p, err := c.Prepare(ctx, text, "")
	if err != nil {
		return err
	}
	req := &proto.Request{Header: proto.Header{Op: proto.OpBatch}}
	req.Params.Consistency = helenus.Quorum
	for range count {
		req.Batch = append(req.Batch, proto.BatchItem{ID: p.ID})
	}
	_, err = c.Do(ctx, req)
	return err
}

// TestVerifyReportsForeignPartitions: a node whose SSTables from before a join are put back has partitions that it no
// longer replicates. ctl verify reports them until ctl cleanup has run.
func TestVerifyReportsForeignPartitions(t *testing.T) {
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 1, Settings: map[string]string{"auto_cleanup": "false"}},
		func(r *harness.Cluster) {
			first := r.Nodes[0]
			r.InsertKeys("ks.r", 40)
			r.VerifyOwnership("ks")
			second := r.AddNode()
			r.RunFor(time.Minute)
			s, moved := first.State(), 0
			for i := range 40 {
				if s.Placement("ks").Replicates(second.HostID(), s.Partitioner.Token(fmt.Append(nil, "k", i))) {
					moved++
				}
			}
			r.AwaitJob(first, harness.Admin[report.Job](r, first, "/verify", `{"keyspace":"ks"}`),
				fmt.Sprintf("table ks.r has %d partitions outside this node's token ranges: ", moved))
			r.AwaitJob(first, harness.Admin[report.Job](r, first, "/cleanup", `{"keyspace":"ks"}`), "")
			r.VerifyOwnership("ks")
		})
}
