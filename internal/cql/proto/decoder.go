package proto

import (
	"helenus"
	"helenus/internal/bufpool"
	"helenus/internal/compress"
)

// Compression is the algorithm negotiated in STARTUP. In v5 it is part of the Framing.
type Compression uint8

// The compression algorithms.
const (
	CompressNone Compression = iota
	CompressLZ4
	CompressSnappy
)

// FrameSizeMaxDefault is the default limit on the size of an envelope body.
const FrameSizeMaxDefault = 16 << 20

const (
	readMin  = 4 << 10   // minimum free space that Buffer returns, except in small buffers
	readBusy = 16 << 10  // initial buffer size and minimum growth
	readIdle = 256 << 10 // larger buffers are released once they are empty
)

// Decoder splits the bytes that arrive on a connection into envelopes, the messages of the protocol. The caller reads
// from the connection into the slice that Buffer returns, passes the number of bytes to Fill, and then calls Next until
// it has no more envelopes.
//
// A Decoder holds at most about twice the size of an envelope in memory. Its buffers grow only as bytes arrive, so a
// peer cannot exhaust memory by merely announcing a large message. It is not safe for concurrent use.
type Decoder struct {
	// FrameSizeMax bounds an envelope's body; 0 means FrameSizeMaxDefault.
	FrameSizeMax int
	// Responses is true if the Decoder reads responses, as a client does, and false if it reads requests.
	Responses bool
	// Oldest is the lowest version to accept. Zero accepts all supported versions.
	Oldest Version
	// AtRest, if not 0, is the size of the read buffer on a quiet connection, that is, initially and after a call of
	// Rest. A small value saves memory with many idle connections. The buffer grows as soon as a read fills it.
	AtRest int
	// Reserve, if set, lets the caller limit memory. It is called before a buffer grows for decompression or for the
	// reassembly of a large envelope, with the total size that all buffers will then have. It may block. If it returns
	// false, the message is rejected.
	Reserve func(heldBytes int) bool

	framing     Framing
	compression Compression
	version     Version // 0 until the version is negotiated

	buf        []byte // raw input; buf[start:end] is unread
	start, end int
	filled     bool // the last read filled the buffer, so more is probably waiting

	segment []byte // the unread envelopes of the current v5 segment
	scratch []byte // holds decompressed data: an LZ4 segment or a v4 body
	large   []byte // reassembly buffer for an envelope that spans segments
	inLarge bool
	skip    int // remaining bytes of an oversized envelope to discard
}

// SetFraming changes the framing. It also applies to buffered bytes that Next has not returned yet.
func (d *Decoder) SetFraming(f Framing) { d.framing = f }

// SetCompression sets how bodies of v3 and v4 are compressed.
func (d *Decoder) SetCompression(c Compression) { d.compression = c }

// SetVersion makes envelopes of any other version an error.
func (d *Decoder) SetVersion(v Version) { d.version = v }

// BufferBytes returns the memory held by the buffers.
func (d *Decoder) BufferBytes() int { return cap(d.buf) + cap(d.scratch) + cap(d.large) }

// Rest releases the buffers of an idle connection. It invalidates all envelopes returned so far.
func (d *Decoder) Rest() {
	if d.Partial() || len(d.segment) > 0 {
		return
	}
	d.buf = nil
	d.scratch = nil
	d.large = nil
	d.start = 0
	d.end = 0
	d.filled = false
}

// Partial reports whether the Decoder has received a part of an envelope and is waiting for the rest.
func (d *Decoder) Partial() bool { return d.start < d.end || d.inLarge || d.skip > 0 }

