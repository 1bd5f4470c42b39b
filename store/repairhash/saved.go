package repairhash

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc64"
	"math"
	"math/bits"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// savedHashes are the hashes of the partitions in a token span, each with the SSTables from which it was computed.
// SSTables are immutable. So a hash is still valid if its partition is in the same SSTables and in no memtable, and
// nothing in it has expired or become purgeable since.
//
// This check needs no cooperation from writes, flushes or compactions, and a crash cannot make it wrong. Saved hashes
// may be lost at any time, in which case the rows are read again.
type savedHashes struct {
	span
	definition    uint64   // fingerprint of the columns and the block size
	now, gcBefore int64    // from the request that computed them; gcBefore is the maximum in the span
	files         []uint64 // fingerprints of all SSTables that overlapped the span
	entries       []savedHash
	details       *hashDetails // shared by all savedHashes that are loaded or built for one grid
}

// savedHash is the saved hash of the partitions with one token. Repair iterates over all entries several times, so an
// entry is kept small. Most entries are plain, which means that they describe one small partition without TTLs or
// tombstones. The others refer to an element of hashDetails.
type savedHash struct {
	prefix uint64
	// sources is the set of places that hold the token: the bit inMemtable, and fileBit(i) for SSTable i.
	sources uint64
	sum     uint64
	bytes   uint32 // partition size, for a plain entry
	detail  uint32 // plainHash, outdatedHash, or 1 + an index into hashDetails
}

const (
	plainHash    = 0              // one small partition in which nothing expires or is deleted
	outdatedHash = math.MaxUint32 // the hash is out of date, and the rows must be read again

	inMemtable = 1
)

// hashDetails are the hashes of entries that are not plain.
type hashDetails []partitionHash

// of returns the hash of an entry that is not stale.
func (d hashDetails) of(e *savedHash) partitionHash {
	if e.detail == plainHash {
		return partitionHash{sum: e.sum, partitions: 1, bytes: int64(e.bytes)}
	}
	return d[e.detail-1]
}

// set stores the hash p in e, adding details if it is not plain.
func (d *hashDetails) set(e *savedHash, p *partitionHash) {
	e.sum = p.sum
	if p.partitions == 1 && p.expires|p.deleted == 0 && len(p.large) == 0 && p.bytes <= math.MaxUint32 {
		e.bytes = uint32(p.bytes)
		e.detail = plainHash
		return
	}
	*d = append(*d, *p)
	e.detail = uint32(len(*d))
}

// buffers is memory that is reused from one span to the next.
type buffers struct {
	text    []byte      // the contents of one hash file
	entries []savedHash // the entries of the first hash file
	details hashDetails
}

// fileBit returns the bit of SSTable i in savedHash.sources. All SSTables from the 63rd on share one bit, so if any of
// them disappears, the partitions of all of them are reread.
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

// tokens returns the token range that s covers; it is the inverse of spanOf. No key has the prefix 0, so first-1 does
// not underflow.
func (s span) tokens() token.Range {
	return token.Range{Left: token.Token{Prefix: s.first - 1}, Right: token.Token{Prefix: s.last}}
}

func (s span) overlaps(o span) bool { return s.first <= o.last && o.first <= s.last }

// Limits decide which ranges get saved hashes. Tests lower them.
type Limits struct {
	RangeBytesMin     int64 // smaller ranges are cheap to reread
	PartitionBytesMin int64 // minimum mean partition size; an entry takes about 20 bytes
}

var DefaultLimits = Limits{RangeBytesMin: 1 << 20, PartitionBytesMin: 200}

// savedEntriesMax is the most partitions that a range may have for its hashes to be saved. It bounds the memory for the
// entries. Repair normally requests ranges with about an eighth as many partitions.
const savedEntriesMax = 256 << 10

// isWorthSaving reports whether saved hashes are used for a range; see Limits. They are never used while one of the
// table's SSTables is corrupt. Repair must then read the rows and fail, instead of reporting saved hashes for rows that
// can no longer be read.
func (h *hashing) isWorthSaving(r token.Range) bool {
	if _, prefixIsToken := h.Partitioner.(token.Murmur3Partitioner); !prefixIsToken || r.Left.Prefix >= spanOf(r).last {
		return false
	}
	if slices.ContainsFunc(h.version.Files.Tables(), func(f *sstable.Table) bool { return f.Corruption() != nil }) {
		return false
	}

	partitions, bytes := h.sizeOf(r)
	return partitions <= savedEntriesMax && !h.Limits.isTooSmall(partitions, bytes)
}

