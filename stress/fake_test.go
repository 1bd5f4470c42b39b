package stress

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
)

// fakeNode is a minimal CQL server on in-memory pipes.
type fakeNode struct {
	requests atomic.Int64
	// answer chooses the response to the n-th EXECUTE or QUERY, counting from 1.
	answer func(n int64) action
}

// action is what a node does with a request; the zero action is a void result.
type action struct {
	after  time.Duration
	err    *helenus.Error
	silent bool
	hangup bool
	cell   string // a row of one column
}

func (f *fakeNode) dial(context.Context, string) (net.Conn, error) {
	here, there := net.Pipe()
	go f.serve(there)
	return here, nil
}

func (f *fakeNode) serve(nc net.Conn) {
	defer nc.Close()
	var dec proto.Decoder
	var req proto.Request
	w := proto.NewWriter()
	for {
		n, err := nc.Read(dec.Buffer())
		if err != nil {
			return
		}
		dec.Fill(n)
		for {
			e, ok, perr := dec.Next()
			if perr != nil {
				return
			}
			if !ok {
				break
			}
			if err := req.Decode(e); err != nil {
				return
			}
			if err := f.serveOne(&req, w, &dec); err != nil {
				return
			}
		}
		if out := w.Take(nil); len(out) > 0 {
			if _, err := nc.Write(out); err != nil {
				return
			}
		}
	}
}

func (f *fakeNode) serveOne(req *proto.Request, w *proto.Writer, dec *proto.Decoder) error {
	h := proto.Header{Version: req.Version, Response: true, Stream: req.Stream, Op: proto.OpResult}
	switch req.Op {
	case proto.OpStartup:
		h.Op = proto.OpReady
		w.Append(h, nil)
		dec.SetVersion(proto.V5)
		dec.SetFraming(proto.FramingPlain)
		// READY itself goes out unframed.
		defer w.SetFraming(proto.FramingPlain)
		return nil
	case proto.OpPrepare:
		w.Append(h, proto.AppendPrepared(nil, req.Version,
			&proto.Prepared{ID: []byte("id"), ResultID: []byte("meta"), Params: proto.EncodeColumns(req.Version, nil),
				Result: proto.EncodeColumns(req.Version, nil)}))
		return nil
	}
	a := f.answer(f.requests.Add(1))
	if a.after > 0 {
		<-time.After(a.after)
	}
	switch {
	case a.hangup:
		return errors.New("hung up")
	case a.silent:
	case a.err != nil:
		h.Op = proto.OpError
		w.Append(h, proto.AppendError(nil, req.Version, a.err))
	case a.cell != "":
		var rows proto.RowsWriter
		rows.Begin(nil, proto.RowsHead{Columns: proto.EncodeColumns(req.Version,
			[]proto.Column{{Keyspace: "system", Table: "local", Name: "schema_version",
				Type: &types.Type{Kind: types.Text}}})})
		rows.Cell([]byte(a.cell))
		rows.EndRow()
		w.Append(h, rows.End(nil))
	default:
		w.Append(h, proto.AppendVoid(nil))
	}
	return nil
}

// fakeLoad sends the same statement in every operation.
type fakeLoad struct{}

func (*fakeLoad) Kinds() []string                                  { return []string{"insert"} }
func (*fakeLoad) Prepare(context.Context, *client.Conn, int) error { return nil }
func (*fakeLoad) NewOperation() Operation                          { return &fakeOperation{} }

type fakeOperation struct{ number uint64 }

func (o *fakeOperation) Begin(n uint64) (int, *proto.Request) {
	o.number = n
	return 0, new(client.Conn).QueryRequest("INSERT")
}
func (*fakeOperation) HandleResponse(*proto.Response) OpResult {
	return OpResult{Partitions: 1, Rows: 1}
}
func (o *fakeOperation) Where() string { return fmt.Sprint("key = ", o.number) }
