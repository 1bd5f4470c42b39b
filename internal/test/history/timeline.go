package history

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"helenus"
	"helenus/internal/cql/client"
)

// Timeline records when writes began and when they were acknowledged, and checks a live or restored keyspace against
// the documented guarantees. The test tells it of the faults that may lose writes. It is safe for concurrent use.
//
// Each partition has one writer, and each write has a greater number than those before it. The number is the value,
// and also the timestamp where the client may choose one, so a restore that went by timestamps would fail.
type Timeline struct {
	keyspace  string
	now       func() time.Time
	hasLarge  bool // see AddLargeTable
	hasThrift bool // see AddThriftTable

	mu          sync.Mutex         // guards the fields below, and every write
	writes      map[Place][]*write // oldest first
	batches     [][]Place
	truncations []*write
	writers     int
}

// The tables of a Timeline. Each has a key k and a value v.
const (
	plain     = "plain"     // inserts, deletes, TTLs, logged batches and lightweight transactions
	counted   = "counted"   // counters; the nth increment of a partition adds 1<<n, so that each can be told apart
	truncated = "truncated" // inserts of new rows, and Truncate
	purged    = "purged"    // Fill and Thin; its tombstones are purged by the next compaction
)

var timelineTables = []string{plain, counted, truncated, purged}

// Place is a partition of a Timeline, or an element in LargeTable.
type Place struct {
	Table   string
	Key     int
	Element int
}

// Value is the content of a partition. It is zero if there is none.
type Value struct {
	Number  int64
	Expires bool
}

// Kind is a kind of write.
type Kind string

// The kinds of writes.
const (
	Plain       Kind = "plain"        // an insert or a delete
	AtOne       Kind = "at ONE"       // Plain, at ONE
	AtAny       Kind = "at ANY"       // Plain, at ANY
	LongLived   Kind = "long TTL"     // an insert with a TTL of a year
	ShortLived  Kind = "short TTL"    // an insert with ShortTTL
	Truncatable Kind = "truncatable"  // an insert into the table that Truncate empties
	Batch       Kind = "batch"        // a logged batch of two inserts
	BatchAtOne  Kind = "batch at ONE" // Batch, at ONE
	BatchAtAny  Kind = "batch at ANY" // Batch, at ANY
	Increment   Kind = "increment"    // a counter update
	Conditional Kind = "conditional"  // a lightweight transaction, or the check of one that has an unknown outcome
	Elements    Kind = "elements"     // a change to a row of LargeTable
)

func (k Kind) isBatch() bool { return k == Batch || k == BatchAtOne || k == BatchAtAny }

// weakLevels has the kinds that are not written at a quorum.
var weakLevels = map[Kind]helenus.Consistency{AtOne: helenus.One, BatchAtOne: helenus.One, AtAny: helenus.Any,
	BatchAtAny: helenus.Any}

// copies returns where an acknowledged write of the kind is sure to be.
func (k Kind) copies() Copies {
	switch level, isWeak := weakLevels[k]; {
	case !isWeak:
		return Quorum
	case level == helenus.One:
		return OneReplica
	}
	return OneHint
}

// Copies says where an acknowledged write is sure to be.
type Copies int

// The values of Copies, the safest first.
const (
	Quorum Copies = iota
	OneReplica
	OneHint // or one replica
)

// write is a request. It may have taken effect at any time since it began, unless it was acknowledged.
type write struct {
	kind         Kind
	copies       Copies
	leaves       Value
	began, acked time.Time
	// From lost on, the write may be missing although it was acknowledged. From undone on, it must be.
	lost, undone time.Time

	coordinator string // its address

	// These are used only for a lightweight transaction.
	ended   bool      // the coordinator has responded or died
	refuted time.Time // from then on it must be missing, because a serial read or a condition has said so
}

// before reports whether an event has happened, and did so before t.
func before(event, t time.Time) bool { return !event.IsZero() && event.Before(t) }

func (w *write) ackedBefore(t time.Time) bool { return before(w.acked, t) }

