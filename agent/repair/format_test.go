package repair

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
)

func messages() []wire.Message {
	a := about{Epoch: 300, Now: 1e9, ID: meta.RepairID{3, 15: 4}, Table: schema.TableID{1, 15: 2}}
	some := token.Range{Left: token.FromInt64(-5), Right: token.Token{Prefix: 1 << 63, Tail: "tail"}}
	return []wire.Message{
		&sizeRequest{about: a, Ranges: []token.Range{some, {}}},
		&sizeResponse{Sizes: []size{{5, 1 << 33}, {}}},
		&hashRequest{about: a, Grids: []repairhash.Grid{{Range: some, Leaves: 300}, {Leaves: 1}}, Mode: rereadLeaves},
		&hashRequest{about: a, Grids: []repairhash.Grid{{Leaves: 1}}, Mode: withLeaves},
		&hashResponse{Sum: 9, Partitions: 5, Bytes: 300, List: []byte("8 bytes.")},
		&hashResponse{Sum: 9, Partitions: 5, Bytes: 300,
			List: []byte{7: 1, 15: 2, 23: 3}},
		&rowsRequest{about: a, Ranges: []token.Range{some}, Behind: []byte("key")},
		&rowsRequest{about: a, Key: []byte("key"), After: []byte("order"), AfterValues: []byte("values")},
		&rowsRequest{about: a, Key: []byte("key"), Until: []byte("order"), UntilValues: []byte("values")},
		&blocksRequest{hashRequest{about: a, Grids: []repairhash.Grid{{Range: some, Leaves: 300}}}},
		&blocksResponse{Large: []repairhash.LargePartition{{Key: []byte("key"),
			Blocks: []row.Block{{End: row.Clustering{Order: []byte("order"), Values: []byte("values")}, Sum: 5},
				{Sum: 6}}}}},
		&rowsRequest{about: a, Key: []byte("key"), ResponseID: []byte("name"), Offset: 1 << 21},
		&rowsRequest{about: a, Key: []byte("key"), AfterCell: &cellPosition{true, 300, []byte("path")}},
		&rowsRequest{about: a, Ranges: []token.Range{some}, DigestOnly: true},
		&rowsResponse{Done: 300, Data: []byte("rows")},
		&rowsResponse{ResponseID: []byte("name"), Data: []byte("ro")},
		&roundsRequest{about: a, Before: 1e15, Tables: []schema.TableID{{7}}, Ranges: []token.Range{some}},
		&roundsResponse{Keys: []tableKey{{schema.TableID{7}, "key"}}},
		&writeRequest{about: a, Mutation: []byte{0}},
		&copyRequest{about: a, From: helenus.HostID{8, 15: 9}, Ranges: []token.Range{some}},
		&copyState{Ended: true, Done: 300, Total: 1 << 33},
	}
}

// skipAndRest returns the messages with optional fields that the golden file has at its end, where it may grow.
func skipAndRest() []wire.Message {
	ranges := []token.Range{{Left: token.FromInt64(-5)}}
	return []wire.Message{
		&rowsRequest{Ranges: ranges, Skip: [][]byte{[]byte("key"), []byte("other")}},
		&roundsResponse{Rest: ranges},
	}
}

// TestGolden pins the encoding of version 1.
func TestGolden(t *testing.T) {
	datadriven.RunTest(t, "testdata/v1.txt", func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd == "partial-rows" {
			list := partialRows{{[]byte("key"), []byte("order"), cellPosition{false, 300, []byte("path")}}}
			return hex.Dump(list.appendTo([]byte("rows")))
		}

		var out strings.Builder
		if d.Cmd == "skip-and-rest" {
			for _, m := range skipAndRest() {
				out.WriteString(hex.Dump(m.AppendTo(nil)))
			}
		}
		for _, m := range messages() {
			name := strings.TrimPrefix(fmt.Sprintf("%T", m), "*repair.")
			if strings.EqualFold(name, d.Cmd) {
				out.WriteString(hex.Dump(m.AppendTo(nil)))
			}
		}
		return out.String()
	})
}

// FuzzMessages checks that messages round-trip and that decoding never panics.
func FuzzMessages(f *testing.F) {
	for _, m := range append(messages(), skipAndRest()...) {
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
