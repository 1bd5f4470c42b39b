package store

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/sstable"
)

// savedHashes are the hashes of the partitions in a span of tokens, each with the files that
// it was made of. SSTables never change. So a hash still holds if its partition lies in the
// same files and in no memtable, and nothing of it has expired or may be purged since.
//
// That test needs no help from writes, flushes or compactions, and no crash can mislead it.
// Saved hashes may be lost at any time: then the rows are read again.
type savedHashes struct {
	span
	definition    uint64   // the fingerprint of the columns and of the size of blocks
	now, gcBefore int64    // of the request that made them; gcBefore is the latest in the span
	files         []uint64 // the fingerprints of all SSTables that reached into the span
	entries       []savedHash
}

// savedHash is an entry for each token that a file or a memtable has.
type savedHash struct {
	prefix  uint64
	sources uint64 // inMemtable, and the fileBit of each file that has the token
	stale   bool   // the rows must be read
	partitionHash
}

const inMemtable = 1

// fileBit is the bit of a file in savedHash.sources. Files from the 63rd on share one: when
// one of them goes, the partitions of all are read again.
func fileBit(i int) uint64 { return 1 << min(i+1, 63) }

// span is the token prefixes from first to last, both included.
type span struct{ first, last uint64 }

func spanOf(r token.Range) span {
	s := span{r.Left.Prefix + 1, r.Right.Prefix}
	if r.Right.IsMin() {
		s.last = math.MaxUint64
	}
	return s
}

// tokens is the reverse of spanOf. No key has the prefix 0.
func (s span) tokens() token.Range {
	return token.Range{Left: token.Token{Prefix: s.first - 1}, Right: token.Token{Prefix: s.last}}
}

func (s span) overlaps(o span) bool { return s.first <= o.last && o.first <= s.last }

// hashLimits say which ranges get saved hashes. Tests set smaller ones.
type hashLimits struct {
	rangeBytesMin     int64 // less is read in no time
	partitionBytesMin int64 // an entry takes about 20 bytes
	seekBytes         int64 // to go to a partition costs as much as to read so many bytes
}

var defaultHashLimits = hashLimits{rangeBytesMin: 1 << 20, partitionBytesMin: 200, seekBytes: 4 << 10}

// savedEntriesMax bounds the memory for one range. Repairs ask for an eighth of that.
const savedEntriesMax = 256 << 10

// isWorthSaving tells whether saved hashes are used for a range. They are not while a file is
// damaged: a repair must meet the damage.
func (h *hashing) isWorthSaving(r token.Range) bool {
	s := h.t.store
	if _, ok := s.opts.Partitioner.(token.Murmur3Partitioner); !ok { // other tokens are longer than a prefix
		return false
	}
	if r.Left.Prefix >= spanOf(r).last {
		return false
	}
	var partitions, bytes int64
	for _, f := range h.v.files {
		if f.Damage() != nil {
			return false
		}
		if reaches(f, r) {
			n := f.EstimateKeys(r)
			partitions, bytes = partitions+n, bytes+n*(f.DataBytes()/max(1, f.Keys()))
		}
	}
	return partitions <= savedEntriesMax && bytes >= max(s.hashLimits.rangeBytesMin, partitions*s.hashLimits.partitionBytesMin)
}

// updateSaved returns the hashes of a span as they are now, and saves them.
func (h *hashing) updateSaved(ctx context.Context, s span) (*savedHashes, error) {
	next := &savedHashes{span: s, now: h.q.Now, gcBefore: h.q.GCBefore.MostBetween(s.first, s.last),
		definition: fingerprint(append(columnLines(h.q.Table), fmt.Sprint(h.q.BlockBytes)))}
	var files []*sstable.Table
	for _, f := range h.v.files {
		if reaches(f, s.tokens()) {
			files, next.files = append(files, f), append(next.files, f.Fingerprint())
		}
	}
	old, read := h.t.loadHashFiles(s), false
	for _, piece := range h.usablePieces(old, next) {
		entries, fresh, err := h.carryOver(piece, files)
		if err != nil {
			return nil, err
		}
		read = read || slices.ContainsFunc(entries, func(e savedHash) bool { return e.stale })
		if err := h.readStale(ctx, entries, files, fresh); err != nil {
			return nil, err
		}
		if next.entries != nil {
			entries = append(next.entries, entries...)
		}
		next.entries = entries
	}
	if !read && len(old) == 1 && old[0].span == s && slices.Equal(old[0].files, next.files) {
		return next, nil // the file on the disk says the same
	}
	// A write that came during the read may be part of a hash, and a crash may take it back.
	late, err := h.inMemtables(s)
	if err != nil {
		return nil, err
	}
	saved := *next
	saved.entries = withSources(next.entries, late)
	h.t.saveHashFile(&saved, old)
	return next, nil
}

