package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"helenus/internal/escape"
	"helenus/internal/yaml"
)

// Print writes v in the format chosen by --output. For the text format it calls text instead of encoding v.
func (c *Context) Print(v any, text func(w io.Writer)) error {
	if c.Output == "json" || c.Output == "yaml" {
		return Encode(c.Out, c.Output, v)
	}
	text(c.Out)
	return nil
}

// PrintResult calls fetch and prints its result with Context.Print.
func PrintResult[T any](
	ctx context.Context, c *Context, fetch func(context.Context) (T, error), text func(io.Writer, T),
) error {
	result, err := fetch(ctx)
	if err != nil {
		return err
	}
	return c.Print(result, func(w io.Writer) { text(w, result) })
}

// Encode writes v to w as indented JSON if format is "json", and otherwise as YAML.
func Encode(w io.Writer, format string, v any) error {
	var text []byte
	var err error
	if format != "json" {
		text, err = yaml.Marshal(v)
	}
	// Escaping keeps the value of a JSON string, but not of an unquoted YAML string. JSON is also valid YAML.
	if format == "json" || escape.Needed(text) || bytes.ContainsRune(text, '\r') {
		text, err = json.MarshalIndent(v, "", "  ")
		text = append(text, '\n')
	}
	if err != nil {
		return fmt.Errorf("encode output as %s: %w", format, err)
	}
	_, err = w.Write(text)
	return err
}

// Columns formats a table exactly as nodetool does: every cell is left-aligned and padded to the width of its column,
// including the last column and cells missing from short rows. The zero value is an empty table.
type Columns struct {
	rows [][]string
}

// Add appends a row.
func (c *Columns) Add(cells ...string) { c.rows = append(c.rows, escapeCells(cells)) }

// Extend appends cells to the last row, which must exist.
func (c *Columns) Extend(cells ...string) {
	c.rows[len(c.rows)-1] = append(c.rows[len(c.rows)-1], escapeCells(cells)...)
}

// Write prints the table with delimiter between the cells. Its columns are made wide enough to line up with the columns
// of the tables in alignWith.
func (c *Columns) Write(w io.Writer, delimiter string, alignWith ...*Columns) {
	var widths []int
	for _, table := range append([]*Columns{c}, alignWith...) {
		for _, row := range table.rows {
			for i, cell := range row {
				if i == len(widths) {
					widths = append(widths, 0)
				}
				widths[i] = max(widths[i], len(cell))
			}
		}
	}
	for _, row := range c.rows {
		cells := make([]string, len(widths))
		for i, width := range widths {
			cell := ""
			if i < len(row) {
				cell = row[i]
			}
			cells[i] = fmt.Sprintf("%-*s", width, cell)
		}
		fmt.Fprintln(w, strings.Join(cells, delimiter))
	}
}
