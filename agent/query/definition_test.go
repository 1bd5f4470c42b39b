package query

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/agent/query/guardrail"

	"helenus"
	"helenus/agent/security/auth"
	"helenus/internal/meta"
)

// laggingMetadata shows an earlier State until a commit has brought it up to date.
type laggingMetadata struct {
	*fakeMetadata
	earlier atomic.Pointer[meta.State]
}

func (m *laggingMetadata) State() *meta.State {
	if s := m.earlier.Load(); s != nil {
		return s
	}
	return m.fakeMetadata.State()
}

func (m *laggingMetadata) Commit(ctx context.Context, c meta.Change) (*meta.State, error) {
	m.earlier.Store(nil)
	return m.fakeMetadata.Commit(ctx, c)
}

// A statement has the same outcome on a node that has missed the previous one. Its checks would otherwise be skipped,
// and a client can bring that about by sending both at once.
func TestDefinitionOnLaggingNode(t *testing.T) {
	const (
		create = "CREATE TABLE u (k int PRIMARY KEY, v text, d duration)"
		wide   = " t (k int PRIMARY KEY, a int, b int, c int, d int)"
	)
	missed := []string{
		create, "DROP TABLE t", "ALTER TABLE t ADD w text", "ALTER TABLE t ADD w text MASKED WITH DEFAULT",
	}
	statements := []string{
		create, "DROP TABLE t", "DROP TABLE IF EXISTS u", "CREATE TABLE" + wide, "CREATE TABLE IF NOT EXISTS" + wide,
		"ALTER TABLE u ADD (a int, b int)", "ALTER TABLE IF EXISTS u ADD (a int, b int)", "CREATE INDEX ON u (d)",
		"ALTER TABLE u ALTER v MASKED WITH DEFAULT", "ALTER TABLE t ALTER w MASKED WITH mask_null()",
		"ALTER TABLE t ALTER IF EXISTS w MASKED WITH DEFAULT", "ALTER TABLE u ALTER v CHECK LENGTH() < 3",
		"CREATE MATERIALIZED VIEW m AS SELECT k, v FROM u WHERE k = 1 AND v IS NOT NULL PRIMARY KEY (v, k)",
	}
	outcome := func(first, second string, lags bool) string {
		to := session(t)
		logIn(t, to.node, &to.session) // guardrails apply only to roles
		q := meta.KeyspaceResource("q")
		grant := meta.GrantPermissions{Role: "ann", Resource: q, Permissions: q.Applicable()}
		if _, err := to.meta.Commit(t.Context(), grant); err != nil {
			t.Fatal(err)
		}
		to.engine.protection.Store(&guardrail.Settings{Thresholds: guardrail.Thresholds{ColumnsPerTable: [2]int{0, 4}}})
		m, before := &laggingMetadata{fakeMetadata: to.meta}, to.meta.State()
		mustRun(t, to, first)
		if lags {
			m.earlier.Store(before)
		}
		to.engine.opts.Metadata = m
		out := fmt.Sprint(to.do(ask{text: second}).err)
		tables := to.meta.State().Schema.Keyspaces["q"].Tables
		for _, name := range slices.Sorted(maps.Keys(tables)) {
			out += fmt.Sprint("\n", name, len(tables[name].Indexes))
			for _, c := range tables[name].AllColumns() {
				out += fmt.Sprint(" ", c.Name, c.Mask, c.Checks)
			}
		}
		return out
	}
	for _, first := range missed {
		for _, second := range statements {
			if got, want := outcome(first, second, true), outcome(first, second, false); got != want {
				t.Errorf("%s, after missing %s:\n%s\nwant %s", second, first, got, want)
			}
		}
	}
}

