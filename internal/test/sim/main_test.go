package sim

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // as in the agent; at the default, collecting is a sixth of the cost of these tests
	// Events run one at a time, so a second processor mostly wakes up and goes back to sleep. The long tests and the
	// race detector in .ci/run keep all processors, for the goroutines that one event wakes together.
	flag.Parse()
	if testing.Short() && !underRaceDetector() {
		runtime.GOMAXPROCS(1)
	}
	m.Run()
}

// underRaceDetector reports whether the function race of .ci/common.sh runs the tests.
func underRaceDetector() bool { return os.Getenv("GORACE") != "" }

// useOneProcessor makes the rest of a test repeatable. The seed does not order the goroutines that one event wakes,
// such as two flushes that share a write of the commit log's catalog, and on several processors they race.
func useOneProcessor(t *testing.T) {
	if underRaceDetector() {
		t.Skip("with the race detector, Go runs goroutines in a random order even on one processor")
	}
	previous := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(previous) })
}
