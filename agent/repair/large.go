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

// repairLargePartitions repairs the large partitions within the differences found. It compares their block hashes and
// transfers only the blocks that differ. It then marks those partitions, so that the row-by-row repair skips them. The
// arguments ones and like are the results of bySum, which groups the replicas by their sums.
func (x *session) repairLargePartitions(
	ctx context.Context, t *schema.Table, s *segment, found []*difference, ones, like []int,
) error {
	if len(t.Clustering) == 0 {
		return nil
	}
	responses := make([]blocksResponse, len(x.to))
	err := inParallel(len(ones), func(i int) error {
		q := &blocksRequest{hashRequest{about: x.of(t.ID), Grids: s.grids}}
		return x.failed(ones[i], ask(ctx, x.r, x.to[ones[i]], verbBlocks, q, &responses[ones[i]]))
	})
	if err != nil {
		return err
	}
	for _, d := range found {
		for _, one := range responses[like[d.groups[0][0]]].Large {
			at := x.r.opts.Partitioner.Token(one.Key)
			if !slices.ContainsFunc(d.ranges, func(r token.Range) bool { return r.Contains(at) }) {
				continue
			}
			copies := make([][]row.Block, len(d.groups))
			for i, group := range d.groups {
				copies[i] = blocksOf(responses[like[group[0]]].Large, one.Key)
			}
			if slices.ContainsFunc(copies, func(b []row.Block) bool { return b == nil }) {
				continue
			}
			for _, span := range row.DifferingSpans(copies) {
				if err := x.repairSpan(ctx, t, d, one.Key, span); err != nil {
					return err
				}
			}
			if d.repairedByBlock == nil {
				d.repairedByBlock = map[string]bool{}
			}
			d.repairedByBlock[string(one.Key)] = true
		}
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
func (x *session) repairSpan(ctx context.Context, t *schema.Table, d *difference, key []byte, span row.Span) error {
	sources := make([]row.Partitions, len(d.groups))
	for i, group := range d.groups {
		s := x.newSource(ctx, t, &difference{}, x.reader(group))
		s.request.Key, s.request.After, s.request.AfterValues = key, span.After.Order, span.After.Values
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
	return x.reconcile(ctx, t, d.groups, sources)
}
