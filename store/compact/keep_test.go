package compact

import (
	"strings"
	"testing"

	"helenus/store/row"
)

// An obsolete row is purged like a tombstone: only with all its older versions, and not if it has a later cell.
func TestRowHorizon(t *testing.T) {
	n := newNode(t)
	n.flush(n.parse("partition 1\nrow 1 v=1@3\n"))
	n.flush(n.parse("partition 1\nrow 1 v=2@5\n"))
	n.flush(n.parse("partition 2\nrow 1 v=3@9\nrow 2 live=10 v=4@9\nrow 3 v=5@10\n"))

	// outputOf returns what a compaction of the SSTables from first on writes.
	outputOf := func(first int) string {
		j := n.job(n.live[first:], nil)
		j.PieceBytes = 1
		j.RowHorizon = func([]byte, row.Clustering) int64 { return 10 }
		result, err := Run(t.Context(), j)
		n.must(err)

		out := newNode(t)
		out.fs = n.fs
		for _, d := range result.New {
			out.open(d)
		}
		return out.read(false)
	}

	for first, kept := range [][]string{{"v=4", "v=5"}, {"v=2", "v=4", "v=5"}} {
		got := outputOf(first)
		for _, cell := range kept {
			if !strings.Contains(got, cell) || strings.Count(got, "v=") != len(kept) {
				t.Errorf("without the first %d SSTables, want the cells %v:\n%s", first, kept, got)
			}
		}
	}
}
