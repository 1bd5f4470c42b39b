package chain

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/vfs"
)

type noWitness struct{}

func (noWitness) Seen() []byte         { return nil }
func (noWitness) Includes([]byte) bool { return true }

// emptyingBucket loses the content of every object as soon as it is uploaded.
type emptyingBucket struct{ bucket.Bucket }

func (b emptyingBucket) Put(ctx context.Context, name string, _ io.Reader, _ ...bucket.PutOption) error {
	return b.Bucket.Put(ctx, name, strings.NewReader(""))
}

// Claims that become corrupt while a Writer makes the next one are no sign of a clone. A later claim may be.
func TestClaimAmidCorruptClaims(t *testing.T) {
	b := bucket.Checked(emptyingBucket{bucket.NewDir(vfs.NewReal(), t.TempDir())})
	log := NewClaimLog(
		vfs.NewReal(),
		filepath.Join(t.TempDir(), "claims"),
		noWitness{},
		func(b []byte) { rand.Read(b) },
	)
	w := &Writer{bucket: b, claims: claims{log: log}}
	for range 2 {
		if err := w.Claim(t.Context(), true); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Put(t.Context(), claimName(w.host, 9), strings.NewReader("")); err != nil {
		t.Fatal(err)
	}
	if err := w.Claim(t.Context(), true); !errors.Is(err, ErrDiverged) {
		t.Errorf("a claim below a corrupt one returned %v", err)
	}
}

// fullBucket accepts no upload.
type fullBucket struct{ bucket.Bucket }

func (fullBucket) Put(context.Context, string, io.Reader, ...bucket.PutOption) error {
	return bucket.ErrFull
}

// Pruning is the way out of a full bucket, so it must go on without a claim, even if the node has uploaded no entry yet.
func TestPruneOfFullBucketWithoutEntries(t *testing.T) {
	b := bucket.Checked(bucket.NewDir(vfs.NewReal(), t.TempDir()))
	random := func(b []byte) { rand.Read(b) }
	log := NewClaimLog(vfs.NewReal(), filepath.Join(t.TempDir(), "claims"), noWitness{}, random)
	w := &Writer{bucket: fullBucket{b}, chain: newChain(helenus.HostID{}), claims: claims{log: log, required: true}}
	if err := b.Put(t.Context(), filesPrefix(w.host)+"abc", strings.NewReader("rows")); err != nil {
		t.Fatal(err)
	}

	pruned, err := w.Prune(t.Context(), 1, nil)
	if err != nil || pruned.Objects != 1 {
		t.Errorf("pruned %+v, %v; want the SSTable that no manifest names", pruned, err)
	}
}
