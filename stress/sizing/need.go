package sizing

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"helenus"
	"helenus/stress/capacity"
)

// zones is the number of zones or racks of a recommended cluster, as in the Terraform module.
const zones = 3

const (
	mib, gib      = 1 << 20, 1 << 30
	day           = 24 * time.Hour
	hoursPerMonth = 730
)

// Failure is what may be down while the cluster still meets its objectives.
type Failure string

// The failures.
const (
	ZoneFailure Failure = "zone"
	NodeFailure Failure = "node"
	NoFailure   Failure = "none"
)

// surge returns the factor by which the failure raises the load of the other nodes. That is exact for reads, and
// pessimistic for writes, where it stands for the cost of hints.
func (f Failure) surge(nodes float64) float64 {
	return nodes / (nodes - map[Failure]float64{ZoneFailure: nodes / zones, NodeFailure: 1}[f])
}

// Amount is an amount of data, in rows or else in bytes on disk, for one replica.
type Amount struct{ Rows, Bytes float64 }

func (a Amount) bytes(m *Measurement) float64 { return a.Bytes + a.Rows*m.RowBytes }

// ByDatacenter has a figure for each datacenter. The one for the name "" applies to those that are not listed.
type ByDatacenter map[string]float64

func (b ByDatacenter) in(datacenter string) float64 {
	if x, listed := b[datacenter]; listed {
		return x
	}
	return b[""]
}

// Max returns the highest figure.
func (b ByDatacenter) Max() (most float64) {
	for _, x := range b {
		most = max(most, x)
	}
	return most
}

// Table is the load on one table.
type Table struct {
	*Measurement
	Rates    ByDatacenter // clients' operations per second at the peak
	Replicas ByDatacenter
	Data     Amount // exists at the start
	// Growth is added daily. If it is nil, every write adds a row if the table has no Data or has time windows, and
	// any other table does not grow.
	Growth *Amount
	TTL    *time.Duration // nil for that of the table
	Hot    float64        // the part of the data over which the profile's reads are distributed
	// RaiseToLog raises Rates, which may be nil, to the rate of Measurement.Logged.
	RaiseToLog bool
}

// Need is what a cluster must do, and the assumptions that the user can replace.
type Need struct {
	Tables      []*Table
	Average     float64        // the mean rate, as a fraction of the peak
	Goals       capacity.Goals // only Verify tests them
	Horizon     time.Duration
	Survive     Failure
	Utilization float64 // the most that a resource may be used during the failure
	ReplaceMax  time.Duration
	Retention   time.Duration // of backups; 0 for none
	Undelete    time.Duration // for which the bucket keeps the objects that pruning has deleted
	CPUSpeed    float64       // of a core of the machines, relative to a measured one
}

// datacenters returns the sorted names of the datacenters, or the one name "" if no table names any.
func (n *Need) datacenters() []string {
	names := map[string]bool{}
	for _, t := range n.Tables {
		for _, figures := range []ByDatacenter{t.Rates, t.Replicas} {
			for name := range figures {
				names[name] = true
			}
		}
	}
	if len(names) > 1 {
		delete(names, "")
	}
	return slices.Sorted(maps.Keys(names))
}

// CheckAvailability returns an error if some requests of a table's workload cannot survive the failure. Operations may
// have their own consistency levels in the profile. No run would show the problem, because no node is stopped.
func (n *Need) CheckAvailability(t *Table, w *Workload) error {
	if err := n.checkLevel(t, w.Consistency); err != nil {
		return err
	}
	weights, err := w.weights()
	if err != nil {
		return err
	}
	for _, operation := range weights {
		level := w.Profile.LevelOf(operation.Name)
		if level == nil || operation.Share == 0 {
			continue
		}
		if err := n.checkLevel(t, level.String()); err != nil {
			return fmt.Errorf("the consistencyLevel of %s in %s: %w", operation.Name, w.Profile.File, err)
		}
	}
	return nil
}

