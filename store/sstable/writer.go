package sstable

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// WriterOptions configures a Writer.
type WriterOptions struct {
	FS          vfs.FS
	Dir         string
	Table       *schema.Table
	Partitioner token.Partitioner
	Descriptor  Descriptor
	// Txn, if set, records the SSTable before its files are created, so that recovery removes them after a crash.
	Txn *Txn
	// Keys is an upper bound on the number of partitions, used to size the bloom filter.
	Keys int64
	// DataBytes is the uncompressed size of the rows, if it is known in advance; see Limits.
	DataBytes int64
	Limits    Limits
	// Bases are the smallest timestamp, local deletion time and TTL in the data, as far as they are known. Wrong values
	// only make the file larger.
	Bases Bases
	// ColumnIndexBytes is the size of the blocks into which the promoted index divides a large partition. Zero means 64
	// KiB.
	ColumnIndexBytes int
	Level            int32
	RepairedAt       int64
	HostID           [16]byte
	Intervals        []Interval
	// Wrote, if set, is called with the number of bytes by which Data has grown. It may block to throttle the writer,
	// and an error from it aborts the write.
	Wrote func(bytes int64) error
	// Appended is called after each partition. It may be nil.
	Appended func(WrittenPartition)

	legacyShards bool // see Inherit
}

// Inherit sets the options that follow from the SSTables whose rows are written: the format version, Keys and Bases. If
// an input may have legacy counter shards, the output says so too, because it then needs a Converter as well.
func (o *WriterOptions) Inherit(inputs []*Table) {
	o.Descriptor.Version = NB
	o.Keys = 0
	o.Bases = inputs[0].meta.Bases()
	for _, t := range inputs {
		// The version decides, because the layout of an unreadable SSTable is not set.
		if v := t.opts.Descriptor.Version; v == OA || v == da { // They can hold expiry times that nb cannot.
			o.Descriptor.Version = OA
		}
		o.Keys += t.Keys()
		o.Bases.Include(t.meta.Bases())
		o.legacyShards = o.legacyShards || t.meta.legacyShards
	}
	o.Bases = o.Bases.Portable()
}

// WrittenPartition describes a partition that a Writer has written.
type WrittenPartition struct {
	Table      *schema.Table
	File       Descriptor
	Key        []byte // valid during the call
	SizeBytes  int64  // before compression
	Tombstones int64
}

// Writer writes an SSTable from partitions in token order. It is not safe for concurrent use.
type Writer struct {
	opts    WriterOptions
	layout  layout
	data    *dataWriter
	index   *componentWriter
	filter  filterBuilder
	summary summaryBuilder
	stats   *collector
	rows    rowEncoder
	block   indexBlocks

	entry      []byte
	lastKey    []byte
	lastPrefix uint64
	partitions int64
	keysMax    int64 // see Limits.filterKeys
	reported   int64
	sums       checksums
	copied     componentCopies
	unsynced   []*componentWriter // complete, and still open
	done       bool
	from       *Meta // the source's metadata if rows are copied; nil if they are encoded
}

// NewWriter starts a new SSTable. The caller must call exactly one of Finish and Abort.
func NewWriter(o WriterOptions) (*Writer, error) {
	l, err := o.Descriptor.Version.layout()
	if err != nil {
		return nil, fmt.Errorf("sstable: write %v: %w", o.Descriptor, err)
	}

	if o.ColumnIndexBytes == 0 {
		o.ColumnIndexBytes = int(indexBlockWidthBase)
	}
	chunking, err := ChunkingOf(o.Table.Options.Compression)
	if err != nil {
		return nil, err
	}

	if o.Txn != nil {
		if err := o.Txn.Add(o.Descriptor); err != nil {
			return nil, err
		}
	}

	o.Bases = o.Bases.orDefaults()
	w := &Writer{opts: o, layout: l, stats: newCollector(), sums: checksums{}, copied: componentCopies{}}
	w.rows = rowEncoder{layout: l, bases: o.Bases, table: o.Table, limits: o.Limits}
	w.keysMax = o.Limits.filterKeys(o.Table.Options.BloomFilterFPChance)
	w.filter.bloom = newFilter(min(o.Keys, w.keysMax), o.Table.Options.BloomFilterFPChance)

	out, err := createComponent(o.FS, o.Dir, o.Descriptor, Data)
	if err != nil {
		return nil, err
	}
	w.index, err = createComponent(o.FS, o.Dir, o.Descriptor, Index)
	if err != nil {
		out.close()
		return nil, err
	}
	w.data, err = newDataWriter(out, o.Limits.fitChunks(chunking, o.DataBytes))
	if err != nil {
		out.close()
		w.index.close()
		return nil, err
	}

	w.summary.chunks.chunkBytes = cmp.Or(int64(w.data.info.ChunkBytes), checksumBlock(Data))
	return w, nil
}

