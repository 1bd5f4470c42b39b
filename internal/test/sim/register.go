package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/internal/meta"
)

// Registers checks that what clients read is consistent with what they wrote. A register is a key that is written or
// deleted as a whole. Each write has a unique number, which serves both as its value and as its timestamp. The write
// with the greater number therefore wins, regardless of coordinators and clocks.
//
// Two consistency levels overlap if the replicas that satisfy one always include a replica that satisfies the other, as
// with QUORUM and QUORUM. Reads must keep two guarantees:
//   - An acknowledged write is visible to every later read at an overlapping level.
//   - A value that one read has returned is visible to every later read at an overlapping level, even if its write was
//     never acknowledged. Blocking read repair provides this.
//
// A write that got no response may take effect at any time, or never.
//
// Numbers increase in the order in which writes are sent, unless clients take them from their clocks (see WriteAt). A
// write with a TTL may be missing once any clock has been far enough ahead for it to expire, and it may reappear when
// that clock is corrected.
type Registers struct {
	// Unrepaired must be set if the table has read repair turned off. It disables the second guarantee.
	Unrepaired bool
	// ClockSpread should be set to Sim.ClockSpread if the test skews clocks. It may be nil otherwise.
	ClockSpread func() time.Duration

	replicas map[helenus.Datacenter]int // replication factors

	mu       sync.Mutex // guards the fields below
	keys     map[string]*register
	next     int64
	losses   int // calls of Lose
	acks     int
	unknown  int
	refused  int
	reads    int
	failures int // failed reads
}

type register struct {
	tried map[int64]*Write
	// For each consistency level, acked holds the highest number whose write was acknowledged, and seen holds the
	// highest number that a read has returned.
	acked, seen map[Level]int64
}

// Level is a consistency level together with the coordinator's datacenter.
type Level struct {
	Consistency helenus.Consistency
	Datacenter  helenus.Datacenter
}

func (l Level) String() string {
	if l.Consistency.IsLocal() {
		return fmt.Sprintf("%s in %s", l.Consistency, l.Datacenter)
	}
	return l.Consistency.String()
}

// Outcome is what a client knows about whether its write was applied.
type Outcome string

// The outcomes.
const (
	Acknowledged Outcome = "acknowledged"
	Refused      Outcome = "refused" // certainly not applied
	Unknown      Outcome = "unknown"
)

// NewRegisters returns a checker for a keyspace with the given replication factors.
func NewRegisters(replicas map[helenus.Datacenter]int) *Registers {
	return &Registers{replicas: replicas, keys: map[string]*register{}}
}

// Replicas returns the replication factors that the checks assume.
func (r *Registers) Replicas() map[helenus.Datacenter]int { return r.replicas }

// SetReplicas must follow a change of the table's replication factors.
func (r *Registers) SetReplicas(replicas map[helenus.Datacenter]int) { r.replicas = replicas }

func (r *Registers) register(key string) *register {
	g := r.keys[key]
	if g == nil {
		g = &register{tried: map[int64]*Write{}, acked: map[Level]int64{}, seen: map[Level]int64{}}
		r.keys[key] = g
	}
	return g
}

// Write is a write that a client has sent.
type Write struct {
	Key    string
	Number int64
	Delete bool
	Level  Level
	TTL    time.Duration // 0: none

	r       *Registers
	order   int64 // position in the order of sending
	sent    time.Time
	ended   time.Time
	outcome Outcome
	// A lost write may be missing although it was acknowledged. An undone write must be missing.
	lost, undone bool
}

func (w *Write) String() string {
	verb := "write"
	if w.Delete {
		verb = "delete"
	}
	return fmt.Sprintf("%s %s=%d at %s", verb, w.Key, w.Number, w.Level)
}

// Write records a write. Call it before sending the request.
func (r *Registers) Write(key string, isDelete bool, l Level) *Write {
	return r.WriteAt(key, isDelete, l, 0, 0)
}

// WriteAt is like Write, but the write has the given timestamp and TTL. If another write to the key has the same
// timestamp, it is incremented until it is unique. With a zero timestamp, the write gets the next number in sequence,
// as with Write. A zero TTL means that the write does not expire.
func (r *Registers) WriteAt(key string, isDelete bool, l Level, micros int64, ttl time.Duration) *Write {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.next++
	g, number := r.register(key), cmp.Or(micros, r.next)
	for g.tried[number] != nil {
		number++
	}
	w := &Write{Key: key, Number: number, Delete: isDelete, Level: l, TTL: ttl,
		r: r, order: r.next, sent: time.Now(), outcome: Unknown}
	g.tried[w.Number] = w
	return w
}

