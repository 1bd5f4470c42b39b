package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// users are connections to one node, one per role in a data-driven test.
type users struct {
	addr     string
	password string // the superuser's
	conns    map[string]*client.Conn
}

func (u *users) connect(ctx context.Context, name, password string) (*client.Conn, error) {
	return client.Connect(ctx, u.addr,
		client.Config{Username: name, Password: password,
			Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			}})
}

func (u *users) conn(t *testing.T, name string) (*client.Conn, error) {
	if c := u.conns[name]; c != nil {
		return c, nil
	}
	password := "secret"
	if name == "cassandra" {
		password = u.password
	}
	c, err := u.connect(t.Context(), name, password)
	if err == nil {
		t.Cleanup(func() { c.Close() })
		u.conns[name] = c
	}
	return c, err
}

// command runs one directive: `cql user=NAME` or `login user=NAME password=TEXT`.
func (u *users) command(t *testing.T, d *datadriven.TestData) string {
	arg := map[string]string{"user": "cassandra"}
	for _, a := range d.CmdArgs {
		arg[a.Key] = strings.Join(a.Vals, ",")
	}
	var out strings.Builder
	switch d.Cmd {
	case "login":
		c, err := u.connect(t.Context(), arg["user"], arg["password"])
		if err == nil {
			c.Close()
		}
		showError(t, &out, err)
	case "cql":
		c, err := u.conn(t, arg["user"])
		if err != nil {
			showError(t, &out, err)
			break
		}
		for _, text := range strings.Split(strings.TrimSuffix(d.Input, ";"), ";\n") {
			res, err := c.Query(t.Context(), text)
			if err != nil {
				showError(t, &out, err)
				continue
			}
			showResult(t, &out, res)
		}
	default:
		d.Fatalf(t, "unknown command %s", d.Cmd)
	}
	return out.String()
}

func showError(t *testing.T, out *strings.Builder, err error) {
	var told *helenus.Error
	switch {
	case err == nil:
		out.WriteString("ok\n")
	case errors.As(err, &told):
		fmt.Fprintf(out, "error 0x%04x: %s\n", int(told.Code), told.Message)
	default:
		t.Fatal(err)
	}
}

func showResult(t *testing.T, out *strings.Builder, res *client.Result) {
	for _, w := range slices.Sorted(slices.Values(res.Warnings)) {
		fmt.Fprintf(out, "warning: %s\n", w)
	}
	if res.Kind != proto.ResultRows {
		out.WriteString("ok\n")
		return
	}
	rows, err := res.All()
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range res.Rows.Columns {
		fmt.Fprintf(out, "%s%s %s", strings.Repeat(" | ", min(i, 1)), c.Name, c.Type)
	}
	out.WriteByte('\n')
	for _, row := range rows {
		for i, v := range row {
			text := "null"
			if v != nil {
				text = res.Rows.Columns[i].Type.FormatLiteral(v)
			}
			fmt.Fprintf(out, "%s%s", strings.Repeat(" |", min(i, 1))+" ", text)
		}
		out.WriteByte('\n')
	}
}

// TestRoles runs testdata/roles.txt, whose results are those of Apache Cassandra 5.0.9 with PasswordAuthenticator,
// CassandraAuthorizer and caches of 0ms. To regenerate them against a fresh Cassandra node:
//
//	HELENUS_PEER_CQL=host:port go test ./agent -run TestRoles$ -rewrite
//
// Intentional differences are marked and are not sent to Cassandra. Without a peer, -rewrite must change nothing else.
func TestRoles(t *testing.T) {
	testenv.Slow(t)
	u := &users{addr: testenv.Peer(), password: "cassandra", conns: map[string]*client.Conn{}}
	peer := u.addr != ""
	if !peer {
		disk := vfstest.NewMem()
		n := start(t, disk, "authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer")
		u.addr, u.password = n.Address(), firstPassword(t, disk)
	}
	datadriven.RunTest(t, "testdata/roles.txt", func(t *testing.T, d *datadriven.TestData) string {
		if peer && d.HasArg("differs") {
			return d.Expected
		}
		return u.command(t, d)
	})
}

