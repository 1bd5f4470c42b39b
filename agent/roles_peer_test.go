package agent

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/client"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// roleGrammar generates statements about a few objects, so that they often meet. <name> stands for a random one of
// its alternatives; those that are repeated are more likely.
func roleGrammar() map[string][]string {
	const body = " RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return a;'"
	return map[string][]string{
		"statement": {"<grant>", "<grant>", "<grant>", "<role_change>", "<ddl>", "<ddl>", "<use>", "<list>"},
		"grant": {"GRANT <permission> ON <resource> TO <role>", "GRANT <permission> ON <resource> TO <role>",
			"GRANT <one>, <one> ON <resource> TO <role>", "REVOKE <permission> ON <resource> FROM <role>"},
		"role_change": {"CREATE ROLE <if_not> <role> WITH <login>", "CREATE ROLE <role> WITH <login> AND <super>",
			"DROP ROLE <if> <role>", "ALTER ROLE <role> WITH <super>", "ALTER ROLE <role> WITH LOGIN = true",
			"GRANT <role> TO <role>", "GRANT <role> TO <role>", "REVOKE <role> FROM <role>"},
		"ddl": {"CREATE KEYSPACE <if_not> <ks> WITH <replication>", "ALTER KEYSPACE <ks> WITH <replication>",
			"<drop>", "<drop>",
			"CREATE TABLE <if_not> <table> (k int PRIMARY KEY, v int)", "ALTER TABLE <table> WITH comment = 'c'",
			"CREATE TABLE <if_not> <table> (k int PRIMARY KEY, v int)", "ALTER TABLE <table> ALTER v <mask>",
			"CREATE TYPE <if_not> <ks>.y (a int)", "ALTER TYPE <ks>.y ADD IF NOT EXISTS b int",
			"CREATE INDEX <if_not> i ON <table> (v)", "ALTER MATERIALIZED VIEW <ks>.m WITH comment = 'c'",
			"CREATE MATERIALIZED VIEW <if_not> <ks>.m AS SELECT * FROM <ks>.t WHERE k IS NOT NULL AND v IS NOT NULL " +
				"PRIMARY KEY (v, k)",
			"CREATE <function> <ks>.f(a int, b int)" + body, "CREATE <function> <ks>.f(a int)" + body,
			"CREATE <aggregate> <ks>.g(int) SFUNC f STYPE int INITCOND 0"},
		"drop": {"DROP KEYSPACE <if> <ks>", "DROP TABLE <if> <table>", "DROP TYPE <if> <ks>.y",
			"DROP INDEX <if> <ks>.i", "DROP MATERIALIZED VIEW <if> <ks>.m", "DROP FUNCTION <if> <ks>.f(int, int)",
			"DROP FUNCTION <if> <ks>.f", "DROP AGGREGATE <if> <ks>.g(int)", "DROP AGGREGATE <if> <ks>.g"},
		"use": {"SELECT k FROM <table> WHERE k = 0", "SELECT k FROM <ks>.m WHERE v = 0", "TRUNCATE <table>",
			"SELECT v FROM <table> WHERE k = 1", "SELECT k FROM <table> WHERE k = 0 AND v = 0 ALLOW FILTERING",
			"INSERT INTO <table> (k, v) VALUES (1, 1)", "DELETE FROM <table> WHERE k = 2 IF EXISTS",
			"SELECT <ks>.f(k) FROM <table> WHERE k = 0", "SELECT <ks>.g(k) FROM <table> WHERE k = 0",
			"UPDATE <table> SET v = <ks>.f(1) WHERE k = 1", "SELECT role FROM system_auth.roles WHERE role = 'x'",
			"BEGIN UNLOGGED BATCH DELETE FROM <table> WHERE k = 2; DELETE FROM <table> WHERE k = 2; APPLY BATCH"},
		"list": {"LIST ROLES", "LIST ROLES OF <role> <recursive>", "LIST <permission> OF <role> <recursive>",
			"LIST <permission> ON <resource> OF <role> <recursive>", "LIST <permission> ON <resource>"},
		"resource": {"ALL KEYSPACES", "KEYSPACE <ks>", "KEYSPACE <ks>", "ALL TABLES IN KEYSPACE <ks>", "TABLE <table>",
			"TABLE <table>", "TABLE <ks>.m", "ALL ROLES", "ROLE <role>", "ALL FUNCTIONS",
			"ALL FUNCTIONS IN KEYSPACE <ks>", "FUNCTION <ks>.f(int, int)", "FUNCTION <ks>.f(int)",
			"FUNCTION <ks>.g(int)"},
		"permission": {"<one>", "<one>", "ALL PERMISSIONS"},
		"one": {"CREATE", "ALTER", "DROP", "SELECT", "MODIFY", "AUTHORIZE", "DESCRIBE", "EXECUTE", "UNMASK",
			"SELECT_MASKED"},
		"user":        {"cassandra", "<role>", "<role>", "<role>"},
		"role":        {"r1", "r2", "r3", "r4"},
		"ks":          {"k1", "k1", "k1", "k1", "k2"},
		"table":       {"<ks>.t", "<ks>.t", "<ks>.u"},
		"if":          {"", "IF EXISTS"},
		"if_not":      {"", "IF NOT EXISTS"},
		"function":    {"FUNCTION <if_not>", "OR REPLACE FUNCTION"},
		"aggregate":   {"AGGREGATE <if_not>", "OR REPLACE AGGREGATE"},
		"mask":        {"MASKED WITH DEFAULT", "DROP MASKED"},
		"recursive":   {"", "NORECURSIVE"},
		"super":       {"SUPERUSER = false", "SUPERUSER = false", "SUPERUSER = true"},
		"replication": {"replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"},
		"login": { // the hash is that of "secret", at the lowest cost
			"LOGIN = true AND HASHED PASSWORD = '$2a$04$UKc.iWI7ucozCssU/XSMg..JWWDo5GUAs84FyISpjo/S33DfmYK9y'"},
	}
}

