package sim

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// These tests start this build on the disks of a cluster that an earlier release has written. For each release,
// releaseDir has VERSION.tgz with the three disks and the backup, and VERSION.json with what they must contain.
// freeze_test.go writes both; see docs/format/README.md.

const releaseDir = "testdata/releases"

func releaseLayout() Layout {
	return Layout{Nodes: 3, Racks: 3, Managed: true,
		Settings: map[string]string{"user_defined_functions_enabled": "true"}}
}

// release describes a frozen cluster. Its keys and passwords protect nothing but this test data.
type release struct {
	Crashed time.Time
	// Rows has the sorted result of each query. Every node must return it once hints and batches have been replayed.
	Rows map[string][]string
	// OpenRound is a query for a row that a lightweight transaction has proposed, but no node has applied.
	OpenRound string
	// Responses has words that the first node's response must contain, by path of the admin API.
	Responses map[string][]string
	// RunningJob is the ID of a resumable job of the second node.
	RunningJob string
	Pages      []nextPage
	Passwords  map[string]string
	JoinToken  report.JoinToken
	// Restore restores the backup under another name, after which the queries of RestoredRows have those results.
	Restore      report.RestoreRequest
	RestoredRows map[string][]string
	// Events has the number of events with each text that the paused feed f must publish.
	Events map[string]int
}

// nextPage is a paging state that the release has given to a client, and the rows that follow it.
type nextPage struct {
	Role, Query string
	State       []byte
	Rows        string
}

// TestReleasedClusters checks that nothing that a release has stored is lost or misread.
func TestReleasedClusters(t *testing.T) {
	testenv.Slow(t)
	archives, _ := filepath.Glob(releaseDir + "/*.tgz")
	if !slices.Contains(archives, releaseDir+"/"+helenus.Version+".tgz") && !strings.Contains(helenus.Version, "-") {
		t.Errorf("release %s has no frozen cluster; run make freeze", helenus.Version)
	}
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(path.Base(archive), ".tgz"), func(t *testing.T) {
			var want release
			text, err := os.ReadFile(strings.TrimSuffix(archive, ".tgz") + ".json")
			if err = errors.Join(err, json.Unmarshal(text, &want)); err != nil {
				t.Fatal(err)
			}
			cryptotest.SetGlobalRandom(t, 2)
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(want.Crashed) + time.Minute)
				r := restoring{loadRelease(t, archive)}
				r.checkRecovery(&want)
				r.checkFeed(&want)
				r.checkEachReplica(&want)
				r.checkCredentials(&want)
				r.restore(want.Restore)
				r.wantResults(r.nodes[0], helenus.All, want.RestoredRows)
				if !testing.Short() {
					r.checkPlacement() // repairs with the saved hashes
					r.add()            // streams the release's SSTables
					r.awaitStable(2 * time.Minute)
					r.restart(r.nodes[3]) // it is running, but opens its client port only after it has joined
					r.wantResults(r.nodes[3], helenus.Quorum, want.Rows)
				}
			})
		})
	}
}

