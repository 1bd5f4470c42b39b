package replication

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/platform"
	"helenus/agent/replica"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// The tests in this file read tables whose tombstones are past gc_grace_seconds, but must wait for a repair.

const tombstonesMax = 30

// fewTombstones returns a Layout whose reads fail above tombstonesMax, and whose responses end after a few tombstones.
func fewTombstones(responseBytes int) sim.Layout {
	return sim.Layout{Nodes: 3, Thresholds: platform.Thresholds{ResponseBytes: responseBytes},
		Settings: map[string]string{
			"tombstone_warn_threshold": "10", "tombstone_failure_threshold": fmt.Sprint(tombstonesMax),
			"hinted_handoff_enabled": "false",
		}}
}

// While one node is down for three days, no repair releases anything. Every six hours, the application deletes or lets
// expire more rows than a read may scan.
func TestReadsSurviveDeadReplica(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, fewTombstones(400), func(r *harness.Cluster) {
		const perRound, rounds = tombstonesMax + 10, 12
		first, dead := r.Nodes[0], r.Nodes[2]
		r.Define("CREATE TABLE ks.queue (k int, c int, v int, PRIMARY KEY (k, c)) WITH gc_grace_seconds = 3600",
			"CREATE INDEX ON ks.queue (v)",
			"CREATE TABLE ks.events (k int, c int, v int, PRIMARY KEY (k, c)) WITH gc_grace_seconds = 3600 AND "+
				"default_time_to_live = 3600 AND compaction = {'class': 'TimeWindowCompactionStrategy', "+
				"'compaction_window_unit': 'HOURS', 'compaction_window_size': 1}")
		where := func(first, end int) string {
			return " WHERE k = 0 AND c IN (" + harness.Numbers(first, end, ", ") + ")"
		}
		wantsHead := func(cl helenus.Consistency, head int, nodes ...*sim.Node) {
			want := fmt.Sprint(head)
			for _, n := range nodes {
				for _, table := range []string{"queue", "events"} {
					for _, rest := range []string{" WHERE k = 0 LIMIT 1", "", " WHERE k = 0 ORDER BY c DESC",
						" WHERE v = 1 ALLOW FILTERING"} {
						r.Want(n, cl, "SELECT c FROM ks."+table+rest, want)
					}
				}
				r.Want(n, cl, "SELECT c FROM ks.queue WHERE v = 1", want)
			}
		}
		r.Must(first, helenus.All, "UPDATE ks.queue SET v = 1"+where(0, 2*perRound)) // the dead node keeps these
		r.KillAndWait(dead)
		for round := range rounds {
			from, head := round*perRound, (round+1)*perRound
			r.Must(first, helenus.Quorum, "UPDATE ks.queue SET v = 1"+where(from, head+1),
				"DELETE FROM ks.queue"+where(from, head), "UPDATE ks.events SET v = 1"+where(from, head))
			if round == 0 {
				r.Must(first, helenus.Quorum, "DELETE FROM ks.queue"+where(head+1, 2*perRound))
			}
			_, err := r.Query(first, helenus.Quorum, "SELECT c FROM ks.queue WHERE k = 0 LIMIT 1")
			e, failed := errors.AsType[*helenus.Error](err)
			if !failed || len(e.Failures) == 0 || e.Failures[0].Reason != replica.ReasonTombstones {
				r.Errorf("round %d: a read of tombstones within gc_grace_seconds returned %v", round, err)
			}
			r.MustCtl(first, "flush ks")
			r.JumpTo(time.Duration(round+1) * 6 * time.Hour)
			r.Must(first, helenus.Quorum, "UPDATE ks.events SET v = 1"+where(head, head+1))
			wantsHead(helenus.Quorum, head, r.Nodes[:2]...)
		}

		const head = rounds * perRound
		wantsHead(helenus.One, head, first)
		r.Want(first, helenus.Serial, "SELECT c FROM ks.queue WHERE k = 0 LIMIT 1", fmt.Sprint(head))
		r.Do("reader", func(a *sim.Actor) error {
			res, err := r.Request(a, first, func(req *proto.Request) { req.Params.Consistency = helenus.Quorum },
				"SELECT c FROM ks.queue WHERE k = 0")
			if err == nil && len(res.Warnings) > 0 {
				err = fmt.Errorf("the read has the warnings %q", res.Warnings)
			}
			return err
		})
		wantsHead(helenus.One, head, first)
		r.WantAdvice(fmt.Sprint(harness.Admin[report.Diagnosis](r, first, "/doctor", "").Findings),
			"A recent read of ks.queue scanned", "are past gc_grace_seconds", "start, replace or remove 10.0.0.3")

		r.MustCtl(first, "repair pause")
		r.RestartAndWait(dead)
		r.KillAndWait(first) // so that every quorum includes the replica that has missed the deletes
		wantsHead(helenus.Quorum, head, r.Nodes[1:]...)
		r.Want(dead, helenus.One, "SELECT c FROM ks.queue WHERE k = 0", fmt.Sprint(head)) // by read repair
	})
}

