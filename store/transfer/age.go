package transfer

import (
	"fmt"
	"math"
	"time"

	"helenus/store/sstable"
)

// Age has the extreme times of some SSTables. NoAge returns the Age of an empty set of SSTables.
type Age struct {
	MinTimestamp, MaxTimestamp int64 // in microseconds
	MinLocalTime               int64 // the earliest deletion or expiry, in Unix seconds; see sstable.Meta
}

// NoAge returns the Age of no SSTables.
func NoAge() Age {
	return Age{MinTimestamp: math.MaxInt64, MaxTimestamp: math.MinInt64, MinLocalTime: math.MaxInt64}
}

// AgeOf returns the Age of one SSTable.
func AgeOf(m *sstable.Meta) Age {
	return Age{MinTimestamp: m.MinTimestamp, MaxTimestamp: m.MaxTimestamp, MinLocalTime: m.MinLocalTime}
}

// Age returns the Age of the staged SSTables.
func (in *Staging) Age() (Age, error) {
	age := NoAge()
	err := in.each(func(f *sstable.Table) error {
		age = age.With(AgeOf(f.Meta()))
		return nil
	})
	return age, err
}

// With returns the Age of the SSTables of a and b together.
func (a Age) With(b Age) Age {
	return Age{
		MinTimestamp: min(a.MinTimestamp, b.MinTimestamp),
		MaxTimestamp: max(a.MaxTimestamp, b.MaxTimestamp),
		MinLocalTime: min(a.MinLocalTime, b.MinLocalTime),
	}
}

// Oldest returns the Unix second of the earliest timestamp or deletion time.
func (a Age) Oldest() int64 { return min(a.MinTimestamp/1e6, a.MinLocalTime) }

// IsKnown reports whether no timestamp is after the Unix second until. A later one does not tell when its row was
// written.
func (a Age) IsKnown(until int64) bool { return a.MaxTimestamp/1e6 <= until }

// Check rejects SSTables whose lowest timestamp is before the Unix second from, unless that is 0. Such a row may have
// been deleted by a tombstone that the table has since purged, and adding the row would bring it back. It then also
// rejects them unless their age IsKnown.
func (a Age) Check(from, until int64) error {
	at := func(second int64) string { return time.Unix(second, 0).UTC().Format(time.DateTime) }
	var data string
	switch {
	case from <= 0:
		return nil
	case a.MinTimestamp/1e6 < from:
		data = "data from " + at(a.MinTimestamp/1e6)
	case !a.IsKnown(until):
		data = fmt.Sprintf("data of unknown age, because its timestamp %d is in the future", a.MaxTimestamp)
	default:
		return nil
	}
	return fmt.Errorf("an SSTable has %s, and this table's tombstones from before %s may have been purged, so deleted "+
		"rows could come back. TRUNCATE the table first, or add --bring-back-deleted to accept that", data, at(from))
}
