package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"helenus/agent/job"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// A corrupt block heals in three steps, each of which has a controller. A read or the scan finds it. An examination
// turns it into the loss of the partitions that it holds. A refetch then replaces those. The examinations go on
// meanwhile, and end the loss if the SSTable becomes readable or returns.

const (
	// examineInterval is how often the node looks for SSTables whose next examination is due, while it has any.
	examineInterval = 2 * time.Second
	// healInterval is how often healing checks whether the replicas and the space that it waits for are there.
	healInterval = 5 * time.Second
	// healBackoffMax is the longest pause after refetches that have begun and failed.
	healBackoffMax = 10 * time.Minute
	// failingDiskFaults is the count of store.Store.DiskFaults from which the node heals only once per
	// failingDiskPause. Each refetch aborts repairs and rewrites SSTables, which is wasted on a disk that goes on
	// corrupting them.
	failingDiskFaults = 20
	failingDiskPause  = 10 * time.Minute
	// scanRounds is how many times per sstable_scan_interval the scan looks for SSTables that are due.
	scanRounds   = 64
	scanPauseMin = time.Second
)

// Signal wakes a Recovery. It is a separate value because the store, which raises it, is opened first.
type Signal struct{ examine, heal, scan chan struct{} }

// NewSignal returns a Signal that has not been raised.
func NewSignal() *Signal {
	return &Signal{make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)}
}

