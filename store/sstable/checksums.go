package sstable

import (
	"bytes"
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
		if s.fill += k; s.fill == s.out.block {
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

func (s *blockSums) blocks() int64 { return (s.bytes + s.block - 1) / s.block }

// check verifies the length and checksum of block i.
func (s *blockSums) check(i int64, block []byte) error {
	want := min(s.block, s.bytes-i*s.block)
	if int64(len(block)) != want || i >= int64(len(s.sums)) {
		return fmt.Errorf("unexpected block of %d bytes", len(block))
	}
	if got := crc32.Checksum(block, castagnoli); got != s.sums[i] {
		return fmt.Errorf("checksum mismatch: got %08x, expected %08x", got, s.sums[i])
	}
	return nil
}

func (s *blockSums) checkAll(b []byte) (offset int64, err error) {
	if int64(len(b)) != s.bytes {
		return 0, fmt.Errorf("file is %d bytes, expected %d", len(b), s.bytes)
	}
	for i := range int64(len(s.sums)) {
		at := i * s.block
		if err := s.check(i, b[at:min(at+s.block, s.bytes)]); err != nil {
			return at, err
		}
	}
	return 0, nil
}

// checksums holds the block checksums of each component, as stored in Checksums.db, a component specific to Helenus.
// See docs/format/checksums.md.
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

func decodeChecksums(b []byte) (checksums, componentCopies, error) {
	if len(b) < len(checksumsMagic)+1+2+4 || !bytes.HasPrefix(b, []byte(checksumsMagic)) {
		return nil, nil, fmt.Errorf("bad magic number")
	}
	body := b[:len(b)-4]
	tail := decoder{all: b, at: len(body)}
	if tail.u32() != crc32.Checksum(body, castagnoli) {
		return nil, nil, fmt.Errorf("checksum mismatch")
	}
	d := decoder{all: body, at: len(checksumsMagic)}
	if version := d.u8(); version != checksumsVersion {
		return nil, nil, fmt.Errorf("unsupported version %d", version)
	}
	c := checksums{}
	for range d.count(uint64(d.u16()), 14) {
		name := Component(d.block16())
		var s blockSums
		s.bytes, s.block = d.i64(), int64(d.u32())
		if s.bytes < 0 || s.block < checksumBlockMin || s.block > checksumBlockMax {
			d.failf("%s: invalid size %d or block size %d", name, s.bytes, s.block)
		}
		if d.err != nil {
			break
		}
		for range d.count(uint64(s.blocks()), 4) {
			s.sums = append(s.sums, d.u32())
		}
		c[name] = s
	}
	copied := componentCopies{}
	for range d.count(uint64(d.u16()), 6) {
		name := Component(d.block16())
		copied[name] = d.block32()
	}
	d.end()
	return c, copied, d.err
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
