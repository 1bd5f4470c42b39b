package rowtest

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
)

// Parse parses the text form of partitions of t. It returns them in key order and merges repeated keys.
func Parse(t *schema.Table, p token.Partitioner, text string) ([]*row.Buffered, error) {
	var b row.Builder
	b.Reset()
	if err := ParseInto(&b, t, text); err != nil || b.Len() == 0 {
		return nil, err
	}
	var all []*row.Buffered
	m := row.ReadMutation(b.Finish(nil))
	for u := new(row.Update); ; {
		update, ok := m.Next()
		if !ok {
			break
		}
		if err := u.Reset(update, t, p); err != nil {
			return nil, err
		}
		k, err := row.Buffer(u)
		if err != nil {
			return nil, err
		}
		all = append(all, k)
	}
	slices.SortFunc(
		all,
		func(a, b *row.Buffered) int { return row.CompareKeys(a.PartitionKey, b.PartitionKey, p.CompareTie) },
	)
	return all, m.Err()
}

// ParseInto parses the text form and adds its writes to b.
func ParseInto(b *row.Builder, t *schema.Table, text string) error {
	p := textParser{builder: b, table: t, open: row.Live()}
	for n, line := range strings.Split(text, "\n") {
		p.words = splitOutside(line, ' ')
		if len(p.words) == 0 || strings.HasPrefix(p.words[0], "#") {
			continue
		}
		if err := p.line(); err != nil {
			return fmt.Errorf("row: parse line %d %q: %w", n+1, line, err)
		}
	}
	return nil
}

type textParser struct {
	builder *row.Builder
	table   *schema.Table
	words   []string

	begun  bool
	static bool // the current row is the static row
	// The range tombstone opened by the last mark line.
	open      row.Deletion
	start     [][]byte
	inclusive bool
}

// splitOutside splits s at separators outside quotes and brackets, and omits empty parts.
func splitOutside(s string, separator byte) []string {
	var parts []string
	quoted := false
	depth := 0
	from := 0
	for i := 0; i <= len(s); i++ {
		atTopLevel := !quoted && depth == 0
		switch {
		case i == len(s) || (s[i] == separator && atTopLevel):
			if i > from {
				parts = append(parts, s[from:i])
			}
			from = i + 1
		case quoted && s[i] == '\\':
			i++
		case s[i] == '"':
			quoted = !quoted
		case !quoted && s[i] == '[':
			depth++
		case !quoted && s[i] == ']':
			depth--
		}
	}
	return parts
}

func (p *textParser) line() error {
	kind := strings.TrimSpace(p.words[0])
	p.words = p.words[1:]
	if kind != "partition" && !p.begun {
		return errors.New("expected a partition line first")
	}
	switch kind {
	case "partition":
		return p.partition()
	case "static":
		p.builder.BeginStatic()
		p.static = true
		return p.cells()
	case "row":
		return p.row()
	case "mark":
		return p.mark()
	case "range":
		return p.rangeDeletion()
	}
	return fmt.Errorf("unknown line type %s", kind)
}

func (p *textParser) partition() error {
	if len(p.words) == 0 {
		return errors.New("missing partition key")
	}

	var columns []*types.Type
	for _, c := range p.table.PartitionKey {
		columns = append(columns, c.Type)
	}
	values, err := ParseValues(columns, p.words[0])
	if err != nil {
		return err
	}
	if len(values) != len(columns) {
		return errors.New("incomplete partition key")
	}

	key := values[0]
	if len(values) > 1 {
		key = nil
		for _, v := range values {
			key = binary.BigEndian.AppendUint16(key, uint16(len(v)))
			key = append(key, v...)
			key = append(key, 0) // end of component
		}
	}

	p.builder.Begin(p.table, key)
	p.begun = true
	for _, w := range p.words[1:] {
		d, err := parseDeletion(strings.TrimPrefix(w, "del="))
		if err != nil {
			return err
		}
		p.builder.DeletePartition(d)
	}
	return nil
}

// ParseValues parses the components of a key, which are separated by commas and have the types ts.
func ParseValues(ts []*types.Type, s string) ([][]byte, error) {
	var values [][]byte
	for i, w := range splitOutside(s, ',') {
		if i == len(ts) {
			return nil, errors.New("too many components")
		}
		v, err := ParseValue(ts[i], w)
		if err != nil {
			return nil, err
		}
		values = append(values, v)
	}
	return values, nil
}

func (p *textParser) row() error {
	var clustering [][]byte
	if len(p.table.Clustering) > 0 {
		if len(p.words) == 0 {
			return errors.New("missing clustering key")
		}
		var err error
		if clustering, err = ParseValues(p.table.ClusteringTypes(), p.words[0]); err != nil {
			return err
		}
		if len(clustering) != len(p.table.Clustering) {
			return errors.New("incomplete clustering key")
		}
		p.words = p.words[1:]
	}
	p.builder.BeginRow(clustering...)
	p.static = false
	return p.cells()
}

// cells parses the contents of a row. It ends the row even on error.
func (p *textParser) cells() (err error) {
	for _, w := range p.words {
		name, value, found := strings.Cut(w, "=")
		switch {
		case !found:
			err = errors.Join(err, fmt.Errorf("invalid cell %q", w))
		case name == "live":
			at, ttl, expiring := strings.Cut(value, "!")
			l := row.Liveness{LocalTime: row.NoDeletionTime}
			var parseErr error
			l.Timestamp, parseErr = strconv.ParseInt(at, 10, 64)
			if parseErr == nil && expiring {
				l.TTL, l.LocalTime, parseErr = parseTTL(ttl)
			}
			err = errors.Join(err, parseErr)
			p.builder.Liveness(l)
		case name == "del":
			d, parseErr := parseDeletion(value)
			err = errors.Join(err, parseErr)
			p.builder.DeleteRow(d)
		default:
			err = errors.Join(err, p.cell(name, value))
		}
	}
	p.builder.EndRow()
	return err
}

