package movement

import (
	"fmt"
	"math/bits"
	"net/netip"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// set is a set of nodes: bit 0 is node A, bit 1 is node B…
type set uint8

const nodesMax = 5

func (s set) has(n int) bool { return s>>n&1 == 1 }
func (s set) size() int      { return bits.OnesCount8(uint8(s)) }

func host(n int) helenus.HostID { return helenus.HostID{byte(n + 1)} }

func setOf(nodes ...*ring.Node) (out set) {
	for _, n := range nodes {
		out |= 1 << (n.HostID[0] - 1)
	}
	return out
}

// theKey is the token of the model's only key.
var theKey = token.FromInt64(50)

// entry is the metadata after one step, and what it implies for the key. All of it is computed by production code:
// meta.Apply, ring.FetchesBetween, Mover.sources, openGaps and Owned.
type entry struct {
	state  *meta.State
	what   string
	path   []uint8 // indexes of the entries from the first to this one
	moves  int     // movements begun and not aborted
	aborts int
	// admitted counts the replacements that have joined a movement, and since has the epoch in which each did.
	admitted int
	since    [nodesMax]meta.Epoch

	readers    set
	writers    [2]set // a write must reach its level in each
	quorum     int    // of readers
	levels     [2]int // of writers
	holds      set    // nodes that keep the key
	mustDelete set    // nodes that must clean up
	copies     []fetching
	refetch    *fetching           // how A fetches the key again, once it has announced that
	covered    [1 << nodesMax]bool // whether the phase may end when these nodes have confirmed it

	// Indexes of the possible next entries, or 0. The nodes in clean must clean up before begin.
	begin, end, abort, restart, admit, announce int
	clean                                       set
}

// fetching describes how one node copies the key.
type fetching struct {
	to      int
	epoch   meta.Epoch          // sources confirm it before they stream
	sources set                 // possible sources
	enough  [1 << nodesMax]bool // whether data from this set of nodes suffices
	keeps   bool                // the node is an old replica too, and may be its own primary source
	done    int                 // the entry that records completion
}

// history is the tree of all metadata logs that a scene can produce.
type history struct {
	t       testing.TB
	rules   rules
	scene   *scene
	entries []*entry
	sources set // nodes that are a source in any entry
	losers  set // nodes that may delete the key in any entry
}

func newHistory(t testing.TB, r rules, s *scene) *history {
	h := &history{t: t, rules: r, scene: s}
	h.add(&entry{}, "", h.apply(meta.New(nil), s.founding()...))
	for i := 0; i < len(h.entries); i++ { // expand adds more
		h.expand(h.entries[i])
	}
	always := ^set(0)
	for _, e := range h.entries {
		always &= e.holds
		for i := range e.copies {
			h.sources |= e.copies[i].sources
			if e.copies[i].keeps {
				h.sources |= 1 << e.copies[i].to
			}
		}
	}
	h.losers = ^always
	return h
}

// founding returns the changes that create the cluster of a scene.
func (s *scene) founding() []meta.Change {
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c",
		Partitioner: "org.apache.cassandra.dht.Murmur3Partitioner"}}
	for n := range s.nodes + s.remote {
		node := member(n, int64(100*(n+1)))
		if n >= s.nodes {
			node.Datacenter = "datacenter2"
		}
		changes = append(changes, meta.Register{Node: node})
	}
	if s.replacedSet().has(0) { // a cluster whose only voter is dead needs ctl metadata recover first
		changes = append(changes, meta.SetVoters{Voters: []helenus.HostID{host(1)}, Group: meta.GroupID{1}})
	}
	properties := replication(s.factor)
	if s.remote > 0 {
		properties = byDatacenter(s.factor, s.remote)
	}
	changes = append(changes, keyspaceWithTable("ks", theTable, properties)...)
	if s.other != nil {
		changes = append(changes, keyspaceWithTable("other", schema.TableID{2}, s.other)...)
	}
	return changes
}

var theTable = schema.TableID{1}

func keyspaceWithTable(name string, table schema.TableID, properties []ddl.Property) []meta.Change {
	return []meta.Change{
		ddl.CreateKeyspace{Name: name, Properties: properties},
		ddl.CreateTable{Keyspace: name, Name: "t", ID: table, KeyClauses: 1, PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}},
	}
}

