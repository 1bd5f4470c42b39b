//go:build linux

package e2e

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/field"
	"helenus/internal/test/history"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

var (
	concurrencyFlag = flag.Duration("concurrency", 30*time.Second, "length of the load in each part of TestConcurrency")
	coverDirFlag    = flag.String("concurrency-cover", "", "directory for the coverage data of TestConcurrency's nodes")
)

// shortTimeouts are about as long as the pauses and disk stalls, so that responses and timers often meet.
const shortTimeouts = `read_request_timeout: 400ms
range_request_timeout: 800ms
write_request_timeout: 400ms
counter_write_request_timeout: 600ms
cas_contention_timeout: 300ms
`

// TestConcurrency looks for races between real threads, which the simulator cannot produce. The nodes are built with
// the tag invariants (see package checked), and run every kind of statement at every consistency level while they are
// paused, repair, back up, join and leave. A panic, a data race, an internal error, a lost write or another row's value
// fails the test.
func TestConcurrency(t *testing.T) {
	testenv.NeedLong(t)
	withAndWithoutRaceDetector(t, runConcurrency)
}

func withAndWithoutRaceDetector(t *testing.T, run func(t *testing.T, buildFlags ...string)) {
	t.Run("plain", func(t *testing.T) { run(t) })
	t.Run("race", func(t *testing.T) {
		if _, err := exec.LookPath("cc"); err != nil {
			t.Skip("the race detector needs a C compiler")
		}
		run(t, "-race")
	})
}

// stutteringLab is a cluster of two datacenters whose processes are paused again and again.
type stutteringLab struct {
	*movingLab

	mu      sync.Mutex // guards the fields below
	serving []*process // the nodes that clients use
	awake   []*process // the nodes that may be paused now
}

func runConcurrency(t *testing.T, buildFlags ...string) {
	s := newStutteringLab(t, buildFlags)
	permanent := slices.Clone(s.nodes)
	load := newCheckedLoad(s)
	ctx, cancel := context.WithTimeout(t.Context(), *concurrencyFlag)
	var background sync.WaitGroup
	stop := func() {
		cancel()
		background.Wait()
	}
	defer stop()
	background.Go(func() { load.run(ctx) })
	background.Go(func() { s.stutter(ctx) })
	background.Go(func() { s.stutter(ctx) })
	background.Go(func() { maintain(ctx, t, permanent) })
	background.Go(func() {
		<-ctx.Done()
		lengthenTimeouts(permanent[0])
	})
	for changes := 0; ctx.Err() == nil && !t.Failed(); changes++ {
		s.changeTopology(changes)
	}
	stop()

	s.checkLogs()
	if t.Failed() {
		return
	}
	delivered(t, s.nodes)
	load.verify()
	for _, p := range s.nodes {
		checkProposals(p)
	}
	for _, p := range s.nodes {
		s.shutDown(p)
	}
}

func newStutteringLab(t *testing.T, buildFlags []string) *stutteringLab {
	env := []string{"GOMAXPROCS=16"}
	if *coverDirFlag != "" {
		env = append(env, "GOCOVERDIR="+*coverDirFlag)
		buildFlags = append(buildFlags, "-covermode=atomic", "-coverpkg=helenus/cmd/helenus-agent,"+
			"helenus/agent/coord/...,helenus/agent/network/wire,helenus/agent/paxos,helenus/agent/replica")
	}
	l := &lab{t: t, binary: testagent.Build(t, append(buildFlags, "-tags=invariants")...),
		more: shortTimeouts + "num_tokens: 2\nmaterialized_views_enabled: true\n"}
	l.own = func(p *process) string {
		p.timeout = 10 * time.Minute // a flush gives way to the load, and can take over a minute on a busy machine
		p.env = env
		if p == l.nodes[0] {
			return "commitlog_sync: periodic\ncommitlog_sync_period: 200ms\n"
		}
		return ""
	}
	l.begin(append(racks("dc1", 4), racks("dc2", 2)...)...)
	awaitLiveness(t, l.nodes, l.nodes, true)
	c := l.nodes[0].session()
	defer c.Close()
	for _, text := range append(checkedSchema(), history.Tables("k.p")...) {
		l.nodes[0].query(c, text)
	}
	l.awaitSchema()
	if err := l.nodes[0].call("/backup/enable", report.BackupChange{URL: new("file://" + t.TempDir())},
		&report.BackupSettings{}); err != nil {
		t.Fatal(err)
	}
	feed := report.FeedSettings{Name: "f", Tables: []string{"k.viewed", "k.truncated", "k.counters"},
		URL: "file://" + t.TempDir(), Datacenter: "dc1"}
	if err := l.nodes[0].call("/feeds/create", feed, &feed); err != nil {
		t.Fatal(err)
	}
	return &stutteringLab{movingLab: &movingLab{lab: l}, serving: slices.Clone(l.nodes), awake: slices.Clone(l.nodes)}
}

// lengthenTimeouts lets the last topology change and the final checks finish, even on a machine on which few requests
// meet the short timeouts.
func lengthenTimeouts(p *process) {
	for line := range strings.Lines(faultTimeouts) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		if err := p.call("/settings/persist", report.SettingChange{Name: name, Value: value},
			&report.Settings{}); err != nil {
			p.t.Errorf("set %s: %v", name, err)
		}
	}
}

// coordinator returns a random node that serves clients.
func (s *stutteringLab) coordinator() *process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.serving[rand.IntN(len(s.serving))]
}

