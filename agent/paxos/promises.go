package paxos

import (
	"cmp"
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
//
// The promises to writers are also kept separately, with a floor of their own; see writerPromise. Overestimating one
// costs a serial read a round, so a promise that a round has followed is not added to that floor.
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

	writerFloor int64 // partition.writer for the partitions that are not in the maps
}

// partition is the state of one partition. Only the holder of its lock may use promised and floor.
type partition struct {
	shard    *shard
	promised Ballot
	floor    int64              // all ballots up to this time, in microseconds, count as promised too
	writer   int64              // the time of the latest ballot that may have been promised to a writer
	accepted int64              // the time of the latest round that was stored since this entry was created
	users    int                // requests that hold the lock or wait for it
	lock     *replica.LockQueue // nil without users, which keeps idle partitions small
}

func (p *promises) begin(floor int64) {
	p.seed = maphash.MakeSeed()
	for i := range p.shards {
		s := &p.shards[i]
		s.young = make(map[string]*partition)
		s.floor = floor
		s.writerFloor = floor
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
	s, name := p.shardOf(buf[:0], table, key)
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

// shardOf returns a partition's shard, and its name in the shard's maps, which it appends to buf.
func (p *promises) shardOf(buf []byte, table schema.TableID, key []byte) (_ *shard, name []byte) {
	name = append(buf, table[:]...)
	name = append(name, key...)
	return &p.shards[maphash.Bytes(p.seed, name)%shardCount], name
}

// writerPromise returns the time of the latest ballot that may have been promised to a writer, or 0 if this replica has
// since stored a round with that ballot or a later one. The writer's proposal may be on another replica or in the
// network. It does not wait for the partition's lock.
//
// The caller must read the partition's round afterwards. In the other order, a round that is stored in between would
// show in neither.
func (p *promises) writerPromise(table schema.TableID, key []byte) int64 {
	var buf [128]byte
	s, name := p.shardOf(buf[:0], table, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	at := cmp.Or(s.young[string(name)], s.old[string(name)])
	if at == nil {
		return max(s.writerFloor, s.mark)
	}
	if promised := max(at.writer, s.mark); promised > at.accepted {
		return promised
	}
	return 0
}

// noteWriter records that the promise for b was given to a writer.
func (p *partition) noteWriter(b Ballot) {
	p.shard.mu.Lock()
	defer p.shard.mu.Unlock()
	p.writer = max(p.writer, b.Micros())
}

// noteAccepted records that round b has been stored, and is visible to reads.
func (p *partition) noteAccepted(b Ballot) {
	p.shard.mu.Lock()
	defer p.shard.mu.Unlock()
	p.accepted = b.Micros()
}

// noteDeleted undoes noteAccepted for a partition whose record is about to be deleted. The round can then no longer
// stand for the promises up to its ballot.
func (p *promises) noteDeleted(table schema.TableID, key []byte) {
	var buf [128]byte
	s, name := p.shardOf(buf[:0], table, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := cmp.Or(s.young[string(name)], s.old[string(name)]); at != nil {
		at.accepted = 0
	}
}

func (s *shard) findLocked(name []byte) *partition {
	if at := s.young[string(name)]; at != nil {
		return at
	}
	at := s.old[string(name)]
	if at == nil {
		at = &partition{shard: s, floor: s.floor, writer: s.writerFloor}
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
		if at.writer > at.accepted {
			s.writerFloor = max(s.writerFloor, at.writer)
		}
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
	assert.That(p.users > 0, "paxos: a partition is left more often than it was entered")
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
