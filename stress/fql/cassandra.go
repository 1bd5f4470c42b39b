package fql

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"time"

	"helenus/internal/cql/proto"
)

// A file of Cassandra is a Chronicle queue: a sequence of entries, each a little-endian word, a payload, and padding to
// a multiple of four bytes. The word 0 means that nothing more has been written. There are no checksums.
const (
	wordRolled     = 0xc0000000 // the file is complete
	wordUnfinished = 1 << 31
	wordMetadata   = 1 << 30 // the header or an index
	wordLength     = wordMetadata - 1
)

// recordBytesMax is twice the default limit of a request.
const recordBytesMax = 32 << 20

// cassandraFile decodes a file of Cassandra.
type cassandraFile struct {
	in      *bufio.Reader
	at      Position
	skipped Skipped
	payload []byte
}

func (f *cassandraFile) next() (*entry, error) {
	for {
		at := f.at
		head, err := f.in.Peek(4)
		if len(head) == 0 {
			return nil, err
		}
		if err != nil {
			return nil, f.endEarly(at, err)
		}

		word := binary.LittleEndian.Uint32(head)
		length := int(word & wordLength)
		isMetadata := word&wordMetadata != 0
		switch {
		case word == 0:
			return nil, f.checkUnused(at)
		case word == wordRolled:
			return nil, io.EOF
		case word&wordUnfinished != 0:
			return nil, f.endEarly(at, io.EOF)
		}

		size := 4 + (length+3)&^3
		f.at.Offset += int64(size)
		if isMetadata || length > recordBytesMax {
			if _, err := f.in.Discard(size); err != nil {
				f.skipped.Add(Unreadable, at, 1)
				return nil, err
			}
			if !isMetadata {
				f.skipped.Add(TooLarge, at, 1)
			}
			continue
		}

		f.payload = slices.Grow(f.payload[:0], size)[:size]
		if _, err := io.ReadFull(f.in, f.payload); err != nil {
			return nil, f.endEarly(at, err)
		}
		if e := decodeCassandra(f.payload[4 : 4+length]); e != nil {
			e.Position = at
			return e, nil
		}
		f.skipped.Add(Corrupt, at, 1)
	}
}

// endEarly handles an error within an entry.
func (f *cassandraFile) endEarly(at Position, err error) error {
	if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	f.skipped.Add(Unfinished, at, 1)
	return io.EOF
}

// checkUnused looks behind a zero word. If records follow it, a block of the file was lost, and the rest of the log
// would go missing without a count.
func (f *cassandraFile) checkUnused(at Position) error {
	behind, _ := f.in.Peek(f.in.Size()) // the end of the file may come first
	if bytes.Contains(behind, []byte("query-start-time")) {
		f.skipped.Add(Unreadable, at, 1)
	}
	return io.EOF
}

// decodeCassandra returns nil if the record is corrupt. The result does not alias the payload.
func decodeCassandra(payload []byte) *entry {
	w := &wire{rest: payload}
	e := &entry{Record: Record{EmptyMayBeUnset: true}}
	version := w.field("version").integer()
	kind := w.field("type").text()
	e.Start = time.UnixMilli(w.field("query-start-time").integer())
	protocol := w.field("protocol-version").integer()
	options := w.field("query-options").bytes()
	w.field("generated-timestamp").integer()
	w.field("generated-now-in-seconds").integer()
	keyspace := w.field("keyspace").text()
	if w.corrupt || version != 0 || !isPlausible(e.Start) {
		return nil
	}

	params, ok := decodeOptions(protocol, options)
	if !ok {
		return nil
	}
	e.Consistency, e.Serial = params.Consistency, params.Serial
	e.PageSize = params.PageSize
	e.IsLaterPage = len(params.PagingState) > 0
	if len(params.Keyspace) > 0 {
		keyspace = string(params.Keyspace)
	}

	switch kind {
	case "single-query":
		e.Statements = []Statement{{Keyspace: keyspace, Text: w.field("query").text(), Values: params.Values}}
	case "batch":
		decodeBatch(w, e, keyspace)
	default:
		return nil
	}
	if w.corrupt {
		return nil
	}
	return e
}

// decodeOptions decodes the query parameters of the native protocol.
func decodeOptions(protocol int64, options []byte) (_ proto.Params, ok bool) {
	if protocol < int64(proto.V3) || protocol > int64(proto.V5) {
		return proto.Params{}, false
	}
	// The parameters follow the statement in a QUERY request, so an empty statement makes them one.
	body := append(make([]byte, 4, 4+len(options)), options...)
	var request proto.Request
	header := proto.Header{Version: proto.Version(protocol), Op: proto.OpQuery, Length: int32(len(body))}
	if err := request.Decode(proto.Envelope{Header: header, Body: body}); err != nil {
		return proto.Params{}, false
	}
	return request.Params, true
}

func decodeBatch(w *wire, e *entry, keyspace string) {
	e.IsBatch = true
	var known bool
	e.BatchType, known = parseBatchType(w.field("batch-type").text())
	for range w.field("queries").count() {
		e.Statements = append(e.Statements, Statement{Keyspace: keyspace, Text: w.text()})
	}
	if w.field("values").count() != len(e.Statements) || !known {
		w.corrupt = true
	}

	for i := range e.Statements {
		s := &e.Statements[i]
		for n := w.count(); n > 0 && !w.corrupt; n-- {
			s.Values = append(s.Values, proto.Value{Bytes: w.bytes()})
		}
	}
}