// loadRelease starts a cluster on the disks and objects of an archive.
func loadRelease(t *testing.T, archive string) *testCluster {
	r := &testCluster{Sim: New(t, 2), t: t, conns: map[*Node]*client.Conn{}}
	r.instantReads.Store(true)
	r.watchEpochs()
	var err error
	if r.nodes, err = r.NewCluster(releaseLayout()); err == nil {
		err = r.extract(archive)
	}
	if err == nil {
		err = r.Form(r.nodes, time.Minute)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// extract copies the directories n1, n2 and n3 of an archive to those nodes, and the rest to the backup's bucket.
func (r *testCluster) extract(archive string) error {
	r.Ledger.Import()
	compressed, err := os.ReadFile(archive)
	if err != nil {
		return err
	}
	plain, err := gzip.NewReader(bytes.NewReader(compressed))
	r.Objects.objects = map[string][]byte{}
	for files := tar.NewReader(plain); err == nil; {
		var header *tar.Header
		if header, err = files.Next(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		content, readErr := io.ReadAll(files)
		top, name, _ := strings.Cut(header.Name, "/")
		switch i := slices.IndexFunc(r.nodes, func(n *Node) bool { return n.name == top }); {
		case i < 0:
			r.Objects.objects[restoreURL+"/"+name] = content
		case header.Typeflag == tar.TypeDir:
			err = r.nodes[i].disk.MkdirAll(path.Join("/", name))
		default:
			err = vfs.WriteFile(r.nodes[i].disk, "/"+name, content)
		}
		err = errors.Join(err, readErr)
	}
	return err
}

// checkRecovery checks that the nodes finish the work that the crash has interrupted, and accept all their files.
func (r *testCluster) checkRecovery(want *release) {
	r.RunFor(convergenceMax)
	r.awaitJob(r.nodes[1], report.Job{ID: want.RunningJob}, "")
	if got, err := r.query(r.nodes[2], helenus.Serial, want.OpenRound); err != nil || got == "" {
		r.Errorf("the open Paxos round was not completed: %q, %v", got, err)
	}
	for _, path := range slices.Sorted(maps.Keys(want.Responses)) {
		r.adminContains(r.nodes[0], path, "", want.Responses[path]...)
	}
	// A node replaces an unreadable cache or informational file, and only logs that.
	for _, n := range r.nodes {
		for line := range strings.Lines(n.Log()) {
			if !strings.Contains(line, "level=INFO") {
				r.t.Errorf("%s: %s", n.name, line)
			}
		}
	}
}

// checkFeed checks that a changefeed continues where the release has stopped it.
func (r *testCluster) checkFeed(want *release) {
	c := r.newConsumer()
	r.feedCtl("resume f", 0)
	c.awaitResolved()
	for text, count := range want.Events {
		c.wantEvents(text, count)
	}
}

// checkEachReplica reads from each node while it is cut off, so that the others cannot make up for what it has lost.
func (r *testCluster) checkEachReplica(want *release) {
	for _, n := range r.nodes {
		r.cutOff(n, true)
		r.wantResults(n, helenus.One, want.Rows)
		r.cutOff(n, false)
	}
}

func (r *testCluster) wantResults(n *Node, cl helenus.Consistency, results map[string][]string) {
	for _, query := range slices.Sorted(maps.Keys(results)) {
		got, err := r.query(n, cl, query)
		if want := strings.Join(results[query], "\n"); err != nil || sorted(got) != want {
			r.Errorf("%s on %s: %v\n%s\nwant\n%s", query, n.name, err, sorted(got), want)
		}
	}
}

// checkCredentials uses the passwords, paging states and join token that the release has handed out.
func (r *testCluster) checkCredentials(want *release) {
	r.withPasswords(func(s *secured) {
		s.passwords = want.Passwords
		for _, p := range want.Pages {
			if rows, _ := s.pageAs(p.Role, p.Query, p.State); rows != p.Rows {
				r.Errorf("%s for %s continues with\n%s\nwant\n%s", p.Query, p.Role, rows, p.Rows)
			}
		}
	})
	r.mustJoin(r.blankNode(), want.JoinToken)
}

// withPasswords calls f while the first node authenticates clients.
func (r *testCluster) withPasswords(f func(s *secured)) {
	n := r.nodes[0]
	open := n.options.Settings
	n.configure(r.t, "authenticator", "PasswordAuthenticator", "authorizer", "CassandraAuthorizer",
		"dynamic_data_masking_enabled", "true")
	s := &secured{testCluster: r}
	s.restart(n)
	f(s)
	n.options.Settings = open
	s.restart(n)
}

// pageAs reads two rows as a role, and returns them with the paging state.
func (r *secured) pageAs(role, query string, from []byte) (rows string, state []byte) {
	r.as(role, r.nodes[0], func(c *client.Conn) error {
		req := c.QueryRequest(query)
		req.Params.PageSize, req.Params.PagingState = 2, from
		res, err := c.Do(context.Background(), req)
		if err != nil {
			return fmt.Errorf("%s: %w", query, err)
		}
		state = slices.Clone(res.Rows.PagingState)
		rows, err = linesOf(res)
		return err
	})
	return rows, state
}
