// Package plan decides which ranges of which tables to repair next.
//
// A table consists of Pieces, each with one replica set and one time of its last repair. A Planner turns the pieces
// that are due into Sessions, which agent/repair/schedule runs. The package does no I/O and never reads the clock, so a
// test can simulate ten days in milliseconds.
//
// A large cluster has tens of millions of pieces, so they are never stored. They are computed from a table's Ring and
// repair times, and only once for all tables that share both; see cohort.
//
// The rules are:
//
//   - Each piece must be repaired again before its Deadline. It is due after half of that interval, so a replica may be
//     down for the other half.
//   - The pieces of a table whose repair is awaited are due after about an hour. Their deadlines do not change, so
//     they cannot delay other tables.
//   - The piece with the earliest deadline goes first. If it keeps failing, the ranges around it are tried too.
//   - A node takes part in one repair at a time, and then rests. It skips the rest for a piece near its deadline.
//   - While such an urgent piece waits for one of its replicas, it reserves all of them against pieces that are not
//     urgent. Its neighbors could otherwise take turns, so that its replicas are never free at once.
//   - A session takes all that is due on its replicas, whatever the size. Its runner may repair only a part.
//   - Pieces with a replica that is down are skipped until it is back.
//   - A repair releases no tombstones while any member is down. Such a piece is repaired again soon after all members
//     are back, so that a restart does not delay purging by a whole period.
package plan

import (
	"cmp"
	"math"
	"slices"
	"time"

	"helenus"
	"helenus/internal/token"
	"helenus/internal/window"
)

// Table is a table that is repaired automatically.
type Table struct {
	ID         [16]byte
	Ring       *Ring       // only tables with the same Ring share a session
	RepairedAt token.Times // the last successful repairs, in seconds since 1970; 0: never
	// ReleasedAt has the last repairs that have released tombstones. It is RepairedAt if tombstones do not wait for them.
	ReleasedAt token.Times
	Interval   time.Duration // the longest allowed time between repairs
	Created    time.Time     // zero if unknown
	// FirstSeen is set if Created is not. It is when this process first saw the table.
	FirstSeen time.Time
	// IsAwaited is set if tombstones, expired SSTables or Paxos rounds that wait for a repair are causing trouble on
	// some node, or if the comparison of a view waits for one.
	IsAwaited bool
	// Damaged are normalized ranges that cannot be repaired, because a replica misses data there.
	Damaged []token.Range
}

// pressurePeriod is how often a table is repaired while that is awaited. A repair releases the tombstones that are
// an hour older than itself, and the second repair of a table releases any only if it starts an hour after the first.
// More frequent repairs would therefore achieve little.
const pressurePeriod = 65 * time.Minute

// period returns how long after its last repair a piece of the table is due.
func (t *Table) period() time.Duration {
	if t.IsAwaited {
		return min(t.Interval/2, pressurePeriod)
	}
	return t.Interval / 2
}

// Ring is the placement of some tables: their replica sets, whose ranges together cover all tokens. It is immutable.
type Ring struct {
	Sets []*Set
}

// Set is a replica set of one Ring. Sets are compared by pointer.
type Set struct {
	Hosts  []helenus.HostID
	Moving bool          // its ranges are moving to other nodes, and cannot be repaired until they have
	Ranges []token.Range // normalized by token.Normalize
	// AwaitsRepair is set if tombstones in its ranges wait for a repair, however few replicas there are.
	AwaitsRepair bool
}

// needsRepair reports whether the set has replicas to compare, or a single one that needs a repair time.
func (s *Set) needsRepair() bool { return len(s.Hosts) > 1 || (len(s.Hosts) == 1 && s.AwaitsRepair) }

// Piece is a range of a table with one replica set and one repair time.
type Piece struct {
	Table      int // index into Cluster.Tables
	Range      token.Range
	Replicas   *Set
	RepairedAt time.Time // the last successful repair; zero: never
	ReleasedAt time.Time // the earliest of Table.ReleasedAt in Range
}

// Node is the condition of a member.
type Node struct {
	Name  string
	Alive bool
	// MissedWritesAt is the last time at which the node is known to have missed writes for which no hints exist. That
	// includes its return from an outage longer than the hint window. It is zero if this never happened.
	MissedWritesAt time.Time
	// LostWritesAt is when the node detected that it had lost acknowledged writes, or zero.
	LostWritesAt time.Time
	// Overloaded is set if the node is too busy for a repair right now.
	Overloaded bool
}

// Cluster is everything a plan depends on.
type Cluster struct {
	Now        time.Time
	Tables     []Table
	Nodes      map[helenus.HostID]Node
	AllUpSince time.Time               // since when all members are known to be up; zero if one is down
	Busy       map[helenus.HostID]bool // nodes that are taking part in a repair
	Blackouts  []window.Window         // times at which no repair starts
	// Intensity is the fraction of time, in (0, 1], that a node may spend on repairs.
	Intensity   float64
	PauseReason string // why no repair may start; empty if they may
	// Partitioner divides the ranges of a Set for detours. If it is nil, they are not divided.
	Partitioner token.Partitioner
}

