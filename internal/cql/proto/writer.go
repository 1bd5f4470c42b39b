package proto

import (
	"encoding/binary"
	"hash/crc32"

	"helenus/internal/assert"
	"helenus/internal/compress"
)

// compressMin is the size in bytes below which a v3 or v4 body is not worth compressing.
const compressMin = 512

// Writer batches a connection's outgoing envelopes in one buffer, so that they can be sent with one write. Between
// Begin and End or Abort, the caller appends the body. It is not safe for concurrent use.
type Writer struct {
	framing     Framing
	compression Compression

	buf     []byte
	payload int // offset in buf of the current segment's payload, or -1 if no segment is open
	at      int // offset in buf of the current envelope
	version Version
	scratch []byte
}

// NewWriter returns a Writer without framing or compression.
func NewWriter() *Writer { return &Writer{payload: -1} }

// SetFraming applies to envelopes begun from now on.
func (w *Writer) SetFraming(f Framing) {
	w.seal()
	w.framing = f
}

// SetCompression sets how bodies of v3 and v4 are compressed.
func (w *Writer) SetCompression(c Compression) { w.compression = c }

// Begin starts an envelope and returns the buffer to append its body to.
func (w *Writer) Begin(h Header) []byte {
	if w.framing != FramingNone && w.payload < 0 {
		w.buf = append(w.buf, make([]byte, w.framing.headerSize())...)
		w.payload = len(w.buf)
	}
	w.at = len(w.buf)
	w.version = h.Version
	w.buf = AppendHeader(w.buf, h)
	return w.buf
}

// Abort discards the current envelope.
func (w *Writer) Abort() { w.buf = w.buf[:w.at] }

// End completes the envelope. dst is the result of Begin with the body appended. Any extras are inserted before the
// body.
func (w *Writer) End(dst []byte, x *Extras) {
	w.buf = dst
	if x != nil {
		w.insertExtras(x)
	}
	if w.framing == FramingNone {
		w.compressBody()
	}
	binary.BigEndian.PutUint32(w.buf[w.at+5:], uint32(len(w.buf)-w.at-HeaderSize))
	if w.framing != FramingNone && len(w.buf)-w.payload > segmentMax {
		w.overflow()
	}
}

// Append adds an envelope with an already encoded body.
func (w *Writer) Append(h Header, body []byte) { w.End(append(w.Begin(h), body...), nil) }

// Compresses reports whether envelopes of a version may be compressed, which rules out AppendByReference.
func (w *Writer) Compresses(v Version) bool {
	return w.framing == FramingLZ4 || (v < V5 && w.compression != CompressNone)
}

// AppendByReference adds an envelope without copying its body. It moves the buffered bytes to the end of parts, with
// slices of body in between. The parts must be sent before the result of the next Take, which has the last checksum.
func (w *Writer) AppendByReference(parts [][]byte, h Header, body []byte, x *Extras) [][]byte {
	assert.That(!w.Compresses(h.Version), "proto: AppendByReference on a connection that compresses")

	// head is what precedes the body in the envelope.
	var extras []byte
	if x != nil {
		var flags HeaderFlags
		extras, flags = x.append(nil, h.Version)
		h.Flags |= flags
	}
	head := append(AppendHeader(nil, h), extras...)
	binary.BigEndian.PutUint32(head[5:], uint32(len(extras)+len(body)))
	if w.framing == FramingNone {
		return append(parts, append(w.Take(nil), head...), body)
	}

	w.seal()
	selfContained := len(head)+len(body) <= segmentMax
	for len(head)+len(body) > 0 {
		ofHead := head[:min(len(head), segmentMax)]
		ofBody := body[:min(len(body), segmentMax-len(ofHead))]
		head, body = head[len(ofHead):], body[len(ofBody):]

		var header [segmentPlainHeader]byte
		putSegmentHeader(header[:], w.framing, len(ofHead)+len(ofBody), 0, selfContained)
		parts = append(parts, append(append(w.Take(nil), header[:]...), ofHead...), ofBody)
		w.buf = binary.LittleEndian.AppendUint32(w.buf, crc32.Update(payloadCRC(ofHead), crc32.IEEETable, ofBody))
	}
	return parts
}

