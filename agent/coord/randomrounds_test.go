package coord

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store/row"
)

// TestRandomRoundsWithMaintenance runs statements on one partition between the steps of repairs, purges, a movement and
// losses of a commit log. Messages are lost, and some arrive hours later. Each write appends to a list, as in
// TestRandomSettling. Some also insert a row that no condition reads, so that read repair cannot hide its loss.
func TestRandomRoundsWithMaintenance(t *testing.T) {
	counts := map[string]int{}
	for _, seed := range testenv.SeedList(6) {
		s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4 dc1/r5 dc1/r6", keyspaces: map[string]string{"ks": "3"},
			latency: time.Millisecond, byPolicy: true}
		mode := []string{"repair", "timeout"}[seed%2]
		s = withOptions(s, ddl.Property{Name: "gc_grace_seconds", Text: "0"},
			ddl.Property{Name: "tombstone_gc", IsMap: true, Map: map[string]string{"mode": mode}})
		run(t, s, func(c *nodes) {
			h := &roundHistory{nodes: c, spec: s, r: rand.New(rand.NewPCG(seed, 1)), k: c.key(1), counts: counts,
				replicas: []int{1, 2, 3}, outdated: -1, deleted: map[string]bool{}}
			if faults := h.run(); len(faults) > 0 {
				t.Errorf("seed %d:\n%s\nafter:\n%s", seed, strings.Join(faults, "\n"), strings.Join(h.log, "\n"))
			}
		})
	}
	t.Log(counts)
}

// roundHistory is one run of that test. Nodes 0 and 5 coordinate, and node 4 replaces a replica.
type roundHistory struct {
	*nodes
	spec   spec
	r      *rand.Rand
	k      int
	counts map[string]int

	replicas   []int
	outdated   int             // the replica that has lost its commit log, or -1
	staleUntil int64           // a repair time must exceed this to end the loss
	pending    []func()        // the remaining steps of a repair or movement
	writes     int             // the last write's number
	seen       []string        // the last list that a read has returned
	deleted    map[string]bool // the writes whose rows a plain write has deleted

	mu     sync.Mutex // guards the fields below
	links  []*faultyLink
	late   []func() // each delivers a lost message
	ops    []listOp
	log    []string
	faults []string
}

func (h *roundHistory) run() (faults []string) {
	for _, i := range []int{0, 5} {
		link := &faultyLink{Caller: h.all[i].wire, h: h, r: rand.New(rand.NewPCG(h.r.Uint64(), 2))}
		h.all[i].coord.opts.Wire = link
		h.links = append(h.links, link)
	}
	for range 60 {
		h.step()
		time.Sleep(soon)
		synctest.Wait()
	}
	h.endMaintenance()
	h.repair()
	h.endMaintenance()
	for _, down := range h.replicas {
		if h.outdated < 0 || h.outdated == down {
			h.setDead(down, true)
			h.mustSucceed(h.readAll(0))
			h.setDead(down, false)
		}
	}
	return append(h.faults, judgeSettling(h.ops, h.seen, h.counts)...)
}

