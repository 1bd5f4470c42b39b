package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testenv"
)

// TestGeneratedValues runs statements with uuid() and now() in every position on a cluster with more
// nodes than replicas. Each partition must be stored on its own replicas, whatever the statement.
func TestGeneratedValues(t *testing.T) {
	testenv.Slow(t)
	const times = 12
	for _, rf := range []int{3, 1} {
		t.Run(fmt.Sprint("RF ", rf), func(t *testing.T) {
			inCluster(t, testenv.SeedList(1)[0], Layout{Nodes: 6, Racks: 3}, func(r *testCluster) {
				r.define(fmt.Sprintf("CREATE KEYSPACE g WITH replication = {'class': 'SimpleStrategy', "+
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
					r.must(r.nodes[i%len(r.nodes)], helenus.Quorum,
						append(statements, "UPDATE g.n SET n = n + 1 WHERE k = uuid()")...)
				}
				r.do("batch", func(a *Actor) error { return r.repeatInBatch(a, statements[0], times) })
				for _, cl := range []helenus.Consistency{helenus.Quorum, helenus.All} {
					r.wants(r.nodes[0], cl, "SELECT count(*) FROM g.t", fmt.Sprint(times*(len(statements)+1)))
					r.wants(r.nodes[1], cl, "SELECT sum(n) FROM g.n", fmt.Sprint(times))
				}
				if values, _ := r.query(r.nodes[0], helenus.Quorum,
					"SELECT uuid() FROM g.t LIMIT 2"); len(values) != 73 || values[:36] == values[37:] {
					r.Errorf("SELECT uuid() must yield a new value for each row, got %q", values)
				}
				r.verifyOwnership("g")
			})
		})
	}
}

// repeatInBatch runs a logged batch that holds one prepared statement count times.
func (r *testCluster) repeatInBatch(a *Actor, text string, count int) error {
	ctx := context.Background()
	c, err := r.conn(ctx, a, r.nodes[0])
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

// verifyOwnership runs ctl verify on every node. It fails if a node stores a partition that it does not replicate.
func (r *testCluster) verifyOwnership(keyspace string) {
	for _, n := range r.nodes {
		r.awaitJob(n, admin[report.Job](r, n, "/verify", fmt.Sprintf(`{"keyspace":%q}`, keyspace)), "")
	}
}

// TestVerifyReportsForeignPartitions: a node whose SSTables from before a join are put back has partitions that it no
// longer replicates. ctl verify reports them until ctl cleanup has run.
func TestVerifyReportsForeignPartitions(t *testing.T) {
	inCluster(t, testenv.SeedList(1)[0], Layout{Nodes: 1, Settings: map[string]string{"auto_cleanup": "false"}},
		func(r *testCluster) {
			first := r.nodes[0]
			r.insertKeys("ks.r", 40)
			r.verifyOwnership("ks")
			second := r.add()
			r.RunFor(time.Minute)
			s, moved := first.State(), 0
			for i := range 40 {
				if s.Placement("ks").Replicates(second.HostID(), s.Partitioner.Token(fmt.Append(nil, "k", i))) {
					moved++
				}
			}
			r.awaitJob(first, admin[report.Job](r, first, "/verify", `{"keyspace":"ks"}`),
				fmt.Sprintf("table ks.r has %d partitions outside this node's token ranges: ", moved))
			r.awaitJob(first, admin[report.Job](r, first, "/cleanup", `{"keyspace":"ks"}`), "")
			r.verifyOwnership("ks")
		})
}
