package movement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"helenus"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// someUp is a Members in which some nodes are up.
type someUp struct {
	Members
	up set
}

func (s *someUp) Alive(id helenus.HostID) bool { return s.up.hasHost(id) }
func (s *someUp) AwaitPeers(context.Context)   {}

// copyLog records what a Mover copies. It implements PaxosState and Copier.
type copyLog struct {
	PaxosState
	Copier
	sizes   map[helenus.HostID]int64 // of each range
	missing map[helenus.HostID][]token.Range

	mu    sync.Mutex // guards the fields below
	steps []string
	// failing is the beginning of the step that fails. A stream fails after it has sent the tokens up to 10.
	failing string
}

func (l *copyLog) note(what string, ranges []token.Range) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range ranges {
		by := token.Murmur3Partitioner{}
		l.steps = append(l.steps, fmt.Sprintf("%s (%s,%s]", what, by.Format(r.Left), by.Format(r.Right)))
	}
	if l.failing != "" && strings.HasPrefix(what, l.failing) {
		return errors.New("down")
	}
	return nil
}

func nameOf(n wire.Target) string { return name(int(n.ID[0]) - 1) }

func (l *copyLog) Fetch(
	_ context.Context, from wire.Target, _ meta.Epoch, wanted tableRanges, _ store.WritePriority,
) error {
	return l.note("rounds of "+nameOf(from), wanted[schema.TableID{1}])
}

func (l *copyLog) SourceSizes(
	_ context.Context, from wire.Target, _ meta.Epoch, _ schema.TableID, ranges []token.Range,
) ([]int64, error) {
	return slices.Repeat([]int64{l.sizes[from.ID]}, len(ranges)), nil
}

func (l *copyLog) CompareSources(
	_ context.Context, sources []wire.Target, _ meta.Epoch, _ schema.TableID, ranges []token.Range,
	_ bool, _ func([]byte) error,
) error {
	return l.note(fmt.Sprintf("what %s lacks of %s", nameOf(sources[0]), nameOf(sources[1])), ranges)
}

// loggedStreams implements Streams.
type loggedStreams struct{ *copyLog }

func (loggedStreams) Sizes(context.Context, wire.Target, []stream.Selection) ([]int64, error) {
	return nil, errors.ErrUnsupported
}

func (l loggedStreams) Losses(_ context.Context, from wire.Target, tables ...schema.TableID) ([]store.Loss, error) {
	return slices.Repeat([]store.Loss{{Missing: l.missing[from.ID]}}, len(tables)), nil
}

func (loggedStreams) UnitBytes() int64 { return 1000 }

func (l loggedStreams) Fetch(_ context.Context, c stream.Copy, _, _ func(int64)) error {
	for left := c.Ranges; len(left) > 0; {
		ready, err := c.NextReady()
		if err != nil {
			return err
		}
		if err := l.note("rows of "+nameOf(c.From), ready); err != nil {
			return errors.Join(err, c.Checkpoint([]token.Range{arc(0, 10)}))
		}
		left = token.Subtract(left, ready)
	}
	return nil
}

// noTables is a Store without tables.
type noTables struct{ Store }

func (noTables) Flush(context.Context, schema.TableID) error { return nil }
func (noTables) HoldPurging(schema.TableID) *store.PurgeHold { return nil }

// copyFromTwoOfThree returns a Mover and its pieces, one for each range. Each needs two of the nodes A, B and C.
func copyFromTwoOfThree(t *testing.T, up *someUp, log *copyLog, ranges ...token.Range) (*Mover, []piece) {
	l := threeNodesWithTable(t)
	m := New(Options{Metadata: l, Members: up, Store: noTables{}, Paxos: log, Streams: loggedStreams{log}})
	m.Connect(log, nil)
	nodes := []*ring.Node{{HostID: host(0)}, {HostID: host(1)}, {HostID: host(2)}}
	var pieces []piece
	for _, r := range ranges {
		pieces = append(pieces, piece{l.State().Schema.Find("ks", "t"), &ring.RangeFetch{Range: r,
			To: &ring.Node{HostID: host(3)}, From: []ring.QuorumGroup{{Nodes: nodes, Count: 2}}}})
	}
	return m, m.remaining(&m.cursor, 1, pieces)
}

