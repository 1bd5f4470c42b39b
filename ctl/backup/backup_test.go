package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
)

// cannedNode responds to every operation with one value, which may be an error or nil for the zero response.
type cannedNode struct {
	response any
	sent     string // the name and the request of the last operation
}

func (n *cannedNode) Do(_ context.Context, s *operation.Spec, request any) (any, error) {
	text, _ := json.Marshal(request)
	n.sent = s.Name + " " + string(text)
	if err, ok := n.response.(error); ok {
		return nil, err
	} else if n.response == nil {
		return reflect.Zero(s.Response).Interface(), nil
	}
	return n.response, nil
}

// ctl runs ctl backup, and returns its output without trailing spaces.
func (n *cannedNode) ctl(line string) (code int, out, errs string) {
	var stdout, stderr bytes.Buffer
	code = cli.Run(context.Background(), cli.Env{Args: strings.Fields("backup " + line), Out: &stdout, Err: &stderr,
		Dial: func(string) operation.Node { return n }}, Module())
	for line := range strings.Lines(stdout.String()) {
		out += strings.TrimRight(line, " \n") + "\n"
	}
	return code, out, stderr.String()
}

func TestFlagsBecomeRequests(t *testing.T) {
	for line, want := range map[string]string{
		"enable s3://b/p":        `backup_enable {"url":"s3://b/p"}`,
		"enable --retention 30d": `backup_enable {"retention_seconds":2592000}`,
		"enable --base-interval 2h --archive-interval 5s --drill-interval 1m": `backup_enable {"base_seconds":7200,` +
			`"archive_seconds":5,"drill_seconds":60}`,
		"enable --rate-limit 1KiB/s --log-limit 2MiB":    `backup_enable {"bytes_per_second":1024,"log_bytes":2097152}`,
		"enable --rate-limit none --drill-interval none": `backup_enable {"drill_seconds":0,"bytes_per_second":0}`,
		"enable --encrypt-to none --datacenters all":     `backup_enable {"recipients":[],"datacenters":[]}`,
		"enable --datacenters a,b":                       `backup_enable {"datacenters":["a","b"]}`,
		"disable":                                        `backup_disable {}`,
		"now":                                            `backup_now {}`,
		"prune":                                          `backup_prune {}`,
		"verify --quick --from s3://b":                   `backup_verify {"from":"s3://b","quick":true}`,
		"list k.t --from s3://b --datacenters a": `backup_list {"from":"s3://b","keyspace":"k","table":"t",` +
			`"datacenters":["a"]}`,

		"enable --retention 7":            "",
		"enable --retention 213504d":      "", // it overflows to 25 minutes
		"enable --drill-interval 500ms":   "",
		"enable --log-limit 16777217TiB":  "",
		"enable --rate-limit 1MB":         "",
		"enable --encrypt-to missing.pub": "",
		"enable --encrypt-to age1typo":    "",
		"enable --encrypt-to /dev/null":   "",
	} {
		n := new(cannedNode)
		if code, _, errs := n.ctl(line); n.sent != want || (want == "" && code != cli.ExitUsage) {
			t.Errorf("%s: sent %q, want %q; code %d, %s", line, n.sent, want, code, errs)
		}
	}
}

func TestJobDecidesExitCode(t *testing.T) {
	n := &cannedNode{response: report.Job{State: report.Done, Summary: "all 3 objects are intact"}}
	if code, out, _ := n.ctl("verify"); code != cli.ExitOK || out != "Done: all 3 objects are intact.\n" {
		t.Errorf("code %d, %q", code, out)
	}
	n.response = report.Job{State: report.Failed, Error: "found 2 problems"}
	if code, _, errs := n.ctl("verify"); code != cli.ExitFailure || !strings.Contains(errs, "found 2 problems") {
		t.Errorf("code %d, %q", code, errs)
	}
}

