package durability

import (
	"runtime/debug"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// baseAgeMax bounds the age of a node's base backups, in units of the time that uploading its whole disk takes.
const baseAgeMax = 2

// TestSteadyBackup has the workload of TestSteadyState, at half of the backup's upload limit. Its clocks do not jump,
// because each jump is a gap in the log, after which all base backups begin again.
func TestSteadyBackup(t *testing.T) {
	testenv.NeedLong(t)
	defer debug.SetGCPercent(debug.SetGCPercent(400))

	seed, scale := testenv.Seed(0), smallSteadyScale(90)
	sizes := measureRowSizes(t, seed, scale)
	if t.Failed() {
		return
	}

	harness.Run(t, seed, scale.layout(), func(r *harness.Cluster) {
		s := newSteadyRun(r, newSteadyModel(seed, scale, sizes))
		bytesPerSecond := 2 * scale.clientBytesPerStep() / int64(scale.stepTime/time.Second)
		s.begin([]steadyQuantity{
			{"needed data, % of the disk", onlyReported, (*steadySample).neededPercent},
			{"writes refused", 0, metricOf("writes_refused")},
			{"bytes uploaded per byte written", onlyReported, perByteWritten(metricOf("backup_uploaded"))},
			{"age of the base backup per upload of the disk", baseAgeMax, func(sample *steadySample) float64 {
				return sample.baseAge().Seconds() * float64(bytesPerSecond) / float64(s.diskBytes[sample.node])
			}},
		})
		change := report.BackupChange{
			URL:            new(backupURL),
			BytesPerSecond: &bytesPerSecond,
			BaseSeconds:    new(int64(300)),
		}
		s.Operate(s.Nodes[0], "/backup/enable", harness.JSON(change))

		for step := 0; step < scale.steps && !r.T.Failed(); step++ {
			s.runStep(step)
		}
		t.Logf("seed %d, %s", seed, s.record.conclude(s))
		s.checkRestore()
		loseWithoutChecks(r)
	})
}

// clientBytesPerStep returns the size of the writes of an ordinary step.
func (s steadyScale) clientBytesPerStep() int64 {
	const jobBytes = 5 * 32 // two writes to its table, and three to the view
	largeValues := (s.overwritesPerStep + 2*rowsPerStep) * largeValueBytes
	smallValues := rowsPerStep * (sessionValueBytes + stagingValueBytes)
	return int64(largeValues + smallValues + s.jobsPerStep*jobBytes)
}

// baseAge returns the time since the node's newest base backup of its most neglected range, or else since the start.
func (s *steadySample) baseAge() time.Duration {
	since := s.run.model.began
	for _, n := range harness.Admin[report.BackupStatus](s.run.Cluster, s.node, "/backup", "").Nodes {
		if n.HostID == s.node.HostID().String() && n.OldestBase != nil {
			since = *n.OldestBase
		}
	}
	return s.run.now().Sub(since)
}

// checkRestore restores the largest table under another name, and compares it with the model.
func (s *steadyRun) checkRestore() {
	if s.T.Failed() {
		return
	}

	r := restoring{s.Cluster}
	q := report.RestoreRequest{Keyspace: "ks", Table: "overwritten", As: "restored", Time: r.point()}
	s.RunFor(time.Minute) // for the log to be archived
	leaveHeadroom(s.Cluster, s.Nodes...)
	r.restore(q)
	s.checkRows(s.Nodes[0], helenus.All, "SELECT k, v FROM ks.restored", s.model.overwritten.liveRows(s.now()))
}
