// Package buildinfo identifies the build of a program, however it was built.
//
// Builds of one release number can differ, so operators see both. ctl rolling upgrade compares the builds of the nodes,
// and ctl stress compares its own with those of its workers.
package buildinfo

import (
	"runtime/debug"

	"helenus"
)

// revisionDigits is how much of a commit's hash identifies a build.
const revisionDigits = 9

// ID identifies the running binary. linked is what make and the release builds pass to the linker. A plain go build
// or go install passes nothing, so the result is then the tag or the commit that Go has recorded, in the format of git
// describe. Outside a git repository it is helenus.Version.
func ID(linked string) string {
	if linked != "" {
		return linked
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return helenus.Version
	}
	return idOf(info)
}

func idOf(info *debug.BuildInfo) string {
	if info.Main.Version == "v"+helenus.Version {
		return info.Main.Version
	}

	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	revision := settings["vcs.revision"]
	switch {
	case len(revision) < revisionDigits:
		return helenus.Version
	case settings["vcs.modified"] == "true":
		return revision[:revisionDigits] + "-dirty"
	}
	return revision[:revisionDigits]
}
