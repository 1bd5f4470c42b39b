// Package compress implements the block compression formats of Cassandra's SSTables and native protocol.
//
// A Codec is one algorithm with one framing. store/sstable uses codecs for data files, internal/cql/proto for client
// messages, and agent/network/wire for internode messages. The caller provides the output buffer, which bounds the
// decompressed size.
package compress

import (
	"errors"
	"fmt"
	"strconv"
)

// Codec compresses one block at a time. A Codec is safe for concurrent use.
type Codec interface {
	// Name is the simple class name that tables and schemas use.
	Name() string
	// CompressBound returns the maximum compressed size of n bytes.
	CompressBound(n int) int
	// Compress writes src compressed to dst, which has at least
	// CompressBound(len(src)) bytes, and returns how many it wrote.
	Compress(dst, src []byte) (int, error)
	// Decompress decompresses src into dst, whose length must be exactly the uncompressed size. Invalid input or a
	// different size yields an error that wraps ErrCorrupt.
	Decompress(dst, src []byte) (int, error)
}

// ErrCorrupt is wrapped by all errors of Decompress, LZ4BodyLen and SnappyLen.
var ErrCorrupt = errors.New("corrupt block")

// errShort means that the caller of Compress passed too small a buffer, which is a bug. It is checked because the
// buffer often comes from a pool.
var errShort = errors.New("compress: destination smaller than CompressBound")

// The names of the codecs, as in Cassandra's table options.
const (
	NameLZ4     = "LZ4Compressor"
	NameSnappy  = "SnappyCompressor"
	NameDeflate = "DeflateCompressor"
	NameZstd    = "ZstdCompressor"
	NameNoop    = "NoopCompressor"
)

// ForTable returns the codec for Data.db chunks, given a table's compression class and options. The caller must remove
// the options that control chunking, such as chunk_length_in_kb.
func ForTable(class string, options map[string]string) (Codec, error) {
	o := optionReader{class: class, left: len(options), m: options}
	var c Codec
	switch class {
	case NameLZ4:
		high := o.choice("lz4_compressor_type", "fast", "high") == "high"
		level := o.number("lz4_high_compressor_level", 9, 1, 17)
		c = newLZ4Table(high, level)
	case NameSnappy:
		c = Snappy()
	case NameDeflate:
		c = newDeflate()
	case NameZstd:
		c = newZstd(o.number("compression_level", 3, -131072, 22))
	case NameNoop:
		c = Noop()
	default:
		return nil, fmt.Errorf("compress: unknown compressor %q", class)
	}
	if o.err != nil {
		return nil, o.err
	}
	if o.left != 0 {
		return nil, fmt.Errorf("compress: %s: unknown option among %v", class, options)
	}
	return c, nil
}

// optionReader counts the options it consumes, so that unknown ones can be detected.
type optionReader struct {
	class string
	m     map[string]string
	left  int
	err   error
}

func (o *optionReader) choice(key string, allowed ...string) string {
	v, ok := o.m[key]
	if !ok {
		return allowed[0]
	}
	o.left--
	for _, a := range allowed {
		if a == v {
			return v
		}
	}
	o.err = fmt.Errorf("compress: %s: %s is %q, want one of %v", o.class, key, v, allowed)
	return v
}

func (o *optionReader) number(key string, otherwise, low, high int) int {
	v, ok := o.m[key]
	if !ok {
		return otherwise
	}
	o.left--
	n, err := strconv.Atoi(v)
	if err != nil || n < low || n > high {
		o.err = fmt.Errorf("compress: %s: %s is %q, want %d to %d", o.class, key, v, low, high)
	}
	return n
}

func corrupt(name string, cause error) error {
	return fmt.Errorf("compress: %s: %w: %w", name, ErrCorrupt, cause)
}

func wrongSize(name string, want, got int) error {
	return fmt.Errorf("compress: %s: %w: %d bytes declared, %d found", name, ErrCorrupt, want, got)
}
