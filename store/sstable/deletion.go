package sstable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"helenus/store/row"
)

// errDeletion reports a deletion time that no valid SSTable contains.
var errDeletion = errors.New("invalid deletion time")

// errOverflowedExpiry reports a negative expiry time, which Cassandra wrote for long TTLs until CASSANDRA-14092.
var errOverflowedExpiry = fmt.Errorf("%w: it is negative, as after a TTL that ends beyond 2038; in Cassandra, "+
	"run nodetool scrub --reinsert-overflowed-ttl", errDeletion)

const (
	deletionSizeMax = 12
	liveOA          = 0x80 // in oa, a single byte that means "not deleted"

	// In nb, this pair of local deletion time and timestamp means "not deleted".
	liveLocalTimeNB = math.MaxInt32
	liveTimestampNB = 1 << 63 // the bits of math.MinInt64
)

// appendDeletion encodes a deletion as it appears in a partition header or a promoted index. Version nb writes the
// local deletion time and then the timestamp. Version oa writes them in the opposite order, or writes the single byte
// liveOA if nothing is deleted.
func (l layout) appendDeletion(dst []byte, d row.Deletion) []byte {
	if !l.longDeletionTime {
		if d.IsLive() {
			return appendU64(appendU32(dst, liveLocalTimeNB), liveTimestampNB)
		}
		return appendU64(appendU32(dst, uint32(d.LocalTime)), uint64(d.Timestamp))
	}
	if d.IsLive() {
		return append(dst, liveOA)
	}
	return appendU32(appendU64(dst, uint64(d.Timestamp)), uint32(d.LocalTime))
}

// deletion decodes a deletion at the start of b and returns its encoded size, or 0 if b is too short.
func (l layout) deletion(b []byte) (d row.Deletion, size int, err error) {
	if !l.longDeletionTime {
		if len(b) < deletionSizeMax {
			return d, 0, nil
		}
		d = row.Deletion{
			LocalTime: int64(int32(binary.BigEndian.Uint32(b))),
			Timestamp: int64(binary.BigEndian.Uint64(b[4:])),
		}
		return normalizeDeletion(d), deletionSizeMax, checkLocal(d)
	}
	if len(b) < 1 {
		return d, 0, nil
	}
	if b[0] == liveOA {
		// No stored timestamp begins with this byte; see row.WideDeletionTimestampMin.
		return row.Live(), 1, nil
	}
	if len(b) < deletionSizeMax {
		return d, 0, nil
	}
	d = row.Deletion{
		Timestamp: int64(binary.BigEndian.Uint64(b)),
		LocalTime: localTimeOA(binary.BigEndian.Uint32(b[8:])),
	}
	return normalizeDeletion(d), deletionSizeMax, nil
}

// normalizeDeletion returns row.Live() if d has no timestamp, whatever its local time is, and d otherwise. This lets
// callers compare deletions with ==.
func normalizeDeletion(d row.Deletion) row.Deletion {
	if d.Timestamp == row.NoTimestamp {
		return row.Live()
	}
	return d
}

// checkLocal rejects a negative local deletion time.
func checkLocal(d row.Deletion) error {
	if d.LocalTime < 0 {
		return errDeletion
	}
	return nil
}