// Partitions returns the number of partitions written so far.
func (w *Writer) Partitions() int64 { return w.partitions }

// DataBytes returns the uncompressed size of the data written so far.
func (w *Writer) DataBytes() int64 { return w.data.size() }

// StoredBytes returns the approximate size of Data on disk so far.
func (w *Writer) StoredBytes() int64 { return w.data.out.size }

var errOrder = errors.New("partitions out of order")

// Append writes one partition, unless it is empty. It does not close p.
func (w *Writer) Append(p row.Partition) error {
	if err := w.append(p); err != nil {
		return fmt.Errorf("sstable: write %v: %w", w.opts.Descriptor, err)
	}
	return w.check()
}

// check reports progress to Wrote and returns the first I/O error.
func (w *Writer) check() error {
	if w.opts.Wrote != nil && w.data.out.size > w.reported {
		n := w.data.out.size - w.reported
		w.reported = w.data.out.size
		if err := w.opts.Wrote(n); err != nil {
			return err
		}
	}
	if w.data.err != nil {
		return w.data.err
	}
	if w.data.out.err != nil {
		return w.data.out.err
	}
	return w.index.err
}

func (w *Writer) append(p row.Partition) error {
	u, err := p.Next()
	if err != nil {
		return err
	}
	deletion := p.Deletion()
	static := p.StaticRow()
	if u == nil && static == nil && deletion.IsLive() {
		return nil
	}

	key := p.Key()
	if err := w.startPartition(key, deletion); err != nil {
		return err
	}
	start := w.data.size()
	if err := w.appendHead(key, deletion, static); err != nil {
		return err
	}

	at := w.data.size() - start
	w.block.start(at)
	for previous := int64(0); u != nil; u, err = p.Next() {
		if err := w.encode(u, at-previous); err != nil {
			return err
		}
		w.data.flushChunks()
		previous, at = at, w.data.size()-start
		w.block.add(u, at, w)
	}
	if err != nil {
		return err
	}

	w.data.pending = append(w.data.pending, flagEnd)
	w.data.flushChunks()
	w.block.end(at+1, w)
	w.stats.endPartition(at + 1)
	w.writeEntry(key, start, deletion)

	if w.opts.Appended != nil {
		w.opts.Appended(WrittenPartition{
			Table:      w.opts.Table,
			File:       w.opts.Descriptor,
			Key:        w.lastKey,
			SizeBytes:  at + 1,
			Tombstones: w.stats.tombstones,
		})
	}
	return nil
}

// appendHead begins a partition in Data: key, deletion, static row.
func (w *Writer) appendHead(key row.Key, deletion row.Deletion, static *row.Row) error {
	w.data.pending = w.layout.appendDeletion(appendBlock16(w.data.pending, key.Bytes), deletion)
	if len(w.opts.Table.Statics) == 0 {
		return nil
	}
	if static == nil {
		static = &row.Row{Static: true, Liveness: row.NoLiveness(), Deletion: row.Live()}
	} else {
		w.stats.row(static)
	}
	return w.encodeRow(static, 0)
}

