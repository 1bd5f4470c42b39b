package durability

import (
	"math"
	"path"
	"testing"
	"time"

	"helenus/internal/diskbudget"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/stress/sizing"
)

// sizedTable is a table of TestSteadyState that is alone on its volume.
type sizedTable struct {
	name        string
	of          func(*steadyModel) *modelTable
	initialRows int
	rowsPerStep int
	shardBytes  int64
	// describe sets what ctl size would measure, besides the sizes of the rows.
	describe func(*sizing.Measurement)
}

// sizedDays is longer than gc_grace_seconds.
const sizedDays = 13

// TestDiskThatSizingProposes runs a table on the disk that ctl size proposes for it, scaled down together with the
// shards. The disk must suffice, and its use must stay below the prediction.
func TestDiskThatSizingProposes(t *testing.T) {
	testenv.NeedLong(t)
	for _, table := range []sizedTable{
		{"overwritten", func(m *steadyModel) *modelTable { return m.overwritten }, 20_000, 600, 128 << 10,
			func(*sizing.Measurement) {}},
		{"window", func(m *steadyModel) *modelTable { return m.window }, 0, 2000, 128 << 10,
			func(m *sizing.Measurement) { m.WindowSeconds = int(harness.Day.Seconds()) }},
		{"sessions", func(m *steadyModel) *modelTable { return m.sessions }, 0, 1000, 128 << 10,
			func(m *sizing.Measurement) { m.Transactions = 1 }},
	} {
		t.Run(table.name, table.run)
	}
}

func (table sizedTable) run(t *testing.T) {
	seed := testenv.Seed(0)
	scale := steadyScale{stepTime: 65 * time.Second, shardBytes: table.shardBytes, jobsPerStep: 1000}
	sizes := measureRowSizes(t, seed, steadyScale{shardBytes: 256 << 10, jobsPerStep: 1000})
	model := newSteadyModel(seed, scale, sizes)
	diskBytes, predictedBytes := table.predict(t, model)

	harness.Run(t, seed, scale.layout(), func(r *harness.Cluster) {
		defer loseWithoutChecks(r)
		s := newSteadyRun(r, model)
		s.SetInstantReads(true)
		s.Define(steadySchema(scale)...)
		writeAll(s.Cluster, table.of(model).insert(keyRange(0, table.initialRows), s.now()))
		s.FlushAll()

		// The files of an empty node do not shrink with the scale, so they come on top.
		peaks, empty := make([]int64, len(s.Nodes)), int64(0)
		var written int64
		for i, n := range s.Nodes {
			s.MustCtl(n, "compact ks")
			empty = usedBytes(n) - filesOf(n, table.name).bytes - treeBytes(n, "/log")
			n.Disk().SetCapacity(diskBytes + empty)

			dir, own := steadyTableDir(n, table.name), empty
			n.OnDiskOp = func(op vfstest.Op) {
				peaks[i] = max(peaks[i], usedBytes(n)-own)
				if i == 0 && op.Kind == vfstest.OpWrite && path.Dir(op.Name) == dir {
					written += op.Size
				}
			}
		}

		for step := 0; step < sizedDays*stepsPerDay && !t.Failed(); step++ {
			table.runStep(s, step)
		}

		peak := max(peaks[0], peaks[1], peaks[2])
		flushed := float64(sizedDays*stepsPerDay*table.rowsPerStep) * sizes.live[table.name]
		t.Logf("a disk of %d KiB: predicted %d KiB, %.2f times the peak; write amplification %.1f", diskBytes>>10,
			predictedBytes>>10, float64(predictedBytes)/float64(peak), float64(written)/flushed)
		if peak > predictedBytes {
			t.Errorf("the peak of %d bytes exceeds the prediction of %d", peak, predictedBytes)
		}
	})
}

func usedBytes(n *sim.Node) int64 {
	u, _ := n.Disk().DiskUsage("/") // the root exists
	return int64(u.Total - u.Free)
}

func (table sizedTable) runStep(s *steadyRun, step int) {
	stepTime := s.model.scale.stepTime
	ends := s.Elapsed() + stepTime
	s.SetClocks(time.Duration(step) * (stepClockTime - stepTime))
	s.RunFor(2 * time.Second)

	keys := keyRange(step*table.rowsPerStep, table.rowsPerStep)
	if table.initialRows > 0 {
		keys = s.model.rand.Perm(table.initialRows)[:table.rowsPerStep]
	}
	if table.of(s.model) == s.model.sessions {
		writeAtRate(s.Cluster, s.model.createSessions(keys, s.now()))
	} else {
		writeAtRate(s.Cluster, table.of(s.model).insert(keys, s.now()))
	}

	s.FlushAll()
	s.RunFor(ends - s.Elapsed())
}

// predict sizes the table at the scale of real shards, and returns the disk and its peak use at the simulated scale.
func (table sizedTable) predict(t *testing.T, model *steadyModel) (diskBytes, usedBytes int64) {
	m := &sizing.Measurement{
		Consistency: "QUORUM", Nodes: 3, Replicas: 3, Steps: []sizing.Step{{Rate: 1e6, CPUMicros: 1}},
		RowsWritten: 1, Rewrites: 2.5, SampleRows: 1,
		RowBytes: model.sizes.live[table.name], TombstoneBytes: model.sizes.dead[table.name],
		TTLSeconds: int(table.of(model).ttl.Seconds()), GraceSeconds: int(defaultGrace.Seconds()),
	}
	table.describe(m)

	// The writes of six hours come at once, which the node notices within one.
	const average = 1.0 / 6
	factor := float64(diskbudget.ShardMax / table.shardBytes)
	rate := factor * float64(table.rowsPerStep) / stepClockTime.Seconds() / average
	need := &sizing.Need{
		Tables: []*sizing.Table{
			{
				Measurement: m,
				Rates:       sizing.ByDatacenter{"": rate},
				Replicas: sizing.ByDatacenter{
					"": 3,
				},
				Data: sizing.Amount{Rows: factor * float64(table.initialRows)},
				Hot:  1,
			},
		},
		Average:     average,
		Horizon:     sizedDays * harness.Day,
		Survive:     sizing.NoFailure,
		Utilization: 1,
		ReplaceMax:  harness.Day,
		CPUSpeed:    1,
	}

	// Each step is flushed at once, which takes the machine that flushes so much.
	const flushShare = 0.03
	memoryGiB := factor * float64(table.rowsPerStep) * m.RowBytes * (1 + m.Transactions) / flushShare / (1 << 30)

	ample := sizing.Disk{GiB: math.MaxInt32, IOPS: math.MaxInt32, MiBps: math.MaxInt32}
	catalog := &sizing.Catalog{
		Machines: []sizing.Machine{{VCPUs: 64, Speed: 1, MemoryGiB: memoryGiB, NetworkGbps: 100,
			Disk: sizing.Disk{IOPS: ample.IOPS, MiBps: ample.MiBps}}},
		Volume: sizing.Volume{Max: ample},
	}
	plan, err := sizing.Solve(need, catalog, sizing.Choice{Count: 1, NodesPerZone: 1})
	if err != nil {
		t.Fatal(err)
	}

	answer := plan.Answers[0]
	return int64(answer.Disk.GiB * (1 << 30) / factor), int64(answer.UsedBytes / factor)
}
