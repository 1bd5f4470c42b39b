package chain

import (
	"bytes"
	"context"
	"errors"
	"hash/fnv"
	"io"
	"math"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/bucket"
	"helenus/internal/checked"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/store/commitlog"
)

// Writer appends to one node's chain. Only that node may have one.
//
// It is safe for concurrent use, with two exceptions: one goroutine calls NewBatch and Append, and one calls PutFile,
// AppendBases, Relist and Prune. The second rule keeps Prune from deleting a file that a base backup is about to name.
type Writer struct {
	// Scheduler, if set before the first upload, reads and encrypts SSTables.
	Scheduler *elastic.Scheduler

	bucket   bucket.Bucket
	host     helenus.HostID
	departed bool // the node has left the cluster
	stored   storedFiles
	batch    Batch // reused, because every write passes through its buffers

	appending lock.Mutex // held while entries are uploaded, so that they arrive in the order of their numbers
	outbox    []upload   // guarded by appending
	claims    claims     // likewise

	mu    checked.Mutex
	chain *chain // guarded by mu; changed only while appending is held too
}

// upload is an entry that has its number. After a failure it is sent again unchanged, because the failed request may
// have succeeded.
type upload struct {
	entry
	plain, secret []byte // its content; the second part is encrypted
	to            bucket.Recipients
	manifest      manifest
}

// NewWriter reads a node's chain in order to continue it. end is a position in the node's commit log that is later than
// all that the node has uploaded. It fails with ErrDiverged if the chain has more than the node's disks wrote.
func (c *Catalog) NewWriter(
	ctx context.Context, host helenus.HostID, log *ClaimLog, end commitlog.Position,
) (_ *Writer, err error) {
	w := &Writer{bucket: c.bucket, host: host, chain: newChain(host), claims: claims{log: log}}
	w.claims.last, err = lastClaim(ctx, c.bucket, host, log, 0)
	if err != nil {
		return nil, err
	}
	if _, err = w.reload(ctx); err != nil {
		return nil, err
	}
	// This is the only evidence in a chain without claims, and if only the commit log was rolled back.
	if r := w.chain.lastRun(); r != nil && r.end.Compare(end) > 0 {
		return nil, ErrDiverged
	}
	return w, nil
}

// NewBatch finishes the uploads that have failed. It returns an empty Batch, and the position in the commit log after
// which it begins. The log up to that position is not needed any more. If the chain ends before notBefore, it continues
// from there, with a gap. The Batch is valid until the next call.
func (w *Writer) NewBatch(ctx context.Context, notBefore commitlog.Position) (*Batch, commitlog.Position, error) {
	if err := w.append(ctx); err != nil {
		return nil, commitlog.Position{}, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	b := &w.batch
	*b = Batch{chunk: entry{kind: chunkEntry}, records: b.records[:0], blocks: b.blocks[:0]}
	r := w.chain.lastRun()
	if r == nil || r.end.Compare(notBefore) < 0 {
		return b, notBefore, nil
	}
	b.open = true
	b.chunk.after = r.end
	b.chunk.end = r.end
	b.chunk.start = r.seal
	b.chunk.seal = r.seal
	return b, r.end, nil
}

// Append uploads a batch, unless it is empty. If that fails, the Writer keeps the batch for its next upload.
func (w *Writer) Append(ctx context.Context, b *Batch, to bucket.Recipients) error {
	if !b.open || b.chunk.end == b.chunk.after {
		return nil
	}
	var uploads []upload
	for _, s := range b.states {
		uploads = append(uploads, upload{entry: s.entry, plain: s.Layout, secret: s.State, to: to})
	}
	if len(b.manifest.Bases)+len(b.manifest.Breaks) > 0 {
		uploads = append(uploads, b.manifest.upload())
	}
	b.endBlock()
	return w.append(ctx, append(uploads, upload{entry: b.chunk, secret: b.blocks, to: to})...)
}

// put uploads plain followed by the encryption of secret. An object that exists is no error, because the same name
// means the same content.
func (w *Writer) put(ctx context.Context, name string, plain []byte, secret io.Reader, to bucket.Recipients,
	options ...bucket.PutOption) error {
	scheduler := w.Scheduler
	if !strings.HasPrefix(name, filesPrefix(w.host)) {
		scheduler = nil // the commit log archive must keep up with the writes
	}
	r, sealed := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		sealed.CloseWithError(scheduler.Do(elastic.Backup, func() error { return encryptTo(sealed, secret, to) }))
	}()
	err := w.bucket.Put(ctx, name, io.MultiReader(bytes.NewReader(plain), r), options...)
	_ = r.Close() // it unblocks the encryption, and never fails
	<-done        // the caller may close secret next
	if errors.Is(err, bucket.ErrExists) {
		return nil
	}
	return err
}

