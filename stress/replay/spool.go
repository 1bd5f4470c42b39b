package replay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"os"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/stress/fql"
)

// spool is a temporary file with the requests to send, in their order. Decoding, sorting and classifying a record of a
// log takes more CPU time than a node needs to serve it, so that is done once, and not while latency is measured.
//
// The file is a sequence of chunks. Each has the length and the CRC-32 of its payload, and then that payload: the
// varints and byte strings of some requests, as in add. The file never outlives its process, so it has no version.
type spool struct {
	file       *os.File
	size       int64
	statements *statementCache
	files      []string // of the log
	fileIndex  map[string]int

	chunk    encoder // not written yet
	requests int     // in chunk
}

const (
	chunkHeaderBytes = 8
	// A chunk ends with the request that reaches one of these limits.
	chunkRequestsMax = 256
	chunkBytesMax    = 64 << 10
)

// The flags of a request.
const (
	flagBatch = 1 << iota
	flagEmptyMayBeUnset
)

// The length of a value is stored plus valueBytes, or replaced by one of the others.
const (
	valueNull = iota
	valueUnset
	valueBytes
)

func newSpool(statements *statementCache) (*spool, error) {
	file, err := os.CreateTemp("", "ctl-replay-")
	if err != nil {
		return nil, spoolError(err)
	}
	// Without a name, the users' data does not stay behind if ctl is killed.
	if err := os.Remove(file.Name()); err != nil {
		return nil, spoolError(errors.Join(err, file.Close()))
	}
	return &spool{file: file, statements: statements, fileIndex: map[string]int{},
		chunk: make(encoder, chunkHeaderBytes)}, nil
}

func spoolError(err error) error {
	return fmt.Errorf("store the requests in a temporary file: %w; set TMPDIR to a directory with free space", err)
}

func (s *spool) add(r *request) error {
	file, known := s.fileIndex[r.Position.File]
	if !known {
		file = len(s.files)
		s.fileIndex[r.Position.File] = file
		s.files = append(s.files, r.Position.File)
	}
	flags := 0
	if r.IsBatch {
		flags |= flagBatch
	}
	if r.EmptyMayBeUnset {
		flags |= flagEmptyMayBeUnset
	}

	e := &s.chunk
	e.ints(r.kind, r.pages, file, int(r.Position.Offset), flags, int(r.BatchType), int(r.Consistency), int(r.Serial),
		int(r.PageSize), len(r.statements))
	for i, st := range r.statements {
		e.ints(st.number)
		if st.number == 0 {
			e.text(st.text)
			e.text(st.keyspace)
		}
		for _, v := range r.Statements[i].Values {
			e.value(v)
		}
	}

	s.requests++
	if s.requests < chunkRequestsMax && len(s.chunk) < chunkBytesMax {
		return nil
	}
	return s.flush()
}

// flush writes the current chunk.
func (s *spool) flush() error {
	payload := s.chunk[chunkHeaderBytes:]
	binary.LittleEndian.PutUint32(s.chunk, uint32(len(payload)))
	binary.LittleEndian.PutUint32(s.chunk[4:], crc32.ChecksumIEEE(payload))
	if _, err := s.file.Write(s.chunk); err != nil {
		return spoolError(err)
	}
	s.size += int64(len(s.chunk))
	s.chunk = s.chunk[:chunkHeaderBytes]
	s.requests = 0
	return nil
}

// chunk is some consecutive requests. Their records lack the start time.
type chunk struct {
	requests []request
	bytes    int // in the file
}

// chunks reads the file from its start, and ends after an error. The caller may keep the chunks.
func (s *spool) chunks(ctx context.Context) iter.Seq2[chunk, error] {
	return func(yield func(chunk, error) bool) {
		in := io.NewSectionReader(s.file, 0, s.size)
		for left := s.size; left > 0; {
			if err := ctx.Err(); err != nil {
				yield(chunk{}, err)
				return
			}
			payload, err := readChunk(in, left)
			if err != nil {
				yield(chunk{}, fmt.Errorf("read the temporary file of the requests: %w", err))
				return
			}
			left -= int64(chunkHeaderBytes + len(payload))
			if !yield(chunk{s.decode(payload), len(payload)}, nil) {
				return
			}
		}
	}
}

