package durability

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
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// These tests start this build on the disks of a cluster that an earlier release has written. For each release,
// releaseDir has VERSION.tgz with the three disks and the backup, and VERSION.json with what they must contain.
// freeze_test.go writes both; see docs/format/README.md.

const releaseDir = "testdata/releases"

func releaseLayout() sim.Layout {
	return sim.Layout{Nodes: 3, Racks: 3, Managed: true,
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
				checkRecovery(r.Cluster, &want)
				checkFeed(r.Cluster, &want)
				checkEachReplica(r.Cluster, &want)
				checkCredentials(r.Cluster, &want)
				r.restore(want.Restore)
				wantResults(r.Cluster, r.Nodes[0], helenus.All, want.RestoredRows)
				if !testing.Short() {
					r.CheckPlacement() // repairs with the saved hashes
					r.AddNode()        // streams the release's SSTables
					r.AwaitStable(2 * time.Minute)
					r.RestartAndWait(r.Nodes[3]) // it is running, but opens its client port only after it has joined
					wantResults(r.Cluster, r.Nodes[3], helenus.Quorum, want.Rows)
				}
			})
		})
	}
}

// loadRelease starts a cluster on the disks and objects of an archive.
func loadRelease(t *testing.T, archive string) *harness.Cluster {
	r := &harness.Cluster{Sim: sim.New(t, 2), T: t, Conns: map[*sim.Node]*client.Conn{}}
	r.SetInstantReads(true)
	r.WatchEpochs()
	var err error
	if r.Nodes, err = r.NewCluster(releaseLayout()); err == nil {
		err = extract(r, archive)
	}
	if err == nil {
		err = r.Form(r.Nodes, time.Minute)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// extract copies the directories n1, n2 and n3 of an archive to those nodes, and the rest to the backup's bucket.
func extract(r *harness.Cluster, archive string) error {
	r.Ledger.Import()
	compressed, err := os.ReadFile(archive)
	if err != nil {
		return err
	}
	plain, err := gzip.NewReader(bytes.NewReader(compressed))
	objects := map[string][]byte{}
	for files := tar.NewReader(plain); err == nil; {
		var header *tar.Header
		if header, err = files.Next(); errors.Is(err, io.EOF) {
			r.Objects.SetContents(objects)
			return nil
		} else if err != nil {
			return err
		}
		content, readErr := io.ReadAll(files)
		top, name, _ := strings.Cut(header.Name, "/")
		switch i := slices.IndexFunc(r.Nodes, func(n *sim.Node) bool { return n.Name() == top }); {
		case i < 0:
			objects[harness.RestoreURL+"/"+name] = content
		case header.Typeflag == tar.TypeDir:
			err = r.Nodes[i].Disk().MkdirAll(path.Join("/", name))
		default:
			err = vfs.WriteFile(r.Nodes[i].Disk(), "/"+name, content)
		}
		err = errors.Join(err, readErr)
	}
	return err
}

// checkRecovery checks that the nodes finish the work that the crash has interrupted, and accept all their files.
func checkRecovery(r *harness.Cluster, want *release) {
	r.RunFor(harness.ConvergenceMax)
	r.AwaitJob(r.Nodes[1], report.Job{ID: want.RunningJob}, "")
	if got, err := r.Query(r.Nodes[2], helenus.Serial, want.OpenRound); err != nil || got == "" {
		r.Errorf("the open Paxos round was not completed: %q, %v", got, err)
	}
	for _, path := range slices.Sorted(maps.Keys(want.Responses)) {
		r.AdminContains(r.Nodes[0], path, "", want.Responses[path]...)
	}
	// A node replaces an unreadable cache or informational file, and only logs that.
	for _, n := range r.Nodes {
		for line := range strings.Lines(n.Log()) {
			if !strings.Contains(line, "level=INFO") {
				r.T.Errorf("%s: %s", n.Name(), line)
			}
		}
	}
}

// checkFeed checks that a changefeed continues where the release has stopped it.
func checkFeed(r *harness.Cluster, want *release) {
	c := newConsumer(r)
	feedCtl(r, "resume f", 0)
	c.awaitResolved()
	for text, count := range want.Events {
		c.wantEvents(text, count)
	}
}

// checkEachReplica reads from each node while it is cut off, so that the others cannot make up for what it has lost.
func checkEachReplica(r *harness.Cluster, want *release) {
	for _, n := range r.Nodes {
		r.CutOff(n, true)
		wantResults(r, n, helenus.One, want.Rows)
		r.CutOff(n, false)
	}
}

func wantResults(r *harness.Cluster, n *sim.Node, cl helenus.Consistency, results map[string][]string) {
	for _, query := range slices.Sorted(maps.Keys(results)) {
		got, err := r.Query(n, cl, query)
		if want := strings.Join(results[query], "\n"); err != nil || harness.SortLines(got) != want {
			r.Errorf("%s on %s: %v\n%s\nwant\n%s", query, n.Name(), err, harness.SortLines(got), want)
		}
	}
}

// checkCredentials uses the passwords, paging states and join token that the release has handed out.
func checkCredentials(r *harness.Cluster, want *release) {
	r.WithPasswords(func(s *harness.SecuredCluster) {
		s.Passwords = want.Passwords
		for _, p := range want.Pages {
			if rows, _ := pageAs(s, p.Role, p.Query, p.State); rows != p.Rows {
				r.Errorf("%s for %s continues with\n%s\nwant\n%s", p.Query, p.Role, rows, p.Rows)
			}
		}
	})
	r.MustJoin(r.BlankNode(), want.JoinToken)
}

// pageAs reads two rows as a role, and returns them with the paging state.
func pageAs(r *harness.SecuredCluster, role, query string, from []byte) (rows string, state []byte) {
	r.As(role, r.Nodes[0], func(c *client.Conn) error {
		req := c.QueryRequest(query)
		req.Params.PageSize, req.Params.PagingState = 2, from
		res, err := c.Do(context.Background(), req)
		if err != nil {
			return fmt.Errorf("%s: %w", query, err)
		}
		state = slices.Clone(res.Rows.PagingState)
		rows, err = harness.FormatRows(res)
		return err
	})
	return rows, state
}