// Raise reports that an SSTable may have turned out corrupt, or that a loss or a setting has changed. It never blocks.
func (s *Signal) Raise() {
	for _, c := range []chan struct{}{s.examine, s.heal, s.scan} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// examine brings the losses up to date with the SSTables that are corrupt or absent.
func (r *Recovery) examine(ctx context.Context, u store.Urgency) error {
	var errs []error
	for _, t := range r.opts.Store.NeedExamination() {
		errs = append(errs, r.opts.Store.Examine(ctx, t.ID, u))
	}
	return errors.Join(errs...)
}

func (r *Recovery) examinePeriodically(ctx context.Context, _ *meta.State) error {
	return r.examine(ctx, store.Periodic)
}

func (r *Recovery) hasNothingToExamine(*meta.State) bool {
	return len(r.opts.Store.NeedExamination()) == 0
}

// corruptExpendables returns the tables whose unreadable partitions can simply be dropped, and will not return.
func (r *Recovery) corruptExpendables() (tables []*schema.Table) {
	for _, f := range r.opts.Store.CorruptFiles() {
		if f.IsSettled && store.IsExpendable(f.Table) {
			tables = append(tables, f.Table)
		}
	}
	return slices.CompactFunc(tables, func(a, b *schema.Table) bool { return a.ID == b.ID })
}

// healable returns the ranges of a table that this node fetches again without a command: the ranges with corrupt
// blocks, in which the other replicas intersect every quorum. Elsewhere, it may have the only copy of a write at
// LOCAL_QUORUM.
func (r *Recovery) healable(s *meta.State, t *schema.Table) []token.Range {
	corrupt := r.opts.Store.Loss(t.ID).Corrupt
	isLive := s.Schema.Table(t.ID) != nil && !t.Staged
	if len(corrupt) == 0 || !r.opts.AutoHeal() || !isLive || store.IsPaxos(t) {
		return nil
	}
	_, uncovered := ring.FetchesToRefetch(s.Placement(t.Keyspace), r.opts.Self)
	return r.withIntactRounds(token.Subtract(corrupt, uncovered))
}

// healer is the state of the controller that heals. Only obstacle is read by other goroutines.
type healer struct {
	failures  int       // refetches that have begun and failed since the last one that has succeeded
	notBefore time.Time // by the monotonic clock
	// obstacle is why the last attempt has left something to heal, or nil.
	obstacle atomic.Pointer[error]
}

// hasNothingToHeal is false during a movement even for a loss that does not heal by itself; see scrubForMovement.
func (r *Recovery) hasNothingToHeal(s *meta.State) bool {
	return r.healer.obstacle.Load() == nil && (s.Movement == nil || len(r.opts.Store.Losses()) == 0)
}

// heal makes one attempt to heal all tables, unless it is backing off.
func (r *Recovery) heal(ctx context.Context, _ *meta.State) error {
	if time.Now().Before(r.healer.notBefore) {
		// Without an obstacle the controller would go idle, and miss a loss that was found during the pause.
		if r.healer.obstacle.Load() == nil && len(r.opts.Store.Losses()) > 0 {
			r.setObstacle(errors.New("healing pauses after a failure"))
		}
		return nil
	}
	var errs []error
	for _, l := range r.opts.Store.Losses() {
		if err := r.healTable(ctx, l.Table); err != nil && !r.opts.Metadata.State().Retired(l.Table.ID) {
			errs = append(errs, fmt.Errorf("%s: %w", l.Table.QualifiedName(), err))
		}
	}
	if r.opts.AutoHeal() {
		errs = append(errs, r.scrubExpendables(ctx))
	}
	if ctx.Err() == nil {
		r.setObstacle(errors.Join(errs...))
	}
	return nil
}

func (r *Recovery) scrubExpendables(ctx context.Context) error {
	loop := job.Tables{Metadata: r.opts.Metadata, KeepGoing: true}
	err := loop.Each(ctx, r.corruptExpendables(), func(t *schema.Table) error { return r.accept(ctx, t) })
	if err != nil {
		r.healer.backOff()
	}
	return err
}

// healTable fetches slices of a table until nothing healable is left.
func (r *Recovery) healTable(ctx context.Context, t *schema.Table) error {
	h := &r.healer
	for {
		ranges := r.healable(r.opts.Metadata.State(), t)
		if err := r.scrubForMovement(ctx, t, ranges); err != nil {
			h.backOff()
			return err
		}
		if len(ranges) == 0 {
			return nil
		}

		began, err := r.opts.Mover.Refetch(ctx, t, ranges)
		if err != nil {
			if began {
				h.backOff()
			}
			return err
		}
		h.failures = 0
		if dir := r.failingDisk(); dir != "" {
			h.notBefore = time.Now().Add(failingDiskPause)
			return fmt.Errorf("the disk of %s keeps failing, so healing pauses; see ctl doctor", dir)
		}
	}
}

// scrubForMovement rewrites a table's damaged SSTables while data moves. The movement may need partitions that cannot
// be read or streamed before that, and a refetch would wait for the movement.
func (r *Recovery) scrubForMovement(ctx context.Context, t *schema.Table, healable []token.Range) error {
	if r.opts.Metadata.State().Movement == nil || !r.opts.AutoHeal() {
		return nil
	}

	// Beside a dead or damaged replica, a device that recovers may have the only copy of a write.
	return r.opts.Store.ScrubLost(ctx, t.ID, r.opts.Mover.Replaceable(ctx, t, healable))
}

func (h *healer) backOff() {
	h.notBefore = time.Now().Add(pause.Backoff{Min: healInterval, Max: healBackoffMax}.Delay(h.failures))
	h.failures++
}

// failingDisk returns a data directory that has had too many corrupt SSTables, or "".
func (r *Recovery) failingDisk() string {
	faults := r.opts.Store.DiskFaults()
	for _, dir := range slices.Sorted(maps.Keys(faults)) {
		if faults[dir] >= failingDiskFaults {
			return dir
		}
	}
	return ""
}

// setObstacle publishes why healing waits, and logs that if it is new.
func (r *Recovery) setObstacle(err error) {
	if err == nil {
		r.healer.obstacle.Store(nil)
		return
	}
	if earlier := r.healer.obstacle.Swap(&err); earlier == nil || (*earlier).Error() != err.Error() {
		r.opts.Log.Warn("cannot heal corrupt data yet, retrying", "error", err)
	}
}

// scan verifies the SSTables that are due, until ctx is done.
func (r *Recovery) scan(ctx context.Context, _ *meta.State) error {
	for ctx.Err() == nil {
		if err := r.opts.Store.VerifyDue(ctx, r.opts.ScanInterval); err != nil && ctx.Err() == nil {
			r.opts.Log.Warn("cannot verify SSTables, retrying", "error", err)
		}
		var next <-chan time.Time
		if d := r.opts.ScanInterval(); d > 0 {
			next = time.After(max(scanPauseMin, d/scanRounds))
		}
		select {
		case <-next:
		case <-r.opts.Damage.scan:
		case <-ctx.Done():
		}
	}
	return nil
}
