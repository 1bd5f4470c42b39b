package chain

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"sync"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/commitlog"
)

// Base is a base backup of one table on one node. Its files and the log records after From give the table's contents in
// Range at any time after Second.
type Base struct {
	Table schema.TableID
	// From is where replay begins. At is the end of the log when the files were chosen; they hold nothing newer.
	From, At commitlog.Position
	Second   int64
	// Files is nil in a base backup that was read from a chain, to save memory; see chain.files.
	Files []File
	// Range does not wrap around the ring. The zero value is the whole ring, and any other needs meta.Level5.
	Range token.Range `cbor:",omitzero"`
	// TableBytes is the size of all SSTables of the table. It is 0 if Range is the whole ring.
	TableBytes int64 `cbor:",omitzero"`

	manifest *entry // the one that holds it
	index    int    // in the result of manifest.bases
	bytes    int64  // of its files
	key      string // of its files
}

func (b *Base) isWhole() bool { return b.Range == token.Whole() }

// EncryptedWith reports whether the files of a base backup from Writer.Coverage have the given File.Key.
func (b *Base) EncryptedWith(key string) bool { return b.bytes == 0 || b.key == key }

// TotalSize returns the bytes of some files, before encryption.
func TotalSize(files []File) (n int64) {
	for _, f := range files {
		n += f.Size
	}
	return n
}

// File is one SSTable of a base backup.
type File struct {
	ID   string // its transfer.ExportFile.ContentID
	Size int64  // in bytes, before encryption
	// Key identifies the public keys that it is encrypted to, so that a change of keys uploads it again. It is empty
	// if the file is not encrypted.
	Key string `cbor:",omitzero"`
	// Span contains the tokens of all its partitions, and does not wrap around the ring. The zero value is the whole
	// ring.
	Span token.Range `cbor:",omitzero"`
	// Ranges is set only in a TablePart; see Restrict. It is normalized, and nil stands for the whole ring.
	Ranges []token.Range `cbor:",omitzero"`
}

// SpanOf returns the File.Span of an SSTable whose first and last token have the given prefixes. Manifests are not
// encrypted, and a token can reveal its key. So the span is rounded outwards to 32 bits, and is the whole ring if the
// tokens are the keys themselves.
func SpanOf(p token.Partitioner, first, last uint64) token.Range {
	var tail string
	switch p.(type) {
	case token.ByteOrderedPartitioner:
		return token.Whole()
	case token.RandomPartitioner:
		tail = strings.Repeat("\x00", 8)
	}
	const lowBits = 1<<32 - 1
	var span token.Range
	if first > lowBits {
		span.Left = token.Token{Prefix: first&^lowBits - 1, Tail: tail}
	}
	if end := last | lowBits; end < math.MaxUint64 {
		span.Right = token.Token{Prefix: end + 1, Tail: tail}
	}
	return span
}

// isValid reports whether a manifest may have the file.
func (f File) isValid() bool {
	return isFileName(f.name()) && f.Size >= 0 && !f.Span.TrulyWraps() && f.Ranges == nil
}

// KeyOf returns the File.Key for some age recipients.
func KeyOf(recipients []string) string {
	if len(recipients) == 0 {
		return ""
	}
	sum := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(recipients)), " ")))
	return hex.EncodeToString(sum[:6])
}

func (f File) name() string {
	if f.Key == "" {
		return f.ID
	}
	return f.ID + "-" + f.Key
}

// isFileName reports whether name is a valid name for a File. Names from the bucket are checked before they are used.
func isFileName(name string) bool {
	return name != "" && len(name) <= 128 && strings.Trim(name, "0123456789abcdef-") == ""
}

// Break records that rows entered some ranges of a table without passing the commit log, by streaming or import. From
// then on, earlier base backups are incomplete for these ranges.
type Break struct {
	Table  schema.TableID
	Ranges []token.Range // nil means the whole ring
	At     commitlog.Position
	Second int64
}

// manifest is the content of a manifest entry. It holds no row data and is not encrypted.
type manifest struct {
	Bases  []Base // of the whole ring
	Breaks []Break
	// RangeBases are the other base backups. Release 0.6.0 ignores unknown fields, so in Bases it would take each for the
	// whole table.
	RangeBases []Base `cbor:",omitzero"`
}

func manifestOf(bases []Base) (m manifest) {
	for _, b := range bases {
		if b.isWhole() {
			m.Bases = append(m.Bases, b)
		} else {
			m.RangeBases = append(m.RangeBases, b)
		}
	}
	return m
}

