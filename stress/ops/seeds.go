package ops

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"helenus/stress/gen"
)

// Population specifies which partitions operations use.
type Population struct {
	// Partitions are numbered. They are used in sequence from Low to High, unless Dist is set, in which case their
	// numbers are drawn from it.
	Low, High int64
	Dist      gen.Spec
	Once      bool // end the load at High instead of starting over at Low
	// Lookback, if set, makes reads use recently written partitions. Each read draws a number n from it, and uses the
	// partition that was written n successful writes ago.
	Lookback gen.Spec
	// Visits is the number of inserts over which the rows of one partition are spread. Partitions that still need
	// visits wait in a pool. Each insert draws an index into the pool from Revisit, and starts a new partition if the
	// pool is not that large, so the range of Revisit also limits the size of the pool.
	Visits, Revisit gen.Spec
	// Share is this client's part of the sequence.
	Share Share
}

// RevisitDefault is the default of cassandra-stress for Population.Revisit. The range of Revisit also determines how
// seeds are scaled (see NewSeeds), so changing it changes the generated keys.
const RevisitDefault = "uniform(1..1M)"

// Seeds decides which partition each operation uses. A partition is identified by its seed, the number from which
// gen.Table generates its key and rows. Seeds is safe for concurrent use.
type Seeds struct {
	Population
	multiplier int64
	count      int64
	next       atomic.Int64
	partial    bool // a partition may take several visits
	offset     int64

	mu      sync.Mutex       // guards the fields below
	pool    []*visit         // incomplete partitions that are waiting for a visit
	rows    map[int64]*visit // incomplete partitions, by seed
	written writeLog         // used only with Lookback
	// incomplete counts the partitions that are in the pool, or of which an insert in flight writes a part.
	incomplete int
}

// visit is the part of a partition that one insert writes. It is the whole partition unless Population.Visits is above
// 1.
type visit struct {
	seed   int64
	number int64 // sequence number of the write
	visits int64
	first  int // first row
	end    int // one past the last row
	last   bool
	again  bool // this is not the partition's first visit
}

// poolMax limits the number of incomplete partitions.
const poolMax = 1 << 24

// NewSeeds validates a population and returns its Seeds.
func NewSeeds(p Population) (*Seeds, error) {
	if p.Revisit.IsZero() {
		p.Revisit = gen.MustSpec(RevisitDefault)
	}
	if p.Visits.IsZero() {
		p.Visits = gen.Fixed(1)
	}

	s := &Seeds{Population: p, count: p.High - p.Low + 1, rows: map[int64]*visit{}}
	low, high := gen.Bounds(p.Revisit.New())
	if low < 0 || high-low >= math.MaxInt32 {
		return nil, fmt.Errorf("revisit %s: the range must be non-negative and shorter than %d", p.Revisit,
			math.MaxInt32)
	}
	s.offset = low
	s.multiplier = seedMultiplier(1 + high - low)

	if low, high = gen.Bounds(p.Visits.New()); low < 1 || high > 1<<24 {
		return nil, fmt.Errorf("visits %s: must be 1 to %d", p.Visits, 1<<24)
	}
	s.partial = high > 1

	if !p.Lookback.IsZero() {
		if p.Dist.IsZero() {
			if _, high = gen.Bounds(p.Lookback.New()); high > s.count {
				return nil, fmt.Errorf("read-lookback %s: the sequence has only %d partitions", p.Lookback, s.count)
			}
		} else {
			return nil, fmt.Errorf("read-lookback needs a sequence (seq=), not %s", p.Dist)
		}
	}
	return s, nil
}

// seedMultiplier scales the seeds as cassandra-stress does, so that small populations still have long keys.
func seedMultiplier(revisits int64) int64 {
	scale := math.Floor(math.Pow(10, 22-math.Log10(float64(revisits))) + 0.5)
	if scale >= math.MaxInt64 {
		// The conversion would depend on the processor. On arm64, all seeds would then generate the same partition.
		return math.MinInt64 + 1
	}
	return 1 + int64(scale)
}

// streams holds one operation's own random streams for the distributions of a Population, since a gen.Dist cannot be
// shared between goroutines.
type streams struct{ dist, lookback, visits, revisit gen.Dist }

