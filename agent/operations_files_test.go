package agent

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/vfs/vfstest"
)

// TestImportOfASnapshot restores truncated rows on a running node.
func TestImportOfASnapshot(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)",
		"CREATE TABLE ks.other (k text PRIMARY KEY, v text)")
	for i := range 3 {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, 'v')", i))
	}
	post[report.Empty](r, "/snapshots", `{"name": "one", "keyspaces": ["ks"]}`)
	r.cql("TRUNCATE ks.t")
	from := get[report.TableList](r, "/tables?keyspace=ks&tables=t").Tables[0].DataDirectories[0] + "/snapshots/one"
	if job := r.ended(post[report.Job](r, "/import",
		fmt.Sprintf(`{"keyspace": "ks", "table": "other", "directories": [%q], "copy": true}`,
			from))); job.State != report.Failed || !strings.Contains(job.Error, "key column k") {
		t.Errorf("import into another table = %+v, want it to fail on key column k", job)
	}
	if job := r.ended(post[report.Job](r, "/import",
		fmt.Sprintf(`{"keyspace": "ks", "table": "t", "directories": [%q], "copy": true}`,
			from))); job.State != report.Done || job.Done == 0 {
		t.Errorf("import of the snapshot = %+v, want done with nonzero progress", job)
	}
	r.wants("SELECT count(*) FROM ks.t", "3\n")
	for body, want := range map[string]string{
		`{"keyspace": "ks", "table": "none", "directories": ["/x"]}`: "Unknown keyspace/cf pair (ks.none)",
		`{"keyspace": "ks", "table": "t", "directories": []}`:        "at least one directory",
		`{"keyspace": "ks", "table": "t", "directories": ["x"]}`:     "must be an absolute path",
		`{"keyspace": "ks", "table": "t", "directories": ["/none"]}`: "/none cannot be read",
	} {
		if job := r.ended(post[report.Job](r, "/import", body)); job.State != report.Failed ||
			!strings.Contains(job.Error, want) {
			t.Errorf("%s: %+v", body, job)
		}
	}
	post[report.Empty](r, "/refresh", `{"keyspace": "ks", "table": "t"}`)
	if job := r.ended(post[report.Job](r, "/cleanup", `{"keyspace": "ks"}`)); job.State != report.Done ||
		job.Done != job.Total {
		t.Errorf("cleanup job = %+v, want done with Done == Total", job)
	}
	r.wants("SELECT count(*) FROM ks.t", "3\n")
	r.stop()
}
