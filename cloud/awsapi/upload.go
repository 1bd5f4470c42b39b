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
)

const (
	firstPartBytes = 16 << 20
	partCountMax   = 10000 // S3's limit
	// partsPerSize is the number of parts after which their size doubles. An upload holds one part in memory and does
	// not know the object's size. Parts of 16 MiB reach 23 GiB; beyond that, a part is at most 1/750 of what has been
	// uploaded. The largest object has 2.4 TiB.
	partsPerSize = 1500
)

// partBytes returns the size of the part that follows count others.
func (l bucketLimits) partBytes(count int) int { return l.firstPartBytes << (count / partsPerSize) }

// Put implements bucket.Bucket. An object that is smaller than a part takes one request.
func (b *Bucket) Put(ctx context.Context, name string, r io.Reader) error {
	data, err := readPart(r, nil, b.limits.partBytes(0))
	if err != nil {
		return err
	}
	if len(data) == b.limits.partBytes(0) {
		return b.putMultipart(ctx, name, data, r)
	}
	return b.call(ctx, "write", name, func(c *s3.Client) error {
		_, err := c.PutObject(ctx, &s3.PutObjectInput{Bucket: &b.url.Bucket, Key: b.key(name), IfNoneMatch: new("*"),
			Body: bytes.NewReader(data), ChecksumCRC32: checksum(data)})
		return err
	})
}

// putMultipart uploads an object that consists of the part first and the content of rest.
func (b *Bucket) putMultipart(ctx context.Context, name string, first []byte, rest io.Reader) error {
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
		err = b.call(ctx, "write", name, func(c *s3.Client) error {
			_, err := c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{Bucket: &b.url.Bucket,
				Key: b.key(name), UploadId: upload.UploadId, IfNoneMatch: new("*"),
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
	for len(data) > 0 && err == nil {
		if len(parts) == partCountMax {
			return nil, b.wrap("write", name, errors.New("the object is too large for a multipart upload"))
		}
		part := storage.CompletedPart{PartNumber: new(int32(len(parts) + 1)), ChecksumCRC32: checksum(data)}
		err = b.call(ctx, "write", name, func(c *s3.Client) error {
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
			data, err = readPart(rest, data, b.limits.partBytes(len(parts)))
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
