package agent

import (
	"bytes"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"helenus/agent/security/audit"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// A role that has filled its share of a security log is refused, except to remove access.
func TestAttackerFloodsLogOfRoleChanges(t *testing.T) {
	n, ann := loggedIn(t, "authorizer=CassandraAuthorizer", "audit_logging_options={max_security_log_size: 6MiB}")
	n.cql("GRANT ALL ON KEYSPACE ks TO ann", "CREATE ROLE bob", "GRANT SELECT ON ks.t TO bob")
	wantText(t, errorOf(t, ann, "GRANT "+strings.Repeat("SELECT, ", 2050)+"SELECT ON ks.t TO bob"), noError)
	wantText(t, errorOf(t, ann, "TRUNCATE /* secret */ ks.t"), noError)
	if log := auditFiles(t, n.resources.Env.FS, "roles"); len(log) > 2<<10 {
		t.Errorf("repeated permissions were recorded: %d bytes", len(log))
	}
	if log := auditFiles(t, n.resources.Env.FS, "drops"); !bytes.Contains(log, []byte(`"user":"ann"`)) ||
		bytes.Contains(log, []byte("secret")) {
		t.Errorf("the log of drops is %s", log)
	}
	fillLog(n, audit.Grant)
	fillLog(n, audit.Truncate)
	const full = "has filled its share"
	for _, c := range [][2]string{
		{"GRANT MODIFY ON ks.t TO bob", full},
		{"REVOKE SELECT ON ks.t FROM bob", noError},
		{"REVOKE SELECT ON ks.t FROM bob", full},
		{"ALTER ROLE ann WITH PASSWORD = 'other'", noError},
		{"TRUNCATE ks.t", full},
		{"DROP TABLE ks.t", full},
		{"CREATE TABLE ks.u (k int PRIMARY KEY)", noError},
		{"REVOKE SELECT ON ks.u FROM ann", full}, // each CREATE gives ann more to revoke
	} {
		wantText(t, errorOf(t, ann, c[0]), c[1])
	}
	n.cql("GRANT MODIFY ON ks.t TO bob", "DROP TABLE ks.t")
	if log := auditFiles(t, n.resources.Env.FS, "drops"); !bytes.Contains(log, []byte("DROP TABLE ks.t")) {
		t.Error("DROP TABLE was not recorded")
	}
}

// Statements that have not been recorded yet count towards the allowance too.
func TestAttackerFloodsLogConcurrently(t *testing.T) {
	const logBytes = 1 << 20
	n, ann := loggedIn(t, "authorizer=CassandraAuthorizer", "audit_logging_options={max_security_log_size: 6MiB}")
	n.cql("GRANT ALL ON KEYSPACE ks TO ann")
	text := "DROP TABLE IF EXISTS ks." + strings.Repeat("x", 15<<10)
	var all sync.WaitGroup
	for range 200 {
		all.Go(func() { _ = errorOf(t, ann, text) }) // most are refused
	}
	all.Wait()
	if size := len(auditFiles(t, n.resources.Env.FS, "drops")); size == 0 || size > logBytes*6/10 {
		t.Errorf("one role has written %d bytes to a log of %d", size, logBytes)
	}
}

func TestAttackerFloodsLogOfAdminOperations(t *testing.T) {
	n, _ := loggedIn(t, "authorizer=CassandraAuthorizer", "audit_logging_options={max_security_log_size: 6MiB}")
	n.cql("GRANT EXECUTE ON ALL MBEANS TO ann")
	flush := func() string {
		req := httptest.NewRequest("POST", "http://127.0.0.1:7199/v1/flush", strings.NewReader("{}"))
		req.Header.Set("Content-Type", "application/json")
		req.RemoteAddr = "127.0.0.1:1"
		req.SetBasicAuth("ann", "secret")
		w := httptest.NewRecorder()
		n.admin.API.ServeHTTP(w, req)
		return fmt.Sprint(w.Code, " ", w.Body)
	}
	if got := flush(); !strings.HasPrefix(got, "200") {
		t.Fatal(got)
	}
	fillLog(n, audit.AdminOperation)
	if got := flush(); !strings.Contains(got, "has filled its share") {
		t.Errorf("beyond the allowance: %s", got)
	}
	if code, body := n.ask("/flush", "{}"); code != 200 {
		t.Errorf("as a superuser: %d %s", code, body)
	}
}

// fillLog lets ann and the superuser each fill more than half of a security log of 1 MiB.
func fillLog(n *running, kind audit.Type) {
	for _, role := range []string{"ann", "cassandra"} {
		for range 33 {
			n.cluster.Audit.Record(audit.Record{Type: kind, User: role, Operation: strings.Repeat("x", 16<<10)})
		}
	}
}

func TestOnlySuperusersAttachUserDefinedMasks(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql(textFunction("hide", "text", `"hidden"`), "GRANT ALL ON KEYSPACE ks TO ann", "ALTER TABLE ks.t ADD v text",
		"CREATE TABLE ks.masked (k int PRIMARY KEY, v text MASKED WITH ks.hide())")
	const refused = "Only superusers"
	for text, want := range map[string]string{
		"CREATE TABLE ks.a (k int PRIMARY KEY, v text MASKED WITH ks.hide())": refused,
		"CREATE TABLE ks.b LIKE ks.masked":                                    refused,
		"ALTER TABLE ks.t ADD w text MASKED WITH ks.hide()":                   refused,
		"ALTER TABLE ks.t ALTER v MASKED WITH ks.hide()":                      refused,
		"ALTER TABLE ks.t ALTER v MASKED WITH DEFAULT":                        noError,
		"ALTER TABLE ks.masked ADD w int":                                     noError,
	} {
		wantText(t, errorOf(t, ann, text), want)
	}
}

func TestTruncationsShareTheSchemaFile(t *testing.T) {
	disk, writes := vfstest.NewMem(), make(chan struct{}, 100)
	n := start(t, vfstest.NewFaulty(disk, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpCreate && strings.Contains(op.Name, "cluster_schema.cql") {
			writes <- struct{}{}
		}
		return vfstest.Fault{}
	}))
	n.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY)")
	for i := range 4 {
		if i == 3 {
			n.cql("ALTER TABLE ks.t ADD later int")
		}
		n.cql("INSERT INTO ks.t (k) VALUES (1)", "TRUNCATE ks.t")
	}
	var found []bool
	testagent.Eventually(t, "the snapshots", func() string {
		if len(get[report.SnapshotList](n, "/snapshots").Snapshots) < 4 {
			return "some are missing"
		}
		return ""
	})
	for _, s := range get[report.SnapshotList](n, "/snapshots").Snapshots {
		text, err := vfs.ReadFile(disk, s.Directories[0]+"/cluster_schema.cql", 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		found = append(found, bytes.Contains(text, []byte("later")))
	}
	if got := fmt.Sprint(len(writes), found); got != "2 [false false false true]" {
		t.Errorf("files written, and which snapshots have the new column: %s", got)
	}
}