func (w *write) mayBeLostFrom(t time.Time) {
	if !before(w.lost, t) {
		w.lost = t
	}
}

func (w *write) String() string {
	const format = "15:04:05.000"
	text := fmt.Sprintf("%v (%s) from %s", w.leaves, w.kind, w.began.UTC().Format(format))
	if !w.refuted.IsZero() {
		return text + ", reported absent at " + w.refuted.UTC().Format(format)
	}
	if w.acked.IsZero() {
		return text + ", failed"
	}
	text += " to " + w.acked.UTC().Format(format)
	if !w.lost.IsZero() {
		text += ", at risk since " + w.lost.UTC().Format(format)
	}
	if !w.undone.IsZero() {
		text += ", undone at " + w.undone.UTC().Format(format)
	}
	return text
}

// Expectation says which writes a keyspace must have: those that were acknowledged before At with at least Copies, and
// none that began later. ClockError is the largest error of a node's clock.
type Expectation struct {
	At         time.Time
	ClockError time.Duration
	Copies     Copies
}

func (e Expectation) from() time.Time { return e.At.Add(-e.ClockError) }
func (e Expectation) to() time.Time   { return e.At.Add(e.ClockError) }

func (e Expectation) requires(w *write) bool {
	return w.ackedBefore(e.from()) && w.copies <= e.Copies && !before(w.lost, e.to())
}

func (e Expectation) forbids(w *write) bool {
	// The round that has superseded a write can be lost like the write itself.
	refuted := before(w.refuted, e.from()) && !before(w.lost, e.to())
	return refuted || w.began.After(e.to()) || before(w.undone, e.from())
}

// NewTimeline returns an empty Timeline. now is the true time.
func NewTimeline(keyspace string, now func() time.Time) *Timeline {
	return &Timeline{keyspace: keyspace, now: now, writes: map[Place][]*write{}}
}

// Tables returns the statements that create the tables.
func (l *Timeline) Tables() (out []string) {
	for _, name := range timelineTables {
		rest := map[string]string{counted: "counter)", purged: "bigint) WITH gc_grace_seconds = 0"}[name]
		if rest == "" {
			rest = "bigint)"
		}
		out = append(out, fmt.Sprintf("CREATE TABLE %s.%s (k int PRIMARY KEY, v %s", l.keyspace, name, rest))
	}
	return out
}

// begin records the start of a write to some partitions.
func (l *Timeline) begin(kind Kind, leaves Value, places ...Place) *write {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &write{kind: kind, copies: kind.copies(), leaves: leaves, began: l.now()}
	for _, p := range places {
		l.writes[p] = append(l.writes[p], w)
	}
	if kind.isBatch() {
		l.batches = append(l.batches, places)
	}
	return w
}

func (l *Timeline) acknowledge(w *write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w.acked = l.now()
}

func (l *Timeline) query(
	ctx context.Context, c *client.Conn, level helenus.Consistency, text string,
) (*client.Result, error) {
	req := c.QueryRequest(strings.ReplaceAll(text, "$", l.keyspace+"."))
	req.Params.Consistency = level
	return c.Do(ctx, req)
}

// send sends a write, and records its acknowledgment. In text, $ precedes the name of a table.
func (l *Timeline) send(ctx context.Context, c *client.Conn, level helenus.Consistency, w *write, text string) error {
	l.mu.Lock()
	w.coordinator = c.Addr()
	l.mu.Unlock()
	_, err := l.query(ctx, c, level, text)
	if err == nil {
		l.acknowledge(w)
	}
	return err
}

// eachWrite visits every write, once for each of its partitions.
func (l *Timeline) eachWrite(visit func(p Place, w *write)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for p, writes := range l.writes {
		for _, w := range writes {
			visit(p, w)
		}
	}
}

// Died records that the node with a CQL address has been killed, which ends the lightweight transactions that it was
// coordinating. Call it before the node starts again.
func (l *Timeline) Died(address string) {
	l.eachWrite(func(_ Place, w *write) {
		if w.coordinator == address {
			w.ended = true
		}
	})
}

