package hint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/fakenet"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

// TestScenarios runs the scenarios of hints: node 0 keeps them, the others get
// them. Each file is a cluster of its own.
//
//	cluster nodes=3 [grace=864000]           table t, and table u without gc_grace_seconds=grace
//	inherited                         the hints that node 0 has handed over, and how old they were
//	set enabled=false | window=1h | max=1000 | rate=1000 | paused=true | without=dc1
//	dead 1 | alive 1                  what node 0 believes
//	store for=1 [from=1 to=10]        rows from..to of table t; tables=(t,u) in one mutation
//	wait 10s
//	restart | crash                   node 0
//	received 1                        the rows in the order of their arrival
//	facts | counters
//	fill                              the disk of node 0
//	volume 20000 [taken=1000]         the size of that disk, and of another file on it
//	tear                              the first segment loses its last byte
//	refuse 1 [table=u]                node 1 begins or ceases to reject hints, or those of one table
//	drop u | truncate t | leave 1 | forget 1 | damage
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/stories", func(t *testing.T, path string) {
		synctest.Test(t, func(t *testing.T) {
			s := &story{t: t}
			defer s.end()
			datadriven.RunTest(t, path, s.step)
		})
	})
}

type story struct {
	skew atomic.Int64 // of all clocks, a time.Duration
	t    *testing.T
	net  *fakenet.Net

	spares atomic.Bool // changes that hints ask for are decided
	all    []*member
	adjust func(*Options) // if set, it changes the options of each node that starts

	mu       sync.Mutex // guards what follows
	state    *meta.State
	settings Settings
	dead     map[helenus.HostID]bool

	inherited []string
	hasEpochs bool // the command store gives its hints the current epoch
}

// LowerRepairs implements Batches.
func (s *story) LowerRepairs([]meta.Repair) []meta.LowerRepair { return nil }

// HandOver implements Batches. It fails while node 2 is dead.
func (s *story) HandOver(mutation []byte, began meta.WriteStart, done func(error)) {
	if !s.Alive(hostID(2)) {
		done(fmt.Errorf("nobody is there"))
		return
	}
	text := fmt.Sprintf("%s(%v)", s.describe(mutation), time.Since(time.UnixMilli(began.Millis)).Round(time.Second))
	s.mu.Lock()
	s.inherited = append(s.inherited, text)
	s.mu.Unlock()
	done(nil)
}

// startAt returns the start of a write that has no epoch.
func startAt(t time.Time) meta.WriteStart { return meta.WriteStart{Millis: t.UnixMilli()} }

// member is one node.
type member struct {
	s      *story
	target wire.Target
	fs     *vfstest.Mem
	hints  *Hints
	stop   context.CancelFunc
	done   sync.WaitGroup

	mu       sync.Mutex // guards what follows
	received []string
	refuses  bool
	refused  string // the table whose hints it rejects; empty: all
}

// HeadroomOn implements Space.
func (m *member) HeadroomOn(uint64) int64 { return 0 }

// ApplyHint implements Replica.
func (m *member) ApplyHint(w *replica.LocalWrite) {
	m.mu.Lock()
	w.Err = nil
	if m.refuses && strings.Contains(m.s.describe(w.Mutation), m.refused) {
		w.Err = fmt.Errorf("the disk is full")
	} else {
		m.received = append(m.received, m.s.describe(w.Mutation))
	}
	m.mu.Unlock()
	w.Owner.WriteDone(w)
}

// Alive implements meta.Liveness.
func (s *story) Alive(id helenus.HostID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.dead[id]
}

func (s *story) State() *meta.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

func (s *story) apply(changes ...meta.Change) {
	s.t.Helper()
	for _, change := range changes {
		next, err := meta.Apply(s.State(), change)
		if err != nil {
			s.t.Fatal(err)
		}
		s.mu.Lock()
		s.state = next
		s.mu.Unlock()
	}
}

func (s *story) commit(_ context.Context, c meta.Change) (*meta.State, error) {
	if !s.spares.Load() {
		return nil, fmt.Errorf("nobody decides")
	}
	s.apply(c)
	return s.State(), nil
}

func (s *story) now() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) }

func hostID(i int) helenus.HostID { return helenus.HostID{15: byte(i + 1)} }

