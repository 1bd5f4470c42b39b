package sstable

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/compress"
)

// Chunking describes how Data.db is compressed.
type Chunking struct {
	Class   string // the compressor's class name without its package; empty if not compressed
	Options map[string]string
	// ChunkBytes is the uncompressed size of a chunk. It is a power of two.
	ChunkBytes int
	// MaxStored is the compressed size at or above which a chunk is stored uncompressed (min_compress_ratio).
	MaxStored int32
}

const (
	chunkDefault = 16 << 10
	chunkMax     = 16 << 20
	chunkSumSize = 4
)

// ChunkingOf parses a table's compression options.
func ChunkingOf(options map[string]string) (Chunking, error) {
	c := Chunking{ChunkBytes: chunkDefault, MaxStored: math.MaxInt32}
	if options["enabled"] == "false" || (options["class"] == "" && options["sstable_compression"] == "") {
		return Chunking{}, nil
	}

	for k, v := range options {
		var err error
		switch k {
		case "enabled", "crc_check_chance":
		case "class", "sstable_compression":
			c.Class = v[strings.LastIndexByte(v, '.')+1:]
		case "chunk_length_in_kb", "chunk_length_kb":
			var kb int
			kb, err = strconv.Atoi(v)
			// CREATE TABLE accepts larger chunks than the reader does, so cap the size.
			c.ChunkBytes = min(kb, chunkMax>>10) << 10
		case "min_compress_ratio":
			var ratio float64
			if ratio, err = strconv.ParseFloat(v, 64); err == nil && ratio > 0 {
				// MaxStored depends on the chunk size, which may not have been parsed yet. Store the ratio as a
				// negative number for now; it is converted after the loop.
				c.MaxStored = -int32(ratio * 1000)
			}
		default:
			if c.Options == nil {
				c.Options = map[string]string{}
			}
			c.Options[k] = v
		}
		if err != nil {
			return Chunking{}, fmt.Errorf("sstable: compression option %s: %w", k, err)
		}
	}

	if c.MaxStored < 0 {
		c.MaxStored = int32((int64(c.ChunkBytes)*1000 - int64(c.MaxStored) - 1) / -int64(c.MaxStored))
	}
	return c, c.check()
}

// CheckCompression returns the error that a Writer would return for a table's compression options.
func CheckCompression(options map[string]string) error {
	c, err := ChunkingOf(options)
	if err == nil && c.Class != "" {
		_, err = c.codec()
	}
	return err
}

// IsCompressedBy reports whether the SSTable's compression matches the given table options.
func (t *Table) IsCompressedBy(options map[string]string) bool {
	want, err := ChunkingOf(options)
	var has Chunking
	if t.info != nil {
		has = t.info.Chunking
	}
	return err == nil && has.Class == want.Class && has.ChunkBytes == want.ChunkBytes &&
		has.MaxStored == want.MaxStored && maps.Equal(has.Options, want.Options)
}

func (c *Chunking) check() error {
	if c.ChunkBytes < 1<<9 || c.ChunkBytes > chunkMax || c.ChunkBytes&(c.ChunkBytes-1) != 0 {
		return fmt.Errorf("sstable: chunk length %d is not a power of two up to %d", c.ChunkBytes, chunkMax)
	}
	return nil
}

func (c *Chunking) codec() (compress.Codec, error) { return compress.ForTable(c.Class, c.Options) }

// compressionInfo is CompressionInfo.db.
type compressionInfo struct {
	Chunking
	dataBytes int64   // uncompressed
	offsets   []int64 // only in a writer

	// A reader looks up the offsets in the file.
	file      *blockFile
	offsetsAt int64
	chunks    int64
}