func byDatacenter(local, remote int) []ddl.Property {
	options := map[string]string{"class": "NetworkTopologyStrategy", "datacenter1": fmt.Sprint(local)}
	if remote > 0 {
		options["datacenter2"] = fmt.Sprint(remote)
	}
	return []ddl.Property{{Name: "replication", IsMap: true, Map: options}}
}

// local is the set of nodes in the first datacenter.
func (s *scene) local() set { return 1<<s.nodes - 1 }

func replication(factor int) []ddl.Property {
	return []ddl.Property{{Name: "replication", IsMap: true,
		Map: map[string]string{"class": "SimpleStrategy", "replication_factor": fmt.Sprint(factor)}}}
}

func member(n int, tokens ...int64) meta.Node {
	at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 9, byte(n + 1)}), 7000)
	m := meta.Node{HostID: host(n), Broadcast: at, Listen: at, Native: at, Datacenter: "datacenter1", Rack: "rack1",
		Release: "5.0.9", Level: meta.CurrentLevel}
	for _, t := range tokens {
		m.Tokens = append(m.Tokens, token.FromInt64(t))
	}
	return m
}

func (h *history) apply(s *meta.State, changes ...meta.Change) *meta.State {
	for _, c := range changes {
		next, err := meta.Apply(s, c)
		if err != nil {
			h.t.Fatalf("%s: %T: %v", h.scene.name, c, err)
		}
		s = next
	}
	return s
}

// add appends a successor to an entry.
func (h *history) add(after *entry, what string, s *meta.State) *entry {
	id := len(h.entries)
	if id > 255 {
		h.t.Fatalf("%s: too many entries", h.scene.name)
	}
	e := &entry{state: s, what: what, path: append(slices.Clone(after.path), uint8(id)), moves: after.moves,
		aborts: after.aborts, admitted: after.admitted, since: after.since}
	h.noteAdmission(e)
	h.entries = append(h.entries, e)
	p := s.Placement("ks")
	consistency, counted := helenus.Quorum, ^set(0)
	if h.scene.localQuorum {
		consistency, counted = helenus.LocalQuorum, h.scene.local()
	}
	level := func(p *ring.Placement) int { return ring.BlockFor(consistency, p.Strategy, "datacenter1") }
	e.readers, e.quorum = setOf(p.Replicas(theKey)...)&counted, level(p)
	if h.scene.writeOne {
		consistency, e.quorum = helenus.One, e.readers.size()
	}
	e.writers, e.levels = [2]set{e.readers, e.readers}, [2]int{level(p), level(p)}
	if second := p.SecondWriteSet(theKey); second != nil &&
		!(h.rules.oldGetNothing && s.Movement.Phase == meta.Switched) {
		e.writers[1], e.levels[1] = setOf(second...)&counted, level(p.OtherRing())
	}
	for n := range nodesMax {
		if slices.ContainsFunc(Owned(p, host(n)), func(r token.Range) bool { return r.Contains(theKey) }) {
			e.holds |= 1 << n
		}
		if s.NeedsCleanup(host(n)) {
			e.mustDelete |= 1 << n
		}
	}
	if s.Movement == nil {
		return e
	}
	if s.Movement.Phase == meta.Copying {
		h.addCopies(e)
		return e
	}
	// Only the key's range counts: in a large ring the other ranges have other replicas.
	for confirmed := range e.covered {
		nodes := set(confirmed)
		if h.rules.localConfirms {
			nodes |= ^h.scene.local()
		}
		e.covered[confirmed] = !slices.ContainsFunc(openGaps(s, nodes.hasHost, allNodes), Gap.hasKey)
	}
	return e
}

func (s set) hasHost(id helenus.HostID) bool { return s.has(int(id[0]) - 1) }

func (g Gap) hasKey() bool { return g.Keyspace == "ks" && g.Range.Contains(theKey) }

// noteAdmission records the epoch of a replacement that has joined the movement in this entry.
func (h *history) noteAdmission(e *entry) {
	for n := range nodesMax {
		if m := e.state.Movement; m != nil && m.JoinedLate(host(n)) && e.since[n] == 0 {
			e.since[n] = e.state.Epoch
			e.admitted++
		}
	}
}

