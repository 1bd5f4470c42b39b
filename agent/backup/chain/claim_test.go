package chain

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/bucket"
	"helenus/internal/vfs"
)

type noWitness struct{}

func (noWitness) Seen() []byte         { return nil }
func (noWitness) Includes([]byte) bool { return true }

// emptyingBucket loses the content of every object as soon as it is uploaded.
type emptyingBucket struct{ bucket.Bucket }

func (b emptyingBucket) Put(ctx context.Context, name string, _ io.Reader) error {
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
