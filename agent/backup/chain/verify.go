package chain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"helenus"
	"helenus/internal/bucket"
)

// Summary describes one chain.
type Summary struct {
	Host       helenus.HostID
	Archived   int64 // the second before which its commit log is in the bucket, or 0
	NewestBase int64 // the second of its newest base backup of any table, or 0
	// Objects and Bytes count everything that the chain has in the bucket.
	Objects, Bytes int64
	// Problems describes the objects that are missing, are archived, or have the wrong size.
	Problems []string
}

// Summaries returns the Summary of each of the Hosts.
func (c *Catalog) Summaries(ctx context.Context) ([]*Summary, error) {
	out := make([]*Summary, len(c.chains))
	errs := forChains(len(out), func(i int) (err error) {
		out[i], err = c.Summarize(ctx, c.chains[i].host, func(bucket.Object) {})
		return err
	})
	return out, cmp.Or(errs...)
}

// Summarize passes the objects of one of the Hosts to visit, and finds the missing ones.
func (c *Catalog) Summarize(ctx context.Context, host helenus.HostID, visit func(bucket.Object)) (*Summary, error) {
	// Manifests that are newer than Refresh are ignored, because this listing could miss their files.
	stored, err := listFiles(ctx, c.bucket, host)
	if err != nil {
		return nil, err
	}

	s, one := &Summary{Host: host}, newChain(host)
	var firstErr error
	one.accept = func(b *Base) bool {
		s.NewestBase = max(s.NewestBase, b.Second)
		for _, f := range b.Files {
			switch problem := stored.check(ctx, f); {
			case errors.Is(problem, bucket.ErrNotFound):
				s.Problems = append(s.Problems, fmt.Sprintf("object %s%s is missing", stored.prefix, f.name()))
			case errors.Is(problem, bucket.ErrArchived): // see below
			case IsLost(problem):
				s.Problems = append(s.Problems, fmt.Sprintf("object %s%s has the wrong size", stored.prefix, f.name()))
			default:
				firstErr = cmp.Or(firstErr, problem)
			}
		}
		return false
	}
	if err := one.refresh(ctx, c.bucket, c.chain(host).last); err != nil || firstErr != nil {
		return nil, cmp.Or(err, firstErr)
	}
	if r := one.lastRun(); r != nil {
		s.Archived = r.seal
	}

	found := func(name string, size int64) {
		s.Objects++
		s.Bytes += max(size, 0)
		visit(bucket.Object{Name: name, Size: max(size, 0)})
	}
	for _, name := range slices.Sorted(maps.Keys(stored.sizes)) {
		found(stored.prefix+name, stored.sizes[name])
	}

	s.Problems = append(s.Problems, one.lost...)
	slices.Sort(s.Problems)
	s.Problems = slices.Compact(s.Problems)

	archived, err := c.findArchivedIn(ctx, c.chain(host), stored)
	if err != nil {
		return nil, err
	}
	if problem := archived.Problem(); problem != "" {
		s.Problems = slices.Insert(s.Problems, 0, problem)
	}

	return s, one.list(ctx, c.bucket, 0, math.MaxUint64, func(e entry) error {
		found(sequencePrefix(host)+e.name(), e.size)
		return nil
	})
}

// Verify reads an object and checks its checksum, which needs no key. It is safe for concurrent use.
func (c *Catalog) Verify(ctx context.Context, name string) error {
	return readData(ctx, c.bucket, name, anySize, func(io.Reader) error { return nil })
}
