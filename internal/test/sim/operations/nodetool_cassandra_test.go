package operations

import (
	"context"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/peer"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// This file compares ctl, under the name nodetool, with Cassandra's nodetool. One script runs on both.
const (
	sharedScript     = "testdata/nodetool/cassandra/script.txt"
	recordedResults  = "testdata/nodetool/cassandra/recorded.txt"    // of Cassandra
	knownDifferences = "testdata/nodetool/cassandra/differences.txt" // golden
	differencesPage  = "../../../../docs/operations/nodetool.md"
)

// TestNodetoolMatchesCassandra compares the exit code of each command, and the shape of its output, with the recording.
// With -rewrite it accepts the differences, but the docs must still name each command that has one.
func TestNodetoolMatchesCassandra(t *testing.T) {
	s := readScripts(t, sharedScript)[0]
	lines := s.nodetoolLines()
	theirs := readRecording(t, lines)
	ours, err := s.run(t, false)
	if err != nil {
		t.Fatal(err)
	}

	_, documented, _ := strings.Cut(readText(t, differencesPage), "\n## Differences from nodetool\n")
	documented, _, _ = strings.Cut(documented, "\n## ")
	var got strings.Builder
	got.WriteString("# What only Cassandra's nodetool prints (-), and what only Helenus prints (+).\n")
	for i, line := range lines {
		found := differences(theirs[i], ours[i])
		if len(found) == 0 {
			continue
		}
		fmt.Fprintf(&got, "\n$ nodetool %s\n%s\n", line, strings.Join(found, "\n"))
		name := commandOf(line)
		if !regexp.MustCompile("`(ctl )?" + name + "[ `]").MatchString(documented) {
			t.Errorf("nodetool %s differs, but %s does not list %s", line, differencesPage, name)
		}
	}

	if testenv.Rewrite() {
		writeText(t, knownDifferences, got.String())
	}
	if want := readText(t, knownDifferences); got.String() != want {
		gotLines, wantLines := strings.Split(got.String(), "\n"), strings.Split(want, "\n")
		t.Errorf("the differences are not those in %s; fix them, or run with -rewrite\nnew: %q\ngone: %q",
			knownDifferences, missingFrom(wantLines, gotLines), missingFrom(gotLines, wantLines))
	}
}

// TestEverySharedCommandIsCompared fails for a command of nodetool that the script does not run.
func TestEverySharedCommandIsCompared(t *testing.T) {
	lines := readScripts(t, sharedScript)[0].nodetoolLines()
	// Cassandra 5.0 lacks these, although some group or extend its commands.
	own := []string{"bootstrap", "repair_admin", "diskusage", "recover", "enablethrift", "disablethrift",
		"statusthrift"}
	for _, f := range nodetoolFeatures() {
		name := f.String()
		if f.flag != nil || slices.Contains(own, name) || f.cmd.Parent().Name() == "repair" {
			continue
		}
		if !slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line+" ", name+" ") }) {
			t.Errorf("%s does not run nodetool %s", sharedScript, name)
		}
	}
}

// TestSnapshotRetentionLoop follows a script from a public runbook, which keeps the newest two snapshots:
//
//	for s in $(nodetool listsnapshots | grep daily_ | awk '{print $1}' | uniq | head -n -2); do
//	    nodetool clearsnapshot -t $s
//	done
//
// Any other line with a snapshot's name would count as a snapshot, and the loop would then delete too many.
func TestSnapshotRetentionLoop(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		n, run := r.Nodes[0], &scriptRun{CtlSession: r.NewCtlSession(context.Background())}
		nodetool := func(line string) string {
			if err := run.nodetool(n, strings.Fields(line)); err != nil {
				t.Fatal(err)
			}
			return run.Out
		}
		listed := func() (names []string) {
			for line := range strings.Lines(nodetool("listsnapshots")) {
				if strings.Contains(line, "daily_") && !slices.Contains(names, strings.Fields(line)[0]) {
					names = append(names, strings.Fields(line)[0])
				}
			}
			return names
		}

		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY)")
		r.Must(n, helenus.One, "INSERT INTO ks.t (k) VALUES (1)")
		for day := 1; day <= 4; day++ {
			nodetool(fmt.Sprintf("snapshot -t daily_%d ks", day))
		}

		names := listed()
		for _, name := range names[:max(0, len(names)-2)] {
			nodetool("clearsnapshot -t " + name)
		}
		if got, want := listed(), []string{"daily_3", "daily_4"}; !slices.Equal(got, want) {
			t.Errorf("the loop has kept %q, want %q", got, want)
		}
	})
}