func (s *Seeds) newStreams(r *rand.Rand) streams {
	begin := func(spec gen.Spec) gen.Dist {
		if spec.IsZero() {
			return nil
		}
		d := spec.New()
		d.Seed(r.Int64())
		return d
	}
	return streams{begin(s.Dist), begin(s.Lookback), begin(s.Visits), begin(s.Revisit)}
}

// fresh returns the next partition from the sequence or distribution.
func (s *Seeds) fresh(d *streams) (v visit, ok bool) {
	if d.dist != nil {
		return visit{seed: d.dist.Next() * s.multiplier, visits: 1}, true
	}
	n := s.next.Add(1) - 1
	if s.Once && s.Share.position(n) >= s.count {
		return v, false
	}
	return visit{seed: s.seedAt(n), number: n, visits: 1}, true
}

// seedAt returns the n-th seed of this client's part of the sequence.
func (s *Seeds) seedAt(n int64) int64 { return (s.Low + s.Share.position(n)%s.count) * s.multiplier }

// write chooses the partition for an insert: either a new one, or one from the pool that earlier inserts have only
// partly written. It returns false if the sequence has ended.
func (s *Seeds) write(d *streams) (visit, bool) {
	if !s.partial {
		return s.fresh(d)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	index := int(d.revisit.Next() - s.offset)
	if index >= len(s.pool) {
		if v, ok := s.fresh(d); ok {
			v.visits = d.visits.Next()
			s.incomplete++
			return v, true
		}
		if len(s.pool) == 0 {
			return visit{}, false
		}
		index %= len(s.pool) // the sequence has ended, so complete the remaining partitions
	}
	v := s.pool[index]
	s.pool[index] = s.pool[len(s.pool)-1]
	s.pool = s.pool[:len(s.pool)-1]
	return *v, true
}

// completing reports whether the sequence has ended, but some of its partitions still lack rows.
func (s *Seeds) completing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Once && s.Share.position(s.next.Load()) >= s.count && s.incomplete > 0
}

// share returns the rows [first, end) that this visit writes, out of the partition's total.
func (v *visit) share(rows int) (first, end int) {
	v.end = rows
	if v.visits > 1 {
		v.end = min(rows, v.first+max(1, (rows+int(v.visits)-1)/int(v.visits)))
	}
	v.last = v.end >= rows
	return v.first, v.end
}

// wrote records that the insert for visit v has ended with the error err, which may be nil. If the partition still has
// unwritten rows, it goes back into the pool.
func (s *Seeds) wrote(v visit, err error) {
	if !s.partial && s.Lookback.IsZero() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.Lookback.IsZero() && !v.again {
		s.written.record(v.number, err == nil)
	}
	if !s.partial {
		return
	}
	v.again = true
	if err == nil {
		v.first = v.end
	}
	if complete := v.last && err == nil; complete || len(s.pool) >= poolMax {
		delete(s.rows, v.seed)
		s.incomplete--
		return
	}
	s.pool = append(s.pool, &v)
	s.rows[v.seed] = &v
}

// read chooses the partition for a query. ok is false if the sequence has ended. notYet is true if reads are restricted
// to written partitions by Lookback, but no write has succeeded yet.
func (s *Seeds) read(d *streams) (v visit, ok, notYet bool) {
	if d.lookback == nil {
		v, ok = s.fresh(d)
		return v, ok, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.written.succeeded == 0 {
		return v, true, true
	}
	n := s.written.back(max(d.lookback.Next(), 1))
	return visit{seed: s.seedAt(n), number: n}, true, false
}

// rowsOf returns how many of a partition's rows have been written so far.
func (s *Seeds) rowsOf(seed int64, rows int) int {
	if !s.partial {
		return rows
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.rows[seed]; v != nil && v.first > 0 {
		return min(rows, v.first)
	}
	return rows
}

// Some returns the next n seeds of the sequence, or n random ones from the distribution.
func (s *Seeds) Some(n int) []int64 {
	d := s.newStreams(rand.New(rand.NewPCG(1, 1)))
	var all []int64
	for range n {
		v, _ := s.fresh(&d)
		all = append(all, v.seed)
	}
	return all
}
