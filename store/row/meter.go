package row

import (
	"bytes"
	"cmp"
	"errors"

	"helenus/internal/budget"
	"helenus/internal/elastic"
)

// ErrWouldBlock aborts an inline read, which is a read that runs on the goroutine of a network connection, if it needs
// disk I/O or more work than InlineRows. The caller retries the read on a goroutine that is allowed to block.
var ErrWouldBlock = errors.New("the read would block")

// InlineRows is how many rows a read may decode on the goroutine of a network connection. All other requests of that
// connection wait meanwhile, so the limit is low: this much work takes about a third of a millisecond.
const InlineRows = 1024

// inlineOperandsMax is how many values the predicates of such a read may have; each KiB counts as another. Each row is
// compared with all of them.
const inlineOperandsMax = 64

// IsCostly reports whether even a few rows may take too long for the goroutine of a network connection.
func (c *Command) IsCostly() bool { return c.Costly || c.hasCostlyPredicates() }

func (c *Command) hasCostlyPredicates() bool {
	operands := 0
	for i := range c.Predicates {
		for _, v := range c.Predicates[i].Values {
			operands += Work(len(v))
			if operands > inlineOperandsMax {
				return true
			}
		}
	}
	return false
}

// YieldRows is how many more rows a long read decodes before it gives way to other work; see Command.Task.
const YieldRows = InlineRows / 4

// Work returns the cost, in rows, of decoding a row, marker or partition header of the given encoded size.
func Work(sizeBytes int) int { return 1 + sizeBytes>>10 }

// PieceWork is like Work for a piece of a large row.
func PieceWork(cells, sizeBytes int) int { return Work(sizeBytes) + cells>>4 }

// Canceler lets the owner of a read stop it.
type Canceler interface {
	// Canceled returns nil to continue, or the error with which the read must fail.
	Canceled() error
}

// Meter counts the work of one read. Memtables and SSTables charge it for everything that they
// decode, so rows that are deleted or filtered out later count too. A nil Meter allows any work.
type Meter struct {
	left     int // work that remains until the next call of check
	spent    int
	inline   bool
	long     bool
	command  *Command // nil if Start was not called
	buffered int      // see Buffer
	large    bool
}

// Start resets the meter for a command.
func (m *Meter) Start(c *Command, inline bool) {
	*m = Meter{left: InlineRows, inline: inline, command: c}
}

// Lower replaces InlineRows for a meter that has just been started, unless rows is zero. Only tests configure that.
func (m *Meter) Lower(rows int) { m.left = cmp.Or(rows, m.left) }

// Spend records that the read has decoded some more rows; see Work. An inline read gets ErrWouldBlock once it exceeds
// InlineRows. Any other read may continue, but Spend asks the command's Canceler after every YieldRows and returns its
// error.
func (m *Meter) Spend(rows int) error {
	if m == nil {
		return nil
	}
	m.spent += rows
	m.left -= rows
	if m.left >= 0 {
		return nil
	}
	return m.check(rows)
}

// Foresee returns ErrWouldBlock if Spend will return it for that much work. An inline read thus gives up before it copies
// a large value, which its repetition would copy again.
func (m *Meter) Foresee(rows int) error {
	if m == nil || !m.inline || rows <= m.left {
		return nil
	}
	m.long = true
	return ErrWouldBlock
}

// Buffer is called before the read enlarges a buffer for a large row. Like Spend, it returns the error with which the
// read must fail. A merge holds a piece of each SSTable besides the result, so it is their sum that must not be too
// large.
func (m *Meter) Buffer(moreBytes int) error {
	if m == nil {
		return nil
	}
	if m.inline && Work(moreBytes) > InlineRows {
		m.long = true
		return ErrWouldBlock
	}
	if err := m.canceled(); err != nil {
		return err
	}
	if m.command != nil {
		if err := m.command.CoverRow(0, m.buffered+moreBytes); err != nil {
			return err
		}
	}
	m.buffered += moreBytes
	m.large = m.large || Work(m.buffered) > InlineRows
	return nil
}

// Unbuffer is called when the read drops a buffer, with the sum of what it has passed to Buffer for it.
func (m *Meter) Unbuffer(bytes int) {
	if m != nil {
		m.buffered -= bytes
	}
}

// check is called when the work has passed InlineRows, or YieldRows more, which every row of a megabyte or more
// causes. last is the work of the last row.
func (m *Meter) check(last int) error {
	m.long = true
	if m.inline {
		return ErrWouldBlock
	}
	if m.command != nil && !m.command.Memory.Cover(last<<10) { // before the reader copies the row
		return budget.ErrNoMemory
	}
	m.left = YieldRows
	m.Task().Yield()
	return m.canceled()
}

// Task returns the command's Task, or nil.
func (m *Meter) Task() *elastic.Task {
	if m == nil || m.command == nil {
		return nil
	}
	return m.command.Task
}

func (m *Meter) canceled() error {
	if m.command == nil || m.command.Cancel == nil {
		return nil
	}
	return m.command.Cancel.Canceled()
}

// Spent returns the work of the read so far.
func (m *Meter) Spent() int { return m.spent }

// Long reports whether the read has done more work than InlineRows.
func (m *Meter) Long() bool { return m.long }

// Large reports whether the read has buffered a megabyte or more. Its reusable cells then still point into those
// buffers, and a pool would keep them from being freed.
func (m *Meter) Large() bool { return m != nil && m.large }

// fewRowsMax is the threshold of SelectsFewRows.
const fewRowsMax = 100

// SelectsFewRows reports whether a command reads only a few rows of each partition.
func (c *Command) SelectsFewRows() bool {
	n := len(c.Table.Clustering)
	if c.Nearest != nil {
		return false // Vectors are large, so even a few rows are a lot of work.
	}
	if n == 0 || (c.Limits.Rows > 0 && c.Limits.Rows <= fewRowsMax) {
		return true
	}
	for i := range c.Filter.Slices {
		s := &c.Filter.Slices[i]
		if s.StartSize != n || s.EndSize != n || !bytes.Equal(s.StartValues, s.EndValues) {
			return false
		}
	}
	return len(c.Filter.Slices) <= fewRowsMax
}
