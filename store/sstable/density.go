package sstable

import (
	"context"
	"math/rand/v2"
	"slices"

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
	if t.openErr != nil {
		return nil, t.openErr
	}
	total := t.sampledBytes()
	grain = min(grain, total/densitySamplesMin)
	if known := t.density.Load(); known != nil && known.grain <= 2*grain && grain <= 4*known.grain {
		return known.samples, nil
	}

	sampler := &byteSampler{table: t, grain: grain, rand: rand.New(rand.NewPCG(uint64(total), t.FirstKey().Prefix))}
	strata, err := sampler.stratify(ctx)
	if err != nil {
		return nil, err
	}

	var samples []token.Sample
	for _, s := range strata {
		samples = append(samples, token.NewSample(t.opts.Partitioner, s.key, s.bytes, t.opts.Table.Name))
	}
	t.density.Store(&density{grain, samples})
	return samples, nil
}

// sampledBytes returns the size of Data.db and Index.db, which is the sum of all strata.
func (t *Table) sampledBytes() float64 { return float64(t.data.stored + t.index.size) }

// stratum is a series of neighboring partitions, and a random one of them. With the first or the middle one, many small
// SSTables would all have their samples in the same places.
type stratum struct {
	bytes       float64 // on disk
	key         []byte
	indexOffset int64 // of the key's entry
}

// byteSampler divides an SSTable into strata of about grain bytes.
type byteSampler struct {
	table *Table
	grain float64
	rand  *rand.Rand
	// bySize gives each partition of a stratum a chance that is proportional to its size. It takes more reads.
	bySize bool

	strata  []stratum
	summary *sampleReader
	index   window
	entry   indexEntry
}

// stratify returns the strata in token order.
func (s *byteSampler) stratify(ctx context.Context) ([]stratum, error) {
	t := s.table
	s.summary = t.summary.reader(ReadOptions{})
	defer s.summary.close()
	s.index.open(t.index, ReadOptions{})
	defer s.index.close()

	err := s.bisect(ctx, summaryMark{}, summaryMark{t.summary.count, t.index.size, t.sampledBytes()})
	return s.strata, err
}

// summaryMark is the start of the partition of a summary entry, or the end of the SSTable.
type summaryMark struct {
	number      int
	indexOffset int64
	bytesBefore float64
}

func (s *byteSampler) bisect(ctx context.Context, from, to summaryMark) error {
	switch bytes, entries := to.bytesBefore-from.bytesBefore, to.number-from.number; {
	case ctx.Err() != nil || entries == 0:
		return ctx.Err()
	case entries == 1 && (bytes > s.grain || s.bySize):
		return s.scan(from, to)
	case bytes <= s.grain && s.bySize:
		return s.descend(from, to)
	case bytes <= s.grain:
		key, offset, err := s.summary.read(from.number + s.rand.IntN(entries))
		s.add(stratum{bytes: bytes, key: key, indexOffset: offset})
		return err
	}

	middle, err := s.between(from, to)
	if err != nil {
		return err
	}
	if err := s.bisect(ctx, from, middle); err != nil {
		return err
	}
	return s.bisect(ctx, middle, to)
}

// between returns the summary entry in the middle of two others.
func (s *byteSampler) between(from, to summaryMark) (middle summaryMark, err error) {
	middle.number = (from.number + to.number) / 2
	_, middle.indexOffset, err = s.summary.read(middle.number)
	if err != nil {
		return middle, err
	}
	middle.bytesBefore, err = s.readEntry(middle.indexOffset)
	return middle, err
}

// descend adds one stratum, whose partition is near a random one of its bytes.
func (s *byteSampler) descend(from, to summaryMark) error {
	bytes := to.bytesBefore - from.bytesBefore
	target := from.bytesBefore + s.rand.Float64()*bytes
	for to.number-from.number > 1 {
		middle, err := s.between(from, to)
		if err != nil {
			return err
		}
		if target < middle.bytesBefore {
			to = middle
		} else {
			from = middle
		}
	}

	before := len(s.strata)
	if err := s.scan(from, to); err != nil || len(s.strata) == before {
		return err
	}
	s.strata = s.strata[:before+1]
	s.strata[before].bytes = bytes
	return nil
}

// scan samples the partitions between two neighboring summary entries.
func (s *byteSampler) scan(from, to summaryMark) error {
	var key []byte
	var current stratum
	offset := from.indexOffset
	start, err := s.readEntry(offset)
	for more := true; more && err == nil; {
		key = append(key[:0], s.entry.key...)
		next, end := s.entry.promoted+s.entry.size, to.bytesBefore
		if more = next < to.indexOffset; more {
			end, err = s.readEntry(next)
		}

		if current.bytes+end-start > s.grain {
			s.add(current)
			current.bytes = 0
		}

		// Each partition is chosen with a probability that is proportional to its size.
		current.bytes += end - start
		if s.rand.Float64()*current.bytes <= end-start {
			current.key = append(current.key[:0], key...)
			current.indexOffset = offset
		}
		start = end
		offset = next
	}
	s.add(current)
	return err
}

// readEntry reads an index entry, and returns the bytes on disk that precede its partition.
func (s *byteSampler) readEntry(offset int64) (bytesBefore float64, err error) {
	s.index.seek(offset)
	if err := readEntry(&s.index, &s.entry, s.table.data.size); err != nil {
		return 0, err
	}
	return s.table.bytesBefore(offset, s.entry.dataPos)
}

// bytesBefore returns the bytes on disk that precede an offset in Index.db and a position in the uncompressed data. It
// assumes that all of a chunk compresses equally well.
func (t *Table) bytesBefore(indexOffset, dataPos int64) (float64, error) {
	data := t.data
	if dataPos >= data.size {
		return float64(indexOffset + data.stored), nil
	}

	number := dataPos / data.blockSize
	block, err := data.locate(number, false)
	within := float64(dataPos%data.blockSize) / float64(data.blockLen(number))
	return float64(indexOffset+block.offset) + within*float64(block.size), err
}

func (s *byteSampler) add(x stratum) {
	if x.bytes > 0 {
		x.key = slices.Clone(x.key)
		s.strata = append(s.strata, x)
	}
}