func (w *Writer) startPartition(key row.Key, deletion row.Deletion) error {
	if len(key.Bytes) > math.MaxUint16 {
		return fmt.Errorf("partition key too long: %d bytes", len(key.Bytes))
	}
	if w.partitions > 0 && compareKeys(w.opts.Partitioner, w.lastPrefix, w.lastKey, key.Prefix, key.Bytes) >= 0 {
		return fmt.Errorf("%w: %#x after %#x", errOrder, key.Bytes, w.lastKey)
	}
	if !deletion.IsLive() {
		if err := w.rows.checkLocal(deletion.LocalTime); err != nil {
			return err
		}
	}
	if err := w.checkWideDeletion(deletion); err != nil {
		return err
	}
	w.lastPrefix = key.Prefix
	w.lastKey = append(w.lastKey[:0], key.Bytes...)
	w.stats.startPartition(key.Bytes, deletion)
	return nil
}

// checkWideDeletion refuses a partition or range deletion that a reader would take for none; see appendDeletion.
func (w *Writer) checkWideDeletion(d row.Deletion) error {
	if w.layout.longDeletionTime && !d.IsLive() && d.Timestamp < row.WideDeletionTimestampMin {
		return fmt.Errorf("deletion timestamp %d is out of range for format version %s", d.Timestamp,
			w.opts.Descriptor.Version)
	}
	return nil
}

func (w *Writer) encode(u *row.Unfiltered, previous int64) (err error) {
	if u.Marker != nil {
		if err := w.checkWideDeletion(u.Marker.After); err != nil {
			return err
		}
		w.stats.marker(u.Marker)
		w.data.pending, err = w.rows.appendMarker(w.data.pending, u.Marker, previous)
		return err
	}
	w.stats.row(u.Row)
	return w.encodeRow(u.Row, previous)
}

func (w *Writer) encodeRow(r *row.Row, previous int64) (err error) {
	if r.Pieces != nil {
		return w.encodeLarge(r, previous)
	}
	w.data.pending, err = w.rows.appendRow(w.data.pending, r, previous)
	return err
}

// writeEntry adds the partition to Index, and to the summary and filter.
func (w *Writer) writeEntry(key row.Key, start int64, deletion row.Deletion) {
	w.summary.sample(w.partitions, intervalOf(w.opts.Table), w.opts.Limits, key, w.index.size, start)
	w.filter.add(key.Bytes)
	w.partitions++
	w.entry = appendBlock16(w.entry[:0], key.Bytes)
	w.entry = appendUvint(w.entry, uint64(start))
	w.entry = w.block.appendPromoted(w.entry, w.layout, deletion)
	w.index.write(w.entry)
}

// Abort stops writing and closes the files. Removing them is left to the transaction.
func (w *Writer) Abort() {
	if !w.done {
		w.done = true
		w.data.out.close()
		w.index.close()
	}
}

// Finish writes and syncs the remaining components, TOC.txt last, and syncs the directory. If no partition was written,
// it removes the files and returns nil.
func (w *Writer) Finish() (*Meta, error) {
	if w.partitions == 0 {
		w.Abort()
		return nil, w.discard()
	}
	w.done = true
	w.summary.last = w.lastKey
	meta, err := w.finish()
	if err != nil {
		for _, c := range w.unsynced {
			c.close()
		}
		return nil, err
	}
	return meta, nil
}

func (w *Writer) discard() error {
	for _, c := range []Component{Data, Index} {
		if err := w.opts.FS.Remove(path(w.opts.Dir, w.opts.Descriptor, c)); err != nil {
			return fmt.Errorf("sstable: remove %s: %w", w.opts.Descriptor.File(c), err)
		}
	}
	// Make the removal durable. Otherwise a crash after the transaction has ended could bring back the incomplete
	// files.
	if err := w.opts.FS.SyncDir(w.opts.Dir); err != nil {
		return fmt.Errorf("sstable: sync %s: %w", w.opts.Dir, err)
	}
	return nil
}