// rolePair runs statements on a node and on Cassandra.
type rolePair struct {
	t            *testing.T
	ours, theirs *users
	history      []string // the changes since reset
	ran, changed int
}

// TestPeerRandomRoles runs random statements about roles, grants and the schema, as random roles, on a node and on
// Cassandra. Both must refuse the same statements, and have the same roles and permissions after each one.
//
//	HELENUS_WITH=cassandra HELENUS_SEEDS=50 go test ./agent -run TestPeerRandomRoles -v
func TestPeerRandomRoles(t *testing.T) {
	const statementsPerSeed = 300
	settings := []string{"authenticator: PasswordAuthenticator", "authorizer: CassandraAuthorizer",
		"user_defined_functions_enabled: true", "materialized_views_enabled: true",
		"dynamic_data_masking_enabled: true", "auto_snapshot: false"}
	address := peer.CQL(t, peer.Options{UnsyncedSchema: true, YAML: strings.Join(settings, "\n") +
		"\nroles_validity: 0ms\npermissions_validity: 0ms\ncredentials_validity: 0ms\n"})
	for i := range settings {
		settings[i] = strings.Replace(settings[i], ": ", "=", 1)
	}
	disk := vfstest.NewMem()
	n := start(t, disk, settings...)
	p := &rolePair{t: t,
		ours:   &users{addr: n.Address(), password: firstPassword(t, disk), conns: map[string]*client.Conn{}},
		theirs: &users{addr: address, password: "cassandra", conns: map[string]*client.Conn{}}}
	testagent.Eventually(t, "Cassandra to create its superuser", func() string {
		if _, err := p.theirs.conn(t, "cassandra"); err != nil {
			return err.Error()
		}
		return ""
	})
	grammar, symbol := roleGrammar(), regexp.MustCompile(`<\w+>`)
	for _, seed := range testenv.SeedList(5) {
		r := rand.New(rand.NewPCG(seed, 0))
		expand := func(text string) string {
			for symbol.MatchString(text) {
				text = symbol.ReplaceAllStringFunc(text, func(name string) string {
					choices := grammar[strings.Trim(name, "<>")]
					return choices[r.IntN(len(choices))]
				})
			}
			return strings.Join(strings.Fields(text), " ")
		}
		p.reset(expand)
		for i := range statementsPerSeed {
			user, text := expand("<user>"), expand("<statement>")
			if i < statementsPerSeed/10 { // so that the roles can do something
				user, text = "cassandra", expand("GRANT <permission> ON <resource> TO <role>")
			}
			if !p.compare(user, text) {
				t.Logf("seed %d has diverged after:\n%s", seed, strings.Join(p.history, "\n"))
				break
			}
		}
	}
	t.Logf("%d statements, of which %d changes succeeded", p.ran, p.changed)
}

// reset replaces all objects by a few roles without grants, and a keyspace with a table and a function.
func (p *rolePair) reset(expand func(string) string) {
	texts := []string{"DROP KEYSPACE IF EXISTS k1", "DROP KEYSPACE IF EXISTS k2"}
	for _, role := range roleGrammar()["role"] {
		texts = append(texts, "DROP ROLE IF EXISTS "+role, "CREATE ROLE "+role+" WITH <login>")
	}
	for _, text := range append(texts, "CREATE KEYSPACE k1 WITH <replication>",
		"CREATE TABLE k1.t (k int PRIMARY KEY, v int)",
		"CREATE FUNCTION k1.f(a int, b int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return a;'") {
		for _, u := range []*users{p.ours, p.theirs} {
			if got := p.run(u, "cassandra", expand(text)); got != "ok" {
				p.t.Fatalf("%s: %s", text, got)
			}
		}
	}
	p.history = nil
}

