package sstable

import (
	"fmt"
	"math"

	"helenus/store/row"
)

// Version is a version of the file format: two letters in every file name.
type Version string

// The versions that Writer can write.
const (
	NB Version = "nb"
	OA Version = "oa"
)

// layout lists the features in which the format versions differ.
type layout struct {
	// longDeletionTime means that local deletion times are unsigned 32-bit seconds, which reach beyond 2038. It also
	// changes the encoding of deletions; see appendDeletion.
	longDeletionTime bool
	// improvedMinMax means that Statistics.db stores the range of clusterings as a typed slice instead of two lists of
	// values, and also stores the first and last key and the token space covered.
	improvedMinMax bool
}

func (v Version) layout() (layout, error) {
	switch v {
	case NB:
		return layout{}, nil
	case OA:
		return layout{longDeletionTime: true, improvedMinMax: true}, nil
	}
	return layout{}, fmt.Errorf("unsupported SSTable format version %q (supported: nb, oa)", string(v))
}

// These are the largest local deletion times that each version can store, in Unix seconds. Cassandra reserves larger
// values to mean "not deleted" and "invalid".
const (
	maxLocalTimeNB = math.MaxInt32 - 1
	maxLocalTimeOA = math.MaxUint32 - 2
)

// VersionFor returns the oldest version that can represent maxLocalTime, the largest local deletion time to be written
// (ignoring row.NoDeletionTime). It prefers nb, which every Cassandra since 4.0 reads.
func VersionFor(maxLocalTime int64) Version {
	if maxLocalTime > maxLocalTimeNB && maxLocalTime != row.NoDeletionTime {
		return OA
	}
	return NB
}

func (l layout) maxLocalTime() int64 {
	if l.longDeletionTime {
		return maxLocalTimeOA
	}
	return maxLocalTimeNB
}
