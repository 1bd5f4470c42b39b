package awsapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	storage "github.com/aws/aws-sdk-go-v2/service/s3/types"

	"helenus/internal/bucket"
)

// resumeCountMax is how many times in a row a download is resumed without receiving a byte.
const resumeCountMax = 3

// download reads an object. If the connection breaks, it requests the rest.
type download struct {
	ctx    context.Context
	bucket *Bucket
	name   string
	etag   string
	offset int64
	body   io.ReadCloser
	err    error // the result of all further reads
}

// Get implements bucket.Bucket.
func (b *Bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	d := &download{ctx: ctx, bucket: b, name: name}
	if err := d.request(); err != nil {
		return nil, err
	}
	return d, nil
}

// request sets d.body to the object's content from d.offset on.
func (d *download) request() error {
	request := &s3.GetObjectInput{Bucket: &d.bucket.url.Bucket, Key: d.bucket.key(d.name)}
	if d.offset > 0 {
		request.Range = new(fmt.Sprintf("bytes=%d-", d.offset))
	}
	return d.bucket.call(d.ctx, "read", d.name, func(c *s3.Client) error {
		response, err := c.GetObject(d.ctx, request)
		if err != nil {
			return err
		}
		if d.offset > 0 && (aws.ToString(response.ETag) != d.etag ||
			!strings.HasPrefix(aws.ToString(response.ContentRange), fmt.Sprintf("bytes %d-", d.offset))) {
			response.Body.Close()
			return errors.New("cannot resume the download: the object was replaced, or the store ignores ranges")
		}
		d.body, d.etag = response.Body, aws.ToString(response.ETag)
		return nil
	})
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (n int, _ error) {
	for resumed := 0; d.err == nil && n == 0; resumed++ {
		var err error
		n, err = d.body.Read(p)
		d.offset += int64(n)
		switch {
		case err == nil || err == io.EOF: //nolint:errorlint // a wrapped io.EOF is a failure
			return n, err
		case resumed == resumeCountMax || d.ctx.Err() != nil:
			d.err = d.bucket.wrap("read", d.name, cmp.Or(d.ctx.Err(),
				fmt.Errorf("%w: the download keeps breaking (%s)", bucket.ErrUnreachable, err.Error())))
		default:
			d.body.Close()
			d.err = d.request()
		}
	}
	return n, d.err
}

// Close implements io.Closer.
func (d *download) Close() error { return d.body.Close() }

// Probe implements bucket.Bucket.
func (b *Bucket) Probe(ctx context.Context, name string) error {
	return b.call(ctx, "read", name, func(c *s3.Client) error {
		// Unlike a GET, a HEAD does not move an object of Intelligent-Tiering back to the most expensive tier.
		head, err := c.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &b.url.Bucket, Key: b.key(name)})
		if err == nil && head.ArchiveStatus == "" && !isArchiveClass(head.StorageClass) {
			return nil
		}

		// Only a GET shows whether the store serves the object, and has a response that explains a failure.
		response, err := c.GetObject(ctx,
			&s3.GetObjectInput{Bucket: &b.url.Bucket, Key: b.key(name), Range: new("bytes=0-0")})
		if err != nil {
			return err
		}
		defer response.Body.Close()
		_, _ = io.CopyN(io.Discard, response.Body, 1) // so that the connection can be used again
		return nil
	})
}

// isArchiveClass reports whether S3 serves the objects of a class only after a retrieval. GLACIER_IR needs none.
func isArchiveClass(class storage.StorageClass) bool {
	return class == storage.StorageClassGlacier || class == storage.StorageClassDeepArchive
}
