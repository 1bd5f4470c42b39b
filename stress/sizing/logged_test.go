package sizing

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
)

// loggedTable returns a table of 30 GiB whose log has read evenly from a tenth of it, until some reads per block of
// that tenth.
func loggedTable(t *testing.T, readsPerBlock float64) *Table {
	const blockBytes, storedBytes = 1 << 14, 3 * 30 * gib
	const hotBlocks = storedBytes / 10 / blockBytes
	m := savedMeasurement(t)
	m.Logged = &Logged{ReadRate: 800, WriteRate: 200, ReadShare: 0.8, StoredBytes: storedBytes, Replicas: 3,
		EndedBy: EndOfLog}
	for reads := 100.0; reads < readsPerBlock*hotBlocks; reads *= warmupGrowth {
		n := hotBlocks * (1 - math.Exp(-reads/hotBlocks))
		m.Logged.Warmup = append(m.Logged.Warmup, WarmupPoint{reads, n, n * blockBytes, n, n * blockBytes})
	}

	saved, err := json.Marshal(m)
	if err == nil {
		m, err = ParseMeasurement(saved)
	}
	if err != nil {
		t.Fatal(err)
	}
	return tableOf(m, 1000, 30*gib/m.RowBytes)
}

// planWithCache returns the disk reads per operation and the warnings for three nodes with a cache of some size.
func planWithCache(t *testing.T, table *Table, cacheGiB float64) (diskReads float64, corrections string) {
	machine := Machine{Name: "m", VCPUs: 8, Speed: 1, MemoryGiB: cacheGiB / cacheShare, NetworkGbps: 10,
		Disk: Disk{1e4, 1e6, 1e4}}
	plan, err := Solve(needOf(table), &Catalog{Machines: []Machine{machine}}, Choice{Count: 1, NodesPerZone: 1})
	if err != nil {
		t.Fatal(err)
	}
	return plan.Answers[0].PerOperation.DiskReads, strings.Join(plan.Corrections, "\n")
}

func TestLogReplacesSkewOfProfile(t *testing.T) {
	table := loggedTable(t, 20)
	table.Hot = 0.5 // must not count twice
	got, corrections := planWithCache(t, table, 1)
	checkNear(t, "disk reads with a third of the hot data cached", got, 0.8*2/3, 0.05)
	if got, _ := planWithCache(t, table, 4); got > 0.001 || corrections != "" {
		t.Errorf("%v disk reads although the hot data fits; warnings: %s", got, corrections)
	}

	// The same bytes in one replica are three times the data, of which a read touches one replica instead of three.
	table.Logged.Replicas = 1
	got, _ = planWithCache(t, table, 1)
	checkNear(t, "disk reads after measuring one replica", got, 3*0.8*2/3, 0.05)
}

func TestShortLogIsReported(t *testing.T) {
	table := loggedTable(t, 0.5)
	if _, corrections := planWithCache(t, table, 0.5); corrections != "" {
		t.Errorf("with a cache that the log fills: %s", corrections)
	}
	got, corrections := planWithCache(t, table, 4)
	if got < 0.5 || !strings.Contains(corrections, "the log is too short to fill the cache of m.") {
		t.Errorf("with a larger cache: %v disk reads; warnings: %s", got, corrections)
	}
	table.Logged.EndedBy = EndOfCache
	if _, corrections := planWithCache(t, table, 4); !strings.Contains(corrections, "too little memory") {
		t.Errorf("after the copy's cache was full: %s", corrections)
	}

	table.Logged.Warmup = nil
	got, corrections = planWithCache(t, table, 4)
	table.Logged = nil
	want, _ := planWithCache(t, table, 4)
	if got != want || !strings.Contains(corrections, "too short to show the skew") {
		t.Errorf("without a curve: %v disk reads, want %v; warnings: %s", got, want, corrections)
	}
}

func TestSampledWarmupContinuesTheFirst(t *testing.T) {
	first := Warmup{{Operations: 100, DiskReads: 100}, {Operations: 200, DiskReads: 190}}
	sampled := Warmup{{Operations: 100, DiskReads: 500}, {Operations: 225, DiskReads: 600},
		{Operations: 400, DiskReads: 700}}
	got := first.continuedBy(sampled)
	if want := (WarmupPoint{Operations: 400, DiskReads: 190 + 700 - 580}); len(got) != 3 || got[2] != want {
		t.Errorf("got %v, want the first and %v", got, want)
	}
}

func TestRatesOfLog(t *testing.T) {
	for _, c := range []struct {
		rates      ByDatacenter
		east, west float64
	}{
		{nil, 500, 500},
		{ByDatacenter{"east": 300, "west": 100}, 750, 250},
		{ByDatacenter{"east": 3000}, 3000, 0},
	} {
		table := loggedTable(t, 20)
		table.Replicas = ByDatacenter{"east": 3, "west": 3}
		table.Rates = c.rates
		table.RaiseToLog = true
		if nodes := predictThree(t, needOf(table), 64); nodes[0].rate() != c.east || nodes[1].rate() != c.west {
			t.Errorf("%v became %v and %v", c.rates, nodes[0].rate(), nodes[1].rate())
		}
	}

	table := loggedTable(t, 20)
	table.Rates = ByDatacenter{"": 100}
	if _, corrections := planWithCache(t, table, 1); !strings.Contains(corrections, "the plan is for 80 and 20") {
		t.Errorf("with a lower rate than the log's: %s", corrections)
	}
}
