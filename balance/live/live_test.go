package live

import (
	"context"
	"testing"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// TestLoadsExcludeEverywhereStrategy checks that such keyspaces are subtracted from the loads, and that an outdated
// load does not go negative.
func TestLoadsExcludeEverywhereStrategy(t *testing.T) {
	member := func(address, token string, load int64) report.Member {
		return report.Member{Address: address, Datacenter: "dc", Rack: "r", Liveness: report.Up,
			Movement: report.Normal, Tokens: []string{token}, LoadBytes: &load}
	}
	table := func(keyspace string, bytes float64) report.MetricValue {
		return report.MetricValue{Labels: map[string]string{"keyspace": keyspace}, Number: bytes}
	}
	node := operation.Handlers{
		operation.Ring.By(func(context.Context, report.KeyspaceRequest) (report.Ring, error) {
			return report.Ring{Members: []report.Member{member("a", "1", 1000), member("b", "2", 1200),
				member("c", "3", 10)}}, nil
		}),
		operation.DescribeCluster.By(func(context.Context, report.Empty) (report.Cluster, error) {
			return report.Cluster{Partitioner: "Murmur3Partitioner", Keyspaces: []report.Keyspace{
				{Name: "all", Class: "org.apache.cassandra.locator.EverywhereStrategy"},
				{Name: "shop", Class: "SimpleStrategy", Options: map[string]string{"replication_factor": "1"}},
			}}, nil
		}),
		operation.Metrics.By(func(context.Context, report.Empty) (report.Metrics, error) {
			return report.Metrics{Metrics: []report.Metric{{Name: "table_load",
				Values: []report.MetricValue{table("all", 500), table("all", 400), table("shop", 100)}}}}, nil
		}),
	}
	r, err := Ring(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []int64{100, 300, 0} {
		if got := r.Nodes[i].Load.Int64(); got != want {
			t.Errorf("node %s has a load of %d, want %d", r.Nodes[i].ID, got, want)
		}
	}
}