// Each replica misses a third of random deletes of rows, cells, prefixes and ranges. Reads then page through more
// tombstones than the threshold allows, and must return what a model has.
func TestRandomReadsPastGrace(t *testing.T) {
	for _, seed := range testenv.SeedList(2) {
		random := rand.New(rand.NewPCG(seed, 92))
		harness.Run(t, seed, fewTombstones(1+random.IntN(200)), func(r *harness.Cluster) {
			const groups, perGroup = 60, 3
			repair := harness.Pick(random, "BLOCKING", "NONE")
			r.Define("CREATE TABLE ks.t (k int, c int, d int, v int, PRIMARY KEY (k, c, d)) WITH " +
				"gc_grace_seconds = 3600 AND read_repair = '" + repair + "'")
			r.MustCtl(r.Nodes[0], "repair pause")
			r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("UPDATE ks.t SET v = 1 WHERE k = 0 AND c IN (%s) AND d IN (%s)",
				harness.Numbers(0, groups, ", "), harness.Numbers(0, perGroup, ", ")))
			var deleted [groups * perGroup]bool
			for _, absent := range r.Nodes {
				r.StopAndWait(absent)
				n := r.Nodes[(slices.Index(r.Nodes, absent)+1)%3]
				for range 30 {
					c, d := random.IntN(groups-1), random.IntN(perGroup)
					from, to := c*perGroup+d, c*perGroup+d+1
					var text string
					switch random.IntN(5) {
					case 0:
						text = fmt.Sprintf("FROM ks.t WHERE k = 0 AND c = %d AND d = %d", c, d)
					case 1:
						text = fmt.Sprintf("v FROM ks.t WHERE k = 0 AND c = %d AND d = %d", c, d)
					case 2:
						text, to = fmt.Sprintf("FROM ks.t WHERE k = 0 AND c = %d AND d >= %d", c, d), (c+1)*perGroup
					default:
						end := c + 1 + random.IntN(2)
						text = fmt.Sprintf("FROM ks.t WHERE k = 0 AND c >= %d AND c < %d", c, end)
						from, to = c*perGroup, end*perGroup
					}
					r.Must(n, helenus.Quorum, "DELETE "+text)
					for i := from; i < to; i++ {
						deleted[i] = true
					}
				}
				r.RestartAndWait(absent)
			}
			r.JumpTo(3 * harness.Day)
			for i := range 30 {
				from, to := 0, groups
				if i%3 > 0 {
					from = random.IntN(groups)
					to = from + 1 + random.IntN(groups-from)
				}
				var want []string
				for j := from * perGroup; j < to*perGroup; j++ {
					if !deleted[j] {
						want = append(want, fmt.Sprint(j/perGroup, j%perGroup))
					}
				}
				text := fmt.Sprintf("SELECT c, d FROM ks.t WHERE c >= %d AND c < %d", from, to)
				switch random.IntN(4) {
				case 0:
					text += " AND k = 0 ORDER BY c DESC"
					slices.Reverse(want)
				case 1:
					text += " AND k = 0"
				case 2:
					text += " AND v = 1"
				}
				limit := 1 + random.IntN(groups)
				text += fmt.Sprintf(" LIMIT %d ALLOW FILTERING", limit)
				rows := strings.Join(want[:min(limit, len(want))], "\n")
				r.Want(harness.Pick(random, r.Nodes...), helenus.Quorum, text, rows)
			}
		})
	}
}
