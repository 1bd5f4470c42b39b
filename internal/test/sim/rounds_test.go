package sim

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
	"helenus/internal/test/testenv"
)

// These tests are about the size of system.paxos, and what it costs repairs.

const (
	claimCount = 200
	claimBytes = 1 << 10
)

// inClaimsCluster runs a test on three nodes with the table ks.claims, whose rows expire after an hour.
func inClaimsCluster(t *testing.T, test func(r *testCluster)) {
	layout := Layout{Nodes: 3}
	layout.Thresholds.Store.ShardBytes = shardBytes
	inCluster(t, 1, layout, func(r *testCluster) {
		r.instantReads.Store(true)
		r.define("CREATE TABLE ks.claims (k bigint PRIMARY KEY, v blob) WITH default_time_to_live = 3600")
		test(r)
	})
}

// claim inserts claimCount rows by lightweight transactions, and flushes them.
func (r *testCluster) claim(first int) {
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

	r.writeAll(writes)
	r.RunFor(15 * time.Second) // a repair leaves out the rounds that may still have a coordinator
	r.flushAll()
}

// passHours advances the clocks to some hours ahead. The nodes sample their SSTables and reclaim garbage twice in the
// last hour, as they would without the jumps.
func (r *testCluster) passHours(total int) {
	for _, left := range []time.Duration{30 * time.Minute, 0} {
		r.jumpTo(time.Duration(total)*time.Hour - left)
		r.RunFor(time.Minute)
	}
}

func (r *testCluster) wantRoundsOnDisk(when string, want bool) {
	for _, n := range r.nodes {
		if bytes := filesOf(n, paxosTable).bytes; (bytes > 0) != want {
			r.Errorf("%s, system.paxos has %d bytes on %s", when, bytes, n.name)
		}
	}
}

func TestRepairScansOnlyRecentRounds(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *testCluster) {
		n := r.nodes[0]
		r.mustCtl(n, "repair pause")
		scanned := func() int {
			count, err := n.life.metrics.Number("repair_paxos_partitions")
			if err != nil {
				r.Errorf("%v", err)
			}
			return int(count)
		}

		for age := range 4 {
			r.claim(age * claimCount)
			before, files := scanned(), filesOf(n, paxosTable)
			r.mustCtl(n, "repair ks")
			r.RunFor(15 * time.Second)
			if got := scanned() - before; got != claimCount {
				r.Errorf("repair %d of several tables has scanned %d rounds, want %d", age+1, got, claimCount)
			}

			r.flushAll()
			isNew := func(name string) bool { return !slices.Contains(files.dataFiles, name) }
			if slices.ContainsFunc(filesOf(n, paxosTable).dataFiles, isNew) {
				r.Errorf("repair %d has written to system.paxos", age+1)
			}

			r.passHours(age + 1)
			r.wantRoundsOnDisk("an hour after a repair", false)
		}
	})
}

func TestRoundsOfRetiredTableLeaveTheDisk(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *testCluster) {
		r.mustCtl(r.nodes[0], "repair pause")
		for i, statement := range []string{"TRUNCATE ks.claims", "DROP TABLE ks.claims"} {
			r.claim(0)
			r.passHours(2*i + 1)
			r.wantRoundsOnDisk("without a repair", true)

			r.define(statement)
			r.passHours(2*i + 2)
			r.wantRoundsOnDisk("after "+statement, false)
		}
	})
}

func TestManyRoundsAdvanceRepair(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *testCluster) {
		n := r.nodes[0]
		r.passHours(1)
		first := repairTime(n.State(), "r")

		r.claim(0)
		r.passHours(3)
		r.passHours(4)
		r.passHours(5)
		r.wantRoundsOnDisk("four hours later", false)
		if first.Unix() == 0 || !repairTime(n.State(), "r").Equal(first) {
			r.Errorf("a table without rounds was repaired at %v, and then at %v", first, repairTime(n.State(), "r"))
		}
	})
}

func (r *testCluster) roundsFindings() []report.Finding {
	all := admin[report.Diagnosis](r, r.nodes[0], "/doctor", "").Findings
	return slices.DeleteFunc(all, func(f report.Finding) bool { return f.Rule != "paxos-rounds" })
}

func TestDoctorReportsRoundsOfSingleReplica(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *testCluster) {
		setFactor := func(factor int) {
			r.define(fmt.Sprintf("ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}",
				factor))
			r.awaitStable(5 * time.Minute)
		}

		r.mustCtl(r.nodes[0], "repair pause")
		r.claim(0)
		r.claim(claimCount)
		setFactor(1)
		r.passHours(25)
		if got := r.roundsFindings(); len(got) == 0 || !strings.Contains(got[0].Fix, "raise its replication factor") {
			r.Errorf("after a day: %+v", got)
		}

		setFactor(2)
		for _, n := range r.nodes {
			r.mustCtl(n, "repair -pr ks claims")
		}
		r.RunFor(15 * time.Second)
		setFactor(1)
		r.flushAll()
		r.passHours(26)
		r.wantRoundsOnDisk("after following the advice", false)
	})
}

func TestDoctorReportsRoundsWithoutRepair(t *testing.T) {
	testenv.Slow(t)
	inClaimsCluster(t, func(r *testCluster) {
		n := r.nodes[0]
		r.mustCtl(n, "repair schedule ks.claims --off")
		r.claim(0)
		r.passHours(3)
		if got := r.roundsFindings(); len(got) > 0 {
			r.Errorf("after three hours: %+v", got)
		}

		r.passHours(25)
		const schedule = "repair schedule ks.claims --default"
		got := r.roundsFindings()
		if len(got) != 1 || !strings.Contains(got[0].Fix, "ctl repair --all ks claims") ||
			!strings.Contains(got[0].Fix, schedule) {
			r.Errorf("after a day: %+v", got)
		}

		for _, each := range r.nodes { // as --all does
			r.mustCtl(each, "repair -pr ks claims")
		}
		r.mustCtl(n, schedule)
		r.RunFor(15 * time.Second)
		if got := r.roundsFindings(); len(got) > 0 {
			r.Errorf("after following the advice: %+v", got)
		}
		r.passHours(26)
		r.wantRoundsOnDisk("after following the advice", false)
		r.wants(n, helenus.Serial, fmt.Sprintf("SELECT k FROM ks.claims WHERE k = %d", claimCount-1), "")
	})
}
