package operations

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/ctl/adminclient"
	ctlbackup "helenus/ctl/backup"
	"helenus/ctl/cli"
	"helenus/ctl/nodetool"
	"helenus/internal/adminapi/operation"
	"helenus/internal/cql/client"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// hostileNames returns names that try to leave a directory, to be taken for one of the node's own files, or to control
// a terminal.
func hostileNames() []string {
	return []string{"..", ".", "/escaped", "../escaped", "../../escaped", "../../../../escaped", "a/escaped",
		"../../../metadata/log-00000000000000000999/escaped", "../../../reset-superuser/escaped",
		"../nb_txn_flush_escaped.log/escaped", "escaped\x00", "\x1b]0;x\a\nlevel=ERROR forged",
		"$(touch escaped)", strings.Repeat("n", 300), "lock", "drained", "counter_id", "metadata", "jobs"}
}

// allPaths returns the files and directories of a disk.
func allPaths(disk vfs.FS, dir string) (paths []string) {
	names, _ := disk.List(dir + "/") // fails for a file
	for _, name := range names {
		paths = append(append(paths, dir+"/"+name), allPaths(disk, dir+"/"+name)...)
	}
	return paths
}

// forgesOutput reports whether a hostile name has put a control character or a line of its own into text.
func forgesOutput(text string) bool {
	return strings.ContainsAny(text, "\x00\x1b\a") || regexp.MustCompile(`\n *level=ERROR forged`).MatchString(text)
}

// superuserCtl runs a command as the superuser, and returns its output and whether it has succeeded.
func superuserCtl(r *harness.SecuredCluster, n *sim.Node, args ...string) (output string, ok bool) {
	var out strings.Builder
	node := adminclient.New("127.0.0.1:7199").With(adminclient.Options{Dial: n.Host().Dial, Username: "cassandra",
		Password: r.SuperuserPassword})
	r.Do("ctl", func(*sim.Actor) error {
		ok = cli.Run(context.Background(), cli.Env{Args: args, Out: &out, Err: &out,
			Dial: func(string) operation.Node { return node }}, nodetool.Module(), ctlbackup.Module()) == 0
		return nil
	})
	shown := out.String()
	if forgesOutput(strings.Join(args, " ")) { // a command may repeat the operator's own line breaks
		shown = strings.ReplaceAll(shown, "\n", " ")
	}
	if forgesOutput(shown) {
		r.Errorf("a name has forged the output of ctl %q:\n%q", args, &out)
	}
	return out.String(), ok
}

