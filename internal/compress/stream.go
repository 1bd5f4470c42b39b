package compress

import (
	"io"

	"github.com/klauspost/compress/zstd"
)

// StreamWriter compresses a stream. Flush ends a block, so that the reader can decode all that was written.
type StreamWriter interface {
	io.Writer
	Flush() error
}

// NewStreamWriter returns a writer of one endless Zstandard frame without a checksum, which refers back by at most
// windowBytes, a power of two. It has no goroutines, and so need not be closed.
func NewStreamWriter(w io.Writer, windowBytes int) (StreamWriter, error) {
	return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(windowBytes), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
}

// NewStreamReader returns a reader of what a StreamWriter has written. Its Read returns as soon as a block has arrived,
// and fails if the stream needs a window larger than windowBytes, which bounds its memory. It need not be closed.
func NewStreamReader(r io.Reader, windowBytes int) (io.Reader, error) {
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
		zstd.WithDecoderMaxWindow(uint64(windowBytes)))
}
