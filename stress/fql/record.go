package fql

import (
	"fmt"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
)

// Record is one logged request.
type Record struct {
	Position Position
	Start    time.Time
	// Statements has one element, unless IsBatch is set.
	Statements          []Statement
	IsBatch             bool
	BatchType           proto.BatchType
	Consistency, Serial helenus.Consistency // Serial is 0 if the request had none
	PageSize            int32
	IsLaterPage         bool
	// EmptyMayBeUnset is set for Cassandra's logs, which record an unset value as an empty one.
	EmptyMayBeUnset bool
}

// Statement is a statement of a request, with its bound values in the order of the markers.
type Statement struct {
	Keyspace string // the default keyspace; may be empty
	Text     string
	Values   []proto.Value
}

// SizeBytes estimates the memory that the record holds.
func (r *Record) SizeBytes() int {
	size := 256
	for _, s := range r.Statements {
		size += 64 + len(s.Keyspace) + len(s.Text)
		for _, v := range s.Values {
			size += 32 + len(v.Bytes)
		}
	}
	return size
}

// Position is where a record starts.
type Position struct {
	File   string `json:"file"`
	Offset int64  `json:"offset"` // in bytes
}

// String returns the file and the offset.
func (p Position) String() string { return fmt.Sprintf("%s at offset %d", p.File, p.Offset) }

// Reason says why something was skipped.
type Reason string

// The reasons for which a Reader skips something.
const (
	Corrupt    Reason = "corrupt record"
	Unfinished Reason = "unfinished record at the end of a file"
	Unreadable Reason = "corrupt file, whose rest cannot be read"
	TooLarge   Reason = "record above 32 MiB"
	Dropped    Reason = "dropped by the node before it was logged"
	Incomplete Reason = "logged without all of its text and values"
	Redacted   Reason = "redacted, because it is about roles or passwords"
	Failed     Reason = "failed when it was recorded"
)

// Skip counts what was skipped for one reason.
type Skip struct {
	Count int64    `json:"count"`
	First Position `json:"first"`
}

// Skipped counts skipped requests by reason.
type Skipped map[Reason]Skip

// Add counts n requests, of which the first is at the given position.
func (s Skipped) Add(why Reason, at Position, n int64) {
	skip, ok := s[why]
	if !ok {
		skip.First = at
	}
	skip.Count += n
	s[why] = skip
}

// entry is a record, or a part of a batch, as a file has it.
type entry struct {
	Record
	batch string // what the parts of a batch share in a log of Helenus
	skip  Reason // if set, the whole request cannot be replayed
}

// isPlausible reports whether a start time can be real. Cassandra's files have no checksums.
func isPlausible(start time.Time) bool { return start.Year() >= 2000 && start.Year() < 2200 }

func parseBatchType(name string) (_ proto.BatchType, ok bool) {
	switch name {
	case "LOGGED":
		return proto.BatchLogged, true
	case "UNLOGGED":
		return proto.BatchUnlogged, true
	case "COUNTER":
		return proto.BatchCounter, true
	}
	return 0, false
}