// checkMeasuredAvailability is CheckAvailability for the workload of a table's measurement.
func (n *Need) checkMeasuredAvailability(t *Table) error {
	w, err := t.Workload()
	if err != nil { // only a verification needs a valid profile
		return n.checkLevel(t, t.Consistency)
	}
	return n.CheckAvailability(t, &w)
}

// checkLevel returns an error if a table's requests at a consistency level cannot survive the failure.
func (n *Need) checkLevel(t *Table, consistency string) error {
	level, err := helenus.ParseConsistency(consistency)
	if err != nil {
		return err
	}
	for _, datacenter := range n.datacenters() {
		if t.Rates.in(datacenter) == 0 {
			continue
		}
		replicas := int(t.Replicas.in(datacenter))
		if replicas == 0 {
			return fmt.Errorf("a table has requests but no replicas in %s; change its rate or replicas", datacenter)
		}
		required := cmp.Or(map[helenus.Consistency]int{helenus.Any: 1, helenus.One: 1, helenus.LocalOne: 1,
			helenus.Two: 2, helenus.Three: 3, helenus.All: replicas}[level], replicas/2+1)
		left := replicas - map[Failure]int{ZoneFailure: (replicas + zones - 1) / zones, NodeFailure: 1}[n.Survive]
		if left < required {
			return fmt.Errorf("no cluster can meet this need: %s requires %d of %d replicas, but --survive %s leaves "+
				"%d; change --replicas, --cl or --survive", level, required, replicas, n.Survive, left)
		}
	}
	return nil
}

// demand is a table with the figures that follow from the rest of the need.
type demand struct {
	*Table
	need   *Need
	goals  capacity.Goals // those of the need that apply to its operations
	total  float64        // operations per second in all datacenters
	copies float64        // replicas in all datacenters
	sites  float64        // datacenters that have replicas
	logged Warmup         // of the log's reads, if it applies
}

// loads checks the need, and returns the demand of each table.
func (n *Need) loads() (all []*demand, err error) {
	var operations []capacity.Operation
	for _, t := range n.Tables {
		t = n.atLoggedRate(t)
		l := &demand{Table: t, need: n}
		if t.hasLoggedMisses() {
			l.logged = t.loggedWarmup().extend(t.sampleBytes())
		}
		for _, datacenter := range n.datacenters() {
			l.total += t.Rates.in(datacenter)
			l.copies += t.Replicas.in(datacenter)
			l.sites += min(t.Replicas.in(datacenter), 1)
		}
		for _, g := range n.Goals {
			if own := (capacity.Goals{g}); own.Fit(t.Operations) == nil {
				l.goals = append(l.goals, own...)
			}
		}
		switch err := n.checkMeasuredAvailability(t); {
		case err != nil:
			return nil, err
		case t.Measurement.Replicas == 1 && l.copies > 1:
			return nil, fmt.Errorf("%s was measured with one replica, which does not show the cost of replication; "+
				"measure again", t.Profile)
		case l.dataBytes() == 0:
			return nil, fmt.Errorf("the amount of data of %s is unknown; give --data or --growth", t.Profile)
		}
		all = append(all, l)
		operations = append(operations, t.Operations...)
	}
	return all, n.Goals.Fit(operations)
}

func (de *demand) ttl() time.Duration {
	if de.TTL != nil {
		return *de.TTL
	}
	return time.Duration(de.TTLSeconds) * time.Second
}

// dailyWrites returns the bytes that one replica flushes per day.
func (de *demand) dailyWrites() float64 {
	return de.total * de.need.Average * de.RowsWritten * de.RowBytes * day.Seconds()
}

func (de *demand) dailyGrowth() float64 {
	switch {
	case de.Growth != nil:
		return de.Growth.bytes(de.Measurement)
	case de.Data == Amount{} || de.WindowSeconds > 0:
		return de.dailyWrites()
	}
	return 0
}

// overwrites reports whether most writes replace rows, instead of adding to the data.
func (de *demand) overwrites() bool { return de.dailyWrites() > 2*de.dailyGrowth() }

