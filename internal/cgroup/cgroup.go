// Package cgroup finds the control groups of this process and reads their limits. See cgroups(7).
//
// Both versions of the interface are supported. A limit may be set on the process's own group, as systemd does for a
// unit, or on any ancestor, such as a slice or a container. The agent derives the default memory_limit from it. All
// files are read through an fs.FS, and a system without cgroups simply has no limits.
package cgroup

import (
	"io/fs"
	"iter"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Group is a control group of this process that may have a certain controller.
type Group struct {
	Mount string // where its hierarchy is mounted
	Dir   string // Mount, or a directory below it
	V1    bool
}

// Memory returns the groups of this process: the one in the unified hierarchy (v2), and the one in the v1 hierarchy of
// the memory controller, as far as they are mounted. root is the root directory, and paths are relative to it.
func Memory(root fs.FS) []Group { return groupsOf(root, "memory") }

func groupsOf(root fs.FS, controller string) (groups []Group) {
	hasController := func(list string) bool { return slices.Contains(strings.Split(list, ","), controller) }

	own := map[bool]string{} // by V1
	for line := range lines(root, "proc/self/cgroup") {
		if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && (f[1] == "" || hasController(f[1])) {
			own[f[1] != ""] = f[2]
		}
	}
	for line := range lines(root, "proc/self/mountinfo") {
		before, after, _ := strings.Cut(line, " - ")
		mount, source := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(source) < 3 {
			continue
		}
		v1 := source[0] == "cgroup" && hasController(source[2])
		name, ok := own[v1]
		if !ok || (!v1 && source[0] != "cgroup2") {
			continue
		}
		// A container may see only a part of the hierarchy, whose top is then named in the fourth field. If the
		// process's group is not in that part, the top is the best guess.
		g := Group{Mount: path.Clean(strings.TrimPrefix(mount[4], "/")), V1: v1}
		below, inside := strings.CutPrefix(name+"/", strings.TrimSuffix(mount[3], "/")+"/")
		g.Dir = g.Mount
		if inside && fs.ValidPath(strings.TrimSuffix(below, "/")) {
			g.Dir = path.Join(g.Mount, below)
		}
		groups = append(groups, g)
	}
	return groups
}

func lines(root fs.FS, name string) iter.Seq[string] {
	text, _ := fs.ReadFile(root, name) // a missing file has no lines
	return strings.Lines(string(text))
}

// LimitFile returns the name of the file that has a group's memory limit.
func (g Group) LimitFile() string {
	if g.V1 {
		return "memory.limit_in_bytes"
	}
	return "memory.max"
}

// MemoryBytes returns the lowest memory limit of this process's groups and their ancestors, or most if that is lower.
// memory.high counts as a limit, because the kernel throttles a process that exceeds it almost to a halt.
func MemoryBytes(root fs.FS, most int64) int64 {
	for _, g := range Memory(root) {
		most = g.least(root, g.LimitFile(), most)
		most = g.least(root, "memory.high", most)
	}
	return most
}

// SwapBytes is like MemoryBytes for swap. Only v2 limits swap by itself.
func SwapBytes(root fs.FS, most int64) int64 {
	for _, g := range Memory(root) {
		most = g.least(root, "memory.swap.max", most)
	}
	return most
}

// least returns the minimum of most and the numbers in the named file of g and its ancestors. "No limit" is "max" in
// v2, and a huge number in v1.
func (g Group) least(root fs.FS, file string, most int64) int64 {
	for dir := g.Dir; ; dir = path.Dir(dir) {
		for line := range lines(root, path.Join(dir, file)) {
			if n, err := strconv.ParseInt(strings.TrimSpace(line), 10, 64); err == nil {
				most = min(most, n)
			}
		}
		if dir == g.Mount {
			return most
		}
	}
}

// Throttled returns for how long CPU quotas have suspended this process's groups and their ancestors. The kernel adds
// up the time of all CPUs.
func Throttled(root fs.FS) (total time.Duration) {
	units := map[string]time.Duration{"throttled_time": time.Nanosecond, "throttled_usec": time.Microsecond}
	for _, g := range groupsOf(root, "cpu") {
		for dir := g.Dir; ; dir = path.Dir(dir) {
			for line := range lines(root, path.Join(dir, "cpu.stat")) {
				name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
				n, _ := strconv.ParseInt(value, 10, 64) // anything else counts as 0
				total += time.Duration(n) * units[name]
			}
			if dir == g.Mount {
				break
			}
		}
	}
	return total
}
