package cqlshell

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"helenus/internal/cql/types"
)

// fieldFormat converts between values and the fields of a CSV file. Numbers have full precision, and collections,
// tuples and UDTs look like CQL literals. It also reads what cqlsh exports. It is not safe for concurrent use.
type fieldFormat struct {
	null       string      // the text that represents null
	timeFormat *timeFormat // nil for the formats of CQL
	assumedUTC bool        // a timestamp without a zone has been parsed
}

// emptyValue is how a field shows a value of zero bytes, which most types allow and CQL has no literal for.
const emptyValue = "0x"

func isText(t *types.Type) bool { return t.Kind == types.Text || t.Kind == types.ASCII }

// format returns the field from which parse restores v.
func (f *fieldFormat) format(t *types.Type, v []byte) string {
	switch {
	case v == nil:
		return f.null
	case isText(t):
		return string(v)
	case t.Kind == types.Boolean && len(v) > 0:
		return formatNested(t, v)
	}
	return strings.Trim(f.formatElement(t, v), "'")
}

func (f *fieldFormat) formatElement(t *types.Type, v []byte) string {
	switch {
	case v == nil || isText(t) || t.Validate(v) != nil:
		return t.FormatLiteral(v)
	case len(v) == 0:
		return emptyValue
	case len(t.Elems) > 0:
		return formatComposite(t, v, types.QuoteName, f.formatElement)
	case t.Kind != types.Timestamp:
		return t.FormatLiteral(v)
	}

	const yearMax = 9999
	millis, _ := types.ReadBigInt(v)
	switch at := time.UnixMilli(millis).UTC(); {
	case at.Year() < 1 || at.Year() > yearMax: // its literal cannot be parsed, or means another year
		return fmt.Sprint(millis)
	case f.timeFormat != nil:
		return types.Native(types.Text).FormatLiteral([]byte(f.timeFormat.format(at)))
	}
	return t.FormatLiteral(v)
}

// parse returns the value of a field, or nil for null.
func (f *fieldFormat) parse(t *types.Type, field string) ([]byte, error) {
	if !isText(t) && field != f.null {
		field = strings.TrimSpace(field)
	}
	if field == f.null || (field == "" && !isText(t)) {
		return nil, nil
	}
	if len(t.Elems) == 0 {
		return f.parseScalar(t, field)
	}

	p := literalParser{f, field}
	v, err := p.element(t, "", false)
	if err == nil && strings.TrimSpace(p.rest) != "" {
		err = p.expected("the end of the value")
	}
	if err != nil {
		return nil, fmt.Errorf("not a valid %s: %w", t, err)
	}
	return v, nil
}

func (f *fieldFormat) parseScalar(t *types.Type, text string) ([]byte, error) {
	switch {
	case isText(t):
	case text == emptyValue:
		return []byte{}, t.Validate([]byte{})
	case t.Kind == types.Timestamp:
		return f.parseTimestamp(t, text)
	case t.Kind == types.Date && isInteger(text): // CQL would take 20240301 for a number of days
		return nil, fmt.Errorf("%q is not a date; write it as 2024-03-01", text)
	case t.Kind == types.Time && isInteger(text): // and 100000 for nanoseconds
		return nil, fmt.Errorf("%q is not a time; write it as 10:00:00", text)
	case t.Kind == types.TinyInt && !strings.HasPrefix(text, "0x"): // ParseBare would read 1e as hexadecimal
		return t.ParseConstant(types.IntegerConst, text)
	}
	return t.ParseBare(text)
}

func isInteger(text string) bool {
	return strings.Trim(text, "-0123456789") == "" && strings.LastIndexByte(text, '-') <= 0
}

var leadingDate = regexp.MustCompile(`^\d{4}-\d\d-\d\d`)

