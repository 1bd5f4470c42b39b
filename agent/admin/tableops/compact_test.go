package tableops

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store"
)

// The scripts in internal/test/sim/operations/testdata/nodetool test the effects of these operations on a running
// node.

func intKeyTable() *schema.Table {
	return (&schema.Table{Keyspace: "ks", Name: "t", NextColumnID: 1,
		PartitionKey: []*schema.Column{{Name: "k", Type: types.Native(types.Int)}}}).Finish()
}

func TestCompactedRangeIncludesBothTokens(t *testing.T) {
	for ends, want := range map[[2]string][]int64{
		{"-1", "1"}: {-1, 0, 1},
		{"1", "1"}:  {1},
		{"", "0"}:   {-2, -1, 0},
		{"1", ""}:   {1, 2},
		{"2", "-2"}: {-2, 2},
	} {
		request := report.CompactRequest{StartToken: ends[0], EndToken: ends[1]}
		sel, err := selectionOf(request, intKeyTable(), token.Murmur3Partitioner{})
		if err != nil {
			t.Fatal(err)
		}
		for i := int64(-2); i <= 2; i++ {
			if got := sel.Range.Contains(token.FromInt64(i)); got != slices.Contains(want, i) {
				t.Errorf("%q contains %d: got %t", ends, i, got)
			}
		}
	}
}

func TestInvalidSelectionsAreRefused(t *testing.T) {
	one := []string{"1"}
	for _, c := range []struct {
		request report.CompactRequest
		want    string
	}{
		{report.CompactRequest{StartToken: "1", Keys: one}, "not by several"},
		{report.CompactRequest{EndToken: "1", Files: one}, "not by several"},
		{report.CompactRequest{Keys: one, Files: one}, "not by several"},
		{report.CompactRequest{Keys: one}, "requires a keyspace and a table"},
		{report.CompactRequest{EndToken: "x"}, "x is not a token"},
	} {
		_, err := selectionOf(c.request, intKeyTable(), token.Murmur3Partitioner{})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestKeyAsTextOrHex(t *testing.T) {
	for _, r := range []report.KeyRequest{{Key: "258"}, {Key: "00000102", Hex: true}, {Key: "0x00000102", Hex: true}} {
		if key, err := requestedKey(intKeyTable(), r); err != nil || !slices.Equal(key, []byte{0, 0, 1, 2}) {
			t.Errorf("%+v: got %x, %v", r, key, err)
		}
	}
	for _, r := range []report.KeyRequest{{Key: "x"}, {Key: "258", Hex: true}} {
		if key, err := requestedKey(intKeyTable(), r); err == nil {
			t.Errorf("%+v: got %x, want an error", r, key)
		}
	}
}

func TestAdviceKeepsTimeWindowsApart(t *testing.T) {
	advice := map[bool]string{false: "ctl compact --all ks t", true: "ctl garbagecollect --all ks t"}
	for windowed, want := range advice {
		var r store.Retention
		r.Windowed = windowed
		if got := purgeCommand(intKeyTable(), &r); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
