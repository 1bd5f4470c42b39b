package index

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"helenus/internal/field"
	"helenus/internal/pqueue"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// bucketWriter supplies the partitions of an SSTable of entries: the terms, then endTerm, then the buckets.
//
// As the terms pass through, it stores each term's rank in the timestamp of its entries, for which they have no other
// use. It also cuts the entries into runs, sorts each run by token, and writes it to a temporary file. A bucket is the
// merge of some of these runs, so the writer holds one whole run, or one block of each, at a time.
type bucketWriter struct {
	storage *Storage
	index   *Index
	terms   row.Partitions
	term    rankedTerm
	count   int64 // entries so far
	// hasBuckets is false if no read needs them. The entries then get only their ranks.
	hasBuckets bool

	buffer        []rankedEntry // the current run
	arena         row.Arena
	bufferedBytes int64
	name          string
	file          vfs.File // nil until the first run is written
	runs          []runReader
	packed        []byte

	level  int   // 0 until the terms have ended
	first  int64 // the rank at which the next bucket begins
	bucket bucketBlocks
}

// Next implements row.Partitions.
func (w *bucketWriter) Next() (row.Partition, error) {
	if w.level == 0 {
		return w.nextTerm()
	}
	if w.first >= w.count {
		w.level, w.first = w.level+1, 0
	}
	if w.level > w.levels() {
		return nil, nil
	}
	size := w.storage.shape.bucketEntries(w.level)
	b := &w.bucket
	b.index = w.index
	b.key = Key(bucketKey(w.level, w.first/size))
	b.first = w.first
	for _, run := range w.runs { // run is a copy, because each level reads it from its start
		if run.first < w.first || run.first >= w.first+size {
			continue
		}
		if more, err := run.next(); !more {
			return nil, err
		}
		b.runs.Push(&run)
	}
	w.first += size
	return b, nil
}

// levels returns how many levels of buckets the entries so far need.
func (w *bucketWriter) levels() int {
	if !w.hasBuckets {
		return 0
	}
	return w.storage.shape.levelFor(w.count)
}

func (w *bucketWriter) nextTerm() (row.Partition, error) {
	p, err := w.terms.Next()
	if err != nil {
		return nil, err
	}
	if p == nil {
		w.level = 1
		if w.levels() > 0 {
			err = w.writeRun()
		}
		p = newOneRow(w.index, endTerm, Entry{}, nil)
		w.buffer = nil
		w.arena = row.Arena{}
	}
	w.term = rankedTerm{Partition: p, writer: w, rank: w.count}
	return &w.term, err
}

// Close implements row.Partitions.
func (w *bucketWriter) Close() error {
	err := w.terms.Close()
	if w.file != nil {
		err = errors.Join(err, w.file.Close(), w.storage.opts.FS.Remove(w.name))
	}
	return err
}

// add adds the next entry in term order. A run never spans two buckets.
func (w *bucketWriter) add(e Entry) error {
	rank := w.count
	w.count++
	if !w.hasBuckets {
		return nil
	}
	w.buffer = append(w.buffer, rankedEntry{e.cloneIn(&w.arena), rank})
	w.bufferedBytes += int64(len(e.Key.Bytes) + len(e.Order))
	if w.count%w.storage.shape.bucketEntries(1) == 0 || w.bufferedBytes > w.storage.opts.SortBytes/4 {
		return w.writeRun()
	}
	return nil
}

// runHeaderBytes is the size of the length and the checksum that precede each block of a run.
const runHeaderBytes = 8

func (w *bucketWriter) writeRun() (err error) {
	if len(w.buffer) == 0 {
		return nil
	}
	if w.file == nil {
		w.file, err = w.storage.opts.FS.Create(w.name)
		if err != nil {
			return err
		}
	}

	run := runReader{file: w.file, by: w.storage.opts.Partitioner, first: w.buffer[0].rank}
	if len(w.runs) > 0 {
		run.offset = w.runs[len(w.runs)-1].end
	}

	slices.SortFunc(w.buffer, func(a, b rankedEntry) int { return a.compare(b.Entry) })
	w.packed = w.packed[:0]
	var block []byte
	for i := range w.buffer {
		if block = w.buffer[i].pack(block, 0); len(block) >= bucketBlockBytes || i == len(w.buffer)-1 {
			w.packed = binary.BigEndian.AppendUint32(w.packed, uint32(len(block)))
			w.packed = binary.BigEndian.AppendUint32(w.packed, crc32.ChecksumIEEE(block))
			w.packed = append(w.packed, block...)
			block = block[:0]
		}
	}

	run.end = run.offset + int64(len(w.packed))
	w.runs = append(w.runs, run)
	w.buffer = w.buffer[:0]
	w.bufferedBytes = 0
	w.arena.Reset()
	_, err = w.file.Write(w.packed)
	return err
}

