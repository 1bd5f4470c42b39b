package migrate

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"helenus"
	"helenus/ctl/cassandra/cqlring"
	"helenus/ctl/cli"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/pause"
)

const (
	requestTimeout = 2 * time.Minute
	readAttempts   = 5
)

// session sends CQL requests to one node, or to several after spread, and reconnects if a connection breaks. It is safe
// for concurrent use.
type session struct {
	name    string // of the cluster, for errors
	address string
	connect func(ctx context.Context, address string) (*client.Conn, error)

	mu   sync.Mutex
	conn *client.Conn

	others     []*session // the nodes that take turns with this one
	turn       int
	avoidUntil time.Time // guarded by the mutex of the session that was spread
}

// at returns a new session with another node of the same cluster.
func (s *session) at(address string) *session {
	return &session{name: s.name, address: address, connect: s.connect}
}

func (s *session) close() {
	if s.conn != nil {
		_ = s.conn.Close() // all requests have been answered
	}
	for _, other := range s.others {
		other.close()
	}
}

func (s *session) connection(ctx context.Context) (*client.Conn, error) {
	s.mu.Lock()
	conn := s.conn
	s.mu.Unlock()
	if conn != nil && conn.Err() == nil {
		return conn, nil
	}
	fresh, err := s.connect(ctx, s.address)
	if err != nil {
		return nil, cli.Errorf("cannot connect to the %s's CQL port at %s: %w", s.name, s.address, err)
	}
	s.mu.Lock()
	if s.conn == conn {
		s.conn, fresh = fresh, conn
	}
	conn = s.conn
	s.mu.Unlock()
	if fresh != nil { // the broken connection, or the new one if another goroutine was faster
		_ = fresh.Close()
	}
	return conn, nil
}

// query is a statement with its parameters.
type query struct {
	text     string
	values   [][]byte
	level    helenus.Consistency
	pageSize int32
	width    int // the number of columns that pages requires of the result; 0 for any
}

// send calls do with a request for q, within requestTimeout.
func (s *session) send(
	ctx context.Context, q query, do func(context.Context, *client.Conn, *proto.Request) error,
) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node := s.coordinator()
	defer func() {
		if _, responded := codeOf(err); err != nil && !responded {
			s.avoid(node)
		}
	}()
	conn, err := node.connection(ctx)
	if err != nil {
		return err
	}
	values := make([]proto.Value, len(q.values))
	for i, v := range q.values {
		values[i] = client.Bytes(v)
	}
	req := conn.QueryRequest(q.text, values...)
	req.Params.Consistency, req.Params.PageSize = q.level, q.pageSize
	if err := do(ctx, conn, req); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return nil
}

// exec runs a statement once, because not all statements are idempotent.
func (s *session) exec(ctx context.Context, q query) error {
	return s.send(ctx, q, func(ctx context.Context, conn *client.Conn, req *proto.Request) error {
		_, err := conn.Do(ctx, req)
		return err
	})
}

// define runs statements that change the schema or roles.
func (s *session) define(ctx context.Context, statements ...string) error {
	for _, text := range statements {
		if err := s.exec(ctx, query{text: text, level: helenus.Quorum}); err != nil {
			return err
		}
	}
	return nil
}

// rows reads and decodes a small system table.
func (s *session) rows(ctx context.Context, level helenus.Consistency, text string) (out []row, err error) {
	err = s.send(ctx, query{text: text, level: level},
		func(ctx context.Context, conn *client.Conn, req *proto.Request) error {
			if out, err = conn.Records(ctx, req); err != nil {
				return fmt.Errorf("%s: %w", text, err)
			}
			return nil
		})
	return out, err
}

// addresses returns the CQL address of each member of the cluster, by host ID.
func (s *session) addresses(ctx context.Context) (out map[string]string, err error) {
	err = s.send(ctx, query{}, func(ctx context.Context, conn *client.Conn, _ *proto.Request) (err error) {
		out, err = cqlring.Addresses(ctx, conn, s.address)
		return err
	})
	return out, err
}

// page is one page of a result.
type page struct {
	columns        []proto.Column
	rows           [][][]byte
	sent, received time.Time
}

// pages iterates over the pages of a read. It retries a page after a timeout or a broken connection.
func (s *session) pages(ctx context.Context, q query) iter.Seq2[*page, error] {
	return func(yield func(*page, error) bool) {
		var state []byte
		for failures := 0; ; {
			p := &page{sent: time.Now()}
			last := false
			err := s.send(ctx, q, func(ctx context.Context, conn *client.Conn, req *proto.Request) error {
				req.Params.PagingState = state
				result, err := conn.Do(ctx, req)
				if err != nil {
					return err
				}
				p.columns, p.received = result.Rows.Columns, time.Now()
				state, last = result.Rows.PagingState, result.Rows.PagingState == nil
				if q.width > 0 && len(p.columns) != q.width {
					return fmt.Errorf("the result of %s has %d columns, expected %d", q.text, len(p.columns), q.width)
				}
				p.rows, err = result.All()
				return err
			})

			failures++
			if err == nil {
				failures = 0
			} else if p.received.IsZero() && failures < readAttempts && isTransient(err) &&
				pause.For(ctx, pause.Backoff{Min: time.Second, Max: 10 * time.Second}.Delay(failures)) {
				continue
			}
			if !yield(p, err) || err != nil || last {
				return
			}
		}
	}
}

// codeOf returns the CQL error code of err, and false if err did not come from a node.
func codeOf(err error) (helenus.ErrorCode, bool) {
	var e *helenus.Error
	if !errors.As(err, &e) {
		return 0, false
	}
	return e.Code, true
}

func isTransient(err error) bool {
	code, ok := codeOf(err)
	return !ok || code == helenus.CodeReadTimeout || code == helenus.CodeWriteTimeout ||
		code == helenus.CodeOverloaded || code == helenus.CodeUnavailable ||
		code == helenus.CodeCASUnknown // a SERIAL read has collided with another
}

// isInvalid reports whether a node rejected a statement, as it does if a system table does not exist in its version.
func isInvalid(err error) bool {
	code, _ := codeOf(err)
	return code == helenus.CodeInvalid
}

// row is a decoded row of a system table.
type row = client.Record
