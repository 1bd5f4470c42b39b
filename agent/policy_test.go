package agent

import (
	"regexp"
	"testing"

	"helenus/internal/cql/client"
)

var withPolicies = []string{"authenticator=PasswordAuthenticator",
	"role_name_policy={generator_class_name: UUIDRoleNameGenerator}",
	"password_policy={validator_class_name: CassandraPasswordValidator, generator_class_name: " +
		"CassandraPasswordGenerator}"}

func TestPasswordPolicy(t *testing.T) { runDataDriven(t, "testdata/policy.txt", withPolicies...) }

// generated runs a statement and returns its only row, by column name.
func generated(t *testing.T, c *client.Conn, text string) map[string]string {
	t.Helper()
	res, err := c.Query(t.Context(), text)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := res.All()
	if err != nil || len(rows) != 1 || len(res.Warnings) > 0 {
		t.Fatalf("%s: %d rows, %v, %v", text, len(rows), res.Warnings, err)
	}
	out := map[string]string{}
	for i, c := range res.Rows.Columns {
		out[c.Name] = string(rows[0][i])
	}
	return out
}

// A role can log in with generated credentials, and can have a new password generated.
func TestGeneratedCredentials(t *testing.T) {
	n, ann := loggedIn(t, withPolicies[1],
		"password_policy={generator_class_name: CassandraPasswordGenerator, length_warn: 20}")
	got := generated(t, n.Conn,
		"CREATE GENERATED ROLE WITH GENERATED PASSWORD AND LOGIN = true AND OPTIONS = {'name_prefix': 'app_', "+
			"'name_suffix': '_x', 'name_size': 12}")
	name, password := got["generated_role_name"], got["generated_password"]
	if !regexp.MustCompile(`^app_[a-f][0-9a-f]{11}_x$`).MatchString(name) || len(password) != 20 {
		t.Fatalf("generated credentials = %v, want a name of app_, 12 hex digits and _x, "+
			"and a password of 20 characters", got)
	}
	u := &users{addr: n.Address()}
	for role, password := range map[string]string{name: password,
		"ann": generated(t, ann, "ALTER USER 'ann' WITH GENERATED PASSWORD")["generated_password"]} {
		c, err := u.connect(t.Context(), role, password)
		if err != nil {
			t.Fatalf("logging in as %s with the generated password: %v", role, err)
		}
		c.Close()
	}
	if got := generated(t, n.Conn, "CREATE GENERATED ROLE"); len(got) != 1 || len(got["generated_role_name"]) != 32 {
		t.Errorf("CREATE GENERATED ROLE returned %v, want only a role name of 32 characters", got)
	}
}

func TestNothingIsGeneratedWithoutPolicy(t *testing.T) {
	n, _ := loggedIn(t)
	wantSaid(t, n.Conn, n.QueryRequest("CREATE ROLE r WITH GENERATED PASSWORD"), "You have to enable password_policy")
	wantSaid(t, n.Conn, n.QueryRequest("CREATE GENERATED ROLE"), "You have to enable role_name_policy")
}