// mayBeOlderThan reports whether some node, judging by its own clock, may have considered the write to be at least age
// old.
func (w *Write) mayBeOlderThan(age time.Duration) bool {
	const rounding = time.Second
	if w.r.ClockSpread != nil {
		age -= w.r.ClockSpread()
	}
	return time.Since(w.sent)+rounding >= age
}

// mayBeTombstone reports whether the write may have left the register empty.
func (w *Write) mayBeTombstone() bool {
	return w.outcome != Refused && !w.undone && (w.Delete || (w.TTL > 0 && w.mayBeOlderThan(w.TTL)))
}

// mayFollowPurge reports whether a read may return w although a newer write, the one with the number floor, should be
// visible. This is legal after the following sequence: a tombstone deletes the newer write, the tombstone becomes old
// enough to be purged, and w arrives with an old timestamp. Nothing then shadows w, so it creates a new row, as it
// would in Cassandra. If w was sent before the tombstone, it must stay deleted.
func (g *register) mayFollowPurge(w *Write, floor int64) bool {
	for _, t := range g.tried {
		if w != nil && t.order < w.order && t.Number >= floor && t.mayBeTombstone() &&
			t.mayBeOlderThan(meta.PurgeMargin*time.Second) {
			return true
		}
	}
	return false
}

// Ended records the outcome of the write.
func (w *Write) Ended(o Outcome) {
	r := w.r
	r.mu.Lock()
	defer r.mu.Unlock()
	w.outcome, w.ended = o, time.Now()
	switch o {
	case Refused:
		r.refused++
	case Unknown:
		r.unknown++
	default:
		r.acks++
		r.register(w.Key).guarantee(w)
	}
}

// guarantee makes later reads see a write, if it was acknowledged and cannot have been lost.
func (g *register) guarantee(w *Write) {
	if w.outcome == Acknowledged && !w.lost {
		g.acked[w.Level] = max(g.acked[w.Level], w.Number)
	}
}

// Lose records that the writes that had not ended before the given time may have been lost. What reads have seen so far
// guarantees nothing any more, and the reads in flight are not checked.
func (r *Registers) Lose(since time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.losses++
	for _, g := range r.keys {
		clear(g.acked)
		clear(g.seen)
		for _, w := range g.tried {
			w.lost = w.lost || w.ended.IsZero() || !w.ended.Before(since)
			g.guarantee(w)
		}
	}
}

// RollBack records that all disks have been replaced by images from the given time, at which the writes that had ended
// before synced were on disk.
func (r *Registers) RollBack(image, synced time.Time) {
	r.Lose(synced)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range r.keys {
		for _, w := range g.tried {
			w.undone = w.undone || w.sent.After(image)
		}
	}
}

// Read is a read that a client has sent.
type Read struct {
	Key   string
	Level Level

	r           *Registers
	losses      int // Registers.losses when the read was sent
	acked, seen guarantee
}

// Require makes the read expect the write of a number at a level, or a newer one, in place of what Registers has seen
// acknowledged.
func (d *Read) Require(number int64, level Level) { d.acked = guarantee{number, level} }

// guarantee is the lowest number that a read may return. level is the consistency level of the earlier write or read
// that established it, for error messages.
type guarantee struct {
	number int64
	level  Level
}

// Read records a read. Call it just before sending the request, because it captures the guarantees that hold at this
// moment. Read.Ended checks the result against them.
func (r *Registers) Read(key string, l Level) *Read {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.register(key)
	d := &Read{Key: key, Level: l, r: r, losses: r.losses, acked: r.guaranteed(g.acked, l)}
	if !r.Unrepaired {
		d.seen = r.guaranteed(g.seen, l)
	}
	return d
}

func (r *Registers) guaranteed(floors map[Level]int64, l Level) (p guarantee) {
	for made, number := range floors {
		if number > p.number && Overlap(r.replicas, made, l) {
			p = guarantee{number, made}
		}
	}
	return p
}

// Failed records that the read failed.
func (d *Read) Failed() {
	d.r.mu.Lock()
	defer d.r.mu.Unlock()
	d.r.failures++
}

// Ended records the result of the read and returns an error if it violates a guarantee. number is the value that was
// read, or 0 if there was no row.
func (d *Read) Ended(number int64) error {
	r := d.r
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reads++
	if d.losses != r.losses {
		return nil
	}
	g := r.register(d.Key)
	holds, err := d.explain(g, number)
	if err != nil {
		return err
	}
	for _, p := range []struct {
		guarantee
		what string
	}{{d.acked, "acknowledged"}, {d.seen, "read"}} {
		if holds < p.number && !g.mayFollowPurge(g.tried[number], p.number) {
			return fmt.Errorf("read of %s at %s returned %s, but %d had been %s at %s before", d.Key, d.Level,
				FormatRegister(number), p.number, p.what, p.level)
		}
	}
	g.seen[d.Level] = max(g.seen[d.Level], max(holds, d.acked.number, d.seen.number))
	return nil
}

