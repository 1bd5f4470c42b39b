package store

import (
	"bytes"
	"slices"

	"helenus/store/row"
	"helenus/store/sstable"
)

// deferredFile is a partition of an SSTable that is looked up only when its first row is needed. In a time series, the
// latest row is in the newest SSTable, so a read with a limit never touches the others.
type deferredFile struct {
	read      *readState
	file      *sstable.Table
	key       row.Key
	bound     []byte
	done      bool          // the lookup has been made, or is not needed
	partition row.Partition // nil if the SSTable does not have the partition
}

// deferFile adds an SSTable to r.parts as a deferredFile, if the read starts before the SSTable's extent does. It
// reports whether the SSTable needs no lookup now.
func (r *readState) deferFile(file *sstable.Table, extent sstable.Extent, k row.Key) bool {
	if !extent.Known() || len(r.files) == 1 {
		return false
	}
	// The extent overlaps the slices, so there is at least one.
	wanted := r.filter.Slices
	bound := extent.Start
	startsEarlier := bytes.Compare(wanted[0].Start, bound) < 0
	if r.filter.Reversed {
		end := wanted[len(wanted)-1].End
		bound = extent.End
		startsEarlier = len(end) == 0 || bytes.Compare(end, bound) > 0
	}
	if !startsEarlier {
		return false
	}
	if file.MayHave(r.hash) {
		// r.parts points into r.deferred, which therefore must not grow later.
		r.deferred = slices.Grow(r.deferred, len(r.files)-len(r.deferred))
		r.deferred = append(r.deferred, deferredFile{read: r, file: file, key: k, bound: bound})
		r.parts = append(r.parts, &r.deferred[len(r.deferred)-1])
	}
	return true
}

// Key implements row.Partition.
func (d *deferredFile) Key() row.Key { return d.key }

// Deletion implements row.Partition. An SSTable with a known extent has none.
func (d *deferredFile) Deletion() row.Deletion { return row.Live() }

// StaticRow implements row.Partition. An SSTable with a known extent has none, or the filter skips it.
func (d *deferredFile) StaticRow() *row.Row { return nil }

// Bound implements row.Deferred.
func (d *deferredFile) Bound() []byte { return d.bound }

// MaxTimestamp implements row.Seeker.
func (d *deferredFile) MaxTimestamp() int64 { return d.file.Meta().MaxTimestamp }

// SeekTo implements row.Seeker. An SSTable whose whole extent is skipped is never looked up.
func (d *deferredFile) SeekTo(order []byte) (row.Deletion, error) {
	if d.partition != nil {
		return d.partition.(row.Seeker).SeekTo(order)
	}

	extent := d.file.ExtentFor(&d.read.filter)
	isSkipped := bytes.Compare(extent.End, order) < 0
	if d.read.filter.Reversed {
		isSkipped = bytes.Compare(extent.Start, order) > 0
	}
	d.done = d.done || (isSkipped && extent.Known())
	return row.Live(), nil
}

// Next implements row.Partition.
func (d *deferredFile) Next() (_ *row.Unfiltered, err error) {
	if !d.done {
		d.partition, err = d.read.getFromFile(d.file, d.key)
		if err != nil {
			return nil, err
		}
		d.done = true
	}
	if d.partition == nil {
		return nil, nil
	}
	return d.partition.Next()
}

// Close implements row.Partition.
func (d *deferredFile) Close() error { return closePartition(&d.partition) }
