package nodetool

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
)

// TestSnapshotCommands compares messages and exit codes with those of nodetool 5.0.9.
func TestSnapshotCommands(t *testing.T) {
	const took = "Requested creating snapshot(s) for %s with snapshot name [x] and options {%s}\n"
	const done = "Snapshot directory: x\n"
	exists := report.Errorf(report.Conflict, "Snapshot x already exists.")
	for _, tt := range []struct {
		line  string
		err   error // the error that the node returns
		code  int
		out   string
		told  string
		asked string
	}{
		{"snapshot -t x", nil, 0, fmt.Sprintf(took, "[all keyspaces]", "skipFlush=false") + done, "",
			"{x [] [] false 0}"},
		{"snapshot -t x a b -sf", nil, 0, fmt.Sprintf(took, "[a, b]", "skipFlush=true") + done, "",
			"{x [a b] [] true 0}"},
		{"snapshot --tag x -cf t ks --ttl 1h", nil, 0, fmt.Sprintf(took, "[ks]", "skipFlush=false, ttl=1h") + done, "",
			"{x [ks] [ks.t] false 3600}"},
		{"snapshot -t x --column-family t ks", nil, 0, fmt.Sprintf(took, "[ks]", "skipFlush=false") + done, "",
			"{x [ks] [ks.t] false 0}"},
		{"snapshot -t x -kt ks.t,ks.wide", nil, 0, fmt.Sprintf(took, "[ks.t,ks.wide]", "skipFlush=false") + done, "",
			"{x [] [ks.t ks.wide] false 0}"},
		{"snapshot -t x ks", exists, 2, fmt.Sprintf(took, "[ks]", "skipFlush=false"),
			"error: Snapshot x already exists.\n", ""},
		{"snapshot -t x -cf t", nil, 2, fmt.Sprintf(took, "[all keyspaces]", "skipFlush=false"),
			"error: When specifying the table for a snapshot, you must specify one and only one keyspace\n", ""},
		{"snapshot -t x -kc ks.t ks", nil, 2, "",
			"error: When specifying the Keyspace table list (using -kt,--kt-list,-kc,--kc.list), you must not also " +
				"specify keyspaces to snapshot\n", ""},
		{"snapshot -t a/b", nil, 2, "", "error: Snapshot name cannot contain /\n", ""},
		{"snapshot -t x --ttl 10x ks", nil, 1, "",
			"ctl: Invalid duration: 10x Accepted units:[NANOSECONDS, MICROSECONDS,", ""},
		{"clearsnapshot", nil, 1, "", "ctl: Specify snapshot name or --all\nSee 'ctl help'", ""},
		{"clearsnapshot -t x --all", nil, 1, "", "Specify only one of snapshot name or --all", ""},
		{"clearsnapshot -t x a b", nil, 0, "Requested clearing snapshot(s) for [a, b] with snapshot name [x]\n", "",
			"{x [a b] <nil>}"},
		{"clearsnapshot --all", nil, 0, "Requested clearing snapshot(s) for [all keyspaces] with [all snapshots]\n", "",
			"{ [] <nil>}"},
		{"clearsnapshot --all --older-than 5h", nil, 0,
			"Requested clearing snapshot(s) for [all keyspaces] with [all snapshots] older than 18000 seconds.\n", "",
			""},
		{"clearsnapshot --all --older-than 5x", nil, 1, "",
			"Invalid duration: 5x Accepted units:[SECONDS, MINUTES, HOURS, DAYS] where", ""},
		{"clearsnapshot --all --older-than-timestamp 2022-12-03T10:15:30Z", nil, 0,
			"Requested clearing snapshot(s) for [all keyspaces] with [all snapshots] older than timestamp " +
				"2022-12-03T10:15:30Z\n", "", ""},
		{"clearsnapshot --all --older-than-timestamp 2022", nil, 1, "",
			"Parameter --older-than-timestamp has to be a valid instant in ISO format.", ""},
		{"clearsnapshot -t x --older-than 5h", nil, 1, "",
			"Specifying snapshot name together with --older-than flag is not allowed", ""},
		{"clearsnapshot -t x -o json", nil, 0, "{}\n", "", ""},
	} {
		f := &fakeNode{err: tt.err}
		code, out, errs := run(f, tt.line)
		if code != tt.code || out != tt.out ||
			!strings.HasPrefix(strings.TrimPrefix(errs, "ctl: "), strings.TrimPrefix(tt.told, "ctl: ")) ||
			(tt.told == "") != (errs == "") {
			t.Errorf("%s: code %d\n%s%s", tt.line, code, out, errs)
		}
		if tt.asked != "" && (len(f.asked) != 2 || fmt.Sprint(f.asked[1]) != tt.asked) {
			t.Errorf("%s: asked %v, want %s", tt.line, f.asked, tt.asked)
		}
	}
}

func TestListSnapshotsShowsDirectories(t *testing.T) {
	var out strings.Builder
	printSnapshots(&out, &out, report.SnapshotList{Snapshots: []report.Snapshot{
		{Name: "x", Directories: []string{"/a/x", "/b/x"}}, {Name: "y", Directories: []string{"/a/y"}}}}, false)
	if !strings.HasSuffix(out.String(), "0 bytes\n\nSnapshot directories:\n  /a/x\n  /b/x\n  /a/y\n") {
		t.Errorf("output does not end with the directories /a/x, /b/x and /a/y:\n%s", out.String())
	}
}
