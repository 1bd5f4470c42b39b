package meta

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// defined returns a State with keyspace ks after some statements. The new tables get ids from firstID on.
func defined(t *testing.T, firstID byte, statements ...string) *State {
	s := must(t, founded(t), ddl.CreateKeyspace{Name: "ks", Properties: replication("1")})
	for i, text := range statements {
		if table, ok := strings.CutPrefix(text, "index "); ok { // runStatement does not know CREATE INDEX
			s = must(t, s, ddl.CreateIndex{Keyspace: "ks", Table: table, Index: schema.Index{Name: "i", Column: "v"}})
			continue
		}
		var result string
		if s, result = runStatement(t, s, text, firstID+byte(i)); result != "ok" {
			t.Fatalf("%s: %s", text, result)
		}
	}
	return s
}

func jobUpdate(s *State, kind string) SetJob {
	set := SetJob{Job: Job{Kind: kind}}
	if j := s.Job(kind); j != nil {
		set.Was = j.Changed
	}
	return set
}

// staging returns s with the keyspace ks of another State staged, and the change that publishes it.
func staging(t *testing.T, s, from *State) (*State, Publish) {
	keyspaces := []*schema.Keyspace{from.Schema.Keyspaces["ks"]}
	s = must(t, s, throughCodec(t, Stage{jobUpdate(s, "restore"), keyspaces, s.Epoch}))
	checkState(t, s)
	return s, Publish{Job: jobUpdate(s, "restore"), Keyspaces: keyspaces, Millis: 5}
}

func TestStagedTablesAreHiddenUntilPublished(t *testing.T) {
	const table = "CREATE TABLE ks.t (k int PRIMARY KEY, v int)"
	live, backup := defined(t, 10, table), defined(t, 50, table)
	old, id := live.Schema.Find("ks", "t"), backup.Schema.Find("ks", "t").ID
	s, publish := staging(t, live, backup)
	s = must(t, s, ddl.CreateKeyspace{Name: "other", Properties: replication("1")})
	if staged := s.Schema.Table(id); staged == nil || s.Schema.Find("ks", "t") != old || s.WasPublished(id) ||
		s.PurgePolicy(staged).Horizon(1<<31).Most() > 0 {
		t.Fatalf("the staged table is missing, live or purging: %+v", staged)
	}
	if _, err := Apply(s, Stage{Job: jobUpdate(s, "migration")}); err == nil {
		t.Error("another job has discarded the staged tables")
	}
	joining := *s.Nodes[0]
	joining.HostID, joining.Tokens = helenus.HostID{8}, []token.Token{token.FromInt64(5)}
	joining.Broadcast = netip.MustParseAddrPort("127.0.9.2:7000")
	if _, err := Apply(withMember(t, s, joining), publish); err == nil {
		t.Error("the tables were published after a node has joined")
	}
	for _, c := range []Change{ddl.AlterKeyspace{Name: "ks", Properties: replication("2")}, jobUpdate(s, "restore")} {
		if _, err := Apply(must(t, s, c), publish); err == nil {
			t.Errorf("the tables were published after %s", c.Kind())
		}
	}
	keeping := publish
	keeping.KeepsTables = true
	if _, err := Apply(s, throughCodec(t, keeping)); err == nil {
		t.Error("the live table was replaced despite KeepsTables")
	}
	s = must(t, s, throughCodec(t, publish))
	checkState(t, s)
	if s.Schema.Find("ks", "t").ID != id || !s.WasPublished(id) || s.Staging != nil || s.RemovedAt(old.ID) != 5 {
		t.Errorf("after publishing: %+v, staging %v, drops %v", s.Schema.Find("ks", "t"), s.Staging, s.Drops)
	}
}

func TestPublishResolvesConflicts(t *testing.T) {
	const (
		short = "CREATE TYPE ks.u (a int)"
		uses  = "CREATE TABLE ks.t (k int PRIMARY KEY, v frozen<u>)"
		other = "CREATE TABLE ks.other (k int PRIMARY KEY, v frozen<u>)"
	)
	for _, c := range []struct {
		name         string
		live, backup []string
		want         string // the fields of ks.t.v and the indexes of ks.t, or an error
	}{
		{"a new type", nil, []string{short, uses}, "[a] []"},
		{"an unused type", []string{"CREATE TYPE ks.u (x text)", uses}, []string{short, uses}, "[a] []"},
		{"an extended type", []string{"CREATE TYPE ks.u (b int, c int)", other}, []string{short, uses}, "[b c] []"},
		{"another type", []string{"CREATE TYPE ks.u (a text)", other}, []string{short, uses}, "other fields is in use"},
		{"a shorter type", []string{short, other}, []string{"CREATE TYPE ks.u (a int, b int)", uses}, "is in use"},
		{"an extended key", []string{"CREATE TYPE ks.u (a int, b int)", other},
			[]string{short, "CREATE TABLE ks.t (v frozen<u> PRIMARY KEY)"}, "is in use"},
		{"an index name", []string{short, other, "index other"},
			[]string{short, uses, "index t"}, "[a] [i_1]"},
	} {
		s, publish := staging(t, defined(t, 10, c.live...), defined(t, 50, c.backup...))
		s, err := Apply(s, publish)
		got := fmt.Sprint(err)
		if err == nil {
			checkState(t, s)
			table, indexes := s.Schema.Find("ks", "t"), []string{}
			for _, x := range table.Indexes {
				indexes = append(indexes, x.Name)
			}
			got = fmt.Sprint(table.Column("v").Type.FieldNames, indexes)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestPublishedRolesKeepTheCallersAccess(t *testing.T) {
	live, backup := defined(t, 10), defined(t, 50, "CREATE TABLE ks.t (k int PRIMARY KEY)")
	for _, name := range []string{"me", "admins", "app"} {
		live = must(t, live, CreateRole{Name: name, Login: true, Hash: "live"})
		backup = must(t, backup, CreateRole{Name: name, Login: true, Hash: "backup"})
	}
	live = must(t, must(t, live, CreateRole{Name: "newer", Hash: "live"}), GrantRole{Role: "admins", To: "me"})
	backup = must(t, backup, ddl.CreateKeyspace{Name: "gone", Properties: replication("1")})
	for _, on := range []Resource{TableResource("ks", "t"), KeyspaceResource("gone")} {
		backup = must(t, backup, GrantPermissions{Role: "app", Resource: on, Permissions: MaySelect})
	}
	s, publish := staging(t, live, backup)
	publish.Roles = backup.Roles.Export("me")
	s = must(t, s, throughCodec(t, publish))
	checkState(t, s)
	var got []string
	for _, r := range s.Roles.Sorted() {
		got = append(got, fmt.Sprint(r.Name, " ", r.Hash, " ", r.MemberOf, len(r.Grants)))
	}
	if got, want := strings.Join(got, ", "),
		"admins live [] 0, app backup [] 1, me live [admins] 0, newer live [] 0"; got != want {
		t.Errorf("the roles are %s, want %s", got, want)
	}
}
