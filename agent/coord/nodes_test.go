package coord

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/hint"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/test/fakenet"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// nodes is a cluster in one process: each node with a store in memory, a
// replica, a coordinator and a wire on one fake network. Metadata stands still
// unless a test changes it; who is alive is what the test says.
//
//	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
//		err := c.write(0, helenus.Quorum, "ks", "partition 1\nrow 1 live=5 v=x@5")
//		...
//		c.stored(2, "ks", 1) // what node 2 alone has of partition 1
//	})
//
// Every keyspace has a table t (k int, c int, v text, primary key (k, c)) and a table n
// whose v is a counter.
// Nodes count from 0 and have the addresses 127.0.0.1, .2, ...; each has one
// token, at equal distances, so that c.key(i) is a partition of which node i is
// the first replica.
type nodes struct {
	testing.TB
	net   *fakenet.Net
	state *meta.State
	all   []*testNode
}

// spec says what a cluster is like.
type spec struct {
	places    string            // datacenter/rack of each node
	keyspaces map[string]string // name to "3" (SimpleStrategy) or "dc1:3 dc2:2"
	latency   time.Duration
	hinted    bool                    // hints are kept and delivered; else noted in listedHints
	periodic  bool                    // the commit log is synced seldom: what is measured is not vfstest.Mem
	change    func(i int, o *Options) // nil, or what is different about a coordinator
	replica   func(i int, o *replica.Options)
	hints     func(o *hint.Options)
	columns   []ddl.ColumnDef // that table t has beside k, c and v
	more      []meta.Change   // of the schema
	byPolicy  bool            // stores purge as the metadata allows; else after gc_grace_seconds

	memtableBytes int64       // 0 means plenty
	pointReadRows int         // see store.Options
	segmentBytes  map[int]int // of the commit log, by node; the default is 1 MiB
}

// testNode is one node of it.
type testNode struct {
	id      helenus.HostID
	target  wire.Target
	fs      *vfstest.Mem
	disk    *faultyDisk
	store   *store.Store
	replica *replica.Replica
	coord   *Coordinator
	wire    *wire.Wire
	hints   *listedHints
	kept    *hint.Hints // if the spec says so
	// acceptor is this node's part in conditional statements; nil while it restarts.
	acceptor atomic.Pointer[paxos.Acceptor]
	restart  func() // makes a new one, which knows what is on disk
	states   *testStates

	mu     sync.Mutex // guards the fields below
	dead   map[helenus.HostID]bool
	behind []meta.Epoch // of which others told it

	stop context.CancelFunc
	done sync.WaitGroup
}

// Alive implements Liveness.
func (n *testNode) Alive(id helenus.HostID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.dead[id]
}

// Healthy implements Liveness.
func (n *testNode) Healthy(helenus.HostID) bool { return true }

func (n *testNode) Silence(wire.Target) time.Duration { return 0 }

func (n *testNode) Behind(_ helenus.HostID, e meta.Epoch) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.behind = append(n.behind, e)
}

// toldOf are the epochs that it has heard of from others.
func (n *testNode) toldOf() []meta.Epoch {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.behind)
}

// These methods implement replica.Views.
func (n *testNode) NewID() [16]byte                   { return n.coord.NewID() }
func (n *testNode) UpdateViews(u *replica.ViewUpdate) { n.coord.UpdateViews(u) }

// testStates publishes metadata.
type testStates struct {
	mu      sync.Mutex // guards the fields below
	state   *meta.State
	changed chan struct{}
	next    *meta.State // what the store is applying before it is published; may be nil
}

// Applying implements paxos.States.
func (s *testStates) Applying() *meta.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.next, s.state)
}

func (s *testStates) beginApplying(next *meta.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next = next
}

// State implements meta.Source.
func (s *testStates) State() *meta.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// Changed implements meta.Source.
func (s *testStates) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

func (s *testStates) publish(state *meta.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = state
	close(s.changed)
	s.changed = make(chan struct{})
}

