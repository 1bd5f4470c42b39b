package chain

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// This file makes sure that only one copy of a node's disks continues its chain. Before every upload to the sequence, a
// Writer creates the chain's next claim. The name of a claim is only its number, so the bucket lets one writer succeed.
// modelhistory_test.go checks these rules.

// ErrDiverged means that a chain has been continued beyond what this node's disks wrote.
var ErrDiverged = errors.New("the backup continues beyond what this node's disks wrote")

// claim is the content of a claim object.
type claim struct {
	Process [8]byte // random
	Count   uint64  // of the claims of that process, in all chains
	// Nonce is random. It tells apart processes that were resumed from one snapshot of a machine's memory.
	Nonce [8]byte
	// Seen is from Witness.Seen. Only the object in the bucket has it.
	Seen []byte `cbor:",omitzero"`
}

// Witness knows how far the disks of this node and of its peers have got. *lineage.Lineage implements it.
type Witness interface {
	// Seen describes the newest states of its peers that this node has seen.
	Seen() []byte
	// Includes reports whether this node's disks have the state that a peer has seen.
	Includes(seen []byte) bool
}

// ClaimLog is a node's durable record of the claims that its processes have made. A claim is recorded before it is
// uploaded, so after a crash the log has every claim in the bucket. A copy of the disk lacks the later ones.
//
// It is safe for concurrent use.
type ClaimLog struct {
	fs      vfs.FS
	file    string
	witness Witness
	rand    func([]byte)

	mu      lock.Mutex // guards the fields below, and the file
	loaded  bool
	process [8]byte // zero before its first claim
	recent  claimFile
}

// claimFile has the last claim of each recent process, without its nonce. The one that was needed last is at the end.
type claimFile struct{ Claims []claim }

// claimProcessesMax is how many processes a ClaimLog remembers. Only the last is needed, unless the cluster returns to
// an earlier URL.
const claimProcessesMax = 256

var claimEnvelope = vfs.Envelope{Kind: "claims", Version: 1, MaxBytes: 64 << 10}

// NewClaimLog returns the log in a file, which the first claim creates.
func NewClaimLog(fsys vfs.FS, file string, witness Witness, rand func([]byte)) *ClaimLog {
	return &ClaimLog{fs: fsys, file: file, witness: witness, rand: rand}
}

// loadLocked reads the file once. A corrupt file counts as empty, so that no chain is continued on a guess.
func (l *ClaimLog) loadLocked() error {
	if l.loaded {
		return nil
	}
	b, err := claimEnvelope.Read(l.fs, l.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, vfs.ErrCorrupt) {
		return err
	}
	l.loaded = true
	if err != nil || codec.Decode(b, &l.recent) != nil {
		l.recent = claimFile{}
	}
	return nil
}

// takeLocked removes the record of a process and returns it. Its count is 0 if there is none.
func (l *ClaimLog) takeLocked(process [8]byte) claim {
	i := slices.IndexFunc(l.recent.Claims, func(c claim) bool { return c.Process == process })
	if i < 0 {
		return claim{Process: process}
	}
	c := l.recent.Claims[i]
	l.recent.Claims = slices.Delete(l.recent.Claims, i, i+1)
	return c
}

// Has reports whether this node's disks have made a claim.
func (l *ClaimLog) Has(process [8]byte, count uint64) (bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.loadLocked(); err != nil {
		return false, err
	}
	own := l.takeLocked(process)
	if own.Count > 0 { // processes that fail to upload their first claim must not push it out
		l.recent.Claims = append(l.recent.Claims, own)
	}
	return own.Count > 0 && own.Count >= count, nil
}

// next durably records a new claim, and returns it.
func (l *ClaimLog) next() (claim, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.loadLocked(); err != nil {
		return claim{}, err
	}
	if l.process == [8]byte{} {
		l.rand(l.process[:])
	}
	c := l.takeLocked(l.process)
	c.Count++
	l.recent.Claims = append(l.recent.Claims[max(0, len(l.recent.Claims)-claimProcessesMax+1):], c)
	l.rand(c.Nonce[:])
	c.Seen = l.witness.Seen()
	return c, claimEnvelope.Write(l.fs, l.file, codec.Append(nil, &l.recent))
}

func claimName(host helenus.HostID, number uint64) string {
	return claimsPrefix(host) + numberText(number)
}

func readClaim(ctx context.Context, b bucket.Bucket, host helenus.HostID, number uint64) (c claim, err error) {
	err = read(ctx, b, claimName(host, number), func(r io.Reader) error { return decodeAll(r, &c) })
	return c, err
}

// listClaims returns the numbers of a chain's claims, in ascending order.
func listClaims(ctx context.Context, b bucket.Bucket, host helenus.HostID) (numbers []uint64, _ error) {
	err := b.List(ctx, claimsPrefix(host), "", func(o bucket.Object) error {
		n, err := strconv.ParseUint(strings.TrimPrefix(o.Name, claimsPrefix(host)), 10, 63)
		if err == nil && o.Name == claimName(host, n) {
			numbers = append(numbers, n)
		}
		return nil
	})
	return numbers, err
}

// lastClaim returns the number of a chain's last claim, or 0. It fails with ErrDiverged if log lacks that claim.
// created is the number of a claim that the caller has just created, or 0. That one is the caller's even if it has
// become corrupt since: pruning keeps the last claim, so nobody else can have taken its number while it is the last.
func lastClaim(
	ctx context.Context, b bucket.Bucket, host helenus.HostID, log *ClaimLog, created uint64,
) (uint64, error) {
	numbers, err := listClaims(ctx, b, host)
	if err != nil || len(numbers) == 0 {
		return 0, err
	}
	last := slices.Max(numbers)
	c, err := readClaim(ctx, b, host, last)
	switch isCorrupt := errors.Is(err, bucket.ErrCorrupt); {
	case isCorrupt && last == created:
		return last, nil
	case isCorrupt:
		return 0, fmt.Errorf("%w, or may do so: %w", ErrDiverged, err)
	case err != nil:
		return 0, err
	}

	own, err := log.Has(c.Process, c.Count)
	if err != nil {
		return last, err
	}
	if !own {
		return last, ErrDiverged
	}
	return last, nil
}

