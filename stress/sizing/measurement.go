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
	"helenus/stress/capacity"
	"helenus/stress/gen"
	"helenus/stress/profile"
)

const measurementVersion = 3

const timeWindowStrategy = "TimeWindowCompactionStrategy"

// Measurement is the cost of a profile's operations and rows. Figures per operation are means over the mix, summed
// over all nodes, and figures per row are for one replica. doc.go explains them. A reader of the saved
// JSON ignores unknown fields, and refuses another version. testdata/v3.json is an example.
type Measurement struct {
	Version      int                  `json:"version"`
	Time         time.Time            `json:"time"`
	Profile      string               `json:"profile"`
	ProfileText  string               `json:"profile_text"`
	Fingerprint  string               `json:"fingerprint"` // see Workload.Fingerprint
	Mix          string               `json:"mix"`
	Operations   []capacity.Operation `json:"operations"`
	Consistency  string               `json:"consistency"`
	Distribution string               `json:"distribution"`
	Nodes        int                  `json:"nodes"`
	Replicas     int                  `json:"replicas"`
	OneMachine   bool                 `json:"one_machine"`
	Warnings     []string             `json:"warnings,omitempty"`

	Compaction    string `json:"compaction"`
	TTLSeconds    int    `json:"ttl_seconds"`
	GraceSeconds  int    `json:"gc_grace_seconds"`
	WindowSeconds int    `json:"time_window_seconds"` // 0 for other compaction strategies

	// RowBytes is the size of the SSTables per row of the sample after a major compaction, and IndexBytes that of the
	// secondary indexes. WriteAmplification is the bytes that the commit log and flushes wrote per byte of RowBytes.
	// Rewrites is the bytes that compactions wrote per flushed byte.
	SampleRows         float64 `json:"sample_rows"`
	PartitionRows      float64 `json:"rows_per_partition"`
	Visits             float64 `json:"inserts_per_partition"`
	RowBytes           float64 `json:"row_bytes"`
	IndexBytes         float64 `json:"index_bytes_per_row"`
	TombstoneBytes     float64 `json:"tombstone_bytes"` // of a deleted or expired row
	WriteAmplification float64 `json:"write_amplification"`
	Rewrites           float64 `json:"rewrites"` // with flushesPerSample flushes of data
	CompactionNanos    float64 `json:"compaction_cpu_ns_per_byte"`

	// RowsWritten includes the rows of queries that write. Deletes and Transactions are the shares of DELETE and of
	// conditional statements in the mix. Bytes are counted in both directions, without the overhead of TCP and TLS.
	// The last two fields are the parts of the CPU time and of the traffic that the writes cause.
	RowsWritten         float64 `json:"rows_written_per_operation"`
	Deletes             float64 `json:"deletes_per_operation"`
	Transactions        float64 `json:"transactions_per_operation"`
	InternodeBytes      float64 `json:"internode_bytes_per_operation"`
	ClientBytes         float64 `json:"client_bytes_per_operation"`
	WriteCPUShare       float64 `json:"write_cpu_share"`
	WriteInternodeBytes float64 `json:"write_internode_bytes_per_operation"`

	IdleCores float64 `json:"idle_cores_per_node"`
	Steps     []Step  `json:"steps"` // by ascending Rate; the last one saturated the nodes

	// Warmup is measured while the sample has one version of each row, and OverwrittenWarmup after the mix has written
	// half of its rows again. Both are empty if the mix has no SELECT, and the second also if it has nothing else.
	Warmup            Warmup `json:"warmup"`
	OverwrittenWarmup Warmup `json:"overwritten_warmup"`
	// Logged, if set, replaces both with the misses of the application's own reads.
	Logged *Logged `json:"log,omitempty"`

	// These are no longer measured. They repeat the model's constants, for the readers of this version.
	BlockMicros    float64 `json:"block_load_cpu_us"`
	DiskReadMicros float64 `json:"disk_read_cpu_us"`
}

// Step is the cost of an operation at one rate.
type Step struct {
	Rate       float64 `json:"operations_per_second"`
	CPUMicros  float64 `json:"cpu_us_per_operation"` // without compaction
	BlockLoads float64 `json:"block_loads_per_operation"`
}

