package ctl

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/test/netns"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// prompted matches the statements after the prompts in a cqlsh transcript.
var prompted = regexp.MustCompile(`(?m)^ {4}(?:cqlsh(?::\w+)?> | +\.\.\. )(.*)$`)

// balanced matches the result of a run that has ended within the default tolerance of 10%, and has no reservation.
var balanced = regexp.MustCompile(
	`(?m)^Result +: all (nodes|token ranges) are within (\d\.\d|10\.0)% of their share of bytes$`)

// reader follows the quickstart in its own network namespace, so it can use the addresses and ports in the text.
type reader struct {
	t    *testing.T
	dir  string
	host *netns.Host
	busy []func() // waits for commands in other terminals
}

func newReader(t *testing.T) *reader {
	network, err := netns.New(1)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(network.Close)
	r := &reader{t: t, dir: t.TempDir(), host: network.Hosts[0]}
	for _, name := range []string{"ctl", "helenus-agent"} {
		if err := os.MkdirAll(filepath.Join(r.dir, "bin"), 0o755); err != nil {
			t.Fatal(err)
		}
		testagent.BuildAs(t, filepath.Join(r.dir, "bin", name))
	}
	r.guarded()
	return r
}

// guard is a script that kills the remaining nodes when its standard input closes. Nodes of a lab outlive the process
// that started them, and this stops them even if the test process is killed.
const guard = `cat; for f in .lab/node*/agent.pid; do [ -e "$f" ] && kill -9 $(sed 's/.*"pid":\([0-9]*\).*/\1/' "$f"); done; true`

// guarded starts the guard, and shows the nodes' logs at the end if the test has failed.
func (r *reader) guarded() {
	cmd := exec.Command("sh", "-c", guard)
	cmd.Dir, cmd.SysProcAttr = r.dir, &syscall.SysProcAttr{Setsid: true}
	alive, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() {
		_ = alive.Close() // makes the guard kill the nodes
		if err := cmd.Wait(); err != nil {
			r.t.Error(err)
		}
		logs, err := filepath.Glob(filepath.Join(r.dir, ".lab", "node*", "agent.log"))
		for _, log := range logs {
			if text, err := os.ReadFile(log); err == nil && r.t.Failed() {
				r.t.Logf("%s:\n%s", log, text[max(0, len(text)-10_000):])
			}
		}
		if err != nil {
			r.t.Error(err)
		}
	})
}

// types runs a command from the quickstart, which must succeed, and returns its output. A command marked for another
// terminal runs in the background.
func (r *reader) types(line, input string) string {
	r.t.Helper()
	m := program.FindStringSubmatchIndex(line)
	name, args := line[m[2]:m[3]], words(strings.ReplaceAll(line[m[1]:], "$PWD", r.dir))
	if name == "ctl" && args[0] == "up" {
		args = append(args, "--timeout=30m") // do not fail on a slow machine
	}
	cmd := exec.Command("bin/"+name, args...)
	if name == "make" { // the binaries are already built
		makefile, err := filepath.Abs("../Makefile")
		if err != nil {
			r.t.Fatal(err)
		}
		cmd = exec.Command("make", append([]string{"-f", makefile, "-o", "build"}, args...)...)
	}
	var out bytes.Buffer
	cmd.Dir = r.dir
	cmd.Stdin = strings.NewReader(input)
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.Env = append(os.Environ(), "HOME="+r.dir, "XDG_CONFIG_HOME="+r.dir,
		"HELENUS_WRITE_REQUEST_TIMEOUT=5m", "HELENUS_READ_REQUEST_TIMEOUT=5m", "HELENUS_RANGE_REQUEST_TIMEOUT=5m")
	if err := r.host.Start(cmd); err != nil {
		r.t.Fatalf("%s: %v", line, err)
	}
	wait := func() {
		r.t.Helper()
		if err := cmd.Wait(); err != nil {
			r.t.Fatalf("the quickstart says: %s\n%v\n%s", line, err, out.String())
		}
		r.t.Logf("%s\n%s", line, out.String())
	}
	if strings.Contains(line, "# in another terminal") {
		r.busy = append(r.busy, wait)
		return ""
	}
	wait()
	return out.String()
}

