package sstable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"

	"helenus/internal/compress"
)

// ExcerptWriter builds an SSTable from the byte stream of an Excerpt, without re-encoding any rows. If the excerpt is a
// whole SSTable, it writes the components as they arrive. If the excerpt is partial, it builds a new index, filter and
// summary, and derives the statistics from the source's statistics. It then has to recompress only the chunks whose
// boundaries differ from the source's.
//
// The writer is a state machine: step is the function that decodes the next unit of the stream, and need is the size of
// that unit. Write buffers its input until a whole unit is available.
type ExcerptWriter struct {
	// Uncached makes a large Data.db bypass the page cache. Set it before the first Write.
	Uncached bool

	opts     WriterOptions
	received int64
	buf      []byte
	need     int                // bytes that step needs; 0 at the end of the stream
	step     func([]byte) error // consumes the next need bytes
	err      error

	kind byte
	set  Descriptor

	// The following fields are used for a partial excerpt.
	writer       *Writer
	walk         walker
	codec        compress.Codec // nil: not compressed
	info         compressionInfo
	block        int
	left         int64 // Data bytes still expected
	sameChunking bool  // the source and the new file have the same compression parameters
	blocks       []uint32
	next         int // index into blocks
	last         int // uncompressed size of the section's last block
	skip         int
	wanted       int64
	plain        []byte // between sections, the last block so far, uncompressed
	recut        compress.LZ4Recut
	// dense is set if the last block was barely compressible. recut then holds the repeated byte sequences that the
	// source's LZ4 compressor found in that block; see writeBlock.
	dense bool

	// The following fields are used for a whole SSTable.
	files []incomingFile
	out   *componentWriter
	sums  checksums
	saved map[Component][]byte // contents of the components that Finish and ContentID need
}

type incomingFile struct {
	component Component
	left      int64
}

// excerptHeadMax limits the stream header, whose length comes from the network.
const excerptHeadMax = 64 << 20

var errExcerpt = errors.New("invalid or unsupported SSTable stream header")

// NewExcerptWriter starts a new SSTable. Only the ID of o.Descriptor is used; the version, Bases and Keys come from the
// stream. The caller must call exactly one of Finish and Abort.
func NewExcerptWriter(o WriterOptions) *ExcerptWriter {
	w := &ExcerptWriter{opts: o, need: excerptStart}
	w.step = w.start
	return w
}

// Received returns the number of stream bytes consumed, which is the offset at which a sender resumes.
func (w *ExcerptWriter) Received() int64 { return w.received }

// Write consumes the next bytes of the stream.
func (w *ExcerptWriter) Write(p []byte) (int, error) {
	all := len(p)
	for len(p) > 0 && w.err == nil {
		if w.need == 0 {
			w.err = errors.New("data after the end of the stream")
			break
		}
		if len(w.buf) == 0 && len(p) >= w.need {
			unit := p[:w.need]
			p = p[w.need:]
			w.err = w.step(unit)
			continue
		}
		k := min(w.need-len(w.buf), len(p))
		w.buf = append(w.buf, p[:k]...)
		p = p[k:]
		if len(w.buf) == w.need {
			unit := w.buf
			w.buf = w.buf[:0]
			w.err = w.step(unit)
		}
	}
	w.received += int64(all - len(p))
	if w.err != nil {
		return all - len(p), w.wrap(w.err)
	}
	return all, nil
}

func (w *ExcerptWriter) wrap(err error) error {
	return fmt.Errorf("sstable: write streamed SSTable %s, before byte %d: %w", w.opts.Descriptor.ID, w.received, err)
}

func (w *ExcerptWriter) expect(n int, step func([]byte) error) { w.need, w.step = n, step }

