package sstabletool

import (
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// debugFormat writes the text of sstabledump -d: a line for each row, range tombstone marker and partition deletion.
type debugFormat struct {
	*output
	key string
}

func (d *debugFormat) printf(format string, args ...any) { d.b = fmt.Appendf(d.b, format, args...) }

func (d *debugFormat) beginPartition(p partition, position int64) {
	d.key = d.def.FormatKey(p.Key().Bytes)
	if !p.Deletion().IsLive() {
		d.printf("[%s]@%d %s", d.key, position, deletionText(p.Deletion()))
		d.endLine()
	}
}

func (d *debugFormat) endLine() {
	d.escapeLine()
	d.text("\n")
	d.lineStart = len(d.b)
}

func (d *debugFormat) endPartition() {}

func deletionText(d row.Deletion) string {
	return fmt.Sprintf("deletedAt=%d, localDeletion=%d", d.Timestamp, d.LocalTime)
}

func (d *debugFormat) row(r *row.Row, position int64) {
	d.printf("[%s]@%d Row[info=[ts=%d", d.key, position, r.Liveness.Timestamp)
	if r.Liveness.TTL > 0 {
		d.printf(" ttl=%d, let=%d", r.Liveness.TTL, r.Liveness.LocalTime)
	}
	d.text("]")
	if !r.Deletion.IsLive() {
		d.text(" del=" + deletionText(r.Deletion))
	}
	d.text(" ]: ")

	if r.Static {
		d.text("STATIC")
	} else {
		d.prefix(r.Clustering, len(d.def.Clustering), func(t *types.Type, b, v []byte) []byte {
			return append(b, t.FormatLiteral(v)...)
		})
	}
	d.text(" | ")

	var last *schema.Column
	begin := func(c *schema.Column) {
		if last != nil && last != c {
			d.text(", ")
		}
		last = c
	}
	d.eachCell(r, func(c *schema.Column, deletion row.Deletion) {
		begin(c)
		d.printf("del(%s)=%s", c.Name, deletionText(deletion))
	}, func(c *schema.Column, cell *row.Cell) {
		begin(c)
		if c.IsComplex() {
			d.text(", ")
		}
		d.cell(c, cell)
	})
	d.endLine()
}

func (d *debugFormat) prefix(c row.Clustering, size int, appendValue func(t *types.Type, b, v []byte) []byte) {
	for i, v := range d.clustering(c, size) {
		if i > 0 {
			d.text(", ")
		}
		d.b = appendValue(d.def.Clustering[i].Type, d.b, v)
	}
}

func (d *debugFormat) cell(c *schema.Column, cell *row.Cell) {
	d.text("[" + c.Name)
	pathType, path, valueType := cellTypes(c.Type, cell.Path)
	if pathType != nil {
		d.b = append(pathType.AppendPlain(append(d.b, '['), path), ']')
	}
	d.text("=")
	switch {
	case cell.Flags&row.Tombstone != 0:
		d.printf("<tombstone> ts=%d ldt=%d]", cell.Timestamp, cell.LocalTime)
		return
	case valueType.Kind == types.Counter:
		d.printf("%d", row.CounterSum(cell.Value))
	default:
		d.b = valueType.AppendPlain(d.b, cell.Value)
	}
	d.printf(" ts=%d", cell.Timestamp)
	if cell.Flags&row.Expiring != 0 {
		d.printf(" ttl=%d ldt=%d", cell.TTL, cell.LocalTime)
	}
	d.text("]")
}

func (d *debugFormat) marker(m *row.Marker, position int64) {
	end, start := "EXCL_END_", "INCL_START_"
	if m.AfterPrefix {
		end, start = "INCL_END_", "EXCL_START_"
	}
	times := func(d row.Deletion) string { return fmt.Sprintf("%d/%d", d.Timestamp, d.LocalTime) }
	kind, deletions := end+start+"BOUNDARY", times(m.Before)+"-"+times(m.After)
	if m.Before.IsLive() {
		kind, deletions = start+"BOUND", times(m.After)
	} else if m.After.IsLive() {
		kind, deletions = end+"BOUND", times(m.Before)
	}
	d.printf("[%s]@%d Marker %s(", d.key, position, kind)
	d.prefix(m.Bound, m.Size, (*types.Type).AppendPlain)
	d.printf(")@%s", deletions)
	d.endLine()
}
