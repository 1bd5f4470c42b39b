package chain

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/compress"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/store/commitlog"
)

// blockBytesMax bounds a block when it is read. It is the limit of the metadata's own snapshots, which is far above the
// size limit of a mutation.
const blockBytesMax = 1 << 30

// summaryBytesMax takes its place for manifests, layouts and the smaller objects, which nodes read unasked.
const summaryBytesMax = 64 << 20

// pack appends b as one block: its length, its compressed length, and its bytes compressed with LZ4. LZ4 takes a third
// of the CPU time of Zstandard, and every write passes through here.
func pack(dst, b []byte) []byte {
	lz4 := compress.LZ4Block()
	at := len(dst) + 8
	dst = slices.Grow(dst, 8+lz4.CompressBound(len(b)))
	n, err := lz4.Compress(dst[at:cap(dst)], b)
	assert.That(err == nil, "chain: compress %d bytes: %v", len(b), err)
	dst = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(dst, uint32(len(b))), uint32(n))
	return dst[:at+n]
}

// unpacker reads blocks that pack has written, and reuses its buffers.
type unpacker struct{ packed, plain []byte }

// next returns the next block, which is valid until the next call, or io.EOF if there is none.
func (u *unpacker) next(r io.Reader, bytesMax int64) ([]byte, error) {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	plain, packed := int64(binary.BigEndian.Uint32(head[:])), int64(binary.BigEndian.Uint32(head[4:]))
	if plain > bytesMax || plain > 256*packed || packed > 2*bytesMax { // LZ4 compresses by a factor of 255 at most
		return nil, fmt.Errorf("a block claims to have %d bytes, compressed to %d", plain, packed)
	}
	// The buffer grows only as bytes arrive, so that a corrupt length allocates nothing.
	u.packed = u.packed[:0]
	for int64(len(u.packed)) < packed {
		at := len(u.packed)
		more := int(min(packed-int64(len(u.packed)), 1<<20))
		u.packed = slices.Grow(u.packed, more)[:at+more]
		if _, err := io.ReadFull(r, u.packed[at:]); errors.Is(err, io.EOF) {
			return nil, io.ErrUnexpectedEOF
		} else if err != nil {
			return nil, err
		}
	}
	u.plain = slices.Grow(u.plain[:0], int(plain))[:plain]
	_, err := compress.LZ4Block().Decompress(u.plain, u.packed)
	return u.plain, err
}

const (
	// chunkBlockBytes is how many bytes of records are compressed together. It leaves space for one more record below
	// 64 KiB, the limit of the faster of the two LZ4 compressors in package compress.
	chunkBlockBytes = 48 << 10
	// chunkBytes is the compressed size at which a chunk is full. A chunk is built in memory.
	chunkBytes = 8 << 20
)

// Batch collects a stretch of the commit log for Writer.Append. The zero value is not ready; see Writer.NewBatch.
type Batch struct {
	chunk    entry
	open     bool // false from a gap to the next time mark
	records  []byte
	blocks   []byte
	states   []noted
	manifest manifest
	pieces   [][]byte // of a note that is not complete yet
}

// noted is metadata, or a change of its repair times, together with its entry.
type noted struct {
	entry
	*Metadata
}

// ErrFull is returned by Batch.Add for a record that belongs in the next batch.
var ErrFull = errors.New("chain: the batch is full")

