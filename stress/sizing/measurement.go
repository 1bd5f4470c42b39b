// Package sizing answers how many machines of which type a load needs; see docs/design/sizing.md.
//
// Measure runs a scale model of a stress profile on a cluster, and returns what an operation and a row cost there.
// Solve is a pure function from a Need, which has a Measurement for each table, and a Catalog of machines to the
// cheapest clusters. Assess is its counterpart for a running cluster, and uses the nodes' own history.
package sizing

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/stress"
	"helenus/stress/capacity"
)

const measurementVersion = 2

// Measurement is the cost of a profile's operations and rows. Figures per operation are summed over all nodes, and
// figures per row are for one replica. docs/format/measurement.md describes the fields.
type Measurement struct {
	Version      int                  `json:"version"`
	Time         time.Time            `json:"time"`
	Profile      string               `json:"profile"`
	Fingerprint  string               `json:"fingerprint"` // see Experiment.Fingerprint
	Mix          string               `json:"mix"`
	Operations   []capacity.Operation `json:"operations"`
	Consistency  string               `json:"consistency"`
	Distribution string               `json:"distribution"`
	Nodes        int                  `json:"nodes"`
	Replicas     int                  `json:"replicas"`
	OneMachine   bool                 `json:"one_machine"`
	Warnings     []string             `json:"warnings,omitempty"`

	Compaction string `json:"compaction"`
	TTLSeconds int    `json:"ttl_seconds"`

	SampleRows         float64 `json:"sample_rows"`
	PartitionRows      float64 `json:"rows_per_partition"`
	Visits             float64 `json:"inserts_per_partition"`
	RowBytes           float64 `json:"row_bytes"`
	WriteAmplification float64 `json:"write_amplification"`
	Rewrites           float64 `json:"rewrites"` // with flushesPerSample flushes of data
	CompactionNanos    float64 `json:"compaction_cpu_ns_per_byte"`

	RowsWritten         float64 `json:"rows_written_per_operation"`
	InternodeBytes      float64 `json:"internode_bytes_per_operation"`
	ClientBytes         float64 `json:"client_bytes_per_operation"`
	WriteCPUShare       float64 `json:"write_cpu_share"`
	WriteInternodeBytes float64 `json:"write_internode_bytes_per_operation"`

	IdleCores  float64 `json:"idle_cores_per_node"`
	Saturation []Step  `json:"saturation"` // closed loops, by ascending InFlight
	Curve      []Step  `json:"curve"`      // open loops, by ascending Utilization

	Warmup         Warmup  `json:"warmup"` // empty if the mix has no SELECT
	BlockMicros    float64 `json:"block_load_cpu_us"`
	DiskReadMicros float64 `json:"disk_read_cpu_us"`
}

// Step is the load at one concurrency or one rate.
type Step struct {
	InFlight    float64 `json:"in_flight_per_node,omitempty"`
	Utilization float64 `json:"utilization,omitempty"` // Rate, as a fraction of the highest rate of a closed loop
	Rate        float64 `json:"operations_per_second"`
	CPUMicros   float64 `json:"cpu_us_per_operation"` // without compaction
	BlockLoads  float64 `json:"block_loads_per_operation"`
	// Latencies is by operation. The key "" stands for all operations together.
	Latencies map[string]stress.Latency `json:"latencies"`
}

// ParseMeasurement reads a saved Measurement.
func ParseMeasurement(data []byte) (*Measurement, error) {
	m := new(Measurement)
	if err := json.Unmarshal(data, m); err != nil {
		return nil, err
	}
	if m.Version != measurementVersion {
		return nil, fmt.Errorf("its version is %d instead of %d; give the profile instead, to measure again", m.Version,
			measurementVersion)
	}
	return m, m.check()
}

