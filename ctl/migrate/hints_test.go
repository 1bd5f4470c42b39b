package migrate

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// hintOnlyRows writes rows at ANY while the source's second node is down, and keeps the first from delivering them.
func (r *simRig) hintOnlyRows() {
	ask(r.rig, operation.ChangeHints, r.sourceNodes[0], report.HintChange{Paused: new(true)})
	if err := r.from.nodes[1].Stop(); err != nil {
		r.fatalf("%v", err)
	}
	pause.For(r.t.Context(), time.Second)
	r.at(r.source, helenus.Any, "UPDATE shop.plain SET v = 7 WHERE k IN (10, 11, 12, 13, 14, 15, 16, 17)")
	if err := r.from.nodes[1].Start(); err != nil {
		r.fatalf("%v", err)
	}
	pause.For(r.t.Context(), 5*time.Second)
}

func TestFinalWaitsForHints(t *testing.T) {
	for _, tables := range []string{"shop", "shop.plain"} { // with and without a table that needs a pause
		inSim(t, 2, 1, nil, nil, func(r *simRig) {
			r.createSmall("")
			r.ctl("load --schema --skip-roles "+tables, 0)
			r.hintOnlyRows()
			r.ctl("load --final", 1, "10.1.0.1 has hints for 10.1.0.2", "--lose-writes")

			resume := time.AfterFunc(30*time.Second, func() {
				ask(r.rig, operation.ChangeHints, r.sourceNodes[0], report.HintChange{Paused: new(false)})
			})
			defer resume.Stop()
			r.ctl("load --final", 0, "Waiting for the source's hints", "ctl migrate verify "+tables)
			r.want(r.target, "SELECT count(*) FROM shop.plain", "10")
		})
	}
}

func TestFinalMayLoseHints(t *testing.T) {
	inSim(t, 2, 1, nil, nil, func(r *simRig) {
		r.createSmall("")
		r.ctl("load --schema --skip-roles shop.plain", 0)
		r.hintOnlyRows()
		r.ctl("load", 0)
		r.ctl("load --final", 1, "has hints for 10.1.0.2")
		r.ctl("load --final --lose-writes", 0, "may miss the writes in hints", "ctl migrate verify shop.plain")
	})
}

// withoutHintFiles can list only snapshots.
type withoutHintFiles struct{ Files }

func (f withoutHintFiles) List(ctx context.Context, host, dir string) (map[string]int64, error) {
	if !strings.Contains(dir, "/snapshots/") {
		return nil, fs.ErrPermission
	}
	return f.Files.List(ctx, host, dir)
}

// TestHintsOnCassandra checks a source that reports its hints_directory, and one that does not.
func TestHintsOnCassandra(t *testing.T) {
	testenv.NeedSoak(t)
	for _, release := range []string{peer.Release, peer.Release3} {
		t.Run(release, func(t *testing.T) { hintsOnCassandra(t, release) })
	}
}

func hintsOnCassandra(t *testing.T, release string) {
	defer stopQuietly()
	r := &rig{t: t, release: int(release[0] - '0'), connect: (*command).connect, stateDir: t.TempDir(),
		writers: "127.0.0.0/8"}
	o := peer.Options{Release: release, YAML: "auto_bootstrap: false\n",
		JMX: peer.JMX{Password: true}, UnsyncedSchema: true}
	if r.release >= 4 {
		o.OwnYAML = func(_, dir string) string { return "hints_directory: " + dir + "/elsewhere\n" }
	}
	holder := peer.Start(t, o)
	o.Seed = holder
	other := peer.Start(t, o)
	node := cli.JMX{Address: holder.JMXAddress(), Username: peer.JMXUser, Password: peer.JMXPassword}.Node()
	defer node.Close()
	r.sourceNodes = []operation.Node{node, node}
	r.shortenTimeouts()
	awaitOther := func(want report.Liveness) {
		testagent.Eventually(t, "the second node to be "+string(want), func() string {
			ring := ask(r, operation.Ring, node, report.KeyspaceRequest{})
			for _, m := range ring.Members {
				if m.Address == other.Address() && m.Liveness == want {
					return ""
				}
			}
			return fmt.Sprint(ring)
		})
	}

	agents, password := startAgents(t, 1, "")
	var err error
	if r.source, err = dialCQL(withPort(holder.Address(), "9042"), defaultRole, ""); err != nil {
		t.Fatal(err)
	}
	defer r.source.Close()
	if r.target, err = dialCQL(fmt.Sprint("127.0.0.1:", agents[0].cql), defaultRole, password); err != nil {
		t.Fatal(err)
	}
	defer r.target.Close()
	r.setFlags(holder.Address(), agents[0])
	r.createPaused(1)
	r.ctl("load --schema --skip-roles shop", 0)

	nodetool(t, holder, "pausehandoff")
	other.Stop(t)
	awaitOther(report.Down)
	for k := range 20 {
		r.at(r.source, helenus.Any, fmt.Sprintf("INSERT INTO shop.a_plain (k) VALUES (%d)", k))
	}
	other.Restart(t)
	defer other.Kill() // a node is stopped only once, so its cleanup would leave this process running
	awaitOther(report.Up)

	if r.release >= 4 {
		r.ctl("load --final", 1, holder.Address()+" has hints for "+other.Address())
		r.rewire(func(m *command) { m.files = withoutHintFiles{m.files} })
	}

	// Without a reliable list of the hint files, only the dispatch shows, which is still paused.
	r.ctl("load --final", 0, "Resumed their delivery")
	r.want(r.target, "SELECT count(*) FROM shop.a_plain", "20")
}
