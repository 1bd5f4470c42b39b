package stress

import (
	"errors"
	"fmt"
	"strings"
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

// Writes reports whether operations of this kind write.
func (k Kind) Writes() bool { return k == Insert || k == Update }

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

func (w *Workload) writesOnly() bool { return w.Mix[Select]+w.Mix[Missing]+w.Mix[Slice] == 0 }

// operation is the kind, first row and row count of one operation.
type operation struct {
	kind           Kind
	partition, row uint64
	rows           uint64
}

// at returns the n-th operation.
func (w *Workload) at(n uint64) operation {
	n += w.First
	op := operation{kind: w.kindOf(n), rows: 1}
	t := &w.Table
	op.partition, op.row = w.place(n)
	switch op.kind {
	case Missing:
		op.partition = absent(op.partition)
	case Slice:
		op.rows = w.SliceRows
		op.row = min(op.row, t.Rows-w.SliceRows)
	}
	return op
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

func (w *Workload) kindOf(n uint64) Kind {
	sum := 0
	for _, weight := range w.Mix {
		sum += weight
	}
	pick := int(below(mix(n^mix(w.Table.Seed+1)), uint64(sum)))
	for k, weight := range w.Mix {
		if pick -= weight; pick < 0 {
			return Kind(k)
		}
	}
	return kindCount - 1 // not reached: pick is below the sum
}

// statement returns the CQL to prepare for a kind. newOperation must bind values in the same order.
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
