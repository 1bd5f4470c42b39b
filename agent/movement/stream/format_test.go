package stream

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

func messages() []wire.Message {
	return []wire.Message{
		&openRequest{Epoch: 300, Table: schema.TableID{1, 15: 2},
			Ranges: []token.Range{{Left: token.FromInt64(-5), Right: token.Token{Prefix: 7, Tail: "tail"}}, {}}},
		&openRequest{Epoch: 300, Operation: Repair},
		&openResponse{Session: 9, Files: []file{{ID: "nb-1", Size: 1 << 40}, {ID: "x"}}},
		&readRequest{Session: 9, File: 1, Offset: 1 << 33, Length: 1 << 20},
		&wire.Block{Bytes: []byte("rows")},
		&closeRequest{Session: 9},
		&sizesRequest{[]Selection{{Tables: []schema.TableID{{1}}, Ranges: []token.Range{{}}}}},
		&sizesResponse{[]int64{1 << 40}},
	}
}

// TestGolden pins the encoding of version 1.
func TestGolden(t *testing.T) {
	datadriven.RunTest(t, "testdata/v1.txt", func(t *testing.T, d *datadriven.TestData) string {
		dumps := ""
		for _, m := range messages() {
			if strings.EqualFold(d.Cmd, reflect.TypeOf(m).Elem().Name()) {
				dumps += hex.Dump(m.AppendTo(nil))
			}
		}
		return dumps
	})
}

// FuzzMessages checks that messages round-trip and that decoding never panics.
func FuzzMessages(f *testing.F) {
	for _, m := range messages() {
		f.Add(m.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, m := range messages() {
			first := reflect.New(reflect.TypeOf(m).Elem()).Interface().(wire.Message)
			if first.Decode(b) != nil {
				continue
			}
			again := reflect.New(reflect.TypeOf(m).Elem()).Interface().(wire.Message)
			enc := first.AppendTo(nil)
			if err := again.Decode(enc); err != nil || !bytes.Equal(again.AppendTo(nil), enc) {
				t.Errorf("%T of % x: % x, %v", m, b, enc, err)
			}
		}
	})
}
