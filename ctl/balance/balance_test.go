package balance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus/balance"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// ringNode is a fake node whose ring and keyspaces are set by the test.
type ringNode struct {
	ring    report.Ring
	cluster report.Cluster
	err     error
}

// Do implements operation.Node.
func (n *ringNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	return operation.Handlers{
		operation.Version.By(func(context.Context, report.Empty) (report.Version, error) {
			return report.Version{Helenus: "1.0"}, n.err
		}),
		operation.Ring.By(func(context.Context, report.KeyspaceRequest) (report.Ring, error) { return n.ring, n.err }),
		operation.DescribeCluster.By(func(context.Context, report.Empty) (report.Cluster, error) {
			return n.cluster, n.err
		}),
	}.Do(ctx, s, request)
}

func (n *ringNode) set(t *testing.T, what string, text string, down string) {
	t.Helper()
	if down != "" {
		n.err = &operation.Unreachable{Address: down, Cause: errors.New("connection refused")}
		return
	}
	var into any = &n.ring
	if what == "cluster" {
		into = &n.cluster
	}
	if err := json.Unmarshal([]byte(text), into); err != nil {
		t.Fatal(err)
	}
}

// TestBalance runs data-driven tests with these commands:
//
//	file NAME          a file in the working directory
//	node ring|cluster  the fake node's response
//	ctl [stdin=NAME]   a command line; optionally preceded by variables
//
// ctl prints the exit code if it is not 0, standard output, standard error.
func TestBalance(t *testing.T) {
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	datadriven.Walk(t, filepath.Join(here, "testdata"), func(t *testing.T, path string) {
		n := &ringNode{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "file":
				if err := os.WriteFile(d.CmdArgs[0].Key, []byte(d.Input), 0o644); err != nil {
					t.Fatal(err)
				}
				return ""
			case "node":
				down := ""
				d.MaybeScanArgs(t, "down", &down)
				n.set(t, d.CmdArgs[0].Key, d.Input, down)
				return ""
			case "ctl":
				return runLine(t, n, d)
			}
			d.Fatalf(t, "no command %q", d.Cmd)
			return ""
		})
	})
}

