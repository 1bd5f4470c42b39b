package campaign

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"helenus/stress/classic"
	"helenus/stress/gen"
)

// public are the command lines of Cassandra's and DataStax's documentation and of well-known
// articles, as their readers type them in a shell.
const public = `
cassandra-stress user profile=./example.yaml duration=1m "ops(insert=1,latest_event=1,events=1)" truncate=once
cassandra-stress user profile=./example.yaml,./example2.yaml duration=1m "ops(ex1.insert=1,ex1.latest_event=1,ex2.insert=2)" truncate=once
cassandra-stress user profile=./stress-example.yaml "ops(insert=1,latest_event=1,events=1)" -graph file=graph.html title="Awesome graph"
cassandra-stress user profile=./stress-example.yaml duration=1m "ops(insert=1,latest_event=1,events=1)" -graph file=graph.html title="Awesome graph" revision="Second run"
cassandra-stress write n=1000000
cassandra-stress read n=200000
cassandra-stress read duration=3m
cassandra-stress read n=200000 no-warmup
cassandra-stress write n=1 cl=one -mode native cql3 -log file=create_schema.log
cassandra-stress write n=1000000 cl=one -mode native cql3 -schema keyspace="keyspace1" -log file=load_1M_rows.log
cassandra-stress write n=500000 no-warmup -node existing -schema "replication(strategy=NetworkTopologyStrategy, existing=2)"
cassandra-stress mixed ratio\(write=1,read=3\) n=100000 cl=ONE -pop dist=UNIFORM\(1..1000000\) -schema keyspace="keyspace1" -mode native cql3 -rate threads\>=16 threads\<=256 -log file=~/mixed_autorate_50r50w_1M.log
cassandra-stress user profile=tools/cqlstress-example.yaml n=1000000 ops\(insert=3,latest_event=1\) no-warmup cl=QUORUM
cassandra-stress write n=1000000 -rate threads=50
cassandra-stress read n=1000000 -rate threads=50 -node 10.0.1.1,10.0.1.2,10.0.1.3
cassandra-stress mixed ratio\(write=1,read=1\) n=1000000 -rate threads=64 -node 10.0.1.1
cassandra-stress mixed ratio\(write=1,read=9\) n=1000000 cl=QUORUM -pop dist=UNIFORM\(1..1000000\) -mode native cql3 -rate threads=50 -log file=~/mixed_autorate_r9w1_1M.log -graph file=test2.html title=test revision=test2 -schema "replication(strategy=NetworkTopologyStrategy, factor=2)"
cassandra-stress write no-warmup n=175000000 cl=ALL -rate threads=500 -schema 'replication(factor=2) keyspace=keyspace' -col 'size=FIXED(4000) n=FIXED(1)' -mode cql3 native connectionsPerHost=66 -pop 'seq=1..175000000' -node node2 -errors ignore
cassandra-stress counter_write n=100000 no-warmup -rate threads=64
cassandra-stress counter_read n=100000 -rate threads=64
cassandra-stress write -schema "replication(strategy=NetworkTopologyStrategy,datacenter1=3)"
`

// TestPublishedCommandLines runs published command lines unchanged, except for the node and the length.
func TestPublishedCommandLines(t *testing.T) {
	lines := map[string][]string{}
	for line := range strings.Lines(strings.TrimSpace(public)) {
		out, err := exec.Command("sh", "-c", strings.Replace(line, "cassandra-stress", `printf '%s\n'`, 1)).Output()
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		lines[line] = strings.Split(strings.TrimSpace(string(out)), "\n")
	}
	withNode(t, func(b *bench) {
		text := `specname: ex1
keyspace: example
keyspace_definition: "CREATE KEYSPACE example WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
table: visits
table_definition: CREATE TABLE visits (visitor text, at timeuuid, page text, PRIMARY KEY (visitor, at))
columnspec: [{name: at, cluster: uniform(20..50)}]
insert: {select: fixed(1)/50, batchtype: UNLOGGED}
queries:
  events: {cql: SELECT * FROM visits WHERE visitor = ?, fields: samerow}
  latest_event: {cql: SELECT * FROM visits WHERE visitor = ? LIMIT 1, fields: samerow}
`
		for _, name := range []string{"./example.yaml", "./stress-example.yaml", "tools/cqlstress-example.yaml"} {
			b.files[name] = bytes.NewBufferString(text)
		}
		b.files["./example2.yaml"] = bytes.NewBufferString(strings.Replace(text, "ex1", "ex2", 1))
		for line := range strings.Lines(strings.TrimSpace(public)) { // in this order: reads need writes
			s, err := classic.Parse(lines[line])
			if err != nil {
				t.Errorf("parsing %q: %v", line, err)
				continue
			}
			s.Partitions = 200
			s.Duration = 0
			s.Nodes.File = "nodes"
			if s.Population.Dist.IsZero() {
				s.Population.High = min(s.Population.High, 200)
			} else {
				s.Population.Dist = gen.MustSpec("uniform(1..200)") // the others were not written here
			}
			b.out.Reset()
			b.err.Reset()
			if err := Run(b.t.Context(), s, b.env); err != nil || !strings.HasSuffix(b.out.String(), "\nEND\n") {
				t.Errorf("running %q = %v, want success and output that ends with END:\n%s%s",
					line, err, b.out.String(), b.err.String())
			}
		}
	})
}
