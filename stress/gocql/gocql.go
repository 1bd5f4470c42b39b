// Package gocql sends load through the Apache Cassandra Go driver instead of our own client, to check that results
// reflect the cluster and not the client.
//
// Driver implements stress.Driver, and ctl uses it for --driver gocql. It needs a goroutine per operation and much more
// CPU than our client, and does not support tuple columns.
package gocql

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/apache/cassandra-gocql-driver/v2"
	"github.com/apache/cassandra-gocql-driver/v2/lz4"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
)

// Driver wraps a gocql session.
type Driver struct{ session *gocql.Session }

type dialer func(ctx context.Context, address string) (net.Conn, error)

func (d dialer) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	return d(ctx, address)
}

const timeoutMin = 30 * time.Second

// Open connects to the nodes in cfg, and to no others.
func Open(cfg *stress.Config) (stress.Driver, error) {
	c := gocql.NewCluster(cfg.Addresses...)
	var hosts []string
	for _, a := range cfg.Addresses {
		host, port, err := net.SplitHostPort(a)
		if err != nil {
			return nil, fmt.Errorf("gocql: %w", err)
		}
		hosts = append(hosts, host)
		c.Port, err = strconv.Atoi(port)
		if err != nil {
			return nil, fmt.Errorf("gocql: port of %s: %w", a, err)
		}
	}

	c.HostFilter = gocql.WhiteListHostFilter(hosts...)
	c.ProtoVersion = int(cfg.Version)
	c.NumConns = max(cfg.Connections/len(cfg.Addresses), 1)
	c.Timeout = max(cfg.StallTimeout, timeoutMin)
	c.DefaultTimestamp = false // let the node assign timestamps, as with our client
	if cfg.Dial != nil {
		c.Dialer = dialer(cfg.Dial)
	}
	if cfg.Username != "" {
		c.Authenticator = gocql.PasswordAuthenticator{Username: cfg.Username, Password: cfg.Password}
	}
	if cfg.LZ4 {
		c.Compressor = lz4.LZ4Compressor{}
	}
	if cfg.Ring != nil {
		c.PoolConfig.HostSelectionPolicy = gocql.TokenAwareHostPolicy(gocql.RoundRobinHostPolicy())
	}

	session, err := c.CreateSession()
	if err != nil {
		return nil, fmt.Errorf("gocql: %w", err)
	}
	return &Driver{session}, nil
}

// Close closes the session.
func (d *Driver) Close() { d.session.Close() }

// Send implements stress.Driver.
func (d *Driver) Send(call *client.Call) {
	go func() {
		call.Err = d.do(call)
		call.Done(call)
	}()
}

func (d *Driver) do(call *client.Call) error {
	r := call.Request
	p := &r.Params
	var iter *gocql.Iter
	if r.Op == proto.OpBatch {
		b := d.session.Batch(gocql.BatchType(r.BatchType)).Consistency(
			gocql.Consistency(p.Consistency)).SerialConsistency(serial(p.Serial))
		for i := range r.Batch {
			b.Query(string(r.Batch[i].Text), values(r.Batch[i].Values)...)
		}
		iter = b.Iter()
	} else {
		q := d.session.Query(string(r.Text),
			values(p.Values)...).Consistency(gocql.Consistency(p.Consistency)).SerialConsistency(serial(p.Serial))
		if len(r.Keyspace) > 0 {
			q.SetKeyspace(string(r.Keyspace))
		}
		// Setting the page state turns off automatic paging; the load requests each page itself.
		iter = q.PageSize(int(p.PageSize)).PageState(p.PagingState).Iter()
	}
	body, err := encodeResult(iter)
	if err != nil {
		return err
	}
	return call.Response.Decode(proto.Envelope{
		Header: proto.Header{Version: proto.V5, Response: true, Op: proto.OpResult},
		Body:   body,
	})
}

// encodeResult encodes the rows as a RESULT body, so that loads can decode them like any other response.
func encodeResult(iter *gocql.Iter) ([]byte, error) {
	columns := iter.Columns()
	if len(columns) == 0 {
		return proto.AppendVoid(nil), convertError(iter.Close())
	}

	heads := make([]proto.Column, len(columns))
	cells, into := make([]cell, len(columns)), make([]any, len(columns))
	for i, c := range columns {
		if c.TypeInfo.Type() == gocql.TypeTuple {
			return nil, fmt.Errorf("column %s is a tuple, which gocql cannot return as raw bytes", c.Name)
		}
		heads[i] = proto.Column{Name: c.Name, Type: types.Native(types.Blob)}
		into[i] = &cells[i]
	}

	var w proto.RowsWriter
	w.Begin(nil, proto.RowsHead{
		Columns:     proto.EncodeColumns(proto.V5, heads),
		Skip:        true,
		PagingState: iter.PageState(),
	})
	for range iter.NumRows() {
		if !iter.Scan(into...) {
			break
		}
		for _, c := range cells {
			w.Cell(c)
		}
		w.EndRow()
	}
	return w.End(nil), convertError(iter.Close())
}

// cell is a value in its wire encoding.
type cell []byte

// UnmarshalCQL implements gocql.Unmarshaler.
func (c *cell) UnmarshalCQL(_ gocql.TypeInfo, data []byte) error {
	*c = data
	return nil
}

// MarshalCQL implements gocql.Marshaler.
func (c cell) MarshalCQL(gocql.TypeInfo) ([]byte, error) { return c, nil }

func values(all []proto.Value) []any {
	out := make([]any, len(all))
	for i, v := range all {
		out[i] = cell(v.Bytes)
		if v.Unset {
			out[i] = gocql.UnsetValue
		}
	}
	return out
}

// serial returns a valid serial consistency level, because gocql panics on any other.
func serial(c helenus.Consistency) gocql.Consistency {
	if c == helenus.LocalSerial {
		return gocql.LocalSerial
	}
	return gocql.Serial
}

// convertError converts a server error to a *helenus.Error, so that it is counted under its kind.
func convertError(err error) error {
	var e gocql.RequestError
	if errors.As(err, &e) {
		return &helenus.Error{Code: helenus.ErrorCode(e.Code()), Message: e.Message()}
	}
	return err
}
