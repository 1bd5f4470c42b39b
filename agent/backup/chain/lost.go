package chain

import (
	"bytes"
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
	"helenus/internal/codec"
	"helenus/internal/meta"
)

// This file finds the objects that a bucket has lost or truncated, without reading the intact SSTables and chunks.

// storedFiles lists the SSTable objects of a chain.
type storedFiles struct {
	bucket bucket.Bucket
	prefix string
	sizes  map[string]int64 // by File.name; negative if the object is known to be corrupt
	// unprobed has the objects that may be in an archive storage class, and archived those that are.
	unprobed, archived map[string]bool
}

func listFiles(ctx context.Context, b bucket.Bucket, host helenus.HostID) (storedFiles, error) {
	s := storedFiles{bucket: b, prefix: filesPrefix(host), sizes: map[string]int64{}, unprobed: map[string]bool{},
		archived: map[string]bool{}}
	return s, b.List(ctx, s.prefix, "", func(o bucket.Object) error {
		if name := strings.TrimPrefix(o.Name, s.prefix); isFileName(name) {
			s.sizes[name] = o.Size
			if o.MayBeArchived {
				s.unprobed[name] = true
			}
		}
		return nil
	})
}

// objectBytes returns the size of a file's object. For an encrypted one, that is a lower bound.
func (f File) objectBytes() int64 {
	if f.Key != "" {
		return bucket.EncryptedBytesMin(f.Size)
	}
	return f.Size
}

// check returns an error that satisfies IsLost if the object of a file is missing, is archived, or has the wrong
// size.
func (s storedFiles) check(ctx context.Context, f File) error {
	name := s.prefix + f.name()
	if s.unprobed[f.name()] {
		if err := s.probe(ctx, f.name()); err != nil {
			return err
		}
	}

	switch size, ok := s.sizes[f.name()]; {
	case !ok:
		return fmt.Errorf("%s: %w", name, bucket.ErrNotFound)
	case s.archived[f.name()]:
		return fmt.Errorf("%s: %w", name, bucket.ErrArchived)
	case size < 0:
		return fmt.Errorf("%s: %w: it has the wrong size", name, bucket.ErrCorrupt)
	case size == f.objectBytes(), size > f.objectBytes() && f.Key != "":
		return nil
	}
	// An SSTable keeps its ID when a component is rebuilt, so only the checksum proves that the object is corrupt.
	err := readData(ctx, s.bucket, name, anySize, func(io.Reader) error { return nil })
	if IsLost(err) {
		s.sizes[f.name()] = -1
	}
	if err != nil {
		return err
	}
	s.sizes[f.name()] = f.objectBytes()
	return nil
}

// truncated reports whether an entry is too short to have a checksum. It then counts as missing.
func (e *entry) truncated() bool { return e.size < 0 }

// tip returns the chain as of the end of its last run, which must exist. It reports whether the run has metadata.
func (c *chain) tip() (moment, bool) {
	open := *c.lastRun()
	open.end.Segment = math.MaxUint64 // a manifest can arrive before the chunk with its position
	m, ok := c.in(c.lastRun(), math.MaxInt64, noEpochMax)
	m.run = &open
	return m, ok
}

// Uploaded is what a node believes to have uploaded.
type Uploaded struct {
	Host     helenus.HostID
	Archived int64 // see Progress
	Bases    bool  // its last run has a base backup of every table
	Claimed  bool
}

// CheckChains returns an error that satisfies IsLost if a chain lacks what its node had uploaded before Refresh began.
// Plan cannot tell such a chain from the chain of a node that is down. The SSTables are left to Plan.
func (c *Catalog) CheckChains(ctx context.Context, want []Uploaded) error {
	return cmp.Or(forChains(len(want), func(i int) error { return c.checkChain(ctx, want[i]) })...)
}

func (c *Catalog) checkChain(ctx context.Context, want Uploaded) error {
	missing := func(what, prefix string) error { return fmt.Errorf("%s in %s: %w", what, prefix, bucket.ErrNotFound) }
	one := c.chain(want.Host)
	sequence := sequencePrefix(want.Host)
	if one == nil || one.lastRun() == nil || one.lastRun().seal < want.Archived {
		return missing("the end of the commit log archive", sequence)
	}

	if want.Claimed {
		numbers, err := listClaims(ctx, c.bucket, want.Host)
		if err != nil {
			return err
		} else if len(numbers) == 0 {
			return missing("the last claim", claimsPrefix(want.Host))
		}
		// A claim that has vanished since the listing was pruned.
		_, err = readClaim(ctx, c.bucket, want.Host, slices.Max(numbers))
		if err != nil && !errors.Is(err, bucket.ErrNotFound) {
			return err
		}
	}

	if !want.Bases || one.lastRun().start > want.Archived { // the node is still filling this run
		return nil
	}

	m, ok := one.tip()
	if !ok {
		return missing("the metadata, or a part of the commit log archive after it,", sequence)
	}
	l, err := readLayout(ctx, c.bucket, sequence+m.state.name())
	if err != nil {
		return err
	}

	tables := []Table{{l.Paxos, "system", "paxos"}, {l.Batches, "system", "batches"}}
	for _, t := range l.Tables {
		if !t.Filled || m.state.start < want.Archived { // otherwise it may be newer than the node's report
			tables = append(tables, t.Table)
		}
	}
	for _, t := range tables {
		if len(m.coverage(t.ID).Uncovered) > 0 {
			return missing("the base backup of "+t.String(), sequence)
		}
	}
	return nil
}

// CheckHistoryMarker returns an error that satisfies IsLost if the history has lost its marker.
func (c *Catalog) CheckHistoryMarker(ctx context.Context) error {
	if c.History == FirstHistory {
		return nil
	}
	return c.Verify(ctx, historyMarkerName)
}

// ReplaceMarkers uploads the markers of a cluster's backup and of its history again if they are lost; see IsLost.
func ReplaceMarkers(ctx context.Context, b bucket.Bucket, s *meta.State, h History) error {
	if err := replaceIfLost(ctx, bucket.Checked(b), markerName, markerOf(s)); err != nil {
		return err
	}
	c, err := OpenOwn(ctx, b, s.ClusterID)
	if err != nil || h.Number == FirstHistory {
		return err
	}
	return replaceIfLost(ctx, c.root, historyPrefix(h.Number)+historyMarkerName, pack(nil, codec.Append(nil, h)))
}

func replaceIfLost(ctx context.Context, b bucket.Bucket, name string, content []byte) error {
	err := read(ctx, b, name, func(io.Reader) error { return nil })
	if !IsLost(err) {
		return err
	}
	var options []bucket.PutOption
	if !errors.Is(err, bucket.ErrNotFound) {
		options = append(options, bucket.Replacing)
	}
	if err := b.Put(ctx, name, bytes.NewReader(content), options...); !errors.Is(err, bucket.ErrExists) {
		return err
	}
	return nil
}
