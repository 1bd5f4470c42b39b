package load

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/cache"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

// replica is a table that receives uploads.
type replica struct {
	t      *testing.T
	fs     *vfstest.Mem
	table  *schema.Table
	tables []*sstable.Table
}

func newReplica(t *testing.T) *replica {
	table, err := rowtest.ParseTable("k int | c int | s int static, v text, m map<int,text>")
	r := &replica{t: t, fs: vfstest.NewMem(), table: table}
	r.must(cmp.Or(err, r.fs.MkdirAll("/ks/t")))
	return r
}

func (r *replica) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *replica) options() sstable.WriterOptions {
	return sstable.WriterOptions{FS: r.fs, Dir: "/ks/t", Table: r.table, Partitioner: token.Murmur3Partitioner{},
		Descriptor: sstable.Descriptor{Version: sstable.OA, ID: sstable.SequenceID(uint64(len(r.tables) + 1))}, Keys: 9}
}

func (r *replica) open(d sstable.Descriptor) error {
	t, err := sstable.Open(sstable.OpenOptions{FS: r.fs, Dir: "/ks/t", Descriptor: d, Table: r.table,
		Cache: cache.New(budget.New("test", 0)), ReadOnly: true})
	r.tables = append(r.tables, t)
	return err
}

func (r *replica) write(text string) {
	o := r.options()
	partitions, err := rowtest.Parse(r.table, o.Partitioner, text)
	r.must(err)
	_, err = sstable.Write(o, row.BufferedPartitions(false, partitions...))
	r.must(cmp.Or(err, r.open(o.Descriptor)))
}

func (r *replica) receive(_ context.Context, upload report.LoadRequest) (report.Empty, error) {
	w := sstable.NewExcerptWriter(r.options())
	_, _ = io.Copy(w, upload.Body) // Finish reports the error
	d, err := w.Finish()
	return report.Empty{}, cmp.Or(err, r.open(d))
}

// loader returns a Loader that sends r's SSTables to another replica.
func (r *replica) loader(plan report.LoadPlan, to *replica) *Loader {
	plan.Partitioner, plan.Schema = "Murmur3Partitioner", codec.Append(nil, r.table)
	return &Loader{FS: r.fs, Parallel: 1, PieceBytes: 100, TempDir: r.t.TempDir(), Warnings: io.Discard,
		Node: operation.Handlers{operation.Load.By(to.receive),
			operation.LoadPlan.By(func(context.Context, report.LoadPlanRequest) (report.LoadPlan, error) {
				return plan, nil
			})}}
}

// visible returns the timestamps of the live cells and row markers in the first count SSTables, by their position.
func (r *replica) visible(count int) map[string]int64 {
	var scans []row.Partitions
	for _, t := range r.tables[:count] {
		scans = append(scans, t.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{}))
	}
	merged := row.MergePartitions(token.Murmur3Partitioner{}.CompareTie, false, scans...)
	defer merged.Close()
	out, now := map[string]int64{}, time.Now().Unix()
	for {
		p, err := merged.Next()
		r.must(err)
		if p == nil {
			return out
		}
		open := row.Live()
		add := func(x *row.Row) {
			deleted := max(p.Deletion().Timestamp, open.Timestamp, x.Deletion.Timestamp)
			at := fmt.Sprintf("partition %x row %x", p.Key().Bytes, x.Clustering.Values)
			if x.Liveness.IsLive(now) && x.Liveness.Timestamp > deleted {
				out[at] = x.Liveness.Timestamp
			}
			for _, c := range x.Cells {
				covers := func(d row.ComplexDeletion) bool { return d.Column == c.Column && d.Deletion.Covers(c.Timestamp) }
				if c.IsLive(now) && c.Timestamp > deleted && !slices.ContainsFunc(x.Complex, covers) {
					out[fmt.Sprintf("%s column %d %x", at, c.Column, c.Path)] = c.Timestamp
				}
			}
		}
		if static := p.StaticRow(); static != nil {
			add(static)
		}
		for u, err := p.Next(); u != nil || err != nil; u, err = p.Next() {
			r.must(err)
			if u.Marker != nil {
				open = u.Marker.After
			} else {
				add(u.Row)
			}
		}
	}
}