// Each attempt copies the rounds of all its sources, compares them, and only then streams. It repeats all that for the
// ranges that are missing, whatever earlier attempts have done there.
func TestEachAttemptComparesBeforeItStreams(t *testing.T) {
	const (
		a set = 1 << iota
		b
		c
	)
	up, log := &someUp{}, &copyLog{}
	m, left := copyFromTwoOfThree(t, up, log, arc(0, 20))
	for i, attempt := range []struct {
		up      set
		failing string
		want    []string
	}{
		{a | b, "rounds of B", []string{"rounds of A (0,20]", "rounds of B (0,20]"}},
		{a | b, "what", []string{"rounds of A (0,20]", "rounds of B (0,20]", "what B lacks of A (0,20]"}},
		{a | b, "rows", []string{"rounds of A (0,20]", "rounds of B (0,20]", "what A lacks of B (0,20]",
			"rows of A (0,20]"}},
		{a, "", nil},
		{b | c, "", []string{"rounds of B (10,20]", "rounds of C (10,20]", "what B lacks of C (10,20]",
			"rows of B (10,20]"}},
	} {
		if len(left) == 0 {
			t.Fatalf("the range is complete before attempt %d", i)
		}
		up.up = attempt.up
		log.steps = nil
		log.failing = attempt.failing
		left, _ = m.round(t.Context(), copyParams{attempt: i, cursor: &m.cursor, report: func(error) {}}, left)
		slices.Sort(log.steps[:min(2, len(log.steps))]) // the rounds are copied concurrently
		if !slices.Equal(log.steps, attempt.want) {
			t.Errorf("attempt %d: got %q, want %q", i, log.steps, attempt.want)
		}
	}
	if len(left) > 0 {
		t.Error("the range is not complete")
	}
}

