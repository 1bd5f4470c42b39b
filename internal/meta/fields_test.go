package meta

import (
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"

	"helenus/internal/meta/ddl"
)

// level2Fields returns the fields of the State of release 0.4.1, as "package.Type.Field". The file was
// written from that release's types, and must never change.
var level2Fields = sync.OnceValues(func() (map[string]bool, error) {
	text, err := os.ReadFile("testdata/level2-fields.txt")
	known := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		for _, field := range words[1:] {
			known[words[0]+"."+field] = true
		}
	}
	return known, err
})

// checkReadableAtLevel2 fails if a change below Level3 has given the State a field that release 0.4.1 lacks. That
// release could not decode a snapshot with it, neither after a rollback nor from an upgraded node.
func checkReadableAtLevel2(t testing.TB, before, after *State) {
	t.Helper()
	if max(before.Level, after.Level) >= Level3 {
		return
	}
	known, err := level2Fields()
	if err != nil {
		t.Fatal(err)
	}
	had := storedFields(before)
	for field := range storedFields(after) {
		if !known[field] && !had[field] {
			t.Fatalf("at level %d, the State has %s, which release 0.4.1 cannot decode", after.Level, field)
		}
	}
}

// storedFields returns the fields that occur in the encoding of s.
func storedFields(s *State) map[string]bool {
	found := map[string]bool{}
	stored := encodedState{
		State:     *s,
		Keyspaces: s.Schema.Keyspaces,
		Staged:    s.Schema.Staged,
		RoleList:  s.Roles.Sorted(),
	}
	addFields(found, reflect.ValueOf(stored))
	return found
}

func addFields(found map[string]bool, v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		addFields(found, v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			addFields(found, v.Index(i))
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			addFields(found, entry.Value())
		}
	case reflect.Struct:
		for i := range v.NumField() {
			field := v.Type().Field(i)
			tag := field.Tag.Get("cbor")
			isOmitted := strings.Contains(tag, ",omit") && v.Field(i).IsZero()
			if field.IsExported() && tag != "-" && !isOmitted {
				found[v.Type().String()+"."+field.Name] = true
				addFields(found, v.Field(i))
			}
		}
	default:
	}
}

// No kind of change may add a later field while a member runs release 0.4.1.
func TestLevel2StateStaysReadable(t *testing.T) {
	drops := []Change{
		ddl.DropTable{Keyspace: "ks", Name: "t", Millis: 1},
		ddl.DropKeyspace{Name: "ks", Millis: 1},
	}
	for _, s := range []*State{goldenState(t), viewedState(t), movingState(t), repairedState(t), roledState(t)} {
		s.Level = Level2
		for _, c := range append(everyChange(t), drops...) {
			if next, err := Apply(s, c); err == nil {
				checkReadableAtLevel2(t, s, next)
			}
		}
	}
}