func TestKeygen(t *testing.T) {
	n, file := new(cannedNode), filepath.Join(t.TempDir(), "key")
	_, public, _ := n.ctl("keygen " + file)
	code, _, _ := n.ctl("keygen " + file) // must leave the first key in place
	info, err := os.Stat(file)
	if err != nil || info.Mode().Perm() != 0o600 || code != cli.ExitUsage {
		t.Fatalf("%v, %v; the second keygen exits with %d", info, err, code)
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	private, err := os.ReadFile(file)
	check(err)
	keys, err := bucket.ParseKeys(string(private))
	check(err)
	to, err := bucket.ParseRecipients([]string{public})
	check(err)
	var sealed bytes.Buffer
	w, err := to.Encrypt(&sealed)
	check(err)
	check(w.Close())
	r, err := keys.Decrypt(&sealed)
	check(err)
	_, err = io.ReadAll(r)
	check(err)

	for _, mistake := range []string{file, strings.Split(string(private), "\n")[1]} {
		_, _, errs := n.ctl("enable --encrypt-to " + mistake)
		if n.sent != "" || !strings.Contains(errs, "private key") || strings.Contains(errs, privatePrefix) {
			t.Errorf("a private key was not refused, or has leaked: sent %q, printed %q", n.sent, errs)
		}
	}
	_, other, err := bucket.GenerateKey()
	check(err)
	check(os.WriteFile(file+".pub", []byte("# ours\n\n"+public), 0o644))
	n.ctl("enable --encrypt-to " + file + ".pub --encrypt-to " + other)
	if want := `backup_enable {"recipients":["` + strings.TrimSpace(public) + `","` + other + `"]}`; n.sent != want {
		t.Errorf("sent %s, want %s", n.sent, want)
	}
}

// before returns a time some seconds before noon.
func before(seconds int) *time.Time { return new(time.Date(2030, 1, 2, 12, 0, -seconds, 0, time.UTC)) }

func TestStatus(t *testing.T) {
	for _, tt := range []struct {
		change func(*report.BackupStatus)
		code   int
		want   string
	}{
		{func(*report.BackupStatus) {}, cli.ExitOK, `OK: the backup is current

Restorable to: 2030-01-02T11:59:52Z (8 seconds ago)
Objects seen : 2 seconds ago
Last drill   : passed 2 hours ago, with 40 partitions
URL          : s3://b/p
Retention    : 7 days
Base backups : every 1 day, at most 64 MiB/s per node
Commit log   : archived every 10 seconds; up to 16 GiB per node can wait for its upload
Encryption   : none
Datacenters  : all
Drills       : none

Node      Log archived   Base backup  Pending  Uploaded since start
10.0.0.1  3 seconds ago  1 hour ago   0 bytes  5 GiB
`},
		{func(s *report.BackupStatus) { s.Nodes[0] = report.BackupNode{Address: "a", Problem: "denied"} },
			cli.ExitWarning, "Problem on a: denied"},
		{func(s *report.BackupStatus) { s.Health.Drill.State, s.Health.Drill.Error = report.Failed, "no key" },
			cli.ExitWarning, "failed 2 hours ago: no key"},
		{func(s *report.BackupStatus) { s.Nodes[0].RestoreBytes, s.Nodes[0].RestoreBytesMax = 3<<30, 2<<30 },
			cli.ExitWarning, "needs up to 3 GiB, and an equal machine has 2 GiB"},
		{func(s *report.BackupStatus) { s.Health.DrillOverdue = true }, cli.ExitWarning, "drills are not running"},
		{func(s *report.BackupStatus) { s.Health.Missing = "x" }, cli.ExitWarning, "has lost objects"},
		{func(s *report.BackupStatus) { s.Health.ArchivedObjects = "x" }, cli.ExitWarning, "WARNING: x"},
		{func(s *report.BackupStatus) { s.Health.Diverged = true }, cli.ExitCritical, "--new-history"},
		{func(s *report.BackupStatus) { s.Health.Problem = "full" }, cli.ExitCritical, "restorable: full"},
		{func(s *report.BackupStatus) { s.Health.Restorable = nil }, cli.ExitCritical, "nothing can be restored"},
		{func(s *report.BackupStatus) { s.CheckAgeSeconds = 11 }, cli.ExitOK, "(19 seconds ago)"},
		{func(s *report.BackupStatus) { s.CheckAgeSeconds = 11 }, cli.ExitOK, " 11 seconds ago"},
		{func(s *report.BackupStatus) { s.Settings.Enabled = false }, cli.ExitCritical, "disabled"},
		{func(s *report.BackupStatus) { *s = report.BackupStatus{} }, cli.ExitCritical, "not enabled"},
	} {
		s := report.BackupStatus{
			Settings: report.BackupSettings{Enabled: true, URL: "s3://b/p", BaseSeconds: 86400, ArchiveSeconds: 10,
				RetentionSeconds: 7 * 86400, BytesPerSecond: 64 << 20, LogBytes: 16 << 30},
			Health: &report.BackupHealth{Checked: *before(0), Restorable: before(8), ObjectsSeen: before(2),
				Drill: &report.Restore{State: report.Done, Ended: before(7200), Drill: &report.Drill{Partitions: 40}}},
			Nodes: []report.BackupNode{
				{Address: "10.0.0.1", Archived: before(3), OldestBase: before(3600), Uploaded: 5 << 30}},
		}
		tt.change(&s)
		n := &cannedNode{response: s}
		if code, out, _ := n.ctl("status"); code != tt.code || !strings.Contains(out, tt.want) {
			t.Errorf("code %d, want %d and %s in\n%s", code, tt.code, tt.want, out)
		}
		if code, out, _ := n.ctl("status -o json"); code != tt.code || !json.Valid([]byte(out)) {
			t.Errorf("-o json: code %d, want %d\n%s", code, tt.code, out)
		}
	}
	for _, line := range []string{"status", "status --typo", "status extra", "status -o xml"} {
		if code, _, errs := (&cannedNode{response: errors.New("broken")}).ctl(line); code != cli.ExitUnknown {
			t.Errorf("%s: code %d, %s", line, code, errs)
		}
	}
}

func TestList(t *testing.T) {
	n := &cannedNode{response: report.BackupList{URL: "s3://b/p", Cluster: "shop",
		Windows: []report.BackupWindow{{From: *before(7199), To: *before(0)}},
		Dropped: []report.BackupDrop{
			{Keyspace: "k", Table: "twice", Time: *before(30)},
			{Keyspace: "k", Table: "live", Time: *before(20), InUse: true},
			{Keyspace: "k", Table: "twice", Time: *before(10)},
		},
		Nodes: []report.BackupChain{
			{HostID: "one", Archived: before(0), NewestBase: before(60), Objects: 7, Bytes: 1 << 30},
			{HostID: "two", Objects: 1, Bytes: 1 << 29, Problems: []string{"object x is missing"}},
		}}}
	const want = `Backup of cluster "shop" at s3://b/p

Restorable from       To                    Length
2030-01-02T10:00:01Z  2030-01-02T12:00:00Z  2 hours
Later writes, and tables that were dropped later, appear when the nodes have archived them.

Dropped or replaced  At                    To bring it back
k.twice              2030-01-02T11:59:30Z  ctl restore k.twice --to 2030-01-02T11:59:31Z
k.live               2030-01-02T11:59:40Z  ctl restore k.live --to 2030-01-02T11:59:41Z --as live_restored
k.twice              2030-01-02T11:59:50Z  ctl restore k.twice --to latest

Host ID  Log archived to       Newest base backup    Objects  Size
one      2030-01-02T12:00:00Z  2030-01-02T11:59:00Z  7        1 GiB
two      -                     -                     1        512 MiB
Total                                                8        1.5 GiB
Problem in the backup of two: object x is missing (ctl backup verify --quick checks all objects)
`
	if _, out, errs := n.ctl("list"); out != want {
		t.Errorf("got\n%s%s", out, errs)
	}
	if _, out, _ := n.ctl("list --from s3://b?region=x --datacenters a,b"); !strings.Contains(out,
		"k.twice --to 2030-01-02T11:59:51Z --from 's3://b?region=x' --datacenters 'a,b'\n") {
		t.Errorf("--from:\n%s", out)
	}
}
