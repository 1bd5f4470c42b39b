package restore

import (
	"fmt"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// findInexact sets w.saved.Inexact. The staged tables must have been flushed. backup is the metadata of the restore
// point.
func (w *worker) findInexact(backup *meta.State) error {
	w.saved.Inexact = nil
	point := w.job.Point.Time
	for i, staged := range w.tables {
		t := backup.Schema.Table(w.job.Mask.apply(staged.ID))
		horizon := min(backup.BackdatingHorizon(t.ID), backup.PurgeHorizon(t, point))
		if horizon == 0 {
			continue
		}
		mayHide, err := w.opts.Store.MayHavePurgeable(staged.ID, horizon, point)
		if err != nil {
			return err
		}
		if mayHide {
			w.saved.Inexact = append(w.saved.Inexact, i)
		}
	}
	return nil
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
