package feed

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/coord"
	"helenus/agent/feed/sink"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestRandomRangeDeletions publishes deletions of one range, in attempts that fail and that have only some of them.
// Each read may lack any of them. Once a deletion counts as applied, its further reports are dropped (rule 9), so the
// consumer must then have no row that it covers.
func TestRandomRangeDeletions(t *testing.T) {
	table, err := rowtest.ParseTable("k int | c int | v int")
	if err != nil {
		t.Fatal(err)
	}
	table.Options.GCGraceSeconds = 1000
	for seed := 0; seed < testenv.Scale(3000); seed++ {
		newRangeTrial(t, table, seed).run()
	}
}

// rangeTrial is the replicas of a partition, and the sink of its events.
type rangeTrial struct {
	t        *testing.T
	seed     int
	rand     *rand.Rand
	table    *schema.Table
	state    *meta.State
	lane     *lane
	reliable bool // every read has all deletions

	written   [6]int64 // the timestamp of each row
	deletions []*change
	repaired  [6]int64         // the newest tombstone that a read has found at each row
	consumer  map[int32]string // the version of each row

	// attempt has the deletions of the current attempt, and began those of the last that has read the first page.
	attempt, began []*change
	lastPage       int // its first row
}

var errInjected = errors.New("injected failure")

func newRangeTrial(t *testing.T, table *schema.Table, seed int) *rangeTrial {
	x := &rangeTrial{t: t, seed: seed, rand: rand.New(rand.NewPCG(uint64(seed), 0)), table: table,
		reliable: seed%4 == 0, consumer: map[int32]string{}}
	x.state = &meta.State{Partitioner: token.Murmur3Partitioner{}, Schema: new(schema.Schema)}
	memory := budget.New("feeds", budget.Unlimited)
	x.lane = &lane{Feeds: &Feeds{opts: Options{Clock: clock.New(time.Now), Coord: x}}, counts: new(counts),
		encoder: encoder{slots: slotMap{x.state.Partitioner, laneRanges(x.state.Partitioner, 1)}}}
	x.lane.suspects = map[helenus.HostID]time.Time{}
	x.lane.memory.rows.of = memory
	x.lane.def.Limits.EventBytesMax = 1 << 20
	for i := range x.written {
		x.written[i] = 10 + 10*x.rand.Int64N(4)
		x.consumer[int32(i)] = ""
	}
	deleted := new(span)
	if x.rand.IntN(2) == 0 {
		deleted = &span{x.bound(0, false), x.bound(len(x.written)-1, true)}
	}
	purgeable := x.rand.IntN(4) == 0
	for i := range 1 + x.rand.IntN(3) {
		d := row.Deletion{Timestamp: 15 + 10*x.rand.Int64N(3), LocalTime: time.Now().Unix()}
		if !x.reliable {
			purgeable = x.rand.IntN(4) == 0
		}
		if purgeable {
			d.LocalTime = 1
		}
		x.deletions = append(x.deletions, &change{id: changeID{byte(i)}, table: table, key: row.Key{Bytes: intOf(1)},
			second: time.Now().Unix(), written: *deletedRow(d, false), span: deleted})
	}
	return x
}

