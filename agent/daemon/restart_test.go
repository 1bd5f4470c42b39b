package daemon

import (
	"testing"

	"helenus/internal/meta"
)

func TestParseVersion(t *testing.T) {
	for text, want := range map[string]meta.Level{
		"another program (v1-dirty)\n": 0,
		formatVersion("v1-dirty"):      meta.CurrentLevel,
	} {
		if build, level := parseVersion(text); build != "v1-dirty" || level != want {
			t.Errorf("%q: build %q, level %d", text, build, level)
		}
	}
}
