package assert

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

// Step is an operation that can destroy data. Each verifies its precondition just before it acts, with code that is
// separate from the code that made the decision. See doc.go.
type Step uint8

// The steps.
const (
	RepairDeletion   Step = iota // a read repair or a repair sends a deletion
	PurgeTombstones              // a compaction purges tombstones
	DropSSTable                  // a compaction drops an expired SSTable without reading it
	Cleanup                      // a cleanup removes partitions
	DiscardCommitLog             // commit log records are discarded, or their segment is recycled
	DiscardHint                  // a hint leaves its queue
	RecordRepair                 // a repair time is recorded
	StepCount                    // the number of steps
)

var stepNames = [StepCount]string{"repair_deletion", "purge_tombstones", "drop_sstable", "cleanup",
	"discard_commitlog", "discard_hint", "record_repair"}

// String returns the step's name in the log and in the metric.
func (s Step) String() string { return stepNames[s] }

// RefusedError reports that a Step was not taken, because its precondition does not hold.
type RefusedError struct {
	Step   Step
	Reason error
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("internal error: refused step %s, which could destroy data: %v; please report this bug",
		e.Step, e.Reason)
}

// Refusals counts and logs the steps that a node has refused. It is safe for concurrent use. A nil *Refusals is valid:
// steps are refused all the same, but not counted or logged.
type Refusals struct {
	Log *slog.Logger

	counts  [StepCount]atomic.Uint64
	nextLog [StepCount]atomic.Int64 // Unix nanoseconds
}

// refusalLogInterval is the least time between two log lines about the same step. Every read of a key may meet the
// same fault.
const refusalLogInterval = 10 * time.Second

// Check takes the result of verifying a step's precondition. If violation is nil, it returns nil. Otherwise it counts
// and logs the violation, with attrs as extra log fields, and returns a *RefusedError. The caller must then not take
// the step.
func (r *Refusals) Check(step Step, violation error, attrs ...any) error {
	if violation == nil {
		return nil
	}
	if r != nil {
		r.report(step, violation, attrs)
	}
	return &RefusedError{Step: step, Reason: violation}
}

func (r *Refusals) report(step Step, violation error, attrs []any) {
	total := r.counts[step].Add(1)
	now := time.Now().UnixNano()
	next := r.nextLog[step].Load()
	if now >= next && r.nextLog[step].CompareAndSwap(next, now+int64(refusalLogInterval)) {
		fields := []any{"step", step.String(), "error", violation, "total", total}
		r.Log.Error("refused a step that could destroy data", append(fields, attrs...)...)
	}
}

// Count returns how often a step has been refused.
func (r *Refusals) Count(step Step) uint64 { return r.counts[step].Load() }
