package store

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

// A node that was down learns at once that a table was dropped, and that another one has taken its id.
func TestIDIsReusedUnderAnotherName(t *testing.T) {
	mem := vfstest.NewMem()
	s, old := openTiny(t, mem, nil)
	must(t, put(t, s, old, 1, 1))
	must(t, s.Truncate(t.Context(), old.ID))
	renamed := *old
	renamed.Name = "other"
	def := renamed.Finish()
	must(t, s.SetSchema(schemaOf(def), 2))
	must(t, put(t, s, def, 2, 2))
	must(t, s.Flush(t.Context(), def.ID))
	must(t, s.Close())

	s, err := Open(tiny(mem, commitlog.Group, rand.New(rand.NewPCG(1, 1))), schemaOf(def), 2)
	must(t, err)
	defer s.Close()
	must(t, checkNothingLost(s))
	if got := fmt.Sprint(values(t, s, def)); got != "map[2:2]" {
		t.Errorf("got rows %s", got)
	}
}
