package sizing

import (
	"container/list"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

func savedMeasurement(t *testing.T) *Measurement {
	data, err := os.ReadFile("testdata/v3.json")
	if err != nil {
		t.Fatal(err)
	}
	m, err := ParseMeasurement(data)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func tableOf(m *Measurement, rate, rows float64) *Table {
	return &Table{Measurement: m, Rates: ByDatacenter{"": rate}, Replicas: ByDatacenter{"": 3},
		Data: Amount{Rows: rows}, Hot: 1}
}

func needOf(tables ...*Table) *Need {
	return &Need{Tables: tables, Average: 1, Survive: ZoneFailure, Utilization: 0.7, ReplaceMax: day, CPUSpeed: 1}
}

// predictThree predicts three large nodes with some memory in each datacenter.
func predictThree(t *testing.T, need *Need, memoryGiB float64) (nodes []*node) {
	loads, err := need.loads()
	if err != nil {
		t.Fatal(err)
	}
	machine := &Machine{VCPUs: 8, Speed: 1, MemoryGiB: memoryGiB, NetworkGbps: 10, Disk: Disk{1e4, 1e6, 1e4}}
	for _, datacenter := range need.datacenters() {
		nodes = append(nodes, newModel(need, &Catalog{CrossRegionPrice: 1}, loads, datacenter).predict(machine, 1))
	}
	return nodes
}

func checkNear(t *testing.T, what string, got, want, tolerance float64) {
	t.Helper()
	if !(math.Abs(got-want) <= tolerance*want) {
		t.Errorf("%s = %v, want %v ± %s", what, got, want, percent(tolerance))
	}
}

// A versioned bucket charges for a pruned object as for one that is retained.
func TestDeletedBackupsAreCounted(t *testing.T) {
	saved, err := os.ReadFile("testdata/v3.json")
	if err != nil {
		t.Fatal(err)
	}
	m, err := ParseMeasurement(saved)
	if err != nil {
		t.Fatal(err)
	}
	backupBytes := func(retention, undelete time.Duration) float64 {
		need := needOf(tableOf(m, 1e4, 1e8))
		need.Retention = retention
		need.Undelete = undelete
		return predictThree(t, need, 64)[0].backupBytes()
	}

	checkNear(t, "7 days, and 30 to undelete", backupBytes(7*day, 30*day), backupBytes(37*day, 0), 0)
	if backupBytes(7*day, 30*day) <= backupBytes(7*day, 0) || backupBytes(0, 30*day) != 0 {
		t.Error("deleted objects must add to a backup, and only to a backup")
	}
}

// TestWarmupPredictsLRU compares the model with an exact LRU cache that two tables share. Each has ten times the blocks
// of its sample, and one has skewed reads.
func TestWarmupPredictsLRU(t *testing.T) {
	const blockBytes = 1 << 14
	const sampleBlocks = 5000
	const scale = 10
	r := rand.New(rand.NewPCG(1, 2))
	positions := []func() float64{r.Float64, func() float64 { return math.Pow(r.Float64(), 4) }}
	rates := []float64{1000, 3000} // per node
	var tables []*Table
	for i, position := range positions {
		m := savedMeasurement(t)
		m.Warmup = nil
		m.RowBytes = blockBytes
		m.SampleRows = sampleBlocks / 3.0
		seen := map[int]bool{}
		for done, next := 1.0, 100.0; done < 30*sampleBlocks; done++ {
			seen[int(position()*sampleBlocks)] = true
			if done >= next {
				n := float64(len(seen))
				m.Warmup = append(m.Warmup, WarmupPoint{done, n, n * blockBytes, n, n * blockBytes})
				next *= warmupGrowth
			}
		}
		tables = append(tables, tableOf(m, 3*rates[i], scale*sampleBlocks))
	}
	for _, cached := range []int{5000, 30_000, 70_000} {
		order := list.New()
		entries := map[[2]int]*list.Element{}
		var misses [2]float64
		const reads = 400_000
		for n := range 2 * reads {
			table := min(r.IntN(4), 1)
			block := [2]int{table, int(positions[table]() * scale * sampleBlocks)}
			if e := entries[block]; e != nil {
				order.MoveToFront(e)
				continue
			}
			if n >= reads {
				misses[table] += (rates[0] + rates[1]) / reads
			}
			entries[block] = order.PushFront(block)
			if order.Len() > cached {
				delete(entries, order.Remove(order.Back()).([2]int))
			}
		}
		for i, p := range predictThree(t, needOf(tables...), float64(cached)*blockBytes/cacheShare/gib)[0].parts {
			checkNear(
				t,
				sentence("disk reads of table %v with %v blocks", i, cached),
				p.misses.DiskReads,
				misses[i],
				0.08,
			)
		}
	}
	if p := predictThree(t, needOf(tables...), 64)[0].parts[0]; p.misses != (WarmupPoint{}) {
		t.Errorf("data that fits in memory has the misses %+v", p.misses)
	}
}

func TestSplittingTableChangesNothing(t *testing.T) {
	m := savedMeasurement(t)
	whole := predictThree(t, needOf(tableOf(m, 4e4, 4e8)), 32)[0]
	parts := predictThree(t, needOf(tableOf(m, 1e4, 1e8), tableOf(m, 3e4, 3e8)), 32)[0]
	for i, r := range whole.resources {
		checkNear(t, r.Name, parts.resources[i].Demand, r.Demand, 0.01)
	}
	checkNear(t, "disk space", parts.requiredGiB(), whole.requiredGiB(), 0.01)
}

func TestOtherDatacentersGetOnlyWrites(t *testing.T) {
	m := savedMeasurement(t)
	table := tableOf(m, 0, 1e9)
	table.Rates = ByDatacenter{"east": 1e4, "north": 0, "west": 0}
	nodes := predictThree(t, needOf(table), 32)
	east, west := nodes[0].parts[0], nodes[2].parts[0]
	checkNear(t, "flushed bytes in the west", west.flushed, east.flushed, 0)
	checkNear(t, "cores in the west", west.requestCores, m.WriteCPUShare*east.requestCores, 1e-9)
	checkNear(t, "disk reads in the west", west.misses.DiskReads, 0, 0)
	// Each of two other datacenters gets what one of two other replicas got in the measurement.
	checkNear(t, "traffic from the east", nodes[0].cost().CrossRegion,
		1e4*m.WriteInternodeBytes*hoursPerMonth*3600/gib, 1e-9)
	checkNear(t, "traffic from the west", nodes[2].cost().CrossRegion, 0, 0)
}

func TestOnlyOverwritingTableIsChargedForVersions(t *testing.T) {
	m := savedMeasurement(t)
	for _, p := range m.Warmup {
		p.DiskReads *= 3
		m.OverwrittenWarmup = append(m.OverwrittenWarmup, p)
	}
	overwriting := tableOf(m, 1e4, 1e9)
	growing := tableOf(m, 1e4, 1e9)
	growing.Growth = &Amount{Rows: 1e4 * m.RowsWritten * day.Seconds()}
	once := predictThree(t, needOf(growing), 32)[0].perOperation().DiskReads
	checkNear(t, "disk reads of a table that only grows", once, 1.7, 0.05)
	checkNear(t, "disk reads of an overwritten table",
		predictThree(t, needOf(overwriting), 32)[0].perOperation().DiskReads, 3*once, 1e-9)
}

// TestPredictionRepeatsMeasurement predicts the measured cluster itself, with data that fits in memory.
func TestPredictionRepeatsMeasurement(t *testing.T) {
	m := savedMeasurement(t)
	m.IdleCores = 0
	m.CompactionNanos = 0
	for _, step := range m.Steps {
		need := needOf(tableOf(m, step.Rate, m.SampleRows))
		loads, err := need.loads()
		if err != nil {
			t.Fatal(err)
		}
		machine := &Machine{
			VCPUs:       m.coresPerNode(),
			Speed:       1,
			MemoryGiB:   64,
			NetworkGbps: 10,
			Disk:        Disk{1e4, 1e6, 1e4},
		}
		each := newModel(need, &Catalog{}, loads, "").predict(machine, 1).perOperation()
		checkNear(t, sentence("CPU at %v op/s", step.Rate), each.CPUMicros, step.CPUMicros, 1e-6)
		checkNear(t, "network bytes", each.NetworkBytes, m.InternodeBytes+m.ClientBytes, 1e-6)
	}
}

func TestNodeOverheadPrefersFewerNodes(t *testing.T) {
	catalog, err := ParseCatalog([]byte(BuiltInMachines))
	if err != nil {
		t.Fatal(err)
	}
	p, err := Solve(needOf(tableOf(savedMeasurement(t), 12e4, 8e9)), catalog, Choice{Count: 1})
	if err != nil {
		t.Fatal(err)
	}
	if a := p.Answers[0]; a.node.machine.VCPUs <= 2 || a.Cost.Overhead == 0 {
		t.Errorf("4 TB get %s, with an overhead of %v", a.Title(), a.Cost.Overhead)
	}
}

func TestSpaceOfTableThatChanges(t *testing.T) {
	predict := func(change func(*Table)) *node {
		table := tableOf(savedMeasurement(t), 1e4, 1e10) // 2,000 writes per second, of 500 bytes
		change(table)
		return predictThree(t, needOf(table), 32)[0]
	}
	const dailyRows = 2000 * 86400.0

	growing := predict(func(t *Table) { t.Growth = &Amount{Rows: dailyRows} })
	checkNear(t, "the disk of a table that grows", growing.requiredGiB()*gib, 5e12/0.8, 0.01)
	checkNear(t, "its reclaiming", growing.parts[0].reclaims, 0, 0)

	overwritten := predict(func(t *Table) { t.IndexBytes = 100 })
	checkNear(t, "the disk of an overwritten table with an index", overwritten.requiredGiB()*gib, 6e12/0.7, 0.01)
	checkNear(t, "its reclaiming on the smallest disk", overwritten.withDisk(0).parts[0].reclaims, 4.8, 0.05)

	sessions := predict(func(t *Table) {
		t.Data.Rows, t.Growth = dailyRows, &Amount{Rows: dailyRows}
		t.TTL = new(day)
		t.Transactions = 0.001
	})
	space := sessions.parts[0].space
	checkNear(t, "the rows of one day", space.rows, dailyRows*500, 1e-9)
	checkNear(t, "the tombstones of nine more", space.tombstones, 9*dailyRows*60, 1e-9)
	checkNear(t, "the rounds of five days", space.rounds, 5*10*86400*(500+paxosRoundBytes), 1e-9)
	if advice := sessions.parts[0].graceAdvice(); !strings.Contains(advice, "gc_grace_seconds = 86400") {
		t.Errorf("the advice is %q", advice)
	}
}

func TestLargerVolumeIsProposedIfItIsCheaper(t *testing.T) {
	catalog, err := ParseCatalog([]byte(BuiltInMachines))
	if err != nil {
		t.Fatal(err)
	}
	catalog.Machines = slices.DeleteFunc(catalog.Machines, func(m Machine) bool { return m.hasLocalDisk() })

	for rate, isLarger := range map[float64]bool{1e3: false, 3e5: true} {
		m := savedMeasurement(t)
		m.RowsWritten, m.Warmup = 1, nil
		p, err := Solve(needOf(tableOf(m, rate, 1e9)), catalog, Choice{Count: 1})
		if err != nil {
			t.Fatal(err)
		}
		if a := p.Answers[0]; (a.Disk.GiB > 1.1*a.node.requiredGiB()) != isLarger {
			t.Errorf("%v writes per second get %v GiB, and need %.0f", rate, a.Disk.GiB, a.node.requiredGiB())
		}
	}
}

func TestTimeWindowsAreCompactedSeparately(t *testing.T) {
	merges := func(window time.Duration) float64 {
		table := tableOf(savedMeasurement(t), 1e4, 1e10)
		table.WindowSeconds = int(window.Seconds())
		return predictThree(t, needOf(table), 32)[0].parts[0].merges
	}

	if merges(time.Hour) >= merges(day) || merges(day) >= merges(0) || merges(365*day) != merges(0) {
		t.Errorf("the rewrites are %v, %v, %v and %v", merges(time.Hour), merges(day), merges(365*day), merges(0))
	}
}

// Small tables under heavy overwrites have the least slack, because a flush is large compared with them.
func TestProposedDiskHoldsThePeak(t *testing.T) {
	catalog := &Catalog{Volume: Volume{Max: Disk{1e5, 1e6, 1e4}, Price: Disk{GiB: 0.08}}}
	for _, memoryGiB := range []float64{4, 16, 64} {
		machine := &Machine{VCPUs: 64, Speed: 1, MemoryGiB: memoryGiB, NetworkGbps: 100, Disk: Disk{0, 1e6, 1e4}}
		for rows := 1e6; rows < 1e9; rows *= 1.3 {
			need := needOf(tableOf(savedMeasurement(t), 50_000, rows))
			loads, err := need.loads()
			if err != nil {
				t.Fatal(err)
			}

			n := newModel(need, catalog, loads, "").predict(machine, 1)
			disk, settled := n.disk.GiB*gib, n.usedBytes()-n.temporaryBytes()
			if err := n.check(); err != nil || n.usedBytes() > disk || settled+n.headroomBytes() > disk {
				t.Errorf("%.0f rows with %v GiB of memory: a peak of %v on %v; %v", rows, memoryGiB,
					size(n.usedBytes()), size(disk), err)
			}
		}
	}
}

func TestGrowthThatIsNotGiven(t *testing.T) {
	for _, c := range []struct {
		name          string
		rows          float64
		windowSeconds int
		growth        *Amount
		grows         bool
	}{
		{name: "no data", grows: true},
		{name: "data", rows: 1e6},
		{name: "time series with data", rows: 1e6, windowSeconds: 3600, grows: true},
		{name: "time series with a growth of 0", rows: 1e6, windowSeconds: 3600, growth: &Amount{}},
	} {
		table := tableOf(savedMeasurement(t), 1000, c.rows)
		table.WindowSeconds = c.windowSeconds
		table.Growth = c.growth

		need := needOf(table)
		need.Horizon = day

		p := predictThree(t, need, 16)[0].parts[0]
		if grows := p.dailyGrowth() > 0; grows != c.grows {
			t.Errorf("%s: grows by %v bytes per day", c.name, p.dailyGrowth())
		}
	}
}
