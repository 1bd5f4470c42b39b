package overview

import (
	"cmp"
	"slices"

	"helenus/internal/adminapi/report"
)

// StatementColumn is a figure of the statement statistics, as ctl and the console show it.
type StatementColumn struct {
	Key     string // for sorting
	Title   string
	PerCall bool // Text shows the mean, although Sort orders by the sum

	value  func(*report.Statement) int64
	format func(float64) string
}

// StatementColumns returns the figures in the order in which they are shown. The first one is the total time.
func StatementColumns() []StatementColumn {
	type s = report.Statement
	micros := func(v float64) string { return Micros(float32(v)) }
	nanos := func(v float64) string { return micros(v / 1000) }
	mean := func(v float64) string { return Rate(float32(v)) }
	size := func(v float64) string { return Size(int64(v)) }
	return []StatementColumn{
		{"time", "Time", false, func(s *s) int64 { return s.Nanos }, nanos},
		{"calls", "Calls", false, func(s *s) int64 { return s.Calls }, Count},
		{"errors", "Errors", false, func(s *s) int64 { return s.Errors }, Count},
		{"p99", "p99", false, func(s *s) int64 { return s.P99Micros }, micros},
		{"rows", "Rows", true, func(s *s) int64 { return s.Rows }, mean},
		{"scanned", "Scanned", true, func(s *s) int64 { return s.Scanned }, mean},
		{"tombstones", "Tombstones", true, func(s *s) int64 { return s.Tombstones }, mean},
		{"partitions", "Partitions", true, func(s *s) int64 { return s.Partitions }, mean},
		{"bytes", "Bytes", true, func(s *s) int64 { return s.Bytes }, size},
	}
}

// Text formats the column's figure for a statement.
func (c *StatementColumn) Text(s *report.Statement) string {
	return c.format(c.shown(s))
}

func (c *StatementColumn) shown(s *report.Statement) float64 {
	if c.PerCall {
		return float64(c.value(s)) / float64(max(s.Calls, 1))
	}
	return float64(c.value(s))
}

// SortAsShown orders statements by the figure that Text formats, with the highest first.
func (c *StatementColumn) SortAsShown(statements []report.Statement) {
	slices.SortStableFunc(statements, func(a, b report.Statement) int { return cmp.Compare(c.shown(&b), c.shown(&a)) })
}

// Sort orders statements by the column, with the highest first.
func (c *StatementColumn) Sort(statements []report.Statement) {
	slices.SortStableFunc(statements, func(a, b report.Statement) int { return cmp.Compare(c.value(&b), c.value(&a)) })
}

// StatementName returns the text of a statement or, if that is withheld, its kind.
func StatementName(s *report.Statement) string {
	return cmp.Or(s.Text, "("+string(s.Kind)+")")
}

// TimeShare returns a statement's fraction of the time of all statements, whose sum is given.
func TimeShare(s *report.Statement, sum *report.StatementCounts) float32 {
	return float32(s.Nanos) / float32(max(sum.Nanos, 1))
}
