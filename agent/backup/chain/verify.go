package chain

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/bucket"
)

// Summary describes one chain.
type Summary struct {
	Host       helenus.HostID
	Archived   int64 // the second before which its commit log is in the bucket, or 0
	NewestBase int64 // the second of its newest base backup of any table, or 0
	// Objects lists everything that the chain has in the bucket.
	Objects []bucket.Object
	// Problems describes the objects that are missing.
	Problems []string
}

// Summarize lists the objects of one of the Hosts, and finds the missing ones.
func (c *Catalog) Summarize(ctx context.Context, host helenus.HostID) (*Summary, error) {
	one := c.chain(host)
	s := &Summary{Host: host, Problems: slices.Clone(one.lost)}
	if r := one.lastRun(); r != nil {
		s.Archived = r.seal
	}
	stored, err := listFiles(ctx, c.bucket, host)
	if err != nil {
		return nil, err
	}
	for name, size := range stored {
		s.Objects = append(s.Objects, bucket.Object{Name: filesPrefix(host) + name, Size: size})
	}
	for _, bases := range one.bases {
		for _, b := range bases {
			s.NewestBase = max(s.NewestBase, b.Second)
			for _, f := range b.Files {
				if _, ok := stored[f.name()]; !ok {
					s.Problems = append(s.Problems, fmt.Sprintf("object %s%s is missing", filesPrefix(host), f.name()))
				}
			}
		}
	}
	slices.Sort(s.Problems)
	s.Problems = slices.Compact(s.Problems)
	slices.SortFunc(s.Objects, func(a, b bucket.Object) int { return strings.Compare(a.Name, b.Name) })
	return s, one.list(ctx, c.bucket, 0, math.MaxUint64, func(e entry) error {
		s.Objects = append(s.Objects, bucket.Object{Name: sequencePrefix(host) + e.name(), Size: e.size})
		return nil
	})
}

// Verify reads an object and checks its checksum, which needs no key. It is safe for concurrent use.
func (c *Catalog) Verify(ctx context.Context, name string) error {
	return read(ctx, c.bucket, name, func(io.Reader) error { return nil })
}
