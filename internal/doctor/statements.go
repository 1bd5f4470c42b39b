package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// This file has the rules on the statements of the last four to five minutes. Each needs both a bad ratio and a volume
// that matters, so that a few statements typed into cqlsh are never a finding. The thresholds are counts, because
// latencies depend on what else the machines do.

const (
	// guide has a section for each of these rules, under the rule's name.
	guide = "docs/operations/doctor.md"
	// findingsMax is how many statements a rule names. They are the ones that take the most time.
	findingsMax = 3

	// A statement is frequent if it has callsMin calls, or ten per second, and 1/callsShare of all calls.
	callsMin, callsShare = 3000, 20
	// repeatedMin calls show that an application runs a costly statement, and not a person.
	repeatedMin = 20
	// wastedMin is the number of rows or tombstones that must have been read in vain.
	wastedMin = 100_000
	// partitionsMin is the number of partitions that large batches or IN lists must have had together.
	partitionsMin = 10_000
)

// workload is the statements on user tables.
type workload struct {
	statements []*report.Statement
	calls      int64            // of all statements
	deletes    map[string]int64 // by qualified table name
}

func newWorkload(c *Cluster) *workload {
	w := &workload{calls: c.Statements.Sum().Calls, deletes: map[string]int64{}}
	for i := range c.Statements.Statements {
		if s := &c.Statements.Statements[i]; s.Table != "" && s.Calls > 0 && !IsSystemKeyspace(s.Keyspace) {
			w.statements = append(w.statements, s)
			w.deletes[s.QualifiedTable()] += s.Deletes
		}
	}
	return w
}

func (w *workload) isFrequent(calls int64) bool {
	return calls >= callsMin && calls*callsShare >= w.calls
}

// advice is a finding about a statement. Its evidence continues a sentence whose subject is the statement.
type advice struct{ evidence, why, fix string }

// eachStatement turns a check of one statement into a rule. The check returns nil if it finds nothing.
func eachStatement(check func(*workload, *report.Statement) *advice) func(*Cluster) []report.Finding {
	return func(c *Cluster) (out []report.Finding) {
		w := newWorkload(c)
		more := 0
		for _, s := range w.statements {
			a := check(w, s)
			switch {
			case a == nil:
			case len(out) == findingsMax:
				more++
			default:
				out = append(out, report.Finding{Severity: report.Warning, Statement: s.Text, Why: a.why, Fix: a.fix,
					Problem: subject(s) + " " + a.evidence + "."})
			}
		}
		if more > 0 {
			out[len(out)-1].Problem += " So did " + count(more, "cheaper statement") + "."
		}
		return out
	}
}

// subject names a statement without its text, which the caller may not be allowed to see.
func subject(s *report.Statement) string {
	text := "Statement " + s.ShortID() + " on " + s.QualifiedTable()
	if s.Role != "" {
		text += " by role " + s.Role
	}
	return text
}

func isUnprepared(s *report.Statement) bool { return 2*s.Parsed >= s.Calls }

func unprepared(w *workload, s *report.Statement) *advice {
	if !isUnprepared(s) || !w.isFrequent(min(s.Parsed, s.Calls)) {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("was parsed %d times for %d calls", s.Parsed, s.Calls),
		why:      "Parsing takes CPU time on every call, and a driver cannot send such a statement to a replica.",
		fix:      "Prepare it once when the application starts, and bind its values",
	}
}

func boundNulls(_ *workload, s *report.Statement) *advice {
	const nullsMin = 10_000
	if s.Nulls < nullsMin || s.Nulls < s.Calls {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("wrote %d nulls in %d calls", s.Nulls, s.Calls),
		why:      "Each null is a tombstone, which takes space and slows down reads until it is purged.",
		fix:      "Leave the values unset, unless they must erase older ones",
	}
}

func queue(w *workload, s *report.Statement) *advice {
	const perCallMin, perRowMin = 100, 10
	isCostly := s.Tombstones >= wastedMin && s.Calls >= repeatedMin
	isWasteful := s.Tombstones >= perCallMin*s.Calls && s.Tombstones >= perRowMin*s.Rows
	if !isCostly || !isWasteful || w.deletes[s.QualifiedTable()] == 0 {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("scanned %d tombstones per call, to return %s, while rows were being deleted",
			s.Tombstones/s.Calls, rowsPerCall(s)),
		why: "Every read skips all rows that were deleted before its first live one, and fails at " +
			"tombstone_failure_threshold.",
		fix: "Start each read after the last row that was processed, or delete whole partitions instead of rows",
	}
}

func growingPartition(w *workload, s *report.Statement) *advice {
	// The partition has grown noticeably, and at the same rate will be large within the horizon.
	const grownMin, large = 10 << 20, 100 << 20
	const horizon = time.Hour
	g := s.Growth
	projected := float64(g.Bytes) * (1 + horizon.Seconds()/float64(max(g.Seconds, 1)))
	if g.Bytes < grownMin || projected < large || w.deletes[s.QualifiedTable()] > 0 {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("added about %s to one partition in %v, with no TTL and no deletes",
			bytesize.Format(g.Bytes), time.Duration(max(g.Seconds, 1))*time.Second),
		why: "A partition cannot be divided among nodes, and beyond 100 MiB it slows down compaction and repair.",
		fix: "Add a bucket, such as the day or the hour, to the partition key",
	}
}