func (m *manifest) bases() []Base { return slices.Concat(m.Bases, m.RangeBases) }

func readManifest(ctx context.Context, b bucket.Bucket, name string, m *manifest) error {
	return read(ctx, b, name, func(r io.Reader) error {
		if err := decodeAll(r, m); err != nil {
			return err
		}
		for _, base := range m.bases() {
			if base.Range.TrulyWraps() {
				return fmt.Errorf("%w: it has an invalid token range", bucket.ErrCorrupt)
			}
			if slices.ContainsFunc(base.Files, func(f File) bool { return !f.isValid() }) {
				return fmt.Errorf("%w: it has an invalid SSTable", bucket.ErrCorrupt)
			}
		}
		return nil
	})
}

// run is a stretch of the commit log that is archived without a gap, under a steady clock. It holds every record after
// position after and up to end. A restore to T can use it if start < T <= seal.
type run struct {
	after, end  commitlog.Position
	start, seal int64
	first, last uint64             // the numbers of its first and last chunk
	lastAfter   commitlog.Position // where its last chunk begins
	cutShort    bool               // it ends because an object is lost
}

func (r *run) holds(p commitlog.Position, second int64) bool {
	return r.after.Compare(p) <= 0 && p.Compare(r.end) <= 0 && second >= r.start
}

// continuesWith reports whether a chunk leaves no gap after the run. Chunks overlap if one arrives late; see chain.add.
func (r *run) continuesWith(chunk entry) bool {
	beginsInside := r.after.Compare(chunk.after) <= 0 && chunk.after.Compare(r.end) <= 0
	return beginsInside || chunk.after == r.lastAfter
}

// chain summarizes one node's sequence. It remembers no SSTables, and only one in a thousand chunks.
type chain struct {
	host   helenus.HostID
	runs   []run   // in the order of the sequence
	states []entry // likewise
	// signposts are a chunk of every signpostEntries entries, so that a listing can begin near a position of the log.
	signposts []entry
	bases     map[schema.TableID][]Base
	breaks    map[schema.TableID][]Break
	// accept, if set, sees each base backup with its files, and reports whether to add it.
	accept func(*Base) bool
	// unlisted has a file of each base backup for which Catalog.RefreshCheckingFiles has not found all.
	unlisted map[baseID]File

	last            uint64   // the highest number so far
	lastSeen        []string // the names with that number; see add
	mayHaveArchived bool     // see entry.mayBeArchived
	hole            bool     // an entry is missing since the last chunk
	lost            []string // describes the entries that are missing or unreadable, other than the pruned ones
}

func newChain(host helenus.HostID) *chain {
	return &chain{host: host, bases: map[schema.TableID][]Base{}, breaks: map[schema.TableID][]Break{}}
}

// errStopListing makes list return nil.
var errStopListing = errors.New("stop listing")

// list calls visit for the entries of the sequence with numbers from first to last, in order.
func (c *chain) list(ctx context.Context, b bucket.Bucket, first, last uint64, visit func(entry) error) error {
	prefix := sequencePrefix(c.host)
	err := b.List(ctx, prefix, prefix+numberText(first), func(o bucket.Object) error {
		e, ok := parseEntry(strings.TrimPrefix(o.Name, prefix))
		e.size = o.Size
		e.mayBeArchived = o.MayBeArchived
		switch {
		case !ok:
			return nil // not ours; if it replaced an entry, that one counts as missing
		case e.number > last:
			return errStopListing
		}
		return visit(e)
	})
	if errors.Is(err, errStopListing) {
		return nil
	}
	return err
}

// refresh adds the entries that were uploaded since the last call, up to the number last. A listing has hundreds of
// pages, so it goes on after a failure of the network, for as long as each attempt makes progress.
func (c *chain) refresh(ctx context.Context, b bucket.Bucket, last uint64) error {
	for {
		before := c.last
		err := c.refreshOnce(ctx, b, last)
		if !errors.Is(err, bucket.ErrUnreachable) || c.last == before {
			return err
		}
	}
}

// The listing of a chain does not wait for manifests, until it is ahead by this many entries or manifests.
const (
	entriesAheadMax   = 2000
	manifestsAheadMax = 16
)

// listedEntry is an entry that waits to be added to its chain.
type listedEntry struct {
	entry
	read *manifestRead // only for a manifest
}

// manifestRead is a manifest that is being read. Its other fields are valid once done is closed.
type manifestRead struct {
	done     chan struct{}
	manifest manifest
	err      error
}

