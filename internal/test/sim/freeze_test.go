package sim

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// TestFreeze writes the frozen cluster of this version for TestReleasedClusters. A release that adds a kind of file
// should extend it; the clusters of earlier releases do not depend on it.
func TestFreeze(t *testing.T) {
	base := releaseDir + "/" + helenus.Version
	testenv.NeedFreeze(t, base+".tgz")
	inCluster(t, 1, releaseLayout(), func(c *testCluster) {
		f := &freezing{restoring: restoring{c}}
		f.define(frozenStatements(t, "schema")...)
		f.createRoles()
		f.writeRound(0)
		f.maintain()
		f.backUp()
		f.interruptFeed()
		f.crash()
		if !t.Failed() {
			f.save(base)
		}
	})
}

// freezing is a cluster that records what its disks will contain.
type freezing struct {
	restoring
	release
}

// frozenStatements returns the statements of a section of freeze.cql.
func frozenStatements(t testing.TB, section string) []string {
	text, err := os.ReadFile(releaseDir + "/freeze.cql")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), "== "+section+"\n")
	body, _, _ := strings.Cut(rest, ";\n\n")
	return strings.Split(strings.ReplaceAll(body, "\n  ", " "), ";\n")
}

// writeRound writes rows that differ from those of other rounds, and overwrites or deletes some of those.
func (f *freezing) writeRound(round int) {
	for _, statement := range frozenStatements(f.t, "round") {
		f.exec(strings.ReplaceAll(statement, "$", fmt.Sprint(round)))
	}
	// An index needs more than 16 terms in an SSTable before it has ranks.
	for k := round * 20; k < (round+1)*20; k++ {
		f.exec(fmt.Sprintf("INSERT INTO ks.indexed (k, c, n, s, word, m, v) VALUES (%d, %d, %d, 's%d', 'word%d', "+
			"{'k%d': %d}, [%d, 1, %d])", k%7, k, k%23, k%3, k, k%4, k%5, k, k*k%11))
	}
}

// results runs the queries on a keyspace, and names them as if they had run on another.
func (f *freezing) results(as string) map[string][]string {
	out := map[string][]string{}
	for _, query := range frozenStatements(f.t, "queries") {
		cl := helenus.Quorum
		if strings.Contains(query, " ANN ") {
			cl = helenus.One
		}
		got, err := f.query(f.nodes[0], cl, query)
		if err != nil || got == "" {
			f.Errorf("%s: %q, %v", query, got, err)
		}
		if as == "ks" || strings.Contains(query, "FROM ks.") {
			out[strings.ReplaceAll(query, "FROM ks.", "FROM "+as+".")] = strings.Split(sorted(got), "\n")
		}
	}
	return out
}

func (f *freezing) createRoles() {
	f.withPasswords(func(s *secured) {
		password, err := vfs.ReadFile(f.nodes[0].disk, "/data/first-superuser-password", 100)
		if err != nil {
			f.t.Fatal(err)
		}
		f.Passwords = map[string]string{"cassandra": strings.TrimSpace(string(password)), "ann": "abc"}
		s.passwords = f.Passwords
		s.administer(frozenStatements(f.t, "roles")...)
		// The paging state of a role that sees the key masked is encrypted.
		for _, role := range []string{"cassandra", "ann"} {
			p := nextPage{Role: role, Query: "SELECT * FROM secret.masked"}
			_, p.State = s.pageAs(role, p.Query, nil)
			p.Rows, _ = s.pageAs(role, p.Query, p.State)
			f.Pages = append(f.Pages, p)
		}
	})
}

// maintain leaves the files of flushes, compactions, repairs and snapshots, and the records of those operations.
func (f *freezing) maintain() {
	first := f.nodes[0]
	f.define(frozenStatements(f.t, "changes")...)
	for _, n := range f.nodes {
		f.operate(n, "/flush", "{}")
	}
	f.writeRound(1)
	for _, n := range f.nodes { // Each SSTable adds 20 KiB to the backup, so there should be few.
		f.operate(n, "/flush", "{}")
		f.runJob(n, "/compact", `{"keyspace": "ks"}`, "")
	}
	repair := admin[report.Job](f.testCluster, first, "/repair", `{"keyspace": "ks"}`)
	f.awaitJob(first, repair, "")
	f.operate(first, "/snapshots", `{"name": "frozen", "tables": ["ks.counters"]}`)
	f.operate(first, "/settings/persist", `{"name": "max_hint_window", "value": "5h"}`)
	f.operate(first, "/balance/goal", `{"budget_bytes": 47110000}`)
	f.JoinToken = admin[report.JoinToken](f.testCluster, first, "/join-tokens", `{"uses": 1, "ttl_seconds": 3600}`)
	f.Responses = map[string][]string{
		"/jobs/" + repair.ID:   {`"done"`},
		"/compactions/history": {`"indexed"`},
		"/balance/goal":        {"47110000"},
		"/events":              {"frozen"},
		"/snapshots":           {"frozen"},
		"/hints/settings":      {fmt.Sprint((5 * time.Hour).Milliseconds())},
	}
}