func (m *Measurement) check() error {
	positive := []float64{float64(m.Nodes), float64(m.Replicas), float64(len(m.Saturation)), float64(len(m.Curve)),
		m.SampleRows, m.RowBytes}
	others := []float64{m.PartitionRows, m.Visits, m.WriteAmplification, m.Rewrites, m.CompactionNanos, m.RowsWritten,
		m.InternodeBytes, m.ClientBytes, m.WriteCPUShare, m.WriteInternodeBytes, m.IdleCores, m.BlockMicros,
		m.DiskReadMicros, float64(m.TTLSeconds)}
	for _, steps := range [][]Step{m.Saturation, m.Curve} {
		previous := 0.0
		for _, s := range steps {
			level := max(s.InFlight, s.Utilization)
			positive = append(positive, level-previous, s.Rate, s.CPUMicros, s.Latencies[""].Max)
			others = append(others, s.BlockLoads)
			previous = level
		}
	}
	for _, s := range m.Saturation {
		positive = append(positive, s.InFlight)
	}
	for _, s := range m.Curve {
		positive = append(positive, s.Utilization)
	}
	var last WarmupPoint
	for _, p := range m.Warmup {
		positive = append(positive, p.Operations-last.Operations)
		others = append(others, p.BlockLoads-last.BlockLoads, p.BlockBytes-last.BlockBytes, p.DiskReads-last.DiskReads,
			p.DiskBytes-last.DiskBytes)
		last = p
	}
	all := slices.Concat(positive, others)
	if valid := slices.Min(positive) > 1e-9 && slices.Min(all) >= 0 && slices.Max(all) < 1e15; !valid {
		return errors.New("some of its figures are missing or out of range")
	}
	if strings.ContainsAny(m.Profile+m.Mix+m.Distribution+m.Compaction+strings.Join(m.Warnings, ""), "\r\n") {
		return errors.New("it has a line break in a name or warning")
	}
	_, err := helenus.ParseConsistency(m.Consistency)
	return err
}

// sampleBytes returns the size of the sample on all nodes together.
func (m *Measurement) sampleBytes() float64 { return m.SampleRows * m.RowBytes * float64(m.Replicas) }

// saturated returns the closed loop with the most requests in flight.
func (m *Measurement) saturated() *Step { return &m.Saturation[len(m.Saturation)-1] }

// coresPerNode returns the CPU that a measured node got for its requests at saturation.
func (m *Measurement) coresPerNode() float64 {
	return m.saturated().Rate * m.saturated().CPUMicros / 1e6 / float64(m.Nodes)
}

// cpuMicrosAt interpolates between the closed loops, on logarithmic scales. With more requests in flight, a node
// handles more of them per system call, so each costs less CPU.
func (m *Measurement) cpuMicrosAt(inFlight float64) float64 {
	i := slices.IndexFunc(m.Saturation, func(s Step) bool { return s.InFlight >= inFlight })
	if i <= 0 {
		return m.Saturation[0].CPUMicros
	}
	a, b := &m.Saturation[i-1], &m.Saturation[i]
	position := math.Log(inFlight/a.InFlight) / math.Log(b.InFlight/a.InFlight)
	return a.CPUMicros * math.Pow(b.CPUMicros/a.CPUMicros, position)
}

// utilizationWithin returns the highest utilization at which the latency that a goal limits stays within micros, or 0
// if there is none. If a step meets the goal, the lower ones count as met: a higher latency there is only noise.
func (m *Measurement) utilizationWithin(g *capacity.Goal, micros float64) float64 {
	for i, met := range slices.Backward(m.Curve) {
		low := met.latency(g)
		if low > micros {
			continue
		}
		if i == len(m.Curve)-1 || low <= 0 {
			return met.Utilization
		}
		missed := &m.Curve[i+1]
		position := math.Log(micros/low) / math.Log(missed.latency(g)/low)
		return met.Utilization + position*(missed.Utilization-met.Utilization)
	}
	return 0
}

// latency returns what a goal limits, in microseconds. A percentile that was not saved counts as the next higher one.
func (s *Step) latency(g *capacity.Goal) (worst float64) {
	for name, l := range s.Latencies {
		if !g.Covers(name) {
			continue
		}
		at, _ := slices.BinarySearch([]float64{.5, .95, .99, .999}, g.Quantile-1e-9)
		value := []float64{l.P50, l.P95, l.P99, l.P999, l.Max}[at]
		if g.Mean {
			value = l.Mean
		}
		worst = max(worst, value)
	}
	return worst
}