// TestPeerNodetool records the script on a Cassandra node, which takes about two minutes:
//
//	HELENUS_WITH=cassandra go test ./internal/test/sim/operations -run TestPeerNodetool -rewrite
func TestPeerNodetool(t *testing.T) {
	if !testenv.Rewrite() {
		t.Skip("records nodetool only with -rewrite")
	}
	node := peer.Start(t, peer.Options{Datacenter: "dc1", Tokens: []string{"0"},
		YAML: "materialized_views_enabled: true\nauthenticator: PasswordAuthenticator\n" +
			"cidr_authorizer: {class_name: CassandraCIDRAuthorizer}\n",
		OwnYAML: func(_, dir string) string { return "audit_logging_options: {audit_logs_dir: " + dir + "/audit}\n" }})
	r := &peerScriptRun{t: t, node: node, conn: logIn(t, node), session: node.NodetoolSession(t)}
	r.script.vars = map[string]string{"tmp": node.Dir()}

	s := readScripts(t, sharedScript)[0]
	for _, one := range s.steps {
		r.step(one)
	}

	text := "# The results of script.txt on Cassandra " + peer.Release + ", recorded by TestPeerNodetool.\n"
	for i, line := range s.nodetoolLines() {
		text += "\n" + formatResult(line, r.results[i])
	}
	writeText(t, recordedResults, strings.ReplaceAll(text, node.Dir(), "/var/lib/cassandra"))
}

// logIn connects as the default superuser, which Cassandra creates some time after its start.
func logIn(t *testing.T, node *peer.Cassandra) (conn *client.Conn) {
	config := client.Config{Username: "cassandra", Password: "cassandra",
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}}
	testagent.Eventually(t, "the default superuser", func() string {
		var err error
		if conn, err = client.Connect(t.Context(), net.JoinHostPort(node.Address(), "9042"), config); err != nil {
			return err.Error()
		}
		return ""
	})
	t.Cleanup(func() { conn.Close() })
	return conn
}

// peerScriptRun runs the steps of a script on Cassandra.
type peerScriptRun struct {
	t       *testing.T
	node    *peer.Cassandra
	conn    *client.Conn
	session *peer.NodetoolSession
	script  scriptRun // only its variables and its last output
	last    []string  // the arguments of the last nodetool step
	results []peer.Result
}

func (r *peerScriptRun) step(s step) {
	switch s.verb {
	case "cql":
		r.exec(s.text)
	case "fill":
		r.exec(harness.FillStatements(s.args)...)
	case "nodetool":
		r.last = strings.Fields("-h " + r.node.Address() + " " + r.script.expand(s.text))
		r.results = append(r.results, r.runLast())
	case ">", "!":
		r.await(s)
	case "wait": // the check that follows it polls
	default:
		r.t.Fatalf("%s: cannot run %s on Cassandra", s.place, s.verb)
	}
}

func (r *peerScriptRun) exec(texts ...string) {
	for _, text := range texts {
		if _, err := r.conn.Do(r.t.Context(), r.conn.QueryRequest(text)); err != nil {
			r.t.Errorf("%.100s: %v", text, err)
		}
	}
}

func (r *peerScriptRun) runLast() peer.Result {
	result := r.session.Run(r.last...)
	r.t.Log(formatResult(strings.Join(r.last, " "), result))
	r.script.Out = result.Stdout
	return result
}

// await repeats the last command until its output passes a check.
func (r *peerScriptRun) await(check step) {
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	deadline := time.Now().Add(time.Minute)
	for r.script.step(check) != nil {
		if now := <-ticker.C; now.After(deadline) {
			r.t.Errorf("%s: the output is\n%s", check.place, r.script.Out)
			return
		}
		r.results[len(r.results)-1] = r.runLast()
	}
}

// nodetoolLines returns the arguments of each nodetool step.
func (s script) nodetoolLines() (lines []string) {
	for _, one := range s.steps {
		if one.verb == "nodetool" {
			lines = append(lines, one.text)
		}
	}
	return lines
}

func commandOf(line string) string { return strings.Fields(strings.TrimPrefix(line, "-pp "))[0] }

// formatResult returns the entry of a command in the recording. It leaves out Java's stack traces.
func formatResult(line string, r peer.Result) string {
	var text strings.Builder
	fmt.Fprintf(&text, "$ nodetool %s\n", line)
	for one := range strings.Lines(r.Stdout) {
		fmt.Fprintf(&text, "out|%s\n", strings.TrimSuffix(one, "\n"))
	}
	stderr, _, _ := strings.Cut(r.Stderr, "-- StackTrace --")
	for one := range strings.Lines(stderr) {
		fmt.Fprintf(&text, "err|%s\n", strings.TrimSuffix(one, "\n"))
	}
	fmt.Fprintf(&text, "exit|%d\n", r.ExitCode)
	return text.String()
}

