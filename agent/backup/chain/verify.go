package chain

import (
	"cmp"
	"context"
	"errors"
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
	// Problems describes the objects that are missing or have the wrong size.
	Problems []string
}

// Summarize lists the objects of one of the Hosts, and finds the missing ones.
func (c *Catalog) Summarize(ctx context.Context, host helenus.HostID) (*Summary, error) {
	// Manifests that are newer than Refresh are ignored, because this listing could miss their files.
	stored, err := listFiles(ctx, c.bucket, host)
	if err != nil {
		return nil, err
	}
	s, one := &Summary{Host: host}, newChain(host)
	var failed error
	one.accept = func(b *Base) bool {
		s.NewestBase = max(s.NewestBase, b.Second)
		for _, f := range b.Files {
			switch problem := stored.check(ctx, f); {
			case errors.Is(problem, bucket.ErrNotFound):
				s.Problems = append(s.Problems, fmt.Sprintf("object %s%s is missing", stored.prefix, f.name()))
			case IsLost(problem):
				s.Problems = append(s.Problems, fmt.Sprintf("object %s%s has the wrong size", stored.prefix, f.name()))
			default:
				failed = cmp.Or(failed, problem)
			}
		}
		return false
	}
	if err := one.refresh(ctx, c.bucket, c.chain(host).last); err != nil || failed != nil {
		return nil, cmp.Or(err, failed)
	}
	if r := one.lastRun(); r != nil {
		s.Archived = r.seal
	}
	for name, size := range stored.sizes {
		s.Objects = append(s.Objects, bucket.Object{Name: filesPrefix(host) + name, Size: max(size, 0)})
	}
	s.Problems = append(s.Problems, one.lost...)
	slices.Sort(s.Problems)
	s.Problems = slices.Compact(s.Problems)
	slices.SortFunc(s.Objects, func(a, b bucket.Object) int { return strings.Compare(a.Name, b.Name) })
	return s, one.list(ctx, c.bucket, 0, math.MaxUint64, func(e entry) error {
		s.Objects = append(s.Objects, bucket.Object{Name: sequencePrefix(host) + e.name(), Size: max(e.size, 0)})
		return nil
	})
}

// Verify reads an object and checks its checksum, which needs no key. It is safe for concurrent use.
func (c *Catalog) Verify(ctx context.Context, name string) error {
	return readData(ctx, c.bucket, name, anySize, func(io.Reader) error { return nil })
}