// A role that may change only one table can drop its index or view through a node that has not heard of them.
func TestDropOnLaggingNode(t *testing.T) {
	for create, drop := range map[string]string{
		"CREATE INDEX i ON u (v)": "DROP INDEX IF EXISTS i",
		"CREATE MATERIALIZED VIEW m AS SELECT k, v FROM u WHERE k IS NOT NULL AND v IS NOT NULL " +
			"PRIMARY KEY (v, k)": "DROP MATERIALIZED VIEW IF EXISTS m",
	} {
		to := session(t)
		mustRun(t, to, "CREATE TABLE u (k int PRIMARY KEY, v text)")
		logIn(t, to.node, &to.session)
		grant := meta.GrantPermissions{Role: "ann", Resource: meta.TableResource("q", "u"), Permissions: meta.MayAlter}
		before, err := to.meta.Commit(t.Context(), grant)
		if err != nil {
			t.Fatal(err)
		}
		mustRun(t, to, create)
		m := &laggingMetadata{fakeMetadata: to.meta}
		m.earlier.Store(before)
		to.engine.opts.Metadata = m
		mustRun(t, to, drop)
		s := to.meta.State().Schema
		if u := s.Find("q", "u"); len(u.Indexes)+len(s.ViewsOf(u)) > 0 {
			t.Errorf("%s has succeeded without an effect", drop)
		}
	}
}

// minorityMetadata cannot reach the voters, but learns of the latest State from a peer while it tries.
type minorityMetadata struct{ laggingMetadata }

func (m *minorityMetadata) Commit(context.Context, meta.Change) (*meta.State, error) {
	m.earlier.Store(nil)
	return nil, &meta.NoMajorityError{Refusal: helenus.Errorf(helenus.CodeServer, "no majority")}
}

// A node that has learned of a DROP while it tried to catch up must not report that the table exists.
func TestLocalSchemaIsLatestWithoutMajority(t *testing.T) {
	const ensure = "CREATE TABLE IF NOT EXISTS u (k int PRIMARY KEY)"
	for missed, succeeds := range map[string]bool{"DROP TABLE u": false, "DROP TABLE t": true} {
		to := session(t)
		mustRun(t, to, ensure)
		m := &minorityMetadata{laggingMetadata{fakeMetadata: to.meta}}
		m.earlier.Store(to.meta.State())
		mustRun(t, to, missed)
		to.engine.opts.Metadata = m
		if err := to.do(ask{text: ensure}).err; (err == nil) != succeeds {
			t.Errorf("after %s: %v", missed, err)
		}
	}
}

