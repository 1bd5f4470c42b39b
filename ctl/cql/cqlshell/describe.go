package cqlshell

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/escape"
)

// describe runs a server-side DESCRIBE and formats the result as cqlsh does.
func (s *Shell) describe(ctx context.Context, what string) error {
	r := s.request("DESCRIBE " + what)
	r.Flags, r.Params.PageSize = 0, 0
	result, err := s.send(ctx, r)
	if err != nil {
		var e *helenus.Error
		if errors.As(err, &e) && e.Code != helenus.CodeSyntax {
			return errors.New(escape.Line(e.Message)) // cqlsh prints "not found" errors without a code
		}
		return err
	}
	rows, err := result.All()
	if err != nil {
		return err
	}
	out := s.out()
	switch texts := records(result.Rows.Columns, rows); {
	case len(rows) == 0:
	case texts[0]["cluster"] != "":
		describeCluster(out, result.Rows.Columns, rows[0], texts[0])
	case texts[0]["create_statement"] != "":
		for _, row := range texts {
			fmt.Fprintf(out, "\n%s\n", row["create_statement"])
		}
	default:
		s.describeNames(out, texts)
	}
	return nil
}

// records formats rows as maps from column name to text. Null columns are absent.
func records(columns []proto.Column, rows [][][]byte) []map[string]string {
	var out []map[string]string
	for _, row := range rows {
		one := map[string]string{}
		for i, c := range columns {
			switch {
			case row[i] == nil:
			case c.Name == "create_statement": // it must stay valid CQL, which has no escape for a line break
				one[c.Name] = string(row[i])
			case c.Type.Kind == types.Text:
				one[c.Name] = escape.Line(string(row[i]))
			default:
				one[c.Name] = formatValue(c.Type, row[i])
			}
		}
		out = append(out, one)
	}
	return out
}

// describeNames lists keyspaces, or other objects grouped by keyspace.
func (s *Shell) describeNames(out io.Writer, rows []map[string]string) {
	names, keyspace := []string{}, ""
	flush := func() {
		if len(names) == 0 {
			return
		}
		fmt.Fprintln(out)
		if keyspace != "" && s.keyspace == "" {
			fmt.Fprintf(out, "Keyspace %s\n%s\n", keyspace, strings.Repeat("-", len("Keyspace ")+len(keyspace)))
		}
		columnize(out, names)
		names = names[:0]
	}
	for _, row := range rows {
		if row["type"] != "keyspace" && row["keyspace_name"] != keyspace {
			flush()
			keyspace = row["keyspace_name"]
		}
		names = append(names, row["name"])
	}
	flush()
	fmt.Fprintln(out)
}

func describeCluster(out io.Writer, columns []proto.Column, row [][]byte, texts map[string]string) {
	fmt.Fprintf(out, "\nCluster: %s\nPartitioner: %s\nSnitch: %s\n\n", texts["cluster"], texts["partitioner"],
		texts["snitch"])
	at := slices.IndexFunc(columns, func(c proto.Column) bool { return c.Name == "range_ownership" })
	if at < 0 || row[at] == nil || columns[at].Type.Kind != types.Map {
		return
	}
	fmt.Fprintln(out, "Range ownership:")
	t := columns[at].Type
	for it := t.Elements(row[at]); ; {
		token, ok := it.Next()
		owners, also := it.Next()
		if !ok || !also {
			break
		}
		fmt.Fprintf(out, " %39s  %s\n", formatValue(t.Elems[0], token),
			strings.ReplaceAll(formatNested(t.Elems[1], owners), "'", ""))
	}
	fmt.Fprintln(out)
}

// columnizeWidth is the line width for lists of names.
const columnizeWidth = 80

// columnize prints names in columns, top to bottom, in as few lines as possible.
func columnize(out io.Writer, names []string) {
	for lines := 1; ; lines++ {
		var widths []int
		for column := range slices.Chunk(names, lines) {
			widths = append(widths, 0)
			for _, name := range column {
				widths[len(widths)-1] = max(widths[len(widths)-1], width(name))
			}
		}
		total := -2
		for _, w := range widths {
			total += w + 2
		}
		if total > columnizeWidth && lines < len(names) {
			continue
		}
		for line := range lines {
			var cells []string
			for i, w := range widths {
				if at := i*lines + line; at < len(names) {
					cells = append(cells, names[at]+pad(w-width(names[at])))
				}
			}
			fmt.Fprintln(out, strings.Join(cells, "  "))
		}
		return
	}
}