// start decodes the fixed-size start of the stream.
func (w *ExcerptWriter) start(b []byte) error {
	n := binary.BigEndian.Uint32(b[len(b)-4:])
	w.kind = b[len(excerptMagic)+1]
	if string(b[:len(excerptMagic)]) != excerptMagic || b[len(excerptMagic)] != excerptVersion ||
		w.kind > excerptBlocks || n > excerptHeadMax {
		return errExcerpt
	}
	sum := crc32.Checksum(b, castagnoli)
	w.expect(int(n)+4, func(b []byte) error {
		body := b[:len(b)-4]
		if crc32.Update(sum, castagnoli, body) != binary.BigEndian.Uint32(b[len(body):]) {
			return errors.New("stream header checksum mismatch")
		}
		d := decoder{all: slices.Clone(body)}
		w.set = Descriptor{Version: Version(d.take(2)), ID: w.opts.Descriptor.ID}
		if d.err != nil {
			return d.err
		}
		if _, err := w.set.Version.layout(); err != nil {
			return err
		}
		w.opts.Descriptor = w.set
		if w.kind == excerptWhole {
			return w.beginWhole(&d)
		}
		return w.beginBlocks(&d)
	})
	return nil
}

// beginWhole decodes the list of components.
func (w *ExcerptWriter) beginWhole(d *decoder) error {
	for range d.u8() {
		c := Component(d.block16())
		size := d.i64()
		_, got, ok := ParseFile(w.set.File(c))
		valid := ok && got == c && size >= 0 && slices.Contains(streamableComponents[:], c)
		if d.err == nil && !valid {
			return fmt.Errorf("invalid component %q of %d bytes", c, size)
		}
		if err := w.opts.Limits.checkComponent(w.set, c, size); err != nil {
			return err
		}
		w.files = append(w.files, incomingFile{c, size})
	}
	d.end()
	if d.err != nil {
		return d.err
	}
	if w.opts.Txn != nil {
		if err := w.opts.Txn.Add(w.set); err != nil {
			return err
		}
	}
	w.sums, w.saved = checksums{}, map[Component][]byte{}
	return w.nextFile()
}

// streamableComponents lists the components that a streamed SSTable may contain.
var streamableComponents = [...]Component{Data, Index, Filter, Summary, Statistics, CompressionInfo, CRC, Digest,
	Checksums, TOC}

const incomingPiece = 64 << 10

// nextFile finishes the current file and starts the next non-empty one, creating any empty ones in between.
func (w *ExcerptWriter) nextFile() (err error) {
	for {
		if w.out != nil {
			c := w.files[0].component
			w.sums[c], err = w.out.finish()
			if err != nil {
				return err
			}
			w.out, w.files = nil, w.files[1:]
		}
		if len(w.files) == 0 {
			w.need = 0
			return nil
		}
		w.out, err = createComponent(w.opts.FS, w.opts.Dir, w.set, w.files[0].component)
		if err != nil {
			return err
		}
		if w.Uncached && w.files[0].component == Data && w.files[0].left >= uncachedBytesMin {
			w.out.bypassCache()
		}
		if w.files[0].left > 0 {
			w.expect(int(min(w.files[0].left, incomingPiece)), w.filePiece)
			return nil
		}
	}
}

func (w *ExcerptWriter) filePiece(b []byte) error {
	f := &w.files[0]
	if err := w.wrote(len(b)); err != nil {
		return err
	}
	if f.component == Checksums || f.component == Statistics {
		w.saved[f.component] = append(w.saved[f.component], b...)
	}
	w.out.write(b)
	f.left -= int64(len(b))
	if f.left == 0 {
		return w.nextFile()
	}
	w.expect(int(min(f.left, incomingPiece)), w.filePiece)
	return nil
}

func (w *ExcerptWriter) wrote(n int) error {
	if w.opts.Wrote == nil {
		return nil
	}
	return w.opts.Wrote(int64(n))
}

// finishWhole verifies the received files against the source's checksums.
func (w *ExcerptWriter) finishWhole() error {
	if len(w.files) > 0 || w.need > 0 {
		return errShort
	}
	want, _, err := decodeChecksums(w.saved[Checksums])
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrCorrupt, Checksums, err)
	}
	for _, c := range slices.Sorted(maps.Keys(want)) {
		got, sent := w.sums[c]
		if !sent && slices.Contains(optionalComponents[:], c) {
			continue
		}
		// Skip Statistics.db. It has checksums of its own, and Relabel may have changed it without updating
		// Checksums.db.
		if c != Statistics && (got.bytes != want[c].bytes || !slices.Equal(got.sums, want[c].sums)) {
			return fmt.Errorf("%w: checksum mismatch in %s", ErrCorrupt, c)
		}
	}
	return w.opts.FS.SyncDir(w.opts.Dir)
}

