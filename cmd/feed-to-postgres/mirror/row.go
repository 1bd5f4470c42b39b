package mirror

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
)

// RowID identifies a row.
type RowID struct {
	Table string // KEYSPACE.TABLE
	Part  string // "static", "dynamic" or empty
	Key   string // JSON; each row has only one spelling
}

// Row is a row of the copy.
type Row struct {
	ID       RowID
	Version  string
	Slot     int
	Position string // empty unless a range deletion can select the row
	Oversize bool   // the row was too large for the feed, so only its key is known
	// Written and Expires are the row and its times of expiry, as JSON, from its last event.
	Written []byte
	Expires string

	// After is what is left of Written, or nil. NextExpiry is the Unix second in which that changes, or 0.
	After      []byte
	NextExpiry int64
}

// expiry is source.expires. A time is a Unix second, or 0 for never.
type expiry struct {
	Row     int64
	Columns map[string]json.RawMessage // a time, or one for each element
	Fields  map[string][]int           // for a user-defined type, which field each time belongs to
}

// At returns the row with After and NextExpiry computed for the given Unix time in seconds.
func (r Row) At(second int64) (Row, error) {
	r.After, r.NextExpiry = r.Written, 0
	if r.Expires == "" {
		return r, nil
	}

	var times expiry
	if err := json.Unmarshal([]byte(r.Expires), &times); err != nil {
		return r, err
	}

	hasExpired := func(at int64) bool {
		if at > second && (r.NextExpiry == 0 || at < r.NextExpiry) {
			r.NextExpiry = at
		}
		return at != 0 && at <= second
	}
	if hasExpired(times.Row) {
		r.After = nil
		return r, nil
	}

	columns, err := split(r.Written)
	if err != nil {
		return r, err
	}
	for i, c := range columns {
		if at := times.Columns[c.name]; at != nil {
			columns[i].value, err = expireColumn(c.value, at, times.Fields[c.name], hasExpired)
			if err != nil {
				return r, err
			}
		}
	}
	r.After = join(r.Written, columns)
	return r, nil
}

const null = "null"

// expireColumn returns what is left of a column's value.
func expireColumn(value, times []byte, fields []int, hasExpired func(int64) bool) ([]byte, error) {
	var whole int64
	if json.Unmarshal(times, &whole) == nil {
		if hasExpired(whole) {
			return []byte(null), nil
		}
		return value, nil
	}

	var each []int64
	var text string // a collection is JSON in a string
	if err := errors.Join(json.Unmarshal(times, &each), json.Unmarshal(value, &text)); err != nil {
		return nil, err
	}
	elements, err := split([]byte(text))
	if err != nil {
		return nil, err
	}

	// Iterate backward, so that deleting an element does not shift the elements that are still to be visited.
	left := len(each)
	for i, at := range slices.Backward(each) {
		switch {
		case !hasExpired(at):
			continue
		case fields == nil && i < len(elements):
			elements = slices.Delete(elements, i, i+1)
		case i < len(fields) && fields[i] >= 0 && fields[i] < len(elements):
			elements[fields[i]].value = []byte(null)
		default:
			return nil, errors.New("an element that expires does not exist")
		}
		left--
	}

	if left == 0 {
		return []byte(null), nil
	}
	return json.Marshal(string(join([]byte(text), elements)))
}

// member is an element of a JSON array, or a member of an object.
type member struct {
	name   string
	quoted []byte // name as it was written; nil in an array
	value  json.RawMessage
}

// split returns the members of a JSON array or object in their order.
func split(text []byte) (members []member, _ error) {
	if len(text) < 2 || (text[0] != '[' && text[0] != '{') {
		return nil, errors.New("a value is no JSON array or object")
	}
	d := json.NewDecoder(bytes.NewReader(text))
	_, err := d.Token()
	for err == nil && d.More() {
		var m member
		if text[0] == '{' {
			from := d.InputOffset()
			name, err := d.Token()
			if err != nil {
				return nil, err
			}
			m.name, _ = name.(string)
			m.quoted = bytes.TrimLeft(text[from:d.InputOffset()], ", ")
		}
		err = d.Decode(&m.value)
		members = append(members, m)
	}
	return members, err
}

// join returns the original of split with other members, and with spaces as toJson prints them.
func join(original []byte, members []member) []byte {
	b := []byte{original[0]}
	for i, m := range members {
		if i > 0 {
			b = append(b, ", "...)
		}
		if m.quoted != nil {
			b = append(b, m.quoted...)
			b = append(b, ": "...)
		}
		b = append(b, m.value...)
	}
	return append(b, original[len(original)-1])
}