func (s *story) cluster(n int, grace string) {
	s.net, s.dead = fakenet.New(time.Millisecond), map[helenus.HostID]bool{}
	s.settings = Settings{Enabled: true, Window: 3 * time.Hour}
	s.state = meta.New(nil)
	s.apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test",
		Partitioner: token.Murmur3Partitioner{}.Name()})
	for i := range n {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)}), 7000)
		s.apply(meta.Register{Node: meta.Node{HostID: hostID(i), Broadcast: at, Listen: at, Native: at,
			Datacenter: helenus.Datacenter(fmt.Sprint("dc", i%2)),
			Rack:       "r", Tokens: []token.Token{token.FromInt64(int64(i))}, Level: meta.CurrentLevel}})
	}
	s.apply(ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
		Map: map[string]string{"class": "SimpleStrategy", "replication_factor": "3"}}}})
	for i, name := range []string{"t", "u"} {
		c := ddl.CreateTable{Keyspace: "ks", Name: name, ID: schema.TableID{15: byte(i + 1)},
			PartitionKey: []string{"k"}, KeyClauses: 1,
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)},
				{Name: "v", Type: types.Native(types.Text)}}}
		if name == "t" && grace != "" {
			c.Properties = []ddl.Property{{Name: "gc_grace_seconds", Text: grace},
				{Name: schema.TombstoneGC, IsMap: true, Map: map[string]string{"mode": schema.GCTimeout}}}
		}
		s.apply(c)
	}
	for i := range n {
		m := &member{s: s, target: wire.Target{ID: hostID(i), Addr: s.state.Node(hostID(i)).Broadcast},
			fs: vfstest.NewMem()}
		m.start()
		s.all = append(s.all, m)
	}
}

func (s *story) end() {
	for _, m := range s.all {
		m.end()
	}
}

func (m *member) start() {
	s := m.s
	opts := Options{FS: m.fs, Dir: "/hints", Self: m.target.ID, States: s, Liveness: s, Replica: m, Space: m,
		Commit: s.commit, Now: s.now,
		Log: slog.New(slog.DiscardHandler), SegmentBytes: 2000, BatchBytes: 500, ReceiveBytes: 1000,
		Settings: func() Settings {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.settings
		}}
	if s.adjust != nil {
		s.adjust(&opts)
	}
	var err error
	if m.hints, err = Open(opts); err != nil {
		s.t.Fatal(err)
	}
	m.hints.Connect(s)
	w, err := wire.New(wire.Options{Self: m.target, Identity: func() wire.Identity {
		return wire.Identity{Cluster: wire.ClusterID{1}, Feature: 1}
	},
		Verbs: m.hints.Verbs(), Net: s.net.Host(m.target.Addr.Addr()), Rand: func([]byte) {},
		Log: slog.New(slog.DiscardHandler), Budget: budget.New("wire", 64<<20)})
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	m.stop = stop
	ln := s.net.Listen(m.target.Addr)
	m.done.Go(func() { _ = w.Run(ctx, ln) })
	m.done.Go(func() { _ = m.hints.Run(ctx, w) })
	synctest.Wait()
}

func (m *member) end() {
	m.stop()
	m.done.Wait()
}

// describe shows a mutation as table.key.
func (s *story) describe(mutation []byte) string {
	var out []string
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return err.Error()
		}
		if t := s.State().Schema.Table(id); t != nil {
			id = t.FirstID()
		}
		out = append(out, fmt.Sprintf("%s%d", map[byte]string{1: "t", 2: "u"}[id[15]], int(key[2])<<8|int(key[3])))
	}
	return strings.Join(out, "+")
}

func (s *story) mutation(key int, tables ...string) []byte {
	var b row.Builder
	b.Reset()
	for _, name := range tables {
		t := s.State().Schema.Find("ks", name)
		b.Begin(t, []byte{0, 0, byte(key >> 8), byte(key)})
		b.BeginRow()
		b.Liveness(row.Liveness{Timestamp: 5, LocalTime: row.NoDeletionTime})
		b.Cell(t.Column("v"), row.Cell{Timestamp: 5, LocalTime: row.NoDeletionTime,
			Value: bytes.Repeat([]byte("x"), 100)})
		b.EndRow()
	}
	return b.Finish(nil)
}

func number(d *datadriven.TestData, name string, otherwise int) int {
	a, ok := d.Arg(name)
	if !ok {
		return otherwise
	}
	n, err := strconv.Atoi(a.Vals[0])
	if err != nil {
		panic(err)
	}
	return n
}

