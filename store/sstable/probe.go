package sstable

import (
	"bytes"
	"context"
	"math/rand/v2"

	"helenus/internal/cql/types"
	"helenus/store/row"
)

// Probe is a small part of an SSTable that stands for a share of its bytes.
type Probe struct {
	Share float64 // the shares of all probes add up to 1
	Parts []ProbePart
}

// ProbePart is a partition, or a slice of a large one.
type ProbePart struct {
	Key  row.Key
	Rows row.Slice
	// AssumedBytes is the size on disk by which a whole partition was chosen. It is too high if the partition compresses
	// better than the rest of its chunk, and too low if worse. It is 0 for a slice, whose partition has its own chunks.
	AssumedBytes float64
}

// ProbeLimits are the size of a sample.
type ProbeLimits struct {
	Probes int // about how many probes there are
	Keys   int // the most partitions in one probe
	// Bytes is the uncompressed size at which a probe takes no further partition. Of a larger partition, it takes only
	// some blocks.
	Bytes int64
}

// probedBlockBytes is the size that a block of a large partition is assumed to have.
const probedBlockBytes = 16 << 10

// Probes returns a stratified random sample of the SSTable. A probe has neighboring partitions, so that reading it
// takes few seeks, or else some blocks of one large partition. Strata have equal bytes and not equal numbers of keys,
// so a partition that takes much of the SSTable is never missed.
//
// It reads a few index entries per probe, and never reads Data.db.
func (t *Table) Probes(ctx context.Context, limits ProbeLimits, r *rand.Rand) ([]Probe, error) {
	if t.openErr != nil {
		return nil, t.openErr
	}

	total := t.sampledBytes()
	sampler := &byteSampler{table: t, grain: total / float64(limits.Probes), rand: r, bySize: true}
	strata, err := sampler.stratify(ctx)
	if err != nil {
		return nil, err
	}

	p := &prober{partition: t.partition(ReadOptions{}), rand: r, limits: limits}
	defer func() { _ = p.Close() }() // read-only
	p.decoder.table = t.Schema()

	probes := make([]Probe, len(strata))
	for i, s := range strata {
		probes[i].Share = s.bytes / total
		blocks := max(1, int(probes[i].Share*float64(limits.Probes))) * int(max(1, limits.Bytes/probedBlockBytes))
		probes[i].Parts, err = p.partsAt(s.indexOffset, blocks)
		if err != nil {
			return nil, err
		}
	}
	return probes, nil
}

// prober is a call of Probes. It uses only the index of its partition.
type prober struct {
	*partition
	rand   *rand.Rand
	limits ProbeLimits
}

// partsAt returns the parts of a probe that begins with the index entry at an offset. If that entry's partition is
// large, the parts are that many of its blocks.
func (p *prober) partsAt(offset int64, blocks int) (parts []ProbePart, err error) {
	var taken int64
	for len(parts) < p.limits.Keys && taken < p.limits.Bytes && offset < p.table.index.size {
		e, size, err := p.entryAt(offset)
		if err != nil {
			return nil, err
		}

		key := row.Key{Prefix: p.table.opts.Partitioner.Prefix(e.key), Bytes: e.key}
		if size > p.limits.Bytes && len(parts) > 0 {
			break
		}
		if size > p.limits.Bytes && e.size > 0 {
			return p.blocksOf(key, &e, blocks)
		}

		assumed, err := p.assumedBytes(offset, &e, size)
		if err != nil {
			return nil, err
		}

		parts = append(parts, ProbePart{Key: key, AssumedBytes: assumed})
		taken += size
		offset = e.promoted + e.size
	}
	return parts, nil
}

// assumedBytes returns the ProbePart.AssumedBytes of a result of entryAt.
func (p *prober) assumedBytes(offset int64, e *indexEntry, size int64) (float64, error) {
	start, err := p.table.bytesBefore(offset, e.dataPos)
	if err != nil {
		return 0, err
	}
	end, err := p.table.bytesBefore(e.promoted+e.size, e.dataPos+size)
	return end - start, err
}

// entryAt returns the index entry at an offset, which owns its key, and the uncompressed size of its partition.
func (p *prober) entryAt(offset int64) (e indexEntry, size int64, err error) {
	w, dataBytes := &p.index.window, p.table.data.size
	w.seek(offset)
	if err := readEntry(w, &e, dataBytes); err != nil {
		return e, 0, err
	}
	e.key = bytes.Clone(e.key)

	if e.promoted+e.size >= p.table.index.size {
		return e, dataBytes - e.dataPos, nil
	}

	var next indexEntry
	w.seek(e.promoted + e.size)
	err = readEntry(w, &next, dataBytes)
	return e, next.dataPos - e.dataPos, err
}

// blocksOf returns up to count evenly spaced blocks of a partition that has a promoted index.
func (p *prober) blocksOf(key row.Key, e *indexEntry, count int) ([]ProbePart, error) {
	p.index.set(e)
	if err := p.index.parse(p.table.layout); err != nil {
		return nil, err
	}

	parts := make([]ProbePart, min(count, p.index.count))
	stride := p.index.count / len(parts)
	for i := range parts {
		block := i*p.index.count/len(parts) + p.rand.IntN(stride)
		start, err := p.boundBefore(block)
		if err != nil {
			return nil, err
		}
		end, err := p.boundBefore(block + 1)
		if err != nil {
			return nil, err
		}
		parts[i] = ProbePart{Key: key, Rows: row.Slice{Start: start, End: end}}
	}
	return parts, nil
}

// boundBefore returns the Order of the bound at which a block begins, or nil at the edges of the partition.
func (p *prober) boundBefore(block int) ([]byte, error) {
	x := &p.index
	if block == 0 || block == x.count {
		return nil, nil
	}

	info, err := x.at(block)
	if err != nil {
		return nil, err
	}
	order, err := x.prefix(&byteCursor{b: info}, p.partition)
	if err != nil {
		return nil, x.window.file.corrupt(x.window.pos, err)
	}

	if _, isBound := boundAfter(info[0]); isBound {
		return bytes.Clone(order), nil
	}
	table := p.decoder.table
	return types.AppendBound(nil, table.ClusteringTypes(), table.ClusteringReversed(), x.values, false /* after */), nil
}