// listedHints notes what was to be kept for whom.
type listedHints struct {
	mu    sync.Mutex // guards the fields below
	off   bool
	count map[helenus.HostID]int
	ages  []time.Duration
	kept  map[helenus.HostID][][]byte
}

// Store implements Hints.
func (h *listedHints) Store(to helenus.HostID, _ *meta.State, mutation []byte, began meta.WriteStart) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.off {
		return false
	}
	h.count[to]++
	h.ages = append(h.ages, time.Since(time.UnixMilli(began.Millis)))
	h.kept[to] = append(h.kept[to], append([]byte(nil), mutation...))
	return true
}

// StoreSynced implements Hints.
func (h *listedHints) StoreSynced(
	to helenus.HostID, state *meta.State, mutation []byte, began meta.WriteStart, done func(bool),
) {
	done(h.Store(to, state, mutation, began))
}

func (h *listedHints) of(id helenus.HostID) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count[id]
}

// faultyDisk makes syncs of the commit log fail or wait.
type faultyDisk struct {
	mu     sync.Mutex // guards the fields below
	err    error
	paused chan struct{}

	syncs atomic.Int64 // of the commit log
}

func (d *faultyDisk) decide(op vfstest.Op) vfstest.Fault {
	d.mu.Lock()
	err, paused := d.err, d.paused
	d.mu.Unlock()
	if op.Kind != vfstest.OpSync || !strings.Contains(op.Name, "/log/") {
		return vfstest.Fault{}
	}
	d.syncs.Add(1)
	if paused != nil {
		<-paused
	}
	return vfstest.Fault{Err: err}
}

// pause holds up the commit log until the function that it returns is called.
func (d *faultyDisk) pause() (resume func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	paused := make(chan struct{})
	d.paused = paused
	return func() {
		d.mu.Lock()
		d.paused = nil
		d.mu.Unlock()
		close(paused)
	}
}

func (d *faultyDisk) fail(err error) {
	d.mu.Lock()
	d.err = err
	d.mu.Unlock()
}

// run runs f with a cluster, in a bubble of its own.
func run(t *testing.T, s spec, f func(c *nodes)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, s)
		defer c.close()
		synctest.Wait() // the wires run
		f(c)
	})
}

// start makes a cluster; benchmarks use it without a bubble.
func start(tb testing.TB, s spec) *nodes {
	tb.Helper()
	c := &nodes{TB: tb, net: fakenet.New(s.latency)}
	c.state = c.metadata(s)
	for i := range strings.Fields(s.places) {
		c.all = append(c.all, c.startNode(i, s, vfstest.NewMem(), clock.New(time.Now)))
	}
	return c
}

func (c *nodes) close() {
	for _, n := range c.all {
		c.closeNode(n)
	}
}

func (c *nodes) closeNode(n *testNode) {
	n.stop()
	n.done.Wait()
	n.coord.Close()
	n.replica.Close()
	if err := n.store.Close(); err != nil && n.disk.err == nil {
		c.Errorf("close the store of %s: %v", n.target, err)
	}
}

// policyCluster makes a store purge as a node's metadata allows.
type policyCluster struct {
	store.Standalone
	states *testStates
}

// GCBefore implements store.Cluster.
func (p policyCluster) GCBefore(t *schema.Table, now int64) token.Times {
	return p.states.State().PurgePolicy(t).Horizon(now)
}

// RowHorizon implements store.Cluster.
func (p policyCluster) RowHorizon(t *schema.Table) compact.RowHorizon {
	if !store.IsPaxos(t) {
		return nil
	}
	return paxos.RowHorizon(t, p.states)
}

// tokenOf is the token of node i of n.
func tokenOf(i, n int) int64 { return int64(uint64(i)*(1<<63/uint64(n))*2 + 1<<63 + 1000) }

func hostID(i int) helenus.HostID { return helenus.HostID{0: 0xA0, 15: byte(i + 1)} }

