package awsapi

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	storage "github.com/aws/aws-sdk-go-v2/service/s3/types"

	"helenus/internal/bucket"
)

// partCountMax is S3's limit.
const partCountMax = 10000

// partBytes returns the size of the parts of an object. All have the same size, because Cloudflare R2 requires that. An
// upload holds one part in memory, so parts grow beyond the minimum only for an object of more than 140 GiB. A tenth of
// the parts is spare, for checksums and encryption.
func (l bucketLimits) partBytes(expectedBytes int64) int {
	return max(l.partBytesMin, int(expectedBytes/(partCountMax*9/10))+1)
}

// Put implements bucket.Bucket. An object that is smaller than a part takes one request.
func (b *Bucket) Put(ctx context.Context, name string, r io.Reader, options ...bucket.PutOption) error {
	o := bucket.Combine(options)
	ifNoneMatch := new("*")
	if o.Replace {
		ifNoneMatch = nil
	}

	partBytes := b.limits.partBytes(o.ExpectedBytes)
	data, err := readPart(r, nil, partBytes)
	if err != nil {
		return err
	}
	if len(data) == partBytes {
		return b.putMultipart(ctx, name, ifNoneMatch, data, r)
	}
	return b.call(ctx, "write", name, func(c *s3.Client) error {
		_, err := c.PutObject(ctx, &s3.PutObjectInput{Bucket: &b.url.Bucket, Key: b.key(name), IfNoneMatch: ifNoneMatch,
			Body: bytes.NewReader(data), ChecksumCRC32: checksum(data)})
		return err
	})
}

// putMultipart uploads an object that consists of the part first and the content of rest.
func (b *Bucket) putMultipart(ctx context.Context, name string, ifNoneMatch *string, first []byte,
	rest io.Reader) error {
	var upload *s3.CreateMultipartUploadOutput
	err := b.call(ctx, "write", name, func(c *s3.Client) (err error) {
		upload, err = c.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: &b.url.Bucket,
			Key: b.key(name), ChecksumAlgorithm: storage.ChecksumAlgorithmCrc32})
		return err
	})
	if err != nil {
		return err
	}
	parts, err := b.putParts(ctx, name, upload.UploadId, first, rest)
	if err == nil {
		err = b.callMultipart(ctx, name, func(c *s3.Client) error {
			_, err := c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{Bucket: &b.url.Bucket,
				Key: b.key(name), UploadId: upload.UploadId, IfNoneMatch: ifNoneMatch,
				MultipartUpload: &storage.CompletedMultipartUpload{Parts: parts}})
			return err
		})
	}
	if err != nil {
		// The parts are invisible but cost money. If this fails too, they are left to the bucket's lifecycle rule.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		defer cancel()
		_, _ = b.client(*b.region.Load()).AbortMultipartUpload(ctx,
			&s3.AbortMultipartUploadInput{Bucket: &b.url.Bucket, Key: b.key(name), UploadId: upload.UploadId})
	}
	return err
}

func (b *Bucket) putParts(ctx context.Context, name string, upload *string, data []byte,
	rest io.Reader) (parts []storage.CompletedPart, err error) {
	partBytes := len(data)
	for len(data) > 0 && err == nil {
		if len(parts) == partCountMax {
			return nil, b.wrap("write", name, errors.New("the object is too large for a multipart upload"))
		}
		part := storage.CompletedPart{PartNumber: new(int32(len(parts) + 1)), ChecksumCRC32: checksum(data)}
		err = b.callMultipart(ctx, name, func(c *s3.Client) error {
			response, err := c.UploadPart(ctx, &s3.UploadPartInput{Bucket: &b.url.Bucket, Key: b.key(name),
				UploadId: upload, PartNumber: part.PartNumber, Body: bytes.NewReader(data),
				ChecksumCRC32: part.ChecksumCRC32})
			if err == nil {
				part.ETag = response.ETag
			}
			return err
		})
		parts = append(parts, part)
		if err == nil {
			data, err = readPart(rest, data, partBytes)
		}
	}
	return parts, err
}

// readPart reads size bytes, or fewer at the end of r. It reuses buf, and grows it only as far as the data requires.
func readPart(r io.Reader, buf []byte, size int) ([]byte, error) {
	for buf = buf[:0]; len(buf) < size; {
		if len(buf) == cap(buf) {
			buf = append(make([]byte, 0, min(max(4*len(buf), 16<<10), size)), buf...)
		}
		n, err := r.Read(buf[len(buf):min(cap(buf), size)])
		buf = buf[:len(buf)+n]
		if err == io.EOF { //nolint:errorlint // a wrapped io.EOF is a failure
			break
		}
		if err != nil {
			return nil, err
		}
	}
	return buf, nil
}

// checksum returns the header with which the store verifies an upload. A bucket with Object Lock requires one.
func checksum(data []byte) *string {
	return new(base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(data))))
}