func (l Limits) isTooSmall(partitions, bytes int64) bool {
	return bytes < max(l.RangeBytesMin, partitions*l.PartitionBytesMin)
}

// removeIfShrunk removes the files within a range that has become too small for saved hashes, as after its rows were
// deleted. No later request would replace them.
func (h *hashing) removeIfShrunk(r token.Range) {
	s := spanOf(r)
	isOutside := func(file span) bool { return file.first < s.first || file.last > s.last }
	files := slices.DeleteFunc(h.dir.overlapping(s), isOutside)
	if len(files) == 0 || !h.Limits.isTooSmall(h.sizeOf(r)) {
		return
	}

	for _, file := range files {
		h.dir.remove(file)
	}
}

// sizeOf estimates the partitions and the uncompressed bytes that the SSTables have in a range.
func (h *hashing) sizeOf(r token.Range) (partitions, bytes int64) {
	for _, f := range h.version.Files.Tables() {
		if f.Overlaps(r) {
			n := f.EstimateKeys(r)
			partitions, bytes = partitions+n, bytes+n*(f.DataBytes()/max(1, f.Keys()))
		}
	}
	return partitions, bytes
}

// updateSaved brings the hashes of a span up to date, saves them and returns them.
func (h *hashing) updateSaved(ctx context.Context, s span) (*savedHashes, error) {
	next := &savedHashes{
		span:       s,
		details:    &h.buf.details,
		now:        h.request.Now,
		gcBefore:   h.request.GCBefore.MostBetween(s.first, s.last),
		definition: fingerprint(append(columnLines(h.request.Table), fmt.Sprint(h.request.BlockBytes))),
	}

	var files []*sstable.Table
	// List the oldest SSTables first. They change least often, so most keep their index and thus their fileBit.
	for _, f := range slices.Backward(h.version.Files.Tables()) {
		if f.Overlaps(s.tokens()) {
			files, next.files = append(files, f), append(next.files, f.Fingerprint())
		}
	}

	old := h.loadHashFiles(s)
	changed := false
	for _, piece := range h.usablePieces(old, next) {
		entries, err := h.carryOver(piece, files)
		if err != nil {
			return nil, err
		}
		stale, err := h.readOutdated(ctx, entries, files)
		if err != nil {
			return nil, err
		}
		changed = changed || stale
		if next.entries != nil {
			entries = append(next.entries, entries...)
		}
		next.entries = entries
	}

	if !changed && len(old) == 1 && old[0].span == s && len(old[0].entries) == len(next.entries) &&
		slices.Equal(old[0].files, next.files) {
		return next, nil // the saved file is already up to date
	}

	// A hash may include a write that arrived in a memtable while the rows were being read, and a crash may still lose
	// that write. So look at the memtables again and add inMemtable to the sources of their tokens, which forces the
	// next call to reread them.
	late, err := h.inMemtables(s)
	if err != nil {
		return nil, err
	}
	var empty savedHash
	next.details.set(&empty, &partitionHash{})
	next.entries = withSources(next.entries, late, empty.detail)

	h.saveHashFile(next, old)
	return next, nil
}

// usablePieces divides the span of next into consecutive pieces. A piece is either the part of one of the old files
// that can be reused, or has no entries, in which case all of its partitions will be read.
func (h *hashing) usablePieces(old []*savedHashes, next *savedHashes) (out []*savedHashes) {
	rest := next.span
	for _, o := range old {
		if !o.overlaps(rest) {
			continue
		}
		both := span{max(o.first, rest.first), min(o.last, rest.last)}
		// A hash omits expired and purgeable data, so it is not valid for an earlier time.
		if h.request.Full || o.definition != next.definition || o.now > next.now ||
			o.gcBefore > h.request.GCBefore.LeastBetween(both.first, both.last) {
			continue
		}
		if both.first > rest.first {
			out = append(out, &savedHashes{span: span{rest.first, both.first - 1}})
		}
		out = append(out, o.within(both))
		if both.last == rest.last {
			return out
		}
		rest.first = both.last + 1
	}
	return append(out, &savedHashes{span: rest})
}

