package thrift

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"strings"
	"testing"
)

func TestMalformedMessages(t *testing.T) {
	for body, want := range map[string]string{
		"":                           "ends in the middle",
		"00":                         "required field 1 of the message is missing",
		"0f00010c7fffffff00":         "exceeds the remaining",
		"0b0002ffffffff00":           "a length of -1",
		"0f00010c000000010000":       "required field 1 of Column is missing",
		"0f000102000000010000":       "elements of the wrong type",
		"0f000100000000010000":       "unknown type 0",
		strings.Repeat("0c0002", 99): "nested deeper",
	} {
		b, _ := hex.DecodeString(body)
		if err := ReadFields(b, Field{1, new([]Column), true}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", body, err, want)
		}
	}
}

// FuzzDecode decodes the arguments of every call. Whatever is accepted must survive a round trip.
func FuzzDecode(f *testing.F) {
	arguments := func(name string) (fields []Field) {
		for t, i := reflect.TypeOf(calls[name].method), 1; t != nil && i < t.NumIn(); i++ {
			in := t.In(i)
			if in.Kind() == reflect.Pointer {
				in = in.Elem()
			}
			fields = append(fields, Field{ID: int16(i), Value: reflect.New(in).Interface()})
		}
		return fields
	}
	for name := range calls {
		f.Add(Frame(Header{Name: name}, arguments(name)...)[4:])
	}
	f.Add(Frame(Header{Name: "batch_mutate"}, Field{ID: 1, Value: Mutations{"k": {"f": {
		{Set: &ColumnOrSuperColumn{Super: &SuperColumn{Columns: []Column{{TTL: new(int32)}}}}},
		{Deletion: &Deletion{Predicate: &SlicePredicate{Names: [][]byte{{1}}}}}}}}})[4:])
	recode := func(message []byte) ([]byte, error) {
		h, body, err := ReadHeader(message)
		fields := arguments(h.Name)
		if err == nil {
			err = ReadFields(body, fields...)
		}
		return Frame(h, fields...)[4:], err
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if once, err := recode(message); err == nil {
			if twice, err := recode(once); err != nil || !bytes.Equal(once, twice) {
				t.Fatalf("%x became %x: %v", once, twice, err)
			}
		}
	})
}
