package meta

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta/ddl"
)

// TestRoles applies a sequence of changes to roles, and checks both their errors and the resulting State.
func TestRoles(t *testing.T) {
	s := roledState(t)
	yes, hash := true, "$2a$10$y"
	for _, c := range []struct {
		change Change
		want   string // the roles afterwards, or the error
	}{
		{CreateRole{Name: "first", IfNone: true}, "nothing"},
		{CreateRole{Name: "ann"}, "ann already exists"},
		{CreateRole{Name: "ann", IfNotExists: true}, "nothing"},
		{CreateRole{}, "Role name can't be an empty string"},
		{CreateRole{Name: strings.Repeat("x", 2000)}, "Role name must not be more than 1024 bytes long (got 2000)"},
		{AlterRole{Name: "bob", Login: &yes}, "Role bob doesn't exist"},
		{AlterRole{Name: "bob", Login: &yes, IfExists: true}, "nothing"},
		{AlterRole{Name: "readers", Login: &yes, Hash: &hash},
			"ann(login) in readers | readers(login $2a$10$y) on data/ks SELECT, data/ks/t SELECT MODIFY"},
		{AlterRole{Name: "readers", Login: &yes, Hash: &hash}, "nothing"},
		{GrantRole{Role: "readers", To: "ann"}, "ann is a member of readers"},
		{GrantRole{Role: "ann", To: "readers"}, "ann is a member of readers"},
		{GrantRole{Role: "ann", To: "ann"}, "ann is a member of ann"},
		{GrantRole{Role: "ann", To: "bob"}, "bob doesn't exist"},
		{GrantRole{Role: "readers", To: "root", Revoke: true}, "root is not a member of readers"},
		{GrantPermissions{"ann", TableResource("ks", "nope"), MaySelect, false},
			"Resource <table ks.nope> doesn't exist"},
		{GrantPermissions{"bob", AllKeyspaces, MaySelect, false}, "Role bob doesn't exist"},
		{GrantPermissions{"readers", TableResource("ks", "t"), MaySelect, false}, "nothing"},
		{GrantPermissions{"readers", KeyspaceResource("ks"), MaySelect, true},
			"ann(login) in readers | readers(login $2a$10$y) on data/ks/t SELECT MODIFY"},
		{GrantPermissions{"ann", TableResource("system_views", "of_another_build"), MaySelect, false},
			"ann(login) in readers on data/system_views/of_another_build SELECT | readers(login $2a$10$y) on " +
				"data/ks/t SELECT MODIFY"},
		{ddl.DropTable{Keyspace: "ks", Name: "t", IfExists: false},
			"ann(login) in readers on data/system_views/of_another_build SELECT | readers(login $2a$10$y)"},
		{AddIdentity{Identity: "x", Role: "bob"}, "Can not add identity for non-existent role 'bob'"},
		{AddIdentity{Role: "ann"}, "An identity must have between 1 and 2048 bytes"},
		{AddIdentity{Identity: "spiffe://shop/ann", Role: "root"}, "spiffe://shop/ann already exists"},
		{AddIdentity{Identity: "spiffe://shop/ann", Role: "root", IfNotExists: true}, "nothing"},
		{DropIdentity{Identity: "x"}, "identity 'x' doesn't exist"},
		{DropIdentity{Identity: "x", IfExists: true}, "nothing"},
		{DropIdentity{Identity: "spiffe://shop/ann", Role: new(string)},
			"identity 'spiffe://shop/ann' was changed concurrently; retry the statement"},
		{InitPagingKey{PagingKey{2}}, "nothing"},
		{DropRole{Name: "bob"}, "bob doesn't exist"},
		{DropRole{Name: "readers"}, "ann(login) on data/system_views/of_another_build SELECT"},
		{DropRole{Name: "ann"}, ""},
		{DropIdentity{Identity: "spiffe://shop/ann"}, "identity 'spiffe://shop/ann' doesn't exist"},
	} {
		next, err := Apply(s, throughCodecTB(t, c.change))
		var told *helenus.Error
		got := "nothing"
		switch {
		case errors.As(err, &told):
			got, next = told.Message, s
		case err != nil:
			t.Fatal(err)
		case next != s:
			got = formatRoles(next)
		}
		if got != c.want {
			t.Errorf("%#v:\ngot  %s\nwant %s", c.change, got, c.want)
		}
		if next.SchemaVersion() != s.SchemaVersion() && next.Schema == s.Schema {
			t.Errorf("%#v: drivers are sent to read the schema again", c.change)
		}
		s = next
		checkState(t, s)
	}
}