// stutter pauses one random node after another. A node that continues finds its timers and responses due together.
func (s *stutteringLab) stutter(ctx context.Context) {
	for ctx.Err() == nil {
		wait(rand.N(time.Second))
		s.mu.Lock()
		i := rand.IntN(len(s.awake))
		p := s.awake[i]
		s.awake = slices.Delete(s.awake, i, i+1)
		s.mu.Unlock()
		p.pause()
		wait(100*time.Millisecond + rand.N(400*time.Millisecond))
		p.resume()
		s.mu.Lock()
		s.awake = append(s.awake, p)
		s.mu.Unlock()
	}
}

// maintain runs repairs, backups, flushes and compactions. A job may fail, because nodes stall and ranges move.
func maintain(ctx context.Context, t *testing.T, nodes []*process) {
	outcomes := map[string]int{}
	defer func() { t.Logf("maintenance: %v", outcomes) }()
	tables := report.TablesRequest{Keyspace: "k"}
	jobs := []struct {
		path    string
		request any
	}{
		{"/repair", report.RepairRequest{Keyspace: "k"}},
		{"/backup/now", report.BackupJobRequest{}},
		{"/compact", tables},
	}
	for i := 0; ctx.Err() == nil; i++ {
		p, next := nodes[rand.IntN(len(nodes))], jobs[i%len(jobs)]
		if err := p.call("/flush", tables, &report.Empty{}); err != nil {
			t.Errorf("%s: %v", p.host, err)
		}
		var job report.Job
		err := p.call(next.path, next.request, &job)
		// A job that takes long goes on beside the next one.
		for polls := 0; err == nil && job.State == report.Running && polls < 10; polls++ {
			wait(500 * time.Millisecond)
			err = p.call("/jobs/"+job.ID, nil, &job)
		}
		outcomes[fmt.Sprint(next.path, " ", job.State)]++
		if job.Error != "" {
			t.Logf("%s on %s: %s", next.path, p.host, job.Error)
		}
	}
}

// changeTopology adds a node to dc1 if step is even, and otherwise decommissions that node.
func (s *stutteringLab) changeTopology(step int) {
	if step%2 == 0 {
		p := s.newNode(len(s.nodes) + step/2%200)
		s.configure(p, place{"dc1", "rack1"}, s.more)
		s.nodes = append(s.nodes, p)
		p.launch()
		s.await(p.host+" to join", s.isStable)
		s.mu.Lock()
		s.serving = slices.Clone(s.nodes)
		s.mu.Unlock()
		s.t.Logf("%s has joined", p.host)
		return
	}
	p, rest := s.nodes[len(s.nodes)-1], s.nodes[:len(s.nodes)-1]
	s.await(p.host+" to start leaving", func() bool {
		return p.call("/decommission", report.LeaveRequest{}, &report.Job{}) == nil
	})
	s.await(p.host+" to leave", func() bool { return len(s.ring().Members) == len(rest) })
	s.mu.Lock()
	s.serving, s.nodes = slices.Clone(rest), rest
	s.mu.Unlock()
	s.shutDown(p)
	s.await("the cleanup", s.isStable)
	s.t.Logf("%s has left", p.host)
}

// await polls for a condition, and ends the test if it has failed meanwhile or a node has crashed.
func (s *stutteringLab) await(what string, holds func() bool) {
	s.t.Helper()
	eventually(s.t, what, func() bool {
		wait(250 * time.Millisecond)
		s.checkLogs()
		if s.t.Failed() {
			s.t.FailNow()
		}
		return holds()
	})
}

func (s *stutteringLab) shutDown(p *process) {
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // a node that has left may have exited
	<-p.ended
	checkLog(p)
	p.cmd = nil
}

func (s *stutteringLab) checkLogs() {
	for _, p := range s.nodes {
		checkLog(p)
	}
}

// checkLog fails the test if a node has logged a panic or a data race. A node survives both.
func checkLog(p *process) {
	text := p.log.String()
	for _, word := range []string{"panic", "DATA RACE", "fatal error", "internal error"} {
		if i := strings.Index(text, word); i >= 0 {
			p.t.Errorf("%s has logged: %.4000s", p.host, text[i:])
			return
		}
	}
}

// checkProposals checks that each Paxos proposal that a node has accepted belongs to its partition. Clients would see a
// foreign one only if a later majority depended on this node.
func checkProposals(p *process) {
	c := p.session()
	defer c.Close()
	var rows [][][]byte
	eventually(p.t, "the Paxos records of "+p.host, func() bool {
		res, err := c.Query(p.t.Context(), "SELECT cf_id, row_key, proposal FROM system.paxos")
		if err == nil {
			rows, err = res.All()
		}
		if err != nil && !history.Explained(err, true) {
			p.t.Fatal(err)
		}
		return err == nil
	})
	solo := p.query(c, "SELECT id FROM system_schema.tables WHERE keyspace_name = 'solo'")
	for _, r := range rows {
		table := r[0]
		key := r[1]
		proposal := r[2]
		if proposal == nil {
			continue
		}
		// A sole replica has applied the update in the same step, and does not store it.
		isSolo := slices.ContainsFunc(solo, func(id [][]byte) bool { return bytes.Equal(id[0], table) })
		update := updateOf(proposal)
		if isSolo && len(update) == 0 {
			continue
		}
		if !bytes.Contains(update, table) || !bytes.Contains(update, key) {
			p.t.Errorf("%s has accepted a foreign proposal for key %#x: %#x", p.host, key, proposal)
		}
	}
}

// updateOf returns the update in the column proposal of system.paxos; see agent/paxos/FORMAT.md.
func updateOf(proposal []byte) []byte {
	c := field.Read(proposal)
	c.Flags(0)
	c.Uvint() // the epoch
	for range c.Byte() {
		c.ID() // an earlier round
	}
	c.Vint() // the greatest timestamp
	return c.Rest()
}
