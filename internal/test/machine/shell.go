package machine

import (
	"strings"
	"testing"
)

// Shell runs scripts on a host and checks their results. The hosts of package systemd have one too.
type Shell struct {
	t    testing.TB
	name string
	try  func(script string) (string, error)
}

// NewShell returns the Shell of a host. try runs a script there, and returns its output.
func NewShell(t testing.TB, name string, try func(script string) (string, error)) Shell {
	return Shell{t, name, try}
}

// Run ends the test unless the script succeeds, and fails it unless the output, which it returns, contains all of want.
func (s Shell) Run(script string, want ...string) string {
	s.t.Helper()
	out, err := s.try(script)
	if err != nil {
		s.t.Fatalf("%s$ %s\n%s\nscript failed: %v", s.name, script, out, err)
	}
	s.expect(script, out, want)
	return out
}

// Fail is like Run for a script that must fail.
func (s Shell) Fail(script string, want ...string) string {
	s.t.Helper()
	out, err := s.try(script)
	if err == nil {
		s.t.Fatalf("%s$ %s\n%s\nwant an error", s.name, script, out)
	}
	s.expect(script, out, want)
	return out
}

func (s Shell) expect(script, out string, want []string) {
	s.t.Helper()
	s.t.Logf("%s$ %s\n%s", s.name, script, out)
	for _, text := range want {
		if !strings.Contains(out, text) {
			s.t.Errorf("the output lacks %q", text)
		}
	}
}