// Refuted returns how many lightweight transactions had an unknown outcome, and were then reported absent.
func (l *Timeline) Refuted() (count int) {
	l.eachWrite(func(_ Place, w *write) {
		if !w.refuted.IsZero() {
			count++
		}
	})
	return count
}

// LoseUnsynced records that a node in periodic mode has crashed, and had synced the writes that were acknowledged
// before the given time. Logged batches and lightweight transactions are always synced, and so is a counter's leader.
func (l *Timeline) LoseUnsynced(since time.Time) {
	l.eachWrite(func(_ Place, w *write) {
		switch {
		case w.ackedBefore(since), w.kind.isBatch(), w.kind == Conditional:
		case w.kind == Increment:
			w.copies = OneReplica
		default:
			w.mayBeLostFrom(w.began)
		}
	})
}

// LoseDisk records that a node was destroyed at the given time, with the only copy of any write so far.
func (l *Timeline) LoseDisk(at time.Time) {
	l.eachWrite(func(_ Place, w *write) {
		if w.copies != Quorum {
			w.mayBeLostFrom(at)
		}
	})
}

// LoseFailedBatches records that, from the given time on, the logged batches that have failed so far may be partial.
func (l *Timeline) LoseFailedBatches(at time.Time) {
	l.eachWrite(func(_ Place, w *write) {
		if w.kind.isBatch() && w.acked.IsZero() {
			w.mayBeLostFrom(at)
		}
	})
}

// Lose records that, from the given time on, some partitions may lack any write so far.
func (l *Timeline) Lose(at time.Time, match func(p Place, k Kind) bool) {
	l.eachWrite(func(p Place, w *write) {
		if match(p, w.kind) {
			w.mayBeLostFrom(at)
		}
	})
}

// RollBack records that all disks have just been replaced by images from the given time, at which the writes that were
// acknowledged before synced were on disk. Truncate must not have been called since.
func (l *Timeline) RollBack(image, synced time.Time) {
	now := l.now()
	l.eachWrite(func(_ Place, w *write) {
		if !w.ackedBefore(synced) {
			w.mayBeLostFrom(now)
		}
		if w.began.After(image) && w.undone.IsZero() {
			w.undone = now
		}
	})
}

// IsSafe reports whether all writes to a partition were acknowledged by a quorum, and none may have been lost.
func (l *Timeline) IsSafe(p Place) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !slices.ContainsFunc(l.writes[p],
		func(w *write) bool { return w.acked.IsZero() || w.copies != Quorum || !w.lost.IsZero() })
}

// Truncate truncates one of the tables.
func (l *Timeline) Truncate(ctx context.Context, c *client.Conn) error {
	w := l.begin(Plain, Value{})
	l.mu.Lock()
	l.truncations = append(l.truncations, w)
	l.mu.Unlock()
	return l.send(ctx, c, helenus.All, w, "TRUNCATE $"+truncated)
}

// purgedRows is the number of rows that Fill writes.
const purgedRows = 30

// Fill writes the rows that Thin deletes. All nodes must be up.
func (l *Timeline) Fill(ctx context.Context, c *client.Conn) error {
	for k := range purgedRows {
		if err := l.send(ctx, c, helenus.All, l.begin(Plain, Value{Number: 1}, Place{Table: purged, Key: k}),
			fmt.Sprintf("INSERT INTO $%s (k, v) VALUES (%d, 1) USING TIMESTAMP 1", purged, k)); err != nil {
			return err
		}
	}
	return nil
}

// Thin deletes two thirds of the rows of Fill from all replicas. Once their tombstones are purged, nothing would hide
// an outdated copy in a backup. Call it only while no data moves.
func (l *Timeline) Thin(ctx context.Context, c *client.Conn) error {
	for k := range purgedRows * 2 / 3 {
		if err := l.send(ctx, c, helenus.All, l.begin(Plain, Value{}, Place{Table: purged, Key: k}),
			fmt.Sprintf("DELETE FROM $%s USING TIMESTAMP 2 WHERE k = %d", purged, k)); err != nil {
			return err
		}
	}
	return nil
}