// Buffer returns the space to read into next. It invalidates all envelopes returned so far.
func (d *Decoder) Buffer() []byte {
	want := readBusy
	if d.AtRest > 0 && !d.filled {
		want = d.AtRest
	}

	if d.start == d.end && len(d.segment) == 0 {
		d.start, d.end = 0, 0
		if cap(d.buf) > readIdle {
			d.buf = nil
		}
		if cap(d.scratch) > readIdle {
			d.scratch = nil
		}
	}
	if !d.inLarge && cap(d.large) > readIdle {
		d.replaceLarge(nil) // the reassembled envelope is no longer valid
	}

	if len(d.segment) > 0 {
		// The caller has not consumed all envelopes of the current segment. d.segment may still point into the old
		// buffer, so that buffer must not be overwritten.
		d.buf = append(make([]byte, 0, d.end-d.start+readBusy), d.unread()...)
		d.start = 0
		d.end = len(d.buf)
		d.buf = d.buf[:cap(d.buf)]
	}

	if d.needsSpace(want) && d.start > 0 {
		d.end = copy(d.buf, d.buf[d.start:d.end])
		d.start = 0
	}
	if d.needsSpace(want) {
		// Grow according to the bytes received, never a length that the peer claims.
		size := d.end + max(want, d.end)
		if d.framing == FramingNone && d.skip == 0 {
			size = min(size, max(fitEnvelope(size, d.unread()), d.end)+want)
		}
		d.buf = append(make([]byte, 0, size), d.buf[:d.end]...)[:size]
	}

	return d.buf[d.end:]
}

// fitEnvelope lowers a buffer size to the size of the envelope that begins with b, if its header has arrived. Doubling
// alone could take twice the memory that a large envelope needs.
func fitEnvelope(size int, b []byte) int {
	if len(b) < HeaderSize {
		return size
	}
	return min(size, HeaderSize+int(parseHeader(b).Length))
}

// needsSpace reports whether the read buffer is smaller than want or is nearly full.
func (d *Decoder) needsSpace(want int) bool {
	return len(d.buf) < want || len(d.buf)-d.end < min(readMin, len(d.buf)/4)
}

// Fill reports that n bytes were read into the slice that Buffer returned.
func (d *Decoder) Fill(n int) {
	d.end += n
	d.filled = d.end == len(d.buf)
}

// reserve reports whether buf may grow to size bytes.
func (d *Decoder) reserve(buf []byte, size int) bool {
	return d.Reserve == nil || size <= cap(buf) || d.Reserve(d.BufferBytes()-cap(buf)+size)
}

// Next returns the next envelope. ok is false if more bytes are needed first. The envelope's body is valid until the
// next call of Next or Buffer. If the error is not Fatal, it affects only one envelope, and the caller may keep calling
// Next.
func (d *Decoder) Next() (e Envelope, ok bool, err *ProtocolError) {
	for {
		if len(d.segment) > 0 {
			return d.fromSegment()
		}
		if d.framing == FramingNone {
			return d.unframed()
		}
		more, err := d.nextSegment()
		if err != nil {
			return Envelope{}, false, fatal(err)
		}
		if !more {
			return Envelope{}, false, nil
		}
		if d.inLarge {
			if e, ok, err := d.fromLarge(); ok || err != nil {
				return e, ok, err
			}
		}
	}
}

func fatal(err *helenus.Error) *ProtocolError { return &ProtocolError{Fatal: true, Err: err} }

func (d *Decoder) unread() []byte { return d.buf[d.start:d.end] }

// unframed returns the next envelope of a connection that does not use v5 segments.
func (d *Decoder) unframed() (e Envelope, ok bool, perr *ProtocolError) {
	if d.skip > 0 {
		n := min(d.skip, d.end-d.start)
		d.skip -= n
		d.start += n
		if d.skip > 0 {
			return e, false, nil
		}
	}
	b := d.unread()
	if perr := d.refuse(b); perr != nil || len(b) < HeaderSize {
		return e, false, perr
	}
	h := parseHeader(b)
	if perr := d.check(h); perr != nil {
		if !perr.Fatal {
			d.start += HeaderSize
			d.skip = int(h.Length)
		}
		return e, false, perr
	}
	if len(b)-HeaderSize < int(h.Length) {
		return e, false, nil
	}
	end := HeaderSize + int(h.Length)
	d.start += end
	return d.plainBody(Envelope{Header: h, Body: b[HeaderSize:end:end]})
}

