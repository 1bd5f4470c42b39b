package ctl

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// losingCtl stands in for ctl, and deletes three rows just before the demo reads them.
const losingCtl = `#!/bin/sh
cql() { bin/ctl cql 127.0.0.1 19042 -e "CONSISTENCY ALL; $1"; }
if [ "$1 $2 $3" = "stress builtin read" ]; then
  for key in $(cql "SELECT key FROM stress.standard LIMIT 3" | grep -E '^ *-?[0-9]+$'); do
    cql "DELETE FROM stress.standard WHERE key = $key" >&2
  done
fi
exec bin/ctl "$@"
`

// TestDemo runs the script of make demo as it is, and with a planted loss.
func TestDemo(t *testing.T) {
	testenv.NeedLong(t)
	script, err := filepath.Abs("../.ci/demo")
	if err != nil {
		t.Fatal(err)
	}
	r := newReader(t)
	if err := os.WriteFile(filepath.Join(r.dir, "losing-ctl"), []byte(losingCtl), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		ctl, want string
		code      int
	}{{"bin/ctl", " 8000 acknowledged, 0 lost\n", 0}, {"./losing-ctl", " 8000 acknowledged, 3 lost\n", 1}} {
		temp := t.TempDir()
		var out bytes.Buffer
		cmd := exec.Command(script, c.ctl, "8000")
		cmd.Dir = r.dir
		cmd.Env = append(os.Environ(), "TMPDIR="+temp, "HOME="+r.dir)
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := r.host.Start(cmd); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait() // the exit code is checked below
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.HasSuffix(out.String(), c.want) {
			t.Errorf("with %s: exit code %d, want %d and %q:\n%s", c.ctl, code, c.code, c.want, &out)
		}
		if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
			t.Errorf("with %s: the demo has left %v (%v)", c.ctl, left, err)
		}
	}
}
