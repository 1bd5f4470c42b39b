package auth

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/internal/checked"
	"helenus/internal/lock"
	"helenus/internal/pause"
)

// gate throttles password checks.
//
// A caller first passes through the lanes of its address. A lane admits one caller at a time, and only while it has not
// used up its allowance of failures. The caller then takes one of the slots, which limit the CPU time spent on hashing.
// A host that sends many passwords therefore queues behind itself and does not delay other hosts.
//
// The wait comes before the password is looked at, and a failure delays the next attempt instead of its own response.
// So a guesser learns nothing sooner by hanging up or by opening more connections. A success costs nothing, which lets
// a connection pool reconnect at once. It also refunds nothing, so a guesser cannot restore its allowance by logging in
// to a role of its own.
//
// A lane exists only while it has callers or recent failures. Callers are limited by the number of connections. Each
// failure is forgotten after a few seconds, and either occupied a slot or came from an address in the passwordCache,
// whose size is limited.
type gate struct {
	slots *semaphore.Weighted

	mu    checked.Mutex
	lanes map[laneKey]*lane // guarded by mu
	swept time.Time         // guarded by mu; when unused lanes were last removed
}

// laneKey says which callers share a lane.
type laneKey struct {
	from netip.Prefix
	// role is set if this lane is for a role that has already logged in from this address. Such a role has its own
	// lane, so that it is not delayed when someone at the same address, for example behind a NAT, guesses the passwords
	// of other roles.
	role string
	// hashing is set for the lane in which authenticated clients hash new passwords. It never has failures.
	hashing bool
}

type lane struct {
	key   laneKey
	turn  lock.Mutex
	users int       // guarded by gate.mu; callers that hold or wait for turn
	clear time.Time // guarded by gate.mu; when all failures so far are forgotten
}

// allowance permits burst failures at once, and then one per interval.
type allowance struct {
	burst    int
	interval time.Duration
}

// allowance returns how many failed logins a lane allows before it delays callers. The lane of a whole network allows
// several times as many as the lane of one address, so that one guesser cannot lock out its neighbors.
func (k laneKey) allowance() allowance {
	if k.from.IsValid() && !k.from.IsSingleIP() {
		return allowance{burst: 100, interval: 250 * time.Millisecond}
	}
	return allowance{burst: 10, interval: 2 * time.Second}
}

// waitMax is how long a caller waits before it gets an Overloaded error.
const waitMax = 10 * time.Second

// An IPv6 host can usually choose any address in its subnet, and often any subnet of its site.
const (
	subnetBits = 64
	siteBits   = 48
)

func newGate(slots int) gate {
	return gate{slots: semaphore.NewWeighted(int64(slots)), lanes: make(map[laneKey]*lane)}
}

// network returns the prefix of an address with at most the given length. A local user can connect from any loopback
// address, so they all count as one.
func network(a netip.Addr, bits int) netip.Prefix {
	if a.IsLoopback() {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 32)
	}
	return netip.PrefixFrom(a, min(bits, a.BitLen())).Masked()
}

// loginLanes returns the lanes for a login from an address, narrowest first. All callers take lanes in that order.
func loginLanes(from netip.Addr) []laneKey {
	keys := []laneKey{{from: network(from, from.BitLen())}}
	if from.Is6() && !from.IsLoopback() {
		keys = append(keys, laneKey{from: network(from, subnetBits)}, laneKey{from: network(from, siteBits)})
	}
	return keys
}

// pass is what one caller holds of a gate.
type pass struct {
	gate  *gate
	lanes []*lane
	slot  bool
}

// enter waits until the caller is admitted by each of the lanes. Unless it fails, the caller must call leave.
func (g *gate) enter(ctx context.Context, keys ...laneKey) (*pass, error) {
	p := &pass{gate: g}
	for _, key := range keys {
		l := g.join(key)
		if l.turn.LockContext(ctx) != nil {
			g.part(l)
			p.leave()
			return nil, errBusy()
		}
		p.lanes = append(p.lanes, l)
		if d := g.delay(l); d > 0 && !pause.For(ctx, d) {
			p.leave()
			return nil, errBusy()
		}
	}
	return p, nil
}

// takeSlot waits for permission to compute a hash.
func (p *pass) takeSlot(ctx context.Context) error {
	p.slot = p.gate.slots.Acquire(ctx, 1) == nil
	if !p.slot {
		return errBusy()
	}
	return nil
}

// fail counts a wrong password against the caller's lanes.
func (p *pass) fail() {
	p.gate.mu.Lock()
	defer p.gate.mu.Unlock()
	now := time.Now()
	for _, l := range p.lanes {
		if l.clear.Before(now) {
			l.clear = now
		}
		l.clear = l.clear.Add(l.key.allowance().interval)
	}
}

func (p *pass) leave() {
	if p.slot {
		p.gate.slots.Release(1)
	}
	for _, l := range slices.Backward(p.lanes) {
		l.turn.Unlock()
		p.gate.part(l)
	}
}

func errBusy() error {
	return helenus.Errorf(helenus.CodeOverloaded,
		"Too many failed logins from this address, or too many pending password checks; retry later")
}

// delay returns how long it takes until a lane's allowance permits another failure.
func (g *gate) delay(l *lane) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l.clear.IsZero() {
		return 0
	}
	a := l.key.allowance()
	return time.Until(l.clear) - time.Duration(a.burst-1)*a.interval
}

func (g *gate) join(key laneKey) *lane {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.lanes[key]
	if l == nil {
		l = &lane{key: key}
		g.lanes[key] = l
	}
	l.users++
	return l
}

// sweepInterval is the least time between two searches for lanes whose failures have been forgotten.
const sweepInterval = time.Second

func (g *gate) part(l *lane) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	unused := func(_ laneKey, l *lane) bool { return l.users == 0 && !l.clear.After(now) }
	l.users--
	if unused(l.key, l) {
		delete(g.lanes, l.key)
	}
	if now.Sub(g.swept) >= sweepInterval {
		g.swept = now
		maps.DeleteFunc(g.lanes, unused)
	}
}
