package repair

import (
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
)

// Large partitions are compared block by block, so that one changed row does not cause a gigabyte to be transferred.
//
// Partitions of medium size have no blocks at first, because saving their blocks would take too much space. But
// replicas hash a partition at different moments, so most of the partitions that are being appended to differ, and only
// in their newest rows. The replicas therefore hash such partitions again, in small blocks.

const (
	// smallBlocksPerBlock gives the size of the blocks of a partition of medium size, from Thresholds.BlockBytes.
	smallBlocksPerBlock = 64
	// smallBlocksBytesMax limits the hashes and bounds of those blocks in a response. It is enough for a whole segment,
	// unless the clustering keys are long.
	smallBlocksBytesMax = 2 * rowsBytesMax
	// mediumPartitionsMax is how many such partitions are repaired at once. Each takes a round trip.
	mediumPartitionsMax = 4
)

// blockDifference is a partition with the spans in which its replicas may differ.
type blockDifference struct {
	key   []byte
	spans []row.Span
}

// repairByBlocks repairs the partitions within d that have blocks, and transfers only the blocks that differ. It returns
// their keys, which the row-by-row repair may then skip. responses are the segment's hashes.
func (se *session) repairByBlocks(
	ctx context.Context, t *schema.Table, s *segment, d *difference, responses []hashResponse,
) (repaired [][]byte, _ error) {
	if len(t.Clustering) == 0 {
		return nil, nil // each partition is a single row
	}

	large, err := se.compareBlocks(ctx, hashRequest{about: se.of(t.ID), Grids: s.grids}, d.ranges)
	if err != nil {
		return nil, err
	}
	for _, p := range large {
		if err := se.repairSpans(ctx, t, p.key, p.spans); err != nil {
			return nil, err
		}
		repaired = append(repaired, p.key)
	}

	// Smaller partitions are cheaper to read together than to compare one by one. A new replica needs all rows anyway.
	isMedium := func(a hashResponse) bool { return a.Bytes > a.Partitions*int64(se.repairs.opts.BlockBytes) }
	if !slices.ContainsFunc(responses, isMedium) || se.about.comparesSources() {
		return repaired, nil
	}

	withoutLarge := slices.DeleteFunc(slices.Clone(d.ranges), func(r token.Range) bool {
		return len(se.keysIn([]token.Range{r}, repaired)) > 0
	})
	medium, err := se.repairMediumPartitions(ctx, t, withoutLarge)
	return append(repaired, medium...), err
}

// repairMediumPartitions has the replicas hash some ranges in small blocks. It repairs the partitions that then have
// blocks, and returns their keys.
func (se *session) repairMediumPartitions(
	ctx context.Context, t *schema.Table, ranges []token.Range,
) (repaired [][]byte, _ error) {
	if len(ranges) == 0 {
		return nil, nil
	}

	q := hashRequest{about: se.of(t.ID), Mode: smallBlocks}
	for _, r := range ranges {
		q.Grids = append(q.Grids, repairhash.Grid{Range: r, Leaves: 1})
	}
	medium, err := se.compareBlocks(ctx, q, ranges)
	if err != nil {
		return nil, err
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(mediumPartitionsMax)
	for _, p := range medium {
		repaired = append(repaired, p.key)
		if len(p.spans) == 0 {
			continue // the write that made it differ has arrived everywhere
		}

		// Reading the equal rows between the spans costs less than a round trip for each.
		all := row.Span{After: p.spans[0].After, Until: p.spans[len(p.spans)-1].Until}
		g.Go(func() error { return se.repairSpans(ctx, t, p.key, []row.Span{all}) })
	}
	return repaired, g.Wait()
}

// compareBlocks returns the partitions within some ranges of which all replicas report blocks for a request.
func (se *session) compareBlocks(ctx context.Context, q hashRequest, ranges []token.Range) ([]blockDifference, error) {
	responses := make([]blocksResponse, len(se.to))
	err := inParallel(len(se.to), func(i int) error {
		return se.failed(i, ask(ctx, se.repairs, se.to[i], verbBlocks, &blocksRequest{q}, &responses[i]))
	})
	if err != nil {
		return nil, err
	}

	copies := map[string][][]row.Block{}
	for i, response := range responses {
		for _, p := range response.Large {
			if copies[string(p.Key)] == nil {
				copies[string(p.Key)] = make([][]row.Block, len(responses))
			}
			copies[string(p.Key)][i] = p.Blocks
		}
	}

	var out []blockDifference
	for _, p := range responses[0].Large {
		// A replica reports no blocks if its copy is small or missing, or if it no longer has the hashes. The partition
		// must then be left out, or the row-by-row repair would skip it and nothing would repair it.
		all := copies[string(p.Key)]
		isMissing := func(blocks []row.Block) bool { return blocks == nil }
		if !slices.ContainsFunc(all, isMissing) && se.contains(ranges, p.Key) {
			out = append(out, blockDifference{p.Key, row.DifferingSpans(all)})
		}
	}
	return out, nil
}

func (se *session) repairSpans(ctx context.Context, t *schema.Table, key []byte, spans []row.Span) error {
	var batches []rowsRequest
	for _, span := range spans {
		batches = append(batches, rowsRequest{
			about:       se.of(t.ID),
			Key:         key,
			After:       span.After.Order,
			AfterValues: span.After.Values,
			Until:       span.Until.Order,
			UntilValues: span.Until.Values,
		})
	}
	return se.repairBatches(ctx, t, batches)
}

func (se *session) contains(ranges []token.Range, key []byte) bool {
	at := se.repairs.opts.Partitioner.Token(key)
	return slices.ContainsFunc(ranges, func(r token.Range) bool { return r.Contains(at) })
}

// keysIn returns the partition keys that lie in the given ranges.
func (se *session) keysIn(ranges []token.Range, keys [][]byte) [][]byte {
	return slices.DeleteFunc(slices.Clone(keys), func(key []byte) bool { return !se.contains(ranges, key) })
}

// withoutKeys leaves out the partitions of rowsRequest.Skip. SSTables seek past them.
type withoutKeys struct {
	row.Partitions
	keys [][]byte
}

// Next implements row.Partitions.
func (w withoutKeys) Next() (row.Partition, error) {
	for {
		p, err := w.Partitions.Next()
		if p == nil || err != nil {
			return nil, err
		}

		isKey := func(key []byte) bool { return slices.Equal(key, p.Key().Bytes) }
		if !slices.ContainsFunc(w.keys, isKey) {
			return p, nil
		}
	}
}
