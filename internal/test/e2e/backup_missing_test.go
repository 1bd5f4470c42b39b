package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/ctl"
	"helenus/ctl/adminclient"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// TestBackupStatusNamesOlderLostTimes deletes objects that only older restore times need, as a lifecycle rule that
// expires objects does.
func TestBackupStatusNamesOlderLostTimes(t *testing.T) {
	testenv.Slow(t)
	p := newProcess(t, testagent.LongTimeouts)
	p.start()
	c := p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	p.query(c, "CREATE TABLE k.t (key int PRIMARY KEY)")
	p.query(c, "INSERT INTO k.t (key) VALUES (1)")

	dir := t.TempDir()
	p.ctl("backup", "enable", "file://"+dir, "--archive-interval", "1s")
	p.ctl("backup", "now")
	sstables := must(filepath.Glob(dir + "/nodes/*/sstables/*"))
	listChunks := func() []string { return must(filepath.Glob(dir + "/nodes/*/sequence/*-log-*")) }
	chunks := listChunks()

	// The first chunk after a lost one does not count. If it had the metadata of the next base backup, the newest time
	// would be lost too.
	for deadline := time.Now().Add(time.Minute); len(listChunks()) < len(chunks)+3; wait(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the node does not archive its commit log")
		}
	}
	old := time.Now().UTC().Format(time.RFC3339)
	wait(time.Second)

	p.query(c, "INSERT INTO k.t (key) VALUES (2)")
	p.ctl("flush")
	p.ctl("compact", "k", "t")
	p.ctl("backup", "now")
	replaced := time.Now().UTC().Format(time.RFC3339)

	wantGauge := func(value string) {
		t.Helper()
		page := must(adminclient.New(p.host + ":" + strconv.Itoa(p.admin)).Metrics(t.Context()))
		line := "\nhelenus_backup_degraded " + value + "\n"
		if !strings.Contains(string(page), line) {
			t.Errorf("the metrics lack %q", line)
		}
	}

	for kind, objects := range map[string][]string{"sstables": sstables, "sequence": chunks[len(chunks)-1:]} {
		aside := t.TempDir()
		for _, name := range objects {
			if err := os.Rename(name, filepath.Join(aside, filepath.Base(name))); err != nil {
				t.Fatal(err)
			}
		}
		p.ctlFails(1, "cannot restore to", "restore", "k.t", "--to", old, "--as", "refused", "--dry-run")

		var out strings.Builder
		args := []string{"backup", "status", "--host", p.host, "--port", strconv.Itoa(p.admin)}
		code := ctl.Run(t.Context(), ctl.Env{Args: args, Out: &out, Err: &out})
		times := regexp.MustCompile(kind + `/, .* from (\S+) to (\S+);`).FindStringSubmatch(out.String())
		if code != 1 || times == nil || times[1] > old || times[2] < old || times[2] > replaced {
			t.Errorf("without %v, the status exits with %d; want a warning about %s, and no time after %s:\n%s",
				objects, code, old, replaced, &out)
		}
		wantGauge("1")

		for _, name := range objects {
			if err := os.Rename(filepath.Join(aside, filepath.Base(name)), name); err != nil {
				t.Fatal(err)
			}
		}
		p.ctl("backup", "status")
		wantGauge("0")
	}
}
