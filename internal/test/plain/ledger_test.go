package plain

import (
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

func parsePartition(t *testing.T, table *schema.Table, rows string) row.Partition {
	all, err := rowtest.Parse(table, token.Murmur3Partitioner{}, "partition 1\n"+rows)
	if err != nil {
		t.Fatal(err)
	}
	return all[0].Partition(false)
}

// TestLedger writes and applies some updates, one per line, and then checks what a replica has stored.
func TestLedger(t *testing.T) {
	const (
		value   = "row 1 v=1@5"
		deleted = value + "\nrow 1 del=6/100"
		ranges  = "range >=1 <=3 del=6/100\nrange >=2 <=5 del=7/100"
	)
	table, err := rowtest.ParseTable("k int | c int | v int")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, written, stored string
		gcBefore              int64
		want                  string
	}{
		{"kept", value, value, 0, ""},
		{"overwritten", value + "\nrow 1 v=2@6", "row 1 v=2@6", 0, ""},
		{"stale", value + "\nrow 1 v=2@6", value, 0, "is lost"},
		{"other value", value, "row 1 v=2@5", 0, "no client wrote"},
		{"deleted", deleted, "row 1 del=6/100", 0, ""},
		{"purged", deleted + "\nrow 2 v=1@5", "row 2 v=1@5", 101, ""},
		{"purged too early", deleted + "\nrow 2 v=1@5", "row 2 v=1@5", 100, "is lost"},
		{"resurrected", deleted, value, 101, "is live in spite of"},
		{"written after the purge", "row 1 del=6/100\n" + value, value, 101, ""},
		{"ranges merged", ranges, ranges, 0, ""},
		{"range shortened", ranges, "range >=1 <=3 del=6/100\nrange >=2 <=4 del=7/100", 0, "is lost"},
		{"range extended", ranges, "range >=1 <=5 del=7/100", 0, "no client wrote"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var l Ledger
			for line := range strings.Lines(c.written) {
				update, err := row.AppendUpdate(nil, table, parsePartition(t, table, line))
				if err == nil {
					err = l.Written(table, update)
				}
				if err == nil {
					err = l.Applied(table, update, true)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			p := parsePartition(t, table, c.stored)
			facts, err := split(table, p, nil)
			if err != nil {
				t.Fatal(err)
			}
			err = l.Check(table, Data{string(p.Key().Bytes): facts}, Expectation{AppliedBefore: l.Now(), Now: 1000,
				Wanted: func([]byte) bool { return true }, GCBefore: func([]byte) int64 { return c.gcBefore }})
			if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}
