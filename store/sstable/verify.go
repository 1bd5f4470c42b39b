package sstable

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/vfs"
	"helenus/store/row"
)

// cassandraComponents lists the components that Cassandra may have written.
var cassandraComponents = [...]Component{Data, Index, Filter, Summary, Statistics, CompressionInfo, CRC, Digest,
	partitionTrie, rowTrie}

// checkForeign verifies an SSTable that has no Checksums.db, by checking Cassandra's own checksums and reading every
// row. It returns what the rows have shown about the clustering range.
func (t *Table) checkForeign() (coverage, error) {
	if err := t.checkCRC(); err != nil {
		return coverageUnknown, err
	}

	found, err := t.checkRows()
	if err != nil {
		return coverageUnknown, err
	}
	return found, t.checkDigest() // last, because it cannot say where the corruption is
}

// adopt verifies a foreign SSTable, and records its coverage and its checksums, so that later calls of Open need not
// read it again.
func (op opener) adopt() (err error) {
	stored := op.meta.coverage
	op.meta.coverage, err = op.checkForeign()
	if err != nil || op.opts.ReadOnly {
		return err
	}

	// Checksums.db comes last. After a crash before it, the SSTable is foreign again.
	if op.meta.coverage != stored {
		statistics, err := op.currentStatistics()
		if err != nil {
			return err
		}
		if err := op.replaceFiles(map[Component][]byte{Statistics: statistics}); err != nil {
			return err
		}
	}
	if err := op.writeChecksums(); err != nil {
		return err
	}

	toc, err := op.files.readTOC()
	if err != nil || len(toc) == 0 {
		return err
	}
	return vfs.WriteFile(op.opts.FS, op.files.path(TOC), tocText(append(toc, Checksums)))
}

// Verify checks every component against its checksums. If full is set, it also decodes all rows and checks that Data
// agrees with Index and Filter.
func (t *Table) Verify(full bool) error {
	if t.foreign && t.opts.Unverified { // There are only Cassandra's checksums, so do what Open has skipped.
		_, err := t.checkForeign()
		return err
	}
	if err := t.VerifyMetadata(); err != nil {
		return err
	}
	if _, ok := t.files.sums[Data]; ok {
		if err := t.files.verifyFile(Data); err != nil {
			return err
		}
	}
	if err := t.checkDigest(); err != nil || !full {
		return err
	}
	if err := t.checkCRC(); err != nil {
		return err
	}
	_, err := t.checkRows()
	return err
}

// CheckValues returns an error if a row exceeds Limits.ValueBytes. Open reads the rows only of an SSTable without
// Checksums.db, which anybody can write.
func (t *Table) CheckValues() error {
	if (t.foreign && !t.opts.Unverified) || t.data.checkValue(0, t.data.size) == nil {
		return nil
	}
	_, err := t.checkRows()
	return err
}

// VerifyMetadata checks every component except Data against its checksums. The SSTable must not be Unverified.
func (t *Table) VerifyMetadata() error {
	return t.verifyComponents(slices.DeleteFunc(t.components(), func(c Component) bool { return c == Data }), nil)
}

// VerifyChecksums checks every component against its checksums, and reads each byte once. It reads what is not in the
// page cache without adding it. pace is called before each read, and its error ends the check.
func (t *Table) VerifyChecksums(pace func(bytes int) error) error {
	return t.verifyComponents(t.components(), pace)
}

// Evict asks the kernel to drop the SSTable's files from the page cache, so that a check reads them from the device.
func (t *Table) Evict() {
	for _, c := range t.components() {
		vfs.Evict(t.opts.FS, t.files.path(c))
	}
}

// HasCorruptChecksums reports whether Checksums.db is corrupt, although Open has accepted it.
func (t *Table) HasCorruptChecksums() bool { return errors.Is(t.files.verifyChecksums(), ErrCorrupt) }

// components lists the files that have checksums. Checksums.db comes first, because the others are checked against it.
func (t *Table) components() []Component {
	listed := slices.Sorted(maps.Keys(t.files.sums))
	if t.foreign && t.opts.ReadOnly {
		return listed
	}
	return slices.Insert(listed, 0, Checksums)
}

