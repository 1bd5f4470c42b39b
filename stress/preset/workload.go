package preset

import (
	"errors"
	"fmt"
	"strings"

	"helenus/stress/ops"
)

// Kind is the type of an operation.
type Kind uint8

// The kinds of operations.
const (
	Insert  Kind = iota
	Update       // writes the same columns as Insert, with an UPDATE statement
	Select       // reads one row by key
	Missing      // reads a key that was never written
	Slice        // reads consecutive rows of one partition
	kindCount
)

var kindNames = [kindCount]string{"insert", "update", "select", "missing", "slice"}

func (k Kind) String() string { return kindNames[k] }

// Order is the order in which operations visit rows.
type Order uint8

// The orders.
const (
	Sequential Order = iota // every row once, then from the start
	Uniform                 // uniformly at random
)

// Workload defines the built-in load. The n-th operation is a pure function of n, so it uses the same rows and bytes in
// every run.
type Workload struct {
	Table Table
	// Mix gives the weight of each kind. At least one must be positive.
	Mix   [kindCount]int
	Order Order
	// First is the number of the first operation, so that a run can continue where another ended.
	First uint64
	// Written, if not zero, describes the operations of an earlier write load. This load then uses only the rows that
	// those operations wrote, instead of the whole table.
	Written Span
	// SliceRows is the number of rows that a Slice reads.
	SliceRows uint64
	// Revision is an input to the generated values: each revision gives every row different contents. Overwriting a
	// table with a higher revision lets reads detect stale data.
	Revision uint64
}

// weightMax bounds the weights of a mix.
const weightMax = 1 << 20

func (w *Workload) check() error {
	if err := w.Table.check(); err != nil {
		return err
	}
	sum := 0
	for k, n := range w.Mix {
		if n < 0 || n > weightMax {
			return fmt.Errorf("weight %d of %s: must be 0 to %d", n, Kind(k), weightMax)
		}
		sum += n
	}
	if sum == 0 {
		return errors.New("at least one operation must have a positive weight")
	}
	if w.Mix[Slice] > 0 && (w.SliceRows < 1 || w.SliceRows > w.Table.Rows) {
		return fmt.Errorf("slices of %d rows: must be 1 to %d, the number of rows per partition", w.SliceRows,
			w.Table.Rows)
	}
	return nil
}

func (w *Workload) reads() bool  { return w.Mix[Select]+w.Mix[Missing]+w.Mix[Slice] > 0 }
func (w *Workload) writes() bool { return w.Mix[Insert]+w.Mix[Update] > 0 }

// Step implements ops.Script.
func (w *Workload) Step(n uint64) ops.Step {
	n += w.First
	kind, index := w.kindOf(n)
	partition, row := w.place(n)
	rows := uint64(1)
	switch kind {
	case Missing:
		partition = absent(partition)
		rows = 0
	case Slice:
		row = min(row, w.Table.Rows-w.SliceRows)
		rows = w.SliceRows
	}
	return ops.Step{Kind: index, Seed: int64(partition), Row: int(row), Rows: int(rows)}
}

// place returns the row of the n-th operation.
func (w *Workload) place(n uint64) (partition, row uint64) {
	t, order := &w.Table, w.Order
	if s := &w.Written; s.Count > 0 { // pick one of the earlier writes and use its row
		if order == Sequential {
			n %= s.Count
		} else {
			n = below(mix(n*golden+t.Seed), s.Count)
		}
		n, order = s.First+n, s.Order
	}
	if order == Sequential {
		return t.sequence(n)
	}
	number := below(mix(n*golden+t.Seed), t.rowCount())
	return number / t.Rows, number % t.Rows
}

// kindOf returns the kind of the n-th operation, and its index among the kinds that have a weight.
func (w *Workload) kindOf(n uint64) (kind Kind, index int) {
	sum := 0
	for _, weight := range w.Mix {
		sum += weight
	}
	pick := int(below(mix(n^mix(w.Table.Seed+1)), uint64(sum)))
	for ; pick >= w.Mix[kind]; kind++ {
		pick -= w.Mix[kind]
		index += min(w.Mix[kind], 1)
	}
	return kind, index
}

// statement returns the CQL to prepare for a kind.
func (w *Workload) statement(k Kind) string {
	t := &w.Table
	name := t.Keyspace + "." + t.Name
	where := " WHERE key = ?"
	if t.Rows > 1 {
		where += " AND row = ?"
	}
	switch k {
	case Insert:
		if t.Rows > 1 {
			return fmt.Sprintf("INSERT INTO %s (key, row, %s) VALUES (?, ?%s)", name, t.columnList(""),
				strings.Repeat(", ?", t.Columns))
		}
		return fmt.Sprintf("INSERT INTO %s (key, %s) VALUES (?%s)", name, t.columnList(""),
			strings.Repeat(", ?", t.Columns))
	case Update:
		return fmt.Sprintf("UPDATE %s SET %s%s", name, t.columnList(" = ?"), where)
	case Slice:
		return fmt.Sprintf("SELECT %s FROM %s WHERE key = ? AND row >= ? LIMIT %d", t.columnList(""), name, w.SliceRows)
	}
	return fmt.Sprintf("SELECT %s FROM %s%s", t.columnList(""), name, where)
}