func (c *chain) refreshOnce(ctx context.Context, b bucket.Bucket, last uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()

	var queue []listedEntry
	manifests := 0 // in queue
	// addOldest leaves the entry in the queue on failure. Adding a later entry first would make this one look lost.
	addOldest := func() error {
		if e := queue[0]; e.read == nil {
			c.add(e.entry, nil)
		} else {
			<-e.read.done
			switch err := e.read.err; {
			case errors.Is(err, bucket.ErrArchived):
				// It can be retrieved. If it counted as missing, pruning would delete the SSTables that it names.
				return err
			case IsLost(err): // the next entry finds this number missing
			case err != nil:
				return err
			default:
				c.add(e.entry, &e.read.manifest)
			}
			manifests--
		}
		queue[0] = listedEntry{}
		queue = queue[1:]
		return nil
	}

	listErr := c.list(ctx, b, c.last, last, func(e entry) error {
		if e.truncated() {
			return nil
		}
		if isKnown := e.number == c.last && slices.Contains(c.lastSeen, e.name()); isKnown {
			return nil
		}

		var r *manifestRead
		if e.kind == manifestEntry {
			r = &manifestRead{done: make(chan struct{})}
			name := sequencePrefix(c.host) + e.name()
			readers.Go(func() {
				defer close(r.done)
				r.err = readManifest(ctx, b, name, &r.manifest)
			})
			manifests++
		}

		queue = append(queue, listedEntry{e, r})
		for len(queue) > entriesAheadMax || manifests >= manifestsAheadMax {
			if err := addOldest(); err != nil {
				return err
			}
		}
		return nil
	})

	for len(queue) > 0 {
		if err := addOldest(); err != nil {
			return err
		}
	}
	return listErr
}

// add adds the next entry. Two entries can have the same number if an upload that a node began before a restart arrives
// after the restart. Both entries are valid, and the one from after the restart has at least as much information.
func (c *chain) add(e entry, m *manifest) {
	if e.number > c.last+1 {
		c.hole = true
		if c.last > 0 {
			c.lost = append(c.lost, fmt.Sprintf("objects %s%s to %s are missing or corrupt", sequencePrefix(c.host),
				numberText(c.last+1), numberText(e.number-1)))
		}
	}

	if e.number > c.last {
		c.last, c.lastSeen = e.number, c.lastSeen[:0]
	}
	c.lastSeen = append(c.lastSeen, e.name())
	c.mayHaveArchived = c.mayHaveArchived || e.mayBeArchived

	switch e.kind {
	case chunkEntry:
		c.addChunk(e)
	case stateEntry:
		c.addState(e)
	case manifestEntry:
		for i, b := range m.bases() {
			if c.accept != nil && !c.accept(&b) {
				continue
			}
			if len(b.Files) > 0 {
				b.key = b.Files[0].Key
			}
			b.manifest = &e
			b.index = i
			b.bytes = TotalSize(b.Files)
			b.Files = nil
			c.bases[b.Table] = append(c.bases[b.Table], b)
		}
		for _, x := range m.Breaks {
			c.breaks[x.Table] = append(c.breaks[x.Table], x)
		}
	}
}

// addState ignores metadata that a node has uploaded again after a restart. The later notes need not follow that copy,
// because a chunk from before the restart may arrive late and make their repetition unnecessary.
func (c *chain) addState(e entry) {
	for _, s := range slices.Backward(c.states) {
		if s.end == e.end {
			return
		}
		if s.end.Compare(e.end) < 0 {
			break
		}
	}
	c.states = append(c.states, e)
}

// files reads the files of some base backups from their manifests. The result is parallel to bases.
func (c *chain) files(ctx context.Context, b bucket.Bucket, bases []*Base) ([][]File, error) {
	out, done := make([][]File, len(bases)), map[*entry]bool{}
	for _, first := range bases {
		if done[first.manifest] || first.bytes == 0 {
			continue
		}
		done[first.manifest] = true
		var m manifest
		name := sequencePrefix(c.host) + first.manifest.name()
		if err := readManifest(ctx, b, name, &m); err != nil {
			return nil, err
		}
		stored := m.bases()
		for i, base := range bases {
			if base.manifest != first.manifest {
				continue
			} else if base.index >= len(stored) {
				return nil, fmt.Errorf("%s has been replaced: %w", name, bucket.ErrCorrupt)
			}
			out[i] = stored[base.index].Files
		}
	}
	return out, nil
}

// signpostEntries is the size of a page of a listing in S3.
const signpostEntries = 1000

