package awsapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	signer "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	transport "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	storage "github.com/aws/aws-sdk-go-v2/service/s3/types"

	"helenus/internal/bucket"
)

// Bucket is a bucket.Bucket in Amazon S3 or a compatible store. Like Client, it creates the SDK's client for each call.
type Bucket struct {
	url    bucket.URL
	limits bucketLimits
	http   *transport.BuildableClient
	config atomic.Pointer[aws.Config] // see loadConfig
	region atomic.Pointer[string]     // nil until it is configured, or S3 has confirmed or corrected a guess
}

// bucketLimits are the limits of a Bucket that tests lower.
type bucketLimits struct {
	// stall is how long a connection may make no progress. There is no limit on a whole request, because no one limit
	// would suit all sizes, links and throttles.
	stall   time.Duration
	backoff time.Duration // the longest pause before a retry
	// busyRetry is how long a request is repeated while the store throttles it or reports an error of its own.
	busyRetry time.Duration
	// multipartRetry is how long a step of a multipart upload is repeated while the store is busy or unreachable.
	multipartRetry time.Duration
	partBytesMin   int // of a multipart upload
}

// OpenBucket returns the bucket at an S3 URL without contacting the store. Credentials come from the SDK's default
// chain: environment variables, the shared files, a web identity, or the role of the container or instance.
func OpenBucket(ctx context.Context, u bucket.URL) (*Bucket, error) {
	return openBucket(ctx, u, bucketLimits{stall: 30 * time.Second, backoff: 5 * time.Second, busyRetry: time.Minute,
		multipartRetry: 5 * time.Minute, partBytesMin: 16 << 20})
}

func openBucket(ctx context.Context, u bucket.URL, limits bucketLimits) (*Bucket, error) {
	client := transport.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.ForceAttemptHTTP2 = false // on a shared connection, one request's progress would hide another's stall
		t.IdleConnTimeout = limits.stall / 2
		t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: limits.stall / 3}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return watchedConn{conn, limits.stall}, nil
		}
	})
	b := &Bucket{url: u, limits: limits, http: client}
	cfg, err := b.loadConfig(ctx)
	if err != nil {
		return nil, fmt.Errorf("open %s: load the AWS configuration: %w", u, err)
	}
	if cfg.Region != "" {
		b.region.Store(&cfg.Region)
	}
	return b, nil
}

// loadConfig reads the AWS configuration, and uses it for later requests. The SDK never reads the credentials file
// again by itself, so it would not notice renewed keys.
func (b *Bucket) loadConfig(ctx context.Context) (*aws.Config, error) {
	cfg, err := config.LoadDefaultConfig(ctx, config.WithHTTPClient(b.http), config.WithRegion(b.url.Region))
	if err != nil {
		return nil, err
	}
	cfg.Logger = nil // the default writes to standard error, in a format of its own
	b.config.Store(&cfg)
	return &cfg, nil
}

// likelyRegion returns the region to send a request to. Unless the region is known, that is the instance's own, which
// is the only one that VPC endpoints reach, and is in the right AWS partition.
func (b *Bucket) likelyRegion(ctx context.Context) string {
	const metadataTimeout = 2 * time.Second
	if known := b.region.Load(); known != nil {
		return *known
	}
	if b.url.Endpoint == "" {
		ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
		defer cancel()
		if own, err := imds.NewFromConfig(*b.config.Load()).GetRegion(ctx, nil); err == nil {
			return own.Region
		}
	}
	return "us-east-1"
}

// watchedConn is a connection that fails when it has made no progress in either direction for some time.
type watchedConn struct {
	net.Conn
	stall time.Duration
}

// Read implements net.Conn.
func (c watchedConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.stall)) // if the connection is closed, Read reports it
	return c.Conn.Read(p)
}

// Write implements net.Conn. It also extends the deadline of the Read that is already waiting for the response.
func (c watchedConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.stall)) // if the connection is closed, Write reports it
	return c.Conn.Write(p)
}

func (b *Bucket) client(region string) *s3.Client {
	return s3.NewFromConfig(*b.config.Load(), func(o *s3.Options) {
		o.Region = region
		if b.url.Endpoint != "" {
			o.BaseEndpoint = &b.url.Endpoint
		}
		o.UsePathStyle = o.BaseEndpoint != nil
		o.Retryer = retry.AddWithErrorCodes(retry.AddWithMaxBackoffDelay(o.Retryer, b.limits.backoff),
			"ConditionalRequestConflict", "BadDigest")
		if standard, ok := o.Retryer.(aws.RetryerV2); ok {
			o.Retryer = cutOffRetryer{standard}
		}
		// Uploads carry a CRC in a header. The SDK would add a SHA-256 of the body, which costs more CPU than all else,
		// or a checksum in a trailer, which many compatible stores do not understand.
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.APIOptions = append(slices.Clip(o.APIOptions), signer.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware)
		o.HTTPSignerV4 = portableSigner{o.HTTPSignerV4}
	})
}