func (c *nodes) metadata(s spec) *meta.State {
	c.Helper()
	places := strings.Fields(s.places)
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test",
		Partitioner: token.Murmur3Partitioner{}.Name()}}
	for i, place := range places {
		dc, rack, _ := strings.Cut(place, "/")
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)}), 7000)
		changes = append(changes,
			meta.Register{Node: meta.Node{HostID: hostID(i), Broadcast: at, Listen: at, Native: at,
				Datacenter: helenus.Datacenter(dc), Rack: helenus.Rack(rack),
				Tokens: []token.Token{token.FromInt64(tokenOf(i, len(places)))}, Level: meta.CurrentLevel}})
	}
	for name, factors := range s.keyspaces {
		replication := map[string]string{"class": "SimpleStrategy", "replication_factor": factors}
		if strings.Contains(factors, ":") {
			replication = map[string]string{"class": "NetworkTopologyStrategy"}
			for _, f := range strings.Fields(factors) {
				dc, factor, _ := strings.Cut(f, ":")
				replication[dc] = factor
			}
		}
		changes = append(changes,
			ddl.CreateKeyspace{Name: name,
				Properties: []ddl.Property{{Name: "replication", IsMap: true, Map: replication}}},
			createTable(name, "t", types.Text, s.columns...), createTable(name, "n", types.Counter))
	}
	state := meta.New([]*schema.Keyspace{systemKeyspace()})
	for _, change := range append(changes, s.more...) {
		state = c.apply(state, change)
	}
	for _, build := range state.ViewBuilds { // the tables are empty
		for _, host := range build.Hosts {
			state = c.apply(state, meta.ViewBuilt{View: build.View, Host: host})
		}
	}
	return state
}

// systemKeyspace has what is stored of keyspace system, as agent/query/system defines it.
func systemKeyspace() *schema.Keyspace {
	t := &schema.Table{ID: schema.TableID{0xBA}, Keyspace: "system", Name: "batches", Options: schema.DefaultOptions(),
		NextColumnID: 3}
	t.PartitionKey = []*schema.Column{{Name: "id", Type: types.Native(types.TimeUUID)}}
	t.Regulars = []*schema.Column{{ID: 1, Name: "version", Kind: schema.Regular, Type: types.Native(types.Int)},
		{ID: 2, Name: "mutations", Kind: schema.Regular, Type: types.ListOf(types.Native(types.Blob), false)}}
	t.Options.GCGraceSeconds = 0
	t.Finish()
	return &schema.Keyspace{Name: "system", Replication: schema.Replication{Class: ring.LocalName},
		Tables: map[string]*schema.Table{"batches": t, "paxos": paxosTable()}}
}

// paxosTable is what rounds are kept in.
func paxosTable() *schema.Table {
	t := &schema.Table{ID: schema.TableID{1}, Keyspace: "system", Name: "paxos", Options: schema.DefaultOptions(),
		NextColumnID: 6}
	column := func(name string, kind schema.ColumnKind, typ types.Kind) *schema.Column {
		return &schema.Column{Name: name, Kind: kind, Type: types.Native(typ)}
	}
	t.PartitionKey = []*schema.Column{column("row_key", schema.PartitionKey, types.Blob)}
	t.Clustering = []*schema.Column{column("cf_id", schema.Clustering, types.UUID)}
	for i, name := range []string{"in_progress_ballot", "most_recent_commit", "most_recent_commit_at", "proposal",
		"proposal_ballot"} {
		c := column(name, schema.Regular,
			[]types.Kind{types.TimeUUID, types.Blob, types.TimeUUID, types.Blob, types.TimeUUID}[i])
		c.ID = schema.ColumnID(i + 1)
		t.Regulars = append(t.Regulars, c)
	}
	t.Options.GCGraceSeconds = 0
	return t.Finish()
}

func createTable(keyspace, name string, value types.Kind, more ...ddl.ColumnDef) meta.Change {
	t := ddl.CreateTable{Keyspace: keyspace, Name: name, PartitionKey: []string{"k"}, Clustering: []string{"c"},
		KeyClauses: 1,
		Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}, {Name: "c", Type: types.Native(types.Int)},
			{Name: "v", Type: types.Native(value)}}}
	t.Columns = append(t.Columns, more...)
	copy(t.ID[:], keyspace+"."+name)
	return t
}

