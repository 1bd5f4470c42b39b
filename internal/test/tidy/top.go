package tidy

import (
	"os/exec"
	"slices"
	"strings"
)

// topLevel lists the entries allowed in the root directory, besides dot files.
var topLevel = map[string]bool{
	"cmd": true, "agent": true, "store": true, "ctl": true, "stress": true, "balance": true, "cloud": true,
	"docs": true, "internal": true, "helenus.go": true, "errors.go": true, "go.mod": true, "go.sum": true,
	"README.md": true, "goreleaser.yaml": true, "Makefile": true, "LICENSE": true, "CHANGELOG.md": true,
}

// TopLevel checks that the root directory has no unexpected entries. Only files that Git tracks count, so outside a
// repository, as in a source archive, there is nothing to check.
func TopLevel(root string) []Finding {
	tracked, err := exec.Command("git", "-C", root, "ls-files", "-z").Output()
	if err != nil {
		return nil
	}
	var findings []Finding
	for file := range strings.SplitSeq(string(tracked), "\x00") {
		if name, _, _ := strings.Cut(file, "/"); name != "" && name[0] != '.' && !topLevel[name] {
			findings = append(findings, Finding{"top", name, "does not belong in the root directory"})
		}
	}
	return slices.Compact(findings)
}