func (h *history) addCopies(e *entry) {
	m := e.state.Movement
	for _, ks := range e.state.Copies() {
		for _, c := range ks.Copies {
			if !c.Range.Contains(theKey) || !slices.Contains(m.Waits, c.To.HostID) {
				continue
			}
			if m.JoinedLate(c.To.HostID) {
				e.copies = append(e.copies, h.fetchingLate(e, c))
			} else {
				// Mover.copyStep uses a later epoch after an admission, but keeps what it has copied before.
				e.copies = append(e.copies, h.fetching(&c, m.CopyEpoch()))
			}
		}
	}
}

// fetchingLate is fetching for a replacement that has joined a running movement.
func (h *history) fetchingLate(e *entry, c ring.RangeFetch) fetching {
	if h.rules.latePredecessor {
		leaving := c.Handover.Leaving()
		c.Predecessor = leaving[slices.IndexFunc(leaving, func(n *ring.Node) bool {
			return setOf(n)&h.scene.replacedSet() == 0
		})]
	}
	if h.rules.lateNoDonors {
		c.Donors = nil
	}
	since := e.since[c.To.HostID[0]-1]
	if !h.rules.lateOldEpoch {
		return h.fetching(&c, since)
	}
	return h.fetching(&c, e.state.Movement.CopyEpoch())
}

func (s *scene) replacedSet() (out set) {
	for _, n := range s.replaced {
		out |= 1 << n
	}
	return out
}

// expandAdmission lets the next replacement join the movement.
func (h *history) expandAdmission(e *entry) {
	dead, successor := h.scene.replaced[e.admitted], h.scene.nodes+h.scene.remote+e.admitted
	s := h.apply(e.state, meta.Join{Node: member(successor), Replaces: host(dead)},
		meta.AdmitReplacement{Movement: e.state.Movement.CopyEpoch(), Host: host(successor)})
	what := fmt.Sprintf("epoch #a: %s replaces %s", name(successor), name(dead))
	next := h.add(e, what, h.skipOtherCopies(s, false))
	e.admit = int(next.path[len(next.path)-1])
}

// fetching determines which sets of sources suffice: those from which the node could copy if only they were up.
func (h *history) fetching(c *ring.RangeFetch, epoch meta.Epoch) fetching {
	f := fetching{to: int(c.To.HostID[0]) - 1, epoch: epoch, keeps: keepsRange(c)}
	for _, g := range c.From {
		f.sources |= setOf(g.Nodes...)
	}
	// Quorums must be safe without donors, which may be dead or released.
	if h.rules.noDonors || !h.scene.writeOne {
		c = &ring.RangeFetch{Range: c.Range, To: c.To, Predecessor: c.Predecessor, From: c.From, Handover: c.Handover}
	}
	f.sources = (f.sources | setOf(c.Donors...)) &^ setOf(c.To)
	for from := range f.enough {
		alive := set(from)
		if h.rules.localSources {
			alive |= ^h.scene.local()
		}
		_, err := sourcesAmong(c, nil, alive.hasHost)
		f.enough[from] = err == nil || (h.rules.anySource && set(from)&f.sources != 0)
	}
	return f
}

// expand adds what can follow an entry.
func (h *history) expand(e *entry) {
	m := e.state.Movement
	if m == nil {
		if e.moves < len(h.scene.moves) {
			h.expandRest(e)
		}
		if h.scene.refetch && e.refetch == nil {
			h.expandRefetch(e)
		}
		return
	}
	if m.Phase == meta.Copying {
		for i := range e.copies {
			h.expandCopying(e, &e.copies[i])
		}
		if e.admitted < len(h.scene.replaced) && e.aborts == 0 {
			h.expandAdmission(e)
		}
	} else {
		end := h.add(e, "epoch #a: the movement ends",
			h.apply(e.state, meta.EndMovement{Movement: e.state.ReadersEpoch}))
		e.end = int(end.path[len(end.path)-1])
		if m.Phase == meta.Returning {
			end.moves--
		}
	}
	if m.Phase != meta.Copying && m.Restarted == 0 && h.scene.restartWithout != nil {
		h.expandRestart(e)
	}
	if m.Phase == meta.Returning || e.aborts == h.scene.aborts {
		return
	}
	s := h.apply(e.state, meta.AbortMovement{Movement: m.Began})
	atOnce := h.rules.abortAtOnce || (h.rules.restartForgets && m.Phase == meta.Copying)
	if atOnce && s.Movement != nil {
		s = h.apply(s, meta.EndMovement{Movement: s.ReadersEpoch})
	}
	abort := h.add(e, "epoch #a: the movement is aborted", s)
	e.abort = int(abort.path[len(abort.path)-1])
	abort.aborts++
	if s.Movement == nil {
		abort.moves--
	}
}