func (s *story) step(t *testing.T, d *datadriven.TestData) string {
	node := 0
	if len(d.CmdArgs) > 0 {
		node, _ = strconv.Atoi(d.CmdArgs[0].Key)
	}
	switch d.Cmd {
	case "cluster":
		grace := ""
		d.MaybeScanArgs(t, "grace", &grace)
		s.cluster(number(d, "nodes", 2), grace)
		s.hasEpochs = d.HasArg("epochs")
	case "set":
		return s.set(d)
	case "dead", "alive":
		s.mu.Lock()
		s.dead[hostID(node)] = d.Cmd == "dead"
		s.mu.Unlock()
	case "store":
		return s.store(d)
	case "wait", "clocks":
		pause, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		if d.Cmd == "clocks" {
			s.skew.Store(int64(pause))
			return ""
		}
		time.Sleep(pause)
		synctest.Wait()
	case "restart":
		s.all[0].end()
		s.all[0].start()
	case "crash":
		image := s.all[0].fs.CrashNone()
		s.all[0].end()
		s.all[0].fs = image
		s.all[0].start()
	case "received":
		return taken(&s.all[node].mu, &s.all[node].received)
	case "facts":
		return s.facts()
	case "counters":
		stats := s.all[0].hints.Stats()
		return fmt.Sprintf("%d stored, %d refused\n", stats.Stored.Load(), stats.Refused.Load())
	case "fill":
		s.all[0].fs.SetCapacity(1)
	case "volume":
		s.all[0].fs.SetCapacity(int64(node))
		if err := vfs.WriteFile(s.all[0].fs, "/other", make([]byte, number(d, "taken", 0))); err != nil {
			t.Fatal(err)
		}
	case "tear":
		s.tear()
	case "inherited":
		return taken(&s.mu, &s.inherited)
	case "drop":
		s.apply(ddl.DropTable{Keyspace: "ks", Name: d.CmdArgs[0].Key})
	case "truncate":
		s.apply(meta.Truncate{Table: s.State().Schema.Find("ks", d.CmdArgs[0].Key).FirstID()})
	case "repair", "repaired", "spare", "discard":
		s.repair(d)
	case "leave":
		s.leave(node)
	case "refuse":
		s.all[node].mu.Lock()
		s.all[node].refuses = !s.all[node].refuses
		s.all[node].refused = ""
		d.MaybeScanArgs(t, "table", &s.all[node].refused)
		s.all[node].mu.Unlock()
	case "forget":
		s.all[0].hints.Forget(hostID(node))
	case "damage":
		return s.damage()
	default:
		d.Fatalf(t, "what is %s?", d.Cmd)
	}
	return ""
}

// taken empties a list, and is what stood in it.
func taken(mu *sync.Mutex, list *[]string) string {
	mu.Lock()
	defer mu.Unlock()
	text := strings.Join(*list, " ")
	*list = nil
	return cmp.Or(text, "nothing") + "\n"
}

// repair begins or ends a repair of a table. With "spare", the repair's time is lowered for stored hints.
func (s *story) repair(d *datadriven.TestData) {
	switch d.Cmd {
	case "discard":
		s.apply(meta.DiscardRepairTimes{Now: s.now().Unix()})
	case "spare":
		s.spares.Store(true)
	case "repaired":
		s.apply(meta.EndRepair{ID: meta.RepairID{1}, Success: d.CmdArgs[0].Key == "yes"})
	case "repair":
		s.apply(meta.BeginRepair{Repair: meta.Repair{ID: meta.RepairID{1}, Host: hostID(0),
			Tables: []schema.TableID{s.State().Schema.Find("ks", d.CmdArgs[0].Key).ID},
			Ranges: []token.Range{token.Whole()}, Before: s.now().Unix() - 10, AllReplicas: true}})
	}
}

func (s *story) set(d *datadriven.TestData) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range d.CmdArgs {
		n, _ := strconv.ParseInt(a.Vals[0], 10, 64)
		switch a.Key {
		case "enabled":
			s.settings.Enabled = a.Vals[0] == "true"
		case "paused":
			s.settings.Paused = a.Vals[0] == "true"
		case "window":
			s.settings.Window, _ = time.ParseDuration(a.Vals[0])
		case "max":
			s.settings.BytesPerHostMax = n
		case "rate":
			s.settings.BytesPerSec = n
		case "without":
			s.settings.DisabledDCs = []helenus.Datacenter{helenus.Datacenter(a.Vals[0])}
		default:
			return "what is " + a.Key + "?"
		}
	}
	return ""
}

