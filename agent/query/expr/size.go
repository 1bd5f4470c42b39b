package expr

import (
	"math"

	"helenus"
	"helenus/internal/cql/types"
)

// This file predicts the cost of operations that cannot be interrupted, and whose result can be far larger than their
// input.

// sizeMax is where predicted sizes saturate. It is above any Meter.BytesMax.
const sizeMax = math.MaxInt32

// numberBytesMax limits the varints and decimals that functions compute with, because the time for that grows with the
// square of their length. The longest literal fits.
const numberBytesMax = 21 << 10

func isBigNumber(t *types.Type) bool { return t.Kind == types.VarInt || t.Kind == types.Decimal }

func checkNumber(v []byte, bytesMax int) error {
	if len(v) <= bytesMax {
		return nil
	}
	return helenus.Invalid("A varint or decimal of %d bytes is too large to compute with; the limit is %d", len(v),
		bytesMax)
}

// maskedBytes returns an upper bound of the memory that masked needs for a type. A short type such as
// vector<float, 2000000000> has large values.
func maskedBytes(t *types.Type) int {
	size := int64(2 * ElementBytes)
	switch t.Kind {
	case types.Vector:
		size += int64(min(t.Dimension, sizeMax)) * int64(maskedBytes(t.Elems[0]))
	case types.Tuple, types.UDT:
		for _, e := range t.Elems {
			size += int64(maskedBytes(e))
		}
	}
	return int(min(size, sizeMax))
}

// jsonTreeBytes estimates the memory for decoding a JSON document and converting it to CQL values. Punctuation inside
// of strings counts too, because a string may hold the JSON of a collection.
func jsonTreeBytes(text []byte) int {
	const valueBytes = 40
	values := 1
	for i, c := range text {
		switch c {
		case ',', ':', '[', '{':
			values++
		case 'u':
			if i > 0 && text[i-1] == '\\' {
				values++
			}
		}
	}
	return 2*len(text) + values*valueBytes
}

// jsonSize is an upper bound of the size of JSON text.
type jsonSize struct {
	bytes  int
	quotes int // quotes and backslashes, each of which doubles if the text becomes a JSON string
}

// jsonNumberBytesMax limits the varints and decimals that are converted to JSON. It is higher than numberBytesMax,
// since that conversion is needed to read stored values.
const jsonNumberBytesMax = 256 << 10

// appendJSON is types.Type.AppendJSON within the Meter's limits.
func (m *Meter) appendJSON(dst []byte, t *types.Type, v []byte) ([]byte, error) {
	size := jsonSize{bytes: len(dst)}
	if err := size.add(m, t, v); err != nil {
		return nil, err
	}
	if err := m.Reserve(size.bytes); err != nil {
		return nil, err
	}
	if cap(dst) < size.bytes {
		dst = append(make([]byte, 0, max(size.bytes, 2*len(dst))), dst...)
	}
	return t.AppendJSON(dst, v), nil
}

// TextBytes returns an upper bound of the size of a valid value as JSON. It fails if that exceeds m.BytesMax, or if a
// number is too long to format. Text can be far larger than its value: it repeats the names of fields, and doubles with
// each map that is the key of another.
func (m *Meter) TextBytes(t *types.Type, v []byte) (int, error) {
	var size jsonSize
	err := size.add(m, t, v)
	if err == nil && m.BytesMax > 0 && size.bytes > m.BytesMax {
		err = m.errTooLarge()
	}
	return size.bytes, err
}

// FormatLiteral is types.Type.FormatLiteral within the Meter's limits. It holds the memory of the result.
func (m *Meter) FormatLiteral(t *types.Type, v []byte) (string, error) {
	if t.Validate(v) != nil {
		t = types.Native(types.Blob)
	}
	size, err := m.TextBytes(t, v) // a literal has at most twice that size
	if err == nil {
		err = m.Hold(size)
	}
	if err != nil {
		return "", err
	}
	return t.FormatLiteral(v), nil
}

// add adds a value and the separator that follows it.
func (s *jsonSize) add(m *Meter, t *types.Type, v []byte) error {
	if (m.BytesMax > 0 && s.bytes > m.BytesMax) || s.bytes > sizeMax {
		return m.errTooLarge()
	}
	s.bytes += len(`null, `)
	switch {
	case v == nil:
	case t.Kind == types.Text || t.Kind == types.ASCII:
		addJSONString(s, v)
	case t.Kind == types.Blob || t.Kind == types.Custom:
		s.bytes = s.bytes + 2*len(v)
		s.quotes = s.quotes + 2
	case len(t.Elems) > 0:
		return s.addElements(m, t, v)
	case isBigNumber(t):
		// Formatting takes more than linear time. Counting it as size bounds the time for a collection of numbers.
		s.bytes += 3*len(v) + 8 + len(v)*len(v)/(8<<10)
		return checkNumber(v, jsonNumberBytesMax)
	default:
		s.bytes = s.bytes + 3*len(v) + 8
		s.quotes = s.quotes + 2
	}
	return nil
}

func (s *jsonSize) addElements(m *Meter, t *types.Type, v []byte) error {
	it := t.Elements(v)
	for i := 0; ; i++ {
		e, ok := it.Next()
		if t.Kind == types.UDT && i < len(t.FieldNames) { // missing fields are shown as null
			ok = true
			addJSONString(s, t.FieldNames[i])
			s.bytes = s.bytes + len(`"\"\"": `)
			s.quotes = s.quotes + 4
		}
		if !ok {
			return nil
		}
		before := s.quotes
		elem := t.Elems[i%len(t.Elems)]
		if err := s.add(m, elem, e); err != nil {
			return err
		}
		if isKey := t.Kind == types.Map && i%2 == 0; isKey && elem.Kind != types.Text { // it becomes a string
			escaped := s.quotes - before + 2
			s.bytes, s.quotes = s.bytes+escaped, s.quotes+escaped
		}
	}
}

func addJSONString[S string | []byte](s *jsonSize, text S) {
	s.bytes = s.bytes + len(text)
	s.quotes = s.quotes + 2
	for i := types.PlainJSONPrefix(text); i < len(text); i++ {
		switch c := text[i]; {
		case c == '"' || c == '\\':
			s.bytes, s.quotes = s.bytes+1, s.quotes+2
		case c == '\n' || c == '\t' || c == '\r':
			s.bytes, s.quotes = s.bytes+1, s.quotes+1
		case c < ' ':
			s.bytes = s.bytes + len(`u0000`)
			s.quotes = s.quotes + 1
		}
	}
}