// beginBlocks decodes the source's statistics and compression parameters.
func (w *ExcerptWriter) beginBlocks(d *decoder) error {
	stats, packing := d.block32(), d.block32()
	w.block = int(d.u32())
	w.opts.Keys, w.left = d.i64(), d.i64()
	d.end()
	if d.err != nil {
		return d.err
	}

	l, err := w.set.Version.layout()
	if err != nil {
		return err
	}
	meta, err := decodeMeta(stats, w.set.Version, l)
	if err != nil {
		return err
	}
	if meta.Partitioner != w.opts.Partitioner.Name() {
		return fmt.Errorf("SSTable uses partitioner %s, expected %s", meta.Partitioner, w.opts.Partitioner.Name())
	}
	if w.block < checksumBlockMin || w.block > chunkMax || w.left <= 0 || w.opts.Keys <= 0 ||
		w.opts.Keys > meta.Partitions() {
		return fmt.Errorf("invalid stream header: %d partitions, %d bytes, block size %d", w.opts.Keys, w.left, w.block)
	}

	if len(packing) > 0 {
		info, err := decodeCompression(&decoder{all: packing}, int64(len(packing)), l)
		if err != nil {
			return err
		}
		w.info = *info
		w.codec, err = info.codec()
		if err != nil {
			return err
		}
		w.plain = make([]byte, 0, w.block)
	}

	w.opts.Bases = meta.Bases()
	w.opts.DataBytes = w.left
	w.writer, err = NewWriter(w.opts)
	if err != nil {
		return err
	}
	if w.Uncached && w.left >= uncachedBytesMin {
		w.writer.data.out.bypassCache()
	}

	w.writer.from = meta
	to := &w.writer.data.info.Chunking
	bothCompressed := w.codec != nil && w.writer.data.codec != nil
	w.sameChunking = bothCompressed && to.Class == w.info.Class && to.ChunkBytes == w.block &&
		to.MaxStored == w.info.MaxStored

	if err := w.walk.begin(w.writer, meta); err != nil {
		return err
	}
	w.expect(sectionHead, w.sectionStart)
	return nil
}

func (w *ExcerptWriter) sectionStart(b []byte) error {
	d := decoder{all: b}
	n := int(d.u32())
	w.last = int(d.u32())
	w.skip = int(d.u32())
	w.wanted = d.i64()

	bytes := int64(max(n-1, 0))*int64(w.block) + int64(w.last)
	lacksBlock := n == 0 && w.last != len(w.plain)
	if n < 0 || lacksBlock || n > sectionBlocksMax || w.last < 1 || w.last > w.block || w.skip < 0 ||
		w.skip >= w.block || w.wanted < 1 || w.wanted > w.left ||
		int64(w.skip)+w.wanted > bytes || int64(w.skip)+w.wanted <= bytes-int64(w.last) {
		return fmt.Errorf("%w: invalid section header: %d blocks, %d bytes at offset %d", ErrCorrupt, n, w.wanted,
			w.skip)
	}

	sum := crc32.Checksum(b, castagnoli)
	w.expect(4*n+4, func(b []byte) error {
		if crc32.Update(sum, castagnoli, b[:4*n]) != binary.BigEndian.Uint32(b[4*n:]) {
			return fmt.Errorf("%w: section header checksum mismatch", ErrCorrupt)
		}

		w.blocks, w.next = w.blocks[:0], 0
		if n == 0 {
			return w.appendWanted(nil, w.plain)
		}
		for i := range n {
			w.blocks = append(w.blocks, binary.BigEndian.Uint32(b[4*i:]))
		}
		return w.nextBlock()
	})
	return nil
}

// blockLen returns the uncompressed size of the current block.
func (w *ExcerptWriter) blockLen() int {
	if w.next == len(w.blocks)-1 {
		return w.last
	}
	return w.block
}