// refuse returns an error if the protocol version in b is not accepted. It runs before the header is complete, because
// versions 1 and 2 have a shorter header, with a one-byte stream ID.
func (d *Decoder) refuse(b []byte) *ProtocolError {
	if len(b) < 4 {
		return nil
	}
	h := Header{Version: Version(b[0] &^ responseBit), Flags: HeaderFlags(b[1]), Stream: int16(b[2])<<8 | int16(b[3])}
	if h.Version < V3 {
		h.Stream = int16(int8(b[2]))
	}
	return d.checkVersion(h)
}

func (d *Decoder) checkVersion(h Header) *ProtocolError {
	switch {
	case d.version != 0 && h.Version != d.version:
		return &ProtocolError{Stream: h.Stream, Fatal: true, Err: protocolErrorf(
			"Invalid message version. Got %s but previous messages on this connection had version %s", h.Version,
			d.version)}
	case !h.Version.Supported():
		return &ProtocolError{
			Stream:          h.Stream,
			Fatal:           true,
			VersionMismatch: true,
			Err:             versionError(h.Version, h.Flags),
		}
	case h.Version < d.Oldest:
		return &ProtocolError{Stream: h.Stream, Fatal: true, VersionMismatch: true,
			Err: protocolErrorf("Rejecting Protocol Version %s < %s.", h.Version, d.Oldest)}
	}
	return nil
}

// check validates a header before the body is read.
func (d *Decoder) check(h Header) *ProtocolError {
	if perr := d.checkVersion(h); perr != nil {
		return perr
	}
	limit := d.FrameSizeMax
	if limit <= 0 {
		limit = FrameSizeMaxDefault
	}
	switch {
	case h.Length < 0:
		return &ProtocolError{Stream: h.Stream, Fatal: true,
			Err: protocolErrorf("Invalid value for envelope header body length field: %d", h.Length)}
	case h.Response != d.Responses:
		return &ProtocolError{Stream: h.Stream, Fatal: true,
			Err: protocolErrorf("Wrong protocol direction (expected %s, got %s) for opcode %d (%s)",
				direction(d.Responses), direction(h.Response), uint8(h.Op), h.Op)}
	case int(h.Length) > limit:
		return &ProtocolError{Stream: h.Stream,
			Err: helenus.Invalid("Request is too big: length %d exceeds maximum allowed length %d.", h.Length, limit)}
	}
	return nil
}

func direction(response bool) string {
	if response {
		return "RESPONSE"
	}
	return "REQUEST"
}

// plainBody decompresses a v3 or v4 body. In v5, segments are compressed instead.
func (d *Decoder) plainBody(e Envelope) (Envelope, bool, *ProtocolError) {
	if e.Flags&FlagCompressed == 0 || e.Version >= V5 {
		return e, true, nil
	}

	limit := d.FrameSizeMax
	if limit <= 0 {
		limit = FrameSizeMaxDefault
	}

	var codec compress.Codec
	var n int
	var err error
	switch d.compression {
	case CompressLZ4:
		codec = compress.LZ4Body()
		n, err = compress.LZ4BodyLen(e.Body)
	case CompressSnappy:
		codec = compress.Snappy()
		n, err = compress.SnappyLen(e.Body)
	default:
		return e, false, &ProtocolError{
			Stream: e.Stream,
			Fatal:  true,
			Err:    protocolErrorf("Received a compressed frame, but no compression was negotiated"),
		}
	}

	if err == nil && n > limit {
		return e, false, &ProtocolError{Stream: e.Stream,
			Err: helenus.Invalid("Request is too big: length %d exceeds maximum allowed length %d.", n, limit)}
	}
	if err == nil && !d.reserve(d.scratch, n) {
		return e, false, &ProtocolError{Stream: e.Stream, Err: errNoMemory(n)}
	}

	if err == nil {
		d.scratch = sized(d.scratch, n)
		_, err = codec.Decompress(d.scratch, e.Body)
	}
	if err != nil {
		return e, false, &ProtocolError{
			Stream: e.Stream,
			Fatal:  true,
			Err:    protocolErrorf("Cannot decompress a frame: %v", err),
		}
	}

	e.Flags &^= FlagCompressed
	e.Body = d.scratch[:n:n]
	return e, true, nil
}

