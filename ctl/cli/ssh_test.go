package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A node that is restarting may be back by the time of a second ssh login. A forwarded connection would then reach its
// admin port, which asks for a password, and that would stop a rolling command.
func TestSSHForwardsOnlyIfCtlCannotRun(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	tunnel := (&Context{Access: Access{Socket: filepath.Join(dir, "missing.sock")}}).tunnelCmd()
	tunnel.SetContext(t.Context())
	nodeIsDown := reportError(io.Discard, tunnel.RunE(tunnel, []string{"127.0.0.1:7199"}))

	const noLoginShell, commandNotFound = 1, 127
	for code, want := range map[int]string{
		nodeIsDown:      "tunnel failed",
		sshFailed:       "tunnel failed",
		noLoginShell:    "forwarded",
		commandNotFound: "forwarded",
	} {
		script := fmt.Sprintf(`#!/bin/sh
if [ "$1" = -W ]; then echo forwarded >&2; else echo tunnel failed >&2; fi
exit %d
`, code)
		if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		nc, err := sshSocket("db1", "")(t.Context(), "127.0.0.1:7199")
		if err == nil {
			_, err = io.ReadAll(nc)
			nc.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("exit code %d: got %v, want %q", code, err, want)
		}
	}
}
