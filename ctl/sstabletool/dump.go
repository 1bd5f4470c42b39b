package sstabletool

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
	"helenus/store/sstable"
)

// dumpOptions are the flags of dump.
type dumpOptions struct {
	selection
	keysOnly, debug, rawTimes, lines bool
}

func (tl *tool) dumpCmd() *cobra.Command {
	var o dumpOptions
	cmd := &cobra.Command{
		Long: `The output includes timestamps, TTLs and tombstones. If the SSTable is corrupt, it ends where the
corruption begins, and the error gives the offset.`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			found, err := tl.find(paths)
			if err != nil {
				return err
			}
			if len(found) > 1 {
				return cli.Usagef("dump takes one SSTable, but found %d", len(found))
			}
			if tl.Output == "yaml" && cmd.Flags().Changed("output") {
				return cli.Usagef("dump cannot print YAML")
			}

			err = tl.with(found[0], func(t *sstable.Table) error {
				if !o.keysOnly && !o.debug && slices.Contains(t.Schema().Flags(), "counter") {
					fmt.Fprintln(tl.Err, "ctl: warning: as in sstabledump, the JSON does not show the totals of "+
						"counters; use -d to see them")
				}
				return o.dump(cmd.Context(), t, tl.Out)
			})
			if err != nil {
				return cli.Errorf("cannot dump %s", cli.SingleLine(fmt.Sprint(dataPath(found[0]), ": ", err)))
			}
			return nil
		},
	}

	o.addFlags(cmd)
	f := cmd.Flags()
	f.BoolVarP(&o.keysOnly, "keys-only", "e", false, "Print only the partition keys")
	f.BoolVarP(&o.debug, "debug", "d", false, "Print one line of text per row instead of JSON")
	f.BoolVarP(&o.rawTimes, "raw-timestamps", "t", false, "Print times as numbers instead of ISO 8601")
	f.BoolVarP(&o.lines, "json-lines", "l", false, "Print one JSON document per partition and line")
	return cmd
}

// format is an output format of dump. Its methods append to an output.
type format interface {
	beginPartition(p partition, position int64)
	// row prints a row that starts at position. A static row has the position of the first ordinary row.
	row(r *row.Row, position int64)
	marker(m *row.Marker, position int64)
	endPartition()
}

func (o *dumpOptions) dump(ctx context.Context, t *sstable.Table, w io.Writer) error {
	out := &output{ctx: ctx, w: w, def: t.Schema(), rowPerLine: o.debug && !o.keysOnly}
	j := newJSON(out, o, time.Now().Unix())
	var err error
	switch {
	case o.keysOnly:
		err = j.document(func() error {
			return o.each(ctx, t, func(p partition) error {
				j.listKey(p.Key().Bytes)
				return out.flushIfFull()
			})
		})
	case o.debug:
		err = o.each(ctx, t, func(p partition) error { return out.partition(&debugFormat{output: out}, p) })
	default:
		err = j.document(func() error {
			return o.each(ctx, t, func(p partition) error { return out.partition(j, p) })
		})
	}
	return cmp.Or(err, out.flush())
}

// output buffers the text of a dump. It never holds much more than one cell.
type output struct {
	ctx    context.Context
	w      io.Writer
	def    *schema.Table
	b      []byte
	values [][]byte // the result of clustering
	err    error    // from the cells of a large row; nothing is written after it

	rowPerLine bool // line breaks in values are escaped, since they could forge rows
	lineStart  int  // in b
}

const outputBytes = 64 << 10

func (o *output) flushIfFull() error {
	if len(o.b) < outputBytes {
		return o.err
	}
	return o.flush()
}

func (o *output) escapeLine() {
	if line := o.b[o.lineStart:]; o.rowPerLine && bytes.IndexByte(line, '\n') >= 0 {
		o.b = append(o.b[:o.lineStart], cli.SingleLine(string(line))...)
	}
}

func (o *output) flush() error {
	if o.err != nil {
		return o.err
	}
	o.escapeLine()
	_, err := o.w.Write(o.b)
	o.b, o.lineStart = o.b[:0], 0
	return cmp.Or(err, o.ctx.Err())
}

func (o *output) text(s string) { o.b = append(o.b, s...) }

func (o *output) partition(f format, p partition) error {
	_, position := p.Offsets()
	f.beginPartition(p, position)
	if static := p.StaticRow(); static != nil {
		f.row(static, position)
	}
	for {
		if err := o.flushIfFull(); err != nil {
			return err
		}
		_, position = p.Offsets()
		switch u, err := p.Next(); {
		case err != nil:
			return err
		case u == nil:
			f.endPartition()
			return nil
		case u.Row != nil:
			f.row(u.Row, position)
		default:
			f.marker(u.Marker, position)
		}
	}
}

// clustering returns the values of a clustering or bound. They are valid until the next call.
func (o *output) clustering(c row.Clustering, size int) [][]byte {
	o.values, _ = row.ReadValues(o.def.ClusteringTypes(), size, c.Values).All(o.values[:0]) // the reader checked them
	return o.values
}

// eachCell visits the cells of a row in order, and the deletion of a complex column before its cells.
func (o *output) eachCell(
	r *row.Row, deletion func(*schema.Column, row.Deletion), cell func(*schema.Column, *row.Cell),
) {
	columns := o.def.Regulars
	if r.Static {
		columns = o.def.Statics
	}
	deletions := r.Complex
	deleteUpTo := func(column int) {
		for ; len(deletions) > 0 && int(deletions[0].Column) <= column; deletions = deletions[1:] {
			deletion(columns[deletions[0].Column], deletions[0].Deletion)
		}
	}
	err := r.EachPiece(func(cells []row.Cell) error {
		for i := range cells {
			deleteUpTo(int(cells[i].Column))
			cell(columns[cells[i].Column], &cells[i])
		}
		return o.flushIfFull()
	})
	if err != nil {
		o.err = cmp.Or(err, o.flush())
	}
	deleteUpTo(len(columns))
}

// cellTypes returns the types of a cell's path and value. The path of a user type's field is replaced by the field's
// name, so that it can be printed like any other.
func cellTypes(t *types.Type, path []byte) (pathType *types.Type, shownPath []byte, valueType *types.Type) {
	switch {
	case !t.IsMultiCell():
		return nil, nil, t
	case t.Kind == types.List:
		return types.Native(types.TimeUUID), path, t.Elems[0]
	case t.Kind == types.Set:
		return t.Elems[0], path, types.Native(types.Empty)
	case t.Kind == types.Map:
		return t.Elems[0], path, t.Elems[1]
	case len(path) == 2 && int(binary.BigEndian.Uint16(path)) < len(t.Elems):
		field := binary.BigEndian.Uint16(path)
		return types.Native(types.Text), []byte(t.FieldNames[field]), t.Elems[field]
	}
	return types.Native(types.Blob), path, types.Native(types.Blob)
}
