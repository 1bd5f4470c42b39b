package operations

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/metrics"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// setFactor creates or alters a keyspace, and waits until its data has moved and has been cleaned up.
func setFactor(r *harness.Cluster, verb, keyspace string, factor int) {
	r.Define(fmt.Sprintf("%s KEYSPACE %s WITH replication = {'class': 'SimpleStrategy', 'replication_factor': %d}",
		verb, keyspace, factor))
	if !r.RunUntil(time.Minute, func() bool { return len(r.Nodes[0].State().Altered) == 0 }) {
		r.Errorf("the data of %s does not move", keyspace)
	}
	r.AwaitStable(time.Minute)
}

// claimKeys creates a table, and inserts rows with lightweight transactions.
func claimKeys(r *harness.Cluster, table string, count int) {
	r.Define("CREATE TABLE " + table + " (k int PRIMARY KEY)")
	for k := range count {
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO %s (k) VALUES (%d) IF NOT EXISTS", table, k))
	}
}

// requestsSent returns how many requests of a verb all nodes have sent.
func requestsSent(r *harness.Cluster, verb string) (sum int) {
	for _, n := range r.Nodes {
		for _, m := range n.Metrics().Metrics() {
			if m.Name != "messages_sent" {
				continue
			}
			m.Read(func(v metrics.Value) {
				if slices.Contains(v.Labels, verb) {
					sum += int(v.Number)
				}
			})
		}
	}
	return sum
}

func TestPaxosStateIsHandedOverOnce(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2}, func(r *harness.Cluster) {
		requestsFor := func(keyspace string, tables int) (rounds, marks int) {
			setFactor(r, "CREATE", keyspace, 1)
			for i := range tables {
				r.Define(fmt.Sprintf("CREATE TABLE %s.t%d (k int PRIMARY KEY)", keyspace, i))
			}
			rounds, marks = requestsSent(r, "PAXOS_RECORDS"), requestsSent(r, "PAXOS_MARK")
			setFactor(r, "ALTER", keyspace, 2)
			return requestsSent(r, "PAXOS_RECORDS") - rounds, requestsSent(r, "PAXOS_MARK") - marks
		}
		one, _ := requestsFor("one", 1)
		rounds, marks := requestsFor("many", 6)
		if rounds != one || marks != len(r.Nodes) {
			r.Errorf("6 tables took %d requests for rounds and %d for promises, want %d as for one table, and %d",
				rounds, marks, one, len(r.Nodes))
		}
	})
}

// Two tables have rounds for the same keys, and only one of them moves. A cleanup deletes the rounds of that table
// alone, and the same rounds can be handed back.
func TestCleanupDeletesPaxosState(t *testing.T) {
	const keys = 12
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		for _, keyspace := range []string{"stays", "moves"} {
			setFactor(r, "CREATE", keyspace, 3)
			claimKeys(r, keyspace+".t", keys)
		}
		wantsRounds := func(keyspace string, copies int) {
			id, got := r.Nodes[0].State().Schema.Find(keyspace, "t").ID, 0
			for _, n := range r.Nodes {
				got += r.Count(n, helenus.One,
					fmt.Sprintf("SELECT proposal FROM system.paxos WHERE cf_id = %s ALLOW FILTERING", id))
			}
			if got != copies*keys {
				r.Errorf("the nodes have %d rounds of %s.t, want %d for each of %d keys", got, keyspace, copies, keys)
			}
		}
		for _, factor := range []int{1, 3} {
			setFactor(r, "ALTER", "moves", factor)
			wantsRounds("moves", factor)
			wantsRounds("stays", 3)
		}
		r.WantKeys("moves.t", helenus.One, keys)
	})
}
