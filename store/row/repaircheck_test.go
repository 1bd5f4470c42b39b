package row_test

import (
	"testing"

	"helenus/internal/cql/schema"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// listed is a source with one partition, whose items may be wrong in ways that no decoder allows.
type listed struct {
	Partition
	items []Unfiltered
	asked bool
}

func (l *listed) Next() (*Unfiltered, error) {
	if len(l.items) == 0 {
		return nil, nil
	}
	u := &l.items[0]
	l.items = l.items[1:]
	return u, nil
}

type listedPartitions struct{ *listed }

func (l listedPartitions) Next() (Partition, error) {
	if l.asked {
		return nil, nil
	}
	l.asked = true
	return l.listed, nil
}

// forgetful has a partition deletion only for the first two calls, so that the merge has one that no source has.
type forgetful struct {
	Partition
	calls int
}

func (f *forgetful) Deletion() Deletion {
	if f.calls++; f.calls > 2 {
		return Live()
	}
	return Deletion{Timestamp: 5, LocalTime: 5}
}

func boundAt(table *schema.Table, c int, after bool) Clustering {
	_, bound := AppendBound(nil, table, [][]byte{rowtest.Int32Bytes(c)}, after)
	return bound
}

func TestRepairDiffRefusesDeletions(t *testing.T) {
	table, err := rowtest.ParseTable("k int | c int | v int")
	if err != nil {
		t.Fatal(err)
	}
	deletion := Deletion{Timestamp: 5, LocalTime: 5}
	rangeOf := func(from, to int) []Unfiltered {
		return []Unfiltered{
			{Marker: &Marker{Bound: boundAt(table, from, false), Size: 1, Before: Live(), After: deletion}},
			{Marker: &Marker{Bound: boundAt(table, to, true), Size: 1, AfterPrefix: true, Before: deletion,
				After: Live()}},
		}
	}
	rowOf := func(c int) []Unfiltered {
		_, at := AppendClustering(nil, table, [][]byte{rowtest.Int32Bytes(c)})
		return []Unfiltered{{Row: &Row{Clustering: at, Liveness: NoLiveness(), Deletion: deletion}}}
	}
	withValues := func(items []Unfiltered, i int, c int) []Unfiltered {
		items[i].Marker.Bound.Values = boundAt(table, c, false).Values
		return items
	}
	unsetSize := rangeOf(3, 4)
	unsetSize[0].Marker.Size = 0
	read := []Slice{
		{Start: boundAt(table, 2, false).Order, End: boundAt(table, 5, true).Order},
		{Start: boundAt(table, 5, true).Order, End: boundAt(table, 7, true).Order},
		{Start: boundAt(table, 10, false).Order, End: boundAt(table, 12, true).Order},
	}
	empty := func() Partition {
		key := Key{Bytes: rowtest.Int32Bytes(1)}
		p, _ := BufferedPartitions(false, &Buffered{PartitionKey: key, Deleted: Live()}).Next()
		return p
	}
	for _, c := range []struct {
		name          string
		source        listed
		sent, refused bool
	}{
		{"a range in adjacent slices", listed{Partition: empty(), items: rangeOf(2, 7)}, true, false},
		{"a row in a slice", listed{Partition: empty(), items: rowOf(11)}, true, false},
		{"a bound whose size is unset", listed{Partition: empty(), items: unsetSize}, false, false},
		{"a range before the slices", listed{Partition: empty(), items: rangeOf(1, 3)}, false, true},
		{"a range after the slices", listed{Partition: empty(), items: rangeOf(11, 13)}, false, true},
		{"a range across a gap", listed{Partition: empty(), items: rangeOf(6, 11)}, false, true},
		{"a row in a gap", listed{Partition: empty(), items: rowOf(8)}, false, true},
		{"a start that is too early", listed{Partition: empty(), items: withValues(rangeOf(3, 4), 0, 2)}, false, true},
		{"an end that is too late", listed{Partition: empty(), items: withValues(rangeOf(3, 4), 1, 5)}, false, true},
		{"an invented partition deletion", listed{Partition: &forgetful{Partition: empty()}}, false, true},
	} {
		var diff RepairDiff
		diff.Reset(table, &Filter{Slices: read}, 2)
		merged := Resolve(murmur.CompareTie, false, &diff, listedPartitions{&c.source}, NoPartitions())
		if err := WatchNewest(merged, 0).Drain(); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if sent := len(diff.TakeAll(1)) > 0; sent != c.sent || (diff.Refused() != nil) != c.refused {
			t.Errorf("%s: sent = %t and error %v; want sent = %t and refused = %t", c.name, sent, diff.Refused(),
				c.sent, c.refused)
		}
	}
}

// The decimals 1.0 and 1.00 name the same row, so the merged row may be spelled differently from the deleted version.
func TestRepairDiffSendsDeletionOfEqualClustering(t *testing.T) {
	table, err := rowtest.ParseTable("k int | c decimal | v int")
	if err != nil {
		t.Fatal(err)
	}
	source := func(decimal []byte, l Liveness, d Deletion) Partitions {
		_, at := AppendClustering(nil, table, [][]byte{decimal})
		rows := []Unfiltered{{Row: &Row{Clustering: at, Liveness: l, Deletion: d}}}
		key := Key{Bytes: rowtest.Int32Bytes(1)}
		return BufferedPartitions(false, &Buffered{PartitionKey: key, Deleted: Live(), Rows: rows})
	}
	spellings := [][]byte{{0, 0, 0, 1, 10}, {0, 0, 0, 2, 100}}
	for i, spelling := range spellings {
		for _, writtenAt := range []int64{4, 6} {
			written := source(spellings[1-i], Liveness{Timestamp: writtenAt, LocalTime: NoDeletionTime}, Live())
			deleted := source(spelling, NoLiveness(), Deletion{Timestamp: 5, LocalTime: 5})
			var diff RepairDiff
			diff.Reset(table, &Filter{Slices: AllRows()}, 2)
			if err := WatchNewest(Resolve(murmur.CompareTie, false, &diff, written, deleted), 0).Drain(); err != nil {
				t.Fatal(err)
			}
			if err := diff.Refused(); err != nil || len(diff.TakeAll(0)) == 0 {
				t.Errorf("the deletion of %x was not sent to a row written at %d: %v", spelling, writtenAt, err)
			}
		}
	}
}
