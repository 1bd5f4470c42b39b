package sizing

import (
	"encoding/json"
	"math"
)

// upgradeVersion1 completes a measurement of release 0.4, whose common fields m has already. That release ran closed
// loops on compacted data in memory, so the rest is estimated.
func (m *Measurement) upgradeVersion1(data []byte) error {
	var old struct {
		Steps         []Step  `json:"steps"`
		BlocksPerRead float64 `json:"blocks_per_read"`
		ReplicaReads  float64 `json:"replica_reads_per_operation"`
	}
	if err := json.Unmarshal(data, &old); err != nil {
		return err
	}
	m.warn(m.Profile + " was measured by release 0.4, which did not measure disk reads, compaction or latency at a " +
		"fixed rate. They are rough estimates; give the profile instead, to measure again.")
	m.Distribution = "uniform"
	m.PartitionRows = 1
	m.Rewrites = math.Log(flushesPerSample) / math.Log(4) // one per size tier
	m.WriteCPUShare = min(m.RowsWritten, 1)
	m.WriteInternodeBytes = m.WriteCPUShare * m.InternodeBytes
	m.BlockMicros, m.DiskReadMicros = 10, 25
	m.Saturation = old.Steps
	for i, s := range old.Steps {
		s.InFlight = 0
		s.Utilization = knee * float64(i+1) / float64(len(old.Steps))
		m.Curve = append(m.Curve, s)
	}
	const blockBytes = 16 << 10
	blocks, perOperation := m.sampleBytes()/blockBytes, old.BlocksPerRead*old.ReplicaReads
	if perOperation <= 0 {
		return nil
	}
	for passes := 0.01; passes < 6; passes *= warmupGrowth { // over all blocks, at random
		read := blocks * (1 - math.Exp(-passes))
		m.Warmup = append(m.Warmup, WarmupPoint{Operations: passes * blocks / perOperation, BlockLoads: read,
			BlockBytes: read * blockBytes, DiskReads: read, DiskBytes: read * blockBytes})
	}
	return nil
}