func (c *nodes) apply(s *meta.State, change meta.Change) *meta.State {
	c.Helper()
	next, err := meta.Apply(s, change)
	if err != nil {
		c.Fatal(err)
	}
	return next
}

func (c *nodes) startNode(i int, s spec, fs *vfstest.Mem, times *clock.Clock) *testNode {
	c.Helper()
	self := c.state.Node(hostID(i))
	n := &testNode{id: self.HostID, target: wire.Target{ID: self.HostID, Addr: self.Broadcast}, fs: fs,
		disk:   new(faultyDisk),
		dead:   map[helenus.HostID]bool{},
		hints:  &listedHints{count: map[helenus.HostID]int{}, kept: map[helenus.HostID][][]byte{}},
		states: &testStates{state: c.state, changed: make(chan struct{})}}
	chance := rand.NewChaCha8([32]byte{byte(i)})
	var mu sync.Mutex
	random := func(b []byte) {
		mu.Lock()
		defer mu.Unlock()
		_, _ = chance.Read(b)
	}
	quiet := slog.New(slog.DiscardHandler)
	log := commitlog.Options{Mode: commitlog.Group, SegmentSize: cmp.Or(s.segmentBytes[i], 1<<20), PreparePause: -1}
	if s.periodic {
		log = commitlog.Options{Mode: commitlog.Periodic, Period: time.Hour}
	}
	var cluster store.Cluster
	if s.byPolicy {
		cluster = policyCluster{states: n.states}
	}
	var err error
	n.store, err = store.Open(
		store.Options{FS: vfstest.NewFaulty(n.fs, n.disk.decide), DataDir: "/data", LogDir: "/log",
			HostID:      n.id,
			Cluster:     cluster,
			Partitioner: token.Murmur3Partitioner{}, Log: quiet, Now: time.Now, Rand: random,
			Budget:        budget.New("store", 1<<30),
			MemtableBytes: cmp.Or(s.memtableBytes, 64<<20), CacheBytes: 1 << 20, ManualCompaction: true,
			CommitLog: log, Thresholds: store.Thresholds{PointReadRows: s.pointReadRows}},
		c.state.Schema,
		uint64(c.state.Epoch),
	)
	if err != nil {
		c.Fatal(err)
	}
	n.wire, err = wire.New(wire.Options{Self: n.target, Identity: func() wire.Identity {
		return wire.Identity{Cluster: wire.ClusterID{1}, Feature: 1}
	},
		Net: c.net.Host(self.Broadcast.Addr()), Rand: random, Log: quiet, Budget: budget.New("wire", 256<<20)})
	if err != nil {
		c.Fatal(err)
	}
	share := replica.Options{Wire: n.wire, Self: n.id, Store: n.store, Readers: 2, QueueMax: 64, States: n.states,
		Fetcher: n}
	if s.replica != nil {
		s.replica(i, &share)
	}
	n.replica = replica.New(share)
	n.replica.Connect(n)
	o := Options{Wire: n.wire, Self: n.id, Datacenter: self.Datacenter, Partitioner: token.Murmur3Partitioner{},
		Replica: n.replica, Tables: noTables{}, MutationBytesMax: n.store.MutationBytesMax(),
		Clock: times, Liveness: n, Hints: n.hints, States: n.states, Fetcher: n}
	if o.Ledger, err = paxos.NewLedger(c.state); err != nil {
		c.Fatal(err)
	}
	rounds := paxos.Options{Wire: n.wire, Store: n.store, Replica: n.replica, Clock: o.Clock,
		Partitioner: o.Partitioner, Ledger: o.Ledger, States: n.states, Self: n.id}
	verbs := append(n.replica.Verbs(), n.roundVerbs(rounds)...)
	if s.hinted {
		hintOptions := hint.Options{FS: n.fs, Dir: "/hints", Self: n.id, States: n.states, Liveness: n,
			Replica: n.replica, Space: n.store, Now: time.Now, Log: quiet,
			Settings: func() hint.Settings { return hint.Settings{Enabled: true, Window: 3 * time.Hour} }}
		if s.hints != nil {
			s.hints(&hintOptions)
		}
		n.kept, err = hint.Open(hintOptions)
		if err != nil {
			c.Fatal(err)
		}
		o.Hints = n.kept
		verbs = append(verbs, n.kept.Verbs()...)
	}
	if s.change != nil {
		s.change(i, &o)
	}
	n.coord = New(o)
	if s.hinted {
		n.kept.Connect(n.coord.Batchlog())
	}
	verbs = append(verbs, n.coord.Verbs()...)
	if err := n.wire.Register(verbs); err != nil {
		c.Fatal(err)
	}
	c.serve(n)
	return n
}