// usablePieces cuts next's span into pieces, in order. Each is a part of one of old, or has no
// files and no entries.
func (h *hashing) usablePieces(old []*savedHashes, next *savedHashes) (out []*savedHashes) {
	rest := next.span
	for _, o := range old {
		if !o.overlaps(rest) {
			continue
		}
		both := span{max(o.first, rest.first), min(o.last, rest.last)}
		// A hash leaves out what had expired or could be purged. With an earlier time that counts again.
		if h.q.Full || o.definition != next.definition || o.now > next.now || o.gcBefore > h.q.GCBefore.LeastBetween(both.first, both.last) {
			continue
		}
		if both.first > rest.first {
			out = append(out, &savedHashes{span: span{rest.first, both.first - 1}})
		}
		if out = append(out, o.within(both)); both.last == rest.last {
			return out
		}
		rest.first = both.last + 1
	}
	return append(out, &savedHashes{span: rest})
}

// within returns a part of s, which shares its entries.
func (s *savedHashes) within(part span) *savedHashes {
	from, _ := slices.BinarySearchFunc(s.entries, part.first, comparePrefix)
	to, found := slices.BinarySearchFunc(s.entries, part.last, comparePrefix)
	if found {
		to++
	}
	out := *s
	out.span, out.entries = part, s.entries[from:to]
	return &out
}

func comparePrefix(e savedHash, prefix uint64) int { return cmp.Compare(e.prefix, prefix) }

// carryOver makes entries for the files and memtables of now from those of a piece. They are
// stale where a source has come or gone, or time has passed. fresh are the sources that the
// piece did not know.
func (h *hashing) carryOver(piece *savedHashes, files []*sstable.Table) (entries []savedHash, fresh uint64, err error) {
	var bitNow [64]uint64 // for each bit of the piece
	gone, kept := uint64(inMemtable), make([]bool, len(files))
	for old, id := range piece.files {
		i := slices.IndexFunc(files, func(f *sstable.Table) bool { return f.Fingerprint() == id })
		if i < 0 {
			gone |= fileBit(old)
			continue
		}
		bitNow[bits.TrailingZeros64(fileBit(old))] |= fileBit(i)
		kept[i] = true
	}
	entries = slices.Clone(piece.entries)
	for i := range entries {
		e := &entries[i]
		e.stale = e.sources&gone != 0 || !holds(e.expires, e.deleted, h.q.Now, h.q.GCBefore.AtPrefix(e.prefix))
		sources := uint64(0)
		for rest := e.sources; rest != 0; rest &= rest - 1 {
			sources |= bitNow[bits.TrailingZeros64(rest)]
		}
		e.sources = sources
	}
	entries = slices.DeleteFunc(entries, func(e savedHash) bool { return e.sources == 0 })
	added, err := h.inMemtables(piece.span)
	fresh = inMemtable
	var prefixes []uint64
	for i := 0; i < len(files) && err == nil; i++ {
		if !kept[i] {
			prefixes, err = files[i].AppendPrefixes(prefixes[:0], piece.first, piece.last)
			added, fresh = addSource(added, prefixes, fileBit(i)), fresh|fileBit(i)
		}
	}
	return withSources(entries, added), fresh, err
}

// tokenSources says where a token lies.
type tokenSources struct{ prefix, sources uint64 }

// inMemtables lists the tokens that memtables have in a span.
func (h *hashing) inMemtables(s span) (out []tokenSources, err error) {
	for _, g := range h.v.memory() {
		prefixes, err := g.prefixesIn(h.q.Table, s.tokens(), math.MaxInt)
		if err != nil {
			return nil, err
		}
		out = addSource(out, prefixes, inMemtable)
	}
	return out, nil
}

