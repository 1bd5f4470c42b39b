package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/budget"
	"helenus/internal/test/testenv"
)

// number is a message.
type number struct{ n uint64 }

func (m *number) AppendTo(dst []byte) []byte { return binary.BigEndian.AppendUint64(dst, m.n) }
func (m *number) Decode(b []byte) error {
	if len(b) != 8 {
		return errors.New("no number")
	}
	m.n = binary.BigEndian.Uint64(b)
	return nil
}

// verbTimeout is not a multiple of a chatter's period, because two timers of one node that fire at the same instant run
// in a nondeterministic order.
const verbTimeout = 1137 * time.Millisecond

// chatter is a host that calls three random peers per second over package wire, like gossip.
type chatter struct {
	sim  *Sim
	host *Host
	self wire.Target
	wire *wire.Wire
	rand *lockedRand
	r    *rand.Rand

	mu     sync.Mutex
	asked  int // guarded by mu
	failed int // guarded by mu
}

func newChatter(t *testing.T, s *Sim, i int) *chatter {
	addr := NodeAddress(i)
	host, err := s.net.add(fmt.Sprintf("n%02d", i), addr)
	if err != nil {
		t.Fatal(err)
	}
	c := &chatter{sim: s, host: host,
		self: wire.Target{ID: helenus.HostID{15: byte(i + 1)}, Addr: netip.AddrPortFrom(host.addr, 7000)},
		rand: &lockedRand{r: SeededRand(s.seed, "rand "+host.name)}, r: SeededRand(s.seed, "chatter "+host.name)}
	make := func() wire.Message { return new(number) }
	verb := func(id wire.VerbID, name string, lane wire.Lane) wire.Verb {
		return wire.Verb{ID: id, Name: name, Lane: lane, Timeout: verbTimeout, NewRequest: make, NewResponse: make,
			Handle: func(r *wire.Request) { r.Reply(r.Message) }}
	}
	if c.wire, err = wire.New(wire.Options{Self: c.self, Identity: func() wire.Identity {
		return wire.Identity{Cluster: wire.ClusterID{1}}
	},
		Verbs: []wire.Verb{verb(1, "URGENT", wire.Urgent), verb(2, "SMALL", wire.Small)}, Net: host.begin(),
		Rand: c.rand.fill,
		Log:  slog.New(slog.DiscardHandler), Budget: budget.New("node", 1<<20)}); err != nil {
		t.Fatal(err)
	}
	return c
}

// CallDone implements wire.CallOwner.
func (c *chatter) CallDone(call *wire.Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked++
	if call.Err != nil {
		c.failed++
	}
}

// run sends calls until ctx is canceled.
func (c *chatter) run(ctx context.Context, t *testing.T, all []*chatter) {
	l, err := (&nic{c.host, c.host.life}).Listen(ctx, c.self.Addr.String())
	if err != nil {
		t.Error(err)
		return
	}
	ended := make(chan error, 1)
	go func() { ended <- c.wire.Run(ctx, l) }()
	timer := time.NewTimer(time.Duration(c.r.Int64N(int64(time.Second))))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			if err := <-ended; err != nil {
				t.Error(err)
			}
			return
		case <-timer.C:
		}
		timer.Reset(time.Second)
		for i := range 3 {
			to := all[c.r.IntN(len(all))]
			if to != c {
				c.wire.Call(to.self, &wire.Call{Verb: wire.VerbID(1 + i%2), Request: &number{c.r.Uint64()}, Owner: c})
			}
		}
	}
}

// chat runs chatters under network faults.
func chat(t *testing.T, seed uint64, count int, d time.Duration) (digest, trace string) {
	cryptotest.SetGlobalRandom(t, seed)
	synctest.Test(t, func(t *testing.T) {
		s := New(t, seed)
		var all []*chatter
		for i := range count {
			all = append(all, newChatter(t, s, i))
		}
		ctx, cancel := context.WithCancel(t.Context())
		var run sync.WaitGroup
		for _, c := range all {
			run.Go(func() { c.run(ctx, t, all) })
		}
		var nodes []*Node
		for _, c := range all {
			nodes = append(nodes, &Node{sim: s, name: c.host.name, host: c.host})
		}
		s.Inject(nodes, PlanFaults(s.Rand(), count, d/10, d*9/10, CutOneWay, CutBoth, Isolate, Split, Slow, Lossy,
			Narrow, Break))
		s.RunFor(d)
		cancel()
		run.Wait()
		if err := s.Leaks(); err != nil {
			s.Errorf("%v", err)
		}
		asked, failed := 0, 0
		for _, c := range all {
			asked += c.asked
			failed += c.failed
		}
		if asked < count*int(d/time.Second) || failed > asked/2 {
			t.Errorf("%d calls, %d failed", asked, failed)
		}
		digest, trace = s.Digest(), s.Trace()
		t.Logf("%d calls, %d failed; %d events", asked, failed, s.Events)
	})
	return digest, trace
}

// TestWireIsDeterministic checks that internode messaging produces the same trace for the same seed under network
// faults.
func TestWireIsDeterministic(t *testing.T) {
	NeedDeterminism(t)
	for _, seed := range testenv.SeedList(3) {
		digest, trace := chat(t, seed, 5, time.Minute)
		if again, other := chat(t, seed, 5, time.Minute); digest != again {
			t.Fatalf("seed %d: %s", seed, TraceDifference(trace, other))
		}
	}
}

// TestFiftyWires measures how long it takes to simulate ten minutes of messaging between fifty hosts.
func TestFiftyWires(t *testing.T) {
	testenv.NeedSoak(t)
	began := time.Now()
	chat(t, 1, 50, 10*time.Minute)
	t.Logf("in %v", time.Since(began).Round(time.Millisecond))
}
