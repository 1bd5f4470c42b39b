package restore

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"helenus/internal/bucket"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// A drill stages the tables of a backup without the checks of CREATE TABLE.
func TestForgedNamesAreNotStaged(t *testing.T) {
	for _, names := range [][2]string{{"ks", "../../t"}, {"..", "t"}} {
		table := (&schema.Table{Keyspace: names[0], Name: names[1], ID: schema.TableID{1}, NextColumnID: 1,
			PartitionKey: []*schema.Column{{Name: "k", Type: types.Native(types.Int)}}}).Finish()
		forged := meta.New(nil)
		forged.Schema = schema.New(map[string]*schema.Keyspace{
			names[0]: {Name: names[0], Tables: map[string]*schema.Table{names[1]: table}}})
		q := request{Sample: &sample{Tables: []schema.TableID{table.ID}}}
		if _, _, err := q.keyspaces(forged, meta.New(nil), mask{1}); err == nil ||
			!strings.Contains(err.Error(), "invalid name") {
			t.Errorf("%v: got %v", names, err)
		}
	}
}

// The leader plans scheduled drills without an operator, so a forged view must not crash it.
func TestForgedViewWithoutBase(t *testing.T) {
	view := (&schema.Table{Keyspace: "ks", Name: "v", View: &schema.View{Base: schema.TableID{2}}, NextColumnID: 1,
		PartitionKey: []*schema.Column{{Name: "k", Type: types.Native(types.Int)}}}).Finish()
	forged := meta.New(nil)
	forged.Schema = schema.New(map[string]*schema.Keyspace{
		"ks": {Name: "ks", Tables: map[string]*schema.Table{"v": view}}})
	q := request{Sample: &sample{Tables: []schema.TableID{{1}}}}
	if _, _, err := q.keyspaces(forged, meta.New(nil), mask{1}); !isFatal(err) {
		t.Errorf("got %v", err)
	}
}

func TestPanicEndsOnlyTheRun(t *testing.T) {
	r := New(Options{Log: slog.New(slog.DiscardHandler),
		OpenBucket: func(context.Context, bucket.URL) (bucket.Bucket, error) { panic("forged") }})
	j := &run{kind: restoreKind}
	j.Asked.From = "file:///backup"
	if err := r.advance(t.Context(), meta.New(nil), j); !isFatal(err) {
		t.Errorf("got %v", err)
	}
}
