package restore

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// findInexact sets w.saved.Inexact. The staged tables must have been flushed. backup is the metadata of the restore
// point.
func (w *worker) findInexact(backup *meta.State) error {
	w.saved.Inexact = nil
	for i, staged := range w.tables {
		mayHide, err := w.mayHideWrites(backup, staged)
		if err != nil {
			return err
		}
		if mayHide {
			w.saved.Inexact = append(w.saved.Inexact, i)
		}
	}
	return nil
}

// skewSeconds is how far clock errors can put an ordinary timestamp into the future.
const skewSeconds = 60

// mayHideWrites reports whether a staged table may have a tombstone that a replica had purged before it received a write
// with a lower timestamp.
func (w *worker) mayHideWrites(backup *meta.State, staged *schema.Table) (bool, error) {
	t, point := backup.Schema.Table(w.job.Mask.apply(staged.ID)), w.job.Point.Time
	has := func(gcBefore, minTimestamp int64) (bool, error) {
		if gcBefore == 0 {
			return false, nil
		}
		return w.opts.Store.MayHavePurgeable(staged.ID, gcBefore, point, minTimestamp)
	}
	horizon := backup.PurgeHorizon(t, point)
	// A tombstone with a future timestamp hides writes that no coordinator takes for backdated.
	if found, err := has(horizon, (point+skewSeconds)*1e6); found || err != nil {
		return found, err
	}
	return has(min(horizon, backup.BackdatingHorizon(t.ID)), math.MinInt64)
}

// namesAt returns the names of the tables at some indexes, which may repeat.
func namesAt(tables []*schema.Table, indexes []int) (names []string) {
	for i, t := range tables {
		if slices.Contains(indexes, i) {
			names = append(names, t.QualifiedName())
		}
	}
	return names
}

// warnOfInexact adds one warning for all the given tables, which replaces that of an earlier attempt.
func (c *cursor) warnOfInexact(names []string) {
	if len(names) == 0 {
		return
	}
	const cause = " may be inexact: writes with old timestamps stay hidden if the cluster had purged their tombstones " +
		"since the base backup; to back them up, run ctl compact on every node and then ctl backup now"
	tables := "table " + names[0]
	if len(names) > 1 {
		tables = "tables " + strings.Join(names[:min(len(names), warningsMax)], ", ")
	}
	if len(names) > warningsMax {
		tables += fmt.Sprintf(" and %d more, which the metadata leader has logged,", len(names)-warningsMax)
	}
	others := slices.DeleteFunc(slices.Clone(c.Result.Warnings),
		func(warning string) bool { return strings.HasSuffix(warning, cause) })
	c.Result.Warnings = append(others, tables+cause)
}