func (s *story) store(d *datadriven.TestData) string {
	tables := []string{"t"}
	if a, ok := d.Arg("tables"); ok {
		tables = a.Vals
	}
	var age time.Duration
	if a, ok := d.Arg("age"); ok {
		age, _ = time.ParseDuration(a.Vals[0])
	}
	kept, from := 0, number(d, "from", 1)
	to := number(d, "to", from)
	for i := from; i <= to; i++ {
		began := startAt(s.now().Add(-age))
		if s.hasEpochs {
			began = s.State().WriteStartAt(began.Millis)
		}
		if s.all[0].hints.Store(hostID(number(d, "for", 1)), s.State(), s.mutation(i, tables...), began) {
			kept++
		}
	}
	return fmt.Sprintf("%d of %d kept\n", kept, to-from+1)
}

func (s *story) facts() string {
	var out strings.Builder
	for _, f := range s.all[0].hints.Hosts() {
		fmt.Fprintf(&out, "node %d: %d bytes in %d segments", int(f.Host[15])-1, f.Bytes, f.Segments)
		if !f.Oldest.IsZero() {
			fmt.Fprintf(&out, ", oldest %v ago", time.Since(f.Oldest).Round(time.Second))
			if d := f.Newest.Sub(f.Oldest).Round(time.Second); d != 0 {
				fmt.Fprintf(&out, ", newest %v later", d)
			}
		}
		if !f.DownSince.IsZero() {
			fmt.Fprintf(&out, ", down for %v", time.Since(f.DownSince).Round(time.Second))
		}
		for _, m := range f.Missed {
			fmt.Fprintf(&out, ", misses %s for %v", map[byte]string{0: "all", 1: "t", 2: "u"}[m.Table[15]],
				time.Since(m.Since).Round(time.Second))
		}
		for _, r := range f.Rejected {
			fmt.Fprintf(&out, ", rejects %s for %v", map[byte]string{1: "t", 2: "u"}[r.Table[15]],
				time.Since(r.Since).Round(time.Second))
		}
		out.WriteByte('\n')
	}
	names, err := s.all[0].fs.List("/hints")
	if err != nil {
		s.t.Fatal(err)
	}
	fmt.Fprintf(&out, "%d files\n", len(names))
	return out.String()
}

func (s *story) leave(node int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.state
	next.Nodes = nil
	for _, n := range s.state.Nodes {
		if n.HostID != hostID(node) {
			next.Nodes = append(next.Nodes, n)
		}
	}
	s.state = &next
}

// tear removes the last byte of the first segment.
func (s *story) tear() {
	fsys, name := s.all[0].fs, "/hints/"+segmentName(hostID(1), 1)
	b, err := vfs.ReadFile(fsys, name, 1<<20)
	if err == nil {
		err = vfs.WriteFile(fsys, name, b[:len(b)-1])
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// damage flips a bit in the middle of the first segment.
func (s *story) damage() string {
	names, err := s.all[0].fs.List("/hints")
	if err != nil {
		s.t.Fatal(err)
	}
	f, err := s.all[0].fs.OpenReadWrite("/hints/" + names[0])
	if err != nil {
		s.t.Fatal(err)
	}
	defer f.Close()
	size, _ := f.Size()
	b := make([]byte, 1)
	_, _ = f.ReadAt(b, size/2)
	b[0] ^= 4
	if _, err := f.WriteAt(b, size/2); err != nil {
		s.t.Fatal(err)
	}
	return names[0] + "\n"
}

// TestHintAfterShutdown: what comes when nothing is written any more is not taken,
// and noted for the next start.
func TestHintAfterShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		s.cluster(2, "")
		s.dead[hostID(1)] = true
		for _, m := range s.all {
			m.end()
		}
		h := s.all[0].hints
		if h.Store(hostID(1), s.State(), s.mutation(1, "t"), startAt(s.now())) {
			t.Error("it is taken")
		}
		h.StoreSynced(hostID(1), s.State(), s.mutation(2, "t"), startAt(s.now()), func(kept bool) {
			if kept {
				t.Error("it is kept")
			}
		})
		h.Close()
		s.all[0].fs = s.all[0].fs.CrashNone()
		s.all[0].start()
		defer s.all[0].end()
		facts := s.all[0].hints.Hosts()
		if len(facts) != 1 || len(facts[0].Missed) != 1 ||
			facts[0].Missed[0].Table != s.State().Schema.Find("ks", "t").ID {
			t.Errorf("hint hosts after a restart = %+v, want one with missed writes for ks.t only", facts)
		}
	})
}

