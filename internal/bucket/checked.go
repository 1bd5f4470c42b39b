package bucket

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"hash"
	"io"

	"github.com/cespare/xxhash/v2"
)

// ChecksumBytes is the size of the checksum that Checked appends to each object.
const ChecksumBytes = 8

// Checked returns a bucket that appends a checksum to each object and verifies it. The checksum is the big-endian XXH64
// of the object's name, a zero byte and the content, so it also detects an object that was stored under another name.
//
// A reader returns ErrCorrupt instead of io.EOF, so what it has returned can be trusted only after io.EOF. The sizes
// that List reports exclude the checksum, and are negative for an object that is too short to have one.
func Checked(b Bucket) Bucket { return checked{b} }

type checked struct{ Bucket }

func newChecksum(name string) hash.Hash {
	sum := xxhash.New()
	_, _ = sum.WriteString(name + "\x00") // a hash never fails
	return sum
}

// Put implements Bucket.
func (c checked) Put(ctx context.Context, name string, r io.Reader, options ...PutOption) error {
	sum := newChecksum(name)
	return c.Bucket.Put(ctx, name, io.MultiReader(io.TeeReader(r, sum), &trailer{sum: sum}), options...)
}

// trailer reads the value that a hash has at the first Read.
type trailer struct {
	sum   hash.Hash
	value *bytes.Reader
}

// Read implements io.Reader.
func (t *trailer) Read(p []byte) (int, error) {
	if t.value == nil {
		t.value = bytes.NewReader(t.sum.Sum(nil))
	}
	return t.value.Read(p)
}

// Get implements Bucket.
func (c checked) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := c.Bucket.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	return &verifier{Closer: r, in: bufio.NewReaderSize(r, 64<<10), name: name, sum: newChecksum(name)}, nil
}

// verifier reads an object. It stays ChecksumBytes behind its input, because any bytes may turn out to be the last.
type verifier struct {
	io.Closer
	in   *bufio.Reader
	name string
	sum  hash.Hash
	err  error // the result of all further reads
}

// Read implements io.Reader.
func (v *verifier) Read(p []byte) (int, error) {
	if v.err != nil {
		return 0, v.err
	}
	rest, err := v.in.Peek(ChecksumBytes + 1)
	if err == io.EOF && !bytes.Equal(rest, v.sum.Sum(nil)) { //nolint:errorlint // a wrapped io.EOF is a network failure
		err = fmt.Errorf("read %s: %w: its checksum does not match", v.name, ErrCorrupt)
	}
	v.err = err
	if err != nil {
		return 0, err
	}
	n, err := v.in.Read(p[:min(len(p), v.in.Buffered()-ChecksumBytes)])
	v.sum.Write(p[:n])
	return n, err
}

// List implements Bucket.
func (c checked) List(ctx context.Context, prefix, after string, visit func(Object) error) error {
	return c.Bucket.List(ctx, prefix, after, func(o Object) error {
		o.Size -= ChecksumBytes
		return visit(o)
	})
}
