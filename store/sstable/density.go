package sstable

import (
	"context"
	"math/rand/v2"

	"helenus/internal/token"
)

// density is a result of SampleBytes.
type density struct {
	grain   float64
	samples []token.Sample
}

// densitySamplesMin is how many samples even a small SSTable gets.
const densitySamplesMin = 16

// SampleBytes returns where on the ring the bytes of Data.db and Index.db are. The samples are in token order, and each
// has at most twice grain bytes, unless it is a single partition. The caller must not modify them.
//
// It bisects the summary, reads about one index entry per sample, and never reads Data.db. The result is remembered.
func SampleBytes(ctx context.Context, t *Table, grain float64) ([]token.Sample, error) {
	if t.unreadable != nil {
		return nil, t.unreadable
	}
	total := float64(t.data.stored + t.index.size)
	grain = min(grain, total/densitySamplesMin)
	if known := t.density.Load(); known != nil && known.grain <= 2*grain && grain <= 4*known.grain {
		return known.samples, nil
	}
	s := &byteSampler{t: t, density: density{grain: grain}, summary: t.summary.reader(ReadOptions{}),
		rand: rand.New(rand.NewPCG(uint64(total), t.FirstKey().Prefix)), table: t.o.Table.Name}
	defer s.summary.close()
	s.index.open(t.index, ReadOptions{})
	defer s.index.close()
	if err := s.bisect(ctx, summaryMark{}, summaryMark{t.summary.count, t.index.size, total}); err != nil {
		return nil, err
	}
	t.density.Store(&density{grain, s.samples})
	return s.samples, nil
}

// byteSampler is a call of SampleBytes. A sample gets the token of a random one of its partitions. With the first or
// the middle one, many small SSTables would all have their samples in the same places.
type byteSampler struct {
	density
	t       *Table
	table   string
	summary *sampleReader
	index   window
	entry   indexEntry
	rand    *rand.Rand
}

// summaryMark is the start of the partition of a summary entry, or the end of the SSTable.
type summaryMark struct {
	number      int
	indexOffset int64
	bytesBefore float64
}

func (s *byteSampler) bisect(ctx context.Context, from, to summaryMark) (err error) {
	switch bytes, entries := to.bytesBefore-from.bytesBefore, to.number-from.number; {
	case ctx.Err() != nil || entries == 0:
		return ctx.Err()
	case bytes <= s.grain:
		key, _, err := s.summary.read(from.number + s.rand.IntN(entries))
		s.add(key, bytes)
		return err
	case entries == 1:
		return s.scan(from, to)
	}
	middle := summaryMark{number: (from.number + to.number) / 2}
	if _, middle.indexOffset, err = s.summary.read(middle.number); err != nil {
		return err
	}
	if middle.bytesBefore, err = s.readEntry(middle.indexOffset); err != nil {
		return err
	}
	if err := s.bisect(ctx, from, middle); err != nil {
		return err
	}
	return s.bisect(ctx, middle, to)
}

// scan samples the partitions between two neighboring summary entries.
func (s *byteSampler) scan(from, to summaryMark) error {
	var key, chosen []byte
	var sum float64
	start, err := s.readEntry(from.indexOffset)
	for more := true; more && err == nil; {
		key = append(key[:0], s.entry.key...)
		next, end := s.entry.promoted+s.entry.size, to.bytesBefore
		if more = next < to.indexOffset; more {
			end, err = s.readEntry(next)
		}
		if sum+end-start > s.grain {
			s.add(chosen, sum)
			sum = 0
		}
		if sum += end - start; s.rand.Float64()*sum <= end-start {
			chosen = append(chosen[:0], key...)
		}
		start = end
	}
	s.add(chosen, sum)
	return err
}

// readEntry reads an index entry, and returns the bytes on disk that precede its partition.
func (s *byteSampler) readEntry(offset int64) (bytesBefore float64, err error) {
	data := s.t.data
	s.index.seek(offset)
	if err := readEntry(&s.index, &s.entry, data.size); err != nil {
		return 0, err
	}
	number := s.entry.dataPos / data.blockSize
	block, err := data.locate(number, false)
	within := float64(s.entry.dataPos%data.blockSize) / float64(data.blockLen(number))
	return float64(offset+block.offset) + within*float64(block.size), err
}

func (s *byteSampler) add(key []byte, bytes float64) {
	if bytes > 0 {
		s.samples = append(s.samples, token.NewSample(s.t.o.Partitioner, key, bytes, s.table))
	}
}