// runLine runs one command line.
func runLine(t *testing.T, n operation.Node, d *datadriven.TestData) string {
	t.Helper()
	var stdin []byte
	name := ""
	if d.MaybeScanArgs(t, "stdin", &name) {
		var err error
		if stdin, err = os.ReadFile(name); err != nil {
			t.Fatal(err)
		}
	}
	vars := map[string]string{"LANG": "C.UTF-8"}
	args := strings.Fields(d.Input)
	for len(args) > 0 && strings.Contains(args[0], "=") && !strings.HasPrefix(args[0], "-") {
		key, value, _ := strings.Cut(args[0], "=")
		vars[key] = value
		args = args[1:]
	}
	var stdout, stderr bytes.Buffer
	code := cli.Run(t.Context(),
		cli.Env{Args: args, In: bytes.NewReader(stdin), Out: &stdout, Err: &stderr, Terminal: vars["TTY"] != "",
			Getenv: func(name string) string { return vars[name] }, Dial: func(string) operation.Node { return n }},
		Module())
	out := strings.ReplaceAll(stdout.String(), "\x1b", "ESC")
	if save := ""; d.MaybeScanArgs(t, "save", &save) {
		if err := os.WriteFile(save, stdout.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
		out = ""
	}
	if code != 0 {
		out = fmt.Sprintf("exit code %d\n", code) + out
	}
	return out + stderr.String()
}

// TestPlanRoundTrip checks that verify and show accept what plan prints.
func TestPlanRoundTrip(t *testing.T) {
	t.Chdir(t.TempDir())
	ring := `{"circumference":300,"min":0,"nodes":[{"id":"a","tokens":[0]},{"id":"b","tokens":[90]},{"id":"c","tokens":[200]}],"keyspaces":[{"name":"k","strategy":"SimpleStrategy","rf":2}]}`
	if err := os.WriteFile("ring.json", []byte(ring), 0o644); err != nil {
		t.Fatal(err)
	}
	run := func(line string) (int, string) {
		var out, errs bytes.Buffer
		code := cli.Run(t.Context(),
			cli.Env{Args: strings.Fields("balance " + line + " --ring-file ring.json"), Out: &out, Err: &errs},
			Module())
		return code, out.String() + errs.String()
	}
	code, text := run("plan -o json")
	p, err := balance.ParsePlan([]byte(text))
	if code != 0 || err != nil || p.Schema != balance.PlanSchema || p.Summary.Moves != 1 {
		t.Fatalf("plan -o json: exit code %d, parse error %v, want 0 and a plan of the current schema with 1 move:\n%s",
			code, err, text)
	}
	if err := os.WriteFile("plan.json", []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, verb := range []string{"verify plan.json", "show plan.json", "show plan.json -o svg",
		"show plan.json -o commands", "show plan.json -o yaml"} {
		if code, text := run(verb); code != 0 || text == "" {
			t.Errorf("%s: %d\n%s", verb, code, text)
		}
	}
	code, text = run("show -o json")
	r, err := balance.Parse([]byte(text))
	if code != 0 || err != nil || r.Hash() != p.RingHash {
		t.Errorf("the ring is not read back: %d %v\n%s", code, err, text)
	}
}

func TestParseFractionAndBytes(t *testing.T) {
	for in, want := range map[string]balance.Decimal{"": "", "5%": "0.05", "0.05": "0.05", "12.5%": "0.125", "0": "0",
		"100%": "1"} {
		if got, ok := parseFraction(in); !ok || got != want {
			t.Errorf("%q is %q %t, not %q", in, got, ok, want)
		}
	}
	for in, want := range map[string]balance.Amount{"": "", "1000": "1000", "1.5KiB": "1536", "20GB": "20000000000",
		"200 MiB": "209715200"} {
		if got, ok := parseBytes(in); !ok || got != want {
			t.Errorf("%q is %q %t, not %q", in, got, ok, want)
		}
	}
	for _, in := range []string{"x", "%", "1/2", "1e9", "0x10", "5%%"} {
		if got, ok := parseFraction(in); ok {
			t.Errorf("%q is read as %q", in, got)
		}
		if got, ok := parseBytes(in); ok {
			t.Errorf("%q is read as %q", in, got)
		}
	}
}

// TestRunRejectsLeave checks that balance run refuses a goal that needs more than token moves.
func TestRunRejectsLeave(t *testing.T) {
	node := &ringNode{
		ring: report.Ring{Members: []report.Member{{Address: "10.0.0.7", Liveness: report.Up,
			Movement: report.Normal, Tokens: []string{"1"}}}},
		cluster: report.Cluster{Partitioner: "Murmur3Partitioner"},
	}
	if out := runLine(t, node,
		&datadriven.TestData{Input: "balance run --leave 10.0.0.7 --dry-run"}); !strings.Contains(out,
		"use ctl decommission to remove them") {
		t.Errorf("output of run --leave = %q, want a pointer to ctl decommission", out)
	}
}

// interruptingWriter cancels a command when it prints something, as an operator does with Ctrl-C.
type interruptingWriter struct {
	text   strings.Builder
	cancel context.CancelFunc
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	w.cancel()
	return w.text.Write(p)
}

func TestRunInterruptedWhilePlanning(t *testing.T) {
	member := func(address, token string) report.Member {
		return report.Member{Address: address, Liveness: report.Up, Movement: report.Normal, Tokens: []string{token}}
	}
	node := &ringNode{
		ring:    report.Ring{Members: []report.Member{member("10.0.0.1", "1"), member("10.0.0.2", "2")}},
		cluster: report.Cluster{Partitioner: "Murmur3Partitioner"},
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stderr := &interruptingWriter{cancel: cancel}

	code := cli.Run(ctx, cli.Env{Args: []string{"balance", "run"}, Out: io.Discard, Err: stderr,
		Dial: func(string) operation.Node { return node }}, Module())
	const want = "Planning the moves for 2 nodes; nothing is moved until the plan is printed.\n" +
		"ctl: interrupted while planning; nothing was moved\n"
	if got := stderr.text.String(); code != cli.ExitUsage || got != want {
		t.Errorf("exit code %d and %q, want 1 and %q", code, got, want)
	}
}

func TestRunRejectsFlagsWithoutEffect(t *testing.T) {
	for flags, want := range map[string]string{
		"--throughput 1MiB/s":         "ctl setstreamthroughput",
		"--frontier 2":                "add --dry-run",
		"--delay 500ms":               "whole number of seconds",
		"--cleanup each":              "use needed or deferred",
		"--sizes token":               "measures its own sizes",
		"--ring-file ring.json":       "reads the ring from the node",
		"plan.json --objective bytes": "no effect on a saved plan",
		"plan.json --max-byte-skew 1": "no effect on a saved plan",
	} {
		out := runLine(t, &ringNode{}, &datadriven.TestData{Input: "balance run " + flags})
		if !strings.HasPrefix(out, "exit code 1") || !strings.Contains(out, want) {
			t.Errorf("run %s = %q, want an error with %q", flags, out, want)
		}
	}
}

func TestRunHelpShowsTenFlags(t *testing.T) {
	ownFlags := func(command string) string {
		help := runLine(t, &ringNode{}, &datadriven.TestData{Input: "balance " + command + " --help"})
		_, flags, _ := strings.Cut(help, "\nFlags:")
		flags, _, _ = strings.Cut(flags, "Global Flags:")
		return flags
	}
	if flags := ownFlags("run"); strings.Count(flags, "\n      --") != 10 {
		t.Errorf("the flags of run are:%s", flags)
	}
	if flags := ownFlags("plan"); !strings.Contains(flags, "--max-moves") || !strings.Contains(flags, "--slack") {
		t.Errorf("the flags of plan are:%s", flags)
	}
}