// writesUntilExpiry returns the most that one replica is sent during the TTL, or 0 without one.
func (de *demand) writesUntilExpiry() float64 {
	return de.operationsIn(de.ttl()) * de.RowsWritten * de.RowBytes
}

// assumesOverwrites reports whether the table's size can only stay as given because most writes replace rows before
// they expire, although the user has not said so.
func (de *demand) assumesOverwrites() bool {
	return de.Growth == nil && de.dailyGrowth() == 0 && exceeds(de.writesUntilExpiry(), de.Data.bytes(de.Measurement))
}

// exceeds reports whether one amount is larger than another by more than the error of the model.
func exceeds(a, b float64) bool { return a > b*(1+demandError) }

// corrections describes each contradiction between the table's size, growth, TTL and writes, and how it is resolved.
func (de *demand) corrections() (all []string) {
	add := func(format string, args ...any) { all = append(all, de.Profile+": "+sentence(format, args...)) }
	data := de.Data.bytes(de.Measurement)
	kept := de.writesUntilExpiry()

	if de.assumesOverwrites() {
		add("its writes of %v per day would add up to %v within the TTL of %v, but --data is %v. The plan assumes "+
			"that %v of the writes replace rows. If each write adds a row, leave out --data; otherwise give --growth.",
			size(de.dailyWrites()), size(kept), ttlText(de.ttl()), size(data), percent(1-data/kept))
	}
	if de.ttl() > 0 && exceeds(data, kept) {
		add("--data is %v, but its writes can keep only %v from expiring with the TTL of %v. The plan has space for "+
			"all the data, and capacity for no other writes. Check --rate, --ops and --ttl.",
			size(data), size(kept), ttlText(de.ttl()))
	}
	if exceeds(de.dailyGrowth(), de.dailyWrites()) {
		add("--growth is %v per day, but its writes add at most %v. The plan has space for the growth, and capacity "+
			"for no other writes. Check --rate, --ops and --average.", size(de.dailyGrowth()), size(de.dailyWrites()))
	}
	return all
}

// warmup returns the curve that applies. Reads of rows that were overwritten meet versions in several SSTables.
func (de *demand) warmup() Warmup {
	if de.logged != nil {
		return de.logged
	}
	if de.overwrites() && len(de.OverwrittenWarmup) > 0 {
		return de.OverwrittenWarmup
	}
	return de.Warmup
}

// hot returns the part of the data to which the curve applies. A log's reads already show which part is read.
func (de *demand) hot() float64 {
	if de.logged != nil {
		return 1
	}
	return de.Hot
}

// meanOver returns the highest mean rate during some time, as a fraction of the peak. Each day's operations are assumed
// to come at the peak rate, one after the other.
func (de *demand) meanOver(d time.Duration) float64 {
	if d <= 0 {
		return 1
	}
	whole, rest := math.Modf(days(d))
	return (whole*de.need.Average + min(rest, de.need.Average)) / days(d)
}

// operationsIn returns the most operations that all datacenters get during some time.
func (de *demand) operationsIn(d time.Duration) float64 {
	return de.total * de.meanOver(d) * d.Seconds()
}

// bytesAt returns the size of one replica's live rows after some time. Under a TTL, the initial rows expire evenly.
func (de *demand) bytesAt(after time.Duration) float64 {
	initial := de.Data.bytes(de.Measurement)
	growth := de.dailyGrowth()
	elapsed := days(after)
	if life := days(de.ttl()); life > 0 && growth > 0 {
		elapsed = min(elapsed, life)
		initial *= 1 - elapsed/life
		growth *= de.meanOver(de.ttl()) / de.need.Average
	}
	return initial + growth*elapsed
}

// dataBytes returns the size of one replica at its largest.
func (de *demand) dataBytes() float64 { return max(de.bytesAt(0), de.bytesAt(de.need.Horizon)) }

func days(d time.Duration) float64 { return d.Hours() / 24 }