// expandRefetch announces the refetch of node A.
func (h *history) expandRefetch(e *entry) {
	s, what := e.state, "A begins to fetch"
	if !h.rules.notAnnounced {
		s, what = h.apply(s, meta.Refetch{Host: host(0), Table: theTable}), "epoch #a: A commits the refetch"
	}
	next := h.add(e, what, s)
	e.announce = int(next.path[len(next.path)-1])
	fetches, _ := ring.FetchesToRefetch(s.Placement("ks"), host(0))
	if h.rules.asRebuild {
		fetches = ring.FetchesToRebuild(s.Placement("ks"), host(0), func(*ring.Node) bool { return true })
	}
	for _, c := range fetches {
		if c.Range.Contains(theKey) {
			f := h.fetching(&c, s.Epoch)
			next.refetch = &f
			h.sources |= f.sources
		}
	}
}

// expandRestart sends a movement back to copying, as a forced command does.
func (h *history) expandRestart(e *entry) {
	s := h.apply(e.state, meta.AcceptLoss{Movement: e.state.Movement.Began, Leaving: h.scene.restartWithout})
	next := h.add(e, "epoch #a: the movement is restarted", h.skipOtherCopies(s, false))
	e.restart = int(next.path[len(next.path)-1])
}

// expandRest begins the next movement.
func (h *history) expandRest(e *entry) {
	begin := func(s *meta.State) *meta.State { return h.apply(s, h.scene.moves[e.moves]...) }
	clean := e.state
	for n := range nodesMax {
		clean = h.apply(clean, meta.Cleaned{Host: host(n), Epoch: clean.Epoch})
	}
	s := e.state
	for _, id := range begin(clean).Movement.Waits {
		if s.NeedsCleanup(id) {
			e.clean |= 1 << (id[0] - 1)
			s = h.apply(s, meta.Cleaned{Host: id, Epoch: s.Epoch})
		}
	}
	next := h.add(e, "epoch #a: a movement begins", h.skipOtherCopies(begin(s), h.rules.oldFiles && e.aborts > 0))
	next.moves++
	e.begin = int(next.path[len(next.path)-1])
}

// skipOtherCopies lets the nodes that do not receive the key finish copying immediately, or with all set, every node.
func (h *history) skipOtherCopies(s *meta.State, all bool) *meta.State {
	began, copies := s.Movement.CopyEpoch(), map[helenus.HostID]bool{}
	for _, ks := range s.Copies() {
		for _, c := range ks.Copies {
			copies[c.To.HostID] = copies[c.To.HostID] || c.Range.Contains(theKey)
		}
	}
	for _, id := range s.Movement.Waits {
		if !copies[id] || all {
			s = h.apply(s, meta.Copied{Movement: began, Host: id})
		}
	}
	return s
}

func (h *history) expandCopying(e *entry, f *fetching) {
	s := h.apply(e.state, meta.Copied{Movement: e.state.Movement.CopyEpoch(), Host: host(f.to)})
	for h.rules.firstCopied && len(s.Movement.Waits) > 0 {
		s = h.apply(s, meta.Copied{Movement: s.Movement.Began, Host: s.Movement.Waits[0]})
	}
	what := "epoch #a: copying continues"
	if s.Movement.Phase == meta.Switched {
		what = "epoch #a: reads go to the new replicas"
		if h.rules.noSwitched {
			what, s = "epoch #a: the movement ends", h.apply(s, meta.EndMovement{Movement: s.ReadersEpoch})
		}
	}
	next := h.add(e, what, s)
	f.done = int(next.path[len(next.path)-1])
}