func encryptTo(w io.Writer, r io.Reader, to bucket.Recipients) error {
	sealed, err := to.Encrypt(w)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sealed, r); err != nil {
		return err
	}
	return sealed.Close()
}

func (m manifest) upload() upload {
	content := pack(nil, codec.Append(nil, m))
	sum := fnv.New64a()
	sum.Write(content)
	return upload{entry: entry{kind: manifestEntry, hash: sum.Sum64()}, plain: content, manifest: m}
}

// AppendBases uploads a manifest for base backups whose files PutFile has stored.
func (w *Writer) AppendBases(ctx context.Context, bases []Base) error {
	if err := w.append(ctx); err != nil { // the outbox must not grow while the bucket is unreachable
		return err
	}
	return w.append(ctx, manifestOf(bases).upload())
}

// append assigns numbers to the entries, and uploads them after any entries whose earlier upload failed.
func (w *Writer) append(ctx context.Context, uploads ...upload) error {
	if err := w.appending.LockContext(ctx); err != nil {
		return err
	}
	defer w.appending.Unlock()

	for _, u := range uploads {
		u.number = w.chain.last + 1
		if len(w.outbox) > 0 {
			u.number = w.outbox[len(w.outbox)-1].number + 1
		}
		w.outbox = append(w.outbox, u)
	}

	if len(w.outbox) > 0 {
		if err := w.claimLocked(ctx); err != nil {
			return err
		}
		isClaimed := w.claims.made && w.claims.pending == nil
		assert.That(isClaimed || !w.claims.required, "chain: an upload must follow a successful claim")
	}

	for len(w.outbox) > 0 {
		u := &w.outbox[0]
		err := w.put(ctx, sequencePrefix(w.host)+u.name(), u.plain, bytes.NewReader(u.secret), u.to)
		if err != nil {
			return err
		}

		w.mu.Lock()
		if !slices.Contains(w.chain.lastSeen, u.name()) { // Prune may have listed it already
			w.chain.add(u.entry, &u.manifest)
		}
		w.mu.Unlock()
		w.outbox = slices.Delete(w.outbox, 0, 1)
	}
	return nil
}

// HasFile reports whether an SSTable is in the bucket, with the right size, and can be read.
func (w *Writer) HasFile(ctx context.Context, f File) (bool, error) {
	err := w.stored.check(ctx, f)
	if IsLost(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, nil
}

// PutFile uploads an SSTable for which HasFile is false. content is its excerpt.
func (w *Writer) PutFile(ctx context.Context, f File, content io.Reader, to bucket.Recipients) error {
	options := []bucket.PutOption{bucket.Expecting(f.Size)}
	// Deleting an archived object first could lose the only copy, if the node then failed to upload the SSTable.
	if w.stored.sizes[f.name()] < 0 || w.stored.archived[f.name()] {
		options = append(options, bucket.Replacing)
	}
	if err := w.put(ctx, filesPrefix(w.host)+f.name(), nil, content, to, options...); err != nil {
		return err
	}
	w.stored.sizes[f.name()] = f.objectBytes()
	delete(w.stored.archived, f.name())
	return nil
}

// Progress is how far a chain has come.
type Progress struct {
	// Archived is the second before which the whole commit log is in the bucket. It is 0 for a new chain.
	Archived int64
	// Run identifies the stretch of the log since the last gap. Metadata and base backups from before it are useless.
	Run commitlog.Position
	// HasMetadata reports whether the run has the cluster metadata, and MetadataSecond is when it was last noted.
	HasMetadata    bool
	MetadataSecond int64
}

// Progress returns how far the chain has come.
func (w *Writer) Progress() (p Progress) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r := w.chain.lastRun(); r != nil {
		m, ok := w.chain.in(r, math.MaxInt64, noEpochMax)
		p = Progress{r.seal, r.after, ok, m.state.start}
	}
	return p
}

// Coverage returns the newest base backups of a table that the log continues. The caller must not modify them.
func (w *Writer) Coverage(table schema.TableID) Coverage {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.chain.lastRun() == nil {
		return Coverage{Uncovered: []token.Range{token.Whole()}}
	}
	m, _ := w.chain.tip()
	return m.coverage(table)
}