// portableSigner leaves Accept-Encoding out of the signature. Google Cloud Storage and some proxies change that header,
// and the store would then report wrong credentials.
type portableSigner struct{ s3.HTTPSignerV4 }

// SignHTTP implements s3.HTTPSignerV4.
func (s portableSigner) SignHTTP(ctx context.Context, keys aws.Credentials, r *http.Request, payloadHash, service,
	region string, at time.Time, options ...func(*signer.SignerOptions)) error {
	const header = "Accept-Encoding"
	if value := r.Header.Get(header); value != "" {
		r.Header.Del(header)
		defer r.Header.Set(header, value)
	}
	return s.HTTPSignerV4.SignHTTP(ctx, keys, r, payloadHash, service, region, at, options...)
}

// cutOffRetryer also repeats a request whose response was cut off, which the SDK takes for an invalid response.
type cutOffRetryer struct{ aws.RetryerV2 }

// IsErrorRetryable implements aws.Retryer.
func (r cutOffRetryer) IsErrorRetryable(err error) bool {
	return errors.Is(err, io.ErrUnexpectedEOF) || r.RetryerV2.IsErrorRetryable(err)
}

// wrap adds the operation and the object to an error. It returns nil for nil.
func (b *Bucket) wrap(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s s3://%s/%s: %w", op, b.url.Bucket, *b.key(name), err)
}

func (b *Bucket) key(name string) *string { return new(b.url.Prefix + name) }

// List implements bucket.Bucket.
func (b *Bucket) List(ctx context.Context, prefix, after string, visit func(bucket.Object) error) error {
	request := &s3.ListObjectsV2Input{}
	if after != "" {
		request.StartAfter = b.key(after)
	}
	return b.pages(ctx, prefix, request, func(page *s3.ListObjectsV2Output) error {
		for _, o := range page.Contents {
			key := aws.ToString(o.Key)
			if strings.HasSuffix(key, "/") {
				continue // consoles and some stores represent a directory by such an object
			}
			err := visit(bucket.Object{Name: strings.TrimPrefix(key, b.url.Prefix), Size: aws.ToInt64(o.Size),
				MayBeArchived: mayBeArchived(o)})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// mayBeArchived returns bucket.Object.MayBeArchived. A listing does not show the tier of an object in
// Intelligent-Tiering, but that archives it after 90 days at the earliest. Probing the younger ones would take a
// request for each chunk of the commit log archive.
func mayBeArchived(o storage.Object) bool {
	const tieringAgeMin = 89 * 24 * time.Hour // a day less, for the error of the clocks
	class := storage.StorageClass(o.StorageClass)
	if class == storage.StorageClassIntelligentTiering {
		return time.Since(aws.ToTime(o.LastModified)) > tieringAgeMin
	}
	return isArchiveClass(class)
}

// Dirs implements bucket.Bucket.
func (b *Bucket) Dirs(ctx context.Context, prefix string) (out []string, err error) {
	err = b.pages(ctx, prefix, &s3.ListObjectsV2Input{Delimiter: new("/")}, func(page *s3.ListObjectsV2Output) error {
		for _, p := range page.CommonPrefixes {
			out = append(out, strings.TrimSuffix(strings.TrimPrefix(aws.ToString(p.Prefix), *b.key(prefix)), "/"))
		}
		return nil
	})
	slices.Sort(out)
	return out, err
}

// pages calls visit for each page of a listing of prefix.
func (b *Bucket) pages(ctx context.Context, prefix string, request *s3.ListObjectsV2Input,
	visit func(*s3.ListObjectsV2Output) error) error {
	request.Bucket, request.Prefix = &b.url.Bucket, b.key(prefix)
	for {
		var page *s3.ListObjectsV2Output
		err := b.call(ctx, "list", prefix, func(c *s3.Client) (err error) {
			page, err = c.ListObjectsV2(ctx, request)
			// The SDK takes an empty body for the last page. Pruning would delete what the rest of the listing names.
			if err == nil && page.IsTruncated == nil && page.Name == nil {
				return io.ErrUnexpectedEOF
			}
			return err
		})
		if err == nil {
			err = visit(page)
		}
		if err != nil || !aws.ToBool(page.IsTruncated) {
			return err
		}
		next := aws.ToString(page.NextContinuationToken)
		if next == "" || next == aws.ToString(request.ContinuationToken) {
			return b.wrap("list", prefix, errors.New("the store truncated the listing and cannot continue it"))
		}
		request.ContinuationToken = page.NextContinuationToken
	}
}

// Delete implements bucket.Bucket.
func (b *Bucket) Delete(ctx context.Context, name string) error {
	err := b.call(ctx, "delete", name, func(c *s3.Client) error {
		_, err := c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &b.url.Bucket, Key: b.key(name)})
		return err
	})
	if errors.Is(err, bucket.ErrNotFound) {
		return nil
	}
	return err
}
