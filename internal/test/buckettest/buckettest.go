// Package buckettest is the conformance test for implementations of bucket.Bucket.
//
// The tests of each implementation call Run, so that the simulator and the fakes behave like the real stores.
package buckettest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"helenus/internal/bucket"
)

// Run tests an empty bucket. partBytes is the size from which the implementation splits an upload.
func Run(t *testing.T, b bucket.Bucket, partBytes int) {
	t.Run("list", func(t *testing.T) { testList(t, b) })
	t.Run("race", func(t *testing.T) { testRace(t, b) })
	for _, size := range []int{0, 1, partBytes - 1, partBytes, 2*partBytes + 7} {
		t.Run(fmt.Sprint(size, " bytes"), func(t *testing.T) { testObject(t, b, size) })
	}
}

// Data returns random bytes that depend only on their number.
func Data(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(data) // never fails
	return data
}

// Read returns the content of an object.
func Read(ctx context.Context, b bucket.Bucket, name string) ([]byte, error) {
	r, err := b.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func want(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got error %v, want %v", what, got, want)
	}
}

func testObject(t *testing.T, b bucket.Bucket, size int) {
	ctx := t.Context()
	name := fmt.Sprint("objects/a+b =%/", size)
	data := Data(size)
	// A source that ends early must not be mistaken for one that is complete.
	broken := io.MultiReader(bytes.NewReader(data), iotest.ErrReader(io.ErrUnexpectedEOF))
	want(t, "put from a failing source", b.Put(ctx, name, broken), io.ErrUnexpectedEOF)
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	want(t, "canceled put", b.Put(canceled, name, bytes.NewReader(data)), context.Canceled)
	_, err := b.Get(ctx, name)
	want(t, "get after failed puts", err, bucket.ErrNotFound)

	want(t, "put", b.Put(ctx, name, iotest.DataErrReader(bytes.NewReader(data))), nil)
	want(t, "second put", b.Put(ctx, name, bytes.NewReader(Data(size+1))), bucket.ErrExists)
	if got, err := Read(ctx, b, name); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("read %d bytes with error %v, want the %d that were put first", len(got), err, size)
	}
	if got := list(t, b, "objects/", ""); got != fmt.Sprintf("%s:%d", name, size) {
		t.Errorf("listed %q", got)
	}
	want(t, "probe", b.Probe(ctx, name), nil)

	broken = io.MultiReader(bytes.NewReader(data), iotest.ErrReader(io.ErrUnexpectedEOF))
	want(t, "replace from a failing source", b.Put(ctx, name, broken, bucket.Replacing), io.ErrUnexpectedEOF)
	want(t, "probe after a failed replacement", b.Probe(ctx, name), nil)
	data = Data(size + 1)
	want(t, "replace", b.Put(ctx, name, bytes.NewReader(data), bucket.Replacing), nil)
	if got, err := Read(ctx, b, name); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("read %d bytes with error %v, want the %d of the replacement", len(got), err, len(data))
	}

	for range 2 {
		want(t, "delete", b.Delete(ctx, name), nil)
	}
	_, err = b.Get(ctx, name)
	want(t, "get after delete", err, bucket.ErrNotFound)
	want(t, "probe after delete", b.Probe(ctx, name), bucket.ErrNotFound)
}

func list(t *testing.T, b bucket.Bucket, prefix, after string) string {
	t.Helper()
	var out []string
	want(t, "list", b.List(t.Context(), prefix, after, func(o bucket.Object) error {
		out = append(out, fmt.Sprintf("%s:%d", o.Name, o.Size))
		return nil
	}), nil)
	return strings.Join(out, " ")
}

func testList(t *testing.T, b bucket.Bucket) {
	ctx := t.Context()
	if got := list(t, b, "", ""); got != "" {
		t.Fatalf("an empty bucket lists %q", got)
	}
	for i, name := range []string{"n/a/1", "n/a/2", "n/a/x/3", "n/ab/4", "n/b", "n2/5", "top", "n/a/6"} {
		want(t, "put", b.Put(ctx, name, bytes.NewReader(Data(i))), nil)
	}
	want(t, "delete", b.Delete(ctx, "n/a/6"), nil)
	want(t, "delete in a missing directory", b.Delete(ctx, "none/7"), nil)
	for _, c := range [][3]string{
		{"", "", "n/a/1:0 n/a/2:1 n/a/x/3:2 n/ab/4:3 n/b:4 n2/5:5 top:6"},
		{"n/a/", "", "n/a/1:0 n/a/2:1 n/a/x/3:2"},
		{"n/a/", "n/a/1", "n/a/2:1 n/a/x/3:2"},
		{"n/a/", "n/a/11", "n/a/2:1 n/a/x/3:2"},
		{"n/", "n/a/2", "n/a/x/3:2 n/ab/4:3 n/b:4"},
		{"n/", "n/b", ""},
		{"none/", "", ""},
	} {
		if got := list(t, b, c[0], c[1]); got != c[2] {
			t.Errorf("list %q after %q: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
	for prefix, dirs := range map[string][]string{"": {"n", "n2"}, "n/": {"a", "ab"}, "n2/": nil, "none/": nil} {
		if got, err := b.Dirs(ctx, prefix); err != nil || !slices.Equal(got, dirs) {
			t.Errorf("directories below %q: got %q, %v; want %q", prefix, got, err, dirs)
		}
	}
	stop, visits := errors.New("stop"), 0
	want(t, "stopped list", b.List(ctx, "", "", func(bucket.Object) error { visits++; return stop }), stop)
	if visits != 1 {
		t.Errorf("%d objects were visited, although the first visit failed", visits)
	}
	want(t, "delete while listing", b.List(ctx, "", "", func(o bucket.Object) error {
		return b.Delete(ctx, o.Name)
	}), nil)
	if got := list(t, b, "", ""); got != "" {
		t.Errorf("after deleting everything, %q remains", got)
	}
}

func testRace(t *testing.T, b bucket.Bucket) {
	var group sync.WaitGroup
	var winners, size atomic.Int64
	for i := range 8 {
		group.Go(func() {
			if err := b.Put(t.Context(), "race/1", bytes.NewReader(Data(i))); err == nil {
				winners.Add(1)
				size.Store(int64(i))
			} else if !errors.Is(err, bucket.ErrExists) {
				t.Error(err)
			}
		})
	}
	group.Wait()
	got, err := Read(t.Context(), b, "race/1")
	if winners.Load() != 1 || err != nil || !bytes.Equal(got, Data(int(size.Load()))) {
		t.Errorf("%d concurrent puts succeeded; read %x with error %v", winners.Load(), got, err)
	}
}
