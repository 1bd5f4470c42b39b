package sstable

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"helenus/internal/budget"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/cache"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// tableOfCollections returns an SSTable with one partition of three rows. Each has 20 elements of its own in each of
// two maps.
func tableOfCollections(t *testing.T) *Table {
	def, err := rowtest.ParseTable("k int | c int | m map<int,text>, n map<int,text>")
	if err != nil {
		t.Fatal(err)
	}
	text := "partition 1"
	for c := range 3 {
		text += fmt.Sprint("\nrow ", c)
		for i := range 40 {
			text += fmt.Sprintf(" %c[%d]=value@5", "mn"[i/20], 3*i+c)
		}
	}
	by := token.Murmur3Partitioner{}
	disk := vfstest.NewMem()
	d := Descriptor{Version: NB, ID: SequenceID(1)}
	ps, err := rowtest.Parse(def, by, text)
	if err = errors.Join(err, disk.MkdirAll("/t")); err != nil {
		t.Fatal(err)
	}
	_, errWrite := Write(WriterOptions{FS: disk, Dir: "/t", Table: def, Partitioner: by, Descriptor: d, Keys: 1},
		changedRows{row.BufferedPartitions(false, ps...), func(r *row.Row) {
			r.Complex = []row.ComplexDeletion{{Column: 1, Deletion: row.Deletion{Timestamp: 4, LocalTime: 1}}}
		}})
	blocks := cache.New(budget.New("test", 4<<20))
	tab, err := Open(OpenOptions{FS: disk, Dir: "/t", Table: def, Partitioner: by, Descriptor: d, Cache: blocks})
	if err = errors.Join(errWrite, err); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := tab.Unref(); err != nil {
			t.Error(err)
		}
		blocks.Close()
	})
	return tab
}

type changedRows struct {
	row.Partitions
	change func(*row.Row)
}

type changedPartition struct {
	row.Partition
	change func(*row.Row)
}

func (s changedRows) Next() (row.Partition, error) {
	p, err := s.Partitions.Next()
	if p == nil {
		return nil, err
	}
	return changedPartition{p, s.change}, err
}

func (p changedPartition) Next() (*row.Unfiltered, error) {
	u, err := p.Partition.Next()
	if u != nil {
		p.change(u.Row)
	}
	return u, err
}

// joinedRow reads the rows of tab as parts of one row, as Cassandra 3 may have written them.
func joinedRow(t *testing.T, tab *Table, pieceBytes int, after *row.Cell) *row.Row {
	filter := &row.Filter{Slices: row.AllRows(), PieceBytes: pieceBytes, AfterCell: after}
	ps := changedRows{tab.Scan(filter, ReadOptions{Sequential: true}),
		func(r *row.Row) { r.Clustering = row.Clustering{} }}
	defer ps.Close()
	p, err := ps.Next()
	if err != nil {
		t.Fatal(err)
	}
	u, err := (&tidyPartition{Partition: p}).Next()
	if err != nil {
		t.Fatal(err)
	}
	page, _, err := u.Row.Page(after, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	return page
}

// TestResumeInRepeatedRow reads a row in pieces from each of its cells, with and without a usable bookmark.
func TestResumeInRepeatedRow(t *testing.T) {
	tab := tableOfCollections(t)
	whole := joinedRow(t, tab, 0, nil)
	if len(whole.Cells) != 120 || len(whole.Complex) != 1 || !joinedRow(t, tab, 256, nil).Equal(whole) {
		t.Fatalf("the row has %d cells, or differs in pieces", len(whole.Cells))
	}
	check := func(i int, after row.Cell) bool {
		want := *whole
		want.Cells = whole.Cells[i+1:]
		if got := joinedRow(t, tab, 256, &after); !got.Equal(&want) {
			t.Errorf("after cell %d: got %d cells and the deletions %v", i, len(got.Cells), got.Complex)
		}
		return !t.Failed()
	}
	slices.All(whole.Cells)(check)
	slices.Backward(whole.Cells)(check)
}
