// Package cloud describes the Amazon EC2 instance that a node runs on, and defines the values that the AWS API returns.
//
// The main type is Instance, a client for the instance metadata service (IMDS). The client for the API itself is in
// package awsapi, because the SDK's service packages are too large to link into every test.
package cloud

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
)

// MetadataURL is the address of the metadata service on every EC2 instance.
const MetadataURL = "http://169.254.169.254"

// Limits on requests to the metadata service.
const (
	requestTimeout   = 5 * time.Second
	dialTimeout      = time.Second
	responseBytesMax = 32 << 10 // credentials and event lists take a few KiB
)

// InstanceOptions configures an Instance. The zero value uses IMDSv2 at MetadataURL.
type InstanceOptions struct {
	URL string // URL of the metadata service; empty means MetadataURL
	// Tokenless allows falling back to IMDSv1, which needs no session token, if IMDSv2 is unavailable.
	Tokenless bool
	// Dial opens connections. If nil, they are direct TCP connections that never use a proxy.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Instance is the machine that this process runs on.
type Instance struct {
	url     string
	client  *imds.Client
	timeout time.Duration // limit for fetching one value, including retries
}

// NewInstance returns an Instance without contacting the service. It fails if the URL is not an HTTP(S) URL.
func NewInstance(o InstanceOptions) (*Instance, error) {
	if o.URL == "" {
		o.URL = MetadataURL
	}
	if u, err := url.Parse(o.URL); err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return nil, fmt.Errorf("cloud: invalid metadata service URL %q; expected one like %s", o.URL, MetadataURL)
	}

	if o.Dial == nil {
		o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			// The transport keeps dialing after its request is canceled, so the dial needs its own timeout.
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			return o.Dial(ctx, address)
		},
	}

	fallback := aws.FalseTernary
	if o.Tokenless {
		fallback = aws.TrueTernary
	}
	// Set these options explicitly, or the SDK would take them from the environment.
	client := imds.New(imds.Options{
		Endpoint:          o.URL,
		ClientEnableState: imds.ClientEnabled,
		EnableFallback:    fallback,
		HTTPClient:        boundedClient{&http.Client{Transport: transport}},
	})
	return &Instance{o.URL, client, requestTimeout}, nil
}

// Zone returns the availability zone, such as us-east-1a.
func (i *Instance) Zone(ctx context.Context) (string, error) {
	return i.get(ctx, "placement/availability-zone")
}

// PublicIPv4 returns the address at which other regions reach this instance. The error wraps ErrNotFound if it has
// none.
func (i *Instance) PublicIPv4(ctx context.Context) (netip.Addr, error) {
	const what = "public-ipv4"
	text, err := i.get(ctx, what)
	if err != nil {
		return netip.Addr{}, err
	}
	a, err := netip.ParseAddr(text)
	if err != nil || !a.Is4() {
		return netip.Addr{}, fmt.Errorf("cloud: %s of %s is %q, which is not an IPv4 address", what, i.url, text)
	}
	return a, nil
}

// ErrNotFound means that the metadata service has no such value for this instance.
var ErrNotFound = errors.New("not available on this instance")

// get fetches one value by its path below meta-data/.
func (i *Instance) get(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, i.timeout)
	defer cancel()
	out, err := i.client.GetMetadata(ctx, &imds.GetMetadataInput{Path: path})
	var status interface{ HTTPStatusCode() int }
	if errors.As(err, &status) && status.HTTPStatusCode() == http.StatusNotFound {
		err = ErrNotFound
	}
	if err != nil {
		return "", fmt.Errorf("cloud: get %s from %s: %w", path, i.url, err)
	}
	defer out.Content.Close()
	text, err := io.ReadAll(out.Content)
	if err == nil && len(text) == responseBytesMax {
		err = fmt.Errorf("response is too large (%d bytes or more)", responseBytesMax)
	}
	if err != nil {
		return "", fmt.Errorf("cloud: get %s from %s: %w", path, i.url, err)
	}
	return string(text), nil
}

// boundedClient is an HTTP client that truncates response bodies at responseBytesMax. The SDK would otherwise read a
// body of any size into memory.
type boundedClient struct{ client *http.Client }

// Do implements imds.HTTPClient.
func (b boundedClient) Do(r *http.Request) (*http.Response, error) {
	res, err := b.client.Do(r)
	if err != nil {
		return nil, err
	}
	res.Body = struct {
		io.Reader
		io.Closer
	}{io.LimitReader(res.Body, responseBytesMax), res.Body}
	return res, nil
}
