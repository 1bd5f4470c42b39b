package agent

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/vfs/vfstest"
)

func TestFullQueryLog(t *testing.T) {
	disk := vfstest.NewMem()
	n := start(t, disk, "authenticator=PasswordAuthenticator", "full_query_logging_options={roll_cycle: DAILY}")
	n.cql(keyspaceKS, "USE ks", "CREATE TABLE t (k int PRIMARY KEY, v text, password text)")
	if l := post[report.QueryLog](n, "/querylog/enable", `{}`); !l.Enabled || l.RollCycle != "DAILY" {
		t.Errorf("enabled %+v", l)
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	insert, err := n.Prepare(t.Context(), "INSERT INTO t (k, v) VALUES (?, ?)", "")
	must(nil, err)
	one, text := client.Bytes([]byte{0, 0, 0, 1}), func(s string) proto.Value { return client.Bytes([]byte(s)) }
	must(n.Execute(t.Context(), insert, one, text("it's")))
	must(n.Execute(t.Context(), insert, one, text(strings.Repeat("x", 10_000))))
	must(n.Do(t.Context(), &proto.Request{Header: proto.Header{Op: proto.OpBatch},
		Params: proto.Params{Consistency: helenus.One},
		Batch: []proto.BatchItem{{ID: insert.ID, Values: []proto.Value{one, {}}},
			{Text: []byte("DELETE FROM ks.t WHERE k = ?"), Values: []proto.Value{one}}}}))
	must(n.Query(t.Context(), "UPDATE t SET password = ? WHERE k = 2", text("secret")))
	n.cql("CREATE ROLE ann WITH PASSWORD = 'a secret' AND LOGIN = true")
	if _, err := n.Query(t.Context(), "CREATE ROLE bob WITH PASWORD = 'a secret'"); err == nil {
		t.Error("no syntax error")
	}
	post[report.QueryLog](n, "/querylog/disable", `{}`)
	n.cql("SELECT * FROM t")

	var got strings.Builder
	for line := range bytes.Lines(auditFiles(t, disk, report.QueryLogName)) {
		var q report.LoggedQuery
		must(nil, json.Unmarshal(line, &q))
		fmt.Fprintln(&got, q.User, q.Keyspace, q.BatchKind, q.Query, q.Values, len(q.Bound), q.Redacted, q.Truncated)
	}
	const want = `cassandra ks  INSERT INTO t (k, v) VALUES (?, ?) [1 'it''s'] 2 false false
cassandra ks  INSERT INTO t (k, v) VALUES (?, ?) [1 (10000 bytes)] 0 false true
cassandra ks LOGGED INSERT INTO t (k, v) VALUES (?, ?) [1 null] 2 false false
cassandra ks LOGGED DELETE FROM ks.t WHERE k = ? [1] 1 false false
cassandra ks  UPDATE t SET password = ? WHERE k = ? [] 0 true false
cassandra ks  CREATE ROLE ann WITH PASSWORD = ? AND LOGIN = ? [] 0 true false
`
	if got.String() != want {
		t.Errorf("logged\n%s\nwant\n%s", &got, want)
	}
}