func (t *Table) verifyComponents(components []Component, pace func(bytes int) error) error {
	if t.openErr != nil {
		return t.openErr
	}
	for _, c := range components {
		err := t.files.withFile(c, func(r io.ReaderAt, size int64) error {
			if pace != nil {
				r = pacedReader{r, pace}
			}
			return t.verifyComponent(c, r, size)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) verifyComponent(c Component, r io.ReaderAt, size int64) error {
	switch c {
	case Checksums:
		return t.files.checkChecksums(r, size)
	case Statistics: // Relabel may have changed this file, so verify it by its internal checksums instead.
		b, err := io.ReadAll(io.NewSectionReader(r, 0, min(size, t.opts.Limits.component())))
		if err != nil {
			return err
		}
		if _, err := decodeMeta(b, t.opts.Descriptor.Version, t.layout); err != nil {
			return t.files.corrupt(c, -1, err)
		}
		return nil
	}
	want := t.files.sums[c]
	return want.checkAll(t.opts.Descriptor.File(c), r, size)
}

// pacedReader reads a file for VerifyChecksums.
type pacedReader struct {
	file io.ReaderAt
	pace func(bytes int) error
}

// ReadAt implements io.ReaderAt.
func (r pacedReader) ReadAt(b []byte, offset int64) (int, error) {
	if err := r.pace(len(b)); err != nil {
		return 0, err
	}
	if u, ok := r.file.(vfs.UncachedReaderAt); ok && u.ReadUncachedAt(b, offset) == nil {
		return len(b), nil
	}
	return r.file.ReadAt(b, offset)
}

// checkDigest compares Data with Digest.crc32, if there is one.
func (t *Table) checkDigest() error {
	if _, ok := t.files.sums[Digest]; !ok {
		return nil
	}
	b, err := t.files.read(Digest)
	if err != nil {
		return err
	}
	want, err := strconv.ParseUint(strings.TrimSpace(string(b)), 10, 32)
	if err != nil {
		return t.files.corrupt(Digest, 0, errors.New("not a number"))
	}
	h := crc32.NewIEEE()
	if _, err := io.Copy(h, io.NewSectionReader(t.data.inOrder(), 0, t.data.stored)); err != nil {
		return err
	}
	if h.Sum32() != uint32(want) {
		return t.files.corrupt(Data, -1, fmt.Errorf("digest mismatch: got %d, expected %d", h.Sum32(), want))
	}
	return nil
}

// readCRC returns the checksums of Data that CRC.db has.
func (t *Table) readCRC() (blockSums, error) {
	b, err := t.files.read(CRC)
	if err != nil {
		return blockSums{}, err
	}
	d := decoder{all: b}
	s := blockSums{bytes: t.data.stored, block: int64(d.i32()), ieee: true}
	if d.err != nil || s.block < 1 || s.block > chunkMax {
		return s, t.files.corrupt(CRC, 0, fmt.Errorf("invalid chunk size %d", s.block))
	}
	for range (len(b) - d.at) / 4 {
		s.sums = append(s.sums, d.u32())
	}
	d.end()
	if d.err != nil || int64(len(s.sums)) < s.blocks() {
		return s, t.files.corrupt(CRC, int64(len(b)), errShort)
	}
	return s, nil
}

// checkCRC verifies Data against CRC.db, which only uncompressed SSTables have.
func (t *Table) checkCRC() error {
	if _, ok := t.files.sums[CRC]; !ok {
		return nil
	}
	s, err := t.readCRC()
	if err != nil {
		return err
	}
	if err := s.checkAll(t.data.name, t.data.inOrder(), t.data.stored); err != nil {
		return err
	}
	// Cassandra's compaction ends the file with an empty chunk, whose checksum is zero.
	if slices.ContainsFunc(s.sums[s.blocks():], func(sum uint32) bool { return sum != 0 }) {
		return t.files.corrupt(Data, t.data.stored, errShort)
	}
	return nil
}

// useCRC is useChecksums for a foreign SSTable that is not verified in full. Compressed chunks have their own
// checksums, and uncompressed blocks are checked against CRC.db. Without that file, only the digest can vouch for them.
func (op opener) useCRC() (err error) {
	op.index.blockSize = checksumBlock(Index)
	if op.info != nil {
		return nil
	}
	if _, ok := op.files.sums[CRC]; !ok {
		return op.checkDigest()
	}
	op.data.sums, err = op.readCRC()
	op.data.blockSize = op.data.sums.block
	return err
}

// checkRows reads every row and verifies that Index lists exactly the partitions in Data, and that the summary and the
// filter agree with Index. It returns what the rows have shown about the clustering range.
func (t *Table) checkRows() (coverage, error) {
	if t.layout.trie {
		return coverageUnknown, t.checkData()
	}

	bound := t.bound.Load()
	rows, chunks := coverageChecker{stored: bound.extent}, chunkIndexChecker{table: t}
	err := t.checkPartitions(func(p *partition) error {
		if err := p.drain(rows.visitItem); err != nil {
			return err
		}
		rows.visitPartition(p)
		return chunks.visit(p.prefix, p.start)
	})
	if err != nil {
		return coverageUnknown, err
	}

	if err := chunks.finish(); err != nil {
		return coverageUnknown, err
	}
	return rows.finish(bound.table), t.checkFilter()
}

// checkPartitions compares Index with Data and the summary. It opens each partition, which drain must read to its end.
func (t *Table) checkPartitions(drain func(p *partition) error) error {
	p := t.newPartition()
	o := ReadOptions{Sequential: true}
	p.window.open(t.data, o)
	p.index.window.open(t.index, o)
	defer p.release()

	next := int64(0)
	n := int64(0)
	sampled := 0
	samples := t.summary.reader(o)
	defer samples.close()
	sample, sampleAt, err := samples.read(0)
	if err != nil {
		return err
	}

	err = t.eachEntry(func(at int64, e *indexEntry, prefix uint64) error {
		if e.dataPos != next {
			return t.index.corrupt(at,
				fmt.Errorf("partition %#x has Data offset %d, expected %d", e.key, e.dataPos, next))
		}
		if at == sampleAt && bytes.Equal(e.key, sample) {
			var err error
			sampled++
			if sampled < t.summary.count {
				if sample, sampleAt, err = samples.read(sampled); err != nil {
					return err
				}
			}
		}

		if err := p.openAt(t.bound.Load(), e, prefix, allRows()); err != nil {
			return err
		}
		if err := drain(p); err != nil {
			return err
		}

		// The next partition starts one byte later, because the end-of-partition flag has been peeked but not consumed.
		next = p.window.pos + 1
		n++
		return nil
	})

	if err == nil && next != t.data.size {
		err = t.data.corrupt(next, errors.New("trailing data without an index entry"))
	}
	if want := t.summary.count; err == nil && sampled != want {
		err = t.files.corrupt(Summary, -1, fmt.Errorf("only %d of %d entries match the index", sampled, want))
	}
	if want := t.meta.Partitions(); err == nil && n != want {
		err = t.files.corrupt(Statistics, -1, fmt.Errorf("expected %d partitions, found %d", want, n))
	}
	return err
}

// drain reads to the end of the partition. It verifies that the rows ascend, and that the promoted index describes
// them. Cassandra 3 may repeat a position; see tidyPartition. visit, if not nil, is called with the Order of each row
// and marker.
func (p *partition) drain(visit func(order []byte)) error {
	blocks := promotedChecker{partition: p}
	if err := blocks.start(); err != nil {
		return err
	}
	if err := drainPieces(p.StaticRow()); err != nil {
		return err
	}

	var last []byte
	for first := true; ; first = false {
		if err := p.peek(); err != nil {
			return err
		}
		if p.head.end {
			break
		}

		order := p.head.clustering.Order
		c := bytes.Compare(order, last)
		inOrder := c > 0 || (c == 0 && p.table.layout.cassandra3)
		if !first && !inOrder {
			return p.corrupt(errors.New("rows out of order"))
		}
		last = append(last[:0], order...)
		if visit != nil {
			visit(order)
		}
		if err := blocks.visit(order); err != nil {
			return err
		}

		if err := p.drainItem(); err != nil {
			return err
		}
	}

	if !p.open.IsLive() {
		return p.corrupt(errDeletion)
	}
	return blocks.finish()
}

// drainItem decodes the peeked row or marker.
func (p *partition) drainItem() error {
	u, err := p.take()
	if err != nil || u == nil {
		return err
	}
	return drainPieces(u.Row)
}

// drainPieces decodes the cells of a large row. r may be nil.
func drainPieces(r *row.Row) error {
	if r == nil {
		return nil
	}
	return r.EachPiece(func([]row.Cell) error { return nil })
}

func orderOf(u *row.Unfiltered) []byte {
	if u.Row != nil {
		return u.Row.Clustering.Order
	}
	return u.Marker.Bound.Order
}
