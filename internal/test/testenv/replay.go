package testenv

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// Race reports whether the test binary has the race detector.
func Race() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// OneProcessor runs the rest of a simulation's test on one processor, unless the race detector is on. A seed does not
// order the goroutines that one event wakes, such as two flushes that share a write of the commit log's catalog. On
// several processors they would race, and a failure could not be replayed.
func OneProcessor(t testing.TB) {
	if Race() {
		return
	}
	previous := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(previous) })
}

// OnlySeed returns the variables with which SeedList returns just the given seed.
func OnlySeed(seed uint64) []string {
	return []string{fmt.Sprint("HELENUS_SEED=", seed), "HELENUS_SEEDS=1"}
}

// ReplayCommand returns the command that runs a top-level test of this binary again, with the same seeds and at the same
// size as in the environment env. The seed of a simulation would not be enough: many tests derive it from HELENUS_SEED
// or ignore that variable, and -short and HELENUS_SOAK change what happens in a run.
func ReplayCommand(test string, env []string) string {
	values := map[string]string{}
	for _, entry := range env {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	command := "make sim"
	for _, v := range []struct{ option, variable string }{
		{"SEED", "HELENUS_SEED"}, {"SEEDS", "HELENUS_SEEDS"}, {"HOURS", "HELENUS_SOAK"},
	} {
		if value := values[v.variable]; value != "" {
			command += " " + v.option + "=" + value
		}
	}
	if testing.Short() {
		command += " SHORT=1"
	}
	if info, ok := debug.ReadBuildInfo(); ok && !strings.Contains(info.Path, "/internal/test/sim") {
		command += " PKG=" + strings.TrimSuffix(info.Path, ".test")
	}
	return command + " RUN=" + test
}
