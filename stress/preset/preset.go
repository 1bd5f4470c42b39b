// Package preset defines the built-in load of ctl stress builtin as a profile, which stress/ops runs and
// verifies like any other.
//
// The preset adds a formula for its rows (Table) and a fixed order of operations (Workload). Both are a stored format:
// one release verifies the rows that another wrote, and finds them through the record Written.
package preset

import (
	"context"
	"fmt"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/stress"
	"helenus/stress/gen"
	"helenus/stress/ops"
	"helenus/stress/profile"
)

// Config describes a run of the built-in load.
type Config struct {
	stress.Config `json:"-"`

	Workload Workload
	// Consistency is numbered as in the protocol, so leaving it unset means ANY.
	Consistency helenus.Consistency
	Unprepared  bool // send statements as text with inline values
	NoVerify    bool // reads check only the row count, not the values
	// Replication is the CQL map for a new keyspace. The default is three replicas, or one per node if there are fewer.
	Replication string
}

const inFlightBytesMax = 1 << 30

// Check validates the configuration and fills in defaults.
func (c *Config) Check() error {
	w := &c.Workload
	if err := w.check(); err != nil {
		return err
	}
	switch err := c.Config.Check(); {
	case err != nil:
		return err
	case !c.Consistency.Valid(), c.Consistency == helenus.Any && w.reads():
		return fmt.Errorf("consistency level %s cannot be used for reads", c.Consistency)
	case c.Consistency.IsSerial() && w.writes():
		return fmt.Errorf("consistency level %s cannot be used for writes", c.Consistency)
	case c.InFlight > inFlightBytesMax/w.Table.rowBytes():
		return fmt.Errorf("%d rows of %d bytes in flight exceed the limit of %d bytes", c.InFlight, w.Table.rowBytes(),
			inFlightBytesMax)
	}
	return nil
}

// Profile returns the load's profile, which has a query for each kind of operation in the mix. It creates the keyspace
// and the tables only if the load writes.
func (c *Config) Profile() *profile.Profile {
	w, t := &c.Workload, &c.Workload.Table
	p := &profile.Profile{File: "the built-in load", Keyspace: t.Keyspace, Table: t.Name}
	for k := range kindCount {
		if w.Mix[k] > 0 {
			p.Queries = append(p.Queries, profile.Query{Name: k.String(), CQL: w.statement(k), SameRow: true})
		}
	}
	if !w.writes() {
		return p
	}
	p.Replicas, p.TableCQL.Text = 3, t.Definition()
	p.ExtraCQL = []profile.Statement{{Text: writtenDefinition(t.Keyspace)}}
	if c.Replication != "" {
		p.KeyspaceCQL.Text = "CREATE KEYSPACE IF NOT EXISTS " + t.Keyspace + " WITH replication = " + c.Replication
	}
	return p
}

// NewLoad returns the operations of the profile. c must have been checked.
func (c *Config) NewLoad(opt ops.Options) (*ops.Load, error) {
	w, t := &c.Workload, &c.Workload.Table
	opt.Script = w
	opt.Level = c.Consistency
	opt.Unprepared = c.Unprepared
	opt.Inline = c.Unprepared
	l := ops.NewLoad(opt, &ops.Seeds{})
	table := &ops.Table{Schema: &profile.Schema{}, NewGenerator: func() (*gen.Table, error) {
		rows := gen.NewNumberedTable(t, int(t.Rows), t.Columns, t.ColumnBytes)
		rows.Revision = w.Revision
		return rows, nil
	}}
	for _, q := range c.Profile().Queries {
		if err := l.Query(q.Name, 1, table, q, !c.NoVerify); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// Setup creates the keyspace and tables, and waits for schema agreement. Setup and Run are for benchmarks, which choose
// their connections themselves; ctl uses stress/campaign.
func Setup(ctx context.Context, cfg Config, replication string) error {
	cfg.Replication, cfg.Workload.Mix[Insert] = replication, 1
	return cfg.withConn(ctx, func(conn *client.Conn) error {
		if err := ops.Define(ctx, conn, cfg.Profile()); err != nil {
			return err
		}
		_, err := stress.AwaitSchemaAgreement(ctx, cfg.Config, conn)
		return err
	})
}

// Run is stress.Run with the built-in load, unless cfg.Load is set.
func Run(ctx context.Context, cfg Config) (_ *stress.Result, err error) {
	if cfg.Load == nil {
		if err = cfg.Check(); err == nil {
			cfg.Load, err = cfg.NewLoad(ops.Options{Routed: cfg.Ring != nil})
		}
	}
	if err != nil {
		return nil, fmt.Errorf("stress: %w", err)
	}
	return stress.Run(ctx, cfg.Config)
}
