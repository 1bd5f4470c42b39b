package repairhash

import (
	"context"
	"slices"

	"helenus/internal/token"
	"helenus/store/row"
)

// This file implements a shortcut for repair. Replicas that were in sync at the last repair can differ only in
// partitions that one of them has changed since. So instead of comparing the hashes of all leaves, each replica lists
// the tokens whose hashes have changed, and then returns its own hashes for the tokens that the other replicas listed.
// See docs/design/repair.md.

// Change describes a token whose partitions have a different hash than the one that the last repair saved. Prefix is
// the token and Sum is the current hash.
type Change struct {
	Prefix, Sum uint64
	// Earlier is the hash that the partition had before it was overwritten, or 0 if that is not known. It is set only
	// for a small partition with a single row. A replica whose hash equals Earlier has only missed the later writes, so
	// repair can send it the row without comparing the two versions.
	Earlier uint64
}

const (
	// ChangesMax limits Hashes.Changes.
	ChangesMax = 16 << 10
	// partitionsPerChangeMin limits how many changes are worth listing: they are listed only if there are at least this
	// many partitions per change. With more changes, the list would be hardly shorter than the leaf hashes.
	partitionsPerChangeMin = 4
	// earlierBytesMax is the size of the largest row for which Change.Earlier is set. A replica that has the earlier
	// version is sent the whole row, not only the cells that differ.
	earlierBytesMax = 4 << 10
)

func (h *hashing) shouldListChange() bool { return h.q.ListChanges && len(h.buf.changes) <= ChangesMax }

func (h *hashing) changesAreUseful() bool {
	n := len(h.buf.changes)
	return n > 0 && h.prefixIsToken() && n <= ChangesMax && int64(n)*partitionsPerChangeMin <= h.out.Partitions
}

// noteChange records a Change if the hash that was just computed for a token differs from the saved hash in e.
func (h *hashing) noteChange(e *savedHash, now *partitionHash) {
	if now.sum == e.sum || !h.shouldListChange() {
		return
	}
	c := Change{Prefix: e.prefix, Sum: now.sum}
	if e.detail == grownHash && len(h.q.Table.Clustering) == 0 && now.bytes <= earlierBytesMax {
		c.Earlier = e.sum
	}
	h.buf.changes = append(h.buf.changes, c)
}

// noteUnsaved records a Change for a partition without a saved hash, since it may have changed.
func (h *hashing) noteUnsaved(prefix, sum uint64) {
	if n := len(h.buf.changes); n > 0 && h.buf.changes[n-1].Prefix == prefix {
		h.buf.changes[n-1].Sum += sum
	} else if h.shouldListChange() {
		h.buf.changes = append(h.buf.changes, Change{Prefix: prefix, Sum: sum})
	}
}

// HashTokens returns the hashes of individual tokens, which are given as ascending prefixes. The result has one element
// of Leaves per token, and the LargePartitions of these tokens.
//
// HashTokens takes the hashes that the last call of Hash saved for the same grids, and does not check that they are
// still valid. It therefore ignores later writes. If the saved hashes have been lost or replaced meanwhile, the result
// is wrong, so the caller must check it against the Sum that Hash returned.
func (s *Hasher) HashTokens(ctx context.Context, t Table, q *Request, prefixes []uint64) (*Hashes, error) {
	leaves := make([]byte, 8*len(prefixes))
	h, err := s.eachGrid(ctx, t, q, func(h *hashing, g *Grid) error {
		return h.hashTokens(ctx, g.Range, spanOf(g.Range).among(prefixes), func(k row.Key, p *partitionHash) {
			if i, ok := slices.BinarySearch(prefixes, k.Prefix); ok {
				addToLeaf(leaves, i, p.sum)
				h.out.add(p)
			}
		})
	})
	if err != nil {
		return nil, err
	}
	h.out.Leaves = leaves
	return h.out, nil
}

// hashTokens calls visit with the hash of each of the given tokens in the range r. It uses the saved hashes if the
// range is large enough to have them, and reads the rows otherwise.
func (h *hashing) hashTokens(
	ctx context.Context, r token.Range, prefixes []uint64, visit func(row.Key, *partitionHash),
) error {
	if len(prefixes) == 0 {
		return nil
	}
	if !h.isWorthSaving(r) {
		ranges := make([]token.Range, len(prefixes))
		for i, prefix := range prefixes {
			ranges[i] = PrefixRange(prefix)
		}
		return h.read(ctx, ranges, h.v.Files, visit)
	}
	for _, saved := range h.loadHashFiles(spanOf(r)) {
		for _, prefix := range saved.among(prefixes) {
			if i, ok := slices.BinarySearchFunc(saved.entries, prefix, comparePrefix); ok {
				p := saved.details.of(&saved.entries[i])
				visit(row.Key{Prefix: prefix}, &p)
			}
		}
	}
	return nil
}

// among returns the part of the ascending prefixes that lies in s.
func (s span) among(prefixes []uint64) []uint64 {
	from, _ := slices.BinarySearch(prefixes, s.first)
	to, found := slices.BinarySearch(prefixes, s.last)
	if found {
		to++
	}
	return prefixes[from:max(from, to)]
}

// PrefixRange returns the range that contains only the token with this prefix.
func PrefixRange(prefix uint64) token.Range { return span{prefix, prefix}.tokens() }
