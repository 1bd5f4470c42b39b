package compact

import (
	"bytes"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/sstable"
)

const (
	modelSlots      = 256 // equal parts of the ring
	slotWidth       = 1 << 56
	modelShardBytes = 64 << 20
)

// model is a table whose SSTables are only sizes: the bytes that each has in each slot of the ring.
type model struct {
	o      Options
	s      State
	tables []Info
	data   map[sstable.Descriptor][]int64
}

func newModel(t *testing.T, options map[string]string) *model {
	o, err := ParseOptions(options)
	if err != nil {
		t.Fatal(err)
	}
	if o.Strategy != UnifiedStrategy {
		o.ShardBytes = modelShardBytes
		o.PartBytes = modelShardBytes / 512
	}
	return &model{o: o, s: State{MemtableMinTimestamp: NoMemtable, Compare: bytes.Compare},
		data: map[sstable.Descriptor][]int64{}}
}

func slotToken(slot int) uint64 { return uint64(slot)*slotWidth + slotWidth/2 }

// write adds the data as SSTables, which are cut as the task says.
func (m *model) write(data []int64, timestamp int64, task *Task) {
	var last *Info
	for slot, n := range data {
		if n == 0 {
			continue
		}
		k := key(int64(slotToken(slot)))
		if last == nil || (task.MaxBytes > 0 && last.Bytes >= task.MaxBytes) ||
			len(span{last.Last.Prefix, k.Prefix}.cut(task.Borders)) > 1 {
			m.tables = append(m.tables, Info{ID: sstable.Descriptor{ID: sstable.ID(strconv.Itoa(len(m.data)))},
				First: k, Level: int(task.Level), MaxTimestamp: timestamp, MaxLocalTime: row.NoDeletionTime})
			last = &m.tables[len(m.tables)-1]
			m.data[last.ID] = make([]int64, modelSlots)
		}
		last.Last = k
		last.Bytes += n
		last.Keys += 100
		m.data[last.ID][slot] = n
	}
}

// shardBorders does for the model what Borders does for real SSTables. data begins at the given slot.
func shardBorders(data []int64, slot int) []uint64 {
	var sum int64
	for _, n := range data {
		sum += n
	}
	half := len(data) / 2
	if half == 0 || sum <= modelShardBytes {
		return nil
	}
	return slices.Concat(shardBorders(data[:half], slot), []uint64{uint64(slot+half)*slotWidth - 1},
		shardBorders(data[half:], slot+half))
}

// settle runs compactions until none is needed, and returns their number. It stops at limit.
func (m *model) settle(limit int) (n int) {
	for ; n < limit; n++ {
		task := Pick(m.tables, m.s, m.o)
		if task == nil {
			break
		}
		data, timestamp := make([]int64, modelSlots), int64(0)
		m.tables = slices.DeleteFunc(m.tables, func(t Info) bool {
			if !slices.Contains(task.Inputs, t.ID) {
				return false
			}
			for slot, n := range m.data[t.ID] {
				data[slot] += n
			}
			timestamp = max(timestamp, t.MaxTimestamp)
			return true
		})
		m.s.Rounds.Count(task)
		if m.o.ShardBytes > 0 && !task.Move {
			task.Borders = shardBorders(data, 0)
		}
		m.write(data, timestamp, task)
	}
	return n
}

// TestStrategiesConverge checks that no strategy rewrites data without end. The node owns a few clusters of tokens of
// very different widths, so that halving the ring yields both shards and slivers.
func TestStrategiesConverge(t *testing.T) {
	const limit = 200
	for _, options := range []map[string]string{
		{"class": "SizeTieredCompactionStrategy", "min_sstable_size": "1"},
		{"class": "SizeTieredCompactionStrategy", "min_threshold": "2"},
		{"class": "TimeWindowCompactionStrategy"},
		{"class": "LeveledCompactionStrategy", "sstable_size_in_mb": "32"},
		{"class": "LeveledCompactionStrategy", "sstable_size_in_mb": "256"}, // more than a shard
		{"class": "UnifiedCompactionStrategy", "target_sstable_size": "64MiB", "min_sstable_size": "8MiB"},
	} {
		for seed := range uint64(40) {
			m, chance := newModel(t, options), rand.New(rand.NewPCG(seed, 1))
			flush, owned := make([]int64, modelSlots), []token.Range{}
			for slot := chance.IntN(40); slot < modelSlots-1; slot += 1 + chance.IntN(60) {
				from := slot
				for end := min(slot+1<<chance.IntN(6), modelSlots-1); slot < end; slot++ {
					flush[slot] = 1 << (17 + seed%4)
				}
				owned = append(owned, span{uint64(from) * slotWidth, uint64(slot)*slotWidth - 1}.tokens())
			}
			m.s.Owned = func() []token.Range { return owned }
			for i := range int64(18) {
				const dayMicros = 86400e6
				m.write(flush, i/8*dayMicros, &Task{})
				if m.settle(limit) == limit {
					t.Fatalf("%v, seed %d: still compacting after flush %d", options, seed, i)
				}
			}
		}
	}
}

// TestDisjointPartsAreNotMerged checks that the parts of a parallel flush count as one SSTable, and that the number of
// disjoint SSTables is nevertheless limited.
func TestDisjointPartsAreNotMerged(t *testing.T) {
	options := map[string]string{"class": "SizeTieredCompactionStrategy"}
	flush := slices.Repeat([]int64{32 << 10}, modelSlots)
	m := newModel(t, options)
	quarters := &Task{Borders: []uint64{math.MaxUint64 / 4, math.MaxUint64 / 2, math.MaxUint64 / 4 * 3}}
	for i, want := range []int{4, 8, 12, 4} {
		m.write(flush, 0, quarters)
		m.settle(10)
		if len(m.tables) != want {
			t.Errorf("%d SSTables after flush %d, want %d", len(m.tables), i, want)
		}
	}
	m = newModel(t, options)
	m.write(flush, 0, &Task{MaxBytes: 256 << 10})
	if n := m.settle(10); n != 1 || len(m.tables) != 1 {
		t.Errorf("32 disjoint SSTables became %d in %d compactions", len(m.tables), n)
	}
}