// nextSegment consumes the next v5 segment, and reports false if it has not fully arrived. The payload of a
// self-contained segment, which holds only whole envelopes, is stored in d.segment. Any other payload is a part of one
// large envelope, and is appended to d.large.
func (d *Decoder) nextSegment() (more bool, err *helenus.Error) {
	b := d.unread()
	if len(b) < d.framing.headerSize() {
		return false, nil
	}
	h, err := parseSegmentHeader(b, d.framing)
	if err != nil {
		return false, err
	}

	size := d.framing.headerSize() + h.size + segmentTrailer
	if len(b) < size {
		return false, nil
	}

	if !d.reserve(d.scratch, h.plainSize) {
		return false, errNoMemory(h.plainSize)
	}
	payload, scratch, err := openSegment(b, d.framing, h, d.scratch)
	if err != nil {
		return false, err
	}
	d.scratch = scratch
	d.start += size

	if h.selfContained {
		if d.inLarge {
			return false, protocolErrorf("Self-contained frame inside a message of several frames")
		}
		d.segment = payload
		return true, nil
	}

	if !d.inLarge {
		d.inLarge = true
		d.large = d.large[:0]
		if cap(d.large) > readIdle {
			d.replaceLarge(nil)
		}
	}

	if d.skip > 0 {
		if len(payload) > d.skip {
			return false, protocolErrorf("Frame longer than the message it is part of")
		}
		d.skip -= len(payload)
		if d.skip == 0 {
			d.inLarge = false
		}
		return true, nil
	}

	if need := len(d.large) + len(payload); need > cap(d.large) {
		// Grow like append, but reserve the memory first.
		grown := max(need, fitEnvelope(2*cap(d.large), d.large))
		if !d.reserve(d.large, grown) {
			return false, errNoMemory(need)
		}
		d.replaceLarge(append(bufpool.Get(grown), d.large...))
	}
	d.large = append(d.large, payload...)
	return true, nil
}

// replaceLarge recycles the reassembly buffer, to which no valid envelope may refer.
func (d *Decoder) replaceLarge(next []byte) {
	bufpool.Put(d.large)
	d.large = next
}

func errNoMemory(size int) *helenus.Error {
	return helenus.Errorf(helenus.CodeOverloaded,
		"Not enough memory for a message of %d bytes; retry later or on another node", size)
}

// fromSegment takes the next envelope of a self-contained segment.
func (d *Decoder) fromSegment() (Envelope, bool, *ProtocolError) {
	b := d.segment
	if len(b) < HeaderSize {
		return Envelope{}, false, fatal(protocolErrorf("Frame ends inside an envelope's header"))
	}
	h := parseHeader(b)
	perr := d.check(h)
	if perr != nil && perr.Fatal {
		return Envelope{}, false, perr
	}
	if len(b)-HeaderSize < int(h.Length) {
		return Envelope{}, false, fatal(protocolErrorf("Frame ends inside an envelope's body"))
	}
	end := HeaderSize + int(h.Length)
	d.segment = b[end:]
	if perr != nil {
		return Envelope{}, false, perr
	}
	return Envelope{Header: h, Body: b[HeaderSize:end:end]}, true, nil
}

// fromLarge returns the reassembled envelope if it is complete.
func (d *Decoder) fromLarge() (Envelope, bool, *ProtocolError) {
	if len(d.large) < HeaderSize || d.skip > 0 {
		return Envelope{}, false, nil
	}
	h := parseHeader(d.large)
	perr := d.check(h)
	if perr != nil && perr.Fatal {
		return Envelope{}, false, perr
	}
	missing := HeaderSize + int(h.Length) - len(d.large)
	if missing < 0 {
		return Envelope{}, false, fatal(protocolErrorf("Frame longer than the message it is part of"))
	}
	if perr != nil {
		d.skip = missing
		d.inLarge = missing > 0
		d.large = nil
		return Envelope{}, false, perr
	}
	if missing > 0 {
		return Envelope{}, false, nil
	}
	d.inLarge = false
	return Envelope{Header: h, Body: d.large[HeaderSize:len(d.large):len(d.large)]}, true, nil
}