// Add adds the next record of the log. It copies what it keeps. A mutation whose payload is nil is skipped.
func (b *Batch) Add(r *commitlog.Archived) error {
	c := &b.chunk
	hasRecords := b.open && c.end != c.after
	// Never end a batch in the middle of a note. The next batch could not reassemble the remaining pieces, so the chain
	// would lose the note without showing a gap.
	full := len(b.pieces) == 0 && (len(b.blocks) >= chunkBytes || len(b.states) > 16)
	if hasRecords && (full || r.Kind == commitlog.Gap) {
		return ErrFull
	}

	switch {
	case r.Kind == commitlog.Gap:
		b.open = false
		b.pieces = nil
		return nil
	case r.Kind == commitlog.Mark && !b.open:
		b.open = true
		c.after = r.Pos
		c.start = r.Second
		c.seal = r.Second
	case r.Kind == commitlog.Mark:
		c.seal = r.Second
	case r.Kind == commitlog.Note:
		if err := b.addNote(r); err != nil {
			return err
		}
	case r.Payload != nil:
		for _, n := range [...]uint64{uint64(c.seal), r.Pos.Segment, uint64(r.Pos.Offset)} {
			b.records = types.AppendUnsignedVInt(b.records, n)
		}
		b.records = field.AppendBlock(b.records, r.Payload)
		if len(b.records) >= chunkBlockBytes {
			b.endBlock()
		}
	}
	c.end = r.Pos
	return nil
}

func (b *Batch) endBlock() {
	if len(b.records) > 0 {
		b.blocks = pack(b.blocks, b.records)
		b.records = b.records[:0]
	}
}

func (b *Batch) addNote(r *commitlog.Archived) error {
	note, err := b.assembleNote(r.Payload)
	if err != nil {
		return fmt.Errorf("cannot decode the note at %s in the commit log: %w", r.Pos, err)
	}
	second := b.chunk.seal
	if m := note.Repairs; m != nil {
		b.states = append(b.states,
			noted{entry{kind: repairsEntry, end: r.Pos, start: second, epoch: m.Epoch, content: m.Content}, m})
	}
	if m := note.Metadata; m != nil {
		b.pieces = nil // a crash has cut their note short, and this is the first note after it
		b.states = append(b.states,
			noted{entry{kind: stateEntry, end: r.Pos, start: second, epoch: m.Epoch, content: m.Content}, m})
		for _, id := range m.Emptied {
			b.manifest.Bases = append(b.manifest.Bases, Base{Table: id, From: r.Pos, At: r.Pos, Second: second})
		}
	}
	if x := note.Break; x != nil {
		x.At, x.Second = r.Pos, second
		b.manifest.Breaks = append(b.manifest.Breaks, *x)
	}
	return nil
}

// assembleNote decodes a note. A piece of a larger note is passed to addPiece, whose result takes its place.
func (b *Batch) assembleNote(payload []byte) (Note, error) {
	n, err := decodeNote(payload)
	if err != nil || n.Piece == nil {
		return n, err
	}
	return b.addPiece(n.Piece)
}

// addPiece returns the note that a piece completes, or else an empty note.
func (b *Batch) addPiece(p *Piece) (Note, error) {
	if p.Index == 0 {
		b.pieces = nil
	}
	if p.Index != len(b.pieces) { // the run has begun within the note, and gets its own metadata
		return Note{}, nil
	}
	b.pieces = append(b.pieces, slices.Clone(p.Bytes))
	if len(b.pieces) < p.Count {
		return Note{}, nil
	}
	whole := slices.Concat(b.pieces...)
	b.pieces = nil
	return decodeNote(whole)
}

// readChunk calls fn for each mutation of a chunk that has a second before the given one. It reads r to its end, which
// is where the checksum is verified.
func readChunk(r io.Reader, before int64, fn func(commitlog.Position, []byte) error) error {
	var u unpacker
	for r = bufio.NewReaderSize(r, 64<<10); ; {
		block, err := u.next(r, blockBytesMax)
		if err == io.EOF { //nolint:errorlint // a wrapped io.EOF is a network failure
			return nil
		} else if err != nil {
			return err
		}
		records := field.Read(block)
		for records.OK() && records.Len() > 0 {
			second := records.Uvint63()
			at := commitlog.Position{Segment: records.Uvint(), Offset: uint32(records.UvintUpTo(1<<32 - 1))}
			mutation := records.Block()
			if records.OK() && second < before {
				if err := fn(at, mutation); err != nil {
					return err
				}
			}
		}
		if err := records.Done("decode record"); err != nil {
			return err
		}
	}
}
