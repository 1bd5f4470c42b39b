package bucket

import (
	"context"
	"io"
	"net/http/httptrace"
	"sync/atomic"
)

// Counters measure the use of a bucket.
type Counters struct {
	// Requests counts HTTP requests, including parts, pages and retries. A call that sends none counts as one.
	Requests           atomic.Int64
	BytesUp, BytesDown atomic.Int64 // the content of objects
}

// Counted returns a bucket that adds its use to c.
func Counted(b Bucket, c *Counters) Bucket { return counted{b, c} }

type counted struct {
	bucket Bucket
	*Counters
}

// begin counts a call, and returns a context that counts each of its HTTP requests after the first.
func (c counted) begin(ctx context.Context) context.Context {
	c.Requests.Add(1)
	var sent atomic.Bool
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() {
		if sent.Swap(true) {
			c.Requests.Add(1)
		}
	}})
}

// Put implements Bucket.
func (c counted) Put(ctx context.Context, name string, r io.Reader, options ...PutOption) error {
	return c.bucket.Put(c.begin(ctx), name, countingReader{r, &c.BytesUp}, options...)
}

// Get implements Bucket.
func (c counted) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	r, err := c.bucket.Get(c.begin(ctx), name)
	if err != nil {
		return nil, err
	}
	return readCloser{countingReader{r, &c.BytesDown}, r}, nil
}

// Probe implements Bucket.
func (c counted) Probe(ctx context.Context, name string) error {
	return c.bucket.Probe(c.begin(ctx), name)
}

// List implements Bucket.
func (c counted) List(ctx context.Context, prefix, after string, visit func(Object) error) error {
	return c.bucket.List(c.begin(ctx), prefix, after, visit)
}

// Dirs implements Bucket.
func (c counted) Dirs(ctx context.Context, prefix string) ([]string, error) {
	return c.bucket.Dirs(c.begin(ctx), prefix)
}

// Delete implements Bucket.
func (c counted) Delete(ctx context.Context, name string) error {
	return c.bucket.Delete(c.begin(ctx), name)
}

type readCloser struct {
	io.Reader
	io.Closer
}

type countingReader struct {
	r     io.Reader
	bytes *atomic.Int64
}

// Read implements io.Reader.
func (c countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}
