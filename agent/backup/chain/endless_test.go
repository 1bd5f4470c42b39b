package chain

import (
	"context"
	"errors"
	"io"
	"testing"

	"helenus/internal/bucket"
)

// endlessBucket has only objects of zeros that never end, like a huge sparse file.
type endlessBucket struct {
	bucket.Bucket
	readBytes int
}

func (b *endlessBucket) Get(context.Context, string) (io.ReadCloser, error) {
	return io.NopCloser(b), nil
}

func (b *endlessBucket) Read(p []byte) (int, error) {
	if b.readBytes += len(p); b.readBytes > 1<<30 {
		return 0, errors.New("read more than 1 GiB")
	}
	clear(p)
	return len(p), nil
}

func TestEndlessMarkerIsCorrupt(t *testing.T) {
	b := new(endlessBucket)
	if _, err := Open(t.Context(), b); !errors.Is(err, bucket.ErrCorrupt) || b.readBytes > 1<<30 {
		t.Errorf("after %d bytes: %v", b.readBytes, err)
	}
}