// roundVerbs are those of the acceptor that there is when a request comes.
func (n *testNode) roundVerbs(o paxos.Options) []wire.Verb {
	n.restart = func() { n.acceptor.Store(paxos.New(o)) }
	n.restart()
	verbs := n.acceptor.Load().Verbs()
	for i := range verbs {
		verbs[i].Handle = func(q *wire.Request) {
			if a := n.acceptor.Load(); a != nil {
				a.Verbs()[i].Handle(q)
			} else {
				q.Drop()
			}
		}
	}
	return verbs
}

// serve runs the packages of a node until stop.
func (c *nodes) serve(n *testNode) {
	ctx, stop := context.WithCancel(context.Background())
	n.stop = stop
	ln := c.net.Listen(n.target.Addr)
	n.done.Go(func() {
		if err := n.wire.Run(ctx, ln); err != nil {
			c.Errorf("wire of %s: %v", n.target, err)
		}
	})
	n.done.Go(func() { _ = n.replica.Run(ctx) })
	n.done.Go(func() { _ = n.coord.Run(ctx) })
	if n.kept != nil {
		n.done.Go(func() { _ = n.kept.Run(ctx, n.wire) })
	}
}

// setDead makes all other nodes believe that node i is dead, or alive.
func (c *nodes) setDead(i int, dead bool) {
	for _, n := range c.all {
		n.mu.Lock()
		n.dead[hostID(i)] = dead && n != c.all[i]
		n.mu.Unlock()
	}
}

// cut stops all that goes between two nodes, as lost packets do, or lets it go.
func (c *nodes) cut(i, j int, on bool) {
	a, b := c.all[i].target.Addr.Addr(), c.all[j].target.Addr.Addr()
	c.net.Stall(a, b, on)
	c.net.Stall(b, a, on)
}

// isolate cuts a node off from all others.
func (c *nodes) isolate(i int, on bool) {
	for j := range c.all {
		if j != i {
			c.cut(i, j, on)
		}
	}
}

// truncate commits a TRUNCATE of table t, and has node i wait for it. Those who are dead do not hear of it.
func (c *nodes) truncate(i int) error {
	c.state = c.apply(c.state, meta.Truncate{Table: c.table("ks").FirstID()})
	for _, n := range c.all {
		if !c.all[i].Alive(n.id) {
			continue
		}
		if err := n.store.SetSchema(c.state.Schema, uint64(c.state.Epoch)); err != nil {
			return err
		}
		n.states.publish(c.state)
	}
	return c.all[i].coord.AwaitTruncation(c.Context(), c.state)
}

// key is a partition key of which node i holds the first replica.
func (c *nodes) key(i int) int {
	for k := 0; ; k++ {
		p := ring.NewPlacement(mustStrategy(c, "1"), c.state.Topology)
		if p.Replicas(token.Murmur3Partitioner{}.Token(keyBytes(k)))[0].HostID == hostID(i) {
			return k
		}
	}
}