// rankedTerm is the partition of a term on its way through a bucketWriter.
type rankedTerm struct {
	row.Partition
	writer *bucketWriter
	rank   int64
	row    row.Row
	item   row.Unfiltered
}

// Next implements row.Partition.
func (t *rankedTerm) Next() (*row.Unfiltered, error) {
	u, err := t.Partition.Next()
	if u == nil {
		return nil, err
	}
	if e, ok := t.writer.index.Read(u.Row); ok && t.writer.level == 0 {
		if err := t.writer.add(e); err != nil {
			return nil, err
		}
	}
	t.row, t.item.Row = *u.Row, &t.row
	t.row.Liveness.Timestamp = entryTimestamp + t.rank
	return &t.item, nil
}

// runReader iterates over a run in the temporary file.
type runReader struct {
	file        vfs.File
	by          token.Partitioner
	first       int64 // the lowest rank in the run
	offset, end int64
	buf         []byte
	block       field.Reader
	head        rankedEntry
}

// Before implements pqueue.Item.
func (r *runReader) Before(other *runReader) bool { return r.head.compare(other.head.Entry) < 0 }

// next advances head and reports whether there was another entry.
func (r *runReader) next() (bool, error) {
	for !r.head.unpack(&r.block, 0, math.MaxInt64, r.by) {
		if r.offset == r.end {
			return false, nil
		}
		if err := r.readBlock(); err != nil {
			return false, fmt.Errorf("read temporary file at %d: %w", r.offset, err)
		}
	}
	return true, nil
}

func (r *runReader) readBlock() error {
	var header [runHeaderBytes]byte
	if _, err := r.file.ReadAt(header[:], r.offset); err != nil {
		return err
	}
	size := int(min(int64(binary.BigEndian.Uint32(header[:])), r.end-r.offset-runHeaderBytes))
	r.buf = slices.Grow(r.buf[:0], size)[:size]
	if _, err := r.file.ReadAt(r.buf, r.offset+runHeaderBytes); err != nil {
		return err
	}
	if crc32.ChecksumIEEE(r.buf) != binary.BigEndian.Uint32(header[4:]) {
		return errors.New("checksum mismatch")
	}
	r.block = field.Read(r.buf)
	r.offset = r.offset + runHeaderBytes + int64(size)
	return nil
}

// bucketBlocks is the partition of a bucket that is being written.
type bucketBlocks struct {
	entriesOnly
	index *Index
	key   row.Key
	first int64 // the lowest rank in the bucket
	runs  pqueue.Queue[*runReader]
	block []byte
	last  Entry // owns its memory
	out   entryRow
}

// Key implements row.Partition.
func (b *bucketBlocks) Key() row.Key { return b.key }

// Next implements row.Partition.
func (b *bucketBlocks) Next() (*row.Unfiltered, error) {
	if len(b.runs) == 0 {
		return nil, nil
	}
	// Equal entries stay in one block, so that no two blocks have the same clustering.
	for b.block = b.block[:0]; len(b.runs) > 0; {
		run := b.runs[0]
		if len(b.block) >= bucketBlockBytes && run.head.compare(b.last) != 0 {
			break
		}
		b.block = run.head.pack(b.block, b.first)
		b.last.copyFrom(run.head.Entry)
		switch more, err := run.next(); {
		case err != nil:
			return nil, err
		case more:
			b.runs.FixFirst()
		default:
			b.runs.Pop()
		}
	}
	return b.out.set(b.index, b.last, b.block), nil
}

// Close implements row.Partition.
func (b *bucketBlocks) Close() error { return nil }
