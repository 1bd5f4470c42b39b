package wire

import (
	"bufio"
	"io"
	"sync/atomic"

	"helenus"
	"helenus/internal/compress"
)

const (
	// windowBytes is how far back a stream may refer. It bounds the memory of the decoder.
	windowBytes = 128 << 10
	// StreamBytes is the memory of the encoder and the decoder at one end of a connection with a stream.
	StreamBytes = 1792 << 10
)

// reserveStream reports whether a connection with a peer may use a stream. If so, it is charged until releaseStream.
func (w *Wire) reserveStream(lane Lane, peer helenus.HostID) bool {
	o := &w.opts
	return lane == Small && o.Streamed != nil && o.Streamed(peer) && o.StreamBudget.Charge(StreamBytes)
}

// releaseStream undoes a reserveStream that has returned reserved.
func (w *Wire) releaseStream(reserved bool) {
	if reserved {
		w.opts.StreamBudget.Release(StreamBytes)
	}
}

// stream compresses all frames of a connection as one zstd stream in each direction. A small message then benefits from
// the earlier ones. Read and Write may run concurrently with each other.
type stream struct {
	socket  errorReader
	decoder io.Reader
	encoder compress.StreamWriter
	out     *bufio.Writer // joins the blocks of one Write
}

// newStream returns a stream over a socket. It has no goroutines, and so need not be closed.
func newStream(socket io.ReadWriter) (s *stream, err error) {
	s = &stream{socket: errorReader{Reader: bufio.NewReaderSize(socket, restBytes)},
		out: bufio.NewWriterSize(socket, restBytes)}
	s.encoder, err = compress.NewStreamWriter(s.out, windowBytes)
	if err != nil {
		return nil, err
	}
	s.decoder, err = compress.NewStreamReader(&s.socket, windowBytes)
	return s, err
}

// Write sends all of b before it returns.
func (s *stream) Write(b []byte) (int, error) {
	if _, err := s.encoder.Write(b); err != nil {
		return 0, err
	}
	if err := s.encoder.Flush(); err != nil {
		return 0, err
	}
	return len(b), s.out.Flush()
}

// Read returns as soon as a block has arrived.
func (s *stream) Read(b []byte) (int, error) {
	n, err := s.decoder.Read(b)
	switch {
	case err == nil:
		return n, nil
	case s.socket.err != nil:
		return n, s.socket.err
	}
	return n, garbagef("decompress stream: %v", err)
}

// errorReader remembers the error of a socket, which the decoder would present as one of the stream.
type errorReader struct {
	io.Reader
	err error
}

func (r *errorReader) Read(b []byte) (n int, err error) {
	n, r.err = r.Reader.Read(b)
	return n, r.err
}

// countedSocket adds the bytes that it reads and writes to a total.
type countedSocket struct {
	io.ReadWriter
	total *atomic.Uint64
}

func (c countedSocket) Read(b []byte) (int, error) {
	n, err := c.ReadWriter.Read(b)
	c.total.Add(uint64(n))
	return n, err
}

func (c countedSocket) Write(b []byte) (int, error) {
	n, err := c.ReadWriter.Write(b)
	c.total.Add(uint64(n))
	return n, err
}
