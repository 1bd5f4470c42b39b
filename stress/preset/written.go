package preset

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/stress"
)

// Written records which rows a write load has stored. It is saved in the table's keyspace, so that a later read knows
// what to expect.
type Written struct {
	Table    Table  `json:"table"`
	Revision uint64 `json:"revision"`
	Span     Span   `json:"span"`
}

// Span is Count consecutive operations of a load, starting at First.
type Span struct {
	Order Order  `json:"order"`
	First uint64 `json:"first"`
	Count uint64 `json:"count"`
}

// writtenTable is the name of the table in which SaveWritten stores its records. It has one row for each load table in
// the keyspace, with the Written encoded as JSON.
const writtenTable = "stress_written"

func writtenDefinition(keyspace string) string {
	return fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s.%s (name text PRIMARY KEY, written text)", keyspace, writtenTable)
}

// All reports whether every row of the table was written.
func (w *Written) All() bool {
	return w.Span.Order == Sequential && w.Span.Count >= w.Table.rowCount()
}

// LoadWritten returns the record for cfg's table, or nil if there is none.
func LoadWritten(ctx context.Context, cfg Config) (*Written, error) {
	var out *Written
	err := cfg.withConn(ctx, func(c *client.Conn) (err error) {
		out, err = loadWritten(ctx, c, &cfg.Workload.Table)
		return err
	})
	return out, err
}

// SaveWritten records what a write load has stored. If the load continued the previous one, it extends that record.
func SaveWritten(ctx context.Context, cfg Config, r *stress.Result) error {
	w := &cfg.Workload
	now := Written{w.Table, w.Revision, Span{w.Order, w.First, uint64(r.Operations + r.ErrorCount())}}
	// Some writes got no response and may not have been applied. They must be among the last operations, so leave out
	// as many of those as can be in flight.
	if r.Abandoned > 0 {
		now.Span.Count -= min(now.Span.Count, uint64(cfg.Connections*cfg.Depth))
	}
	if now.Span.Count == 0 {
		return nil
	}
	return cfg.withConn(ctx, func(c *client.Conn) error {
		before, err := loadWritten(ctx, c, &w.Table)
		if err != nil {
			return err
		}
		if before != nil && before.Table == now.Table && before.Revision == now.Revision &&
			before.Span.Order == now.Span.Order && before.Span.First+before.Span.Count == now.Span.First {
			now.Span.First, now.Span.Count = before.Span.First, before.Span.Count+now.Span.Count
		}
		text, err := json.Marshal(now)
		if err != nil {
			return err
		}
		_, err = c.Query(ctx, fmt.Sprintf("INSERT INTO %s.%s (name, written) VALUES (?, ?)", w.Table.Keyspace,
			writtenTable), proto.Value{Bytes: []byte(w.Table.Name)}, proto.Value{Bytes: text})
		return err
	})
}

func loadWritten(ctx context.Context, c *client.Conn, t *Table) (*Written, error) {
	res, err := c.Query(ctx, fmt.Sprintf("SELECT written FROM %s.%s WHERE name = ?", t.Keyspace, writtenTable),
		proto.Value{Bytes: []byte(t.Name)})
	var refused *helenus.Error
	if errors.As(err, &refused) && refused.Code == helenus.CodeInvalid {
		return nil, nil // the table or keyspace does not exist
	}
	if err != nil {
		return nil, err
	}
	rows, err := res.All()
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	out := &Written{}
	if err := json.Unmarshal(rows[0][0], out); err != nil {
		return nil, fmt.Errorf("decode the entry in %s.%s for table %s: %w", t.Keyspace, writtenTable, t.Name, err)
	}
	return out, nil
}

// withConn calls use with a temporary connection to the first node.
func (c *Config) withConn(ctx context.Context, use func(*client.Conn) error) error {
	if err := c.Check(); err != nil {
		return fmt.Errorf("stress: %w", err)
	}
	conn, err := stress.Connect(ctx, c.Config, c.Addresses[0])
	if err == nil {
		defer func() { _ = conn.Close() }() // never fails
		err = use(conn)
	}
	if err != nil {
		return fmt.Errorf("stress: %w", err)
	}
	return nil
}