// LastClaim identifies the last claim of a chain, for ClaimLog.Has. Process is zero if the claim is corrupt.
type LastClaim struct {
	Process [8]byte
	Count   uint64
}

// LastClaims returns the last claim of each chain that has one, including the chains of former members. It fails with
// ErrDiverged if a claim has seen a state of this node that its disks lack. It does not need Refresh, and changes
// nothing in the bucket.
func (c *Catalog) LastClaims(ctx context.Context, log *ClaimLog) (map[helenus.HostID]LastClaim, error) {
	hosts, err := c.listHosts(ctx)
	if err != nil {
		return nil, err
	}

	claims := make([]*claim, len(hosts))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(listingsMax)
	for i, host := range hosts {
		g.Go(func() error {
			numbers, err := listClaims(ctx, c.bucket, host)
			if err != nil || len(numbers) == 0 {
				return err
			}
			last, err := readClaim(ctx, c.bucket, host, slices.Max(numbers))
			claims[i] = &last
			if errors.Is(err, bucket.ErrCorrupt) {
				last, err = claim{}, nil
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}

	out := map[helenus.HostID]LastClaim{}
	for i, last := range claims {
		if last == nil {
			continue
		}
		if !log.witness.Includes(last.Seen) {
			return nil, ErrDiverged
		}
		out[hosts[i]] = LastClaim{last.Process, last.Count}
	}
	return out, nil
}

// claims is a Writer's place in the claims of its chain.
type claims struct {
	log *ClaimLog
	// required is false until Writer.Claim is first called.
	required bool
	last     uint64 // the number of the last claim
	made     bool   // this Writer has made it
	pending  *claim // the next claim, if its upload has failed; it may exist all the same
}

// Claim claims the chain, unless this Writer has done so already and again is false. From then on, the Writer claims it
// again before every upload to the sequence and before pruning. All of these fail with ErrDiverged once another copy of
// the node's disks has made a claim.
func (w *Writer) Claim(ctx context.Context, again bool) error {
	if err := w.appending.LockContext(ctx); err != nil {
		return err
	}
	defer w.appending.Unlock()
	w.claims.required = true
	if w.claims.made && !again {
		return nil
	}
	return w.claimLocked(ctx)
}

// claimLocked makes a new claim. A disk that has recorded it has all that was in the commit log before the call. The
// caller holds appending.
func (w *Writer) claimLocked(ctx context.Context) error {
	c := &w.claims
	if !c.required {
		return nil
	}
	if c.pending != nil { // it was recorded too early for this call, and only frees the way
		if err := w.putClaim(ctx); err != nil {
			return err
		}
	}
	// The claim is recorded before it is uploaded. Otherwise the node would take it for a foreign one after a crash.
	next, err := c.log.next()
	if err != nil {
		return fmt.Errorf("record a claim on the backup: %w", err)
	}
	c.pending = &next
	return w.putClaim(ctx)
}

// putClaim uploads the pending claim.
func (w *Writer) putClaim(ctx context.Context) error {
	c := &w.claims
	assert.That(c.pending != nil, "chain: a claim must be recorded on disk before it is uploaded")

	number := c.last + 1
	err := w.bucket.Put(ctx, claimName(w.host, number), bytes.NewReader(pack(nil, codec.Append(nil, c.pending))))
	if errors.Is(err, bucket.ErrExists) {
		retry, err := w.checkExistingClaim(ctx, number)
		if err != nil {
			return err
		}
		if retry {
			c.last = number
			return w.putClaim(ctx)
		}
	} else if err != nil {
		return err
	}

	// The number may have been free only because another writer pruned its claims while this writer was paused. In that
	// case the previous claim is gone too, because pruning deletes it first.
	_, err = readClaim(ctx, w.bucket, w.host, c.last)
	if IsLost(err) {
		number, err = lastClaim(ctx, w.bucket, w.host, c.log, number)
	}
	if err != nil {
		return err
	}

	c.last = max(number, c.last+1)
	c.made = true
	c.pending = nil
	return nil
}

// checkExistingClaim is called when the pending claim's number is taken. It reports whether to try the next number.
func (w *Writer) checkExistingClaim(ctx context.Context, number uint64) (retry bool, err error) {
	found, err := readClaim(ctx, w.bucket, w.host, number)
	if err != nil {
		return false, err
	}

	// An earlier attempt succeeded, but its response was lost.
	if found.Nonce == w.claims.pending.Nonce {
		return false, nil
	}

	// The last request of the process before a crash may arrive after the restart. Any other claim was made by a copy
	// of this node, and uploading would mix two histories.
	own, err := w.claims.log.Has(found.Process, found.Count)
	if err != nil {
		return false, err
	}
	if !own || w.claims.made {
		return false, ErrDiverged
	}
	return true, nil
}

// pruneClaims deletes the chain's claims, oldest first, except for the given number of newest ones.
func (w *Writer) pruneClaims(ctx context.Context, keep int) error {
	numbers, err := listClaims(ctx, w.bucket, w.host)
	if err != nil {
		return err
	}

	for _, number := range numbers[:max(0, len(numbers)-keep)] {
		if err := w.bucket.Delete(ctx, claimName(w.host, number)); err != nil {
			return err
		}
	}
	return nil
}
