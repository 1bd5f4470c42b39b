package buildinfo

import (
	"runtime/debug"
	"testing"

	"helenus"
)

func TestBuild(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "0123456789abcdef0123456789abcdef01234567"}
	modified := debug.BuildSetting{Key: "vcs.modified", Value: "true"}
	for want, info := range map[string]debug.BuildInfo{
		helenus.Version:       {Main: debug.Module{Version: "(devel)"}},
		"012345678":           {Main: debug.Module{Version: "(devel)"}, Settings: []debug.BuildSetting{commit}},
		"v" + helenus.Version: {Main: debug.Module{Version: "v" + helenus.Version}, Settings: []debug.BuildSetting{commit}},
		"012345678-dirty":     {Settings: []debug.BuildSetting{commit, modified}},
	} {
		if got := idOf(&info); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := ID("v1.2.3"); got != "v1.2.3" {
		t.Errorf("got %q instead of the linker's value", got)
	}
}