func (w *Writer) finish() (*Meta, error) {
	w.unsynced = append(w.unsynced, w.data.out, w.index)
	var err error
	w.sums[Data], err = w.data.end()
	if err != nil {
		return nil, err
	}
	w.sums[Index] = w.index.end()

	meta := w.meta()
	if f := w.filter.filter(); f != nil {
		err = w.writeComponent(Filter, f.append(nil))
	}
	if err == nil {
		err = w.writeComponent(Summary, w.summary.encode(w.opts.Table))
	}
	if err == nil {
		err = w.writeComponent(
			Statistics,
			meta.encode(w.opts.Descriptor.Version, w.layout, w.opts.Table.ClusteringTypes()),
		)
	}
	if err == nil && w.data.codec != nil {
		err = w.writeComponent(CompressionInfo, w.data.info.encode())
	} else if err == nil {
		err = w.writeComponent(CRC, w.data.crcs)
	}
	if err == nil {
		err = w.writeComponent(Digest, strconv.AppendUint(nil, uint64(w.data.digest), 10))
	}
	if err != nil {
		return nil, err
	}

	if err := w.writeComponent(Checksums, w.sums.encode(w.copied)); err != nil {
		return nil, err
	}
	if err := w.syncComponents(); err != nil {
		return nil, err
	}

	// TOC.txt marks the SSTable as complete, so a crash must not leave it beside components that are not.
	if err := w.writeComponent(TOC, w.components()); err != nil {
		return nil, err
	}
	if err := w.syncComponents(); err != nil {
		return nil, err
	}

	if err := w.opts.FS.SyncDir(w.opts.Dir); err != nil {
		return nil, fmt.Errorf("sstable: sync %s: %w", w.opts.Dir, err)
	}
	return meta, nil
}

// syncComponents makes the components that have been written since its last call durable.
func (w *Writer) syncComponents() error {
	err := syncAndClose(w.unsynced...)
	w.unsynced = nil
	return err
}

func (w *Writer) components() []byte {
	var all []Component
	for _, c := range []Component{Data, Index, Filter, Summary, Statistics, CompressionInfo, CRC, Digest} {
		if _, ok := w.sums[c]; ok {
			all = append(all, c)
		}
	}
	return tocText(append(all, Checksums, TOC))
}

func (w *Writer) meta() *Meta {
	m := w.stats.finish(w.opts.Table, w.layout)
	m.Partitioner = w.opts.Partitioner.Name()
	m.FilterChance = w.opts.Table.Options.BloomFilterFPChance
	if w.data.codec != nil && w.data.size() > 0 {
		m.CompressionRatio = float64(w.data.out.size) / float64(w.data.size())
	}
	m.Level = w.opts.Level
	m.RepairedAt = w.opts.RepairedAt
	m.legacyShards = w.opts.legacyShards
	m.Intervals, m.HostID = w.opts.Intervals, w.opts.HostID
	m.FirstKey, m.LastKey = w.summary.first, w.summary.last
	if w.from != nil {
		m.inherit(w.from)
	} else {
		m.header = headerOf(w.opts.Table, w.rows.bases)
	}
	return m
}

func (w *Writer) corrupt(offset int64, err error) error {
	return &corruptError{w.opts.Descriptor.File(Data), offset, err}
}

// writeComponent writes a small component in one piece. It is durable after syncComponents.
func (w *Writer) writeComponent(c Component, content []byte) error {
	if err := w.opts.Limits.checkComponent(w.opts.Descriptor, c, int64(len(content))); err != nil {
		return err
	}
	out, err := createComponent(w.opts.FS, w.opts.Dir, w.opts.Descriptor, c)
	if err != nil {
		return err
	}
	out.write(content)
	w.unsynced = append(w.unsynced, out)
	sums := out.end()
	if c != Checksums && c != TOC {
		w.sums[c] = sums
	}
	if isCopied(c) {
		w.copied[c] = content
	}
	return out.err
}

// Write writes all partitions of ps as one SSTable and closes ps. The Meta is nil if there were none.
func Write(o WriterOptions, ps row.Partitions) (meta *Meta, err error) {
	defer func() {
		if cerr := ps.Close(); err == nil && cerr != nil {
			err = cerr
		}
	}()
	w, err := NewWriter(o)
	if err != nil {
		return nil, err
	}
	for {
		p, err := ps.Next()
		if err == nil && p != nil {
			err = w.Append(p)
			cerr := p.Close()
			if err == nil {
				err = cerr
			}
		}
		if err != nil {
			w.Abort()
			return nil, err
		}
		if p == nil {
			return w.Finish()
		}
	}
}
