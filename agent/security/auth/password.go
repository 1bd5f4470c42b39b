package auth

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"maps"
	"net/netip"
	"time"

	"golang.org/x/crypto/bcrypt"

	"helenus"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

const (
	// hashCost is Cassandra's bcrypt cost: 2^10 rounds, about 60 ms of CPU time.
	hashCost = 10
	// hashCostMax limits the cost of a user-supplied hash to about one second per login.
	hashCostMax = 14
	// passwordBytesMax is bcrypt's input limit. As in Cassandra, the rest of a longer password is ignored.
	passwordBytesMax = 72
	// dummyHash is checked when a role does not exist or has no password, so that the response time does not reveal
	// which roles exist. A match against it never counts.
	dummyHash = "$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy"
)

// Hash returns the bcrypt hash of a new password.
func (g *Guard) Hash(client netip.Addr, password string) (hash string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	pass, err := g.gate.enter(ctx, laneKey{from: network(client, subnetBits), hashing: true})
	if err != nil {
		return "", err
	}
	defer pass.leave()
	if err := pass.takeSlot(ctx); err != nil {
		return "", err
	}
	var b []byte
	g.opts.Work(func() { b, err = bcrypt.GenerateFromPassword(cut(password), hashCost) })
	return string(b), err
}

// CheckHash validates a user-supplied hash (HASHED PASSWORD).
func CheckHash(hash string) error {
	cost, err := bcrypt.Cost([]byte(hash))
	switch {
	case err != nil, len(hash) != len(dummyHash):
		return helenus.Invalid("Invalid hashed password value. Please use jBcrypt.")
	case cost > hashCostMax:
		return helenus.Invalid("Invalid hashed password value: 2^%d rounds take too long at each login; at most 2^%d",
			cost, hashCostMax)
	}
	return nil
}

func cut(password string) []byte { return []byte(password)[:min(len(password), passwordBytesMax)] }

// matches reports whether password matches hash. A password that is in the cache of verified passwords is not hashed
// again, but the caller is still throttled like any other. If correct passwords skipped the throttling, a guesser would
// know that any delay means "wrong", and could hang up instead of waiting.
func (g *Guard) matches(ctx context.Context, client netip.Addr, name, hash, password string) (ok bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	lanes := loginLanes(client)
	if g.verified.knows(name, hash, client) {
		lanes = []laneKey{{from: lanes[0].from, role: name}}
	}
	pass, err := g.gate.enter(ctx, lanes...)
	if err != nil {
		return false, err
	}
	defer pass.leave()

	// If the role has logged in from this address before, consult the cache without waiting for a hashing slot, so that
	// guessers elsewhere cannot delay the login. Look the address up again here, because another connection of the same
	// pool may have logged in during the wait above. Unknown addresses must get a slot even to consult the cache. The
	// slots thus also limit the rate of a guesser who has many addresses.
	proof := g.verified.proof(name, hash, password)
	known := g.verified.knows(name, hash, client)
	if known {
		if g.verified.has(name, proof) {
			return true, nil
		}
		pass.fail() // now, because the guess has been tested even if the wait for a slot fails
	}
	if err := pass.takeSlot(ctx); err != nil {
		return false, err
	}
	ok = g.verified.has(name, proof) || (g.verify(cmp.Or(hash, dummyHash), password) && hash != "")
	if ok {
		g.verified.add(name, hash, proof, client)
	} else if !known {
		pass.fail()
	}
	return ok, nil
}

// verify runs bcrypt and reports whether password matches hash.
func (g *Guard) verify(hash, password string) (ok bool) {
	g.opts.Work(func() { ok = bcrypt.CompareHashAndPassword([]byte(hash), cut(password)) == nil })
	return ok
}

// Limits of the passwordCache.
const (
	knownRolesMax = 1 << 14
	knownHostsMax = 1 << 16 // of all roles together
	// roleHostsMax keeps one role from taking the space of the others.
	roleHostsMax = 1 << 12
)

// proof is an HMAC of a role's name, hash and password under a per-process key. It is cached instead of the password.
// It is useless outside the process, and stops matching when the role's password changes.
type proof [sha256.Size]byte

// passwordCache remembers the last verified password of each role, and the addresses that have presented it.
type passwordCache struct {
	key [sha256.Size]byte

	mu    checked.Mutex
	roles map[string]knownRole // guarded by mu
	hosts int                  // guarded by mu; the number of hosts in all roles
}

type knownRole struct {
	hash  string
	proof proof
	hosts map[netip.Addr]bool
}

func (c *passwordCache) init(rand func([]byte)) {
	rand(c.key[:])
	c.roles = make(map[string]knownRole)
}

func (c *passwordCache) proof(name, hash, password string) (p proof) {
	h := hmac.New(sha256.New, c.key[:])
	for _, part := range [][]byte{[]byte(name), []byte(hash), cut(password)} {
		h.Write(part)
		h.Write([]byte{0}) // unambiguous: name and hash contain no zero byte
	}
	h.Sum(p[:0])
	return p
}

func (c *passwordCache) has(name string, p proof) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.roles[name]
	return ok && hmac.Equal(r.proof[:], p[:])
}

// knows reports whether the role has logged in from the address with the password that has this hash.
func (c *passwordCache) knows(name, hash string, from netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.roles[name]
	return r.hash == hash && r.hosts[from]
}

func (c *passwordCache) add(name, hash string, p proof, from netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.roles[name]
	if !ok && len(c.roles) >= knownRolesMax {
		clear(c.roles)
		c.hosts = 0
	}
	c.hosts -= len(r.hosts)
	if r.hash != hash {
		r = knownRole{hash: hash, hosts: make(map[netip.Addr]bool)}
	}
	// When there is no space, an arbitrary address of the same role makes way.
	limit := min(roleHostsMax, max(1, knownHostsMax-c.hosts))
	for host := range r.hosts {
		if len(r.hosts) < limit {
			break
		}
		delete(r.hosts, host)
	}
	r.proof, r.hosts[from] = p, true
	c.roles[name] = r
	c.hosts += len(r.hosts)
}

// passwordChanges remembers when passwords were last changed through this node.
type passwordChanges struct {
	mu     checked.Mutex
	recent map[passwordChange]time.Time // guarded by mu
}

type passwordChange struct {
	role       string
	generation meta.Epoch
	// own is set if the role is changing its own password. Such changes are rate-limited separately. Otherwise someone
	// who has stolen the password could keep an administrator from replacing it.
	own bool
}

// AllowPasswordChange rate-limits changes of a role's password. The argument by names the role that makes the change.
// It returns an Overloaded error if the previous change was too recent. Every role may change its own password, and
// each change costs a hash and an entry in the metadata log.
func (g *Guard) AllowPasswordChange(role *meta.Role, by string) error {
	c := &g.changes
	interval := g.opts.PasswordInterval
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.recent, func(_ passwordChange, at time.Time) bool { return now.Sub(at) >= interval })
	key := passwordChange{role.Name, role.Generation, role.Name == by}
	if _, ok := c.recent[key]; ok {
		return helenus.Errorf(helenus.CodeOverloaded, "Password for role %s can only be changed every %dms.", role.Name,
			interval.Milliseconds())
	}
	c.recent[key] = now
	return nil
}