func mustStrategy(tb testing.TB, factor string) ring.Strategy {
	s, err := ring.NewStrategy(ring.SimpleName, map[string]string{ring.FactorOption: factor})
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

func keyBytes(k int) []byte { return []byte{byte(k >> 24), byte(k >> 16), byte(k >> 8), byte(k)} }

func keyOf(k int) row.Key {
	b := keyBytes(k)
	return row.Key{Prefix: token.Murmur3Partitioner{}.Prefix(b), Bytes: b}
}

func (c *nodes) table(keyspace string) *schema.Table {
	t := c.state.Schema.Find(keyspace, "t")
	if t == nil {
		c.Fatalf("no table %s.t", keyspace)
	}
	return t
}

// waiter is the owner of one request at a time.
type waiter struct{ done chan struct{} }

// WriteDone implements WriteOwner.
func (w *waiter) WriteDone(*Write) { w.done <- struct{}{} }

// newWrite makes a write of what the text says; see rowtest.Parse.
func (c *nodes) newWrite(cl helenus.Consistency, keyspace, text string) (*Write, *waiter) {
	c.Helper()
	var b row.Builder
	b.Reset()
	if err := rowtest.ParseInto(&b, c.table(keyspace), text); err != nil {
		c.Fatal(err)
	}
	owner := &waiter{done: make(chan struct{}, 1)}
	w := &Write{State: c.state, Consistency: cl, Type: helenus.WriteSimple, Done: owner}
	for i := range b.Len() {
		_, key := b.Partition(i)
		w.Targets = append(w.Targets,
			Target{Keyspace: keyspace, Key: row.Key{Prefix: token.Murmur3Partitioner{}.Prefix(key), Bytes: key}})
	}
	if len(w.Targets) > 1 {
		w.Type = helenus.WriteUnloggedBatch
	}
	w.Mutation = b.Finish(nil)
	return w, owner
}

// write writes by node i and waits for the end.
func (c *nodes) write(i int, cl helenus.Consistency, keyspace, text string) error {
	c.Helper()
	w, owner := c.newWrite(cl, keyspace, text)
	c.all[i].coord.Write(w)
	<-owner.done
	return w.Err
}

// put writes one row of a partition.
func (c *nodes) put(i int, cl helenus.Consistency, keyspace string, k int, timestamp int64, value string) error {
	c.Helper()
	return c.write(i, cl, keyspace, fmt.Sprintf("partition %d\nrow 1 live=%d v=%s@%[2]d", k, timestamp, value))
}

// applyAt writes to the store of one node alone.
func (c *nodes) applyAt(i int, keyspace, text string) {
	c.Helper()
	w, _ := c.newWrite(helenus.One, keyspace, text)
	done := make(chan error, 1)
	c.all[i].replica.Write(&replica.LocalWrite{Epoch: w.State.Epoch, Mutation: w.Mutation, Owner: written(done)})
	if err := <-done; err != nil {
		c.Fatal(err)
	}
}

type written chan error

// WriteDone implements replica.WriteOwner.
func (ch written) WriteDone(w *replica.LocalWrite) { ch <- w.Err }

// stored is what the store of node i alone has of a partition, as row.Print
// shows it; empty for nothing.
func (c *nodes) stored(i int, keyspace string, k int) string {
	c.Helper()
	t := c.table(keyspace)
	ps, err := c.all[i].store.Read(&row.Command{Table: t, Keys: []row.Key{keyOf(k)},
		Filter: row.Filter{Slices: row.AllRows()}}, store.Blocking)
	if store.IsDropped(err) { // the node has missed a TRUNCATE
		return ""
	}
	if err != nil {
		c.Fatal(err)
	}
	defer ps.Close()
	text, err := rowtest.PrintAll(nil, t, ps)
	if err != nil {
		c.Fatal(err)
	}
	return string(text)
}

// holders are the nodes that have something of a partition, such as "0 2".
func (c *nodes) holders(keyspace string, k int) string {
	c.Helper()
	var all []string
	for i := range c.all {
		if c.stored(i, keyspace, k) != "" {
			all = append(all, fmt.Sprint(i))
		}
	}
	return strings.Join(all, " ")
}