// TestQuickstart runs the commands of the tour in order, and then checks that every row of its load
// and of its restored table exists.
func TestQuickstart(t *testing.T) {
	testenv.NeedLong(t)
	followTour(t, newReader(t))
}

// TestQuickstartWithOneAddress follows the tour on a machine that has only 127.0.0.1, as a Mac does. The reader's
// default cluster is another one, which cannot be reached, so any command that goes there fails.
func TestQuickstartWithOneAddress(t *testing.T) {
	testenv.NeedLong(t)
	r := newReader(t)
	if err := r.host.NarrowLoopback(); err != nil {
		t.Fatal(err)
	}
	production := ctlconfig.Login{Address: "203.0.113.1:7199", Username: "ops", Password: "secret", TLS: true}
	if _, err := ctlconfig.Save(filepath.Join(r.dir, "helenus", "ctl.yaml"), "prod", production); err != nil {
		t.Fatal(err)
	}

	if status := followTour(t, r); !strings.Contains(status, "UN  127.0.0.1:7002 ") {
		t.Errorf("ctl status does not tell the nodes apart:\n%s", status)
	}
}

// followTour returns the last output of ctl status.
func followTour(t *testing.T, r *reader) (status string) {
	_, text, begins := strings.Cut(pages(t)["../docs/applications/quickstart.md"], "\n## Try it\n")
	text, _, ends := strings.Cut(text, "\n## Next steps\n")
	if !begins || !ends || !strings.Contains(text, "`make down` stops them") {
		t.Fatal("the quickstart has no tour")
	}
	var commands int
	for _, block := range regexp.MustCompile(`(?m)(?:^(?: {4}.*)?\n)+`).FindAllString(text, -1) {
		var statements strings.Builder
		for _, line := range prompted.FindAllStringSubmatch(block, -1) {
			statements.WriteString(strings.TrimPrefix(line[1], "EXIT") + "\n")
		}
		if strings.Contains(block, "$ cqlsh\n") {
			r.types("bin/ctl --cluster lab cql", statements.String())
		}
		for _, line := range typed.FindAllStringSubmatch(block, -1) {
			if dir, ok := strings.CutPrefix(line[1], "mkdir -p "); ok {
				if err := os.MkdirAll(filepath.Join(r.dir, dir), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			if m := program.FindStringIndex(line[1]); m == nil || m[0] > 0 || strings.HasPrefix(line[1], "make test") {
				continue
			}
			out := r.types(line[1], "")
			if strings.Contains(line[1], "balance run") && !balanced.MatchString(out) {
				t.Errorf("the run has not ended within its tolerance:\n%s", out)
			}
			commands++
		}
		for _, wait := range r.busy {
			wait()
		}
		r.busy = nil
	}
	if commands < 10 {
		t.Errorf("the quickstart has only %d commands", commands)
	}
	if out := r.types("bin/ctl --cluster lab cql",
		"CONSISTENCY QUORUM\nSELECT count(*) FROM stress.standard;\n"); !strings.Contains(out, " 200000\n") {
		t.Errorf("of 200,000 rows are left:\n%s", out)
	}
	out := r.types("bin/ctl --cluster lab cql", "SELECT flight FROM tour.flights;\n")
	if !strings.Contains(out, "(2 rows)") {
		t.Errorf("the dropped table has come back as:\n%s", out)
	}
	status = r.types("bin/ctl --cluster lab status", "")
	if !strings.Contains(status, "\nBackup: ") {
		t.Errorf("ctl status does not mention the backup:\n%s", status)
	}
	r.types("make down", "")
	return status
}
