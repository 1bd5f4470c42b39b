package metalog

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/cputime"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// sharedStates lets many nodes of one process hold the same immutable State.
type sharedStates struct {
	mu       sync.Mutex // guards next
	first    *meta.State
	next     map[string]*meta.State // by epoch before and change
	spent    time.Duration          // of CPU, to apply each change once, if measured
	measured testing.TB
}

func newSharedStates(first *meta.State) *sharedStates {
	return &sharedStates{first: first, next: map[string]*meta.State{}}
}

func (m *sharedStates) apply(s *meta.State, change []byte) (*meta.State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := fmt.Sprintf("%d %s", s.Epoch, change)
	if known := m.next[key]; known != nil {
		return known, nil
	}
	if m.measured != nil {
		began := cputime.Process(m.measured)
		defer func() { m.spent += cputime.Process(m.measured) - began }()
	}
	next, err := applyEncoded(s, change)
	if err == nil {
		m.next[key] = next
	}
	return next, err
}

// largeState is a cluster of so many members with 16 tokens each and 5 voters.
func largeState(t *testing.T, members int) *meta.State {
	l := mustOpen(t, vfstest.NewMem(), testConfig(1))
	s := *l.State()
	l.Close()
	r := rand.New(rand.NewPCG(1, 1))
	var nodes []*meta.Node
	for i := range members {
		n := *s.Nodes[0]
		n.HostID = helenus.HostID{byte(i >> 8), byte(i), 1}
		n.Broadcast = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 1, byte(i >> 8), byte(i)}), 7000)
		n.Listen, n.Rack = n.Broadcast, helenus.Rack(fmt.Sprint("r", i%3))
		n.Tokens = randomTokens(r, 16)
		slices.SortFunc(n.Tokens, token.Token.Compare)
		nodes = append(nodes, &n)
	}
	s.Nodes = nodes
	s.Group = meta.GroupID{1}
	s.Voters = nil
	for i := range 5 {
		s.Voters = append(s.Voters, nodes[i*members/5].HostID)
	}
	out, err := meta.DecodeState(meta.EncodeState(nil, &s), s.LocalKeyspaces())
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestThousandNodes: a schema change is everywhere within ten seconds when each
// node talks to three others a second, and no node has more to do for it in a
// large cluster than in a small one.
func TestThousandNodes(t *testing.T) {
	testenv.Slow(t)
	small := changeInLarge(t, 100)
	large := changeInLarge(t, 1000)
	t.Logf("100 nodes: %v; 1,000 nodes: %v", small, large)
	// It takes some more rounds to reach ten times the nodes; each is three peers.
	if large.bytesMost > 2*small.bytesMost || large.callsMost > 2*small.callsMost {
		t.Errorf("a node's part grows with the cluster: %v, %v", small, large)
	}
}

type cost struct {
	seconds, callsMost, bytesMost int
}

// inLarge runs a test in a bubble with a cluster of so many light members.
func inLarge(t *testing.T, s *meta.State, shared *sharedStates, test func(b *bubble)) {
	cryptotest.SetGlobalRandom(t, 1)
	t.Run(fmt.Sprint(len(s.Nodes)), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := &bubble{t: t, net: newBubbleNet(1)}
			b.net.quiet = true
			defer b.stopAll()
			for i, n := range s.Nodes {
				b.addLight(i, n, shared)
			}
			pass(10 * time.Second)
			b.net.mu.Lock()
			clear(b.net.traffic)
			b.net.mu.Unlock()
			test(b)
		})
	})
}

// costs adds the traffic of the node that had most; voters have heartbeats and do not count.
func (b *bubble) costs(s *meta.State, c *cost) {
	b.net.mu.Lock()
	defer b.net.mu.Unlock()
	for at, n := range b.net.traffic {
		if !s.IsVoter(b.net.nodes[at].log.self) {
			c.callsMost, c.bytesMost = max(c.callsMost, n.calls), max(c.bytesMost, n.bytes)
		}
	}
}

func changeInLarge(t *testing.T, members int) (c cost) {
	s := largeState(t, members)
	inLarge(t, s, newSharedStates(s), func(b *bubble) {
		b.commit(members-1, createKeyspace(1))
		r := rand.New(rand.NewPCG(2, 2))
		for b.knowing("ks1") < members && c.seconds < 30 {
			b.gossipRound(r)
			c.seconds++
		}
		if b.knowing("ks1") < members || c.seconds > 10 {
			b.t.Errorf("%d of %d nodes have the change after %d s", b.knowing("ks1"), members, c.seconds)
		}
		b.costs(s, &c)
	})
	return c
}

