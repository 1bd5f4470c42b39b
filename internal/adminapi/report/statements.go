package report

import (
	"math"
	"time"
)

// StatementsRequest asks for statement statistics.
type StatementsRequest struct {
	// Total selects all calls since the nodes started, instead of the calls of the last four to five minutes.
	Total bool `json:"total,omitempty"`
	// Limit is how many statements are listed, by descending total time. The others are summed. 0 lists all.
	Limit int `json:"limit,omitempty"`
}

// Statements lists what the statements of clients have cost, by descending total time.
type Statements struct {
	Statements []Statement `json:"statements"`
	// Others is the sum of the statements that were evicted or are beyond the limit.
	Others StatementCounts `json:"others"`
	// Withheld is set if texts, roles and clients are missing, because they need the access level administer.
	Withheld bool `json:"withheld,omitempty"`
	// Missing has the addresses of the nodes that are down or did not respond.
	Missing []string `json:"missing,omitempty"`
}

// Sum returns the counts of all statements, including those that are not listed.
func (s *Statements) Sum() StatementCounts {
	sum := s.Others
	for i := range s.Statements {
		sum.Add(&s.Statements[i].StatementCounts)
	}
	return sum
}

// StatementKind says what a statement does.
type StatementKind string

// The kinds of statements.
const (
	ReadStatement   StatementKind = "read" // a SELECT of given partitions
	ScanStatement   StatementKind = "scan" // a SELECT of a token range, or through an index
	InsertStatement StatementKind = "insert"
	UpdateStatement StatementKind = "update"
	DeleteStatement StatementKind = "delete"
	BatchStatement  StatementKind = "batch"
	OtherStatement  StatementKind = "other" // DDL, USE, statements about roles, and invalid statements
)

// Reads reports whether the kind is a SELECT.
func (k StatementKind) Reads() bool { return k == ReadStatement || k == ScanStatement }

// Writes reports whether the kind changes rows.
func (k StatementKind) Writes() bool { return !k.Reads() && k != OtherStatement }

// Statement is the cost of one normalized statement of one role.
type Statement struct {
	// ID is a hash of the table and the whole text, in hexadecimal. It is the same on all nodes.
	ID       string        `json:"id"`
	Role     string        `json:"role,omitempty"` // empty without authentication
	Text     string        `json:"text,omitempty"` // with ? for each value; cut off after 1 KiB
	Kind     StatementKind `json:"kind"`
	Keyspace string        `json:"keyspace,omitempty"`
	Table    string        `json:"table,omitempty"` // for a batch, the table of one of its statements
	StatementCounts
	// P99Micros is rounded up to the end of its bucket in Latencies.
	P99Micros int64           `json:"p99_micros"`
	MaxMicros int64           `json:"max_micros"`
	Latencies []LatencyBucket `json:"latencies,omitempty"` // the non-empty buckets, in ascending order
	// LastSlow and SlowClient describe the latest call that exceeded slow_query_log_timeout.
	LastSlow   time.Time `json:"last_slow,omitzero"`
	SlowClient string    `json:"slow_client,omitempty"`
	// Growth describes one sampled partition to which the statement keeps adding rows without a TTL.
	Growth PartitionGrowth `json:"growth,omitzero"`
}

// ShortID returns the start of the ID, by which the doctor's findings refer to the statement.
func (s *Statement) ShortID() string { return s.ID[:min(len(s.ID), 8)] }

// QualifiedTable returns keyspace.table, or "" if the statement has no table.
func (s *Statement) QualifiedTable() string {
	if s.Table == "" {
		return ""
	}
	return s.Keyspace + "." + s.Table
}

// SetP99 computes P99Micros from Latencies and MaxMicros.
func (s *Statement) SetP99() {
	var timed int64 // Calls also has those that failed early
	for _, b := range s.Latencies {
		timed += b.Count
	}

	rank := int64(math.Ceil(0.99 * float64(timed)))
	s.P99Micros = s.MaxMicros
	for _, b := range s.Latencies {
		rank -= b.Count
		if rank <= 0 {
			s.P99Micros = min(Micros(b.EndNanos), s.MaxMicros)
			return
		}
	}
}

// Micros converts nanoseconds to microseconds, rounding up.
func Micros(nanos int64) int64 { return (nanos + 999) / 1000 }

// LatencyBucket counts the calls that took at most EndNanos, and more than about 80% of that.
type LatencyBucket struct {
	EndNanos int64 `json:"end_nanos"`
	Count    int64 `json:"count"`
}

// PartitionGrowth estimates what one coordinator has added to one partition. Rows that are written again count once.
type PartitionGrowth struct {
	Bytes   int64 `json:"bytes"`
	Seconds int64 `json:"seconds"` // from the first of those writes to the last
}

// StatementCounts are the figures of a statement that can be added up. Each page of a result is a call. Rows and
// tombstones count once, however many replicas have read them.
type StatementCounts struct {
	Calls  int64 `json:"calls"`
	Errors int64 `json:"errors"` // calls that failed
	// Nanos is the total elapsed time at the coordinators, which includes waiting for replicas and disks.
	Nanos      int64 `json:"nanos"`
	Rows       int64 `json:"rows"`       // returned
	Scanned    int64 `json:"scanned"`    // live rows that were read, including the filtered ones
	Filtered   int64 `json:"filtered"`   // rows that a filter rejected; a rejected partition counts as one
	Tombstones int64 `json:"tombstones"` // scanned
	Bytes      int64 `json:"bytes"`      // of results and mutations
	// Partitions counts the partitions that were written, named by a read, or returned by a scan.
	Partitions int64 `json:"partitions"`

	Slow      int64 `json:"slow"` // calls that exceeded slow_query_log_timeout
	SlowNanos int64 `json:"slow_nanos"`
	// Parsed counts how often the text was sent, in unprepared calls and in PREPARE requests.
	Parsed  int64 `json:"parsed"`
	Nulls   int64 `json:"nulls"`   // columns that an INSERT has set to null, each of which is a tombstone
	Deletes int64 `json:"deletes"` // DELETE statements, including those in batches
	// Remote counts the calls for one partition whose coordinator was not among its replicas.
	Remote int64 `json:"remote"`
	// Contended counts the lightweight transactions that had to wait for another one on the same partition.
	Contended int64 `json:"contended"`
	AtOne     int64 `json:"at_one"` // calls at ANY, ONE or LOCAL_ONE, other than lightweight transactions
	// Indexed counts the calls of a SELECT with filters, if each filtered column has an index.
	Indexed int64 `json:"indexed"`
}

// StatementFields is the number of fields of StatementCounts.
const StatementFields = 18

// Fields returns pointers to all fields, in a fixed order.
func (c *StatementCounts) Fields() [StatementFields]*int64 {
	return [...]*int64{&c.Calls, &c.Errors, &c.Nanos, &c.Rows, &c.Scanned, &c.Filtered, &c.Tombstones, &c.Bytes,
		&c.Partitions, &c.Slow, &c.SlowNanos, &c.Parsed, &c.Nulls, &c.Deletes, &c.Remote, &c.Contended, &c.AtOne,
		&c.Indexed}
}

// Add adds other to c.
func (c *StatementCounts) Add(other *StatementCounts) {
	fields := c.Fields()
	for i, n := range other.Fields() {
		*fields[i] += *n
	}
}

// Subtract removes an earlier value of the same counts from c.
func (c *StatementCounts) Subtract(earlier *StatementCounts) {
	fields := c.Fields()
	for i, n := range earlier.Fields() {
		*fields[i] -= *n
	}
}
