package sizing

import (
	"encoding/json"
	"math"

	"helenus/stress"
)

// measurementV1 is the file of release 0.4. The fields that version 2 has added to Measurement are missing from it.
type measurementV1 struct {
	Measurement
	Steps []struct {
		InFlight  float64                   `json:"in_flight_per_node"`
		Rate      float64                   `json:"operations_per_second"`
		CPUMicros float64                   `json:"cpu_us_per_operation"`
		CPUSpread float64                   `json:"cpu_spread"`
		Latencies map[string]stress.Latency `json:"latencies"`
	} `json:"steps"`
	BlocksPerRead        float64 `json:"blocks_per_read"`
	ReplicaReads         float64 `json:"replica_reads_per_operation"`
	RowIndexBytes        float64 `json:"row_index_bytes"`
	RowUncompressedBytes float64 `json:"row_uncompressed_bytes"`
}

// upgradeVersion1 completes a measurement of release 0.4, whose common fields m has already. That release ran closed
// loops on compacted data in memory, so the rest is estimated.
func (m *Measurement) upgradeVersion1(data []byte) error {
	var old measurementV1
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
	for i, o := range old.Steps {
		closed := Step{Rate: o.Rate, CPUMicros: o.CPUMicros, Latencies: o.Latencies}
		open := closed
		closed.InFlight = o.InFlight
		open.Utilization = knee * float64(i+1) / float64(len(old.Steps))
		m.Saturation, m.Curve = append(m.Saturation, closed), append(m.Curve, open)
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