// loggedIn starts a node with the role ann, and connects as that role.
func loggedIn(t *testing.T, settings ...string) (*running, *client.Conn) {
	t.Helper()
	n := start(t, vfstest.NewMem(), append(settings, "authenticator=PasswordAuthenticator")...)
	n.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY)",
		"CREATE ROLE ann WITH PASSWORD = 'secret' AND LOGIN = true")
	u := &users{addr: n.Address(), conns: map[string]*client.Conn{}}
	ann, err := u.conn(t, "ann")
	if err != nil {
		t.Fatal(err)
	}
	return n, ann
}

// system.prepared_statements lists the statements that can be executed, except those that may contain a password.
func TestPreparedStatementsTable(t *testing.T) {
	for _, authorizer := range []string{"AllowAllAuthorizer", "CassandraAuthorizer"} {
		t.Run(authorizer, func(t *testing.T) {
			n, ann := loggedIn(t, "authorizer="+authorizer)
			if authorizer == "CassandraAuthorizer" {
				n.cql("GRANT SELECT ON ALL KEYSPACES TO ann")
			}
			const list = "SELECT * FROM system.prepared_statements"
			if _, err := ann.Prepare(t.Context(), "ALTER ROLE ann WITH PASSWORD = 'other'", ""); err != nil {
				t.Fatal(err)
			}
			p, err := ann.Prepare(t.Context(), "SELECT * FROM t WHERE k = ?", "ks")
			if err != nil {
				t.Fatal(err)
			}
			want := fmt.Sprintf("0x%x 'ks' 'SELECT * FROM t WHERE k = ?'\n", p.ID)
			n.wants(list, want)
			n.wants(fmt.Sprintf("%s WHERE prepared_id = 0x%x", list, p.ID), want)

			_, err = ann.Query(t.Context(), list)
			if told, ok := errors.AsType[*helenus.Error](err); !ok || told.Code != helenus.CodeUnauthorized {
				t.Errorf("a role that is no superuser got %v, want Unauthorized", err)
			}

			n.cql("DROP TABLE ks.t", "CREATE TABLE ks.t (k int PRIMARY KEY)")
			n.wants(list, "")
		})
	}
}

// A revoked permission also stops working on open connections and in prepared statements.
func TestRolesChangeAtOnce(t *testing.T) {
	n, ann := loggedIn(t, "authorizer=CassandraAuthorizer")
	const text = "INSERT INTO ks.t (k) VALUES (1)"
	insert, err := ann.Prepare(t.Context(), text, "")
	if err != nil {
		t.Fatal(err)
	}
	batch := func(item proto.BatchItem) *proto.Request {
		return &proto.Request{Header: proto.Header{Op: proto.OpBatch}, Batch: []proto.BatchItem{item},
			Params: proto.Params{Consistency: helenus.One}}
	}
	const lacks = "User ann has no MODIFY permission on <table ks.t> or any of its parents"
	for _, step := range []struct{ statement, want string }{
		{"LIST ROLES", lacks},
		{"GRANT MODIFY ON ks.t TO ann", ""},
		{"REVOKE MODIFY ON ks.t FROM ann", lacks},
		{"ALTER ROLE ann WITH SUPERUSER = true", ""},
		{"ALTER ROLE ann WITH SUPERUSER = false", lacks},
	} {
		n.cql(step.statement)
		for name, req := range map[string]*proto.Request{
			"text": ann.QueryRequest(text), "prepared": ann.ExecuteRequest(insert),
			"batch of text":     batch(proto.BatchItem{Text: []byte(text)}),
			"batch of prepared": batch(proto.BatchItem{ID: insert.ID}),
			"text of a batch":   ann.QueryRequest("BEGIN BATCH " + text + "; APPLY BATCH"),
		} {
			got := ""
			if _, err := ann.Do(t.Context(), req); err != nil {
				got = err.Error()
			}
			if got != step.want {
				t.Errorf("%s after %s: %q, want %q", name, step.statement, got, step.want)
			}
		}
	}
}