func intOf(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

func isPurgeable(d row.Deletion) bool { return d.LocalTime == 1 }

func (x *rangeTrial) bound(c int, after bool) row.Marker {
	_, at := row.AppendBound(nil, x.table, [][]byte{intOf(c)}, after)
	return row.Marker{Bound: at, Size: 1, AfterPrefix: after, Before: row.Live(), After: row.Live()}
}

func (x *rangeTrial) rowAt(c int) *row.Row {
	_, at := row.AppendClustering(nil, x.table, [][]byte{intOf(c)})
	return &row.Row{Clustering: at, Deletion: row.Live(),
		Liveness: row.Liveness{Timestamp: x.written[c], LocalTime: row.NoDeletionTime}}
}

func (x *rangeTrial) run() {
	for x.publish(x.addDeletions) != nil {
		if x.rand.IntN(4) == 0 {
			_ = x.publish(x.addRow) // a failure is one more case
		}
	}
	newest := int64(0)
	for _, c := range x.deletions {
		newest = max(newest, c.written.Deletion.Timestamp)
	}
	for i, at := range x.written {
		if _, ok := x.consumer[int32(i)]; !ok && at > newest {
			x.t.Errorf("seed %d: the consumer lacks the survivor %d", x.seed, i)
		}
	}
	for _, c := range x.attempt {
		if c.applied {
			x.checkApplied(c.written.Deletion)
		} else if x.reliable {
			x.t.Errorf("seed %d: a deletion that all reads had does not count as applied", x.seed)
		}
	}
}

func (x *rangeTrial) checkApplied(d row.Deletion) {
	for i, at := range x.written {
		if _, ok := x.consumer[int32(i)]; ok && d.Covers(at) {
			x.t.Errorf("seed %d: the consumer keeps the deleted row %d", x.seed, i)
		}
		if !isPurgeable(d) && x.repaired[i] < d.Timestamp {
			x.t.Errorf("seed %d: no read has found the deletion at row %d", x.seed, i)
		}
	}
}

func (x *rangeTrial) publish(add func(*batch) error) error {
	x.lane.out = x
	x.lane.size = batchSize{1 + x.rand.IntN(2), 2}
	b := x.lane.newBatch(x.state)
	if err := add(b); err != nil {
		return err
	}
	return b.flush(x.t.Context())
}

func (x *rangeTrial) addDeletions(b *batch) error {
	x.attempt = slices.Clone(x.deletions)
	x.rand.Shuffle(len(x.attempt), func(i, j int) { x.attempt[i], x.attempt[j] = x.attempt[j], x.attempt[i] })
	x.attempt = x.attempt[:1+x.rand.IntN(len(x.attempt))]
	first := b.groupDeletions(x.attempt)[0]
	b.newRead(x.table, nil).selectRange(x.attempt)
	x.checkSkipped(x.rowsBefore(&first.read.command))
	if err := b.runAlone(first.read); err != nil {
		return err
	}
	return b.addRangeDeletion(x.t.Context(), first)
}

func (x *rangeTrial) rowsBefore(c *row.Command) (n int) {
	for n < len(x.written) && bytes.Compare(x.rowAt(n).Clustering.Order, c.After) <= 0 {
		n++
	}
	return n
}

// checkSkipped checks the first rows, for which an attempt does not read its reporters.
func (x *rangeTrial) checkSkipped(count int) {
	if slices.ContainsFunc(x.deletions, func(c *change) bool { return isPurgeable(c.written.Deletion) }) {
		return
	}
	for _, c := range x.attempt {
		if count > 0 && slices.Min(x.repaired[:count]) < c.written.Deletion.Timestamp {
			x.t.Errorf("seed %d: an attempt skips rows at which no read has found its deletion", x.seed)
		}
	}
}

// addRow adds the event of another change in the range.
func (x *rangeTrial) addRow(b *batch) error {
	if c := x.rand.IntN(len(x.written)); !x.nextDeletion().Covers(x.written[c]) {
		builder := imageBuilder{expansionMax: 1 << 20}
		b.addRow(new(builder.image(b.encoder.layoutsOf(x.table), intOf(1), x.rowAt(c), b.now)), nil)
	}
	return nil
}

// nextDeletion returns the newest deletion that the replicas of the next read have.
func (x *rangeTrial) nextDeletion() row.Deletion {
	newest := row.Live()
	for _, c := range x.deletions {
		if d := c.written.Deletion; (x.reliable || x.rand.IntN(4) > 0) && d.Supersedes(newest) {
			newest = d
		}
	}
	return newest
}

// ReadFrom implements Coordinator.
func (x *rangeTrial) ReadFrom(_ []*ring.Node, r *coord.Read) {
	from := x.rowsBefore(r.Command)
	isNew := func(c *change) bool { return !slices.Contains(x.began, c) }
	if x.reliable && from < x.lastPage && !slices.ContainsFunc(x.attempt, isNew) {
		x.t.Errorf("seed %d: the deletions go back from row %d to %d", x.seed, x.lastPage, from)
	}
	x.lastPage = from
	if from == 0 {
		x.began = x.attempt
	}
	r.Err = errInjected
	if x.rand.IntN(4) > 0 {
		r.Err = r.Done.Partitions(&onePartition{p: x.page(from, r.Command.Limits.Rows)})
	}
	r.Done.ReadDone(r)
}

func (x *rangeTrial) page(from, limit int) *fakePartition {
	d := x.nextDeletion()
	shown := d
	if isPurgeable(d) {
		shown = row.Live()
	}
	p, deleted := &fakePartition{deletion: row.Live()}, x.deletions[0].span
	hasMarkers := deleted.start.Size > 0 && !shown.IsLive()
	if hasMarkers {
		start := deleted.start
		if from > 0 && x.rand.IntN(2) == 0 { // a tombstone need not be trimmed to the page
			start = x.bound(from-1, true)
		}
		start.After = shown
		p.items = append(p.items, row.Unfiltered{Marker: &start})
	} else {
		p.deletion = shown
	}
	for i, at := range x.written {
		inPage := i >= from && limit > 0
		if inPage || !hasMarkers {
			x.repaired[i] = max(x.repaired[i], shown.Timestamp)
		}
		if inPage && !d.Covers(at) {
			p.items = append(p.items, row.Unfiltered{Row: x.rowAt(i)})
			limit--
		}
	}
	if hasMarkers {
		end := deleted.end
		end.Before = shown
		p.items = append(p.items, row.Unfiltered{Marker: &end})
	}
	return p
}

// Send implements sink.Sink. After a failure, the consumer has the first events.
func (x *rangeTrial) Send(_ context.Context, events []sink.Event) error {
	for _, one := range events {
		if x.rand.IntN(10) == 0 {
			return errInjected
		}
		var e struct {
			Op, Below string
			Key       struct{ C int32 }
		}
		if err := json.Unmarshal(one.Value, &e); err != nil {
			x.t.Fatal(err)
		}
		if e.Op == "r" {
			x.consumer[e.Key.C] = one.Version
		}
		for c, version := range x.consumer {
			if version < e.Below {
				delete(x.consumer, c)
			}
		}
	}
	return nil
}

// Close implements sink.Sink.
func (*rangeTrial) Close() {}

type fakePartition struct {
	deletion row.Deletion
	items    []row.Unfiltered
}

func (*fakePartition) Key() row.Key             { return row.Key{Bytes: intOf(1)} }
func (p *fakePartition) Deletion() row.Deletion { return p.deletion }
func (*fakePartition) StaticRow() *row.Row      { return nil }
func (*fakePartition) Close() error             { return nil }

func (p *fakePartition) Next() (item *row.Unfiltered, _ error) {
	if len(p.items) > 0 {
		item, p.items = &p.items[0], p.items[1:]
	}
	return item, nil
}

type onePartition struct{ p row.Partition }

func (*onePartition) Close() error { return nil }

func (o *onePartition) Next() (p row.Partition, _ error) {
	p, o.p = o.p, nil
	return p, nil
}
