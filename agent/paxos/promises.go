package paxos

import (
	"hash/maphash"
	"time"

	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

const (
	shardCount = 64
	// partitionsMax is how many partitions fit in one generation of a shard. A shard keeps up to two generations, and
	// evicts the older one as a whole.
	partitionsMax = 4096
)

// promises holds the promised ballot and a FIFO lock for each partition, in memory only.
//
// Memory is bounded by evicting the partitions that have not been used recently. Forgetting a promise would be unsafe,
// so each shard has a floor that is at least as high as every promise it has evicted. A partition that is not in the
// maps counts as promised up to that floor. At worst, this makes a proposer retry with a later ballot.
type promises struct {
	seed   maphash.Seed
	shards [shardCount]shard
	panics *assert.Panics
}

type shard struct {
	mu    checked.Mutex         // guards the fields below, and the fields of partitions
	young map[string]*partition // the current generation, by table and key
	old   map[string]*partition // the previous generation: not used since young was started
	floor int64                 // ballots up to this time (µs) count as promised for partitions not in the maps
	mark  int64                 // like floor, but also covers the partitions in the maps; set by promiseAll
}

// partition is the state of one partition. Only the holder of its lock may use promised and floor.
type partition struct {
	shard    *shard
	promised Ballot
	floor    int64              // all ballots up to this time, in microseconds, count as promised too
	users    int                // requests that hold the lock or wait for it
	lock     *replica.LockQueue // nil without users, which keeps idle partitions small
}

func (p *promises) begin(floor int64) {
	p.seed = maphash.MakeSeed()
	for i := range p.shards {
		p.shards[i].young, p.shards[i].floor = make(map[string]*partition), floor
	}
}

// promiseAll promises all ballots up to a time, for every partition.
func (p *promises) promiseAll(micros int64) {
	for i := range p.shards {
		s := &p.shards[i]
		s.mu.Lock()
		s.mark = max(s.mark, micros)
		s.mu.Unlock()
	}
}

// enter calls f with the partition locked: immediately if it is free, and otherwise later on a new goroutine. f must
// arrange for leave to be called. If the deadline passes during the wait, enter calls expired instead.
func (p *promises) enter(table schema.TableID, key []byte, deadline time.Time, f func(*partition), expired func()) {
	var buf [128]byte
	name := append(append(buf[:0], table[:]...), key...)
	s := &p.shards[maphash.Bytes(p.seed, name)%shardCount]
	s.mu.Lock()
	at := s.findLocked(name)
	if at.users == 0 {
		at.lock = new(replica.LockQueue)
	}
	at.users++
	s.mu.Unlock()
	at.lock.Enter(deadline, p.panics, func(locked bool) {
		if !locked {
			at.removeUser()
			expired()
			return
		}
		// promiseAll does not visit the partitions, so each takes over the mark whenever it is locked. Otherwise it
		// would accept ballots below the promises that this node has adopted.
		s.mu.Lock()
		at.floor = max(at.floor, s.mark)
		s.mu.Unlock()
		f(at)
	})
}

func (s *shard) findLocked(name []byte) *partition {
	if at := s.young[string(name)]; at != nil {
		return at
	}
	at := s.old[string(name)]
	if at == nil {
		at = &partition{shard: s, floor: s.floor}
	}
	if len(s.young) >= partitionsMax {
		s.forgetLocked()
	}
	delete(s.old, string(name))
	s.young[string(name)] = at
	return at
}

// forgetLocked evicts the old generation, raising the floor to cover its promises.
func (s *shard) forgetLocked() {
	for name, at := range s.old {
		// A locked partition is never evicted. The next request would create a second entry with its own lock, and
		// would run concurrently with the holder, without seeing its promise.
		if at.users > 0 {
			s.young[name] = at
			continue
		}
		s.floor = max(s.floor, at.promised.Micros(), at.floor)
	}
	s.young, s.old = make(map[string]*partition), s.young
}

// leave unlocks the partition, or passes the lock to the next waiter.
func (p *promises) leave(at *partition) {
	at.lock.Leave(p.panics)
	at.removeUser()
}

func (p *partition) removeUser() {
	p.shard.mu.Lock()
	defer p.shard.mu.Unlock()
	p.users--
	if p.users == 0 {
		p.lock = nil
	}
}

// promise records a promise for ballot b. If an equal or later ballot has been promised, it returns that ballot and
// false.
func (p *partition) promise(b Ballot) (earlier Ballot, ok bool) {
	if latest := max(p.promised.Micros(), p.floor); b.Micros() <= latest {
		return p.latest(), false
	}
	p.promised = b
	return Ballot{}, true
}

// accepts reports whether a round may be accepted: the one that was promised last, or a later one.
func (p *partition) accepts(b Ballot) (later Ballot, ok bool) {
	if b != p.promised && b.Micros() <= max(p.promised.Micros(), p.floor) {
		return p.latest(), false
	}
	p.promised = b
	return Ballot{}, true
}

// latest returns a ballot at the time of the latest promise.
func (p *partition) latest() Ballot {
	if p.floor > p.promised.Micros() {
		return types.TimeUUIDFromMicros(p.floor, [8]byte{})
	}
	return p.promised
}