// explain returns the number of the write that produced a read's result, or an error if no write could have. A read
// that found no row (number is 0) may have been caused by any delete, or by any write that may have expired.
func (d *Read) explain(g *register, number int64) (int64, error) {
	if number == 0 {
		floor := max(d.acked.number, d.seen.number)
		if floor == 0 {
			return 0, nil
		}
		holds := int64(0)
		for n, w := range g.tried {
			// Attribute the empty result to the oldest delete that satisfies all guarantees, since the read does not
			// prove that a newer one was applied.
			if w.mayBeTombstone() && n >= floor && (holds == 0 || n < holds) {
				holds = n
			}
		}
		return holds, nil
	}
	w := g.tried[number]
	switch {
	case w == nil:
		return 0, fmt.Errorf("read of %s at %s returned %d, which nobody wrote", d.Key, d.Level, number)
	case w.Delete:
		return 0, fmt.Errorf("read of %s at %s returned %d, which is the number of a delete", d.Key, d.Level, number)
	case w.undone:
		return 0, fmt.Errorf(
			"read of %s at %s returned %d, although that write was rolled back",
			d.Key,
			d.Level,
			number,
		)
	case w.outcome == Refused:
		return 0, fmt.Errorf("read of %s at %s returned %d, although that write was rejected", d.Key, d.Level, number)
	}
	return number, nil
}

// FormatRegister formats the number that a register holds, as in a Copy.
func FormatRegister(number int64) string {
	if number == 0 {
		return "nothing"
	}
	return fmt.Sprint(number)
}

// Keys returns all keys written or read, sorted.
func (r *Registers) Keys() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(maps.Keys(r.keys))
}

// IsAcknowledged reports whether the write of a number to a key was acknowledged.
func (r *Registers) IsAcknowledged(key string, number int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.register(key).tried[number]
	return w != nil && w.outcome == Acknowledged
}

// NewestAcknowledged returns the number of the newest acknowledged write that a read of a key at a level must find, or
// 0 if there is none.
func (r *Registers) NewestAcknowledged(key string, level Level) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.guaranteed(r.register(key).acked, level).number
}

// DeletedSince reports whether a delete of a key at or after number was sent, which explains an empty replica.
func (r *Registers) DeletedSince(key string, number int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n, w := range r.register(key).tried {
		if w.Delete && n >= number {
			return true
		}
	}
	return false
}

// Counts holds the number of requests by outcome.
type Counts struct{ Acknowledged, Refused, Unknown, Reads, FailedReads int }

// Counts returns the number of requests recorded so far.
func (r *Registers) Counts() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Counts{r.acks, r.refused, r.unknown, r.reads, r.failures}
}

// Overlap reports whether every replica set that satisfies level a intersects every set that satisfies b.
func Overlap(replicas map[helenus.Datacenter]int, a, b Level) bool {
	total := 0
	for _, n := range replicas {
		total += n
	}
	anyA, atA := needs(replicas, total, a)
	anyB, atB := needs(replicas, total, b)
	// Try to choose two disjoint sets. The levels overlap exactly if there are too few replicas for that, either in one
	// datacenter or in total.
	free := total
	for dc, n := range replicas {
		if atA[dc]+atB[dc] > n {
			return true
		}
		free -= atA[dc] + atB[dc]
	}
	return anyA+anyB > free
}

// needs returns how many replicas must respond at a level. anywhere is the number that may be in any datacenter, and at
// holds the numbers that must be in particular datacenters.
func needs(replicas map[helenus.Datacenter]int, total int, l Level) (anywhere int, at map[helenus.Datacenter]int) {
	local := replicas[l.Datacenter]
	switch l.Consistency {
	case helenus.One:
		return 1, nil
	case helenus.Two:
		return 2, nil
	case helenus.Three:
		return 3, nil
	case helenus.Quorum, helenus.Serial:
		return total/2 + 1, nil
	case helenus.All:
		return total, nil
	case helenus.LocalOne:
		return 0, map[helenus.Datacenter]int{l.Datacenter: 1}
	case helenus.LocalQuorum, helenus.LocalSerial:
		return 0, map[helenus.Datacenter]int{l.Datacenter: local/2 + 1}
	case helenus.EachQuorum:
		at = make(map[helenus.Datacenter]int, len(replicas))
		for dc, n := range replicas {
			at[dc] = n/2 + 1
		}
		return 0, at
	}
	return 0, nil // ANY needs no replica, because a hint is enough
}
