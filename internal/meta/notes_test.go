package meta

import (
	"maps"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

// TestCommentsFollowRenamedColumns checks that a comment stays with a renamed column or field, and is removed with a
// dropped column.
func TestCommentsFollowRenamedColumns(t *testing.T) {
	s := goldenState(t)
	for _, c := range []Change{
		ddl.Annotate{Keyspace: "ks", Object: "COLUMN", Name: "t", Part: "c", Text: "of c"},
		ddl.Annotate{Keyspace: "ks", Object: "COLUMN", Name: "t", Part: "s", Text: "of s", Label: true},
		ddl.Annotate{Keyspace: "ks", Object: "FIELD", Name: "u", Part: "f", Text: "of f"},
		ddl.RenameColumns{Keyspace: "ks", Table: "t", Renames: []ddl.Rename{{From: "c", To: "d"}}},
		ddl.RenameFields{Keyspace: "ks", Type: "u", Renames: []ddl.Rename{{From: "f", To: "g"}}},
		ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"s"}, Micros: 1},
	} {
		s = must(t, s, c)
	}
	want := map[string]schema.Note{schema.NoteKey("COLUMN", "t", "d"): {Comment: "of c"},
		schema.NoteKey("FIELD", "u", "g"): {Comment: "of f"}}
	if got := s.Schema.Keyspaces["ks"].Notes; !maps.Equal(got, want) {
		t.Errorf("the notes are %q, want %q", got, want)
	}
}

// Apply accepts a comment on a name with a zero byte, so such a State must be loadable.
func TestCommentOnNameWithZeroByte(t *testing.T) {
	s := must(t, goldenState(t), ddl.Annotate{Keyspace: "ks", Object: "FIELD", Name: "u", Part: "f", Text: "x"})
	s = must(t, s, ddl.RenameFields{Keyspace: "ks", Type: "u", Renames: []ddl.Rename{{From: "f", To: "a\x00b"}}})
	if _, err := DecodeState(EncodeState(nil, s), nil); err != nil {
		t.Error(err)
	}
}
