//go:build linux

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus/agent/clock"
	"helenus/agent/daemon"
)

// clockVariable names a file that holds a clock offset. If it is set, the test binary runs as an agent with that
// offset.
const clockVariable = "AGENT_CLOCK"

// TestMain also runs as an agent if it is called by that name; see realSize.scaleShards.
func TestMain(m *testing.M) {
	program := daemon.Program{Version: "test", Now: clock.Cheap(), Thresholds: scaledThresholds()}
	switch file := os.Getenv(clockVariable); {
	case file != "":
		program.Now = wrongClock(file)
	case filepath.Base(os.Args[0]) != "helenus-agent":
		os.Exit(m.Run())
	}
	if err := program.Run(context.Background(), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// wrongClock returns a clock whose offset follows the contents of a file.
func wrongClock(file string) func() time.Time {
	var off atomic.Int64
	look := func() {
		text, _ := os.ReadFile(file) // no file means no offset
		if d, err := time.ParseDuration(strings.TrimSpace(string(text))); err == nil {
			off.Store(int64(d))
		}
	}
	look()
	go func() {
		for range time.Tick(20 * time.Millisecond) {
			look()
		}
	}()
	return func() time.Time { return time.Now().Add(time.Duration(off.Load())) }
}

// withClock makes the process use a clock that jump can set.
func (p *process) withClock() {
	p.t.Helper()
	self, err := os.Executable()
	if err != nil {
		p.t.Fatal(err)
	}
	p.binary, p.env = self, []string{clockVariable + "=" + p.clock()}
}

func (p *process) clock() string { return filepath.Join(p.dir, "clock") }

// jump sets the clock offset of a process created withClock.
func (p *process) jump(off time.Duration) {
	p.t.Helper()
	name := p.clock() + ".new"
	err := os.WriteFile(name, []byte(off.String()), 0o600)
	if err == nil {
		err = os.Rename(name, p.clock())
	}
	if err != nil {
		p.t.Fatal(err)
	}
}
