package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta/ddl"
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

// TestHostileNames gives each hostile name to every kind of object. Whether or not the name is accepted, it must not
// appear in a path, other than as a snapshot's own directory, and every node must start again.
func TestHostileNames(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 2, Racks: 2}, func(r *testCluster) {
		const replication = " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}"
		n := r.nodes[0]
		r.define("CREATE KEYSPACE h"+replication, "CREATE TABLE h.t (k int PRIMARY KEY, v int)")
		for i, name := range hostileNames() {
			for _, text := range []string{
				"CREATE KEYSPACE NAME" + replication, "CREATE TABLE NAME.t (k int PRIMARY KEY)",
				"INSERT INTO NAME.t (k) VALUES (1)", "CREATE TABLE h.NAME (k int PRIMARY KEY)",
				"CREATE TABLE h.NAME LIKE h.t", "CREATE TYPE h.NAME (NAME int)",
				"CREATE TABLE h.UNIQUE (k int PRIMARY KEY, NAME int, v int, w int)", "CREATE INDEX ON h.UNIQUE (NAME)",
				"CREATE INDEX NAME ON h.UNIQUE (v)", "CREATE INDEX NAME ON h.UNIQUE (w) USING 'sai'",
				"INSERT INTO h.UNIQUE (k, NAME, v, w) VALUES (1, 1, 1, 1)",
				"CREATE MATERIALIZED VIEW h.NAME AS SELECT * FROM h.t WHERE v IS NOT NULL AND k IS NOT NULL " +
					"PRIMARY KEY (v, k)",
			} {
				text = strings.NewReplacer("NAME", `"`+name+`"`, "UNIQUE", fmt.Sprint("u", i)).Replace(text)
				_, _ = r.query(n, helenus.All, text) // it may be refused
			}
			tag, _ := json.Marshal(name)
			r.do("operator", func(*Actor) error {
				_, _ = n.Operate(
					context.Background(),
					"/snapshots",
					`{"keyspaces": ["ks"], "name": `+string(tag)+`}`,
				)
				return nil
			})
		}
		snapshot := regexp.MustCompile(`^/data/ks/\w+-\w{32}/snapshots/[^/]+(/[^/]+)?$`)
		if !slices.ContainsFunc(allPaths(n.Disk(), ""), snapshot.MatchString) {
			t.Error("no snapshot was taken, not even with a harmless name")
		}
		for _, n := range r.nodes {
			r.flushAndRestart(n)
			for _, path := range allPaths(n.Disk(), "") {
				if strings.Contains(path, "escaped") && !strings.Contains(path, "_idx-") &&
					!snapshot.MatchString(path) {
					t.Errorf("%s has %q", n.name, path)
				}
			}
			if log := n.Log(); strings.ContainsAny(log, "\x1b\a") || strings.Contains(log, "\nlevel=ERROR forged") {
				t.Errorf("a name has forged the log of %s", n.name)
			}
		}
	})
}

// flushAndRestart drains a node, which flushes all its tables, and starts it again.
func (r *testCluster) flushAndRestart(n *Node) {
	r.do("operator", func(*Actor) error {
		_, err := n.Operate(context.Background(), "/drain", "{}")
		return err
	})
	r.RunFor(30 * time.Second)
	names, _ := n.Disk().List("/data")
	for _, name := range names {
		if isFile := !vfs.IsDir(n.Disk(), "/data/"+name); isFile && !strings.ContainsAny(name, ".-") &&
			ddl.CheckKeyspaceName(name) == nil {
			r.Errorf("a keyspace could take the name of the file %s", name)
		}
	}
	r.stop(n)
	r.restart(n)
}

// TestDirectoriesOfHostileIndexAreIgnored starts a node in which an index of release 0.3.0 has created directories with
// the names of files. The node must leave them alone.
func TestDirectoriesOfHostileIndexAreIgnored(t *testing.T) {
	inSecuredCluster(t, func(r *secured) {
		n := r.nodes[0]
		table := fmt.Sprintf("/data/ks/r-%x", n.State().Schema.Keyspaces["ks"].Tables["r"].ID[:])
		dirs := []string{"/data/metadata/log-00000000000000000999", "/data/reset-superuser",
			"/data/metadata_copy/log-00000000000000000998", table + "/nb_txn_flush_x.log", table + "/nb-99-big-Data.db",
			table + "/x.tmp"}
		r.stop(n)
		for _, dir := range dirs {
			if err := n.Disk().MkdirAll(dir + "/x"); err != nil {
				t.Fatal(err)
			}
		}
		r.Restart(n)
		r.RunFor(time.Minute)
		r.administer("SELECT * FROM ks.r") // with the same password
		for _, dir := range dirs {
			if !vfs.IsDir(n.Disk(), dir+"/x") {
				t.Errorf("%s is gone", dir)
			}
		}
	})
}