// all returns the requests of all chunks.
func (s *spool) all(ctx context.Context) iter.Seq2[*request, error] {
	return func(yield func(*request, error) bool) {
		for c, err := range s.chunks(ctx) {
			if err != nil {
				yield(nil, err)
				return
			}
			for i := range c.requests {
				if !yield(&c.requests[i], nil) {
					return
				}
			}
		}
	}
}

var errCorruptChunk = errors.New("it is corrupt")

func readChunk(in io.Reader, bytesLeft int64) ([]byte, error) {
	var header [chunkHeaderBytes]byte
	if _, err := io.ReadFull(in, header[:]); err != nil {
		return nil, err
	}
	length := int64(binary.LittleEndian.Uint32(header[:]))
	if length > bytesLeft {
		return nil, errCorruptChunk
	}
	payload := make([]byte, length)
	if _, err := io.ReadFull(in, payload); err != nil {
		return nil, err
	}
	// The decoder checks nothing, and a flipped bit could turn a read into a write of the same log.
	if crc32.ChecksumIEEE(payload) != binary.LittleEndian.Uint32(header[4:]) {
		return nil, errCorruptChunk
	}
	return payload, nil
}

// decode returns the requests of a payload. They share it and a few arrays, so that a request costs no allocation.
func (s *spool) decode(payload []byte) []request {
	expected := min(len(payload)/12, chunkRequestsMax) // a request has at least eleven varints
	requests := make([]request, 0, expected)
	statements := make([]*statement, 0, expected)
	logged := make([]fql.Statement, 0, expected)
	values := make([]proto.Value, 0, expected)

	for d := (decoder{payload}); len(d.rest) > 0; {
		requests = append(requests, request{kind: d.int(), pages: d.int()})
		r := &requests[len(requests)-1]
		r.Position = fql.Position{File: s.files[d.int()], Offset: int64(d.int())}
		flags := d.int()
		r.IsBatch = flags&flagBatch != 0
		r.EmptyMayBeUnset = flags&flagEmptyMayBeUnset != 0
		r.BatchType = proto.BatchType(d.int())
		r.Consistency = helenus.Consistency(d.int())
		r.Serial = helenus.Consistency(d.int())
		r.PageSize = int32(d.int())

		first := len(statements)
		for range d.int() {
			st := s.decodeStatement(&d)
			if st.keyspace != "" {
				r.keyspace = st.keyspace
			}
			for range st.markers {
				values = append(values, d.value())
			}
			statements = append(statements, st)
			logged = append(logged,
				fql.Statement{Keyspace: st.keyspace, Text: st.text, Values: values[len(values)-st.markers:]})
		}
		r.statements, r.Statements = statements[first:], logged[first:]
	}
	return requests
}

func (s *spool) decodeStatement(d *decoder) *statement {
	if number := d.int(); number > 0 {
		return s.statements.all[number-1]
	}
	text := d.text()
	return analyze(text, d.text())
}

type encoder []byte

func (e *encoder) ints(all ...int) {
	for _, n := range all {
		*e = binary.AppendUvarint(*e, uint64(n))
	}
}

func (e *encoder) text(s string) {
	e.ints(len(s))
	*e = append(*e, s...)
}

func (e *encoder) value(v proto.Value) {
	switch {
	case v.Unset:
		e.ints(valueUnset)
	case v.Bytes == nil:
		e.ints(valueNull)
	default:
		e.ints(valueBytes + len(v.Bytes))
		*e = append(*e, v.Bytes...)
	}
}

// decoder reads what an encoder has written.
type decoder struct{ rest []byte }

func (d *decoder) int() int {
	n, length := binary.Uvarint(d.rest)
	d.rest = d.rest[length:]
	return int(n)
}

func (d *decoder) bytes(n int) []byte {
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) text() string { return string(d.bytes(d.int())) }

func (d *decoder) value() proto.Value {
	n := d.int()
	if n < valueBytes {
		return proto.Value{Unset: n == valueUnset}
	}
	return proto.Value{Bytes: d.bytes(n - valueBytes)}
}