// within returns a copy of a part of s, or s itself if the part is all of it.
func (s *savedHashes) within(part span) *savedHashes {
	if part == s.span {
		return s
	}
	from, _ := slices.BinarySearchFunc(s.entries, part.first, comparePrefix)
	to, found := slices.BinarySearchFunc(s.entries, part.last, comparePrefix)
	if found {
		to++
	}
	out := *s
	out.span, out.entries = part, slices.Clone(s.entries[from:to])
	return &out
}

func comparePrefix(e savedHash, prefix uint64) int { return cmp.Compare(e.prefix, prefix) }

// carryOver adapts the entries of a piece, which were saved for an earlier set of SSTables, to the current SSTables
// (files) and memtables. It renumbers the source bits, and adds entries for tokens that are new. It marks an entry as
// stale if the set of its sources has changed, or if something in its partitions has expired or become purgeable.
func (h *hashing) carryOver(piece *savedHashes, files []*sstable.Table) ([]savedHash, error) {
	var bitNow [64]uint64 // maps each source bit of the piece to its current bits
	gone := uint64(inMemtable)
	kept := make([]bool, len(files))
	for old, id := range piece.files {
		i := slices.IndexFunc(files, func(f *sstable.Table) bool { return f.Fingerprint() == id })
		if i < 0 {
			gone |= fileBit(old)
			continue
		}
		bitNow[bits.TrailingZeros64(fileBit(old))] |= fileBit(i)
		kept[i] = true
	}

	same := uint64(0) // the bits that stay as they are
	for i, now := range bitNow {
		if now == 1<<i {
			same |= now
		}
	}

	entries, emptied := piece.entries, false
	for i := range entries {
		e := &entries[i]
		if e.sources&gone != 0 || (e.detail != plainHash && !h.isStillValid(e)) {
			e.detail = outdatedHash
		}
		if e.sources&^same == 0 && e.sources != 0 {
			continue
		}

		sources := uint64(0)
		for rest := e.sources; rest != 0; rest &= rest - 1 {
			sources |= bitNow[bits.TrailingZeros64(rest)&63]
		}
		e.sources, emptied = sources, emptied || sources == 0
	}

	added, err := h.inMemtables(piece.span)
	var prefixes []uint64
	for i := 0; i < len(files) && err == nil; i++ {
		if !kept[i] {
			prefixes, err = files[i].AppendPrefixes(prefixes[:0], piece.first, piece.last)
			added = addSource(added, prefixes, fileBit(i))
		}
	}

	entries = withSources(entries, added, outdatedHash)
	if emptied {
		entries = slices.DeleteFunc(entries, func(e savedHash) bool { return e.sources == 0 })
	}
	return entries, err
}

// isStillValid reports whether an entry with details is still valid: nothing in it has expired or may be purged.
func (h *hashing) isStillValid(e *savedHash) bool {
	p := &h.buf.details[e.detail-1]
	expired := p.expires != 0 && p.expires <= h.request.Now
	purgeable := p.deleted != 0 && p.deleted < h.request.GCBefore.AtPrefix(e.prefix)
	return !expired && !purgeable
}

// tokenSources pairs a token prefix with the set of sources that contain it, encoded like savedHash.sources.
type tokenSources struct{ prefix, sources uint64 }

// inMemtables returns the tokens in a span that occur in any memtable, in ascending order.
func (h *hashing) inMemtables(s span) (out []tokenSources, err error) {
	for _, m := range h.version.Memtables {
		prefixes, err := prefixesIn(m, h.request.Table, s.tokens())
		if err != nil {
			return nil, err
		}
		out = addSource(out, prefixes, inMemtable)
	}
	return out, nil
}

// addSource returns list with the bit source set for each of prefixes, adding elements where needed. list, prefixes and
// the result are in ascending order.
func addSource(list []tokenSources, prefixes []uint64, source uint64) []tokenSources {
	out := make([]tokenSources, 0, len(list)+len(prefixes))
	for _, prefix := range prefixes {
		for len(list) > 0 && list[0].prefix <= prefix {
			out = append(out, list[0])
			list = list[1:]
		}
		if len(out) == 0 || out[len(out)-1].prefix != prefix {
			out = append(out, tokenSources{prefix: prefix})
		}
		out[len(out)-1].sources |= source
	}
	return append(out, list...)
}

