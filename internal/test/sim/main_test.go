package sim

import (
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // as in the agent; at the default, collecting is a sixth of the cost of these tests
	m.Run()
}
