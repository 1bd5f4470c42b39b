package cqlshell

import (
	"context"
	"fmt"
	"io"
	"strings"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

// fetchRows is the page size when the session is not interactive, and for COPY TO.
const fetchRows = 1000

// more is the prompt between pages.
const more = "---MORE---"

// showRows prints a result page by page, followed by the row count if counted is set.
func (s *Shell) showRows(ctx context.Context, r *proto.Request, result *client.Result, counted bool) error {
	fmt.Fprintln(s.out())
	rows := 0
	for first := true; ; first = false {
		page, err := result.All()
		if err != nil {
			return err
		}
		if len(page) > 0 || first { // Skip an empty last page, which a node can return after a full one.
			s.showPage(result.Rows.Columns, page, rows)
		}
		rows += len(page)

		if result.Rows.PagingState == nil {
			break
		}
		if s.opts.Terminal && s.capture == nil {
			if _, err := s.opts.In.Line(more); err != nil {
				return nil //nolint:nilerr // Ctrl-C or Ctrl-D at the prompt just stops paging
			}
		}

		r.Params.PagingState = result.Rows.PagingState
		if result, err = s.send(ctx, r); err != nil {
			return err
		}
	}

	if counted {
		fmt.Fprintf(s.out(), "(%d rows)\n", rows)
	}
	return nil
}

// showPage prints one page. before is the number of rows on earlier pages.
func (s *Shell) showPage(columns []proto.Column, rows [][][]byte, before int) {
	t := table{w: s.out(), color: s.opts.Color && s.capture == nil}
	for _, c := range columns {
		t.names = append(t.names, escaped(c.Name))
	}
	for _, row := range rows {
		cells := make([]cell, len(row))
		for i, v := range row {
			cells[i] = cell{formatValue(columns[i].Type, v), colorOf(columns[i].Type, v)}
		}
		t.rows = append(t.rows, cells)
	}
	if s.expand && len(rows) > 0 {
		t.writeExpanded(before)
		return
	}
	t.write()
}

// cell is a formatted value.
type cell struct {
	text  string
	color color
}

// table is a page of rows.
type table struct {
	w     io.Writer
	color bool
	names []string
	rows  [][]cell
}

// write aligns names to the left and values to the right, as cqlsh does, and
// ends with an empty line.
func (t *table) write() {
	widths := make([]int, len(t.names))
	for i, name := range t.names {
		widths[i] = width(name)
		for _, row := range t.rows {
			widths[i] = max(widths[i], width(row[i].text))
		}
	}
	names, dashes := make([]string, len(widths)), make([]string, len(widths))
	for i, w := range widths {
		names[i], dashes[i] = t.paint(magenta, t.names[i]), strings.Repeat("-", w)
		if i < len(widths)-1 {
			names[i] += pad(w - width(t.names[i]))
		}
	}
	fmt.Fprintf(t.w, " %s\n-%s-\n", strings.Join(names, " | "), strings.Join(dashes, "-+-"))
	line := make([]string, len(widths))
	for _, row := range t.rows {
		for i, c := range row {
			line[i] = pad(widths[i]-width(c.text)) + t.paint(c.color, c.text)
		}
		fmt.Fprintf(t.w, " %s\n", strings.Join(line, " | "))
	}
	fmt.Fprintln(t.w)
}

// writeExpanded prints each row vertically, one column per line.
func (t *table) writeExpanded(before int) {
	names, values := 0, 0
	for _, name := range t.names {
		names, values = max(names, width(name)), max(values, width(name))
	}
	for _, row := range t.rows {
		for _, c := range row {
			values = max(values, width(c.text))
		}
	}
	for i, row := range t.rows {
		fmt.Fprintf(t.w, "@ Row %d\n-%s-+-%s-\n", before+i+1, strings.Repeat("-", names), strings.Repeat("-", values))
		for k, c := range row {
			fmt.Fprintf(t.w, " %s%s | %s\n", t.paint(magenta, t.names[k]), pad(names-width(t.names[k])),
				t.paint(c.color, c.text))
		}
		fmt.Fprintln(t.w)
	}
}

func pad(n int) string { return strings.Repeat(" ", max(0, n)) }

// color is an ANSI color code.
type color int

const (
	plainColor color = 0
	red        color = 31
	green      color = 32
	yellow     color = 33
	magenta    color = 35
)

func colored(c color, text string) string {
	if c == plainColor {
		return text
	}
	return fmt.Sprintf("\x1b[%dm%s\x1b[0m", c, text)
}

func (t *table) paint(c color, text string) string {
	if !t.color {
		return text
	}
	return colored(c, text)
}
