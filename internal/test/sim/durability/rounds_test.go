package durability

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests are about the size of system.paxos, and what it costs repairs.

const (
	claimCount = 200
	claimBytes = 1 << 10
)

// inClaimsCluster runs a test on three nodes with the table ks.claims, whose rows expire after an hour.
func inClaimsCluster(t *testing.T, test func(r *harness.Cluster)) {
	layout := sim.Layout{Nodes: 3}
	layout.Thresholds.Store.ShardBytes = shardBytes
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.SetInstantReads(true)
		r.Define("CREATE TABLE ks.claims (k bigint PRIMARY KEY, v blob) WITH default_time_to_live = 3600")
		test(r)
	})
}

// claim inserts claimCount rows by lightweight transactions, and flushes them.
func claim(r *harness.Cluster, first int) {
	random := rand.NewChaCha8([32]byte{byte(r.Rand().Uint32())})
	var writes []steadyWrite
	for keys := range slices.Chunk(keyRange(first, claimCount), 20) {
		w := steadyWrite{statement: "INSERT INTO ks.claims (k, v) VALUES (?, ?) IF NOT EXISTS", separate: true}
		for _, k := range keys {
			value := make([]byte, claimBytes)
			_, _ = random.Read(value) // it cannot fail
			w.rows = append(w.rows, []proto.Value{keyValues(k)[0], client.Bytes(value)})
		}
		writes = append(writes, w)
	}

	writeAll(r, writes)
	r.RunFor(15 * time.Second) // a repair leaves out the rounds that may still have a coordinator
	r.FlushAll()
}

// passHours advances the clocks to some hours ahead. The nodes sample their SSTables and reclaim garbage twice in the
// last hour, as they would without the jumps.
func passHours(r *harness.Cluster, total int) {
	for _, left := range []time.Duration{30 * time.Minute, 0} {
		r.JumpTo(time.Duration(total)*time.Hour - left)
		r.RunFor(time.Minute)
	}
}

func wantRoundsOnDisk(r *harness.Cluster, when string, want bool) {
	for _, n := range r.Nodes {
		if bytes := filesOf(n, paxosTable).bytes; (bytes > 0) != want {
			r.Errorf("%s, system.paxos has %d bytes on %s", when, bytes, n.Name())
		}
	}
}

func TestRepairScansOnlyRecentRounds(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.MustCtl(n, "repair pause")
		scanned := func() int {
			count, err := n.Metrics().Number("repair_paxos_partitions")
			if err != nil {
				r.Errorf("%v", err)
			}
			return int(count)
		}

		for age := range 4 {
			claim(r, age*claimCount)
			before, files := scanned(), filesOf(n, paxosTable)
			r.MustCtl(n, "repair ks")
			r.RunFor(15 * time.Second)
			if got := scanned() - before; got != claimCount {
				r.Errorf("repair %d of several tables has scanned %d rounds, want %d", age+1, got, claimCount)
			}

			r.FlushAll()
			isNew := func(name string) bool { return !slices.Contains(files.dataFiles, name) }
			if slices.ContainsFunc(filesOf(n, paxosTable).dataFiles, isNew) {
				r.Errorf("repair %d has written to system.paxos", age+1)
			}

			passHours(r, age+1)
			wantRoundsOnDisk(r, "an hour after a repair", false)
		}
	})
}

func TestRoundsOfRetiredTableLeaveTheDisk(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *harness.Cluster) {
		r.MustCtl(r.Nodes[0], "repair pause")
		for i, statement := range []string{"TRUNCATE ks.claims", "DROP TABLE ks.claims"} {
			claim(r, 0)
			passHours(r, 2*i+1)
			wantRoundsOnDisk(r, "without a repair", true)

			r.Define(statement)
			passHours(r, 2*i+2)
			wantRoundsOnDisk(r, "after "+statement, false)
		}
	})
}

func TestManyRoundsAdvanceRepair(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		passHours(r, 1)
		first := repairTime(n.State(), "r")

		claim(r, 0)
		passHours(r, 3)
		passHours(r, 4)
		passHours(r, 5)
		wantRoundsOnDisk(r, "four hours later", false)
		if first.Unix() == 0 || !repairTime(n.State(), "r").Equal(first) {
			r.Errorf("a table without rounds was repaired at %v, and then at %v", first, repairTime(n.State(), "r"))
		}
	})
}

func roundsFindings(r *harness.Cluster) []report.Finding {
	all := harness.Admin[report.Diagnosis](r, r.Nodes[0], "/doctor", "").Findings
	return slices.DeleteFunc(all, func(f report.Finding) bool { return f.Rule != "paxos-rounds" })
}

func TestDoctorReportsRoundsOfSingleReplica(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *harness.Cluster) {
		setFactor := func(factor int) {
			r.Define(fmt.Sprintf("ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}",
				factor))
			r.AwaitStable(5 * time.Minute)
		}

		r.MustCtl(r.Nodes[0], "repair pause")
		claim(r, 0)
		claim(r, claimCount)
		setFactor(1)
		passHours(r, 25)
		if got := roundsFindings(r); len(got) == 0 || !strings.Contains(got[0].Fix, "raise its replication factor") {
			r.Errorf("after a day: %+v", got)
		}

		setFactor(2)
		for _, n := range r.Nodes {
			r.MustCtl(n, "repair -pr ks claims")
		}
		r.RunFor(15 * time.Second)
		setFactor(1)
		r.FlushAll()
		passHours(r, 26)
		wantRoundsOnDisk(r, "after following the advice", false)
	})
}

func TestDoctorReportsRoundsWithoutRepair(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.MustCtl(n, "repair schedule ks.claims --off")
		claim(r, 0)
		passHours(r, 3)
		if got := roundsFindings(r); len(got) > 0 {
			r.Errorf("after three hours: %+v", got)
		}

		passHours(r, 25)
		const schedule = "repair schedule ks.claims --default"
		got := roundsFindings(r)
		if len(got) != 1 || !strings.Contains(got[0].Fix, "ctl repair --all ks claims") ||
			!strings.Contains(got[0].Fix, schedule) {
			r.Errorf("after a day: %+v", got)
		}

		for _, each := range r.Nodes { // as --all does
			r.MustCtl(each, "repair -pr ks claims")
		}
		r.MustCtl(n, schedule)
		r.RunFor(15 * time.Second)
		if got := roundsFindings(r); len(got) > 0 {
			r.Errorf("after following the advice: %+v", got)
		}
		passHours(r, 26)
		wantRoundsOnDisk(r, "after following the advice", false)
		r.Want(n, helenus.Serial, fmt.Sprintf("SELECT k FROM ks.claims WHERE k = %d", claimCount-1), "")
	})
}
