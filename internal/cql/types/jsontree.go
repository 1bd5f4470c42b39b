package types

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"slices"
	"strings"
)

// JSONObject is a decoded JSON object with its members in source order. A repeated name replaces the earlier value.
type JSONObject []JSONMember

// JSONMember is a name with its value: nil, bool, string, json.Number, []any or
// JSONObject.
type JSONMember struct {
	Name  string
	Value any
}

// unique merges the members that have the same name, in place. The first keeps its position and takes the last value.
func (o JSONObject) unique() JSONObject {
	out := o[:0]
	seen := nameIndex{names: make([]string, 0, usualJSONElements)}
	for _, m := range o {
		if i := seen.find(m.Name); i >= 0 {
			out[i].Value = m.Value
			continue
		}
		seen.names = append(seen.names, m.Name)
		out = append(out, m)
	}
	return out
}

// Names returns the object with its names normalized as CQL identifiers: double-quoted names keep their case, and
// others become lower case.
func (o JSONObject) Names() JSONObject {
	if !slices.ContainsFunc(o, func(m JSONMember) bool { return identifierOf(m.Name) != m.Name }) {
		return o
	}
	out := make(JSONObject, len(o))
	for i, m := range o {
		out[i] = JSONMember{identifierOf(m.Name), m.Value}
	}
	return out.unique()
}

func identifierOf(name string) string {
	if n := len(name); n > 1 && name[0] == '"' && name[n-1] == '"' {
		return name[1 : n-1]
	}
	return strings.ToLower(name)
}

// jsonDepthMax bounds how deep values may be nested.
const jsonDepthMax = 512

// jsonOptions leave repeated names to JSONObject.unique, and replace invalid UTF-8 with U+FFFD.
var jsonOptions = []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)}

// DecodeJSON decodes the first JSON value in text. Like Cassandra, it ignores anything after that value.
func DecodeJSON(text []byte) (any, error) {
	// From a bytes.Buffer, the decoder reads in place. It does not modify the text.
	d := jsonDecoder{tokens: jsontext.NewDecoder(bytes.NewBuffer(text), jsonOptions...), text: string(text)}
	v, err := d.value(0)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, errors.New("unexpected end of JSON input")
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return nil, syntax.Err
	}
	return v, err
}

// jsonDecoder builds the values of a JSON text from its tokens.
type jsonDecoder struct {
	tokens *jsontext.Decoder
	text   string
}

func (d *jsonDecoder) value(depth int) (any, error) {
	if depth > jsonDepthMax {
		return nil, errors.New("nested too deep")
	}

	token, err := d.tokens.ReadToken()
	if err != nil {
		return nil, err
	}
	switch token.Kind() {
	case jsontext.KindBeginArray:
		return d.array(depth)
	case jsontext.KindBeginObject:
		return d.object(depth)
	case jsontext.KindString:
		return d.textOf(token), nil
	case jsontext.KindNumber:
		return json.Number(d.textOf(token)), nil
	case jsontext.KindTrue, jsontext.KindFalse:
		return token.Bool(), nil
	}
	return nil, nil
}

// usualJSONElements is how many elements or members are collected on the stack, to allocate their slice only once.
const usualJSONElements = 16

// array decodes what follows an opening bracket.
func (d *jsonDecoder) array(depth int) ([]any, error) {
	list := make([]any, 0, usualJSONElements)
	for d.tokens.PeekKind() != jsontext.KindEndArray {
		v, err := d.value(depth + 1)
		if err != nil {
			return nil, err
		}
		list = append(list, v)
	}

	_, err := d.tokens.ReadToken()
	return append([]any{}, list...), err
}

// object decodes what follows an opening brace.
func (d *jsonDecoder) object(depth int) (JSONObject, error) {
	object := make(JSONObject, 0, usualJSONElements)
	for {
		token, err := d.tokens.ReadToken()
		if err != nil {
			return nil, err
		}
		if token.Kind() == jsontext.KindEndObject {
			return append(JSONObject{}, object.unique()...), nil
		}

		name := d.textOf(token) // the next read invalidates the token
		v, err := d.value(depth + 1)
		if err != nil {
			return nil, err
		}
		object = append(object, JSONMember{name, v})
	}
}

// textOf returns the text of the string or number that was read last. Unless it has escapes, it is a part of d.text and
// needs no memory of its own.
func (d *jsonDecoder) textOf(token jsontext.Token) string {
	decoded := token.String()
	read := d.text[:d.tokens.InputOffset()]
	if token.Kind() == jsontext.KindString {
		read = read[:len(read)-len(`"`)]
	}
	if strings.HasSuffix(read, decoded) {
		return read[len(read)-len(decoded):]
	}
	return strings.Clone(decoded)
}

// nameIndex finds a name in a list, which may grow. A short list is searched, because a map would cost more to build.
type nameIndex struct {
	names     []string
	positions map[string]int // of the first names, as many as indexed
	indexed   int
}

// find returns the first position of a name, or -1.
func (x *nameIndex) find(name string) int {
	if len(x.names) <= usualJSONElements {
		return slices.Index(x.names, name)
	}

	if x.positions == nil {
		x.positions = make(map[string]int, len(x.names))
	}
	for ; x.indexed < len(x.names); x.indexed++ {
		if _, isRepeated := x.positions[x.names[x.indexed]]; !isRepeated {
			x.positions[x.names[x.indexed]] = x.indexed
		}
	}

	if i, ok := x.positions[name]; ok {
		return i
	}
	return -1
}
