package sizing

import (
	"cmp"
	"fmt"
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

// Need is what a cluster must do, and the assumptions that the user can replace.
type Need struct {
	Rate    float64 // operations per second at the peak
	Average float64 // the mean rate, as a fraction of Rate
	Goals   capacity.Goals
	// Data exists at the start, and Growth is added daily. If both are zero, every write adds a row.
	Data, Growth Amount
	Horizon      time.Duration
	TTL          *time.Duration // nil for that of the table
	Replicas     int
	Survive      Failure
	Utilization  float64 // the most that a resource may be used during the failure
	ReplaceMax   time.Duration
	Retention    time.Duration // of backups; 0 for none

	CPUSpeed float64 // of a core of the machines, relative to a measured one
	Hot      float64 // the fraction of the data that is read
	SSTables float64 // per read; 0 to derive it from the profile
}

// CheckAvailability returns an error if requests at a consistency level cannot survive the failure.
func (n *Need) CheckAvailability(consistency string) error {
	level, err := helenus.ParseConsistency(consistency)
	if err != nil {
		return err
	}
	required := cmp.Or(map[helenus.Consistency]int{helenus.Any: 1, helenus.One: 1, helenus.LocalOne: 1, helenus.Two: 2,
		helenus.Three: 3, helenus.All: n.Replicas}[level], n.Replicas/2+1)
	left := n.Replicas - map[Failure]int{ZoneFailure: (n.Replicas + zones - 1) / zones, NodeFailure: 1}[n.Survive]
	if left < required {
		return fmt.Errorf("no cluster can meet this need: %s requires %d of %d replicas, but --survive %s leaves %d; "+
			"change --replicas, --cl or --survive", level, required, n.Replicas, n.Survive, left)
	}
	return nil
}

func (n *Need) ttl(m *Measurement) time.Duration {
	if n.TTL != nil {
		return *n.TTL
	}
	return time.Duration(m.TTLSeconds) * time.Second
}

// dailyWrites returns the bytes that one replica flushes per day.
func (n *Need) dailyWrites(m *Measurement) float64 {
	return n.Rate * n.Average * m.RowsWritten * m.RowBytes * day.Seconds()
}

func (n *Need) dailyGrowth(m *Measurement) float64 {
	if n.Data.bytes(m)+n.Growth.bytes(m) == 0 {
		return n.dailyWrites(m)
	}
	return n.Growth.bytes(m)
}

// bytesAt returns the size of one replica after some time. Under a TTL, the initial rows expire evenly.
func (n *Need) bytesAt(m *Measurement, after time.Duration) float64 {
	initial := n.Data.bytes(m)
	growth := n.dailyGrowth(m)
	elapsed := days(after)
	if life := days(n.ttl(m)) * expiryLag; life > 0 && growth > 0 {
		elapsed = min(elapsed, life)
		initial *= 1 - elapsed/life
	}
	return initial + growth*elapsed
}

func days(d time.Duration) float64 { return d.Hours() / 24 }