// Session is one repair of Ranges in all of Tables. It may be too large to finish, so the ranges must be repaired in
// their order.
type Session struct {
	Tables [][16]byte // the first is the one that the session was planned for
	// Ranges begin with the most urgent piece, and follow the ring from there. None crosses the end of the ring.
	Ranges   []token.Range
	Replicas *Set
	Runner   helenus.HostID
	Deadline time.Time // deadline of the piece that the session was planned for
	Planned  time.Time

	detour *token.Range  // the arc that Ranges were taken from, if they need not include the most urgent piece
	halves []token.Range // the detours that follow if the session fails
}

// Timing of sessions.
const (
	// The first repair of a new table waits this long, so that tables created together share sessions.
	newTableWait = 10 * time.Minute
	restMin      = 5 * time.Second
	// spareMax limits the idle time that a node can save up in order to shorten later rests.
	spareMax = time.Hour
	// failedRestMax limits the rest after a session that did not succeed, which has mostly waited for timeouts.
	failedRestMax = 10 * time.Minute
	retryFirst    = time.Minute
	retryMax      = time.Hour
	// failureAgeMax is when a failure is forgotten, because its table or replica set may no longer exist.
	failureAgeMax = 7 * 24 * time.Hour
	// After a node's sessions have failed, its retries give way to other sessions for this long. The maximum is below
	// retryMax, so that a table that always fails does not take every turn of its replica set.
	giveWayFirst = 15 * time.Minute
	giveWayMax   = 30 * time.Minute
	// A session that failed for an external reason (Interrupted) is retried sooner.
	interruptedRetryMax = 5 * time.Minute
	// interruptionsMax is after how many consecutive interruptions the tables of a session are repaired one by one.
	interruptionsMax = 3
	// hintsWait delays the repair of a replica that has come back, so that its hints are delivered first.
	hintsWait = 5 * time.Minute
	wakeMax   = time.Hour
)

