package sstable

import (
	"fmt"
	"hash/crc64"
)

// AppendPrefixes appends the token prefixes of the SSTable's keys that lie in [first, last], in ascending order. It
// reads only Index.db, and bypasses the cache.
func (t *Table) AppendPrefixes(dst []uint64, first, last uint64) ([]uint64, error) {
	if t.openErr != nil {
		return dst, t.openErr
	}
	m := segmentBuilder{index: spanReader{ahead: true}}
	from, err := t.summary.before(first, false)
	if err != nil {
		return dst, err
	}
	for at := max(from, 0); at < t.summary.count; at++ {
		if err := m.read(t, at, false); err != nil {
			return dst, err
		}
		for _, prefix := range m.prefixes {
			if prefix > last {
				return dst, nil
			}
			if prefix >= first {
				dst = append(dst, prefix)
			}
		}
	}
	return dst, nil
}

// fingerprintBlocks is how many checksums from each end of a large Data.db go into its fingerprint, along with its
// size. A start needs the fingerprints of all SSTables, and must not read more as they grow.
const fingerprintBlocks = 1024

// Fingerprint identifies the SSTable by its name and contents. It survives restarts and relabeling, and differs for a
// later SSTable that reuses the name.
func (t *Table) Fingerprint() uint64 {
	if sum := t.fingerprint.Load(); sum != 0 {
		return sum
	}
	h := crc64.New(crc64.MakeTable(crc64.ECMA))
	m := t.meta
	// Include the timestamp and TTL bounds as well as the checksums of Data. Data stores times relative to a base, so
	// two SSTables with different times can have identical Data files.
	_, _ = fmt.Fprintln(h, t.opts.Descriptor, m.MinTimestamp, m.MaxTimestamp, m.MinLocalTime, m.MaxLocalTime, m.MinTTL,
		m.MaxTTL)
	sums := t.files.sums[Data]
	b := make([]byte, 0, 4)
	for i, n := int64(0), sums.blocks(); i < n; i++ {
		if i == fingerprintBlocks && n > 2*fingerprintBlocks {
			_, _ = fmt.Fprintln(h, sums.bytes)
			i = n - fingerprintBlocks
		}
		sum, err := sums.sum(i, false)
		if err != nil {
			return h.Sum64() // This matches no fingerprint that was computed without an error.
		}
		_, _ = h.Write(appendU32(b, sum)) // writing to a hash cannot fail
	}
	t.fingerprint.Store(h.Sum64())
	return h.Sum64()
}

// KnownFingerprint is like Fingerprint, but returns 0 if the SSTable's checksums cannot be read.
func (t *Table) KnownFingerprint() uint64 {
	t.Fingerprint()
	return t.fingerprint.Load()
}
