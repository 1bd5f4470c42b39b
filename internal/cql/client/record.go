package client

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
)

// Record is a row by column name, with values as types.Decode returns them. Null columns are absent, and the methods
// return the zero value for them.
type Record map[string]any

const (
	recordsPerPage = 5000
	recordsMax     = 1 << 22
)

// Records sends a request and decodes all pages of its result. It is meant for system tables.
func (c *Conn) Records(ctx context.Context, req *proto.Request) (out []Record, err error) {
	next := *req
	next.Params.PageSize = recordsPerPage
	for len(out) <= recordsMax {
		res, err := c.Do(ctx, &next)
		if err != nil {
			return nil, err
		}
		rows, err := res.All()
		if err != nil {
			return nil, err
		}

		for _, cells := range rows {
			r := Record{}
			for i, column := range res.Rows.Columns {
				v, err := types.Decode(column.Type, cells[i])
				if err != nil {
					return nil, fmt.Errorf("column %s: %w", column.Name, err)
				}
				if v != nil {
					r[column.Name] = v
				}
			}
			out = append(out, r)
		}

		next.Params.PagingState = res.Rows.PagingState
		if next.Params.PagingState == nil {
			return out, nil
		}
	}
	return nil, fmt.Errorf("more than %d rows", recordsMax)
}

// QueryRecords is like Records for a statement without values. Its errors name the statement.
func (c *Conn) QueryRecords(ctx context.Context, text string) ([]Record, error) {
	out, err := c.Records(ctx, c.QueryRequest(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", text, err)
	}
	return out, nil
}

// Text returns a column as text.
func (r Record) Text(column string) string {
	if r[column] == nil {
		return ""
	}
	return fmt.Sprint(r[column])
}

// List returns the elements of a list or set.
func (r Record) List(column string) []any {
	list, _ := r[column].([]any)
	return list
}

// Texts returns the elements of a list or set as text.
func (r Record) Texts(column string) (out []string) {
	for _, v := range r.List(column) {
		out = append(out, fmt.Sprint(v))
	}
	return out
}

// TextMap returns the keys and values of a map as text. The result is never nil.
func (r Record) TextMap(column string) map[string]string {
	in, _ := r[column].(map[any]any)
	out := map[string]string{}
	for k, v := range in {
		out[fmt.Sprint(k)] = fmt.Sprint(v)
	}
	return out
}

// Querier runs a statement on one node. *Conn implements it.
type Querier interface {
	QueryRecords(ctx context.Context, text string) ([]Record, error)
}

// Member is a node's row of system.local or of the table of peers.
type Member struct {
	Record
	Address string // host:port of its CQL listener; empty if the row has no address
}

// Members lists the nodes of a cluster. The first is the one that q queries, whose address is contact. Before Cassandra
// 4.0 the peers have no port, and are assumed to use the port of contact.
func Members(ctx context.Context, q Querier, contact string) ([]Member, error) {
	local, err := q.QueryRecords(ctx, "SELECT * FROM system.local")
	if err != nil {
		return nil, fmt.Errorf("read system.local: %w", err)
	}
	if len(local) != 1 {
		return nil, fmt.Errorf("system.local has %d rows", len(local))
	}
	peers, err := q.QueryRecords(ctx, "SELECT * FROM system.peers_v2")
	if err != nil {
		if peers, err = q.QueryRecords(ctx, "SELECT * FROM system.peers"); err != nil {
			return nil, fmt.Errorf("read system.peers: %w", err)
		}
	}
	_, port, _ := net.SplitHostPort(contact)
	out := []Member{{local[0], contact}}
	for _, r := range peers {
		m := Member{Record: r}
		for _, column := range []string{"native_address", "rpc_address", "peer"} {
			if a, ok := r[column].(netip.Addr); ok && !a.Unmap().IsUnspecified() {
				m.Address = net.JoinHostPort(a.Unmap().String(), cmp.Or(r.Text("native_port"), port, "9042"))
				break
			}
		}
		out = append(out, m)
	}
	return out, nil
}