// Writer sends the writes of one client.
type Writer struct {
	*Timeline
	kinds      []Kind
	first      int   // its lowest key
	number     int64 // of its last write
	increments int
	elements   int // the offset of the last elements that it has written

	// Its lightweight transactions write one key for a while, and never return to it.
	conditionalKey int    // the offset of that key
	seen           int64  // its value, as far as the writer knows; 0 if it has none
	inDoubt        *write // the last write to it, if that has an unknown outcome and has not been checked
}

const (
	// A writer has writerKeys keys. Those for batches, which are never overwritten, and those for lightweight
	// transactions begin at these offsets.
	writerKeys      = 3 << 22
	freshKeys       = 1 << 22
	conditionalKeys = 2 << 22

	incrementsMax = 60 // of one counter
	// ShortTTL is how long after the last write a Timeline can be checked. By then the short TTLs have expired.
	ShortTTL = 3 * time.Second
)

// Writer returns a new writer, for use by one goroutine. It chooses among the given kinds, by default all that are
// written at a quorum. Repeat a kind to make it more likely.
func (l *Timeline) Writer(kinds ...Kind) *Writer {
	if len(kinds) == 0 {
		kinds = []Kind{Plain, Plain, Plain, LongLived, ShortLived, Truncatable, Truncatable, Batch, Batch, Batch,
			Increment, Conditional}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writers++
	if (l.writers+1)*writerKeys > math.MaxInt32 {
		panic("history: too many writers for keys of the type int")
	}
	return &Writer{Timeline: l, kinds: kinds, first: l.writers * writerKeys}
}

// Write sends a random write and returns its error. level must be QUORUM or LOCAL_QUORUM, and applies unless the kind
// of the write has its own.
func (w *Writer) Write(ctx context.Context, c *client.Conn, r *rand.Rand, level helenus.Consistency) error {
	w.number += 2 // a batch uses two new keys
	n, kind := w.number, w.kinds[r.IntN(len(w.kinds))]
	// Recent keys are overwritten and older ones are not, so that later writes cannot hide a loss.
	recent, fresh := w.first+int(n/8)+r.IntN(8), w.first+freshKeys+int(n)
	insert := func(table string, key int, ttl time.Duration) string {
		return fmt.Sprintf("INSERT INTO $%s (k, v) VALUES (%d, %d) USING TIMESTAMP %d AND TTL %d", table, key, n, n,
			ttl/time.Second)
	}
	send := func(text string, leaves Value, places ...Place) error {
		return w.send(ctx, c, level, w.begin(kind, leaves, places...), text)
	}
	if weak, ok := weakLevels[kind]; ok {
		level = weak
	}
	switch kind {
	case LongLived:
		return send(insert(plain, recent, 365*24*time.Hour), Value{n, true}, Place{Table: plain, Key: recent})
	case ShortLived:
		return send(insert(plain, recent, ShortTTL), Value{}, Place{Table: plain, Key: recent})
	case Truncatable:
		return send(insert(truncated, fresh, 0), Value{Number: n}, Place{Table: truncated, Key: fresh})
	case Batch, BatchAtOne, BatchAtAny:
		return send("BEGIN BATCH "+insert(plain, fresh, 0)+"; "+insert(plain, fresh+1, 0)+"; APPLY BATCH",
			Value{Number: n}, Place{Table: plain, Key: fresh}, Place{Table: plain, Key: fresh + 1})
	case Increment:
		key, by := w.first+w.increments/incrementsMax, int64(1)<<(w.increments%incrementsMax)
		w.increments++
		return send(fmt.Sprintf("UPDATE $%s SET v = v + %d WHERE k = %d", counted, by, key), Value{Number: by},
			Place{Table: counted, Key: key})
	case Conditional:
		if w.InDoubt() {
			return w.checkOutcome(ctx, c, r, level)
		}
		if r.IntN(3) == 0 {
			w.nextConditionalKey()
		}
		return w.compareAndSet(ctx, c, level)
	case Elements:
		return w.writeElements(ctx, c, r, level)
	}
	if r.IntN(3) == 0 {
		return send(fmt.Sprintf("DELETE FROM $%s USING TIMESTAMP %d WHERE k = %d", plain, n, recent), Value{},
			Place{Table: plain, Key: recent})
	}
	return send(insert(plain, recent, 0), Value{Number: n}, Place{Table: plain, Key: recent})
}

// InDoubt reports whether the writer's last lightweight transaction has an unknown outcome. Its next write of the kind
// Conditional then only checks that outcome.
func (w *Writer) InDoubt() bool { return w.inDoubt != nil }

func (w *Writer) conditionalPlace() Place {
	return Place{Table: plain, Key: w.first + conditionalKeys + w.conditionalKey}
}

func (w *Writer) nextConditionalKey() {
	w.conditionalKey++
	w.seen = 0
	w.inDoubt = nil
}

func (w *Writer) compareAndSet(ctx context.Context, c *client.Conn, level helenus.Consistency) error {
	p := w.conditionalPlace()
	text := fmt.Sprintf("UPDATE $%s SET v = %d WHERE k = %d IF v = %d", plain, w.number, p.Key, w.seen)
	if w.seen == 0 {
		text = fmt.Sprintf("INSERT INTO $%s (k, v) VALUES (%d, %d) IF NOT EXISTS", plain, p.Key, w.number)
	}
	x := w.begin(Conditional, Value{Number: w.number}, p)
	w.mu.Lock()
	x.coordinator = c.Addr()
	w.mu.Unlock()
	row, err := w.queryRow(ctx, c, level, text)
	w.mu.Lock()
	x.ended = x.ended || !MayBeRunning(err)
	w.mu.Unlock()
	switch {
	case outcomeOf(err) == unknown:
		w.inDoubt = x
	case err != nil:
	case row[0][0] == 1:
		w.seen = w.number
		w.acknowledge(x)
	default: // a write that had failed has taken effect, or one was lost
		w.seen = lastNumber(row)
	}
	return err
}

// checkOutcome finds out whether the write in doubt has taken effect, by a serial read or by a condition that fails.
// The writer then leaves the key, because another write would supersede a proposal that the check has failed to settle.
func (w *Writer) checkOutcome(ctx context.Context, c *client.Conn, r *rand.Rand, level helenus.Consistency) error {
	x, key := w.inDoubt, w.conditionalPlace().Key
	text := fmt.Sprintf("DELETE FROM $%s WHERE k = %d IF v = %s", plain, key, impossible)
	if r.IntN(2) == 0 {
		text = fmt.Sprintf("SELECT v FROM $%s WHERE k = %d", plain, key)
		level = helenus.Serial
	}
	w.mu.Lock()
	settles := x.ended // or the check may overtake the coordinator
	w.mu.Unlock()
	row, err := w.queryRow(ctx, c, level, text)
	if err != nil {
		return err
	}
	if settles && lastNumber(row) != x.leaves.Number {
		w.mu.Lock()
		x.refuted = w.now()
		w.mu.Unlock()
	}
	w.nextConditionalKey()
	return nil
}

// queryRow returns the first row of a result, or nil.
func (l *Timeline) queryRow(
	ctx context.Context, c *client.Conn, level helenus.Consistency, text string,
) ([][]byte, error) {
	res, err := l.query(ctx, c, level, text)
	if err != nil {
		return nil, err
	}
	rows, err := res.All()
	if len(rows) == 0 {
		return nil, err
	}
	return rows[0], err
}

// lastNumber returns the last cell of a row if that is a bigint, and otherwise 0.
func lastNumber(row [][]byte) int64 {
	if len(row) == 0 || len(row[len(row)-1]) != 8 {
		return 0
	}
	return int64(binary.BigEndian.Uint64(row[len(row)-1]))
}

// Read returns the contents of the tables.
func (l *Timeline) Read(ctx context.Context, c *client.Conn, level helenus.Consistency) (map[Place]Value, error) {
	out := map[Place]Value{}
	for _, table := range timelineTables {
		columns := "k, v"
		if table == plain {
			columns += ", ttl(v)"
		}
		req := c.QueryRequest(fmt.Sprintf("SELECT %s FROM %s.%s", columns, l.keyspace, table))
		req.Params.Consistency, req.Params.PageSize = level, 5000
		for row, err := range c.Rows(ctx, req) {
			if err == nil && row[1] == nil {
				err = errors.New("a row has no value")
			}
			if err != nil {
				return nil, fmt.Errorf("read table %s: %w", table, err)
			}
			out[Place{Table: table, Key: int(binary.BigEndian.Uint32(row[0]))}] = Value{
				int64(binary.BigEndian.Uint64(row[1])), len(row) > 2 && row[2] != nil}
		}
	}
	if l.hasThrift {
		if err := l.readColumns(ctx, c, level, out); err != nil {
			return nil, err
		}
	}
	if l.hasLarge {
		return out, l.readElements(ctx, c, level, out)
	}
	return out, nil
}

// Check returns an error unless found meets an expectation. It also returns how many partitions had to have a write.
func (l *Timeline) Check(found map[Place]Value, e Expectation) (required int, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var wrong []string
	for p, v := range found {
		if l.writes[p] == nil {
			wrong = append(wrong, fmt.Sprintf("%v has %v, and was never written", p, v))
		}
	}
	for p, writes := range l.writes {
		if slices.Contains(timelineTables, p.Table) && slices.ContainsFunc(writes, e.requires) {
			required++
		}
		if !l.allows(p, found[p], e) {
			wrong = append(wrong, fmt.Sprintf("%v has %v after the writes %v", p, found[p], writes))
		}
	}
	slices.Sort(wrong)
	if len(wrong) > 0 {
		return required, fmt.Errorf("%d partitions are wrong; the truncations were %v:\n%s", len(wrong), l.truncations,
			strings.Join(wrong[:min(len(wrong), 10)], "\n"))
	}
	return required, nil
}

// allows reports whether a partition may have the value v.
func (l *Timeline) allows(p Place, v Value, e Expectation) bool {
	writes := l.writes[p]
	switch p.Table {
	case counted:
		for _, w := range writes {
			if has := v.Number&w.leaves.Number != 0; (has && e.forbids(w)) || (!has && e.requires(w)) {
				return false
			}
			v.Number &^= w.leaves.Number
		}
		return v.Number == 0
	case truncated:
		for _, t := range l.truncations {
			if e.requires(t) && writes[0].ackedBefore(t.began) {
				return v == Value{}
			} else if (v == Value{}) && !e.forbids(t) && !t.ackedBefore(writes[0].began) {
				return true
			}
		}
	}
	for _, w := range slices.Backward(writes) {
		if w.leaves == v && !e.forbids(w) {
			return true
		} else if e.requires(w) {
			return false
		}
	}
	return v == Value{}
}

// CheckBatches returns an error if found has only a part of a logged batch, other than one that Lose has matched
// or that has fewer copies than e requires.
func (l *Timeline) CheckBatches(found map[Place]Value, e Expectation) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.batches {
		w := l.writes[b[0]][0]
		mustBeWhole := w.copies <= e.Copies && !before(w.lost, e.to())
		if mustBeWhole && found[b[0]] != found[b[1]] {
			return fmt.Errorf("the batch %v is incomplete: %v has %v, and %v has %v", l.writes[b[0]], b[0], found[b[0]],
				b[1], found[b[1]])
		}
	}
	return nil
}

// String returns the numbers of acknowledged and of all writes, by table.
func (l *Timeline) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	acked, all := map[string]int{}, map[string]int{}
	for p, writes := range l.writes {
		for _, w := range writes {
			all[p.Table]++
			if !w.acked.IsZero() {
				acked[p.Table]++
			}
		}
	}
	var parts []string
	for _, table := range slices.Sorted(maps.Keys(all)) {
		parts = append(parts, fmt.Sprintf("%s %d/%d", table, acked[table], all[table]))
	}
	return strings.Join(parts, ", ")
}
