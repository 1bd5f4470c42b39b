//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// TestUpgradeWithMissedTruncate upgrades a cluster of release 0.4.1 under load. One node has missed a TRUNCATE, and
// holds hints and a batch with the truncated rows. Another has carried it out, and holds hints from before and after
// it.
func TestUpgradeWithMissedTruncate(t *testing.T) {
	testenv.NeedLong(t)
	previous, current := peer.Helenus041.Programs(t)+"/helenus-agent", testagent.Build(t)
	l := &largeRow{lab: &lab{t: t, binary: previous, more: faultTimeouts}}
	l.begin(racks("dc1", 3)...)
	l.awaitUp()
	first := l.nodes[0]
	missing, hinted := l.nodes[1], l.nodes[2]
	for _, text := range []string{
		"CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}",
		"CREATE TABLE k.t (key int PRIMARY KEY, v int)",
		"CREATE TABLE k.truncated (k text PRIMARY KEY)",
		"CREATE TABLE k.kept (k text PRIMARY KEY)",
	} {
		l.run(first, helenus.One, text)
	}
	l.awaitSchema()
	both := func(key string) string {
		return fmt.Sprintf("BEGIN BATCH INSERT INTO k.truncated (k) VALUES ('old %s'); "+
			"INSERT INTO k.kept (k) VALUES ('%[1]s'); APPLY BATCH", key)
	}
	first.ctl("pausehandoff")
	hinted.kill()
	awaitLiveness(t, l.nodes[:2], l.nodes[2:], false)
	l.run(first, helenus.Quorum, both("first"))
	l.run(missing, helenus.Quorum, both("missing"))
	eventually(t, "the hint to leave its buffer", func() bool { // a kill would lose it there
		segments := must(filepath.Glob(missing.dir + "/hints/*.hints"))
		return len(segments) > 0 && bytes.Contains(must(os.ReadFile(segments[0])), []byte("old missing"))
	})
	l.run(first, helenus.Quorum, both("batch")) // its batchlog entry is removed only a moment after the response
	missing.kill()
	hinted.start()
	awaitLiveness(t, []*process{first, hinted}, []*process{first, hinted}, true)
	awaitLiveness(t, []*process{first, hinted}, []*process{missing}, false)
	l.run(first, helenus.Quorum, "TRUNCATE k.truncated")
	l.run(first, helenus.Quorum, "INSERT INTO k.truncated (k) VALUES ('new')")

	load := startQuorumLoad(l.lab)
	for _, p := range []*process{missing, first, hinted} {
		if p != missing {
			p.kill()
		}
		p.binary = current
		p.start()
		l.awaitUp()
		load.awaitReads()
	}
	load.stop()
	if !strings.Contains(missing.log.String(), "missed a TRUNCATE") {
		t.Errorf("%s has not restarted", missing.host)
	}
	eventually(t, "the delivery of all hints", func() bool { return !l.hintsLeft() })
	want := func(p *process, table string, keys ...string) {
		t.Helper()
		var got []string
		for _, row := range l.run(p, helenus.One, "SELECT k FROM k."+table) {
			got = append(got, string(row[0]))
		}
		slices.Sort(got)
		if !slices.Equal(got, keys) {
			t.Errorf("%s has the rows %q in table %s, want %q", p.host, got, table, keys)
		}
	}
	for _, p := range l.nodes {
		want(p, "truncated", "new")
	}
	c := hinted.session()
	defer c.Close()
	eventually(t, "feature level 3", func() bool { // the last node registers its level once there is a leader
		_, err := c.Do(t.Context(), c.QueryRequest("TRUNCATE k.truncated"))
		if err != nil && !strings.Contains(err.Error(), "during an upgrade") {
			t.Fatal(err)
		}
		return err == nil
	})
	first.kill()
	missing.kill()
	awaitLiveness(t, l.nodes[2:], l.nodes[:2], false)
	want(hinted, "truncated")
	want(hinted, "kept", "batch", "first", "missing")
}
