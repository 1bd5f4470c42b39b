package commitlog_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

// TestParallelReplay uses a log large enough for segments to be verified concurrently. The records and the reported
// corruption must not depend on scheduling.
func TestParallelReplay(t *testing.T) {
	opts := commitlog.Options{Mode: commitlog.Batch, SegmentSize: 1 << 20, PreparePause: -1}
	mem := vfstest.NewMem()
	l := open(t, mem, opts)
	const records, covered = 260, 100
	var last *waiter
	for i := range records {
		last = newWaiter()
		pos, err := l.Append([]commitlog.TableID{table(i % 3)}, last,
			fmt.Appendf(nil, "%d %s", i, strings.Repeat("z", 80<<10)))
		must(t, err)
		if i == covered {
			// the marker is in a middle segment and discards earlier ones
			must(t, l.Discard(table(1), pos, nil))
		}
	}
	must(t, last.wait())
	must(t, l.Close())
	for range 5 {
		l, all, stats, err := replay(mem, opts)
		must(t, err)
		must(t, l.Close())
		var want []string
		for i := range records {
			if i%3 != 1 || i > covered {
				want = append(want, fmt.Sprint(i))
			}
		}
		var got []string
		for _, g := range all {
			number, _, _ := strings.Cut(g.payload, " ")
			got = append(got, number)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %v", got)
		}
		if stats.Segments < 16 || stats.Markers != 1 || stats.Read < records*80<<10 {
			t.Fatalf("replay stats = %+v, want at least 16 segments, 1 marker and at least %d bytes read",
				stats, records*80<<10)
		}
	}
	_, want, _, err := replay(mem.Kill(), opts)
	must(t, err)
	names := files(t, mem)
	flip(t, mem, names[12], 8*70_000)
	flip(t, mem, names[5], 8*70_000)
	for range 5 {
		l, all, stats, err := replay(mem.Kill(), opts)
		must(t, err)
		must(t, l.Close())
		n, err := missing(want, all, stats)
		if err != nil || n != 2 || len(stats.Corruptions) != 2 || stats.Corruptions[0].Segment != 5 {
			t.Fatalf("%d missing, %v: %v", n, err, stats.Corruptions)
		}
	}
}
