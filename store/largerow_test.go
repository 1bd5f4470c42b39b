package store

import (
	"errors"
	"runtime"
	"strings"
	"testing"

	"helenus/store/response"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// largeRows is a store with a table whose rows have a map.
type largeRows struct {
	t   *testing.T
	s   *Store
	def *schema.Table
}

func openLargeRows(t *testing.T) largeRows {
	def, err := rowtest.ParseTable("k int | | m map<int,blob>")
	must(t, err)
	s, err := Open(roomy(vfstest.NewMem()), schemaOf(def), 1)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return largeRows{t, s, def}
}

// put adds the elements [from, to) to a row. The values compress well, so that the file system allocates little.
func (l largeRows) put(key int32, from, to, valueBytes int) {
	var b row.Builder
	for cell := liveCell(make([]byte, valueBytes)); from < to; {
		b.Reset()
		b.Begin(l.def, types.AppendInt(nil, key))
		b.BeginRow()
		for ; from < to && b.InputBytes() < 1<<20; from++ {
			cell.Path = types.AppendInt(nil, int32(from))
			b.Cell(l.def.Regulars[0], cell)
		}
		b.EndRow()
		must(l.t, <-apply(l.s, b.Finish(nil)).done)
	}
}

func (l largeRows) flush() { must(l.t, l.s.Flush(l.t.Context(), l.def.ID)) }

// read builds a replica's response for the whole table.
func (l largeRows) read(rowBytesMax int, change func(*row.Command, *response.Options)) error {
	pool := budget.NewPool(budget.New("responses", 1<<20))
	c := everything(l.def)
	o := response.Options{Data: true}
	pool.RowBytesMax, c.Memory = rowBytesMax, new(budget.Claim)
	c.Memory.SetPool(pool)
	if change != nil {
		change(c, &o)
	}
	ps, err := l.s.Read(c, Blocking)
	must(l.t, err)
	defer ps.Close()
	return new(response.Response).Write(ps, c, o)
}

// allocates checks that do allocates at most bytesMax.
func (l largeRows) allocates(what string, bytesMax int, do func()) {
	l.t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	do()
	runtime.ReadMemStats(&after)
	n := after.TotalAlloc - before.TotalAlloc
	l.t.Logf("%s allocated %d bytes", what, n)
	if n > uint64(bytesMax) {
		l.t.Errorf("%s: want at most %d bytes", what, bytesMax)
	}
}

// refuses checks that a read fails as too large, before it has allocated much more than the limit. It cannot
// fail sooner, because only the merge shows which cells are deleted.
func (l largeRows) refuses(what string, rowBytesMax int, change func(*row.Command, *response.Options)) {
	l.t.Helper()
	l.allocates(what, 2<<20+rowBytesMax*3/2, func() { // the race detector's build allocates more
		err := l.read(rowBytesMax, change)
		if _, ok := errors.AsType[*row.TooLargeError](err); !ok {
			l.t.Errorf("%s: %v", what, err)
		}
	})
}

// TestManyElements: the decoded cells of a row count towards its size, and a refusal is no sign of corruption.
func TestManyElements(t *testing.T) {
	const elements = 40_000
	l := openLargeRows(t)
	l.put(1, 0, elements, 1)
	l.refuses("a read of the memtable", elements*row.CellBytes/2, nil)
	l.flush()
	l.refuses("a read of the SSTable", elements*row.CellBytes/2, nil)
	must(t, l.read(2*elements*row.CellBytes, nil))
}

// TestScanOfLargeRows: the large rows that a scan has passed do not count towards later ones.
func TestScanOfLargeRows(t *testing.T) {
	const size = 3 << 20
	l := openLargeRows(t)
	for file := range int32(3) {
		l.put(file, 0, 48, size/48)
		for key := range int32(50) { // so that no SSTable ends with its large row
			l.put(100+key, 0, 1, 1)
		}
		l.flush()
	}
	must(t, l.read(size*3/2, nil))
}

// TestNeighborsOfLargeRow: a row that is too large does not fail the reads of the other rows of its partition.
func TestNeighborsOfLargeRow(t *testing.T) {
	const size = 1 << 20
	for _, cached := range []string{"NONE", "ALL"} {
		def, err := rowtest.ParseTable("k int | c int | v text")
		must(t, err)
		def.Options = def.Options.Clone()
		def.Options.Caching["rows_per_partition"] = cached
		o := roomy(vfstest.NewMem())
		o.RowCacheBytes = 1 << 20
		s, err := Open(o, schemaOf(def), 1)
		must(t, err)
		defer s.Close()
		var b row.Builder
		b.Reset()
		must(t, rowtest.ParseInto(&b, def,
			"partition 1\nrow 1 v=a@1\nrow 2 v="+strings.Repeat("x", size)+"@1\nrow 3 v=b@1"))
		must(t, <-apply(s, b.Finish(nil)).done)
		l := largeRows{t, s, def}
		l.flush()
		for _, rows := range [][]int32{{1}, {3}, {1, 3}, {2}} {
			var answer response.Response
			c, pool := byKey(def, 1), budget.NewPool(budget.New("responses", size))
			pool.RowBytesMax = size / 2
			c.Memory = new(budget.Claim)
			c.Filter.Slices = nil
			c.Memory.SetPool(pool)
			for _, n := range rows {
				at := [][]byte{types.AppendInt(nil, n)}
				_, start := row.AppendBound(nil, def, at, false)
				_, end := row.AppendBound(nil, def, at, true)
				c.Filter.Slices = append(c.Filter.Slices, row.Slice{Start: start.Order, End: end.Order})
			}
			ps, err := s.Read(c, Blocking)
			must(t, err)
			err = errors.Join(answer.Write(ps, c, response.Options{Data: true}), ps.Close())
			_, refused := errors.AsType[*row.TooLargeError](err)
			if large := rows[0] == 2; refused != large || (!large && (err != nil || answer.Rows != len(rows))) {
				t.Errorf("caching %s, rows %v: got %d rows, %v", cached, rows, answer.Rows, err)
			}
		}
	}
}

// TestPagesOfLargeRow: reading a row in pages returns each cell once, and takes work in proportion to its size.
func TestPagesOfLargeRow(t *testing.T) {
	const (
		elements   = 4096
		valueBytes = 16 << 10
		sizeMiB    = 64
	)
	l := openLargeRows(t)
	for from := 0; from < elements; from += elements / 4 {
		l.put(1, max(0, from-10), from+elements/4, valueBytes)
		l.flush()
	}
	c := everything(l.def)
	work := new(workCounter)
	next := int32(0)
	decodedKiB := 0
	c.Filter.PieceBytes, c.Cancel = row.PieceBytes/4, work
	for more := true; more; more = c.Filter.AfterCell != nil {
		ps, err := l.s.Read(c, Blocking)
		must(t, err)
		p, err := ps.Next()
		must(t, err)
		u, err := p.Next()
		must(t, err)
		page, last, err := u.Row.Page(c.Filter.AfterCell, 2<<20)
		must(t, errors.Join(err, ps.Close()))
		for _, cell := range page.Cells {
			if n, _ := types.ReadInt(cell.Path); n != next {
				t.Fatalf("got element %d, want %d", n, next)
			}
			next++
		}
		c.Filter.AfterCell = last
		decodedKiB += int(*work) // a KiB counts as a row
		*work = 0
	}
	t.Logf("decoded about %d MiB", decodedKiB>>10)
	if next != elements || decodedKiB>>10 > 3*sizeMiB {
		t.Errorf("read %d elements", next)
	}
}
