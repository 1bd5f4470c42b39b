package thrift

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"unicode/utf8"

	"helenus"
	"helenus/agent/query"
)

const (
	// The values of the enum Compression. GZIP really means zlib.
	compressionZlib = 1
	compressionNone = 2

	// The values of CqlResult.Type.
	resultRows = 1
	resultVoid = 2
)

// rowWriter builds a CqlResult. It implements query.RowWriter.
type rowWriter struct {
	CqlResult
	names     [][]byte
	current   []Column
	sizeBytes int
}

// Begin implements query.RowWriter.
func (w *rowWriter) Begin(meta *query.ResultMetadata, _, _ bool) {
	const text = "UTF8Type"
	m := &CqlMetadata{map[string]string{}, map[string]string{}, text, text}
	*w = rowWriter{CqlResult: CqlResult{Type: resultRows, Rows: []CqlRow{}, Schema: m}}
	for _, c := range meta.Columns {
		w.names = append(w.names, []byte(c.Name))
		m.NameTypes[c.Name], m.ValueTypes[c.Name] = text, c.Type.ClassName(false)
	}
}

// Cell implements query.RowWriter.
func (w *rowWriter) Cell(value []byte) {
	name := w.names[len(w.current)]
	w.current = append(w.current, Column{Name: name, Value: bytes.Clone(value)})
	w.sizeBytes += columnBytes + len(name) + len(value)
}

// EndRow implements query.RowWriter.
func (w *rowWriter) EndRow() { w.Rows, w.current = append(w.Rows, CqlRow{Columns: w.current}), nil }

// SizeBytes implements query.RowWriter.
func (w *rowWriter) SizeBytes() int { return w.sizeBytes }

// End implements query.RowWriter.
func (w *rowWriter) End([]byte) {}

func (s *session) runCQL(r *query.Request, level Level) (*CqlResult, error) {
	w := &rowWriter{CqlResult: CqlResult{Type: resultVoid}}
	r.Out = w
	_, err := s.execute(r, level, Serial)
	return &w.CqlResult, err
}

// statementText decompresses a statement, and takes the memory for compiling it.
func (s *session) statementText(text []byte, compression int32) (_ string, err error) {
	switch compression {
	case compressionNone:
	case compressionZlib:
		if text, err = s.inflate(text); err != nil {
			return "", err
		}
	default:
		return "", helenus.Invalid("Unknown compression %d", compression)
	}
	if !utf8.Valid(text) {
		return "", helenus.Invalid("The statement is not valid UTF-8")
	}
	return string(text), s.link.Charge(query.CompileBytes(text))
}

func (s *session) inflate(compressed []byte) ([]byte, error) {
	const stepBytes, copies = 32 << 10, 4 // the buffer doubles, and is then copied to a string
	var text bytes.Buffer
	r, err := zlib.NewReader(bytes.NewReader(compressed))
	for err == nil {
		if err := s.link.Charge(copies * stepBytes); err != nil {
			return nil, err
		}
		_, err = io.CopyN(&text, r, stepBytes)
	}
	if !errors.Is(err, io.EOF) {
		return nil, helenus.Invalid("Cannot decompress the statement: %s", err.Error())
	}
	return text.Bytes(), nil
}

func (s *session) executeCQL(statement []byte, compression int32, level Level) (*CqlResult, error) {
	text, err := s.statementText(statement, compression)
	if err != nil {
		return nil, err
	}
	return s.runCQL(&query.Request{Text: text}, level)
}

// prepared is a statement that a connection has prepared. Thrift clients do not prepare again when the engine has
// dropped a statement, so the session does it for them.
type prepared struct {
	id             [16]byte
	text, keyspace string
}

// item returns the ID for the client. It is too short to tell apart the statements of all clients.
func (p prepared) item() int32 { return int32(binary.BigEndian.Uint32(p.id[:])) }

// preparedBytesMax limits the statements that one connection keeps.
const preparedBytesMax = 256 << 10

func (s *session) prepare(p prepared) (*query.Prepared, error) {
	request := &query.Request{Verb: query.VerbPrepare, Text: p.text, Params: query.Params{Keyspace: p.keyspace}}
	result, err := s.execute(request, One, Serial)
	return result.Prepared, err
}

func (s *session) prepareCQL(statement []byte, compression int32) (*CqlPreparedResult, error) {
	text, err := s.statementText(statement, compression)
	if err != nil {
		return nil, err
	}
	p := prepared{text: text, keyspace: s.link.Session().Keyspace}
	planned, err := s.prepare(p)
	if err != nil {
		return nil, err
	}
	p.id = planned.ID
	out := &CqlPreparedResult{ID: p.item(), Count: int32(len(planned.Params)), Types: []string{}, Names: []string{}}
	for _, marker := range planned.Params {
		out.Types, out.Names = append(out.Types, marker.Type.ClassName(false)), append(out.Names, marker.Name)
	}
	return out, s.remember(p)
}

// remember adds a statement to the connection's prepared statements, and forgets the oldest if there are too many.
func (s *session) remember(p prepared) error {
	s.prepared = slices.DeleteFunc(s.prepared, func(old prepared) bool { return old.id == p.id })
	switch {
	case len(p.text) > preparedBytesMax:
		return helenus.Invalid("A prepared statement must not be longer than %d bytes", preparedBytesMax)
	case s.findPrepared(p.item()) >= 0:
		return helenus.Invalid("The statement has the same ID as another one; add a space to its text")
	}
	size := len(p.text)
	for i, old := range slices.Backward(s.prepared) {
		size += columnBytes + len(old.text)
		if size > preparedBytesMax {
			s.prepared = slices.Delete(s.prepared, 0, i+1)
			break
		}
	}
	s.prepared = append(s.prepared, p)
	return nil
}

func (s *session) findPrepared(item int32) int {
	return slices.IndexFunc(s.prepared, func(p prepared) bool { return p.item() == item })
}

func (s *session) executePrepared(item int32, values [][]byte, level Level) (*CqlResult, error) {
	i := s.findPrepared(item)
	if i < 0 {
		return nil, helenus.Invalid("Prepared query with ID %d not found; prepare it on this connection", item)
	}
	p := s.prepared[i]
	request := &query.Request{Verb: query.VerbExecute, ID: p.id[:]}
	for _, v := range values {
		request.Params.Values = append(request.Params.Values, query.Value{Bytes: v})
	}
	result, err := s.runCQL(request, level)
	if e := (*helenus.Error)(nil); !errors.As(err, &e) || e.Code != helenus.CodeUnprepared {
		return result, err
	}
	if err := s.link.Charge(query.CompileBytes([]byte(p.text))); err != nil {
		return nil, err
	}
	if _, err := s.prepare(p); err != nil {
		return nil, err
	}
	// Send the text, because the statement could be dropped again at once.
	again := query.Params{Values: request.Params.Values, Keyspace: p.keyspace}
	return s.runCQL(&query.Request{Text: p.text, Params: again}, level)
}

func (*session) refuseCQL2() error {
	return helenus.Invalid("CQL2 has been removed in Cassandra 2.2. Please use CQL3 instead")
}