func (c *compressionInfo) encode() []byte {
	dst := appendUTF(nil, c.Class)
	dst = appendU32(dst, uint32(len(c.Options)))
	for _, k := range slices.Sorted(maps.Keys(c.Options)) {
		dst = appendUTF(appendUTF(dst, k), c.Options[k])
	}
	dst = appendU32(appendU32(dst, uint32(c.ChunkBytes)), uint32(c.MaxStored))
	dst = appendU64(dst, uint64(c.dataBytes))
	dst = appendU32(dst, uint32(len(c.offsets)))
	dst = slices.Grow(dst, 8*len(c.offsets))
	for _, o := range c.offsets {
		dst = appendU64(dst, uint64(o))
	}
	return dst
}

// compressionHeadMax bounds the part of CompressionInfo.db that precedes the offsets.
const compressionHeadMax = 16 << 10

// decodeCompression decodes the start of a CompressionInfo.db of fileBytes, up to the offsets.
func decodeCompression(d *decoder, fileBytes int64, l layout) (*compressionInfo, error) {
	c := &compressionInfo{}
	c.Class = d.utf()
	for range d.count(uint64(d.u32()), 4) {
		if c.Options == nil {
			c.Options = map[string]string{}
		}
		k := d.utf()
		c.Options[k] = d.utf()
	}

	c.ChunkBytes = int(d.i32())
	c.MaxStored = math.MaxInt32
	if l.cassandra3 {
		delete(c.Options, "crc_check_chance") // It was a compression option before 3.0, and upgraded tables keep it.
	} else {
		c.MaxStored = d.i32()
	}
	c.dataBytes = d.i64()
	c.chunks = int64(d.u32())
	c.offsetsAt = int64(d.at)
	if d.err != nil {
		return nil, d.err
	}

	if err := c.check(); err != nil {
		return nil, err
	}
	// Cassandra's compaction appends an empty chunk to some files, so allow extra chunks.
	if c.dataBytes < 0 || c.chunks < (c.dataBytes+int64(c.ChunkBytes)-1)/int64(c.ChunkBytes) {
		return nil, fmt.Errorf("%d chunks of %d bytes cannot hold %d bytes", c.chunks, c.ChunkBytes, c.dataBytes)
	}
	if c.offsetsAt+8*c.chunks != fileBytes {
		return nil, fmt.Errorf("%d bytes cannot hold the offsets of %d chunks", fileBytes-c.offsetsAt, c.chunks)
	}
	return c, nil
}

// stored returns the offset and size of compressed chunk i in a Data file of storedBytes. The size includes the
// checksum that follows the chunk.
func (c *compressionInfo) stored(i, storedBytes int64, nonBlocking bool) (offset, size int64, err error) {
	var b [16]byte // the offsets of this chunk and the next
	binary.BigEndian.PutUint64(b[8:], uint64(storedBytes))
	err = c.file.copyAt(b[:8*min(2, c.chunks-i)], c.offsetsAt+8*i, nonBlocking)
	offset = int64(binary.BigEndian.Uint64(b[:]))
	return offset, int64(binary.BigEndian.Uint64(b[8:])) - offset, err
}

// ValueSizer estimates the space that single values take in an SSTable. The zero value is ready to use.
type ValueSizer struct{ buf []byte }

// A smaller value than sizedBytesMin compresses mostly by resembling others. Of a larger one than sizedBytesMax, only
// the beginning is compressed.
const sizedBytesMin, sizedBytesMax = 128, 64 << 10

// Size returns about the size of a value in Data.db of t. It uses LZ4 for any compression.
func (s *ValueSizer) Size(t *Table, value []byte) int {
	if t.info == nil || len(value) < sizedBytesMin {
		return len(value)
	}

	head := value[:min(len(value), sizedBytesMax)]
	codec := compress.LZ4Block()
	if bound := codec.CompressBound(len(head)); len(s.buf) < bound {
		s.buf = make([]byte, bound)
	}
	n, err := codec.Compress(s.buf, head)
	if err != nil {
		return len(value)
	}
	return n * len(value) / len(head)
}
