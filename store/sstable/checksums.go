package sstable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"strings"
)

// checksumBlock returns how many bytes of a component one checksum covers. A block must be read whole to be verified,
// so this is also the smallest read from an uncompressed component. It is therefore small for Index and Data, which
// point reads use.
func checksumBlock(c Component) int64 {
	switch c {
	case Index:
		return 4 << 10
	case Data:
		return 16 << 10
	}
	return 64 << 10
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	checksumBlockMin = 512
	checksumBlockMax = 1 << 20
	checksumsMagic   = "HelenusC"
	checksumsVersion = 3
)

// blockSums are the CRC32Cs of a component's blocks.
type blockSums struct {
	bytes int64
	block int64 // block size; the last block may be shorter
	sums  []uint32
	ieee  bool // the sums are not CRC32Cs but the CRC32s of Cassandra's CRC.db

	// If file is set, sums is empty, and the checksums are read on demand from that file, starting at the offset at.
	file *checksumsFile
	at   int64
}

// checksumsFile is a large Checksums.db, which is paged. Only the file as a whole has a checksum. A corrupt entry
// therefore first shows as a mismatch of the block that it covers, and verify then tells which of the two is wrong.
type checksumsFile struct {
	*blockFile
	verify func() error // reads the file the first time, and then repeats the result
}

// sumWriter computes blockSums incrementally.
type sumWriter struct {
	out  blockSums
	crc  uint32
	fill int64
}

func newSumWriter(c Component) sumWriter {
	return sumWriter{out: blockSums{block: checksumBlock(c)}}
}

// Write implements io.Writer; it never fails.
func (s *sumWriter) Write(p []byte) (int, error) {
	s.add(p)
	return len(p), nil
}

func (s *sumWriter) add(p []byte) {
	s.out.bytes += int64(len(p))
	for len(p) > 0 {
		k := min(int64(len(p)), s.out.block-s.fill)
		s.crc = crc32.Update(s.crc, castagnoli, p[:k])
		p = p[k:]
		s.fill += k
		if s.fill == s.out.block {
			s.out.sums = append(s.out.sums, s.crc)
			s.crc, s.fill = 0, 0
		}
	}
}

func (s *sumWriter) finish() blockSums {
	if s.fill > 0 {
		s.out.sums = append(s.out.sums, s.crc)
		s.crc, s.fill = 0, 0
	}
	return s.out
}

// blocks returns the number of blocks, which is 0 for the zero blockSums.
func (s *blockSums) blocks() int64 {
	if s.block == 0 {
		return 0
	}
	return (s.bytes + s.block - 1) / s.block
}

// sum returns the checksum of block i.
func (s *blockSums) sum(i int64, nonBlocking bool) (uint32, error) {
	if s.file == nil {
		return s.sums[i], nil
	}
	var b [4]byte
	err := s.file.copyAt(b[:], s.at+4*i, nonBlocking)
	return binary.BigEndian.Uint32(b[:]), err
}

// loaded returns s with all its checksums in memory and verified.
func (s blockSums) loaded() (blockSums, error) {
	if s.file == nil {
		return s, nil
	}
	out := blockSums{bytes: s.bytes, block: s.block, sums: make([]uint32, s.blocks())}
	err := s.file.verify()
	for i := 0; i < len(out.sums) && err == nil; i++ {
		out.sums[i], err = s.sum(int64(i), false)
	}
	return out, err
}

// check verifies one block of the named file.
func (s *blockSums) check(name string, at storedBlock, block []byte) error {
	table := castagnoli
	if s.ieee {
		table = crc32.IEEETable
	}
	got := crc32.Checksum(block, table)
	if got == at.sum {
		return nil
	}
	if s.file != nil {
		if err := s.file.verify(); errors.Is(err, ErrCorrupt) {
			return err
		}
	}
	return &corruptError{name, at.offset, fmt.Errorf("checksum mismatch: got %08x, expected %08x", got, at.sum)}
}

// checkAll verifies the named file, which has the given size.
func (s *blockSums) checkAll(name string, r io.ReaderAt, size int64) error {
	if size != s.bytes {
		return &corruptError{name, min(size, s.bytes), fmt.Errorf("file is %d bytes, expected %d", size, s.bytes)}
	}
	buf := make([]byte, min(size, max(1, checksumBlock(Checksums)/s.block)*s.block))
	for offset := int64(0); offset < size; {
		b := buf[:min(int64(len(buf)), size-offset)]
		if n, err := r.ReadAt(b, offset); n < len(b) {
			return err
		}
		for block := range slices.Chunk(b, int(s.block)) {
			sum, err := s.sum(offset/s.block, false)
			if err == nil {
				err = s.check(name, storedBlock{offset: offset, sum: sum}, block)
			}
			if err != nil {
				return err
			}
			offset += int64(len(block))
		}
	}
	return nil
}

// checksums holds the block checksums of each component, as stored in Checksums.db, a component specific to Helenus.
// See FORMAT.md.
type checksums map[Component]blockSums

// componentCopies holds the contents of the small components without which Data cannot be read. Checksums.db stores
// them as a backup, from which Open restores a corrupt original.
type componentCopies map[Component][]byte

