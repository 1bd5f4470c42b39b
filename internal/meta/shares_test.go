package meta

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

func commented(keyspace string, sizeBytes int) Change {
	return ddl.AlterTableOptions{Keyspace: keyspace, Table: "t",
		Properties: []ddl.Property{{Name: "comment", Text: strings.Repeat("x", sizeBytes)}}}
}

func masked(function string, args ...string) Change {
	m := &schema.Mask{Keyspace: "system", Name: function, Args: args}
	for range args {
		m.Types = append(m.Types, types.Native(types.Int))
	}
	return ddl.AlterColumn{Keyspace: "ks", Table: "t", Rule: ddl.ColumnRule{Column: "v", Mask: m}}
}

// tenants returns a State with the role ann, and a table t in each of the keyspaces ks and other.
func tenants(t *testing.T) *State {
	s := defined(t, 1, "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
	s = must(t, s, ddl.CreateKeyspace{Name: "other", Properties: replication("1")})
	s = must(t, s, ddl.CopyTable{Keyspace: "other", Name: "t", ID: schema.TableID{9}, FromKeyspace: "ks", From: "t"})
	return must(t, s, CreateRole{Name: "ann", Login: true})
}

func wantSize(t *testing.T, s *State, c Change, want string) {
	t.Helper()
	err := CheckSize(s, must(t, s, c), c)
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v, want %q", c.Kind(), err, want)
	}
}

// Comments stand for any large definition here. Only the proposer checks their size.
func TestAttackerFillsSchema(t *testing.T) {
	const mib = 1 << 20
	s := tenants(t)
	wantSize(t, s, commented("ks", 14*mib), "schema of keyspace ks would exceed its share")
	wantSize(t, s, commented("ks", 13*mib), "")
	s = must(t, s, commented("ks", 13*mib))
	wantSize(t, s, commented("other", 7*mib), "")
	wantSize(t, s, commented("other", 8*mib), "the largest keyspace is ks")
	wantSize(t, s, GrantPermissions{Role: "ann", Resource: KeyspaceResource("ks"), Permissions: MaySelect}, "")

	// An earlier release has let one keyspace take everything.
	s = must(t, s, commented("ks", stateBytesMax))
	wantSize(t, s, commented("other", 100), "the largest keyspace is ks")
	wantSize(t, s, GrantPermissions{Role: "ann", Resource: KeyspaceResource("ks"), Permissions: MaySelect},
		"permissions on keyspace ks")
	for _, c := range []Change{
		AlterRole{Name: "ann", Login: new(false)},
		CreateRole{Name: "bob"},
		DropRole{Name: "ann"},
		commented("ks", stateBytesMax-1),
		ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"v"}},
		masked("mask_default"),
		ddl.AlterKeyspace{Name: "ks", Properties: replication("10")},
	} {
		wantSize(t, s, c, "")
	}
	wantSize(t, s, masked("mask_replace", "1"), "would exceed its share")
	wantSize(t, s, ddl.AlterKeyspace{Name: "ks", Properties: replication(strings.Repeat("0", 8<<10) + "1")},
		"would exceed its share")
	wantSize(t, s, CreateRole{Name: "bob", Hash: strings.Repeat("x", roleBytesReserved)}, "would exceed 32 MiB")
}

func TestCommentsAreLimited(t *testing.T) {
	s := tenants(t)
	if err := CheckProposal(s, commented("ks", commentBytesMax)); err != nil {
		t.Errorf("a comment at the limit: %v", err)
	}
	if CheckProposal(s, commented("ks", commentBytesMax+1)) == nil {
		t.Error("a comment above the limit was accepted")
	}
}