func (p *textParser) cell(name, text string) error {
	name, path, complex := strings.Cut(strings.TrimSuffix(name, "]"), "[")
	col := p.table.Column(name)
	if col == nil || col.IsComplex() != complex || (col.Kind == schema.Static) != p.static {
		return fmt.Errorf("unknown column %s, or wrong kind of cell for it", name)
	}

	at := strings.LastIndexByte(text, '@')
	if at < 0 {
		return fmt.Errorf("column %s: missing timestamp", name)
	}
	value, when := text[:at], text[at+1:]

	c := row.Cell{LocalTime: row.NoDeletionTime}
	var err error
	if value, found := strings.CutPrefix(value, "#"); found {
		c.Flags |= row.CounterCell
		text = value
	} else {
		text = value
	}

	if text == "~" {
		d, err := parseDeletion(when)
		if err != nil {
			return err
		}
		if complex && path == "" {
			p.builder.DeleteComplex(col, d)
			return nil
		}
		c.Flags |= row.Tombstone
		c.Timestamp, c.LocalTime = d.Timestamp, d.LocalTime
	} else {
		ts, ttl, expiring := strings.Cut(when, "!")
		c.Timestamp, err = strconv.ParseInt(ts, 10, 64)
		if err != nil {
			return err
		}
		if expiring {
			c.Flags |= row.Expiring
			c.TTL, c.LocalTime, err = parseTTL(ttl)
			if err != nil {
				return err
			}
		}
	}

	if complex {
		c.Path, err = ParseValue(row.PathType(col), path)
		if err != nil {
			return err
		}
	}
	if c.Flags&row.Tombstone == 0 {
		c.Value, err = ParseValue(row.ValueType(col, c.Path), text)
		if err != nil {
			return err
		}
	}

	p.builder.Cell(col, c)
	return nil
}

func (p *textParser) mark() error {
	if len(p.words) != 3 || (p.words[0][0] != '<' && p.words[0][0] != '>') {
		return errors.New("mark needs a bound and two deletions")
	}
	prefix, err := ParseValues(p.table.ClusteringTypes(), p.words[0][1:])
	if err != nil {
		return err
	}
	after := p.words[0][0] == '>'
	if !p.open.IsLive() {
		p.builder.DeleteRange(p.start, p.inclusive, prefix, after, p.open)
	}
	p.open = row.Live()
	p.start = prefix
	p.inclusive = !after
	if p.words[2] != "-" {
		p.open, err = parseDeletion(p.words[2])
	}
	return err
}

func (p *textParser) rangeDeletion() error {
	if len(p.words) != 3 {
		return errors.New("range needs two bounds and a deletion")
	}
	d, err := parseDeletion(strings.TrimPrefix(p.words[2], "del="))
	if err != nil {
		return err
	}
	var ends [2][][]byte
	var inclusive [2]bool
	for i, sign := range []string{">", "<"} {
		w := p.words[i]
		if w == "*" {
			inclusive[i] = true
			continue
		}
		rest, found := strings.CutPrefix(w, sign)
		if !found {
			return fmt.Errorf("invalid bound %q", w)
		}
		rest, inclusive[i] = strings.CutPrefix(rest, "=")
		ends[i], err = ParseValues(p.table.ClusteringTypes(), rest)
		if err != nil {
			return err
		}
	}
	p.builder.DeleteRange(ends[0], inclusive[0], ends[1], inclusive[1], d)
	return nil
}

func parsePair(s string) (a, b int64, err error) {
	x, y, found := strings.Cut(s, "/")
	if !found {
		return 0, 0, fmt.Errorf("expected two numbers separated by a slash, got %q", s)
	}
	a, errA := strconv.ParseInt(x, 10, 64)
	b, errB := strconv.ParseInt(y, 10, 64)
	return a, b, errors.Join(errA, errB)
}

func parseDeletion(s string) (d row.Deletion, err error) {
	d.Timestamp, d.LocalTime, err = parsePair(s)
	return d, err
}

func parseTTL(s string) (ttl int32, expiry int64, err error) {
	v, expiry, err := parsePair(s)
	return int32(v), expiry, err
}

// ParseValue parses the text form of one value of type t.
func ParseValue(t *types.Type, s string) ([]byte, error) {
	switch {
	case s == "null":
		return nil, nil
	case s == noValueText:
		return []byte{}, nil
	case strings.HasPrefix(s, "0x"):
		return hex.DecodeString(s[2:])
	case strings.HasPrefix(s, `"`):
		v, err := strconv.Unquote(s)
		return []byte(v), err
	}

	if size := intSize(t); size > 0 {
		n, err := strconv.ParseInt(s, 10, 8*size)
		return binary.BigEndian.AppendUint64(nil, uint64(n))[8-size:], err
	}
	switch t.Kind {
	case types.Text, types.ASCII:
		return []byte(s), nil
	case types.Boolean:
		v, err := strconv.ParseBool(s)
		if v {
			return []byte{1}, err
		}
		return []byte{0}, err
	case types.UUID, types.TimeUUID:
		return hex.DecodeString(strings.ReplaceAll(s, "-", ""))
	}
	return nil, fmt.Errorf("%q is not a valid %v", s, t.Kind)
}
