package tableops

import (
	"testing"

	"helenus/internal/cql/schema"
)

// ALTER TABLE rejects a view.
func TestRemedyAltersView(t *testing.T) {
	view := intKeyTable()
	view.View = &schema.View{}
	const want = "ALTER MATERIALIZED VIEW ks.t WITH gc_grace_seconds = SECONDS"
	if got := lowerGrace(view, schema.GCTimeout); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