// TestHostileNames gives each hostile name to every kind of object, through CQL, the admin API, a node's configuration
// and a restore. Whether or not the name is accepted, it must not appear in a path, other than as a snapshot's own
// directory, nor forge a log or the output of ctl, and every node must start again. TestHostileSource in ctl/migrate
// does the same for a migration.
func TestHostileNames(t *testing.T) {
	testenv.NeedLong(t)
	harness.RunSecuredWith(t, map[string]string{"cluster_secret": clusterSecret}, func(r *harness.SecuredCluster) {
		const replication = " WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}"
		n, far := r.Nodes[0], r.BlankNode()
		place := func(dc, rack string) {
			far.Options.Files = map[string]string{"cassandra-rackdc.properties": "dc=" + dc + "\nrack=" + rack}
		}
		for _, names := range [][2]string{{`a\nforged`, "r"}, {"dc", `\u001b[2J`}} {
			place(names[0], names[1])
			r.Do("operator", func(*sim.Actor) error {
				r.WantError("start", far.Start(), "non-printable")
				return nil
			})
		}
		place("../../escaped/$(forged)'", "../escaped/$(forged)'")
		r.Restart(far)
		r.RunFor(30 * time.Second)
		r.Administer("CREATE KEYSPACE h"+replication, "CREATE TABLE h.t (k int PRIMARY KEY, v int)")
		must := func(args ...string) {
			if out, ok := superuserCtl(r, n, args...); !ok {
				t.Fatalf("ctl %q: %s", args, out)
			}
		}
		must("backup", "enable", harness.RestoreURL)
		for i, name := range hostileNames() {
			for _, line := range []string{"updatecidrgroup NAME 10.0.0.0/8", "snapshot -t NAME ks", "flush NAME",
				"clearsnapshot -t NAME h", "import h t NAME", "rebuild_index h t NAME", "status NAME"} {
				args := strings.Fields(line)
				args[slices.Index(args, "NAME")] = name
				superuserCtl(r, n, args...)
			}
			r.As("cassandra", n, func(c *client.Conn) error {
				for _, text := range hostileStatements(replication) {
					text = strings.NewReplacer("NAME", `"`+name+`"`, "TEXT", "'"+name+"'", "UNIQUE",
						fmt.Sprint("u", i)).Replace(text)
					_, _ = c.Query(context.Background(), text) // it may be refused
				}
				if strings.Contains(name, "forged") {
					_, _ = client.Connect(context.Background(), n.Address(),
						client.Config{Dial: n.Dial, Username: name, Password: "wrong", DriverName: name})
				}
				return nil
			})
		}
		var driver *client.Conn
		r.Do("driver", func(*sim.Actor) (err error) {
			const name = "\x1b]0;x\a\nlevel=ERROR forged"
			driver, err = client.Connect(context.Background(), n.Address(),
				client.Config{Dial: n.Dial, Username: name, Password: "secret", DriverName: name})
			return err
		})
		must("backup", "now")
		for _, name := range hostileNames() {
			superuserCtl(r, n, "restore", "h.t", "--yes", "--to", "latest", "--as", name)
			superuserCtl(r, n, "restore", "ks", "--yes", "--to", "latest", "--as", name)
		}
		must("restore", "h", "--yes", "--to", "latest", "--roles")
		// Each of these must show a name, or it would prove nothing.
		for _, line := range []string{"status", "ring", "describecluster", "gossipinfo", "info --all", "listcidrgroups",
			"clientstats --all"} {
			if out, _ := superuserCtl(r, n, strings.Fields(line)...); !strings.Contains(out, "forged") {
				t.Errorf("ctl %s shows no hostile name:\n%s", line, out)
			}
		}
		for _, line := range []string{"listsnapshots", "jobs", "tablestats h", "backup status", "backup list",
			"movement", "metadata"} {
			superuserCtl(r, n, strings.Fields(line)...)
		}
		r.Do("driver", func(*sim.Actor) error { return driver.Close() })

		snapshot := regexp.MustCompile(`^/data/ks/\w+-\w{32}/snapshots/[^/]+(/[^/]+)?$`)
		if !slices.ContainsFunc(allPaths(n.Disk(), ""), snapshot.MatchString) {
			t.Error("no snapshot was taken, not even with a harmless name")
		}
		for _, n := range append(r.Nodes[:len(r.Nodes):len(r.Nodes)], far) {
			flushAndRestart(r, n)
			logs := n.Log()
			for _, path := range allPaths(n.Disk(), "") {
				if strings.Contains(path, "escaped") && !strings.Contains(path, "_idx-") &&
					!snapshot.MatchString(path) {
					t.Errorf("%s has %q", n.Name(), path)
				}
				if strings.Contains(path, "/audit.logs/") {
					text, _ := vfs.ReadFile(n.Disk(), path, 1<<24)
					logs += string(text)
				}
			}
			if forgesOutput(logs) {
				t.Errorf("a name has forged a log of %s", n.Name())
			}
		}
		if names := r.ObjectsWith("escaped"); len(names) > 0 {
			t.Errorf("the bucket has %q", names)
		}
	})
}

