package compact

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"

	"helenus/internal/assert"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

// TestPurgeIsRefused gives the check a Purger that decides wrongly.
func TestPurgeIsRefused(t *testing.T) {
	const oldRow = "partition 1\nrow 1 v=1@5"
	seesNothing := func(*node, *row.Purger) {}
	for _, c := range []struct {
		name            string
		sstable, memory string
		spoil           func(*node, *row.Purger)
		want            string // in the error; empty if the purge is allowed
	}{
		{"nothing is shadowed", "partition 0\nrow 1 v=1@1\npartition 2\nrow 1 v=1@1", "", seesNothing, ""},
		{"only newer data", "partition 1\nrow 1 v=1@6", "partition 1\nrow 1 v=1@6", seesNothing, ""},
		{"an SSTable is overlooked", oldRow, "", seesNothing, "may shadow data in /data"},
		{"a memtable is overlooked", "", oldRow, seesNothing, "may shadow data in a memtable"},
		{"the horizon is too late", "", "", func(n *node, _ *row.Purger) { n.gcBefore = 900 }, "purge horizon"},
		{"old data arrives after the decision", "", "", func(n *node, x *row.Purger) {
			x.MaxPurgeable = func(row.Key) int64 {
				n.memory = n.parse(oldRow)
				n.flush(n.parse(oldRow))
				return math.MaxInt64
			}
		}, ""},
	} {
		n := newNode(t)
		n.gcBefore = 901
		n.flush(n.parse("partition 1\nrow 1 del=5/900"))
		if c.sstable != "" {
			n.flush(n.parse(c.sstable))
		}
		if c.memory != "" {
			n.memory = n.parse(c.memory)
		}
		purger := &row.Purger{Table: n.table, Now: now, GCBefore: token.Times{Plus: n.gcBefore}}
		c.spoil(n, purger)
		j := n.job(n.live[:1], nil)
		j.Refusals = &assert.Refusals{Log: slog.New(slog.DiscardHandler)}
		_, err := rowtest.PrintAll(
			nil,
			n.table,
			j.purgeChecked(n.live[0].Scan(j.allRows(), sstable.ReadOptions{}), purger),
		)
		refused := j.Refusals.Count(assert.PurgeTombstones) == 1
		if refused != (c.want != "") || refused != (err != nil) || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: counted = %t and error %v, want %q", c.name, refused, err, c.want)
		}
	}
}

func TestZeroOutsideAllowsNoPurge(t *testing.T) {
	n := newNode(t)
	n.gcBefore = now
	n.flush(n.parse("partition 1 del=5/900"))
	j := n.job(n.live, nil)
	j.Outside = func(look func(Outside)) { look(Outside{}) }
	result, err := Run(t.Context(), j)
	n.must(err)
	if len(result.New) != 1 {
		t.Error("the tombstone was purged")
	}
}

func TestCheckExpired(t *testing.T) {
	const expired = "partition 1\nrow 1 v=1@5!50/950"
	second := partitioner.Token([]byte{0, 0, 0, 2})
	onlySecond := token.Times{}.With([]token.Range{{Left: token.Token{Prefix: second.Prefix - 1}, Right: second}}, 951)
	everywhere := token.Times{Plus: 951}
	for _, c := range []struct {
		name, dropped, stays string
		horizon              token.Times
		memtableMin          int64
		want                 string // in the error
	}{
		{"expired before the horizon", expired, "partition 1\nrow 1 v=1@6", everywhere, 6, "<nil>"},
		{"expired at the horizon", expired, "", token.Times{Plus: 950}, 6, "purge horizon"},
		{"no TTL", "partition 1\nrow 1 v=1@5", "", everywhere, 6, "purge horizon"},
		{"shadows a memtable", expired, "", everywhere, 5, "in a memtable"},
		{"shadows an SSTable", expired, "partition 1\nrow 1 v=1@5", everywhere, 6, "in /data"},
		{"shadows a cell that has just expired", expired, "partition 1\nrow 1 v=1@4!50/6400", everywhere, 6, "in /data"},
		{"shadows a cell that is long dead", expired, "partition 1\nrow 1 v=1@4!50/6399", everywhere, 6, "<nil>"},
		{"an old SSTable is disjoint", expired, "partition 2\nrow 1 v=1@5", everywhere, 6, "<nil>"},
		{"one of its ranges is unrepaired", expired + "\npartition 2 del=5/900", "", onlySecond, 6, "purge horizon"},
		{"only other ranges are unrepaired", "partition 2 del=5/900", "", onlySecond, 6, "<nil>"},
	} {
		n := newNode(t)
		n.flush(n.parse(c.dropped))
		if c.stays != "" {
			n.flush(n.parse(c.stays))
		}
		s := State{Now: 10_000, MemtableMinTimestamp: c.memtableMin}
		err := CheckExpired(n.live[:1], n.live, c.horizon, s, Options{})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}

func TestCheckTrimmed(t *testing.T) {
	n := newNode(t)
	all := n.parse("partition 1 del=1/1\npartition 2 del=1/1\npartition 3 del=1/1\npartition 4 del=1/1")
	n.flush(all)
	n.flush(all[1:3])
	n.flush(all[1:2])
	at := func(i int) token.Token { return partitioner.Token(all[i].PartitionKey.Bytes) }
	keep := []token.Range{{Left: at(0), Right: at(2)}}
	n.must(CheckTrimmed(n.live[:1], n.live[1:2], keep))
	err := CheckTrimmed(n.live[:1], n.live[2:], keep)
	if lost, ok := errors.AsType[*LostPartitionsError](err); !ok || *lost != (LostPartitionsError{Kept: 1, Wanted: 2}) {
		t.Errorf("got %v, want that 1 of 2 partitions would remain", err)
	}
}

// BenchmarkTombstones compacts three SSTables of small partitions with one that deletes a quarter of them. In the case
// named older, an SSTable with older data for other keys stays outside, so every purged key is looked up in it.
func BenchmarkTombstones(b *testing.B) {
	const partitions = 20_000
	for _, name := range []string{"alone", "older"} {
		b.Run(name, func(b *testing.B) {
			n := newNode(b)
			n.gcBefore = now
			flush := func(from, step int, format string) {
				var text strings.Builder
				for k := from; k < from+partitions; k += step {
					fmt.Fprintf(&text, format, k)
				}
				n.flush(n.parse(text.String()))
			}
			for c := range 3 {
				flush(0, 1, fmt.Sprintf("partition %%d\nrow %d live=5 v=%%[1]d@5\n", c))
			}
			flush(0, 4, "partition %d del=6/900\n")
			inputs := slices.Clone(n.live)
			if name == "older" {
				flush(partitions, 1, "partition %d\nrow 1 live=1 v=1@1\n")
			}
			out := Outside{Tables: sstable.NewRuns(n.live), MemtableMin: func(row.Key) int64 { return NoMemtable }}
			for b.Loop() {
				j := n.job(inputs, nil)
				j.Outside = func(look func(Outside)) { look(out) }
				j.MemtableMinTimestamp = NoMemtable
				j.Open = func([]sstable.Descriptor) error { return errors.ErrUnsupported } // keep the inputs
				if _, err := Run(b.Context(), j); !errors.Is(err, errors.ErrUnsupported) {
					b.Fatal(err)
				}
			}
		})
	}
}