// backUp takes an encrypted base backup, and archives another round of writes.
func (f *freezing) backUp() {
	private, public, _ := bucket.GenerateKey()
	f.operate(f.nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q, "recipients": [%q]}`, restoreURL, public))
	f.runJob(f.nodes[0], "/backup/now", "{}", "")
	f.writeRound(2)
	f.Restore = report.RestoreRequest{Keyspace: "ks", As: "restored", Time: f.point(), Key: private}
	f.RestoredRows = f.results(f.Restore.As)
	f.RunFor(2 * time.Minute) // until the history and the repair hashes are saved
}

// interruptFeed leaves a paused changefeed that has published one row, but not the next.
func (f *freezing) interruptFeed() {
	f.exec("INSERT INTO ks.fed (k) VALUES (4710)")
	f.createFeed(report.FeedSettings{}, "fed").wantEqual("fed")
	f.RunFor(time.Minute) // until the cursors are saved
	f.feedCtl("pause f", 0)
	f.exec("INSERT INTO ks.fed (k) VALUES (4711)")
	f.Events = map[string]int{`"key":{"k":4710}`: 0, `"key":{"k":4711}`: 1}
}

// crash drains the third node, and kills the others while they have hints for it, unflushed writes, a running job, an
// open Paxos round and a logged batch that no replica has applied.
func (f *freezing) crash() {
	first := f.nodes[0]
	second := f.nodes[1]
	third := f.nodes[2]
	f.operate(third, "/drain", "{}")
	f.stop(third)
	f.writeRound(3)
	f.Rows = f.results("ks")
	second.Hold("/wide-")
	f.RunningJob = admin[report.Job](f.testCluster, second, "/compact", `{"keyspace": "ks", "tables": ["wide"]}`).ID
	f.RunFor(2 * time.Second) // until the hints are synced

	const latency = 200 * time.Millisecond
	f.Network().SetLink(second.host, first.host, &Link{Delay: latency})
	for _, statement := range frozenStatements(f.t, "interrupted") {
		f.Go(statement, func(a *Actor) { _, _ = f.queryAs(a, first, helenus.Quorum, statement) }) // gets no response
		f.RunFor(latency * 3 / 4)
	}
	f.wants(first, helenus.One, "SELECT k FROM ks.pending", "")
	f.kill(first)
	f.kill(second)
	f.Crashed = time.Now().UTC()
	f.OpenRound = "SELECT k FROM ks.pending WHERE k = 'round'"
	f.Rows["SELECT k FROM ks.pending WHERE k IN ('batch1', 'batch2')"] = []string{"'batch1'", "'batch2'"}
}

func (f *freezing) save(base string) {
	var archive bytes.Buffer
	compressed := gzip.NewWriter(&archive)
	w := tar.NewWriter(compressed)
	var err error
	for _, n := range f.nodes {
		err = errors.Join(err, archiveTree(w, n, "/"))
	}
	for _, url := range slices.Sorted(maps.Keys(f.Objects.objects)) {
		if name, ok := strings.CutPrefix(url, restoreURL); ok {
			err = errors.Join(err, archiveFile(w, "backup"+name, f.Objects.objects[url]))
		}
	}
	text, jsonErr := json.MarshalIndent(f.release, "", "\t")
	if err = errors.Join(err, jsonErr, w.Close(), compressed.Close()); err == nil {
		err = errors.Join(os.WriteFile(base+".json", append(text, '\n'), 0o644),
			os.WriteFile(base+".tgz", archive.Bytes(), 0o644))
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

func archiveTree(w *tar.Writer, n *Node, name string) error {
	if info, err := n.disk.Stat(name); err != nil || !info.IsDir {
		content, err := vfs.ReadFile(n.disk, name, 16<<20)
		return errors.Join(err, archiveFile(w, n.name+name, content))
	}
	children, err := n.disk.List(name)
	err = errors.Join(err, w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: path.Join(n.name, name) + "/",
		Mode: 0o755}))
	for _, child := range children {
		err = errors.Join(err, archiveTree(w, n, path.Join(name, child)))
	}
	return err
}

func archiveFile(w *tar.Writer, name string, content []byte) error {
	err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content)), Mode: 0o644})
	if err == nil {
		_, err = w.Write(content)
	}
	return err
}
