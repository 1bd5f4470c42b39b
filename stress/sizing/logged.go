package sizing

import (
	"errors"
	"math"
	"slices"
	"strings"
)

// Logged is what a full query log shows about a table: its rates, and the cache misses of its reads on a copy of the
// real data. MeasureLog returns it.
type Logged struct {
	Reads int64 `json:"reads"`
	// The rates are per second, in the table's busiest minute.
	ReadRate  float64 `json:"reads_per_second"`
	WriteRate float64 `json:"writes_per_second"`
	// ReadShare is the part of the reads in the measurement's mix, which may differ from that in the log.
	ReadShare float64 `json:"read_share_of_mix"`

	// StoredBytes is the size of the copy's SSTables, on all nodes of the datacenter.
	StoredBytes float64 `json:"stored_bytes"`
	Replicas    int     `json:"replicas"`
	// The Operations of Warmup are reads. It is empty if the log has too few.
	Warmup   Warmup    `json:"warmup"`
	EndedBy  WarmupEnd `json:"ended_by,omitempty"`
	Warnings []string  `json:"warnings,omitempty"`
}

// WarmupEnd is why a warm-up has ended.
type WarmupEnd string

// The ends of a warm-up.
const (
	EndComplete WarmupEnd = "complete" // it has hardly any misses left, or has had enough reads
	EndOfLog    WarmupEnd = "log"
	EndOfCache  WarmupEnd = "cache" // the measured nodes have begun to evict
)

// negligibleMisses is the disk reads per read below which a longer log would not change the plan much.
const negligibleMisses = 0.05

func (l *Logged) check() error {
	figures := []float64{l.ReadRate, l.WriteRate, l.ReadShare, 1 - l.ReadShare, l.StoredBytes}
	isInRange := slices.Min(figures) >= 0 && slices.Max(figures) < 1e18
	hasCopy := len(l.Warmup) >= 2 && l.StoredBytes >= 1 && l.Replicas >= 1
	if !isInRange || (len(l.Warmup) > 0 && !hasCopy) {
		return errors.New("some figures of its log are missing or out of range")
	}
	if strings.ContainsAny(strings.Join(l.Warnings, ""), "\r\n") {
		return errors.New("it has a line break in a warning")
	}
	return nil
}

// hasLoggedMisses reports whether a log's reads replace those of the profile.
func (m *Measurement) hasLoggedMisses() bool {
	return m.Logged != nil && len(m.Logged.Warmup) > 0 && m.Logged.ReadShare > 0
}

// loggedWarmup scales the curve of the log down to the sample, and counts its operations as the mix does.
func (m *Measurement) loggedWarmup() Warmup {
	l := m.Logged
	var w Warmup
	for _, p := range l.Warmup {
		p = WarmupPoint{}.plus(m.sampleBytes()/l.StoredBytes, p)
		// As in local.replicaScale, more replicas cost more in proportion, and fewer save nothing.
		p.Operations *= min(float64(l.Replicas)/float64(m.Replicas), 1) / l.ReadShare
		w = append(w, p)
	}
	return w
}

// atLoggedRate returns the table with its rates raised to that of its log, if it asks for that. Datacenters keep their
// proportions, because a log does not say where it was recorded.
func (n *Need) atLoggedRate(t *Table) *Table {
	if !t.RaiseToLog || t.Logged == nil {
		return t
	}
	var given, sites float64
	for _, datacenter := range n.datacenters() {
		given += t.Rates.in(datacenter)
		sites += min(t.Replicas.in(datacenter), 1)
	}
	logged := t.Logged.ReadRate + t.Logged.WriteRate
	if logged <= given {
		return t
	}

	raised := *t
	raised.Rates = ByDatacenter{}
	for _, datacenter := range n.datacenters() {
		share := min(t.Replicas.in(datacenter), 1) / sites
		if given > 0 {
			share = t.Rates.in(datacenter) / given
		}
		raised.Rates[datacenter] = logged * share
	}
	return &raised
}

// explainLog describes what the plan takes from a table's log, and where it contradicts the log.
func (p *Plan) explainLog(de *demand) {
	l := de.Logged
	correct := func(format string, args ...any) {
		p.Corrections = append(p.Corrections, de.Profile+": "+sentence(format, args...))
	}
	p.Warnings = append(p.Warnings, l.Warnings...)
	p.Figures = append(p.Figures, Figure{de.Profile, "Log", sentence("%v reads and %v writes per second in its "+
		"busiest minute", l.ReadRate, l.WriteRate), "measured"})

	reads, writes := de.total*l.ReadShare, de.total*(1-l.ReadShare)
	if excess := max(l.ReadRate-reads, l.WriteRate-writes); excess > demandError*(l.ReadRate+l.WriteRate) {
		correct("the log has %v reads and %v writes per second, but the plan is for %v and %v. Check --rate and --ops.",
			l.ReadRate, l.WriteRate, reads, writes)
	}

	if !de.hasLoggedMisses() {
		if reads > 0 {
			correct("the log is too short to show the skew, with %v reads of this table. The plan assumes %v instead.",
				l.Reads, de.Distribution)
		}
		return
	}
	p.Figures = append(p.Figures, Figure{de.Profile, "Skew", sentence("that of %v logged reads, on a copy with %v in "+
		"%v replicas", l.Warmup[len(l.Warmup)-1].Operations, size(l.StoredBytes), l.Replicas), "measured"})

	machines, factor := p.beyondLog(de)
	if len(machines) == 0 {
		return
	}
	const assumed = "The plan assumes that misses fall no further, so these candidates may be too large."
	names := strings.Join(machines, ", ")
	switch l.EndedBy {
	case EndOfLog:
		correct("the log is too short to fill the cache of %v. %v Record at least %v times as long.", names, assumed,
			estimate(math.Ceil(factor)))
	case EndOfCache:
		correct("the copy has too little memory to show the misses of %v. %v Measure on nodes with more memory.",
			names, assumed)
	}
}

// beyondLog returns the machines among the answers whose caches hold more than the warm-up of a table's log has read,
// and how many times as many reads it takes at least to fill the largest.
func (p *Plan) beyondLog(de *demand) (machines []string, factor float64) {
	measured := de.loggedWarmup()
	for _, a := range p.Answers {
		for _, part := range a.node.parts {
			if part.demand != de || part.misses.DiskReads <= negligibleMisses*part.readRate()*de.Logged.ReadShare {
				continue
			}
			if ratio := part.cachedOperations / measured[len(measured)-1].Operations; ratio > 1 {
				machines = append(machines, a.Machine)
				factor = max(factor, ratio)
			}
		}
	}
	slices.Sort(machines)
	return slices.Compact(machines), factor
}
