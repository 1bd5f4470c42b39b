package agent

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/internal/adminapi/operation"
	"helenus/internal/vfs"
	"helenus/store/transfer"
)

// TestLoad runs ctl load with TLS and a password, on SSTables that Cassandra wrote. The result must equal that of an
// import.
func TestLoad(t *testing.T) {
	s := startSecured(t)
	s.cql(keyspaceKS, strings.Replace(keyspaceKS, " ks ", " imported ", 1))
	const ctl = "-p PORT --certfile DIR/ca.pem --password-file DIR/password -u "
	for _, name := range []string{"composite", "counters", "compress_none", "oa_deletions", "statics"} {
		from := filepath.Join("../store/sstable/testdata", name)
		definition, err := os.ReadFile(filepath.Join(from, "schema.cql"))
		if err != nil {
			t.Fatal(err)
		}
		table := strings.Fields(string(definition))[2]
		dir := fmt.Sprintf("%s/ks/%s-%032d/snapshots/s", s.dir, table, 1)
		if err := cmp.Or(os.CopyFS(dir, os.DirFS(from)), s.resources.Env.FS.MkdirAll("/"+name)); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(dir + "/*")
		for _, file := range files {
			data, err := os.ReadFile(file)
			err = cmp.Or(err, vfs.WriteFile(s.resources.Env.FS, "/"+name+"/"+filepath.Base(file), data))
			if err != nil {
				t.Fatal(err)
			}
		}
		s.ctl(ctl+"administer load "+dir, 1, "create the table, or name it with --keyspace and --table")
		for _, keyspace := range []string{"ks.", "imported."} {
			s.cql(strings.Replace(string(definition), "TABLE ", "TABLE "+keyspace, 1))
		}
		s.ctl(ctl+"administer load --throttle-mib 100 "+dir, 0, "from 1 SSTable(s)")
		id := s.State().Schema.Find("imported", table).ID
		if err := s.data.store.Import(t.Context(), id, []string{"/" + name}, transfer.ImportOptions{}); err != nil {
			t.Fatal(err)
		}
		if got := s.cql("SELECT * FROM ks." + table); got == "" || got != s.cql("SELECT * FROM imported."+table) {
			t.Errorf("the rows of %s differ from those of an import:\n%s", name, got)
		}
		if after, _ := filepath.Glob(dir + "/*"); !slices.Equal(after, files) {
			t.Errorf("the load has changed its directory from %q to %q", files, after)
		}
	}

	dir := fmt.Sprintf("%s/ks/composite-%032d/snapshots/s", s.dir, 1)
	s.ctl(ctl+"operate load "+dir, 1, "needs the access level administer")
	s.ctl(ctl+"administer load --table statics "+dir, 1, "nb-1-big-Data.db")
	s.ctl(ctl+"administer load -k system --table batches "+dir, 1, "local to each node")
	s.ctl(ctl+"administer load DIR/ks", 1, "found no SSTables")
	if err := os.WriteFile(dir+"/nb-1-big-Digest.crc32", []byte("1"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.ctl(ctl+"administer load "+dir, 1, "digest mismatch")

	for _, c := range [][3]string{
		{operation.JSONContent, "", "want Content-Type"},
		{operation.BinaryContent, "", "cannot receive the SSTable"},
		{operation.BinaryContent, "127.0.0.1", "cannot be forwarded"},
	} {
		w := s.send("administer", "POST", "/v1/load?keyspace=ks&table=composite&bytes=8", "HelenusX",
			"Content-Type", c[0], operation.MemberHeader, c[1])
		if !strings.Contains(w.Body.String(), c[2]) {
			t.Errorf("%q: got %s", c, w.Body)
		}
	}
}