func (w *ExcerptWriter) nextBlock() error {
	switch {
	case w.next == len(w.blocks) && w.left == 0:
		w.need = 0
	case w.next == len(w.blocks):
		w.expect(sectionHead, w.sectionStart)
	case w.codec == nil:
		w.expect(w.blockLen(), w.consumeBlock)
	default:
		size := int(w.blocks[w.next])
		if size < 1 || size > w.codec.CompressBound(w.block)+w.block {
			return fmt.Errorf("%w: invalid compressed chunk size %d", ErrCorrupt, size)
		}
		w.expect(size+chunkSumSize, w.consumeBlock)
	}
	return nil
}

// consumeBlock verifies one block of the source's Data file, which arrives as it is stored there, and appends the part
// that belongs to the excerpt to the new SSTable.
func (w *ExcerptWriter) consumeBlock(stored []byte) error {
	data := stored
	if w.codec == nil {
		if got, want := crc32.Checksum(stored, castagnoli), w.blocks[w.next]; got != want {
			return fmt.Errorf("%w: block checksum mismatch: got %08x, expected %08x", ErrCorrupt, got, want)
		}
		if w.next == len(w.blocks)-1 {
			w.plain = append(w.plain[:0], stored...)
		}
	} else {
		w.plain = w.plain[:w.blockLen()]
		data = w.plain
		if err := w.info.unpack(w.codec, stored, data); err != nil {
			return fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
	}
	w.next++
	return w.appendWanted(stored, data)
}

// appendWanted appends the part of a block that belongs to the current section. stored is the block as it has arrived,
// or nil if it has arrived in an earlier section.
func (w *ExcerptWriter) appendWanted(stored, data []byte) error {
	data = data[w.skip:]
	if int64(len(data)) > w.wanted {
		data = data[:w.wanted]
	}
	whole := stored != nil && len(data) == w.block
	w.skip = 0
	w.wanted -= int64(len(data))
	w.left -= int64(len(data))
	w.writeBlock(stored, data, w.sameChunking && whole)
	if err := w.walk.feed(data); err != nil {
		return err
	}
	if err := w.writer.check(); err != nil {
		return err
	}
	return w.nextBlock()
}

// writeBlock appends part of a source block to the new Data file. The argument data holds the uncompressed bytes that
// belong to the excerpt, and stored holds the whole block as the source stored it. reusable means that data is the
// whole block and that both files have the same compression parameters. If the new file is also at a chunk boundary,
// stored is copied without recompression.
func (w *ExcerptWriter) writeBlock(stored, data []byte, reusable bool) {
	to, before := w.writer.data, w.dense
	w.dense = false
	if reusable && len(to.pending) == 0 {
		to.appendStored(stored, len(data))
		return
	}
	// The chunk boundaries differ, so the data must be compressed again. LZ4 spends most of its time searching for
	// repeated byte sequences (matches), and finds few in a barely compressible chunk. For such a chunk, reuse the
	// matches that the source's compressor found instead of searching again.
	if size := len(stored) - chunkSumSize; reusable && w.info.Class == compress.NameLZ4 && size > w.block-w.block/8 &&
		int64(size) < int64(w.info.MaxStored) {
		w.recut.Next(stored[:size])
		w.recut.Tail = len(to.pending)
		w.dense = true
	}
	to.pending = append(to.pending, data...)
	if before && w.dense {
		to.flushChunksWith(&w.recut)
	} else {
		to.flushChunks()
	}
}

// Finish completes the SSTable and returns its descriptor.
func (w *ExcerptWriter) Finish() (Descriptor, error) {
	err := w.err
	switch {
	case err != nil:
	case w.need > 0:
		err = errShort
	case w.kind == excerptWhole:
		err = w.finishWhole()
	default:
		if err = w.walk.end(); err == nil {
			_, err = w.writer.Finish()
		}
	}
	if err != nil {
		w.Abort()
		return w.set, w.wrap(err)
	}
	return w.set, nil
}

// Abort stops writing. The caller is responsible for removing the files written so far.
func (w *ExcerptWriter) Abort() {
	w.need = 0
	if w.writer != nil {
		w.writer.Abort()
	}
	if w.out != nil {
		w.out.close()
		w.out = nil
	}
}