// numberBefore returns a number in a run before which no chunk of that run reaches a position.
func (c *chain) numberBefore(r *run, p commitlog.Position) uint64 {
	for _, e := range slices.Backward(c.signposts) {
		if r.first <= e.number && e.number <= r.last && e.end.Compare(p) < 0 {
			return e.number
		}
	}
	return r.first
}

func (c *chain) addChunk(e entry) {
	if n := len(c.signposts); n == 0 || e.number >= c.signposts[n-1].number+signpostEntries {
		c.signposts = append(c.signposts, e)
	}
	r := c.lastRun()
	switch {
	case c.hole:
		// The missing entry may have been a break or metadata from this chunk's stretch of the log, so the run that
		// follows begins only at the chunk's end.
		c.hole = false
		if r != nil {
			r.cutShort = true
		}
		c.runs = append(c.runs, run{e.end, e.end, e.seal, e.seal, e.number, e.number, e.after, false})
	case r != nil && r.continuesWith(e):
		r.last, r.lastAfter = e.number, e.after
		if e.end.Compare(r.end) > 0 {
			r.end, r.seal = e.end, e.seal
		}
	default:
		c.runs = append(c.runs, run{e.after, e.end, e.start, e.seal, e.number, e.number, e.after, false})
	}
}

func (c *chain) lastRun() *run {
	if len(c.runs) == 0 {
		return nil
	}
	return &c.runs[len(c.runs)-1]
}

// moment is a chain as of a time: the run that reaches the time, and the metadata that the node had applied.
type moment struct {
	*chain
	run   *run
	time  int64
	state entry
}

// at returns the chain as of a time, ignoring metadata after epochMax. It reports false if the archive does not reach
// that time.
func (c *chain) at(time int64, epochMax meta.Epoch) (moment, bool) {
	for i := len(c.runs) - 1; i >= 0; i-- {
		if r := &c.runs[i]; r.start < time && time <= r.seal && !c.misdated(i) {
			return c.in(r, time, epochMax)
		}
	}
	return moment{}, false
}

// misdated reports whether run i was made under a wrong clock. If a later run starts at an earlier time, one of the two
// was. The last run counts as right, and otherwise the longer one.
func (c *chain) misdated(i int) bool {
	r := &c.runs[i]
	for j := i + 1; j < len(c.runs); j++ {
		later := &c.runs[j]
		if later.start < r.start && (j == len(c.runs)-1 || later.seal-later.start > r.seal-r.start) {
			return true
		}
	}
	return false
}

func (c *chain) in(r *run, time int64, epochMax meta.Epoch) (moment, bool) {
	m := moment{chain: c, run: r, time: time}
	for _, s := range slices.Backward(c.states) {
		if s.start < time && s.epoch <= epochMax && r.holds(s.end, s.start) {
			m.state = s
			return m, true
		}
	}
	return m, false
}

// IsLost reports whether an error means that an object of the backup is missing, corrupt, or in an archive storage
// class. Retrying does not help.
func IsLost(err error) bool {
	return errors.Is(err, bucket.ErrNotFound) || errors.Is(err, bucket.ErrCorrupt) || errors.Is(err, bucket.ErrArchived)
}

// read is readData for an object that describes the backup. Its size is limited, so that a forged one cannot stall
// every command that lists the backup.
func read(ctx context.Context, b bucket.Bucket, name string, fn func(io.Reader) error) error {
	return readData(ctx, b, name, 4*summaryBytesMax, fn)
}

// anySize is the limit of readData for SSTables and chunks.
const anySize = math.MaxInt64

// readData passes an object to fn, and names the object in any error. The object is corrupt if fn leaves restBytesMax
// or more unread.
func readData(ctx context.Context, b bucket.Bucket, name string, restBytesMax int64, fn func(io.Reader) error) error {
	r, err := b.Get(ctx, name)
	if err != nil {
		return err // it names the object
	}
	defer r.Close()
	err = fn(r)
	// The checksum is at the end. If the content made no sense, it shows whether the object is corrupt.
	n, rest := io.Copy(io.Discard, io.LimitReader(r, restBytesMax))
	if n == restBytesMax {
		rest = fmt.Errorf("%w: it is far too large", bucket.ErrCorrupt)
	}
	if IsLost(rest) {
		err = rest
	}
	err = cmp.Or(err, rest)
	if err != nil && !strings.Contains(err.Error(), name) {
		return fmt.Errorf("read %s: %w", name, err)
	}
	return err
}

// decodeAll decodes one block of CBOR.
func decodeAll[T any](r io.Reader, v *T) error {
	b, err := new(unpacker).next(r, summaryBytesMax)
	if err != nil {
		return err
	}
	return codec.Decode(b, v)
}