// A role gains nothing from a node that has missed changes by others, and loses nothing that it may still do.
func TestAttackerOnLaggingNode(t *testing.T) {
	const (
		table    = "CREATE TABLE u (k int PRIMARY KEY, v text)"
		view     = "CREATE MATERIALIZED VIEW m AS SELECT * FROM %s WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)"
		function = "FUNCTION %s CALLED ON NULL INPUT RETURNS text LANGUAGE java AS 'return null;'"
		keyspace = "CREATE KEYSPACE own WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
		hash     = "'$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy'"
	)
	setup := []string{
		table,
		keyspace,
		"CREATE INDEX i ON u (v)",
		"CREATE TABLE b (k int PRIMARY KEY, v text)",
		fmt.Sprintf(view, "b"),
		"CREATE ROLE r",
		"CREATE ROLE su WITH SUPERUSER = true",
		"CREATE " + fmt.Sprintf(function, "own.hide (v text)"),
		"CREATE TABLE own.s (k int PRIMARY KEY, v text, a ascii)",
		"GRANT ALL ON u TO ann",
		"GRANT ALL ON b TO ann",
		"GRANT ALL ON FUNCTION own.hide (text) TO ann",
		"GRANT DROP ON KEYSPACE own TO ann",
		"GRANT CREATE ON ALL FUNCTIONS TO ann",
		"GRANT ALL ON ALL ROLES TO ann",
	}
	missed := [][]string{
		{"DROP TABLE u", table},
		{"DROP KEYSPACE own", keyspace},
		{"DROP INDEX i", "CREATE INDEX i ON t (v)"},
		{"DROP MATERIALIZED VIEW m", fmt.Sprintf(view, "t")},
		{"CREATE " + fmt.Sprintf(function, "f (v text)")},
		{"ALTER TABLE own.s ALTER v MASKED WITH own.hide()"},
		{"CREATE ROLE boss WITH SUPERUSER = true"},
		{"ALTER ROLE r WITH SUPERUSER = true"},
		{"GRANT su TO r"},
		{"GRANT MODIFY ON ALL MBEANS TO r"},
		{"REVOKE ALL ON u FROM ann"},
		{"DROP IDENTITY 'spiffe://test/ann'"},
		{"DROP ROLE ann"},
	}
	statements := []string{
		"DROP TABLE u", "GRANT SELECT ON u TO r", "DROP KEYSPACE own", "DROP INDEX i", "DROP MATERIALIZED VIEW m",
		"CREATE OR REPLACE " + fmt.Sprintf(function, "f (w text)"),
		"CREATE OR REPLACE " + fmt.Sprintf(function, "own.hide (w text)"),
		"ALTER ROLE boss WITH HASHED PASSWORD = " + hash, "ALTER ROLE r WITH HASHED PASSWORD = " + hash,
		"GRANT boss TO ann", "DROP ROLE r",
	}
	to := session(t)
	logIn(t, to.node, &to.session)
	ann := to.session.Principal
	actAs := func(p auth.Principal) {
		to.session.Principal = p
		to.session.access.Store(nil)
	}
	if _, err := to.meta.Commit(t.Context(), meta.CreateRole{Name: "root", Login: true, Superuser: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := to.meta.Commit(
		t.Context(),
		meta.AddIdentity{Identity: "spiffe://test/root", Role: "root"},
	); err != nil {
		t.Fatal(err)
	}
	root, err := to.engine.opts.Auth.LoginCertificate(
		&x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: "test", Path: "/root"}}})
	if err != nil {
		t.Fatal(err)
	}
	runAsRoot := func(texts []string) *meta.State {
		actAs(root)
		for _, text := range texts {
			mustRun(t, to, text)
		}
		return to.meta.State()
	}
	before := runAsRoot(setup)
	m := &laggingMetadata{fakeMetadata: to.meta}
	to.engine.opts.Metadata = m
	outcome := func(p auth.Principal, text string, leader, local *meta.State) string {
		to.meta.state = leader
		m.earlier.Store(local)
		defer m.earlier.Store(nil)
		actAs(p)
		to.engine.opts.Auth = auth.New(auth.Options{States: m, Authorize: true, Rand: to.engine.opts.Rand})
		err := to.do(ask{text: text}).err
		return fmt.Sprintf("%v; %d changes", err, to.meta.State().Epoch-leader.Epoch)
	}
	for _, texts := range missed {
		to.meta.state = before
		leader := runAsRoot(texts)
		for _, text := range statements {
			if got, want := outcome(ann, text, leader, before), outcome(ann, text, leader, leader); got != want {
				t.Errorf("%s, after missing %q: %s, want %s", text, texts, got, want)
			}
		}
	}

	// Even a superuser must not attach a mask whose function has just been overloaded.
	const overload = "CREATE FUNCTION own.veil (v %s) CALLED ON NULL INPUT RETURNS ascii LANGUAGE java AS 'return null;'"
	to.meta.state = before
	local := runAsRoot([]string{fmt.Sprintf(overload, "text")})
	leader := runAsRoot([]string{fmt.Sprintf(overload, "ascii")})
	got := outcome(root, "ALTER TABLE own.s ALTER a MASKED WITH own.veil()", leader, local)
	if !strings.Contains(got, "ambiguous") {
		t.Errorf("mask with an overload: %s", got)
	}
}

// A coordinator that has not seen a keyspace's latest factor must not replace it with the default.
func TestAlterKeyspaceOnStaleSchema(t *testing.T) {
	e := newNode(t, false).engine
	const keyspace = " KEYSPACE shop WITH replication = {'class': 'SimpleStrategy'"
	stale, ids := e.opts.Metadata.State(), &countingGenerator{}
	current, err := e.tryDefinition(stale, "CREATE"+keyspace+", 'replication_factor': 3}", ids)
	if err != nil {
		t.Fatal(err)
	}
	c, err := e.compileText(e.newEnv(), stale, "", "ALTER"+keyspace+"}")
	if err != nil {
		t.Fatal(err)
	}
	next, err := meta.Apply(current, c.stmt.(*definition).Change(ids))
	if err != nil {
		t.Fatal(err)
	}
	if got := next.Schema.Keyspaces["shop"].Replication.Options["replication_factor"]; got != "3" {
		t.Errorf("the factor is %s, want 3", got)
	}
}