// hasMissingDay reports whether a valid timestamp of CQL starts with a day that its month does not have.
func hasMissingDay(text string) bool {
	if len(text) < len(time.DateOnly) {
		return false
	}
	date := text[:len(time.DateOnly)]
	if day := date[len("2006-01-"):]; day <= "28" || !leadingDate.MatchString(date) {
		return false
	}
	_, err := time.Parse(time.DateOnly, date)
	return err != nil
}

// secondBehindUTC is a time zone that shifts every timestamp that has no zone of its own.
var secondBehindUTC = time.FixedZone("", -1)

func (f *fieldFormat) parseTimestamp(t *types.Type, text string) ([]byte, error) {
	if f.timeFormat != nil {
		if at, matches, err := f.timeFormat.parse(text); matches {
			f.assumedUTC = f.assumedUTC || (err == nil && !f.timeFormat.hasZone)
			return types.AppendBigInt(nil, at.UnixMilli()), err
		}
	}

	v, err := t.ParseConstant(types.StringConst, text)
	if err != nil {
		return nil, fmt.Errorf("%w; see DATETIMEFORMAT", err)
	}
	// CQL would take February 30 for the last day of that month.
	if hasMissingDay(text) {
		return nil, fmt.Errorf("%q is not a timestamp; the month has no such day", text)
	}

	if !f.assumedUTC {
		// The text has no zone if its meaning follows the default zone.
		shifted, _ := t.ParseConstantIn(secondBehindUTC, types.StringConst, text)
		millis, _ := types.ReadBigInt(v)
		shiftedMillis, _ := types.ReadBigInt(shifted)
		f.assumedUTC = shiftedMillis-millis == time.Second.Milliseconds()
	}
	return v, nil
}

// literalParser reads a collection, tuple, UDT or vector by its type. As in cqlsh, any kind of bracket will do, and a
// scalar needs quotes only if it contains punctuation.
type literalParser struct {
	*fieldFormat
	rest string
}

const openers, closers = "[{(", "]})"

// element reads one value. Without quotes or brackets, it ends before any byte of stop.
func (p *literalParser) element(t *types.Type, stop string, isNullable bool) ([]byte, error) {
	p.skipSpace()
	if len(t.Elems) > 0 && strings.IndexAny(p.rest, openers) == 0 {
		return p.composite(t)
	}

	text, isQuoted, err := p.scalar(t, stop)
	// Inside a UDT, cqlsh writes null as the marker, and inside a tuple as None.
	isNull := strings.EqualFold(text, "null") || text == "" || (isNullable && (text == "None" || text == p.null))
	switch {
	case err != nil:
		return nil, err
	case isNull && !isQuoted && isNullable:
		return nil, nil
	case isNull && !isQuoted:
		return nil, errors.New("an element is null or missing")
	case len(t.Elems) > 0 && text != emptyValue:
		return nil, fmt.Errorf("expected brackets around %.40q", text)
	}
	return p.parseScalar(t, text)
}

// scalar reads a quoted string, or the text up to a byte of stop.
func (p *literalParser) scalar(t *types.Type, stop string) (text string, isQuoted bool, err error) {
	switch {
	case p.accept("'"):
		text, err = p.quoted("'")
		return text, true, err
	case p.accept("$$"):
		text, err = p.quoted("$$")
		return text, true, err
	case strings.HasPrefix(p.rest, `"`):
		return "", false, p.expected("single quotes, not double quotes,")
	}

	end := strings.IndexAny(p.rest, stop)
	if end < 0 {
		end = len(p.rest)
	}
	// cqlsh writes a time without quotes, also as the key of a map.
	if stop == ":" && t.Kind == types.Time {
		end = max(end, strings.Index(p.rest, ": "))
	}
	text = strings.TrimSpace(p.rest[:end])
	p.rest = p.rest[end:]
	return text, false, nil
}

