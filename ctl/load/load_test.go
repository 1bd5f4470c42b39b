package load

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/codec"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/sstable"
)

func TestTableOf(t *testing.T) {
	const id = "-ba1026fefd6511f1a38ba3a53c094b19"
	for dir, want := range map[string]string{
		"/shop/orders":                             "shop.orders",
		"/data/shop/orders" + id:                   "shop.orders",
		"/data/shop/orders" + id + "/snapshots/a":  "shop.orders",
		"/data/shop/orders" + id + "/backups":      "shop.orders",
		"/data/shop/snapshots" + id:                "shop.snapshots",
		"/backups/snapshots/a/shop/orders/backups": "shop.orders",
		"/orders": ".",
	} {
		if keyspace, table := tableOf(dir); keyspace+"."+table != want {
			t.Errorf("%s: got %s.%s, want %s", dir, keyspace, table, want)
		}
	}
}

// TestThrottleAndJournal interrupts a throttled load. The next run must skip what was loaded, unless the table has been
// truncated meanwhile.
func TestThrottleAndJournal(t *testing.T) {
	const bytesPerSec = 1000
	journals := t.TempDir()
	dirs, _ := filepath.Glob("../../store/sstable/testdata/oa_*")
	run := func(version string, failAt int) (uploads int) {
		synctest.Test(t, func(t *testing.T) {
			began, bytes := time.Now(), int64(0)
			l := &Loader{FS: vfs.NewReal(), BytesPerSec: bytesPerSec, Parallel: 1, PieceBytes: 100,
				JournalDir: journals,
				Warnings:   io.Discard, Node: operation.Handlers{
					operation.LoadPlan.By(func(context.Context, report.LoadPlanRequest) (report.LoadPlan, error) {
						return report.LoadPlan{Partitioner: "Murmur3Partitioner", Version: version}, nil
					}),
					operation.Load.By(func(_ context.Context, r report.LoadRequest) (report.Empty, error) {
						if uploads == failAt {
							return report.Empty{}, io.ErrClosedPipe
						}
						n, err := io.Copy(io.Discard, r.Body)
						uploads, bytes = uploads+1, bytes+n
						return report.Empty{}, err
					}),
				}}
			if err := l.Prepare(t.Context(), dirs); err != nil {
				t.Fatal(err)
			}
			if err := l.Run(t.Context()); (err == nil) != (failAt < 0) {
				t.Fatalf("failing at upload %d: got %v", failAt, err)
			}
			// Virtual time passes only while the throttle waits.
			want := (bytes - throttleBytes) / bytesPerSec
			if got := int64(time.Since(began).Seconds()); failAt < 0 && (want <= 0 || got < want-1 || got > want+1) {
				t.Errorf("%d bytes took %d s, want %d", bytes, got, want)
			}
		})
		return uploads
	}
	run("old", 1)
	if all, rest := run("new", -1), run("old", -1); rest != all-1 {
		t.Errorf("after one upload, the resumed load made %d of %d", rest, all)
	}
}

