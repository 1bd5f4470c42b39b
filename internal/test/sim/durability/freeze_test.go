package durability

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
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// TestFreeze writes the frozen cluster of this version for TestReleasedClusters. A release that adds a kind of file
// should extend it; the clusters of earlier releases do not depend on it.
func TestFreeze(t *testing.T) {
	base := releaseDir + "/" + helenus.Version
	testenv.NeedFreeze(t, base+".tgz")
	harness.Run(t, 1, releaseLayout(), func(c *harness.Cluster) {
		f := &freezing{restoring: restoring{c}}
		f.Define(frozenStatements(t, "schema")...)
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
	for _, statement := range frozenStatements(f.T, "round") {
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
	for _, query := range frozenStatements(f.T, "queries") {
		cl := helenus.Quorum
		if strings.Contains(query, " ANN ") {
			cl = helenus.One
		}
		got, err := f.Query(f.Nodes[0], cl, query)
		if err != nil || got == "" {
			f.Errorf("%s: %q, %v", query, got, err)
		}
		if as == "ks" || strings.Contains(query, "FROM ks.") {
			out[strings.ReplaceAll(query, "FROM ks.", "FROM "+as+".")] = strings.Split(harness.SortLines(got), "\n")
		}
	}
	return out
}

func (f *freezing) createRoles() {
	f.WithPasswords(func(s *harness.SecuredCluster) {
		password, err := vfs.ReadFile(f.Nodes[0].Disk(), "/data/first-superuser-password", 100)
		if err != nil {
			f.T.Fatal(err)
		}
		f.Passwords = map[string]string{"cassandra": strings.TrimSpace(string(password)), "ann": "abc"}
		s.Passwords = f.Passwords
		s.Administer(frozenStatements(f.T, "roles")...)
		// The paging state of a role that sees the key masked is encrypted.
		for _, role := range []string{"cassandra", "ann"} {
			p := nextPage{Role: role, Query: "SELECT * FROM secret.masked"}
			_, p.State = pageAs(s, role, p.Query, nil)
			p.Rows, _ = pageAs(s, role, p.Query, p.State)
			f.Pages = append(f.Pages, p)
		}
	})
}

// maintain leaves the files of flushes, compactions, repairs and snapshots, and the records of those operations.
func (f *freezing) maintain() {
	first := f.Nodes[0]
	f.Define(frozenStatements(f.T, "changes")...)
	for _, n := range f.Nodes {
		f.Operate(n, "/flush", "{}")
	}
	f.writeRound(1)
	for _, n := range f.Nodes { // Each SSTable adds 20 KiB to the backup, so there should be few.
		f.Operate(n, "/flush", "{}")
		f.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
	}
	repair := harness.Admin[report.Job](f.Cluster, first, "/repair", `{"keyspace": "ks"}`)
	f.AwaitJob(first, repair, "")
	f.Operate(first, "/snapshots", `{"name": "frozen", "tables": ["ks.counters"]}`)
	f.Operate(first, "/settings/persist", `{"name": "max_hint_window", "value": "5h"}`)
	f.Operate(first, "/balance/goal", `{"budget_bytes": 47110000}`)
	f.JoinToken = harness.Admin[report.JoinToken](f.Cluster, first, "/join-tokens", `{"uses": 1, "ttl_seconds": 3600}`)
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
	f.Operate(f.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q, "recipients": [%q]}`, harness.RestoreURL, public))
	f.RunJob(f.Nodes[0], "/backup/now", "{}", "")
	f.writeRound(2)
	f.Restore = report.RestoreRequest{Keyspace: "ks", As: "restored", Time: f.point(), Key: private}
	f.RestoredRows = f.results(f.Restore.As)
	f.RunFor(2 * time.Minute) // until the history and the repair hashes are saved
}

// interruptFeed leaves a paused changefeed that has published one row, but not the next.
func (f *freezing) interruptFeed() {
	f.exec("INSERT INTO ks.fed (k) VALUES (4710)")
	createFeed(f.Cluster, report.FeedSettings{}, "fed").wantEqual("fed")
	f.RunFor(time.Minute) // until the cursors are saved
	feedCtl(f.Cluster, "pause f", 0)
	f.exec("INSERT INTO ks.fed (k) VALUES (4711)")
	f.Events = map[string]int{`"key":{"k":4710}`: 0, `"key":{"k":4711}`: 1}
}

// crash drains the third node, and kills the others while they have hints for it, unflushed writes, a running job, an
// open Paxos round and a logged batch that no replica has applied.
func (f *freezing) crash() {
	first := f.Nodes[0]
	second := f.Nodes[1]
	third := f.Nodes[2]
	f.Operate(third, "/drain", "{}")
	f.StopAndWait(third)
	f.writeRound(3)
	f.Rows = f.results("ks")
	second.Hold("/wide-")
	f.RunningJob = harness.Admin[report.Job](f.Cluster, second, "/compact", `{"keyspace": "ks", "tables": ["wide"]}`).ID
	f.RunFor(2 * time.Second) // until the hints are synced

	const latency = 200 * time.Millisecond
	f.Network().SetLink(second.Host(), first.Host(), &sim.Link{Delay: latency})
	for _, statement := range frozenStatements(f.T, "interrupted") {
		// gets no response
		f.Go(statement, func(a *sim.Actor) { _, _ = f.QueryAs(a, first, helenus.Quorum, statement) })
		f.RunFor(latency * 3 / 4)
	}
	f.Want(first, helenus.One, "SELECT k FROM ks.pending", "")
	f.Kill(first)
	f.Kill(second)
	f.Crashed = time.Now().UTC()
	f.OpenRound = "SELECT k FROM ks.pending WHERE k = 'round'"
	f.Rows["SELECT k FROM ks.pending WHERE k IN ('batch1', 'batch2')"] = []string{"'batch1'", "'batch2'"}
}

func (f *freezing) save(base string) {
	var archive bytes.Buffer
	compressed := gzip.NewWriter(&archive)
	w := tar.NewWriter(compressed)
	var err error
	for _, n := range f.Nodes {
		err = errors.Join(err, archiveTree(w, n, "/"))
	}
	objects := f.Objects.Contents()
	for _, url := range slices.Sorted(maps.Keys(objects)) {
		if name, ok := strings.CutPrefix(url, harness.RestoreURL); ok {
			err = errors.Join(err, archiveFile(w, "backup"+name, objects[url]))
		}
	}
	text, jsonErr := json.MarshalIndent(f.release, "", "\t")
	if err = errors.Join(err, jsonErr, w.Close(), compressed.Close()); err == nil {
		err = errors.Join(os.WriteFile(base+".json", append(text, '\n'), 0o644),
			os.WriteFile(base+".tgz", archive.Bytes(), 0o644))
	}
	if err != nil {
		f.T.Fatal(err)
	}
}

func archiveTree(w *tar.Writer, n *sim.Node, name string) error {
	if info, err := n.Disk().Stat(name); err != nil || !info.IsDir {
		content, err := vfs.ReadFile(n.Disk(), name, 16<<20)
		return errors.Join(err, archiveFile(w, n.Name()+name, content))
	}
	children, err := n.Disk().List(name)
	err = errors.Join(err, w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: path.Join(n.Name(), name) + "/",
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