func filtering(_ *workload, s *report.Statement) *advice {
	const perCallMin, perMatchMin = 100, 20
	isCostly := s.Filtered >= wastedMin && s.Calls >= repeatedMin
	if !isCostly || s.Filtered < perCallMin*s.Calls || s.Filtered < perMatchMin*(s.Scanned-s.Filtered) {
		return nil
	}

	a := &advice{
		evidence: fmt.Sprintf("scanned %d rows per call, to return %s", s.Scanned/s.Calls, rowsPerCall(s)),
		why:      "The cost of a filter grows with the table, and not with the result.",
		fix:      "Put the filtered columns into the primary key of a table for this query",
	}
	if s.Indexed == 0 {
		a.fix += ", or index those that have no index"
		return a
	}

	a.why = "Its columns have indexes. Either they find many rows that fail another condition, or many rows that no " +
		"longer have the value. Queries cause the removal of such stale entries, unless compaction is disabled."
	a.fix = fmt.Sprintf("To remove stale entries now: ctl flush --all %s %s, then ctl garbagecollect --all -g CELL "+
		"%[1]s %[2]s. Otherwise put the filtered columns into the primary key of a table for this query",
		s.Keyspace, s.Table)
	return a
}

func largeAggregate(_ *workload, s *report.Statement) *advice {
	const perCallMin, perRowMin = 10_000, 100
	matched := s.Scanned - s.Filtered
	if s.Calls < repeatedMin || matched < perCallMin*s.Calls || matched < perRowMin*s.Rows {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("combined %d rows per call into %s", matched/s.Calls, rowsPerCall(s)),
		why:      "The coordinator reads all those rows for every call, and times out once there are too many.",
		fix:      "Keep the result in a counter or a summary table, or cache it",
	}
}

func largeBatch(_ *workload, s *report.Statement) *advice {
	const perCallMax = 10 // the default of unlogged_batch_across_partitions_warn_threshold
	if s.Kind != report.BatchStatement || s.Partitions < partitionsMin || s.Partitions <= perCallMax*s.Calls {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("wrote %d partitions per batch", s.Partitions/s.Calls),
		why:      "One coordinator must reach the replicas of all of them, and a retry repeats the whole batch.",
		fix:      "Send concurrent single writes, or one batch per partition",
	}
}

func largeIn(_ *workload, s *report.Statement) *advice {
	const perCallMin = 50
	if s.Kind != report.ReadStatement || s.Partitions < partitionsMin || s.Partitions < perCallMin*s.Calls {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("read %d partitions per call", s.Partitions/s.Calls),
		why:      "One coordinator holds all results and waits for the slowest replica, and a retry repeats them all.",
		fix:      "Send concurrent reads of one partition each",
	}
}

func lwtContention(_ *workload, s *report.Statement) *advice {
	const contendedMin, share = 500, 4
	if s.Contended < contendedMin || s.Contended*share < s.Calls {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("waited for another lightweight transaction in %d of %d calls", s.Contended, s.Calls),
		why:      "The lightweight transactions of a partition run one at a time, so they queue up and time out.",
		fix:      "Spread the rows over more partitions, or let one writer own each partition",
	}
}

func tokenUnaware(w *workload, s *report.Statement) *advice {
	const share = 5 // a random coordinator among four nodes at RF 3 misses in one of four calls
	if isUnprepared(s) || !w.isFrequent(s.Calls) || s.Remote*share < s.Calls {
		return nil
	}
	return &advice{
		evidence: fmt.Sprintf("went to a node without the partition in %d of %d calls", s.Remote, s.Calls),
		why:      "Each such call takes another network hop, and CPU time on one more node.",
		fix:      "Use the token-aware policy of the driver, and bind all columns of the partition key",
	}
}

// weakConsistency finds the tables that are both written and read at one replica, although they have several.
func weakConsistency(c *Cluster) (out []report.Finding) {
	reads, writes := map[string]int64{}, map[string]int64{}
	for _, s := range newWorkload(c).statements {
		switch {
		case !c.hasSeveralReplicas(s.Keyspace):
		case s.Kind.Reads():
			reads[s.QualifiedTable()] += s.AtOne
		default:
			writes[s.QualifiedTable()] += s.AtOne
		}
	}
	for _, name := range slices.Sorted(maps.Keys(reads)) {
		if reads[name] >= callsMin && writes[name] >= callsMin {
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem: fmt.Sprintf("%s had %d writes and %d reads at consistency level ONE or LOCAL_ONE.", name,
					writes[name], reads[name]),
				Why: "Such a read can miss an acknowledged write, and such a write can be lost with one disk. Most " +
					"drivers use this level unless the application chooses another.",
				Fix: "Use LOCAL_QUORUM for both, or ignore this rule if stale results are acceptable",
			})
		}
	}
	return out
}

func (c *Cluster) hasSeveralReplicas(keyspace string) bool {
	replicas := 0
	for _, ks := range c.Keyspaces {
		if ks.Name != keyspace {
			continue
		}
		for _, factor := range ks.Options {
			n, _ := strconv.Atoi(factor) // other options count as 0
			replicas += n
		}
	}
	return min(replicas, len(c.Nodes)) > 1
}

func rowsPerCall(s *report.Statement) string {
	if s.Rows < s.Calls {
		return "less than one row"
	}
	return count(int(s.Rows/s.Calls), "row")
}

// IsAboutStatements reports whether a rule judges the statements of applications.
func IsAboutStatements(name string) bool {
	return slices.ContainsFunc(rules(), func(r rule) bool { return r.name == name && r.statements })
}
