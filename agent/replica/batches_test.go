package replica

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// batchTable is a model of system.batches, with the StoredBatches that follows it.
type batchTable struct {
	random  *rand.Rand
	state   *meta.State
	stored  *StoredBatches
	repairs []meta.Repair // one for each table and range

	rows  map[byte]*modelBatch // by the first byte of the ID
	scans []*modelScan
}

type modelBatch struct {
	id      [16]byte
	began   meta.WriteStart
	table   schema.TableID
	key     []byte
	isNoted bool // its write has completed
}

func (b *modelBatch) mutation() []byte {
	return row.AppendMutation(nil, row.AppendEmptyUpdate(nil, b.table, b.key))
}

// modelScan reads one key in one step, and reports it in the next.
type modelScan struct {
	next     byte
	read     *modelBatch
	complete func()
}

const modelKeys = 8

func newBatchTable(seed uint64, scopesMax int) *batchTable {
	tokens := []token.Token{token.FromInt64(-1 << 62), token.FromInt64(0), token.FromInt64(1 << 62)}
	m := &batchTable{
		random: rand.New(rand.NewPCG(seed, 0)),
		state: &meta.State{Partitioner: token.Murmur3Partitioner{},
			Topology: ring.NewTopology([]ring.Node{{State: ring.Normal, Tokens: tokens}})},
		stored: newStoredBatches(scopesMax),
		rows:   map[byte]*modelBatch{},
	}
	for table := range byte(2) {
		for i, right := range tokens {
			m.repairs = append(m.repairs, meta.Repair{Tables: []schema.TableID{{table}}, Before: 1000,
				Ranges: token.Normalize([]token.Range{{Left: tokens[(i+2)%3], Right: right}}),
				Cutoff: meta.Cutoff{Epoch: 1000}})
		}
	}
	return m
}

// advance takes the batch with a key one step further: it becomes readable, its write completes, or it is deleted.
func (m *batchTable) advance(key byte, step int) {
	b := m.rows[key]
	switch {
	case b == nil:
		m.rows[key] = &modelBatch{
			id:    [16]byte{key, byte(step), byte(step >> 8)},
			began: meta.WriteStart{Millis: 1 + m.random.Int64N(1.2e6), Epoch: meta.Epoch(m.random.IntN(1200))},
			table: schema.TableID{byte(m.random.IntN(2))},
			key:   []byte{byte(m.random.IntN(256))},
		}
	case !b.isNoted:
		summary := batchSummary{began: b.began}
		summary.addMutation(m.state, b.mutation())
		m.stored.add(b.id, summary)
		b.isNoted = true
	default:
		delete(m.rows, key)
		m.stored.remove(b.id)
	}
}

// advanceScan takes one step of a scan, and reports whether it has completed.
func (m *batchTable) advanceScan(s *modelScan) bool {
	if b := s.read; b != nil {
		m.stored.Found(m.state, b.id, b.began, [][]byte{b.mutation()})
		s.read = nil
		return false
	}
	if s.next == modelKeys {
		s.complete()
		return true
	}
	s.read = m.rows[s.next]
	s.next++
	return false
}

func (m *batchTable) scanAll() {
	for s := (&modelScan{complete: m.stored.BeginScan()}); !m.advanceScan(s); {
	}
}

// needed returns the least changes that admit the batches whose writes have completed.
func (m *batchTable) needed() (changes []meta.LowerRepair) {
	for i := range m.repairs {
		r := &m.repairs[i]
		c := r.Unlowered()
		for _, b := range m.rows {
			if b.isNoted && r.Covers(b.table, m.state.Partitioner.Token(b.key)) {
				c = c.Admitting(r, b.began)
			}
		}
		changes = append(changes, c)
	}
	return changes
}

// Batches come and go while scans overlap and fail. Repairs must always admit the stored batches. They must be lowered no
// further than that if the batches fit into memory and the node has not restarted, and otherwise after two scans.
func TestRandomStoredBatches(t *testing.T) {
	admits := func(got, want meta.LowerRepair) bool {
		return got.Before <= want.Before && (want.Epoch == 0 || (got.Epoch != 0 && got.Epoch <= want.Epoch))
	}
	for seed := range uint64(200) {
		scopesMax := []int{0, 2, modelKeys}[seed%3]
		m := newBatchTable(seed, scopesMax)
		m.scanAll()
		isExact := scopesMax == modelKeys
		for step := range 1000 {
			switch n := m.random.IntN(1000); {
			case n < 300:
				m.advance(byte(m.random.IntN(modelKeys)), step)
			case n < 302:
				m.stored = newStoredBatches(scopesMax)
				m.scans = nil
				isExact = false
			case n < 310 && len(m.scans) > 0:
				m.scans = m.scans[1:]
			case n < 350 || len(m.scans) == 0:
				m.scans = append(m.scans, &modelScan{complete: m.stored.BeginScan()})
			default:
				if i := m.random.IntN(len(m.scans)); m.advanceScan(m.scans[i]) {
					m.scans = slices.Delete(m.scans, i, i+1)
				}
			}
			got, want := m.stored.LowerRepairs(m.repairs), m.needed()
			if !slices.EqualFunc(got, want, admits) || (isExact && !slices.Equal(got, want)) {
				t.Fatalf("seed %d, step %d: got %v, want %v", seed, step, got, want)
			}
		}
		maps.DeleteFunc(m.rows, func(_ byte, b *modelBatch) bool { return !b.isNoted })
		m.scanAll()
		m.scanAll()
		if got, want := m.stored.LowerRepairs(m.repairs), m.needed(); !slices.Equal(got, want) {
			t.Fatalf("seed %d, after two scans: got %v, want %v", seed, got, want)
		}
	}
}

func TestBacklogOfStoredBatches(t *testing.T) {
	const listed, all = 2, 5
	m := newBatchTable(1, listed)
	scan := func(batches byte) {
		complete := m.stored.BeginScan()
		for i := range batches {
			b := modelBatch{key: []byte{i}}
			m.stored.Found(m.state, [16]byte{i}, meta.WriteStart{Millis: 1000 + int64(i)}, [][]byte{b.mutation()})
		}
		complete()
	}

	for range 2 {
		scan(all)
		one := modelBatch{key: []byte{0}}
		want := BatchBacklog{Count: all, SizeBytes: all * int64(len(one.mutation())), Oldest: time.UnixMilli(1000)}
		if got := m.stored.Backlog(); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	scan(0)
	if got := m.stored.Backlog(); got != (BatchBacklog{}) {
		t.Errorf("after the replay, got %+v", got)
	}
}
