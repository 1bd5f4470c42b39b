package query

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"helenus/agent/query/guardrail"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/store/row"
)

// cellBytes is the overhead that Cassandra counts per collection element for its timestamp, TTL and deletion time.
const cellBytes = 20

// diskWarningSeconds is the minimum interval between disk usage warnings, because drivers log each one.
const diskWarningSeconds = 30 * 60

// guardDisks rejects a write if any of its replicas, even one that is down or joining, exceeds its disk usage failure
// threshold. Each replica has its own thresholds.
func (ex *execution) guardDisks(m *modifyRun) error {
	o := &ex.engine.opts
	if o.Auth == nil || o.FullDisks == nil {
		return nil
	}
	disks := o.FullDisks()
	if len(disks) == 0 || ex.rights().Superuser() {
		return nil
	}

	stuffed := false
	for i := range m.builder.Len() {
		t, key := m.builder.Partition(i)
		placement := ex.state.Placement(t.Keyspace)
		tok := o.Partitioner.Token(key)
		if placement == nil {
			continue
		}
		for _, n := range slices.Concat(placement.Replicas(tok), placement.SecondWriteSet(tok)) {
			full, listed := disks[n.HostID]
			if full {
				return helenus.Invalid("Guardrail replica_disk_usage violated: Write request failed because disk " +
					"usage exceeds failure threshold")
			}
			stuffed = stuffed || listed
		}
	}

	now := ex.started.Unix()
	last := ex.engine.diskWarned.Load()
	if stuffed && now-last >= diskWarningSeconds && ex.engine.diskWarned.CompareAndSwap(last, now) {
		ex.warn("Guardrail replica_disk_usage violated: Replica disk usage exceeds warning threshold")
	}
	return nil
}

// guardWrite checks the sizes of the values and collections in a write.
func (ex *execution) guardWrite(m *modifyRun) error {
	if p := ex.engine.protection.Load(); p == nil || !p.LimitsWrites() {
		return nil
	}
	p := ex.protection()
	updates, err := row.Updates(m.buf)
	if err != nil || !p.LimitsWrites() {
		return err
	}

	var u row.Update
	for i, b := range updates {
		t, key := m.builder.Partition(i)
		if err := u.Reset(b, t, ex.engine.opts.Partitioner); err != nil {
			return err
		}

		if len(t.Indexes) > 0 {
			for j, v := range types.SplitKey(nil, key, len(t.PartitionKey)) {
				if err := ex.guardTerms(&p, t, t.PartitionKey[j], &row.Cell{Value: v}); err != nil {
					return err
				}
			}
		}

		if err := ex.guardRow(&p, t, u.StaticRow()); err != nil {
			return err
		}
		for {
			next, err := u.Next()
			if err != nil {
				return err
			}
			if next == nil {
				break
			}
			if err := ex.guardRow(&p, t, next.Row); err != nil {
				return err
			}
		}
	}
	return nil
}

func (ex *execution) guardRow(p *guardrail.Settings, t *schema.Table, r *row.Row) error {
	if r == nil {
		return nil
	}

	columns := t.Regulars
	if r.Static {
		columns = t.Statics
	} else if len(t.Indexes) > 0 {
		values := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), r.Clustering.Values)
		for _, col := range t.Clustering {
			v, _ := values.Next()
			if err := ex.guardTerms(p, t, col, &row.Cell{Value: v}); err != nil {
				return err
			}
		}
	}

	for from := 0; from < len(r.Cells); {
		col := columns[r.Cells[from].Column]
		name := col.Name
		to := from
		items := 0
		size := 0
		for ; to < len(r.Cells) && r.Cells[to].Column == r.Cells[from].Column; to++ {
			c := &r.Cells[to]
			if c.Flags&row.Tombstone == 0 {
				items = items + 1
				size = size + cellBytes + len(c.Path) + len(c.Value)
				if err := ex.guardTerms(p, t, col, c); err != nil {
					return err
				}
			}
			if err := ex.guardSize("column_value_size", p.ValueBytes, name, max(len(c.Path), len(c.Value)),
				"Value of column '%s' has size %d, this exceeds the "); err != nil {
				return err
			}
		}

		if !col.IsComplex() && items > 0 && col.Type.IsCollection() {
			items = types.CollectionLen(r.Cells[from].Value)
		}
		if items > 0 && col.Type.IsCollection() {
			if err := ex.guardSize("items_per_collection", p.CollectionItems, name, items,
				"Detected collection %s with %d items, this exceeds the "); err != nil {
				return err
			}
			if err := ex.guardSize("collection_size", p.CollectionBytes, name, size,
				"Detected collection %s of size %d, this exceeds the "); err != nil {
				return err
			}
		}
		from = to
	}
	return nil
}

// entryBytes is the overhead that Cassandra counts when it combines a map key and value into one index term.
const entryBytes = 6