// formatRoles formats all roles except root, which only has the grants that it got by creating objects.
func formatRoles(s *State) string {
	var all []string
	for _, r := range s.Roles.Sorted() {
		if r.Name == "root" {
			continue
		}
		out := r.Name
		if r.Login {
			out += strings.TrimSuffix("(login "+r.Hash, " ") + ")"
		}
		for _, above := range r.MemberOf {
			out += " in " + above
		}
		for i, g := range r.Grants {
			out += fmt.Sprint([]string{" on ", ", "}[min(i, 1)], string(g.Resource), " ",
				strings.ReplaceAll(g.Permissions.String(), ",", ""))
		}
		all = append(all, out)
	}
	return strings.Join(all, " | ")
}

// TestCreatorGetsAllPermissions checks that the role that creates an object gets all permissions on it, and loses them
// when the object is dropped.
func TestCreatorGetsAllPermissions(t *testing.T) {
	s := must(t, roledState(t),
		Creation{"ann", ddl.CreateKeyspace{Name: "mine", IfNotExists: false, Properties: replication("1")}})
	if got := s.Roles.Find("ann").Permissions(KeyspaceResource("mine")); got != KeyspaceResource("mine").Applicable() {
		t.Errorf("ann may %s", got)
	}
	if again, err := Apply(s,
		Creation{"root", ddl.CreateKeyspace{Name: "mine", IfNotExists: true,
			Properties: replication("1")}}); again != s || err != nil {
		t.Errorf("who made nothing was given something: %v", err)
	}
	s = must(t, s, ddl.DropKeyspace{Name: "mine", IfExists: false})
	s = must(t, s, Creation{"nobody",
		ddl.CreateKeyspace{Name: "mine", IfNotExists: false, Properties: replication("1")}})
	if got := s.Roles.Find("ann").Grants; len(got) > 0 {
		t.Errorf("ann kept %v", got)
	}
}

// TestResources checks that the names, parents and applicable permissions of resources are consistent.
func TestResources(t *testing.T) {
	var got strings.Builder
	for _, r := range []Resource{TableResource("ks", "t"), AllMBeans, FunctionsResource("ks"), RoleResource("a/b"),
		RoleResource("data/x/y")} {
		for above := true; above; r, above = r.Parent() {
			fmt.Fprintf(&got, "%s %s %s\n", string(r), r, r.Applicable())
		}
	}
	want := `data/ks/t <table ks.t> ALTER, DROP, SELECT, MODIFY, AUTHORIZE, UNMASK, SELECT_MASKED
data/ks/* <all tables in ks> CREATE, ALTER, DROP, SELECT, MODIFY, AUTHORIZE, UNMASK, SELECT_MASKED
data/ks <keyspace ks> CREATE, ALTER, DROP, SELECT, MODIFY, AUTHORIZE, UNMASK, SELECT_MASKED
data <all keyspaces> CREATE, ALTER, DROP, SELECT, MODIFY, AUTHORIZE, UNMASK, SELECT_MASKED
mbean <all mbeans> SELECT, MODIFY, AUTHORIZE, DESCRIBE, EXECUTE
functions/ks <all functions in ks> CREATE, ALTER, DROP, AUTHORIZE, EXECUTE
functions <all functions> CREATE, ALTER, DROP, AUTHORIZE, EXECUTE
roles/a/b <role a/b> ALTER, DROP, AUTHORIZE, DESCRIBE
roles <all roles> CREATE, ALTER, DROP, AUTHORIZE, DESCRIBE
roles/data/x/y <role data/x/y> ALTER, DROP, AUTHORIZE, DESCRIBE
roles <all roles> CREATE, ALTER, DROP, AUTHORIZE, DESCRIBE
`
	if got.String() != want {
		t.Errorf("got\n%swant\n%s", got.String(), want)
	}
	for i, name := range permissionNames {
		if PermissionByName(name) != 1<<i || Permissions(1<<i).String() != name {
			t.Errorf("%s is lost on the way", name)
		}
	}
}

// TestRoleGrantsNeverFormCycles: whatever is granted in whatever order, no role comes to be a
// member of itself.
func TestRoleGrantsNeverFormCycles(t *testing.T) {
	s := roledState(t)
	names := strings.Fields("a b c d e f")
	for _, name := range names {
		s = must(t, s, CreateRole{Name: name})
	}
	rand := rand.New(rand.NewPCG(1, 2))
	any := func() string { return names[rand.IntN(len(names))] }
	for range 2000 {
		next, err := Apply(s, GrantRole{Role: any(), To: any(), Revoke: rand.IntN(3) == 0})
		if err != nil {
			continue
		}
		if s = next; s.Roles.validate() != nil {
			t.Fatal(s.Roles.validate())
		}
	}
}
