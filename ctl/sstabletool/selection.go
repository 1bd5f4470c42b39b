package sstabletool

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"helenus/store/row"
	"helenus/store/sstable"
)

// selection is the partitions that -k and -x choose.
type selection struct{ keys, excluded []string }

func (s *selection) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVarP(&s.keys, "key", "k", nil,
		"Read only this partition; separate the columns of a composite key with colons (repeatable)")
	f.StringArrayVarP(&s.excluded, "exclude-key", "x", nil, "Skip this partition (repeatable)")
}

// partition is a partition that knows where it is in the file.
type partition interface {
	row.Partition
	sstable.Located
}

// each calls fn for the selected partitions of t, in token order.
func (s *selection) each(ctx context.Context, t *sstable.Table, fn func(partition) error) error {
	def := t.Schema()
	excluded := map[string]bool{}
	for _, text := range s.excluded {
		// A key that cannot be parsed, such as a tuple, still matches if it is written as it is printed.
		if key, err := def.ParseKey(text); err == nil {
			text = def.FormatKey(key)
		}
		excluded[text] = true
	}
	visit := func(p row.Partition) error {
		if err := ctx.Err(); err != nil || (len(excluded) > 0 && excluded[def.FormatKey(p.Key().Bytes)]) {
			return err
		}
		return fn(p.(partition))
	}
	if len(s.keys) == 0 {
		return scan(t, visit)
	}
	keys, err := s.sortedKeys(t)
	for i := 0; i < len(keys) && err == nil; i++ {
		// Unlike Get, Range does not depend on the bloom filter, which may be corrupt without any sign of it.
		at := row.Bound{Key: keys[i], HasKey: true, Inclusive: true}
		_, err = consume(t.Range(at, at, everything(), sstable.ReadOptions{Sequential: true}), visit)
	}
	return err
}

func (s *selection) sortedKeys(t *sstable.Table) (keys []row.Key, err error) {
	for _, text := range s.keys {
		key, err := t.Schema().ParseKey(text)
		if err != nil {
			return nil, fmt.Errorf("invalid partition key %q: %w", text, err)
		}
		keys = append(keys, row.Key{Prefix: t.Partitioner().Prefix(key), Bytes: key})
	}
	compare := func(a, b row.Key) int { return row.CompareKeys(a, b, t.Partitioner().CompareTie) }
	slices.SortFunc(keys, compare)
	return slices.CompactFunc(keys, func(a, b row.Key) bool { return compare(a, b) == 0 }), nil
}

func everything() *row.Filter { return &row.Filter{Slices: row.AllRows(), PieceBytes: row.PieceBytes} }

// scan calls fn for all partitions. Cassandra's index has no checksums, so scan makes sure that it has left none out.
func scan(t *sstable.Table, fn func(row.Partition) error) error {
	last := int64(0)
	n, err := consume(t.Scan(everything(), sstable.ReadOptions{Sequential: true}), func(p row.Partition) error {
		last, _ = p.(partition).Offsets()
		return fn(p)
	})
	if err == nil && n != t.Keys() {
		return fmt.Errorf("%w: found %d of %d partitions, the last at offset %d", sstable.ErrCorrupt, n, t.Keys(), last)
	}
	return err
}

// consume calls fn for each partition, closes ps, and returns the number of partitions.
func consume(ps row.Partitions, fn func(row.Partition) error) (n int64, err error) {
	for ; ; n++ {
		p, err := ps.Next()
		if err == nil && p != nil {
			err = fn(p)
		}
		if err != nil || p == nil {
			return n, errors.Join(err, ps.Close())
		}
	}
}