func (h *roundHistory) note(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.log = append(h.log, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

func (h *roundHistory) mustSucceed(err error) {
	if err != nil {
		h.faults = append(h.faults, fmt.Sprintf("without lost messages, at step %d: %v", len(h.log), err))
	}
}

func (h *roundHistory) anyReplica() int { return h.replicas[h.r.IntN(len(h.replicas))] }

func (h *roundHistory) step() {
	switch n := h.r.IntN(100); {
	case n < 35:
		h.statementsWithFaults()
	case n < 38:
		// A running repair may have yet to finish an old round, which nobody else may propose.
		err := h.newStatement(0)()
		if len(h.state.Repairs) == 0 {
			h.mustSucceed(err)
		}
	case n < 48:
		h.deliverLate(3)
	case n < 50:
		h.note("an hour passes")
		time.Sleep(65 * time.Minute)
	case n < 51:
		ahead := []time.Duration{10 * time.Minute, 24 * time.Hour}[h.r.IntN(2)]
		h.note("ballots jump by %s", ahead)
		h.all[0].coord.opts.Clock.Ballot(time.Now().Add(ahead).UnixMicro())
	case n < 55:
		h.deleteSomeRow()
	case n < 61:
		i := h.anyReplica()
		table := []string{"ks.t", "system.paxos"}[h.r.IntN(2)]
		keyspace, name, _ := strings.Cut(table, ".")
		id := h.state.Schema.Find(keyspace, name).ID
		h.note("node %d flushes and compacts %s", i, table)
		h.ok(h.all[i].store.Flush(h.Context(), id))
		h.ok(h.all[i].store.Compact(h.Context(), id))
	case n < 75:
		h.maintain()
	default:
		// A statement would complete the open round, and hide a fault of the repair or movement.
		time.Sleep(time.Duration(h.r.IntN(2)) * 15 * time.Second)
		h.maintain()
		h.endMaintenance()
		if h.r.IntN(2) == 0 {
			h.deliverLate(len(h.late))
		}
	}
}

// statementsWithFaults runs one statement, or two at once, and loses some of their messages.
func (h *roundHistory) statementsWithFaults() {
	var wg sync.WaitGroup
	for i, by := range []int{0, 5}[:1+h.r.IntN(2)] {
		h.note("node %d loses %v", by, h.links[i].chooseLosses())
		statement, delay := h.newStatement(by), time.Duration(h.r.IntN(6))*time.Millisecond
		wg.Go(func() {
			time.Sleep(delay)
			_ = statement() // it records its outcome
		})
	}
	wg.Wait()
	for _, link := range h.links {
		link.setLosses(linkLosses{})
	}
}

func (h *roundHistory) newStatement(by int) func() error {
	if h.r.IntN(6) == 0 {
		return func() error { return h.readAll(by) }
	}
	h.writes++
	a := &appending{adding: h.newAdding(h.k), id: fmt.Sprint([]string{"n", "r"}[h.r.IntN(2)], h.writes+1),
		holds: []func([]string) bool{always, always, always, never}[h.r.IntN(4)]}
	command := h.command("ks", h.k)
	_, first := row.AppendClustering(nil, command.Table, [][]byte{keyBytes(1)})
	command.Filter.Slices = []row.Slice{row.RowSlice(command.Table, first)}
	level := []helenus.Consistency{helenus.Any, helenus.Quorum}[h.r.IntN(2)]
	return func() error {
		op := listOp{began: time.Now(), id: a.id}
		h.all[by].coord.CAS(&CAS{Command: command, State: h.state, Serial: helenus.Serial, Consistency: level,
			Done: appendingWithRow{a, command}})
		op.err = <-a.done
		op.list, op.applied = a.list, a.held
		h.record(by, op)
		return op.err
	}
}

// appendingWithRow also inserts row N if its id is rN.
type appendingWithRow struct {
	*appending
	command *row.Command
}

// Decide implements CASOwner.
func (a appendingWithRow) Decide(ps row.Partitions) (bool, error) {
	return a.appending.Decide(row.Visible(ps, a.command, true, nil))
}

// Mutation implements CASOwner.
func (a appendingWithRow) Mutation(micros int64) ([]byte, error) {
	text := rowText(a.k, micros, strings.Join(append(slices.Clone(a.list), a.id), "_"))
	if n, ok := strings.CutPrefix(a.id, "r"); ok {
		text += fmt.Sprintf("\nrow %s live=%d v=x@%[2]d", n, micros)
	}
	return a.mutation(text)
}

func (h *roundHistory) record(by int, op listOp) {
	op.ended = time.Now()
	h.note("node %d: statement %q has found %v, applied = %t: %v", by, op.id, op.list, op.applied, op.err)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, op)
}

// readAll reads the partition at SERIAL, and checks that it has exactly the rows of the writes in the list.
func (h *roundHistory) readAll(by int) error {
	op := listOp{began: time.Now()}
	var text string
	text, op.err = h.read(by, helenus.Serial, h.command("ks", h.k))
	got := strings.Fields(rowsOf(text))
	if len(got) > 0 && strings.HasPrefix(got[0], "1=") {
		op.list, got = strings.Split(got[0][len("1="):], "_"), got[1:]
	}
	h.record(by, op)
	if op.err != nil {
		return op.err
	}
	var want []string
	for _, id := range op.list {
		if n, ok := strings.CutPrefix(id, "r"); ok && !h.deleted[id] {
			want = append(want, n+"=x")
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seen = op.list
	if !slices.Equal(got, want) {
		h.faults = append(h.faults, fmt.Sprintf("a read of %v has the rows %v, want %v", op.list, got, want))
	}
	return nil
}

// deleteSomeRow deletes the row of the last acknowledged write. A table that purges by age could bring that row back.
func (h *roundHistory) deleteSomeRow() {
	if !h.state.PurgePolicy(h.table("ks")).WaitsForRepair() {
		return
	}
	for _, op := range slices.Backward(h.ops) {
		var n int
		if _, err := fmt.Sscanf(op.id, "r%d", &n); err == nil && op.applied && op.err == nil {
			h.note("row %d is deleted", n)
			h.ok(h.deleteRow(0, h.k, n))
			h.deleted[op.id] = true
			return
		}
	}
}

func (h *roundHistory) deliverLate(countMax int) {
	for range min(len(h.late), countMax) {
		i := h.r.IntN(len(h.late))
		h.late[i]()
		h.late = slices.Delete(h.late, i, i+1)
	}
}

// maintain takes the next step of a repair or movement, or plans one.
func (h *roundHistory) maintain() {
	switch n := h.r.IntN(4); {
	case len(h.pending) > 0:
		step := h.pending[0]
		h.pending = h.pending[1:]
		step()
	case n == 0 && h.outdated < 0 && !slices.Contains(h.replicas, 4):
		h.move()
	case n == 1 && h.outdated < 0:
		h.loseCommitLog(h.anyReplica())
		time.Sleep(15 * time.Second) // an earlier repair would not end the loss
		h.pending = append(h.pending, h.repair)
	default:
		h.repair()
	}
}

func (h *roundHistory) endMaintenance() {
	for len(h.pending) > 0 {
		h.maintain()
	}
}

// loseCommitLog restarts a node with only what it has flushed, and with its clock's bounds.
func (h *roundHistory) loseCommitLog(i int) {
	h.note("node %d loses its commit log", i)
	n := h.all[i]
	other, _ := h.newWrite(helenus.One, "ks", rowText(h.k+1, 1, "x"))
	h.storeMutationAt(i, other.Mutation) // an empty log would be no loss
	disk := n.fs.Kill()
	h.closeNode(n)
	names, err := disk.List("/log")
	h.ok(err)
	for _, name := range names {
		if strings.HasSuffix(name, ".log") || strings.HasSuffix(name, "catalog") {
			h.ok(disk.Remove("/log/" + name))
		}
	}
	times := n.coord.opts.Clock
	h.all[i] = h.startNode(i, h.spec, disk, times)
	loss := h.all[i].store.Loss(h.table("ks").ID)
	if len(loss.Stale) == 0 {
		h.Fatal("the node is not stale")
	}
	h.outdated = i
	h.staleUntil = max(loss.StaleAt, min(times.LastBallot()/1e6, loss.StaleAt+meta.PurgeMargin)) // as in agent/repair
	h.counts["lost commit logs"]++
}

// repair plans the steps of a repair.
func (h *roundHistory) repair() {
	const longestRequest = 10 * time.Second
	table, whole := h.table("ks"), []token.Range{token.Whole()}
	before := time.Now().Add(-longestRequest).Unix()
	h.note("a repair begins")
	h.beginRepair(before)
	h.change()
	found := false
	for _, i := range h.replicas {
		h.pending = append(h.pending, func() {
			h.purgeRounds(i)
			found = h.hasUnfinished(i, before) || found
			h.note("the repair has scanned node %d, found = %t", i, found)
		})
	}
	finish := func() {
		if found {
			h.note("the repair finishes the round")
			h.mustSucceed(h.all[0].coord.Finish(table, keyBytes(h.k)))
		}
	}
	compare := func() {
		h.note("the repair copies rows")
		for _, from := range h.replicas {
			for _, to := range h.replicas {
				h.copyRows(to, from, h.k)
			}
		}
	}
	end := func() {
		time.Sleep(longestRequest)
		for _, i := range h.replicas {
			h.ok(h.all[i].store.FlushTombstones(h.Context(), h.state.Repairs[0].Tables, before-meta.PurgeMargin))
		}
		h.change(meta.EndRepair{ID: meta.RepairID{1}, Success: true})
		if h.outdated >= 0 && before > h.staleUntil {
			h.ok(h.all[h.outdated].store.EndStale(h.Context(), table.ID, whole))
			h.outdated = -1
			h.counts["repaired losses"]++
		}
		h.note("the repair ends, stale = %d", h.outdated)
	}
	h.pending = append(h.pending, finish, compare, end)
}

// move plans the steps by which node 4 replaces a replica. It copies from that replica or from both others.
func (h *roundHistory) move() {
	leaving := h.anyReplica()
	staying := slices.DeleteFunc(slices.Clone(h.replicas), func(i int) bool { return i == leaving })
	sources := [][]int{{leaving}, staying}[h.r.IntN(2)]
	h.note("node 4 is to replace node %d", leaving)
	h.change(meta.BeginMovement{Leaving: []helenus.HostID{hostID(leaving)}})
	for _, from := range sources {
		h.pending = append(h.pending, func() {
			h.note("node 4 copies the rounds of node %d", from)
			h.fetchRounds(4, from)
		})
	}
	copyRows := func() {
		h.note("node 4 copies the rows of %v", sources)
		for _, from := range sources {
			h.copyRows(4, from, h.k)
		}
	}
	end := func() {
		h.note("the movement ends")
		h.endMovement()
		h.replicas = append(staying, 4)
		h.counts["movements"]++
	}
	h.pending = append(h.pending, copyRows, end)
}

// faultyLink loses a coordinator's requests, and keeps some of them for later.
type faultyLink struct {
	wire.Caller
	h *roundHistory

	mu     sync.Mutex // guards the fields below
	r      *rand.Rand
	losses linkLosses
}

// linkLosses are the percentages of prepare requests, proposals and mutations that nodes 1 to 4 miss.
type linkLosses [3][4]int

func (l *faultyLink) chooseLosses() (losses linkLosses) {
	losses[0][l.h.r.IntN(4)] = 100
	leastOfCommits := 100 * l.h.r.IntN(2)
	for node := range 4 {
		losses[1][node] = []int{0, 0, 50, 100}[l.h.r.IntN(4)]
		losses[2][node] = max(leastOfCommits, 100*l.h.r.IntN(2))
	}
	l.setLosses(losses)
	return losses
}

func (l *faultyLink) setLosses(losses linkLosses) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.losses = losses
}

func (l *faultyLink) Call(to wire.Target, call *wire.Call) {
	kind := slices.Index([]wire.VerbID{paxos.VerbPrepare, paxos.VerbProposal, replica.VerbMutation}, call.Verb)
	node := int(to.ID[15]) - 1
	l.mu.Lock()
	isLost := kind >= 0 && l.r.IntN(100) < l.losses[kind][node-1]
	asHint := l.r.IntN(2) == 0
	l.mu.Unlock()
	if !isLost {
		l.Caller.Call(to, call)
		return
	}
	if deliver := l.lateDelivery(node, call, asHint); deliver != nil {
		l.h.mu.Lock()
		l.h.late = append(l.h.late, deliver)
		l.h.mu.Unlock()
	}
	call.Err = errNoResponse
	call.Owner.CallDone(call)
}

// lateDelivery returns a function that delivers a proposal or a commit, or nil for any other request. The node may
// reject it by then.
func (l *faultyLink) lateDelivery(node int, call *wire.Call, asHint bool) func() {
	h, sent := l.h, time.Now()
	encoded := call.Request.AppendTo(nil)
	var request wire.Message = new(paxos.Proposal)
	var commit replica.Mutation
	if call.Verb == replica.VerbMutation {
		request = &commit
	}
	if call.Verb == paxos.VerbPrepare || request.Decode(encoded) != nil {
		return nil
	}
	if request == &commit && !commit.Stamp.PaxosCommit {
		return nil // a repair waits for read repairs
	}
	late := wire.Call{Verb: call.Verb, Request: request, Timeout: time.Second}
	if !asHint || request != &commit {
		return func() {
			_, err := wire.Do(h.Context(), l.Caller, h.all[node].target, late)
			h.note("node %d gets the %T of %s: %v", node, request, sent.Format("15:04:05.000"), err)
		}
	}
	return func() {
		isHinted := slices.ContainsFunc(h.hintsFor(node), func(m []byte) bool { return bytes.Equal(m, commit.Bytes) })
		if !isHinted || !slices.Contains(h.replicas, node) {
			return
		}
		done := make(written, 1)
		h.all[node].replica.ApplyHint(&replica.LocalWrite{Epoch: h.state.Epoch, Mutation: commit.Bytes, Owner: done,
			Began: meta.WriteStart{Millis: sent.UnixMilli(), Epoch: commit.Epoch}})
		h.note("node %d gets the hint of %s: %v", node, sent.Format("15:04:05.000"), <-done)
	}
}

// hintsFor returns the hints that the coordinators have stored for a node.
func (h *roundHistory) hintsFor(node int) (hints [][]byte) {
	for _, n := range h.all {
		n.hints.mu.Lock()
		hints = append(hints, n.hints.kept[hostID(node)]...)
		n.hints.mu.Unlock()
	}
	return hints
}