// TestHundredNodesJoinThousand measures what it costs each of a thousand members when a hundred nodes join: the time to
// apply the entries, and the traffic.
func TestHundredNodesJoinThousand(t *testing.T) {
	testenv.NeedSoak(t)
	const joining = 100
	s := largeState(t, 1000)
	three := createKeyspace(1)
	three.Properties[0].Map["replication_factor"] = "3"
	for _, c := range []meta.Change{three,
		ddl.CreateTable{Keyspace: "ks1", Name: "t", KeyClauses: 1, ID: schema.TableID{1}, PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Text)}}}} {
		var err error
		if s, err = meta.Apply(s, c); err != nil {
			t.Fatal(err)
		}
	}
	shared := newSharedStates(s)
	shared.measured = t
	rnd := rand.New(rand.NewPCG(3, 3))
	inLarge(t, s, shared, func(b *bubble) {
		var total cost
		entries, before := 0, cputime.Process(t)
		stage := func(name string, changes ...meta.Change) {
			began := shared.spent
			cpu := cputime.Process(t)
			bytes := 0
			for i, c := range changes {
				bytes += len(meta.EncodeChange(nil, c))
				b.commit(i%len(s.Nodes), c)
				if i%50 == 49 {
					b.gossipRound(rnd)
					total.seconds++
				}
			}
			entries += len(changes)
			t.Logf("%s: %d entries, %d bytes; %v of CPU to apply them once, %v for the simulation", name, len(changes),
				bytes, shared.spent-began, cputime.Process(t)-cpu)
		}
		newest := func() *meta.State { return b.nodes[b.leader()].log.State() }
		joins, ids := newcomers(s, joining, rnd)
		stage("nodes register", joins...)
		stage("the movement begins", meta.BeginMovement{Joining: ids})
		began := newest().Movement.Began
		var copied []meta.Change
		for _, id := range newest().Movement.Waits {
			copied = append(copied, meta.Copied{Movement: began, Host: id})
		}
		stage("nodes have their data", copied...)
		stage("the movement ends", meta.EndMovement{Movement: newest().ReadersEpoch})
		var cleaned []meta.Change
		for _, l := range newest().Leftovers {
			cleaned = append(cleaned, meta.Cleaned{Host: l.Host, Epoch: newest().Epoch})
		}
		stage("nodes have deleted what they gave away", cleaned...)
		for b.behind() > 0 && total.seconds < 200 {
			b.gossipRound(rnd)
			total.seconds++
		}
		b.costs(s, &total)
		t.Logf("%d entries; %v of CPU at each node to apply them; the node with most traffic sent %d requests of %d "+
			"bytes; a snapshot has %d bytes; %v of CPU for the simulation",
			entries, shared.spent, total.callsMost, total.bytesMost, len(meta.EncodeState(nil, newest())),
			cputime.Process(t)-before)
		if n := b.behind(); n > 0 || len(newest().Leftovers) > 0 || newest().Movement != nil {
			b.t.Errorf("%d nodes do not know the end", n)
		}
	})
}

// newcomers are nodes that want to join.
func newcomers(s *meta.State, count int, rnd *rand.Rand) (joins []meta.Change, ids []helenus.HostID) {
	for i := range count {
		n := *s.Nodes[0]
		n.HostID = helenus.HostID{255, byte(i), 1}
		n.Broadcast = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 2, 0, byte(i)}), 7000)
		n.Listen = n.Broadcast
		n.Rack = helenus.Rack(fmt.Sprint("r", i%3))
		n.Tokens = randomTokens(rnd, 16)
		slices.SortFunc(n.Tokens, token.Token.Compare)
		joins, ids = append(joins, meta.Join{Node: n}), append(ids, n.HostID)
	}
	return joins, ids
}

// behind counts the nodes that do not have the newest metadata.
func (b *bubble) behind() (n int) {
	newest := b.nodes[b.leader()].log.State().Epoch
	for _, one := range b.nodes {
		if one.log.State().Epoch < newest {
			n++
		}
	}
	return n
}

// addLight starts a member that shares its State with the others.
func (b *bubble) addLight(i int, m *meta.Node, shared *sharedStates) {
	n := &testNode{net: b.net, at: m.Broadcast, fs: vfstest.NewMem(), cfg: testConfig(0)}
	n.cfg.Rand = rand.NewChaCha8([32]byte{byte(i >> 8), byte(i)})
	n.cfg.Node, n.cfg.NumTokens = *m, len(m.Tokens)
	n.cfg.Seeds = []helenus.Endpoint{address(1), address(2)}
	n.cfg.Install = nil
	n.cfg.apply = shared.apply
	n.cfg.decode = func([]byte, []*schema.Keyspace) (*meta.State, error) { return shared.first, nil }
	n.noLiveness = true
	n.fs.MkdirAll(n.cfg.Dir)
	for name, content := range map[string][]byte{"identity": identityEnvelope.Seal(m.HostID[:]),
		"snapshot": snapshotEnvelope.Seal(make([]byte, hashSize))} {
		if err := vfs.WriteFile(n.fs, n.cfg.Dir+"/"+name, content); err != nil {
			b.t.Fatal(err)
		}
	}
	if err := n.start(); err != nil {
		b.t.Fatal(err)
	}
	b.nodes = append(b.nodes, n)
}

// gossipRound is a second in which every node compares epochs with three others.
func (b *bubble) gossipRound(r *rand.Rand) {
	for i, n := range b.nodes {
		for range 3 {
			other := b.nodes[r.IntN(len(b.nodes))]
			mine, theirs := n.log.State().Epoch, other.log.State().Epoch
			if mine > theirs {
				other.log.NotifyEpoch(wire.Target{ID: n.log.self, Addr: n.at}, mine)
			} else if theirs > mine {
				n.log.NotifyEpoch(wire.Target{ID: other.log.self, Addr: other.at}, theirs)
			}
		}
		if i%10 == 9 {
			pass(10 * time.Second / time.Duration(len(b.nodes)))
		}
	}
}

func (b *bubble) knowing(keyspace string) (count int) {
	var first []byte
	for _, n := range b.nodes {
		if s := n.log.State(); s.Schema.Keyspaces[keyspace] != nil {
			count++
			end := n.log.published.Load().history.end()
			if first == nil {
				first = end.Hash[:]
			}
			if !bytes.Equal(first, end.Hash[:]) {
				b.t.Fatal("histories differ")
			}
		}
	}
	return count
}