// run returns the result of a statement, with its rows sorted and without warnings.
func (p *rolePair) run(u *users, user, text string) string {
	var out strings.Builder
	c, err := u.conn(p.t, user)
	var result *client.Result
	if err == nil {
		result, err = c.Query(p.t.Context(), text)
	}
	if err != nil {
		showError(p.t, &out, err)
		return strings.TrimSpace(out.String())
	}
	// The connections of a dropped role are closed by the node, but not by Cassandra.
	if role := text[strings.LastIndexByte(text, ' ')+1:]; strings.HasPrefix(text, "DROP ROLE") && u.conns[role] != nil {
		u.conns[role].Close()
		delete(u.conns, role)
	}
	result.Warnings = nil
	showResult(p.t, &out, result)
	return strings.Join(slices.Sorted(strings.SplitSeq(strings.TrimSpace(out.String()), "\n")), "\n")
}

// compare runs a statement on both sides. It reports whether they still have the same state.
func (p *rolePair) compare(user, text string) bool {
	p.ran++
	ours := p.run(p.ours, user, text)
	if isDeliberate(text, ours) {
		return true
	}
	theirs := p.run(p.theirs, user, text)
	if !strings.HasPrefix(ours, "error") && p.isRefusedForView(text, theirs) {
		theirs = p.run(p.theirs, "cassandra", text)
	}
	// A statement often has several faults, and the two need not report the same one.
	refused := strings.HasPrefix(ours, "error")
	if refused && strings.HasPrefix(theirs, "error") {
		return true
	}
	reads := strings.HasPrefix(text, "LIST") || strings.HasPrefix(text, "SELECT")
	if ours != theirs && !p.isUnmaskedByBase(user, text, theirs) {
		p.t.Errorf("as %s: %s\n---- Cassandra\n%s\n---- Helenus\n%s", user, text, theirs, ours)
		return false
	}
	if reads {
		return true
	}
	p.changed++
	p.history = append(p.history, user+": "+text)
	for _, list := range []string{"LIST ALL PERMISSIONS", "LIST ROLES",
		"SELECT role, member_of FROM system_auth.roles"} {
		ours, theirs := p.run(p.ours, "cassandra", list), p.run(p.theirs, "cassandra", list)
		// After a REVOKE of some permissions on an object, Cassandra keeps the others when the object is dropped.
		if ours != theirs && strings.HasPrefix(text, "DROP") && linesOnlyIn(ours, theirs) == "" {
			return false
		}
		if ours != theirs {
			p.t.Errorf("%s after %s\n---- only Cassandra\n%s---- only Helenus\n%s", list, text,
				linesOnlyIn(theirs, ours), linesOnlyIn(ours, theirs))
			return false
		}
	}
	return true
}

// isDeliberate reports whether the node's result is one of the differences in docs/applications/cql.md or
// agent/query/doc.go. Such a statement has changed nothing, and is not sent to Cassandra.
func isDeliberate(text, ours string) bool {
	words := strings.Fields(text)
	revokesItself := words[0] == "REVOKE" && words[1] == words[3] && strings.Contains(ours, "is not a member")
	return revokesItself || (strings.Contains(ours, "Only superusers can") && words[0] != "CREATE")
}

// isRefusedForView reports whether Cassandra has refused a write only because the table has a view. It then also
// requires SELECT on the table and MODIFY on the view, which the node does not.
func (p *rolePair) isRefusedForView(text, theirs string) bool {
	lacks := regexp.MustCompile(`no (MODIFY permission on <table (k.)\.m>|SELECT permission on <table (k.)\.t>)`).
		FindStringSubmatch(theirs)
	if lacks == nil || !regexp.MustCompile(`^(INSERT|UPDATE|DELETE|BEGIN)`).MatchString(text) {
		return false
	}
	return lacks[2] != "" || (!strings.HasSuffix(text, "IF EXISTS") &&
		!strings.HasPrefix(p.run(p.theirs, "cassandra", "SELECT k FROM "+lacks[3]+".m WHERE v = 0"), "error"))
}

// isUnmaskedByBase reports whether Cassandra has refused to test a masked column of a view, although it lets the role
// test that of the base table. The node applies the permissions on the base table to its views.
func (p *rolePair) isUnmaskedByBase(user, text, theirs string) bool {
	return strings.Contains(text, ".m WHERE") && strings.Contains(theirs, "cannot query masked columns") &&
		!strings.HasPrefix(p.run(p.theirs, user, strings.Replace(text, ".m ", ".t ", 1)+" ALLOW FILTERING"), "error")
}

func linesOnlyIn(text, other string) (only string) {
	for line := range strings.Lines(text + "\n") {
		if !strings.Contains("\n"+other+"\n", "\n"+line) {
			only += line
		}
	}
	return only
}
