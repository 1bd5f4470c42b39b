package backup

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"helenus/agent/backup/chain"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/commitlog"
)

// This file decides which base backups are due, and when they are late.

// tableSchedule is what the uploader remembers of a table's base backups. It is guarded by uploader.mu.
type tableSchedule struct {
	logged   int64                        // bytes of the table's writes that this uploader has archived
	loggedAt map[commitlog.Position]int64 // the value of logged at each of its base backups, by chain.Base.At

	// unfinished is the last pass, unless that has completed a range at the end of the ring. It pins nothing.
	unfinished *chain.Base
	// leastLeft is the fewest bytes that a pass has had left to upload, since the last manifest.
	leastLeft int64
	// incompleteSince is zero while the base backups and the log give the whole table.
	incompleteSince time.Time
}

// scheduleOf returns the schedule of a table. The caller holds mu.
func (u *uploader) scheduleOf(id schema.TableID) *tableSchedule {
	if u.schedules[id] == nil {
		u.schedules[id] = &tableSchedule{loggedAt: map[commitlog.Position]int64{}, leastLeft: math.MaxInt64}
	}
	return u.schedules[id]
}

// loggedSince returns how many bytes of the table's writes a restore from a base backup would replay.
func (t *tableSchedule) loggedSince(b *chain.Base) int64 { return t.logged - t.loggedAt[b.At] }

// logBytesMin is the least amount of log that makes a base backup due before its time.
const logBytesMin = 1 << 30

// LogBytesMax returns how many bytes of a table's writes in the commit log archive make its next base backup due, given
// the size of the last one. Replaying more would take longer than downloading a new base backup.
func LogBytesMax(baseBytes int64) int64 { return max(logBytesMin, baseBytes) }

// dueBase is a base backup of the tokens from after up to the end of the ring.
type dueBase struct {
	table schema.TableID
	after token.Token
}

// due returns the base backups that the tables of s need. Each begins with the range that has waited longest. If all
// began at the start of the ring, its end could wait for ever.
func (u *uploader) due(w *chain.Writer, s *meta.State) (out []dueBase) {
	settings, cursor, _ := u.record.Load(u.state())
	now, _ := u.opts.Clock.Second()
	key := chain.KeyOf(settings.Recipients)
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.failures, func(id schema.TableID, _ failure) bool { return s.Schema.Table(id) == nil })
	maps.DeleteFunc(u.schedules, func(id schema.TableID, _ *tableSchedule) bool { return s.Schema.Table(id) == nil })

	for _, t := range chain.Tables(s) {
		schedule, coverage := u.scheduleOf(t.ID), w.Coverage(t.ID)
		schedule.update(coverage)
		if u.backsOff(t.ID) || slices.ContainsFunc(u.pending, func(p *pendingBase) bool { return p.Table == t.ID }) {
			continue
		}

		logBytesMax := LogBytesMax(coverage.Bytes())
		after, isDue := firstDue(coverage, func(slice chain.Slice) bool {
			isOld := now-slice.Second >= settings.BaseSeconds || schedule.loggedSince(slice.Base) > logBytesMax
			isRequested := slice.Second < cursor.Requested && cursor.Requested <= now
			isUnusable := len(slice.Broken) > 0 || !slice.EncryptedWith(key)
			return isOld || isRequested || isUnusable || schedule.unfinished != nil
		})
		if isDue {
			out = append(out, dueBase{t.ID, after})
		} else {
			schedule.leastLeft = math.MaxInt64 // a failed base backup that is no longer due has not stalled
		}
	}
	return out
}

// firstDue returns the start of a range without a base backup, or else that of the oldest slice that is due.
func firstDue(c chain.Coverage, isDue func(chain.Slice) bool) (after token.Token, found bool) {
	if len(c.Uncovered) > 0 {
		return c.Uncovered[0].Left, true
	}
	for _, slice := range slices.Backward(c.Slices) {
		if isDue(slice) {
			return slice.Ranges[0].Left, true
		}
	}
	return token.Token{}, false
}

// update adjusts the schedule to the base backups that the chain has.
func (t *tableSchedule) update(c chain.Coverage) {
	maps.DeleteFunc(t.loggedAt, func(at commitlog.Position, _ int64) bool {
		return !slices.ContainsFunc(c.Slices, func(s chain.Slice) bool { return s.At == at })
	})

	switch {
	case c.Oldest() != nil:
		t.incompleteSince = time.Time{}
	case t.incompleteSince.IsZero():
		t.incompleteSince = time.Now()
	}
}

// noteLeft records how many bytes a base backup has left to upload. Uploading counts as progress only below the best
// of the earlier passes, because compactions may replace SSTables as fast as they are uploaded.
func (u *uploader) noteLeft(p *pendingBase, left int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	p.left = left
	if schedule := u.scheduleOf(p.Table); left < schedule.leastLeft {
		schedule.leastLeft = left
		u.progressed = time.Now()
	}
}

// notePublishedLocked records that a base backup is in a manifest.
func (u *uploader) notePublishedLocked(p *pendingBase) {
	u.progressed = time.Now()
	schedule := u.scheduleOf(p.Table)
	schedule.loggedAt[p.At] = p.logged
	schedule.leastLeft = math.MaxInt64
	schedule.unfinished = nil
	if !p.Range.Right.IsMin() {
		schedule.unfinished = &p.Base
		signal(u.scan)
	}
}

const (
	// stalledAfter is how long a base backup may make no progress. Verifying a large SSTable takes some minutes.
	stalledAfter = 30 * time.Minute
	// overdueAfterMin is the least time that a base backup may take once it is due, however short its interval is.
	overdueAfterMin = time.Hour
)

// checkLatenessLocked returns an error if the base backup of a table makes no progress, or is overdue. oldest is the
// result of chain.Coverage.Oldest, and now is in Unix seconds.
func (u *uploader) checkLatenessLocked(t *schema.Table, oldest *chain.Base, now int64, interval time.Duration) error {
	schedule := u.scheduleOf(t.ID)
	hasBegun := schedule.unfinished != nil || schedule.leastLeft < math.MaxInt64
	if idle := time.Since(u.progressed); hasBegun && idle > stalledAfter {
		return fmt.Errorf("the base backup of %s has made no progress for %s; raise --rate-limit, or add disk space",
			t.QualifiedName(), idle.Truncate(time.Minute))
	}

	var due time.Duration // for how long
	if oldest != nil {
		due = min(seconds(now-oldest.Second)-interval, time.Since(u.began))
	} else if !schedule.incompleteSince.IsZero() {
		due = time.Since(schedule.incompleteSince)
	}
	if due > max(interval, overdueAfterMin) {
		return fmt.Errorf("the base backup of %s has been due for %s; raise --rate-limit or --base-interval",
			t.QualifiedName(), due.Truncate(time.Minute))
	}
	return nil
}
