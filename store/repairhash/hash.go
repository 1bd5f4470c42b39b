package repairhash

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"log/slog"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// A Hasher hashes the tables of one store. It is safe for concurrent use.
type Hasher struct {
	FS          vfs.FS
	Log         *slog.Logger
	Partitioner token.Partitioner
	Limits      Limits
	// Throttle, if not nil, is called with the bytes that were read for each grid. It may block.
	Throttle func(ctx context.Context, bytes int64) error

	buffers checked.Pool // *buffers

	mu   checked.Mutex       // guards dirs
	dirs map[string]*hashDir // by Table.Dir
}

// Table is a table to hash.
type Table struct {
	Dir string // hashes are saved in its subdirectory DirName
	// Version returns the table's current data, or an error if the table was dropped.
	Version func() (Version, error)
}

// Version is a table's memtables and SSTables at one moment. They stay open until Release is called.
type Version struct {
	Memtables []*memtable.Memtable
	Files     *sstable.Runs
	// Read returns the partitions in ranges, which must be ascending. It merges them from all Memtables and from files,
	// which is a subset of Files.
	Read    func(def *schema.Table, ranges []token.Range, now int64, files *sstable.Runs) row.Partitions
	Release func()
}

// Grid divides a token range into leaves of equal width. Replicas compare one hash per leaf. The range must not wrap
// around the ring.
type Grid struct {
	Range  token.Range
	Leaves int // at least 1
}

// width returns the number of token prefixes that one leaf covers, or 0 if there is only one leaf. A token's prefix is
// its first 64 bits; see token.Token.
func (g *Grid) width() uint64 {
	if g.Leaves <= 1 {
		return 0
	}
	return g.prefixCount()/uint64(g.Leaves) + 1
}

// prefixCount returns how many token prefixes lie between the ends of the range.
func (g *Grid) prefixCount() uint64 {
	last := ^uint64(0)
	if !g.Range.Right.IsMin() {
		last = g.Range.Right.Prefix
	}
	return last - g.Range.Left.Prefix
}

// Used returns how many of the grid's leaves cover at least one token. It is less than Leaves only if the range is so
// narrow that the last leaves would lie beyond its end.
func (g *Grid) Used() int {
	width := g.width()
	if width == 0 {
		return 1
	}
	n := int(g.prefixCount()/width) + 1
	if last := g.start(n-1, width); n > 1 && last == g.Range.Right {
		n--
	}
	return n
}

func (g *Grid) start(leaf int, width uint64) token.Token {
	return token.Token{Prefix: g.Range.Left.Prefix + uint64(leaf)*width}
}

// Of returns the token range of the leaves [from, to). to must not exceed Used.
func (g *Grid) Of(from, to int) token.Range {
	r, width := g.Range, g.width()
	if from > 0 {
		r.Left = g.start(from, width)
	}
	if to < g.Used() {
		r.Right = g.start(to, width)
	}
	return r
}

// Leaf returns the number of the leaf that a key in the range belongs to.
func (g *Grid) Leaf(k row.Key, p token.Partitioner) int { return g.leaf(k, g.width(), p) }

func (g *Grid) leaf(k row.Key, width uint64, p token.Partitioner) int {
	if width == 0 {
		return 0
	}
	at := k.Prefix - g.Range.Left.Prefix
	leaf := at / width
	if leaf > 0 && at%width == 0 && p.Token(k.Bytes).Tail == "" {
		leaf-- // a leaf includes its right end
	}
	return int(leaf)
}

// Request says what to hash.
type Request struct {
	Table *schema.Table // the definition with which rows are read
	Grids []Grid
	// Now, in Unix seconds, decides what has expired. Tombstones older than GCBefore are ignored. The hashes of two
	// replicas are comparable only if both use the same values.
	Now      int64
	GCBefore token.Times
	// BlockBytes is roughly how many bytes each block hash of a large partition covers. Zero means one hash per
	// partition.
	BlockBytes int
	// Full ignores saved hashes and reads all rows.
	Full bool
	// BlocksBytesMax, if not 0, limits the encoded size of Hashes.LargePartitions; further partitions are left out of
	// that list. Such a request neither uses nor saves hashes, because the saved ones must have all blocks.
	BlocksBytesMax int
	// ForStream marks the hashing that precedes a stream. It has the priority of streaming, and is not throttled.
	ForStream bool
}

// Hashes are the hashes of a table's data, one for each leaf of a Grid.
type Hashes struct {
	Sum             uint64 // sum of the hashes of all partitions
	Leaves          []byte // one big-endian uint64 per leaf of each grid; 0 for an empty leaf
	Partitions      int64
	Bytes           int64 // total size of the hashed rows
	LargePartitions []LargePartition
	// ReadPartitions and ReadBytes count what was read. The rest came from saved hashes.
	ReadPartitions, ReadBytes int64
}

// LargePartition is a partition that has several hashes, one for each block of rows.
type LargePartition struct {
	Key    []byte
	Blocks []row.Block
}

// AppendTo encodes p, for messages and for files.
func (p *LargePartition) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(field.AppendBlock(dst, p.Key), uint64(len(p.Blocks)))
	for _, b := range p.Blocks {
		dst = field.AppendBlock(field.AppendBlock(dst, b.End.Order), b.End.Values)
		dst = binary.BigEndian.AppendUint64(dst, b.Sum)
	}
	return dst
}

// ReadLargePartition decodes what AppendTo encoded.
func ReadLargePartition(r *field.Reader) LargePartition {
	p := LargePartition{Key: r.Block()}
	for n := r.Count(10); n > 0; n-- {
		var b row.Block
		b.End.Order = r.Block()
		b.End.Values = r.Block()
		b.Sum = r.Uint64()
		p.Blocks = append(p.Blocks, b)
	}
	return p
}