// TestCrash loses the power now and then: no hint that was synced is lost, and
// the order stays.
func TestCrash(t *testing.T) {
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			s := &story{t: t}
			s.cluster(2, "")
			rng := rand.New(rand.NewPCG(seed, 3))
			s.dead[hostID(1)] = true
			next := 1
			var durable []int
			for range 3 {
				first := next
				for range 1 + rng.IntN(30) {
					s.all[0].hints.Store(hostID(1), s.State(), s.mutation(next, "t"), startAt(s.now()))
					next++
				}
				if rng.IntN(2) == 0 {
					time.Sleep(2 * time.Second)
					synctest.Wait()
					for k := first; k < next; k++ {
						durable = append(durable, k)
					}
				}
				image := s.all[0].fs.Crash(rng)
				s.all[0].end()
				s.all[0].fs = image
				s.all[0].start()
			}
			s.mu.Lock()
			s.dead[hostID(1)] = false
			s.mu.Unlock()
			time.Sleep(time.Minute)
			synctest.Wait()
			s.all[0].end()
			s.all[1].end()
			last, seen := 0, map[int]bool{}
			for _, text := range s.all[1].received {
				k, _ := strconv.Atoi(text[1:])
				if k < last {
					t.Errorf("seed %d: %d after %d", seed, k, last)
				}
				last, seen[k] = k, true
			}
			for _, k := range durable {
				if !seen[k] {
					t.Errorf("seed %d: hint %d of %d synced ones is lost", seed, k, len(durable))
				}
			}
		})
	}
}

// TestStoreSynced checks that the callback runs as soon as a hint is durable, without waiting for the next interval,
// and that it also reports a hint that is refused or cannot be written.
func TestStoreSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		s.cluster(2, "")
		defer func() {
			for _, m := range s.all {
				m.end()
			}
		}()
		var told []bool
		began := time.Now()
		store := func(to int) {
			s.all[0].hints.StoreSynced(hostID(to), s.State(), s.mutation(1, "t"), startAt(s.now()),
				func(kept bool) { told = append(told, kept) })
			synctest.Wait()
		}
		s.dead[hostID(1)] = true
		store(1)
		if names, _ := s.all[0].fs.CrashNone().List("/hints"); len(names) == 0 || time.Since(began) > 0 {
			t.Errorf("files %v after %v", names, time.Since(began))
		}
		store(7)
		s.all[0].fs.SetCapacity(1)
		store(1)
		if want := []bool{true, false, false}; !slices.Equal(told, want) {
			t.Errorf("told %v, want %v", told, want)
		}
		if f := s.all[0].hints.Hosts(); len(f[0].Missed) != 1 {
			t.Errorf("what the full disk did not take is not noted: %+v", f)
		}
	})
}

// withAbsentNode runs f on a cluster of two nodes, of which node 0, m, keeps hints for node 1; id is that of table t.
func withAbsentNode(t *testing.T, f func(t *testing.T, s *story, m *member, id schema.TableID)) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		s.cluster(2, "")
		defer s.all[0].end()
		defer s.all[1].end()
		s.dead[hostID(1)] = true
		f(t, s, s.all[0], s.State().Schema.Find("ks", "t").ID)
	})
}

// forgetfulReplica rejects a hint, after its holder has deleted it as `ctl truncatehints` does.
type forgetfulReplica struct{ holder *Hints }

func (r forgetfulReplica) ApplyHint(w *replica.LocalWrite) {
	r.holder.Forget()
	w.Err = errors.New("the disk is full")
	w.Owner.WriteDone(w)
}

// A table that counts as rejected holds back its repair times, and gets no hints after the hint window.
func TestDeletedHintIsNotKept(t *testing.T) {
	withAbsentNode(t, func(t *testing.T, s *story, m *member, id schema.TableID) {
		s.all[1].hints.opts.Replica = forgetfulReplica{m.hints}
		s.mu.Lock()
		s.dead[hostID(1)] = false
		s.mu.Unlock()
		m.hints.Store(hostID(1), s.State(), s.mutation(1, "t"), startAt(s.now()))
		time.Sleep(4 * time.Hour)
		if held := m.hints.earliestHints(s.State(), []schema.TableID{id}); len(held) > 0 {
			t.Errorf("an empty queue holds back repairs: %v", held)
		}
		if !m.hints.Store(hostID(1), s.State(), s.mutation(2, "t"), startAt(s.now())) {
			t.Error("the table gets no more hints")
		}
	})
}