// quoted reads up to the closing quote. A doubled quote of one character stands for itself.
func (p *literalParser) quoted(quote string) (string, error) {
	var text strings.Builder
	for {
		part, rest, ok := strings.Cut(p.rest, quote)
		if !ok {
			return "", errors.New("a quote is not closed")
		}
		text.WriteString(part)
		p.rest = rest
		if len(quote) > 1 || !strings.HasPrefix(rest, quote) {
			return text.String(), nil
		}
		text.WriteString(quote)
		p.rest = rest[len(quote):]
	}
}

func (p *literalParser) composite(t *types.Type) ([]byte, error) {
	// As in CQL, a tuple gives the fields of a UDT in their order. The two have the same encoding.
	if t.Kind == types.UDT && p.rest[0] == '(' {
		t = &types.Type{Kind: types.Tuple, Elems: t.Elems}
	}
	closer := string(closers[strings.IndexByte(openers, p.rest[0])])
	p.rest = p.rest[1:]

	var values [][]byte
	if t.Kind == types.UDT {
		values = make([][]byte, len(t.Elems))
	}
	for count := 0; !p.accept(closer); count++ {
		if count > 0 && !p.accept(",") {
			return nil, p.expected("a comma or " + closer)
		}
		var err error
		values, err = p.entry(t, values, ","+closer)
		if err != nil {
			return nil, err
		}
	}

	switch t.Kind {
	case types.Tuple, types.UDT:
		return types.EncodeFields(values), nil
	case types.Vector:
		if len(values) != t.Dimension {
			return nil, fmt.Errorf("it has %d elements", len(values))
		}
		return types.EncodeVector(t, values), nil
	}
	// The node sorts no set or map inside a tuple, UDT or vector.
	return t.Sorted(types.EncodeCollection(t, values)), nil
}

// entry reads what stands between two commas into values.
func (p *literalParser) entry(t *types.Type, values [][]byte, stop string) ([][]byte, error) {
	of := t.Elems[0]
	switch t.Kind {
	case types.UDT:
		i, err := p.fieldName(t)
		if err != nil {
			return nil, err
		}
		if values[i] != nil {
			return nil, fmt.Errorf("field %s is given twice", t.FieldNames[i])
		}
		values[i], err = p.element(t.Elems[i], stop, true)
		return values, err
	case types.Tuple:
		if len(values) == len(t.Elems) {
			return nil, errors.New("it has too many elements")
		}
		of = t.Elems[len(values)]
	case types.Map:
		key, err := p.element(of, ":", false)
		if err != nil {
			return nil, err
		}
		if !p.accept(":") {
			return nil, p.expected("a colon")
		}
		values = append(values, key)
		of = t.Elems[1]
	}
	v, err := p.element(of, stop, t.Kind == types.Tuple)
	return append(values, v), err
}

// fieldName reads the name of a UDT's field and the colon after it, and returns the field's index.
func (p *literalParser) fieldName(t *types.Type) (_ int, err error) {
	var name string
	if p.accept(`"`) {
		name, err = p.quoted(`"`)
	} else {
		name, _, err = p.scalar(t, ":")
		if !slices.Contains(t.FieldNames, name) { // cqlsh writes a name in mixed case without quotes
			name = strings.ToLower(name)
		}
	}

	i := slices.Index(t.FieldNames, name)
	switch {
	case err != nil:
		return 0, err
	case !p.accept(":"):
		return 0, p.expected("a colon")
	case i < 0:
		return 0, fmt.Errorf("it has no field %.40q", name)
	}
	return i, nil
}

// accept consumes punctuation, and reports whether it was next.
func (p *literalParser) accept(punctuation string) (ok bool) {
	p.skipSpace()
	p.rest, ok = strings.CutPrefix(p.rest, punctuation)
	return ok
}

func (p *literalParser) skipSpace() { p.rest = strings.TrimLeftFunc(p.rest, isSpace) }

func (p *literalParser) expected(what string) error {
	if p.rest == "" {
		return fmt.Errorf("expected %s at the end", what)
	}
	return fmt.Errorf("expected %s at %.40q", what, p.rest)
}