// isCopied reports whether Checksums.db holds a backup of c.
func isCopied(c Component) bool { return c == Statistics || c == CompressionInfo }

func (c checksums) encode(copied componentCopies) []byte {
	dst := append([]byte(checksumsMagic), checksumsVersion)
	names := make([]Component, 0, len(c))
	for n := range c {
		names = append(names, n)
	}
	slices.Sort(names)
	dst = appendU16(dst, uint16(len(names)))
	for _, n := range names {
		s := c[n]
		dst = appendBlock16(dst, []byte(n))
		dst = appendU64(dst, uint64(s.bytes))
		dst = appendU32(dst, uint32(s.block))
		for _, sum := range s.sums {
			dst = appendU32(dst, sum)
		}
	}
	dst = appendU16(dst, uint16(len(copied)))
	for _, n := range slices.Sorted(maps.Keys(copied)) {
		dst = appendBlock32(appendBlock16(dst, []byte(n)), copied[n])
	}
	return appendU32(dst, crc32.Checksum(dst, castagnoli))
}

// decodeChecksums verifies and decodes a whole Checksums.db.
func decodeChecksums(b []byte) (checksums, componentCopies, error) {
	r := bytes.NewReader(b)
	copied := componentCopies{}
	if err := verifyChecksums(r, r.Size()); err != nil {
		return nil, nil, err
	}
	c, copies, err := scanChecksums(r, r.Size(), nil)
	for name, at := range copies {
		copied[name] = b[at.from:at.to]
	}
	return c, copied, err
}

var errChecksum = errors.New("checksum mismatch")

// verifyChecksums checks the final checksum of a Checksums.db.
func verifyChecksums(r io.ReaderAt, size int64) error {
	if size < 4 {
		return errChecksum
	}
	h := crc32.New(castagnoli)
	want := make([]byte, 4)
	if _, err := io.Copy(h, io.NewSectionReader(r, 0, size-4)); err != nil {
		return err
	}
	if n, err := r.ReadAt(want, size-4); n < 4 {
		return err
	}
	if !bytes.Equal(h.Sum(nil), want) {
		return errChecksum
	}
	return nil
}

// scanChecksums decodes the entries of a Checksums.db, and returns where the copies are. If paged is not nil, it skips
// the checksums of Data and Index, and leaves them to be read from that file. They precede everything that Relabel can
// change, so they stay in place while the SSTable is open. The other components have one checksum per 64 KiB.
func scanChecksums(r io.ReaderAt, size int64, paged *checksumsFile) (checksums, map[Component]span, error) {
	var d decoder
	at := int64(0)
	skip := func(n int64) span {
		if n > size-4-at {
			d.failf("%w", errShort)
		}
		at += n
		return span{at - n, at}
	}
	next := func(n int64) *decoder { // reads the next n bytes into d
		from := skip(n).from
		if d.err == nil {
			d.all = make([]byte, n)
			d.at = 0
			if got, err := r.ReadAt(d.all, from); got < len(d.all) {
				d.err = &readError{string(Checksums), from, err}
			}
		}
		return &d
	}
	name := func() Component {
		n := int(next(2).u16())
		return Component(next(int64(n)).take(n))
	}

	if magic := next(int64(len(checksumsMagic)) + 3).take(len(checksumsMagic)); string(magic) != checksumsMagic {
		d.failf("bad magic number")
	}
	if version := d.u8(); version != checksumsVersion {
		d.failf("unsupported version %d", version)
	}

	c, copies := checksums{}, map[Component]span{}
	for range d.u16() {
		of := name()
		s := blockSums{bytes: next(12).i64(), block: int64(d.u32())}
		if s.bytes < 0 || s.block < checksumBlockMin || s.block > checksumBlockMax || s.bytes/s.block > size {
			d.failf("%s: invalid size %d or block size %d", of, s.bytes, s.block)
			break
		}

		if paged != nil && (of == Data || of == Index) {
			s.file, s.at = paged, skip(4*s.blocks()).from
			paged.size = at
		} else {
			next(4 * s.blocks())
			if d.err == nil {
				s.sums = make([]uint32, s.blocks())
				for i := range s.sums {
					s.sums[i] = d.u32()
				}
			}
		}
		c[of] = s
	}

	for range next(2).u16() {
		of := name()
		copies[of] = skip(int64(next(4).u32()))
	}

	if at != size-4 {
		d.failf("%d trailing bytes", size-4-at)
	}
	if d.err != nil {
		return nil, nil, d.err
	}
	return c, copies, nil
}

// sumReader computes the block checksums of r.
func sumReader(c Component, r io.ReaderAt, size int64) (blockSums, error) {
	w := newSumWriter(c)
	_, err := io.Copy(&w, io.NewSectionReader(r, 0, size))
	return w.finish(), err
}

// tocText returns the contents of TOC.txt.
func tocText(components []Component) []byte {
	var b strings.Builder
	for _, c := range components {
		b.WriteString(string(c))
		b.WriteByte('\n')
	}
	return []byte(b.String())
}
