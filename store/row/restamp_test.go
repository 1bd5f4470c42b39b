package row_test

import (
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestRestamp checks that only the old timestamp and the one just before it are changed.
func TestRestamp(t *testing.T) {
	table, err := rowtest.ParseTable("k int | c int | s int static, v text, m set<int>")
	if err != nil {
		t.Fatal(err)
	}
	const before = `partition 1 del=50/9
static s=1@50
row 1 live=50 v=a@50 m[]=~@49/9 m[3]=""@50
row 2 live=7 v=b@48
row 3 del=50/9
range >=4 <=6 del=50/9
`
	const after = `partition 1 del=90/9
static s=1@90
row 1 live=90 v=a@90 m[]=~@89/9 m[3]=""@90
row 2 live=7 v=b@48
row 3 del=90/9
range >=4 <=6 del=90/9
`
	encode := func(text string) []byte {
		var b Builder
		b.Reset()
		if err := rowtest.ParseInto(&b, table, text); err != nil {
			t.Fatal(err)
		}
		return b.Finish(nil)
	}
	by := token.Murmur3Partitioner{}
	got, err := Restamp(encode(before), 50, 90, func(schema.TableID) *schema.Table { return table }, by)
	if err != nil {
		t.Fatal(err)
	}
	show := func(mutation []byte) string {
		m := ReadMutation(mutation)
		update, _ := m.Next()
		u := new(Update)
		if err := u.Reset(update, table, by); err != nil {
			t.Fatal(err)
		}
		k, err := Buffer(u)
		if err != nil {
			t.Fatal(err)
		}
		text, err := rowtest.PrintAll(nil, table, BufferedPartitions(false, k))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	if a, b := show(got), show(encode(after)); a != b {
		t.Errorf("got\n%swant\n%s", a, b)
	}
}