// addSource merges the ascending prefixes of one source into a list.
func addSource(list []tokenSources, prefixes []uint64, source uint64) []tokenSources {
	out := make([]tokenSources, 0, len(list)+len(prefixes))
	for _, prefix := range prefixes {
		for len(list) > 0 && list[0].prefix <= prefix {
			out, list = append(out, list[0]), list[1:]
		}
		if len(out) == 0 || out[len(out)-1].prefix != prefix {
			out = append(out, tokenSources{prefix: prefix})
		}
		out[len(out)-1].sources |= source
	}
	return append(out, list...)
}

// withSources returns entries in which some tokens have more sources, and are stale. It does not
// change its argument.
func withSources(entries []savedHash, added []tokenSources) []savedHash {
	if len(added) == 0 {
		return entries
	}
	out := make([]savedHash, 0, len(entries)+len(added))
	for _, a := range added {
		for len(entries) > 0 && entries[0].prefix < a.prefix {
			out, entries = append(out, entries[0]), entries[1:]
		}
		e := savedHash{prefix: a.prefix, sources: a.sources, stale: true}
		if len(entries) > 0 && entries[0].prefix == a.prefix {
			e.sources, entries = e.sources|entries[0].sources, entries[1:]
		}
		out = append(out, e)
	}
	return append(out, entries...)
}

// readStale makes the hashes of all stale entries. One pass over the fresh sources gives the
// partitions that lie nowhere else. The others are read run by run, from the files that have them.
func (h *hashing) readStale(ctx context.Context, entries []savedHash, files []*sstable.Table, fresh uint64) error {
	ordered := map[uint64]*sstable.Runs{}
	filesOf := func(sources uint64) *sstable.Runs {
		if ordered[sources] == nil {
			var some []*sstable.Table
			for i, f := range files {
				if sources&fileBit(i) != 0 {
					some = append(some, f)
				}
			}
			ordered[sources] = sstable.NewRuns(some)
		}
		return ordered[sources]
	}
	if err := h.readAgain(ctx, entries, fresh, filesOf(fresh), Sequential); err != nil {
		return err
	}
	for _, run := range staleRuns(entries, h.t.store.hashLimits.seekBytes) {
		if err := h.readAgain(ctx, entries[run.from:run.to], run.sources, filesOf(run.sources), run.mode); err != nil {
			return err
		}
	}
	return nil
}

// staleRun is the entries from one up to, and without, another. They are read at once.
type staleRun struct {
	from, to int
	sources  uint64 // of the stale ones
	mode     ReadMode
}

// sequentialEntriesMin is the length of a run from which on it pays to read ahead.
const sequentialEntriesMin = 64

// staleRuns covers all stale entries. A run includes entries that hold where it is cheaper to
// read them than to go around them.
func staleRuns(entries []savedHash, seekBytes int64) (out []staleRun) {
	between := int64(0) // bytes since the last stale entry
	for i := range entries {
		if !entries[i].stale {
			between += entries[i].bytes
			continue
		}
		if len(out) == 0 || between > seekBytes {
			out = append(out, staleRun{from: i, mode: Blocking})
		}
		run := &out[len(out)-1]
		run.to, run.sources, between = i+1, run.sources|entries[i].sources, 0
		if run.to-run.from >= sequentialEntriesMin || len(entries[i].large) > 0 {
			run.mode = Sequential
		}
	}
	return out
}

// readAgain makes the hashes of those stale entries that lie only in some sources. files are
// the SSTables among these. A partition without an entry was written a moment ago, and is left out.
func (h *hashing) readAgain(ctx context.Context, entries []savedHash, sources uint64, files *sstable.Runs, mode ReadMode) error {
	var open []*savedHash
	for i := range entries {
		if e := &entries[i]; e.stale && e.sources&^sources == 0 {
			e.partitionHash, e.stale = partitionHash{}, false
			open = append(open, e)
		}
	}
	if len(open) == 0 {
		return nil
	}
	return h.read(ctx, span{open[0].prefix, open[len(open)-1].prefix}.tokens(), files, mode, func(k row.Key, p *partitionHash) {
		for open[0].prefix < k.Prefix {
			open = open[1:]
		}
		if open[0].prefix == k.Prefix {
			open[0].add(p)
		}
	})
}
