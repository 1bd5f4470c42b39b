package clients

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/test/peer"
	"helenus/internal/test/testenv"
)

// TestCqlshReplaysSnapshot feeds the schema and the roles of a snapshot to cqlsh on an empty cluster.
func TestCqlshReplaysSnapshot(t *testing.T) {
	testenv.Need(t, testenv.Clients)
	serve := func() (*agent, func(args ...string) string) {
		a := newAgent(t, "authenticator: PasswordAuthenticator\nauthorizer: CassandraAuthorizer\n"+
			"user_defined_functions_enabled: true\nmaterialized_views_enabled: true\n")
		host, port, _ := strings.Cut(a.serve(t).addr, ":")
		return a, func(args ...string) string {
			password := lines(t, a.path("data/first-superuser-password"))[0]
			return peer.Clients(t).Cqlsh(t, append([]string{host, port, "-u", "cassandra", "-p", password}, args...)...)
		}
	}
	old, onOld := serve()
	onOld("-f", "../../../agent/testdata/snapshot.cql")
	onOld("-e", `TRUNCATE "Shop"."Orders"`)
	dirs, err := filepath.Glob(old.path("data/Shop/Orders-*/snapshots/truncated-*"))
	if err != nil || len(dirs) != 1 {
		t.Fatalf("snapshot directories after TRUNCATE = %v, %v, want exactly one", dirs, err)
	}
	if info, err := os.Stat(dirs[0] + "/roles.cql"); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("roles.cql must be private: %v, %v", info, err)
	}
	_, onNew := serve()
	onNew("-f", dirs[0]+"/cluster_schema.cql")
	onNew("-f", dirs[0]+"/roles.cql")
	for _, text := range []string{"DESCRIBE SCHEMA WITH INTERNALS", "LIST ROLES", "LIST ALL PERMISSIONS"} {
		if got, want := onNew("-e", text), onOld("-e", text); got != want {
			t.Errorf("%s:\n%s\nwant\n%s", text, got, want)
		}
	}
}