// Hash returns one hash per leaf. For large ranges it saves the hash of each partition, and rereads only partitions
// that may have changed since the last call. Every grid gets a fresh Version, so that a long request does not pin
// flushed memtables.
func (ha *Hasher) Hash(ctx context.Context, t Table, q *Request) (*Hashes, error) {
	h := &hashing{
		Hasher:  ha,
		dir:     ha.dirOf(t.Dir),
		request: q,
		out:     &Hashes{},
		hasher:  row.Hasher{BlockBytes: q.BlockBytes},
	}

	h.buf, _ = ha.buffers.Get().(*buffers)
	if h.buf == nil {
		h.buf = new(buffers)
	}
	defer ha.buffers.Put(h.buf)

	isThrottled := ha.Throttle != nil && !q.ForStream
	for i := range q.Grids {
		throttled := h.out.ReadBytes
		clear(h.buf.details)
		h.buf.details = h.buf.details[:0]

		var err error
		h.version, err = t.Version()
		if err != nil {
			return nil, err
		}
		err = func() error {
			defer h.version.Release()
			return h.hashGrid(ctx, &q.Grids[i])
		}()
		if err == nil && isThrottled && h.out.ReadBytes > throttled {
			// Throttle after Release, so that waiting does not pin memtables and block writers.
			err = ha.Throttle(ctx, h.out.ReadBytes-throttled)
		}
		if err != nil {
			return nil, err
		}
	}
	return h.out, nil
}

// hashing is the state of one Request.
type hashing struct {
	*Hasher
	dir     *hashDir
	request *Request
	out     *Hashes
	hasher  row.Hasher
	buf     *buffers
	version Version // version for the current grid

	blocksBytes int // see Request.BlocksBytesMax
}

// withinLimit returns a list with p, or nil if p would exceed Request.BlocksBytesMax.
func (h *hashing) withinLimit(p LargePartition) []LargePartition {
	if h.request.BlocksBytesMax > 0 {
		h.blocksBytes += len(p.AppendTo(nil))
		if h.blocksBytes > h.request.BlocksBytesMax {
			return nil
		}
	}
	return []LargePartition{p}
}

// partitionHash is the hash of a partition, or the sum of several with the same token.
type partitionHash struct {
	sum               uint64
	partitions, bytes int64
	expires, deleted  int64 // see row.Hasher
	large             []LargePartition
}

func (p *partitionHash) add(o *partitionHash) {
	p.sum += o.sum
	p.partitions += o.partitions
	p.bytes += o.bytes
	p.expires, p.deleted = row.Earlier(p.expires, o.expires), row.Earlier(p.deleted, o.deleted)
	p.large = append(p.large, o.large...)
}

// hashGrid appends the leaves of a grid to the result.
func (h *hashing) hashGrid(ctx context.Context, g *Grid) error {
	first := len(h.out.Leaves)
	h.out.Leaves = append(h.out.Leaves, make([]byte, 8*max(1, g.Leaves))...)
	leaves, width := h.out.Leaves[first:], g.width()
	if h.request.BlocksBytesMax > 0 || !h.isWorthSaving(g.Range) {
		h.removeIfShrunk(g.Range)
		return h.read(ctx, []token.Range{g.Range}, h.version.Files, func(k row.Key, p *partitionHash) {
			addToLeaf(leaves, g.leaf(k, width, h.Partitioner), p.sum)
			h.out.add(p)
		})
	}
	saved, err := h.updateSaved(ctx, spanOf(g.Range))
	if err != nil {
		return err
	}
	for i := range saved.entries {
		e := &saved.entries[i]
		p := saved.details.of(e)
		leaf := uint64(0)
		if width > 0 {
			leaf = (e.prefix - saved.first) / width
		}
		addToLeaf(leaves, int(leaf), p.sum)
		h.out.add(&p)
	}
	return nil
}

// add adds a partition's hash and size to the totals.
func (h *Hashes) add(p *partitionHash) {
	h.Sum += p.sum
	h.Partitions += p.partitions
	h.Bytes += p.bytes
	h.LargePartitions = append(h.LargePartitions, p.large...)
}

func addToLeaf(leaves []byte, leaf int, sum uint64) {
	b := leaves[8*leaf:]
	binary.BigEndian.PutUint64(b, binary.BigEndian.Uint64(b)+sum)
}

// read hashes each partition in ranges, merged from the memtables and files. visit must not retain its arguments.
func (h *hashing) read(
	ctx context.Context, ranges []token.Range, files *sstable.Runs, visit func(row.Key, *partitionHash),
) (err error) {
	q := h.request
	all := h.version.Read(q.Table, ranges, q.Now, files)
	purged := row.PurgePartitions(all, &row.Purger{Table: q.Table, Now: q.Now, GCBefore: q.GCBefore})
	defer func() { err = cmp.Or(err, purged.Close()) }()

	var one partitionHash
	for {
		p, err := purged.Next()
		if err = cmp.Or(err, ctx.Err()); p == nil || err != nil {
			return err
		}

		sum, err := h.hasher.Partition(q.Table, p, q.Now)
		if err != nil {
			return err
		}
		one = partitionHash{
			sum:        sum,
			partitions: 1,
			bytes:      h.hasher.Bytes,
			expires:    h.hasher.Expires,
			deleted:    h.hasher.Deleted,
		}
		if len(h.hasher.Blocks) > 0 {
			one.large = h.withinLimit(LargePartition{bytes.Clone(p.Key().Bytes), h.hasher.Blocks})
		}

		h.out.ReadPartitions++
		h.out.ReadBytes += one.bytes
		visit(p.Key(), &one)
	}
}