// withSources records new sources for some tokens. For each element of the list added, it sets the element's source
// bits in the entry with the same token, or creates an entry with the given detail if there is none. If detail is
// outdatedHash, it also marks the existing entries that it changes as stale. It modifies both lists.
func withSources(entries []savedHash, added []tokenSources, detail uint32) []savedHash {
	missing, at := added[:0], 0
	for _, a := range added {
		for at < len(entries) && entries[at].prefix < a.prefix {
			at++
		}
		if at < len(entries) && entries[at].prefix == a.prefix {
			e := &entries[at]
			e.sources |= a.sources
			if detail == outdatedHash {
				e.detail = outdatedHash
			}
		} else {
			missing = append(missing, a)
		}
	}
	unmoved := len(entries)
	entries = append(entries, make([]savedHash, len(missing))...)
	// Insert the new entries, working from the back. When a is inserted, i other new entries still have to go before
	// it, so the old entries that follow a move up by i+1 positions.
	for i, a := range slices.Backward(missing) {
		for ; unmoved > 0 && entries[unmoved-1].prefix > a.prefix; unmoved-- {
			entries[unmoved+i] = entries[unmoved-1]
		}
		entries[unmoved+i] = savedHash{prefix: a.prefix, sources: a.sources, detail: detail}
	}
	return entries
}

// readOutdated recomputes the hashes of all stale entries in one pass over the SSTables that hold their tokens, and
// reports whether there were any. It ignores partitions that have no entry; those were written after carryOver looked
// at the memtables.
func (h *hashing) readOutdated(
	ctx context.Context,
	entries []savedHash,
	files []*sstable.Table,
) (read bool, err error) {
	var ranges []token.Range
	var stale []*savedHash
	sources := uint64(0)
	last := -2
	for i := range entries {
		e := &entries[i]
		if e.detail != outdatedHash {
			continue
		}
		if last == i-1 {
			ranges[len(ranges)-1].Right.Prefix = e.prefix
		} else {
			ranges = append(ranges, span{e.prefix, e.prefix}.tokens())
		}
		stale = append(stale, e)
		sources |= e.sources
		last = i
	}
	if ranges == nil {
		return false, nil
	}

	var some []*sstable.Table
	for i, f := range files {
		if sources&fileBit(i) != 0 {
			some = append(some, f)
		}
	}

	var sum partitionHash // accumulates the hash for stale[0]
	next := func() {
		h.buf.details.set(stale[0], &sum)
		stale, sum = stale[1:], partitionHash{}
	}
	err = h.read(ctx, ranges, sstable.NewRuns(some), func(k row.Key, p *partitionHash) {
		for stale[0].prefix < k.Prefix {
			next()
		}
		if stale[0].prefix == k.Prefix {
			sum.add(p)
		}
	})
	for len(stale) > 0 {
		next()
	}
	return true, err
}

// columnLines describes the parts of a table's definition that row hashes depend on.
func columnLines(def *schema.Table) (lines []string) {
	for _, columns := range [][]*schema.Column{def.PartitionKey, def.Clustering, def.Statics, def.Regulars} {
		for _, c := range columns {
			lines = append(lines, fmt.Sprintf("%q %s %d", c.Name, c.Type, c.DroppedMicros))
		}
	}
	return lines
}

func fingerprint(lines []string) uint64 {
	return crc64.Checksum([]byte(strings.Join(lines, "\n")), crc64.MakeTable(crc64.ECMA))
}

// prefixesIn returns the token prefixes of the partitions of a memtable in a range, in ascending order.
func prefixesIn(m *memtable.Memtable, def *schema.Table, r token.Range) (out []uint64, err error) {
	start, end := row.RangeBounds(r)
	ps := m.Range(def, start, end, row.Filter{Slices: row.AllRows(), PieceBytes: row.PieceBytes})
	defer func() { _ = ps.Close() }() // closing a memtable iterator cannot fail
	for {
		p, err := ps.Next()
		if p == nil || err != nil {
			return out, err
		}
		out = append(out, p.Key().Prefix)
	}
}