// Len returns the number of buffered bytes. The open segment is counted uncompressed.
func (w *Writer) Len() int { return len(w.buf) }

// Take returns the buffered bytes and continues with next as its buffer. next may be the result of an earlier Take that
// has since been written.
func (w *Writer) Take(next []byte) []byte {
	w.seal()
	out := w.buf
	w.buf = next[:0]
	return out
}

func (w *Writer) insertExtras(x *Extras) {
	var flags HeaderFlags
	w.scratch, flags = x.append(w.scratch[:0], w.version)
	if flags == 0 {
		return
	}
	w.buf[w.at+1] |= byte(flags)
	w.buf = openGap(w.buf, w.at+HeaderSize, len(w.scratch))
	copy(w.buf[w.at+HeaderSize:], w.scratch)
}

// compressBody replaces the body of the current v3 or v4 envelope with its compressed form, if that is shorter. STARTUP
// must never be compressed, and is not, because compression is set only after it has been sent.
func (w *Writer) compressBody() {
	body := w.buf[w.at+HeaderSize:]
	if w.compression == CompressNone || w.version >= V5 || len(body) < compressMin {
		return
	}
	codec := compress.LZ4Body()
	if w.compression == CompressSnappy {
		codec = compress.Snappy()
	}
	w.scratch = sized(w.scratch, codec.CompressBound(len(body)))
	n, err := codec.Compress(w.scratch, body)
	if err != nil || n >= len(body) {
		return
	}
	copy(body, w.scratch[:n])
	w.buf = w.buf[:w.at+HeaderSize+n]
	w.buf[w.at+1] |= byte(FlagCompressed)
}

// overflow is called when the newest envelope has made the open segment too large. It moves that envelope to a new
// segment, or splits it across several if it is too large for one.
func (w *Writer) overflow() {
	// The envelope first moves up by the size of all headers and checksums that it may need. The segments are then built
	// in the same buffer, and never reach the part that has not been copied yet.
	segments := (len(w.buf)-w.at)/segmentMax + 2
	gap := segments * (w.framing.headerSize() + crc32.Size)
	w.buf = openGap(w.buf, w.at, gap)
	large := w.buf[w.at+gap:]
	w.buf = w.buf[:w.at]
	w.seal()
	header := make([]byte, w.framing.headerSize())
	if len(large) <= segmentMax {
		w.buf = append(w.buf, header...)
		w.payload = len(w.buf)
		w.at = len(w.buf)
		w.buf = append(w.buf, large...)
		return
	}
	for len(large) > 0 {
		n := min(len(large), segmentMax)
		w.buf = append(w.buf, header...)
		w.payload = len(w.buf)
		w.buf = append(w.buf, large[:n]...)
		large = large[n:]
		w.close(false)
	}
}

// seal completes the open segment, or removes it if it is empty.
func (w *Writer) seal() {
	switch {
	case w.payload < 0:
	case w.payload == len(w.buf):
		w.buf = w.buf[:w.payload-w.framing.headerSize()]
		w.payload = -1
	default:
		w.close(true)
	}
}

func (w *Writer) close(selfContained bool) {
	payload := w.buf[w.payload:]
	size := len(payload)
	plainSize := 0
	if w.framing == FramingLZ4 {
		codec := compress.LZ4Block()
		w.scratch = sized(w.scratch, codec.CompressBound(size))
		if n, err := codec.Compress(w.scratch, payload); err == nil && n < size {
			copy(payload, w.scratch[:n])
			size, plainSize = n, size
		}
	}
	w.buf = w.buf[:w.payload+size]
	putSegmentHeader(w.buf[w.payload-w.framing.headerSize():], w.framing, size, plainSize, selfContained)
	w.buf = binary.LittleEndian.AppendUint32(w.buf, payloadCRC(w.buf[w.payload:]))
	w.payload = -1
}