// guardTerms checks the size of the terms that a cell contributes to the storage-attached indexes on its column.
func (ex *execution) guardTerms(p *guardrail.Settings, t *schema.Table, col *schema.Column, c *row.Cell) error {
	for i := range t.Indexes {
		index := &t.Indexes[i]
		if index.Column != col.Name || !index.IsAttached() {
			continue
		}

		name := "sai_string_term_size"
		threshold := p.StringTermBytes
		size := len(c.Value)
		switch {
		case col.Type.Kind == types.Vector:
			name, threshold = "sai_vector_term_size", p.VectorTermBytes
		case !col.IsComplex() && len(col.Type.Elems) > 0:
			name, threshold = "sai_frozen_term_size", p.FrozenTermBytes
			if index.Part != "" && index.Part != "full" {
				size = 0
				it := col.Type.Elements(c.Value)
				for e, ok := it.Next(); ok; e, ok = it.Next() {
					size = max(size, len(e))
				}
			}
		case index.Part == "entries":
			size += len(c.Path) + entryBytes
		case index.Part == "keys" || col.Type.Kind == types.Set:
			size = len(c.Path)
		}

		if err := ex.guardSize(name, threshold, col.Name, size,
			"Value of column '%s' has size %d, this exceeds the "); err != nil {
			return err
		}
	}
	return nil
}

func (ex *execution) guardSize(name string, threshold [2]int, column string, n int, text string) error {
	if !guardrail.IsLimit(threshold) {
		return nil
	}
	return ex.most(name, threshold, column, n, text+"warning threshold of %d.", text+"failure threshold of %d.")
}

// guardTimestamp checks a timestamp from USING TIMESTAMP.
func (ex *execution) guardTimestamp(table string, at int64) error {
	p := ex.engine.protection.Load()
	if p == nil || max(p.MicrosAhead[0], p.MicrosAhead[1], p.MicrosBehind[0], p.MicrosBehind[1]) <= 0 {
		return nil
	}

	limits := ex.protection()
	now := ex.started.UnixMicro()
	for _, g := range []struct {
		name, where, reason string
		threshold           [2]int
		sign                int64
	}{
		{"maximum_timestamp", "after the maximum",
			"Timestamps too far in the future can lead to data that can't be easily overwritten", limits.MicrosAhead,
			1},
		{"minimum_timestamp", "before the minimum",
			"Timestamps too far in the past can cause writes can be unexpectedly lost", limits.MicrosBehind, -1},
	} {
		for i, kind := range []string{"failure", "warning"} {
			away := int64(g.threshold[1-i])
			limit := now + g.sign*away
			isBeyond := int64(cmp.Compare(at, limit)) == g.sign // their difference can overflow
			if away <= 0 || !isBeyond {
				continue
			}

			text := fmt.Sprintf("Guardrail %s violated: The modification to table %s has a timestamp %d %s "+
				"allowable %s threshold %d. %s",
				g.name, table, at, g.where, kind, limit, g.reason)
			if i == 0 {
				return helenus.Invalid("%s", text)
			}
			ex.warn(text)
		}
	}
	return nil
}

// withProperties returns change with its table options replaced by the result of edit.
func withProperties(change meta.Change, edit func([]ddl.Property) []ddl.Property) meta.Change {
	switch c := change.(type) {
	case ddl.CreateTable:
		c.Properties = edit(c.Properties)
		return c
	case ddl.AlterTableOptions:
		c.Properties = edit(c.Properties)
		return c
	case ddl.CreateView:
		c.Properties = edit(c.Properties)
		return c
	case ddl.AlterView:
		c.Properties = edit(c.Properties)
		return c
	case ddl.CopyTable:
		c.Properties = edit(c.Properties)
		return c
	}
	return change
}

// guardProperties applies the table_properties guardrail: it warns about, drops or rejects table options.
func (ex *execution) guardProperties(change meta.Change) (meta.Change, error) {
	if p := ex.engine.protection.Load(); p == nil || p.Properties == (guardrail.Properties{}) {
		return change, nil
	}

	p := ex.protection().Properties
	among := func(list string) (out []string) {
		withProperties(change, func(given []ddl.Property) []ddl.Property {
			for _, property := range given {
				if slices.Contains(strings.Fields(list), property.Name) {
					out = append(out, property.Name)
				}
			}
			return given
		})
		slices.Sort(out)
		return out
	}
	text := func(names []string, what, kind, list string) string {
		return fmt.Sprintf("Guardrail table_properties violated: Provided values [%s] are not %s for Table "+
			"Properties (%s values are: [%s])",
			strings.Join(names, ", "), what, kind, strings.Join(strings.Fields(list), ", "))
	}

	if names := among(p.Refused); names != nil {
		return nil, helenus.Invalid("%s", text(names, "allowed", "disallowed", p.Refused))
	}
	if names := among(p.Ignored); names != nil {
		ex.warn(fmt.Sprintf("Guardrail table_properties violated: Ignoring provided values [%s] as they are not "+
			"supported for Table Properties (ignored values are: [%s])",
			strings.Join(names, ", "), strings.Join(strings.Fields(p.Ignored), ", ")))
		change = withProperties(change, func(given []ddl.Property) []ddl.Property {
			return slices.DeleteFunc(slices.Clone(given),
				func(p ddl.Property) bool { return slices.Contains(names, p.Name) })
		})
	}
	if names := among(p.Warned); names != nil {
		ex.warn(text(names, "recommended", "warned", p.Warned))
	}
	return change, nil
}
