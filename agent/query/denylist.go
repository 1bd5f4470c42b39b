package query

import (
	"bytes"

	"helenus/agent/query/guardrail"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// The partition denylist is part of the cluster's metadata, so every coordinator has it at once and without a read.
// system_distributed.partition_denylist shows it, and this file turns the writes to that table into changes of it.

// SetDenylist replaces the settings of the partition denylist, which is disabled at first.
func (e *Engine) SetDenylist(s guardrail.Denylist) { e.denylist.Store(&s) }

// Denied returns the number of requests that the partition denylist has rejected.
func (e *Engine) Denied() uint64 { return e.denied.Load() }

func isDenylist(t *schema.Table) bool {
	return t.Keyspace == "system_distributed" && t.Name == "partition_denylist"
}

var errDenylistStatement = helenus.Invalid("system_distributed.partition_denylist is stored in the cluster's " +
	"metadata. Change it with INSERT, or with DELETE of whole rows or of one ks_name and table_name, without a " +
	"batch, IF, TTL or TIMESTAMP")

// editDenylist runs an INSERT into the denylist or a DELETE from it.
func (p *modifyPlan) editDenylist(x *execution) {
	change, err := p.denylistChange(x)
	if err == nil {
		err = x.checkDenylistSize(change)
	}
	if err != nil {
		x.fail(err)
		return
	}
	if len(change.Add) > 0 && !x.engine.denylist.Load().Enabled {
		x.warn("The partition denylist has no effect on this node; run ctl config set --persist " +
			"partition_denylist_enabled true")
	}
	x.runInBackground(func() {
		if _, err := x.commit(change); err != nil {
			x.fail(err)
			return
		}
		noOperation{}.execute(x)
	})
}

func (p *modifyPlan) denylistChange(x *execution) (c meta.EditDenylist, err error) {
	namesRows := p.where.prefix == len(p.where.clustering)
	deletesRange := p.where.restrictsRows() && !namesRows
	if deletesRange || p.conditional() || p.ttl != nil || p.timestamp != nil || p.verb == verbUpdate {
		return c, errDenylistStatement
	}

	partitions, err := p.where.keys(x)
	if err != nil {
		return c, err
	}
	if len(partitions) != 1 {
		return c, errDenylistStatement
	}

	names := types.SplitKey(nil, partitions[0].Bytes, len(p.table.PartitionKey))
	c = meta.EditDenylist{
		Keyspace: string(names[0]),
		Table:    string(names[1]),
		Clear:    p.verb == verbDelete && !namesRows,
	}
	if c.Clear {
		return c, nil
	}

	rows, err := p.where.combinations(x, p.where.prefix)
	keys := &c.Add
	if p.verb == verbDelete {
		keys = &c.Remove
	}
	for _, r := range rows {
		*keys = append(*keys, bytes.Clone(r[0]))
	}
	return c, err
}

// checkDenylistSize refuses a key beyond the limits. Cassandra stores such a key, and then ignores it.
func (ex *execution) checkDenylistSize(c meta.EditDenylist) error {
	s := ex.engine.denylist.Load()
	all := ex.state.Denylist
	for _, key := range c.Add {
		switch {
		case all.Contains(meta.DeniedPartition{Keyspace: c.Keyspace, Table: c.Table, Key: key}):
		case len(all) >= s.KeysMax:
			return helenus.Invalid("The partition denylist has %d keys; delete some, or raise denylist_max_keys_total",
				len(all))
		case len(all.Of(c.Keyspace, c.Table)) >= s.KeysPerTableMax:
			return helenus.Invalid("The partition denylist has %d keys of this table; delete some, or raise "+
				"denylist_max_keys_per_table", len(all.Of(c.Keyspace, c.Table)))
		}
	}
	return nil
}