func TestPrimarySources(t *testing.T) {
	for _, c := range []struct {
		name     string
		onA, onB int64
		want     []string
	}{
		{"take turns", 100, 90, []string{"rows of A (0,20]", "rows of B (30,50]"}},
		{"do not lack much", 40, 100, []string{"rows of B (0,20]", "rows of B (30,50]"}},
		{"send a large range in steps", 5000, 0, []string{"rows of A (0,7]", "rows of A (15,20]",
			"rows of A (30,31]", "rows of A (31,39]", "rows of A (39,47]", "rows of A (47,50]",
			"rows of A (7,15]"}},
	} {
		log := &copyLog{sizes: map[helenus.HostID]int64{host(0): c.onA, host(1): c.onB}}
		m, pieces := copyFromTwoOfThree(t, &someUp{up: 0b11}, log, arc(0, 20), arc(30, 50))
		if _, err := m.round(t.Context(), copyParams{cursor: &m.cursor, report: func(error) {}}, pieces); err != nil {
			t.Fatal(err)
		}
		got := slices.DeleteFunc(log.steps, func(step string) bool { return !strings.HasPrefix(step, "rows") })
		slices.Sort(got)
		if !slices.Equal(got, c.want) {
			t.Errorf("they %s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// unflushedStreams is a Streams whose source A cannot flush.
type unflushedStreams struct{ loggedStreams }

func (l unflushedStreams) Fetch(ctx context.Context, c stream.Copy, total, done func(int64)) error {
	if c.From.ID != host(0) {
		return l.loggedStreams.Fetch(ctx, c, total, done)
	}
	failure, _ := errors.AsType[*helenus.Error](stream.FlushError(errors.New("the disk is full")))
	return &wire.Error{Kind: wire.Failed, To: c.From, Code: failure.Code, Reason: failure.Message}
}

// A has so much more data than B that it is the only good primary source, but it cannot flush.
func TestPrimarySourceThatCannotFlushIsLeft(t *testing.T) {
	log := &copyLog{sizes: map[helenus.HostID]int64{host(0): 100, host(1): 40}}
	m, left := copyFromTwoOfThree(t, &someUp{up: 0b11}, log, arc(0, 20))
	m.opts.Streams = unflushedStreams{loggedStreams{log}}
	o := copyParams{cursor: &m.cursor, report: func(error) {}, unflushed: map[origin]bool{}}
	for ; o.attempt < 2; o.attempt++ {
		left, _ = m.round(t.Context(), o, left)
	}
	if len(left) > 0 || !slices.Contains(log.steps, "what B lacks of A (0,20]") {
		t.Errorf("%d pieces are left after %q", len(left), log.steps)
	}
}

// D keeps the range, so it counts as one of the two sources that it needs.
func TestReplicaThatKeepsRangeOnlyCompares(t *testing.T) {
	streams := []string{"rounds of A (0,20]", "rows of A (0,20]"}
	for _, c := range []struct {
		name    string
		onD     int64
		corrupt bool
		want    []string
	}{
		{"has most", 60, false, []string{"rounds of A (0,20]", "what D lacks of A (0,20]"}},
		{"has little", 40, false, streams},
		{"is corrupt", 100, true, streams},
	} {
		log := &copyLog{sizes: map[helenus.HostID]int64{host(0): 100, host(3): c.onD}}
		m, pieces := copyFromTwoOfThree(t, &someUp{up: 0b1001}, log, arc(0, 20))
		m.opts.Self = host(3)
		fetch := pieces[0].copy
		fetch.From[0].Nodes[2] = fetch.To
		fetch.Handover = &ring.Handover{From: fetch.From[0].Nodes}
		o := copyParams{cursor: &m.cursor, report: func(error) {}}
		if c.corrupt { // D is no member in the metadata, so it is not asked again
			o.damaged = map[origin]damage{{pieces[0].table.ID, host(3)}: {missing: []token.Range{token.Whole()}}}
		}
		if left, err := m.round(t.Context(), o, pieces); len(left) > 0 || !slices.Equal(log.steps, c.want) {
			t.Errorf("D %s: got %q and %v, want %q", c.name, log.steps, err, c.want)
		}
	}
}

// A gives up the range, and has lost data in a part of it. Only that part needs the other replicas.
func TestDamagedSourceIsAvoidedOnlyInItsLoss(t *testing.T) {
	rest := []string{"rows of A (0,5]", "rows of A (10,20]"}
	for _, c := range []struct {
		name   string
		up     set
		lost   nodeSet
		want   []string
		remedy string
	}{
		{"all are up", 0b111, nil, append(rest, "rows of B (5,10]"), ""},
		{"C is down", 0b011, noNodes, rest, "--lose-writes"},
		{"C is declared lost", 0b011, among([]helenus.HostID{host(2)}), append(rest, "rows of B (5,10]"), ""},
		{"no intact copy is left", 0b001, among([]helenus.HostID{host(1), host(2)}), rest, "ctl recover"},
	} {
		log := &copyLog{missing: map[helenus.HostID][]token.Range{host(0): {arc(5, 10)}}}
		m, pieces := copyFromTwoOfThree(t, &someUp{up: c.up}, log, arc(0, 20))
		m.opts.Log = slog.New(slog.DiscardHandler)
		s := m.opts.Metadata.State()
		everywhere, err := ring.NewStrategy("SimpleStrategy", map[string]string{"replication_factor": "3"})
		if err != nil {
			t.Fatal(err)
		}
		handover := &ring.Handovers(ring.NewPlacement(everywhere, s.Topology), s.Placement("ks"))[0]
		replicas := slices.Clone(handover.From)
		slices.SortFunc(replicas, func(a, b *ring.Node) int { return int(a.HostID[0]) - int(b.HostID[0]) })
		fetch := pieces[0].copy
		fetch.From[0].Nodes = replicas
		fetch.Predecessor = replicas[0]
		fetch.Donors = replicas[:1]
		fetch.Handover = handover
		o := copyParams{cursor: &m.cursor, report: func(error) {}, lost: c.lost,
			damaged: map[origin]damage{{pieces[0].table.ID, host(0)}: {}}}
		left, err := m.round(t.Context(), o, pieces)
		got := slices.DeleteFunc(log.steps, func(step string) bool { return !strings.HasPrefix(step, "rows") })
		slices.Sort(got)
		slices.Sort(c.want)
		if !slices.Equal(got, c.want) || (len(left) > 0) != (c.remedy != "") ||
			!strings.Contains(fmt.Sprint(err), c.remedy) {
			t.Errorf("%s: got %q and %v, want %q and %q", c.name, got, err, c.want, c.remedy)
		}
	}
}