// ParseMeasurement reads a saved Measurement.
func ParseMeasurement(data []byte) (*Measurement, error) {
	m := &Measurement{GraceSeconds: int(10 * day / time.Second), TombstoneBytes: math.NaN()}
	if err := json.Unmarshal(data, m); err != nil {
		return nil, err
	}

	// The first measurements of this version lack gc_grace_seconds, the size of a tombstone and the time window.
	if math.IsNaN(m.TombstoneBytes) {
		m.TombstoneBytes = 60
		m.warn("An earlier build measured " + m.Profile + " without its indexes, deletes and lightweight " +
			"transactions. If it has any, measure it again, or the disks will be too small.")
	}
	m.BlockMicros, m.DiskReadMicros = blockLoadMicros, deviceReadMicros
	if m.Compaction == timeWindowStrategy && m.WindowSeconds == 0 {
		m.WindowSeconds = int(day / time.Second)
	}

	if m.Version != measurementVersion {
		return nil, fmt.Errorf("its version is %d instead of %d; give the profile instead, to measure again", m.Version,
			measurementVersion)
	}
	m.warnOfIgnoredSkew()
	return m, m.check()
}

// Workload returns what was measured.
func (m *Measurement) Workload() (w Workload, err error) {
	w = Workload{Text: []byte(m.ProfileText), Mix: m.Mix, Consistency: m.Consistency, Replicas: m.Replicas}
	w.Profile, err = profile.Parse(m.Profile, w.Text)
	if err != nil {
		return w, err
	}
	w.Distribution, err = gen.ParseSpec(m.Distribution)
	return w, err
}

// warnOfIgnoredSkew warns if the partitions were chosen evenly although the profile has a skewed key, as version 0.6.0
// did without being asked.
func (m *Measurement) warnOfIgnoredSkew() {
	w, err := m.Workload()
	if err != nil || m.Distribution != evenDistribution {
		return // a verification reports the error
	}
	if skew := w.Profile.KeySkew(); !skew.IsZero() {
		m.warn(sentence("%v was measured with %v, although its partition key has the population %v. Unless --pop "+
			"asked for that, measure it again, or the cluster will be too large.", m.Profile, m.Distribution, skew))
	}
}

func (m *Measurement) check() error {
	positive := []float64{float64(m.Nodes), float64(m.Replicas), float64(len(m.Steps)), m.SampleRows, m.RowBytes,
		m.PartitionRows}
	others := []float64{m.Visits, m.WriteAmplification, m.Rewrites, m.CompactionNanos, m.RowsWritten,
		m.InternodeBytes, m.ClientBytes, m.WriteCPUShare, m.WriteInternodeBytes, m.IdleCores, m.IndexBytes,
		m.TombstoneBytes, m.Deletes, m.Transactions}
	for _, seconds := range []int{m.TTLSeconds, m.GraceSeconds, m.WindowSeconds} {
		if seconds < 0 || seconds > math.MaxInt32 {
			return errors.New("one of its durations is out of range")
		}
	}

	previous := 0.0
	for _, s := range m.Steps {
		positive = append(positive, s.Rate-previous, s.CPUMicros)
		others = append(others, s.BlockLoads)
		previous = s.Rate
	}
	warmups := []Warmup{m.Warmup, m.OverwrittenWarmup}
	if m.Logged != nil {
		if err := m.Logged.check(); err != nil {
			return err
		}
		warmups = append(warmups, m.Logged.Warmup)
	}
	for _, w := range warmups {
		var last WarmupPoint
		for _, p := range w {
			step := p.plus(-1, last)
			positive = append(positive, step.Operations)
			others = append(others, step.BlockLoads, step.BlockBytes, step.DiskReads, step.DiskBytes)
			last = p
		}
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

// saturated returns the step with the highest rate.
func (m *Measurement) saturated() *Step { return &m.Steps[len(m.Steps)-1] }

// coresPerNode returns the CPU that a measured node got for its requests at saturation.
func (m *Measurement) coresPerNode() float64 {
	return m.saturated().Rate * m.saturated().CPUMicros / 1e6 / float64(m.Nodes)
}

// cpuMicrosAt returns the CPU time of an operation at a fraction of the saturated rate. It interpolates between the
// steps, on logarithmic scales. At a higher rate, a node handles more requests per system call, so each costs less.
func (m *Measurement) cpuMicrosAt(fraction float64) float64 {
	rate := min(fraction, 1) * m.saturated().Rate
	i := slices.IndexFunc(m.Steps, func(s Step) bool { return s.Rate >= rate })
	if i <= 0 {
		return m.Steps[0].CPUMicros
	}
	a, b := &m.Steps[i-1], &m.Steps[i]
	position := math.Log(rate/a.Rate) / math.Log(b.Rate/a.Rate)
	return a.CPUMicros * math.Pow(b.CPUMicros/a.CPUMicros, position)
}