// due returns when a piece should next be repaired: normally after the table's period, at once if a replica has lost
// writes, and early if a replica has missed writes without hints or the last repair has released no tombstones.
func (c *Cluster) due(p *Piece) time.Time {
	t := &c.Tables[p.Table]
	due := p.RepairedAt.Add(t.period())
	for _, h := range p.Replicas.Hosts {
		n := c.Nodes[h]
		if n.LostWritesAt.After(p.RepairedAt) {
			return earlier(n.LostWritesAt, c.Now)
		}
		// A replica has missed writes since the last repair, so repair early. But wait at least an eighth of the
		// interval, or a node that keeps missing writes would be repaired continuously.
		if n.MissedWritesAt.After(p.RepairedAt) {
			due = earlier(due, later(n.MissedWritesAt.Add(hintsWait), p.RepairedAt.Add(t.Interval/8)))
		}
	}
	// The same eighth limits the repairs while a member is up but does not report, or hints stay undelivered.
	if p.ReleasedAt.Before(p.RepairedAt) && !c.AllUpSince.IsZero() {
		earliest := later(c.AllUpSince.Add(hintsWait), p.RepairedAt.Add(t.Interval/8))
		due = earlier(due, later(earliest, p.ReleasedAt.Add(t.period())))
	}
	switch {
	case !p.RepairedAt.IsZero():
		return due
	case t.Created.IsZero() || t.Created.After(c.Now.Add(newTableWait)):
		// The creation time is unknown, or came from a clock that was ahead. The piece is due at once.
		return time.Time{}
	}
	return t.Created.Add(min(newTableWait, t.Interval/2))
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Deadline returns the time by which a piece must be repaired. If it never was, the interval counts from the table's
// creation, or from when it was first seen.
func (c *Cluster) Deadline(p *Piece) time.Time {
	t := &c.Tables[p.Table]
	if p.RepairedAt.IsZero() {
		return later(t.Created, t.FirstSeen).Add(t.Interval)
	}
	return p.RepairedAt.Add(t.Interval)
}

// rank compares two pieces by the order in which they are repaired: the earliest deadline first.
func (c *Cluster) rank(a, b *Piece) int { return c.Deadline(a).Compare(c.Deadline(b)) }

// urgent reports whether less than a quarter of the interval is left before a piece's deadline.
func (c *Cluster) urgent(p *Piece) bool {
	return !c.Now.Before(c.Deadline(p).Add(-c.Tables[p.Table].Interval / 4))
}

// isRepairable reports whether a piece needs repairs, and its replicas are up, intact and not moving.
func (c *Cluster) isRepairable(p *Piece) bool {
	if !p.Replicas.needsRepair() || p.Replicas.Moving || c.isDamaged(p.Table, p.Range) {
		return false
	}
	_, down := c.downReplica(p)
	return !down
}

// isDamaged reports whether a replica misses data in some ranges of a table.
func (c *Cluster) isDamaged(table int, ranges ...token.Range) bool {
	return slices.ContainsFunc(c.Tables[table].Damaged, func(r token.Range) bool {
		return slices.ContainsFunc(ranges, r.Intersects)
	})
}

// downReplica returns a replica of p that is down, if there is one.
func (c *Cluster) downReplica(p *Piece) (_ helenus.HostID, found bool) {
	for _, h := range p.Replicas.Hosts {
		if !c.Nodes[h].Alive {
			return h, true
		}
	}
	return helenus.HostID{}, false
}

// blackout returns the earliest time at which the current blackout can end, or zero if there is none.
func (c *Cluster) blackout() (until time.Time) {
	for _, w := range c.Blackouts {
		if w.Open(c.Now) {
			if at := w.Change(c.Now); until.IsZero() || at.Before(until) {
				until = at
			}
		}
	}
	return until
}

// Review is the repair state of one table.
type Review struct {
	Pieces, Never, Late int
	Since               time.Time // the oldest repair time of any repaired piece; zero: none
	Next                *Piece    // the piece with the earliest deadline; nil if none is replicated
}

// Review returns the state of each table, parallel to c.Tables.
func (c *Cluster) Review() []Review {
	out := make([]Review, len(c.Tables))
	for _, tables := range c.cohorts() {
		var all Review
		var oldest, never Piece
		for p := range c.Pieces(tables[0]) {
			if !p.Replicas.needsRepair() {
				continue
			}
			all.Pieces++
			if p.RepairedAt.IsZero() {
				all.Never++
				if all.Never == 1 {
					never = p
				}
				continue
			}
			if all.Since.IsZero() || p.RepairedAt.Before(all.Since) {
				all.Since, oldest = p.RepairedAt, p
			}
			if !c.Now.Before(c.Deadline(&p)) {
				all.Late++
			}
		}

		for _, table := range tables {
			oldest.Table, never.Table = table, table
			out[table] = c.completeReview(all, oldest, never)
		}
	}
	return out
}

// completeReview adds to the review of a cohort what depends on the creation time of one of its tables. oldest is that
// table's piece with the oldest repair, and never is one that was never repaired; either may be missing.
func (c *Cluster) completeReview(r Review, oldest, never Piece) Review {
	if r.Pieces > r.Never {
		r.Next = &oldest
	}
	if r.Never > 0 {
		deadline := c.Deadline(&never)
		if !c.Now.Before(deadline) {
			r.Late += r.Never
		}
		if r.Next == nil || deadline.Before(c.Deadline(r.Next)) {
			r.Next = &never
		}
	}
	return r
}

// OldestRepairs returns the oldest repair time of a node's ranges of each table, by index into c.Tables. The time is
// zero if some range was never repaired. Tables of which the node has no range are left out.
func (c *Cluster) OldestRepairs(host helenus.HostID) map[int]time.Time {
	out := map[int]time.Time{}
	for _, tables := range c.cohorts() {
		t := &c.Tables[tables[0]]
		least := int64(math.MaxInt64)
		for _, set := range t.Ring.Sets {
			if slices.Contains(set.Hosts, host) {
				for _, r := range set.Ranges {
					least = min(least, t.RepairedAt.Least(r))
				}
			}
		}
		if least < math.MaxInt64 {
			for _, table := range tables {
				out[table] = repairTime(least)
			}
		}
	}
	return out
}

// WhyWaiting returns a message for the operator if a due piece cannot be repaired, and "" otherwise.
func (c *Cluster) WhyWaiting(p *Piece) string {
	if at := c.due(p); at.After(c.Now) {
		return ""
	}
	if h, down := c.downReplica(p); down {
		return "node " + cmp.Or(c.Nodes[h].Name, h.String()) + " is down"
	}
	if p.Replicas.Moving {
		return "its data is moving to other nodes"
	}
	if c.isDamaged(p.Table, p.Range) {
		return "a replica has lost data; see ctl status"
	}
	return ""
}

// Due reports whether any piece is due and can be repaired now, ignoring busy nodes.
func (c *Cluster) Due() bool {
	if c.PauseReason != "" || !c.blackout().IsZero() {
		return false
	}
	for p := range c.leadingPieces() {
		if !c.due(&p).After(c.Now) && c.isRepairable(&p) {
			return true
		}
	}
	return false
}

// Wake returns a time at or before which the next piece becomes due.
func (c *Cluster) Wake() time.Time {
	wake := c.Now.Add(wakeMax)
	if until := c.blackout(); !until.IsZero() && until.Before(wake) {
		wake = until
	}
	for p := range c.leadingPieces() {
		if at := c.due(&p); at.After(c.Now) && at.Before(wake) {
			wake = at
		}
	}
	return wake
}

// WhyPaused returns a message for the operator if no repair at all may start, and "" otherwise.
func (c *Cluster) WhyPaused() string {
	if until := c.blackout(); c.PauseReason == "" && !until.IsZero() {
		return "in a blackout window until at least " + until.Format("15:04") + " UTC"
	}
	return c.PauseReason
}