// TestRepairClearsLossDespiteDroppedWrites: a loss makes repairs due at once, so later overload must not renew it.
func TestRepairClearsLossDespiteDroppedWrites(t *testing.T) {
	withAbsentNode(t, func(t *testing.T, s *story, m *member, id schema.TableID) {
		m.hints.NoteLoss()
		repaired := s.now().Add(time.Second)
		time.Sleep(time.Minute)
		s.set(&datadriven.TestData{CmdArgs: []datadriven.CmdArg{{Key: "enabled", Vals: []string{"false"}}}})
		m.hints.Store(hostID(0), s.State(), s.mutation(1, "t"), startAt(s.now()))
		m.hints.Repaired(hostID(0), schema.TableID{}, repaired)
		m.hints.Repaired(hostID(0), id, repaired)
		if missed := m.hints.Hosts()[0].Missed; len(missed) != 1 || missed[0].Table != id {
			t.Errorf("the tables that need repair are %v, want only %v", missed, id)
		}
	})
}

// failOnce makes the disk fail the next operation of a kind on a segment.
func (m *member) failOnce(kind vfstest.OpKind, err error) {
	var failed atomic.Bool
	synctest.Wait()
	m.hints.notesMu.Lock()
	defer m.hints.notesMu.Unlock()
	m.hints.opts.FS = vfstest.NewFaulty(m.fs, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == kind && strings.HasSuffix(op.Name, segmentSuffix) && !failed.Swap(true) {
			return vfstest.Fault{Err: err}
		}
		return vfstest.Fault{}
	})
}

// TestEmptyQueueHasNoAge: the age of a queue holds back all repair times, and closes the hint window.
func TestEmptyQueueHasNoAge(t *testing.T) {
	withAbsentNode(t, func(t *testing.T, s *story, m *member, _ schema.TableID) {
		check := func(after string) {
			time.Sleep(time.Minute)
			if f := m.hints.Hosts()[0]; !f.Oldest.IsZero() || f.Segments > 0 {
				t.Errorf("after %s: %+v", after, f)
			}
		}
		m.failOnce(vfstest.OpCreate, syscall.ENOSPC)
		m.hints.StoreSynced(hostID(1), s.State(), s.mutation(1, "t"), startAt(s.now()), func(bool) {})
		check("a failed write")
		m.end()
		for _, number := range []uint64{5, 6} {
			name := "/hints/" + segmentName(hostID(1), number)
			if err := vfs.WriteFile(m.fs, name, appendHeader(nil, hostID(1))); err != nil {
				t.Fatal(err)
			}
		}
		m.start()
		check("a start with empty segments")
	})
}

func TestSegmentSurvivesFailedOpen(t *testing.T) {
	for _, err := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EACCES} {
		withAbsentNode(t, func(t *testing.T, s *story, m *member, _ schema.TableID) {
			m.failOnce(vfstest.OpOpenRead, err)
			m.hints.StoreSynced(hostID(1), s.State(), s.mutation(1, "t"), startAt(s.now()), func(bool) {})
			s.mu.Lock()
			s.dead[hostID(1)] = false
			s.mu.Unlock()
			time.Sleep(time.Minute)
			if got := s.all[1].hints.Stats().Received.Load(); got != 1 {
				t.Errorf("%v: %d hints were delivered, want 1", err, got)
			}
		})
	}
}

// The age of a queue holds back repair times, so the node must not start without having read it.
func TestStartNeedsReadableSegments(t *testing.T) {
	withAbsentNode(t, func(t *testing.T, s *story, m *member, _ schema.TableID) {
		m.hints.StoreSynced(hostID(1), s.State(), s.mutation(1, "t"), startAt(s.now()), func(bool) {})
		m.end()
		m.failOnce(vfstest.OpOpenRead, syscall.EACCES)
		if _, err := Open(m.hints.opts); !errors.Is(err, syscall.EACCES) {
			t.Errorf("got %v", err)
		}
	})
}
