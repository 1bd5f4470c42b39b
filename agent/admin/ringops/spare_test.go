package ringops

import (
	"fmt"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/ring"
)

// TestTooFewReplicasForConsistencyLevel: three replicas in dc1, two in dc2; nodes are named by their first byte.
func TestTooFewReplicasForConsistencyLevel(t *testing.T) {
	var replicas []*ring.Node
	for i, dc := range []helenus.Datacenter{"dc1", "dc1", "dc1", "dc2", "dc2"} {
		replicas = append(replicas, &ring.Node{HostID: helenus.HostID{byte(i + 1)}, Datacenter: dc})
	}
	strategy, err := ring.NewStrategy(ring.NetworkName, map[string]string{"dc1": "3", "dc2": "2"})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		level helenus.Consistency
		down  string
		want  string // empty: nothing lacks
	}{
		{helenus.LocalQuorum, "1", ""},
		{helenus.LocalQuorum, "12", "1 of 3 replicas in dc1 would be up, and LOCAL_QUORUM needs 2"},
		{helenus.LocalQuorum, "4", "1 of 2 replicas in dc2"},
		{helenus.EachQuorum, "5", "in dc2"},
		{helenus.Quorum, "45", ""},
		{helenus.Quorum, "145", "2 of 5 replicas would be up, and QUORUM needs 3"},
		{helenus.LocalOne, "45", "in dc2"},
		{helenus.One, "1234", ""},
		{helenus.Two, "1234", "needs 2"},
		{helenus.Three, "123", "needs 3"},
		{helenus.All, "3", "needs 5"},
		{helenus.Any, "12345", ""},
	} {
		got := checkAvailable(strategy, replicas, tt.level, func(n *ring.Node) bool {
			return !strings.Contains(tt.down, string('0'+rune(n.HostID[0])))
		})
		if !strings.Contains(fmt.Sprint(got), tt.want) || (tt.want == "") != (got == nil) {
			t.Errorf("%s without %s: %q, want %q", tt.level, tt.down, got, tt.want)
		}
	}
	// As for client requests, a level depends on the configured replication factor, even if there are fewer nodes.
	if strategy, err = ring.NewStrategy(ring.NetworkName, map[string]string{"dc1": "5"}); err != nil {
		t.Fatal(err)
	}
	got := checkAvailable(strategy, replicas[:3], helenus.Quorum, func(n *ring.Node) bool { return n.HostID[0] != 1 })
	if want := "2 of 3 replicas would be up, and QUORUM needs 3"; fmt.Sprint(got) != want {
		t.Errorf("three nodes for five replicas: %q, want %q", got, want)
	}
}