// Only superusers see password hashes, even without an authorizer, and traces never contain passwords.
func TestPasswordsAreSecret(t *testing.T) {
	const hashes = "SELECT salted_hash FROM system_auth.roles WHERE role = 'ann'"
	n, ann := loggedIn(t)
	if _, err := ann.Query(t.Context(), "SELECT * FROM ks.t"); err != nil {
		t.Error(err)
	}
	_, err := ann.Query(t.Context(), hashes)
	if want := "User ann has no SELECT permission on <table system_auth.roles> or any of its parents"; err == nil ||
		err.Error() != want {
		t.Errorf("ann reads hashes: %v", err)
	}
	if got := n.cql(hashes); !strings.HasPrefix(got, "'$2a$10$") {
		t.Errorf("a superuser reads %s", got)
	}
	req := n.QueryRequest("ALTER ROLE ann WITH PASSWORD = 'an open secret'")
	req.Flags |= proto.FlagTracing
	if _, err := n.Do(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	if got := n.cql("SELECT parameters FROM system_traces.sessions"); !strings.Contains(got, "ALTER ROLE ann") ||
		strings.Contains(got, "secret") {
		t.Errorf("the trace tells %s", got)
	}
	_, err = start(t, vfstest.NewMem()).Query(t.Context(), hashes)
	if err == nil || err.Error() != "You have to be logged in and not anonymous to perform this request" {
		t.Errorf("anybody reads hashes: %v", err)
	}
}

// Without an authorizer anyone may change any role, except superusers and the roles that inherit from them.
func TestSuperusersAreProtectedWithoutAuthorizer(t *testing.T) {
	n, ann := loggedIn(t)
	n.cql("CREATE ROLE deputy WITH PASSWORD = 'x' AND LOGIN = true", "GRANT cassandra TO deputy")
	for text, want := range map[string]string{
		"CREATE ROLE bob WITH PASSWORD = 'x'":      "",
		"ALTER ROLE cassandra WITH PASSWORD = 'x'": "Only superusers can alter a role with superuser status",
		"ALTER ROLE deputy WITH PASSWORD = 'x'":    "Only superusers can alter a role with superuser status",
		"DROP ROLE deputy":                         "Only superusers can drop a role with superuser status",
		"GRANT cassandra TO ann":                   "Only superusers can grant a role with superuser status",
		"GRANT deputy TO ann":                      "Only superusers can grant a role with superuser status",
		"REVOKE cassandra FROM deputy":             "Only superusers can revoke a role with superuser status",
		"ALTER ROLE ann WITH SUPERUSER = true": "You aren't allowed to alter your own " +
			"superuser status or that of a role granted to you",
		"CREATE ROLE mine WITH SUPERUSER = true":                              "Only superusers can create a role with superuser status",
		"UPDATE system_auth.roles SET is_superuser = true WHERE role = 'ann'": "system_auth keyspace is not user-modifiable.",
	} {
		got := ""
		if _, err := ann.Query(t.Context(), text); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

// A view uses the permissions of its base table, and no permissions apply to an object that does not exist.
func TestPermissionsOfViewsAndMissingObjects(t *testing.T) {
	n, ann := loggedIn(t, "authorizer=CassandraAuthorizer", "user_defined_functions_enabled=true")
	const function = " (a u) CALLED ON NULL INPUT RETURNS int LANGUAGE java AS 'return 1;'"
	view := func(name, base string) string {
		return "CREATE MATERIALIZED VIEW ks." + name + " AS SELECT * FROM ks." + base +
			" WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)"
	}
	n.cql("GRANT CREATE ON KEYSPACE ks TO ann", "CREATE TABLE ks.other (k int PRIMARY KEY, v int)",
		view("theirs", "other"),
		"CREATE INDEX i ON ks.other (v)", "CREATE TYPE ks.u (a int)",
		"CREATE FUNCTION ks.f"+function, "GRANT ALTER ON FUNCTION ks.f (u) TO ann")
	const denied = "User ann has no ALTER permission on <table ks.other>"
	for _, step := range []struct{ statement, want string }{
		{"CREATE TABLE ks.own (k int PRIMARY KEY, v int)", ""},
		{view("mine", "own"), ""},
		{"ALTER MATERIALIZED VIEW ks.mine WITH comment = 'x'", ""},
		{"DROP MATERIALIZED VIEW ks.mine", ""},
		{"DROP TABLE ks.own", ""},
		{view("stolen", "other"), denied},
		{"ALTER MATERIALIZED VIEW ks.theirs WITH comment = 'x'", denied},
		{"DROP MATERIALIZED VIEW IF EXISTS ks.theirs", denied},
		{"DROP INDEX IF EXISTS ks.i", denied},
		{"CREATE FUNCTION IF NOT EXISTS ks.f" + function, "no CREATE permission"},
		{"CREATE OR REPLACE FUNCTION ks.f" + function, ""},
		{"DROP FUNCTION IF EXISTS ks.f", "no DROP permission"},
		{"DROP FUNCTION IF EXISTS ks.f (u)", "no DROP permission"},
		{"DROP FUNCTION IF EXISTS ks.f (int)", ""},
		{"DROP FUNCTION IF EXISTS ks.nope", ""},
		{"DROP FUNCTION IF EXISTS nope.nope", ""},
		{"DROP AGGREGATE IF EXISTS ks.nope", ""},
		{"DROP MATERIALIZED VIEW IF EXISTS ks.nope", ""},
		{"DROP INDEX IF EXISTS ks.nope", ""},
		{"DROP FUNCTION ks.nope", "doesn't exist"},
	} {
		_, err := ann.Query(t.Context(), step.statement)
		if (err == nil) != (step.want == "") || (err != nil && !strings.Contains(err.Error(), step.want)) {
			t.Errorf("%s: %v, want %q", step.statement, err, step.want)
		}
	}
}

// A user type is part of a function's name in permissions, however the statement spells it.
func TestPermissionsOfFunctionsWithUserTypes(t *testing.T) {
	n, ann := loggedIn(t, "authorizer=CassandraAuthorizer", "user_defined_functions_enabled=true")
	n.cql("CREATE TYPE ks.u (a int)", "GRANT CREATE ON ALL FUNCTIONS TO ann")
	for i, spellings := range [][]string{{"u", "ks.u"}, {"list<frozen<u>>"},
		{"tuple<u>", "tuple<frozen<u>>", "frozen<tuple<u>>"}} {
		define := func(name, typ string) string {
			return fmt.Sprintf("CREATE OR REPLACE FUNCTION ks.%s%d (a %s) CALLED ON NULL INPUT RETURNS int "+
				"LANGUAGE java AS 'return 1;'", name, i, typ)
		}
		n.cql(define("theirs", spellings[0]))
		for _, typ := range spellings {
			if _, err := ann.Query(t.Context(), define("theirs", typ)); err == nil ||
				!strings.Contains(err.Error(), "no ALTER permission") {
				t.Errorf("replacing another role's function of %s: %v", typ, err)
			}
			for _, text := range []string{define("own", typ), define("own", typ),
				fmt.Sprintf("DROP FUNCTION ks.own%d (%s)", i, typ)} {
				if _, err := ann.Query(t.Context(), text); err != nil {
					t.Errorf("%s: %v", text, err)
				}
			}
		}
	}
}
