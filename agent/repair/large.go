package repair

import (
	"context"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
)

// Large partitions are compared block by block, so that one changed row does not cause a gigabyte to be transferred.

// repairLargePartitions repairs the large partitions within d. It compares their block hashes and transfers only the
// blocks that differ. It then marks those partitions, so that the row-by-row repair skips them.
func (x *session) repairLargePartitions(ctx context.Context, t *schema.Table, s *segment, d *difference) error {
	if len(t.Clustering) == 0 {
		return nil
	}
	responses := make([]blocksResponse, len(x.to))
	err := inParallel(len(x.to), func(i int) error {
		q := &blocksRequest{hashRequest{about: x.of(t.ID), Grids: s.grids}}
		return x.failed(i, ask(ctx, x.r, x.to[i], verbBlocks, q, &responses[i]))
	})
	if err != nil {
		return err
	}
	d.repairedByBlock = map[string]bool{}
	for _, one := range responses[0].Large {
		at := x.r.opts.Partitioner.Token(one.Key)
		if !slices.ContainsFunc(d.ranges, func(r token.Range) bool { return r.Contains(at) }) {
			continue
		}
		copies := make([][]row.Block, len(responses))
		for i := range responses {
			copies[i] = blocksOf(responses[i].Large, one.Key)
		}
		// A replica reports no blocks if its copy is small or missing, or if it no longer has the hashes. The partition
		// must then stay unmarked, or the row-by-row repair would skip it and nothing would repair it.
		if slices.ContainsFunc(copies, func(b []row.Block) bool { return b == nil }) {
			continue
		}
		for _, span := range row.DifferingSpans(copies) {
			if err := x.repairSpan(ctx, t, one.Key, span); err != nil {
				return err
			}
		}
		d.repairedByBlock[string(one.Key)] = true
	}
	return nil
}

func blocksOf(all []repairhash.LargePartition, key []byte) []row.Block {
	i := slices.IndexFunc(all, func(l repairhash.LargePartition) bool { return string(l.Key) == string(key) })
	if i < 0 {
		return nil
	}
	return all[i].Blocks
}

// repairSpan repairs one span of rows of a large partition.
func (x *session) repairSpan(ctx context.Context, t *schema.Table, key []byte, span row.Span) error {
	sources := make([]row.Partitions, len(x.to))
	for i := range sources {
		s := x.newSource(ctx, t, &difference{}, i)
		s.request.Key = key
		s.request.After = span.After.Order
		s.request.AfterValues = span.After.Values
		s.request.Until, s.request.UntilValues = span.Until.Order, span.Until.Values
		a, partial, err := s.ask(&s.request)
		if err != nil {
			return err
		}
		s.command.Start, s.command.End = row.Bound{}, row.Bound{}
		s.command.Keys = []row.Key{{Prefix: x.r.opts.Partitioner.Prefix(key), Bytes: key}}
		s.command.After, s.command.AfterValues = s.request.After, s.request.AfterValues
		s.responses.Reset(a.Data, &s.command, x.r.opts.Partitioner)
		sources[i], s.partial = s, partial
	}
	return x.reconcile(ctx, t, sources)
}