// readRecording returns Cassandra's result for each of the lines.
func readRecording(t *testing.T, lines []string) (results []peer.Result) {
	var recorded []string
	for _, entry := range strings.Split(readText(t, recordedResults), "\n$ nodetool ")[1:] {
		line, rest, _ := strings.Cut(entry, "\n")
		recorded = append(recorded, line)

		var r peer.Result
		for one := range strings.Lines(rest) {
			switch kind, text, _ := strings.Cut(one, "|"); kind {
			case "out":
				r.Stdout += text
			case "err":
				r.Stderr += text
			case "exit":
				r.ExitCode, _ = strconv.Atoi(strings.TrimSpace(text))
			}
		}
		results = append(results, r)
	}
	if !slices.Equal(recorded, lines) {
		t.Fatalf("%s has changed; record it again with TestPeerNodetool", sharedScript)
	}
	return results
}

// nodetoolUsageError is what nodetool prints on standard output for an invalid command. ctl uses standard error.
var nodetoolUsageError = regexp.MustCompile(`(?ms)^nodetool: .*^See 'nodetool help'.*`)

// differences lists what a script could notice. The wording of errors is not compared.
func differences(theirs, ours peer.Result) (found []string) {
	if theirs.ExitCode != ours.ExitCode {
		found = append(found, fmt.Sprintf("exit code %d instead of %d", ours.ExitCode, theirs.ExitCode))
	}
	if ours.ExitCode == 0 && ours.Stderr != "" && theirs.Stderr == "" {
		found = append(found, "on standard error: "+strings.Join(shapesOf(ours.Stderr), " "))
	}

	want, got := shapesOf(nodetoolUsageError.ReplaceAllString(theirs.Stdout, "")), shapesOf(ours.Stdout)
	lacking, added := missingFrom(got, want), missingFrom(want, got)
	for _, line := range lacking {
		found = append(found, strings.TrimSpace("- "+line))
	}
	for _, line := range added {
		found = append(found, strings.TrimSpace("+ "+line))
	}
	if !slices.Equal(missingFrom(lacking, want), missingFrom(added, got)) {
		found = append(found, "the lines are in another order")
	}
	return found
}

// missingFrom returns the lines that are not in the list.
func missingFrom(list, lines []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(list, line) })
}

// variableParts are the parts of a line that depend on the node or on the moment, in the order of their replacement.
var variableParts = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`), "UUID"},
	{regexp.MustCompile(`/(var|tmp|data)/[^\s,\]]*`), "PATH"},
	{regexp.MustCompile(`\d+\.\d+\.\d+\.\d+`), "ADDRESS"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+`), "TIME"},
	{regexp.MustCompile(`(\tName|GitSHA): .*`), "$1: NAME"},
	{regexp.MustCompile(`(^| )(cassandra|anonymous) `), "${1}USER "},
	{regexp.MustCompile(`^UUID +\w+ +\w+ +TIME`), "UUID KEYSPACE TABLE TIME"}, // compactionhistory
	{regexp.MustCompile(`\{\d+:\d+(, \d+:\d+)*\}`), "{ROWS}"},                 // compactionhistory
	{regexp.MustCompile(`^[A-Z_][A-Z_\d]+ +\d`), "MESSAGE_TYPE 0"},            // tpstats
	{regexp.MustCompile(`^( *"\w+") ?: (.*?),?$`), "$1: $2"},                  // JSON
	{regexp.MustCompile(`-?\d+(\.\d+)?(E-?\d+)?|NaN`), "#"},
	{regexp.MustCompile(`# (bytes|[KMG]iB)\b`), "SIZE"},
	{regexp.MustCompile(` +`), " "}, // padding depends on the values
	{regexp.MustCompile(` ?\t ?`), "\t"},
	{regexp.MustCompile(` $`), ""},
}

// shapesOf returns the lines of an output without their variable parts. It lists each shape once, because the number of
// rows in a table varies too.
func shapesOf(output string) (shapes []string) {
	for line := range strings.Lines(output) {
		line = strings.TrimSuffix(line, "\n")
		for _, part := range variableParts {
			line = part.pattern.ReplaceAllString(line, part.with)
		}
		if !slices.Contains(shapes, line) {
			shapes = append(shapes, line)
		}
	}
	return shapes
}

func readText(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func writeText(t *testing.T, name, text string) {
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
