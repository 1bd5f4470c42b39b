package compress

import (
	"encoding/binary"
	"errors"
	"sync"

	"github.com/pierrec/lz4/v4"
)

var errNoPrefix = errors.New("input is shorter than its length prefix")

// LZ4Block returns the codec for raw LZ4 blocks, as used in protocol v5 segments, whose header holds both lengths.
func LZ4Block() Codec { return lz4Block{} }

// LZ4Body returns the codec for protocol v4 envelope bodies: the uncompressed length as 4 bytes big-endian, then the
// block.
func LZ4Body() Codec { return lz4Body }

// lz4Body is shared to avoid an allocation per message.
var lz4Body = &lz4Prefixed{order: binary.BigEndian, block: lz4Block{}}

// LZ4BodyLen returns the uncompressed length of an LZ4Body message, so that the caller can check its limit before
// allocating. It rejects a length that src is too short to produce.
func LZ4BodyLen(src []byte) (int, error) {
	if len(src) < lz4PrefixSize {
		return 0, corrupt(NameLZ4, errNoPrefix)
	}
	n := int32(binary.BigEndian.Uint32(src))
	if n < 0 || int64(n) > lz4RatioMax*int64(len(src)) {
		return 0, wrongSize(NameLZ4, int(n), len(src))
	}
	return int(n), nil
}

// newLZ4Table returns the codec for Data.db chunks: a little-endian length followed by the block.
func newLZ4Table(high bool, level int) Codec {
	p := &lz4Prefixed{order: binary.LittleEndian, block: lz4Block{}}
	if high {
		// The library's compression level is the depth of its search for matches. Each of Cassandra's levels up to 9
		// doubles that depth. The level does not affect the file format.
		depth := lz4.CompressionLevel(1 << (8 + min(level, 9)))
		p.block = &lz4High{pool: sync.Pool{New: func() any { return &lz4.CompressorHC{Level: depth} }}}
	}
	return p
}

type lz4Block struct{}

func (lz4Block) Name() string            { return NameLZ4 }
func (lz4Block) CompressBound(n int) int { return lz4.CompressBlockBound(n) }

func (lz4Block) Compress(dst, src []byte) (int, error) {
	if len(dst) < lz4.CompressBlockBound(len(src)) {
		return 0, errShort
	}
	if len(src) == 0 {
		return lz4Empty(dst), nil
	}
	return lz4.CompressBlock(src, dst, nil)
}

func (lz4Block) Decompress(dst, src []byte) (int, error) {
	// The library accepts empty input as an empty block, but the format and Cassandra's decompressor require a token.
	if len(src) == 0 {
		return 0, wrongSize(NameLZ4, len(dst), 0)
	}
	// The library's assembly dereferences a nil destination, so handle the empty block (one zero token) here.
	if len(dst) == 0 {
		if len(src) == 1 && src[0] == 0 {
			return 0, nil
		}
		return 0, wrongSize(NameLZ4, 0, len(src))
	}
	n, err := lz4.UncompressBlock(src, dst)
	if err != nil {
		return 0, corrupt(NameLZ4, err)
	}
	if n != len(dst) {
		return 0, wrongSize(NameLZ4, len(dst), n)
	}
	return n, nil
}

// lz4Empty writes an empty block: one token with no literals and no match.
func lz4Empty(dst []byte) int {
	dst[0] = 0
	return 1
}

// lz4High uses the high-compression (HC) encoder. The format is the same.
type lz4High struct {
	lz4Block
	pool sync.Pool
}

func (h *lz4High) Compress(dst, src []byte) (int, error) {
	if len(dst) < lz4.CompressBlockBound(len(src)) {
		return 0, errShort
	}
	if len(src) == 0 {
		return lz4Empty(dst), nil
	}
	c := h.pool.Get().(*lz4.CompressorHC)
	n, err := c.CompressBlock(src, dst)
	h.pool.Put(c)
	return n, err
}

const lz4PrefixSize = 4

// lz4RatioMax is LZ4's maximum compression ratio: each extra length byte extends a match by 255 bytes.
const lz4RatioMax = 255

type lz4Prefixed struct {
	order binary.ByteOrder
	block Codec
}

func (p *lz4Prefixed) Name() string            { return NameLZ4 }
func (p *lz4Prefixed) CompressBound(n int) int { return lz4PrefixSize + lz4.CompressBlockBound(n) }

func (p *lz4Prefixed) Compress(dst, src []byte) (int, error) {
	if len(dst) < p.CompressBound(len(src)) {
		return 0, errShort
	}
	p.order.PutUint32(dst, uint32(len(src)))
	n, err := p.block.Compress(dst[lz4PrefixSize:], src)
	return n + lz4PrefixSize, err
}

func (p *lz4Prefixed) Decompress(dst, src []byte) (int, error) {
	if len(src) < lz4PrefixSize {
		return 0, corrupt(NameLZ4, errNoPrefix)
	}
	if n := p.order.Uint32(src); int64(n) != int64(len(dst)) {
		return 0, wrongSize(NameLZ4, len(dst), int(n))
	}
	return p.block.Decompress(dst, src[lz4PrefixSize:])
}