// TestConvertedLoadResumes interrupts the load of an SSTable of version da, whose Data.db is that of version oa.
func TestConvertedLoadResumes(t *testing.T) {
	const golden = "../../store/sstable/testdata/oa_deletions"
	dir := t.TempDir()
	temp := t.TempDir()
	journals := t.TempDir()
	sets, _, err := sstable.List(vfs.NewReal(), golden)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []sstable.Component{sstable.Data, sstable.Statistics, sstable.CompressionInfo} {
		b, err := os.ReadFile(filepath.Join(golden, sets[0].File(c)))
		if err = cmp.Or(err, os.WriteFile(filepath.Join(dir, "da-1-bti-"+string(c)), b, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	original, err := sstable.Open(sstable.OpenOptions{FS: vfs.NewReal(), Dir: golden, Descriptor: sets[0],
		Cache: cache.New(budget.New("test", 0)), ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer original.Unref()
	uploads := 0
	for _, failAt := range []int{2, -1} {
		l := &Loader{FS: vfs.NewReal(), Parallel: 1, PieceBytes: 1, JournalDir: journals, TempDir: temp,
			Warnings: io.Discard, Node: operation.Handlers{
				operation.LoadPlan.By(func(context.Context, report.LoadPlanRequest) (report.LoadPlan, error) {
					return report.LoadPlan{Partitioner: "Murmur3Partitioner",
						Schema: codec.Append(nil, original.Schema())}, nil
				}),
				operation.Load.By(func(_ context.Context, r report.LoadRequest) (report.Empty, error) {
					if uploads == failAt {
						return report.Empty{}, io.ErrClosedPipe
					}
					uploads++
					_, err := io.Copy(io.Discard, r.Body)
					return report.Empty{}, err
				}),
			}}
		if err := l.Prepare(t.Context(), []string{dir}); err != nil {
			t.Fatal(err)
		}
		if err := l.Run(t.Context()); (err == nil) != (failAt < 0) {
			t.Fatalf("failing at upload %d: got %v", failAt, err)
		}
		if left, _ := os.ReadDir(temp); len(left) > 0 {
			t.Errorf("temporary files remain: %v", left)
		}
		if p := l.Progress(); failAt < 0 && (p.Resumed == 0 || p.Resumed+p.Sent != p.Total) {
			t.Errorf("got %+v", p)
		}
	}
	if int64(uploads) != original.Keys() {
		t.Errorf("got %d uploads, want one for each of %d partitions", uploads, original.Keys())
	}
}

func TestIncompleteSnapshotIsRejected(t *testing.T) {
	dir := t.TempDir()
	if err := cmp.Or(os.CopyFS(dir, os.DirFS("../../store/sstable/testdata/oa_deletions")),
		os.WriteFile(dir+"/manifest.json", []byte(`{"files":["oa-99-big-Data.db"]}`), 0o600)); err != nil {
		t.Fatal(err)
	}
	l := &Loader{FS: vfs.NewReal(), Warnings: io.Discard, Node: operation.Handlers{
		operation.LoadPlan.By(func(context.Context, report.LoadPlanRequest) (report.LoadPlan, error) {
			return report.LoadPlan{Partitioner: "Murmur3Partitioner"}, nil
		}),
	}}
	if err := l.Prepare(t.Context(), []string{dir}); err == nil || !strings.Contains(err.Error(), "oa-99-big-Data.db") {
		t.Errorf("got %v, want the name of the missing SSTable", err)
	}
}

// The snapshots of different nodes have the same path. The load of one must not end the failed load of another.
func TestLoadsOfOnePathHaveOwnNames(t *testing.T) {
	dir := t.TempDir()
	nameOf := func(golden string) string {
		if err := cmp.Or(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(golden))); err != nil {
			t.Fatal(err)
		}
		l := &Loader{FS: vfs.NewReal(), Warnings: io.Discard, Node: operation.Handlers{
			operation.LoadPlan.By(func(context.Context, report.LoadPlanRequest) (report.LoadPlan, error) {
				return report.LoadPlan{Partitioner: "Murmur3Partitioner", Recorded: true}, nil
			}),
		}}
		if err := l.Prepare(t.Context(), []string{dir}); err != nil {
			t.Fatal(err)
		}
		return l.ends[0].Load
	}
	snapshots, _ := filepath.Glob("../../store/sstable/testdata/oa_*")
	first := nameOf(snapshots[0])
	if again, other := nameOf(snapshots[0]), nameOf(snapshots[1]); again != first || other == first {
		t.Errorf("the load %s is called %s when repeated, and that of another node %s", first, again, other)
	}
}

// Running the same command again cannot help if a node has refused a file.
func TestRefusedFileGetsOtherAdvice(t *testing.T) {
	refused := fmt.Errorf("upload: %w", report.Errorf(report.Invalid, "column v is not in ks.t"))
	if got := howToResume(refused); !strings.Contains(got, "schema.cql") {
		t.Errorf("for a refused file: %s", got)
	}
	if got := howToResume(io.ErrUnexpectedEOF); !strings.Contains(got, "Run the same command again") {
		t.Errorf("for a lost connection: %s", got)
	}
}