// hostileStatements returns statements in which NAME and TEXT stand for a hostile name, and UNIQUE for an unused one.
func hostileStatements(replication string) []string {
	return []string{
		"CREATE KEYSPACE NAME" + replication, "CREATE TABLE NAME.t (k int PRIMARY KEY)",
		"INSERT INTO NAME.t (k) VALUES (1)", "CREATE TABLE h.NAME (k int PRIMARY KEY)",
		"CREATE TABLE h.NAME LIKE h.t", "CREATE TYPE h.NAME (NAME int)",
		"CREATE TABLE h.UNIQUE (k int PRIMARY KEY, NAME int, v int, w int)", "CREATE INDEX ON h.UNIQUE (NAME)",
		"CREATE INDEX NAME ON h.UNIQUE (v)", "CREATE INDEX NAME ON h.UNIQUE (w) USING 'sai'",
		"INSERT INTO h.UNIQUE (k, NAME, v, w) VALUES (1, 1, 1, 1)",
		"CREATE MATERIALIZED VIEW h.NAME AS SELECT * FROM h.t WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)",
		"CREATE KEYSPACE UNIQUE WITH replication = {'class': 'NetworkTopologyStrategy', TEXT: 1}",
		"CREATE FUNCTION h.NAME (a int, b int) CALLED ON NULL INPUT RETURNS int LANGUAGE java AS 'return a;'",
		"CREATE AGGREGATE h.NAME (int) SFUNC NAME STYPE int", "ALTER TABLE h.UNIQUE WITH comment = TEXT",
		// The hash is that of "secret", at the lowest cost.
		"CREATE ROLE TEXT WITH LOGIN = true AND " +
			"HASHED PASSWORD = '$2a$04$UKc.iWI7ucozCssU/XSMg..JWWDo5GUAs84FyISpjo/S33DfmYK9y'",
		"GRANT SELECT ON h.t TO TEXT", "ADD IDENTITY TEXT TO ROLE TEXT",
		"CREATE ROLE UNIQUE WITH ACCESS FROM CIDRS {TEXT}", "ALTER ROLE UNIQUE WITH ACCESS TO DATACENTERS {TEXT}",
	}
}

// flushAndRestart drains a node, which flushes all its tables, and starts it again.
func flushAndRestart(r *harness.SecuredCluster, n *sim.Node) {
	if out, ok := superuserCtl(r, n, "drain"); !ok {
		r.Errorf("drain %s: %s", n.Name(), out)
	}
	names, _ := n.Disk().List("/data")
	for _, name := range names {
		if isFile := !vfs.IsDir(n.Disk(), "/data/"+name); isFile && !strings.ContainsAny(name, ".-") &&
			ddl.CheckKeyspaceName(name) == nil {
			r.Errorf("a keyspace could take the name of the file %s", name)
		}
	}
	r.StopAndWait(n)
	r.Restart(n)
	r.RunFor(10 * time.Second)
	r.As("cassandra", n, func(*client.Conn) error { return nil })
}

// TestDirectoriesNamedLikeFilesAreIgnored starts a node that has directories with the names of its files.
// The node must leave them alone.
func TestDirectoriesNamedLikeFilesAreIgnored(t *testing.T) {
	testenv.Slow(t)
	harness.RunSecured(t, func(r *harness.SecuredCluster) {
		n := r.Nodes[0]
		table := fmt.Sprintf("/data/ks/r-%x", n.State().Schema.Keyspaces["ks"].Tables["r"].ID[:])
		dirs := []string{"/data/metadata/log-00000000000000000999", "/data/reset-superuser",
			"/data/metadata_copy/log-00000000000000000998", table + "/nb_txn_flush_x.log", table + "/nb-99-big-Data.db",
			table + "/x.tmp"}
		r.StopAndWait(n)
		for _, dir := range dirs {
			if err := n.Disk().MkdirAll(dir + "/x"); err != nil {
				t.Fatal(err)
			}
		}
		r.Restart(n)
		r.RunFor(time.Minute)
		r.Administer("SELECT * FROM ks.r") // with the same password
		for _, dir := range dirs {
			if !vfs.IsDir(n.Disk(), dir+"/x") {
				t.Errorf("%s is gone", dir)
			}
		}
	})
}
