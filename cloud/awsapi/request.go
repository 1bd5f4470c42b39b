package awsapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	transport "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"helenus/internal/bucket"
	"helenus/internal/pause"
)

// This file sends the requests of a Bucket, repeats them, and explains their failures.

// errBusy is a bucket.ErrUnreachable of a store that responds. S3 throttles requests while it scales to a higher rate,
// and expects its clients to keep trying.
var errBusy = fmt.Errorf("%w: it throttles requests, or is failing", bucket.ErrUnreachable)

// call sends one request, and repeats it after a transient failure. op and name describe it in an error.
func (b *Bucket) call(ctx context.Context, op, name string, request func(*s3.Client) error) error {
	return b.wrap(op, name, b.repeat(ctx, errBusy, b.limits.busyRetry, request))
}

// callMultipart is call for a step of a multipart upload. It also waits for a broken network, because a failure
// discards all parts, and they can have taken hours.
func (b *Bucket) callMultipart(ctx context.Context, name string, request func(*s3.Client) error) error {
	return b.wrap("write", name, b.repeat(ctx, bucket.ErrUnreachable, b.limits.multipartRetry, request))
}

// repeat sends a request again while it fails with the given error, for up to limit after the first failure.
func (b *Bucket) repeat(ctx context.Context, while error, limit time.Duration, request func(*s3.Client) error) error {
	err := b.sendAuthorized(ctx, request)
	for deadline := time.Now().Add(limit); errors.Is(err, while) && time.Now().Before(deadline); {
		// The pause is random, so that nodes that were throttled together do not return together.
		if !pause.For(ctx, rand.N(b.limits.backoff)) {
			return fmt.Errorf("%w; %w", err, ctx.Err())
		}
		err = b.sendAuthorized(ctx, request)
	}
	return err
}

// sendAuthorized sends a request. If its credentials are refused, it reads them again, and tries any new ones.
func (b *Bucket) sendAuthorized(ctx context.Context, request func(*s3.Client) error) error {
	keys, err := b.config.Load().Credentials.Retrieve(ctx)
	if err != nil {
		_, _ = b.loadConfig(ctx) // for the next request; after a failure, the old configuration stays
		return cmp.Or(ctx.Err(),
			fmt.Errorf("%w: found no AWS credentials (%w); %s", bucket.ErrDenied, err, credentialsRemedy))
	}

	err = b.send(ctx, request)
	if errors.Is(err, bucket.ErrDenied) && b.renewCredentials(ctx, keys) {
		return b.send(ctx, request)
	}
	return err
}

// renewCredentials reads the credentials again, and reports whether they differ from the refused ones.
func (b *Bucket) renewCredentials(ctx context.Context, refused aws.Credentials) bool {
	cfg, err := b.loadConfig(ctx)
	if err != nil {
		return false
	}
	keys, err := cfg.Credentials.Retrieve(ctx)
	isSame := keys.SecretAccessKey == refused.SecretAccessKey && keys.AccessKeyID == refused.AccessKeyID &&
		keys.SessionToken == refused.SessionToken
	return err == nil && !isSame
}

// send sends a request to the bucket's region. The SDK makes up to three attempts.
func (b *Bucket) send(ctx context.Context, request func(*s3.Client) error) error {
	region := b.likelyRegion(ctx)
	err := request(b.client(region))
	// S3 names the bucket's region when it rejects a request for another one. The URL thus needs no region, even if
	// the nodes are in several.
	if response, ok := errors.AsType[*transport.ResponseError](err); ok && response.Response != nil {
		if actual := response.Response.Header.Get("X-Amz-Bucket-Region"); actual != "" && actual != region {
			b.region.Store(&actual)
			err = request(b.client(actual))
		}
	}
	if err != nil {
		return explain(err)
	}
	b.region.CompareAndSwap(nil, &region)
	return nil
}

const credentialsRemedy = "give each node an IAM role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the " +
	"agent's environment"

// explain converts an SDK error to an error of package bucket, and adds the remedy.
func explain(err error) error {
	var code string
	var api interface{ ErrorCode() string }
	if errors.As(err, &api) {
		code = api.ErrorCode()
	}

	var network net.Error
	switch status := statusOf(err); {
	case errors.Is(err, context.Canceled):
		return context.Canceled
	case code == "NoSuchKey":
		return bucket.ErrNotFound
	case status == http.StatusPreconditionFailed:
		return bucket.ErrExists
	case code == "InvalidObjectState":
		return fmt.Errorf("%w; retrieve it with aws s3api restore-object, and exempt the backup from the bucket's "+
			"lifecycle rules", bucket.ErrArchived)
	case code == "NoSuchBucket":
		return fmt.Errorf("%w; create the bucket, or correct the URL", bucket.ErrNoBucket)
	case status == http.StatusInsufficientStorage || strings.Contains(code, "Quota") || code == "EntityTooLarge":
		return fmt.Errorf("%w (%s); raise its quota, free some space, or shorten the retention", bucket.ErrFull, code)
	case code == "RequestTimeTooSkewed":
		return fmt.Errorf("%w (%s); correct the clock of this node or of the store", bucket.ErrDenied, code)
	case slices.Contains([]string{"InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken"}, code):
		return fmt.Errorf("%w: the AWS credentials are wrong (%s); %s", bucket.ErrDenied, code, credentialsRemedy)
	case status == http.StatusForbidden || status == http.StatusUnauthorized:
		return fmt.Errorf("%w (%w); the nodes need s3:ListBucket, s3:GetObject, s3:PutObject, s3:DeleteObject and "+
			"s3:AbortMultipartUpload", bucket.ErrDenied, cause(err))
	case isBusy(status, code):
		return fmt.Errorf("%w (%d %s); if that lasts, check the store's load and health", errBusy, status,
			cmp.Or(code, http.StatusText(status)))
	case errors.As(err, &network):
		return fmt.Errorf("%w (%w); check the endpoint in the URL, and DNS, firewalls and certificates",
			bucket.ErrUnreachable, network)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: its responses keep breaking off; check the proxies and firewalls in between",
			bucket.ErrUnreachable)
	}
	return err
}

// isBusy reports whether a response says that the same request may succeed later.
func isBusy(status int, code string) bool {
	isServerError := status >= http.StatusInternalServerError && status != http.StatusNotImplemented
	return isServerError || status == http.StatusTooManyRequests || code == "SlowDown" || code == "RequestTimeout"
}

// cause returns the innermost error of a chain, without the SDK's request IDs and attempt counts.
func cause(err error) error {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}

// statusOf returns the HTTP status of a failed request, or 0.
func statusOf(err error) int {
	var response interface{ HTTPStatusCode() int }
	if errors.As(err, &response) {
		return response.HTTPStatusCode()
	}
	return 0
}
