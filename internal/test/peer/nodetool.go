package peer

import (
	"bufio"
	_ "embed"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

//go:embed Nodetool.java
var nodetoolSource []byte

// NodetoolSession runs many nodetool commands in one JVM, which saves seconds per command.
type NodetoolSession struct {
	t       testing.TB
	in      io.Writer
	results *bufio.Reader
}

// Result is the outcome of a command.
type Result struct {
	ExitCode       int
	Stdout, Stderr string
}

// NodetoolSession starts a JVM that runs until the test ends.
func (c *Cassandra) NodetoolSession(t testing.TB) *NodetoolSession {
	t.Helper()
	if _, err := exec.LookPath("javac"); err != nil {
		t.Skip("needs javac")
	}
	source := filepath.Join(c.dir, "Nodetool.java")
	if err := os.WriteFile(source, nodetoolSource, 0o644); err != nil {
		t.Fatal(err)
	}

	cmd := c.java(source, c.toolOptions(), nil)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited already
		_ = cmd.Wait()
	})
	return &NodetoolSession{t: t, in: in, results: bufio.NewReader(out)}
}

// Run runs one command. The arguments must include the node's address, and none may contain a line break.
func (s *NodetoolSession) Run(args ...string) Result {
	s.t.Helper()
	if _, err := io.WriteString(s.in, strings.Join(args, "\x00")+"\n"); err != nil {
		s.t.Fatalf("nodetool %v: %v", args, err)
	}

	var fields [3]string
	for i := range fields {
		text, err := s.results.ReadString(0)
		if err != nil {
			s.t.Fatalf("nodetool %v: %v", args, err)
		}
		fields[i] = strings.TrimSuffix(text, "\x00")
	}

	code, err := strconv.Atoi(fields[0])
	if err != nil {
		s.t.Fatalf("nodetool %v: %v", args, err)
	}
	return Result{ExitCode: code, Stdout: fields[1], Stderr: fields[2]}
}
