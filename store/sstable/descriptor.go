package sstable

import (
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"helenus/internal/vfs"
)

// ID distinguishes the SSTables of one table. It is a decimal sequence number, or has Cassandra's 28-character UUID
// form; see FORMAT.md.
type ID string

// SequenceID returns the ID with sequence number n.
func SequenceID(n uint64) ID { return ID(strconv.FormatUint(n, 10)) }

// The parts of a UniqueID. Cassandra's own IDs have a digit other than 0 before uniqueSequenceAt.
const (
	uuidIDLength         = 28
	uniqueSequenceAt     = 16
	uniqueSequenceDigits = 7
	uniqueRandomDigits   = 5
	// uuidEpochSeconds is the time from 1582-10-15, at which the timestamps of UUIDs begin, to 1970.
	uuidEpochSeconds = 12_219_292_800
)

// UniqueID returns an ID in the UUID form that has a sequence number, a time and a random part. It differs from the ID
// that a copy of the node gives the same number. Cassandra reads it from 4.1 on.
func UniqueID(n uint64, now time.Time, random uint64) ID {
	const secondsPerDay = 24 * 60 * 60
	seconds := uint64(max(0, now.Unix()+uuidEpochSeconds))
	return ID(base36(seconds/secondsPerDay, 4) + "_" + base36(seconds%secondsPerDay, 4) + "_" +
		base36(uint64(now.Nanosecond()/100), 5) + "0" + base36(n, uniqueSequenceDigits) +
		base36(random, uniqueRandomDigits))
}

// base36 returns the last digits of n, padded with zeros.
func base36(n uint64, digits int) string {
	text := strings.Repeat("0", digits) + strconv.FormatUint(n, 36)
	return text[len(text)-digits:]
}

// Sequence returns the ID's sequence number, or false for a UUID that Cassandra has chosen.
func (id ID) Sequence() (uint64, bool) {
	if id.isUUID() {
		if id[uniqueSequenceAt-1] != '0' {
			return 0, false
		}
		n, err := strconv.ParseUint(string(id[uniqueSequenceAt:][:uniqueSequenceDigits]), 36, 63)
		return n, err == nil
	}

	if len(id) > 1 && id[0] == '0' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(id), 10, 63)
	return n, err == nil
}

func (id ID) valid() bool {
	_, hasSequence := id.Sequence()
	return hasSequence || id.isUUID()
}

func (id ID) isUUID() bool {
	if len(id) != uuidIDLength || id[4] != '_' || id[9] != '_' {
		return false
	}
	for i := range len(id) {
		c := id[i]
		isSeparator := i == 4 || i == 9
		isDigit := '0' <= c && c <= '9'
		isLetter := 'a' <= c && c <= 'z'
		if !isSeparator && !isDigit && !isLetter {
			return false
		}
	}
	return true
}

// Descriptor identifies an SSTable within a directory.
type Descriptor struct {
	Version Version
	ID      ID
}

// String returns the common prefix of the SSTable's file names, such as nb-1-big.
func (d Descriptor) String() string {
	return string(d.Version) + "-" + string(d.ID) + "-" + d.Version.format()
}

func (v Version) format() string {
	if v == da {
		return "bti"
	}
	return "big"
}

// File is a component's file name.
func (d Descriptor) File(c Component) string { return d.String() + "-" + string(c) }

// Component identifies one file of an SSTable by the suffix of its name.
type Component string

// The SSTable components. Checksums is specific to Helenus; see FORMAT.md.
const (
	Data            Component = "Data.db"
	Index           Component = "Index.db"
	Summary         Component = "Summary.db"
	Filter          Component = "Filter.db"
	Statistics      Component = "Statistics.db"
	CompressionInfo Component = "CompressionInfo.db"
	CRC             Component = "CRC.db"
	Digest          Component = "Digest.crc32"
	Checksums       Component = "Checksums.db"
	TOC             Component = "TOC.txt"

	partitionTrie Component = "Partitions.db"
	rowTrie       Component = "Rows.db"
)

// Known reports whether Helenus reads or writes a component of this name.
func (c Component) Known() bool {
	return c == partitionTrie || c == rowTrie || slices.Contains(streamableComponents[:], c)
}

// ParseFile parses an SSTable file name. It returns false for any other file.
func ParseFile(name string) (Descriptor, Component, bool) {
	parts := strings.SplitN(name, "-", 4)
	if len(parts) != 4 || len(parts[0]) != 2 || parts[3] == "" || strings.HasSuffix(name, ".tmp") {
		return Descriptor{}, "", false
	}
	d := Descriptor{Version(parts[0]), ID(parts[1])}
	if !d.ID.valid() || parts[2] != d.Version.format() {
		return Descriptor{}, "", false
	}
	return d, Component(parts[3]), true
}

// List returns the SSTables in a directory. SSTables with sequence IDs come first, in ascending order. The first result
// has every SSTable with a Data file, even if other components are missing, since Open may be able to rebuild them. The
// second result has the groups of files without a Data file. The caller can log those, but they are never deleted. Call
// Recover before List, to clean up after a crash.
func List(fs vfs.FS, dir string) (sets, incomplete []Descriptor, err error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("sstable: list %s: %w", dir, err)
	}
	found := map[Descriptor]bool{}
	for _, name := range names {
		if d, c, ok := ParseFile(name); ok {
			found[d] = found[d] || (c == Data && !vfs.IsDir(fs, vfs.Join(dir, name)))
		}
	}
	for d, readable := range found {
		if readable {
			sets = append(sets, d)
		} else {
			incomplete = append(incomplete, d)
		}
	}
	sortDescriptors(sets)
	sortDescriptors(incomplete)
	return sets, incomplete, nil
}

func sortDescriptors(ds []Descriptor) {
	sort.Slice(ds, func(i, j int) bool {
		a, aok := ds[i].ID.Sequence()
		b, bok := ds[j].ID.Sequence()
		if aok != bok {
			return aok
		}
		if aok && a != b {
			return a < b
		}
		return ds[i].String() < ds[j].String()
	})
}

func path(dir string, d Descriptor, c Component) string { return vfs.Join(dir, d.File(c)) }
