package backup

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"helenus/agent/clock"
	"helenus/agent/job"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// BackdatedWrites records in the metadata which tables have received backdated writes through this node; see
// meta.Backdating. It does so even while backup is disabled, because a later base backup can have such a write. It is
// safe for concurrent use.
type BackdatedWrites struct {
	metadata meta.Committer
	clock    *clock.Clock
	wake     chan struct{}

	mu      checked.Mutex
	pending map[schema.TableID]bool
}

// NewBackdatedWrites returns a BackdatedWrites, which records nothing until its Controller runs.
func NewBackdatedWrites(metadata meta.Committer, clock *clock.Clock) *BackdatedWrites {
	return &BackdatedWrites{
		metadata: metadata,
		clock:    clock,
		wake:     make(chan struct{}, 1),
		pending:  map[schema.TableID]bool{},
	}
}

// Add reports a backdated write to a table. It does not wait for the record, because writes must not depend on a
// majority of the metadata voters.
func (b *BackdatedWrites) Add(table schema.TableID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending[table] = true
	signal(b.wake)
}

// Controller returns the job that commits the records.
func (b *BackdatedWrites) Controller() job.Controller {
	return job.Controller{Kind: "backdated_writes", OnNode: b.record, Wake: b.wake}
}

func (b *BackdatedWrites) record(ctx context.Context, _ *meta.State) error {
	b.mu.Lock()
	tables := slices.SortedFunc(
		maps.Keys(b.pending),
		func(a, b schema.TableID) int { return bytes.Compare(a[:], b[:]) },
	)
	clear(b.pending)
	b.mu.Unlock()
	if len(tables) == 0 {
		return nil
	}
	if _, err := b.metadata.Commit(ctx, meta.RecordBackdating{Tables: tables, Now: b.clock.Now().Unix()}); err != nil {
		for _, table := range tables {
			b.Add(table)
		}
		return fmt.Errorf("record backdated writes: %w", err)
	}
	return nil
}
