package agent

import (
	"testing"

	"helenus/internal/vfs/vfstest"
)

// TestTupleLiteralOfUserType: as in Cassandra, a tuple literal may list the fields of a user type.
func TestTupleLiteralOfUserType(t *testing.T) {
	n := start(t, vfstest.NewMem())
	n.cql(keyspaceKS, "CREATE TYPE ks.one (a int)", "CREATE TYPE ks.two (a int, b text)",
		"CREATE TABLE ks.t (k frozen<two>, c frozen<one>, v two, l list<frozen<one>>, PRIMARY KEY (k, c))",
		"INSERT INTO ks.t (k, c, v, l) VALUES ((1), ((7)), (2, 'x'), [(3), ((4))])")
	n.wants("SELECT c.a, v.a, v.b, toJson(l) FROM ks.t WHERE k = {a: 1} AND c = (7)",
		`7 2 'x' '[{"a": 3}, {"a": 4}]'`+"\n")
	n.wants("SELECT c.a FROM ks.t WHERE k = (1, null) AND (c) = ((7))", "7\n")
}