// randomWrites returns the text of an SSTable with every kind of deletion. Some of its rows are read in pieces.
func randomWrites(random *rand.Rand) string {
	var b strings.Builder
	sometimes := func(format string) {
		if random.IntN(6) == 0 {
			fmt.Fprintf(&b, format, random.IntN(100))
		}
	}
	cell := func(name, value string) {
		kinds := []string{value + "@%d", value + "@%d", "~@%d/1000", value + "@%d!60/1000", value + "@%d!60/4000000000"}
		fmt.Fprintf(&b, " "+name+"="+kinds[random.IntN(len(kinds))], random.IntN(100))
	}
	for k := range 4 {
		fmt.Fprint(&b, "partition ", k)
		sometimes(" del=%d/1000")
		b.WriteString("\nstatic")
		cell("s", "1")
		for _, c := range []string{"null", "0", "1"} { // a table can keep a null from before DROP COMPACT STORAGE
			fmt.Fprintf(&b, "\nrow %s live=%d%s", c, random.IntN(100), []string{"", "!60/1000"}[random.IntN(2)])
			sometimes(" del=%d/1000")
			cell("v", "x")
			sometimes(" m[]=~@%d/1000")
			value := "x"
			if random.IntN(40) == 0 {
				value = strings.Repeat("x", row.PieceBytes)
			}
			for i := range 3 {
				cell(fmt.Sprintf("m[%d]", i), value)
			}
		}
		sometimes("\nrange >=0 <2 del=%d/1000")
		b.WriteString("\n")
	}
	return b.String()
}

// TestInterruptedLoadShowsNothingDeleted checks the table after each upload, because a load can end at any of them.
func TestInterruptedLoadShowsNothingDeleted(t *testing.T) {
	for seed := range uint64(6) {
		from, to := newReplica(t), newReplica(t)
		random := rand.New(rand.NewPCG(seed, 0))
		for range 3 {
			from.write(randomWrites(random))
		}
		l := from.loader(report.LoadPlan{}, to)
		from.must(l.Prepare(t.Context(), []string{"/ks/t"}))
		from.must(l.Run(t.Context()))
		want := from.visible(len(from.tables))
		for count := range len(to.tables) {
			for at := range to.visible(count + 1) {
				if _, ok := want[at]; !ok {
					t.Fatalf(
						"seed %d: after upload %d of %d, the deleted %s is visible",
						seed,
						count+1,
						len(to.tables),
						at,
					)
				}
			}
		}
		if got := to.visible(len(to.tables)); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("seed %d: loaded %v, want %v", seed, got, want)
		}
		if p := l.Progress(); p.SSTables != 3 || p.Sent != p.Total {
			t.Errorf("seed %d: progress %+v", seed, p)
		}
	}
}

func TestOldSSTableIsRefusedBeforeAnyUpload(t *testing.T) {
	from, to := newReplica(t), newReplica(t)
	from.write("partition 1 del=9000000/1000\n")
	from.write("partition 1\nrow 1 live=1\n")
	l := from.loader(report.LoadPlan{ImportableFrom: 5}, to)
	from.must(l.Prepare(t.Context(), []string{"/ks/t"}))
	if err := l.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "--bring-back-deleted") ||
		len(to.tables) > 0 {
		t.Errorf("got %v after %d uploads", err, len(to.tables))
	}
	l = from.loader(report.LoadPlan{ImportableFrom: 5}, to)
	l.BringBackDeleted = true
	from.must(l.Prepare(t.Context(), []string{"/ks/t"}))
	from.must(l.Run(t.Context()))
}
