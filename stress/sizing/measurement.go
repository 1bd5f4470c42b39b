// Package sizing answers how many machines of which type a load needs; see docs/operations/sizing.md.
//
// Measure runs a stress profile on a cluster, and returns what an operation and a row cost there. Solve is a pure
// function from that Measurement, a Need and a Catalog of machines to the cheapest clusters. Assess is its counterpart
// for a running cluster, and uses the nodes' own history.
package sizing

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/stress"
	"helenus/stress/capacity"
)

const measurementVersion = 1

// Measurement is the cost of a profile's operations and rows. Figures per operation are summed over all nodes, and
// figures per row are for one replica. docs/format/measurement.md describes the fields.
type Measurement struct {
	Version     int                  `json:"version"`
	Time        time.Time            `json:"time"`
	Profile     string               `json:"profile"`
	Mix         string               `json:"mix"`
	Operations  []capacity.Operation `json:"operations"`
	Consistency string               `json:"consistency"`
	Nodes       int                  `json:"nodes"`
	Replicas    int                  `json:"replicas"`
	OneMachine  bool                 `json:"one_machine"`
	Warnings    []string             `json:"warnings,omitempty"`

	Compaction string  `json:"compaction"`
	TTLSeconds int     `json:"ttl_seconds"`
	Visits     float64 `json:"inserts_per_partition"`

	SampleRows           float64 `json:"sample_rows"`
	RowBytes             float64 `json:"row_bytes"`
	RowIndexBytes        float64 `json:"row_index_bytes"`
	RowUncompressedBytes float64 `json:"row_uncompressed_bytes"`
	WriteAmplification   float64 `json:"write_amplification"`
	CompactionNanos      float64 `json:"compaction_cpu_ns_per_byte"`
	BlocksPerRead        float64 `json:"blocks_per_read"`

	RowsWritten    float64 `json:"rows_written_per_operation"`
	ReplicaReads   float64 `json:"replica_reads_per_operation"`
	InternodeBytes float64 `json:"internode_bytes_per_operation"`
	ClientBytes    float64 `json:"client_bytes_per_operation"`

	Steps []Step `json:"steps"` // by ascending InFlight
}

// Step is the load at one concurrency. With more requests in flight, latency rises, but a node handles more of them per
// system call, so each costs less CPU.
type Step struct {
	InFlight  float64 `json:"in_flight_per_node"`
	Rate      float64 `json:"operations_per_second"`
	CPUMicros float64 `json:"cpu_us_per_operation"`
	CPUSpread float64 `json:"cpu_spread"` // how far the trials were from CPUMicros, as a fraction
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
		return nil, fmt.Errorf("its version is %d instead of %d", m.Version, measurementVersion)
	}
	return m, m.check()
}

func (m *Measurement) check() error {
	positive := []float64{float64(m.Nodes), float64(m.Replicas), float64(len(m.Steps)), m.RowIndexBytes,
		m.RowBytes - m.RowIndexBytes, m.RowUncompressedBytes}
	previous := 0.0
	for _, s := range m.Steps {
		positive = append(positive, s.InFlight-previous, s.Rate, s.CPUMicros, 1-s.CPUSpread, 1+s.CPUSpread,
			s.Latencies[""].Max)
		previous = s.InFlight
	}
	all := append([]float64{m.WriteAmplification, m.CompactionNanos, m.BlocksPerRead, m.RowsWritten, m.ReplicaReads,
		m.InternodeBytes, m.ClientBytes, float64(m.TTLSeconds), m.Visits, m.SampleRows}, positive...)
	if valid := slices.Min(positive) > 0 && slices.Min(all) >= 0 && slices.Max(all) < 1e15; !valid {
		return errors.New("some of its figures are missing or out of range")
	}
	if strings.ContainsAny(m.Profile+m.Mix+m.Compaction+strings.Join(m.Warnings, ""), "\r\n") {
		return errors.New("it has a line break in a name or warning")
	}
	_, err := helenus.ParseConsistency(m.Consistency)
	return err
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
