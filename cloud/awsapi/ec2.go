package awsapi

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	signer "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"

	"helenus/internal/pause"
)

// This file sends requests to EC2's Query API: a signed form, to which EC2 responds with XML. The SDK signs the
// requests and decides which failures to retry. Its client for EC2 is not used, because that alone takes a fifth of the
// time to compile Helenus, which needs four of its actions.
//
// Source: https://docs.aws.amazon.com/AWSEC2/latest/APIReference/Query-Requests.html

const (
	ec2Version          = "2016-11-15"
	ec2ResponseBytesMax = 256 << 20 // a page of 1,000 instances has about 10 MB
	// clockSkewMax is the error of the local clock above which a refused request is signed again, with EC2's time. EC2
	// refuses a signature whose time is wrong by five minutes.
	clockSkewMax = 4 * time.Minute
)

// filter selects the resources whose attribute has one of the values.
type filter struct {
	name   string
	values []string
}

// filterForm returns the parameters that select the resources that match all filters.
func filterForm(filters ...filter) url.Values {
	form := url.Values{}
	for i, f := range filters {
		form.Set(fmt.Sprintf("Filter.%d.Name", i+1), f.name)
		for j, value := range f.values {
			form.Set(fmt.Sprintf("Filter.%d.Value.%d", i+1, j+1), value)
		}
	}
	return form
}

// tag is a resource's tag in a response.
type tag struct {
	Key   string `xml:"key"`
	Value string `xml:"value"`
}

func tagValue(tags []tag, key string) string {
	for _, t := range tags {
		if t.Key == key {
			return t.Value
		}
	}
	return ""
}

// ec2Error is a response with a status other than 2xx. The SDK's retry rules call its methods.
type ec2Error struct {
	Code      string `xml:"Errors>Error>Code"`
	Message   string `xml:"Errors>Error>Message"`
	RequestID string `xml:"RequestID"`
	status    int
}

func (e *ec2Error) Error() string {
	return fmt.Sprintf("status %d, code %q, request ID %q: %q", e.status, e.Code, e.RequestID, e.Message)
}

func (e *ec2Error) ErrorCode() string { return e.Code }

func (e *ec2Error) HTTPStatusCode() int { return e.status }

// callEC2 runs an action, and decodes the XML of the response into result. It may send the request several times.
func (c *Client) callEC2(ctx context.Context, region, action string, form url.Values, result any) error {
	endpoint, err := c.ec2Endpoint(ctx, region)
	if err != nil {
		return fmt.Errorf("EC2 %s: %w", action, err)
	}
	form.Set("Action", action)
	form.Set("Version", ec2Version)

	retryer := retry.NewStandard()
	var skew time.Duration // EC2's clock minus ours
	for attempt := 1; ; attempt++ {
		body, date, err := c.postEC2(ctx, endpoint, region, form.Encode(), time.Now().Add(skew))
		if err == nil {
			return decodeEC2(body, action, result)
		}
		retryable := retryer.IsErrorRetryable(err)
		if !date.IsZero() && (time.Until(date)-skew).Abs() > clockSkewMax {
			skew = time.Until(date)
			retryable = true
		}
		if !retryable || attempt == retryer.MaxAttempts() {
			return fmt.Errorf("EC2 %s: %w", action, err)
		}
		delay, delayErr := retryer.RetryDelay(attempt, err)
		if delayErr != nil || !pause.For(ctx, delay) {
			return fmt.Errorf("EC2 %s: %w", action, err)
		}
	}
}

// ec2Endpoint returns the URL of EC2 in a region. Its domain depends on the AWS partition, such as China. The SDK
// exports that table only through the services' resolvers, and Auto Scaling has the same domain as EC2 everywhere.
func (c *Client) ec2Endpoint(ctx context.Context, region string) (string, error) {
	if c.endpoint != nil {
		return *c.endpoint, nil
	}
	resolved, err := autoscaling.NewDefaultEndpointResolverV2().ResolveEndpoint(ctx,
		autoscaling.EndpointParameters{Region: &region})
	if err != nil {
		return "", err
	}
	domain, ok := strings.CutPrefix(resolved.URI.Host, "autoscaling."+region+".")
	if !ok || region == "" {
		return "", fmt.Errorf("cannot find the endpoint of region %q", region)
	}
	return "https://ec2." + region + "." + domain, nil
}

// postEC2 sends one request. date is the time on EC2's clock, or zero if no response has stated it.
func (c *Client) postEC2(ctx context.Context, endpoint, region, form string, signedAt time.Time) (body []byte,
	date time.Time, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, strings.NewReader(form))
	if err != nil {
		return nil, date, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	credentials, err := c.credentials.Retrieve(ctx)
	if err != nil {
		return nil, date, fmt.Errorf("get credentials: %w", err)
	}
	digest := sha256.Sum256([]byte(form))
	err = signer.NewSigner().SignHTTP(ctx, credentials, request, hex.EncodeToString(digest[:]), "ec2", region, signedAt)
	if err != nil {
		return nil, date, fmt.Errorf("sign the request: %w", err)
	}

	response, err := c.http.Do(request)
	if err != nil {
		return nil, date, sendError{err}
	}
	defer response.Body.Close()
	date, _ = http.ParseTime(response.Header.Get("Date")) // stays zero without the header
	body, err = io.ReadAll(io.LimitReader(response.Body, ec2ResponseBytesMax))
	if err != nil {
		return nil, date, sendError{err}
	}
	if response.StatusCode/100 != 2 {
		refusal := &ec2Error{status: response.StatusCode}
		_ = xml.Unmarshal(body, refusal) // a proxy's error has only a status
		return nil, date, refusal
	}
	return body, date, nil
}

// sendError is a failure of the network. Its method tells the SDK's retry rules so.
type sendError struct{ error }

func (e sendError) ConnectionError() bool { return true }

func (e sendError) Unwrap() error { return e.error }

// decodeEC2 decodes a successful response.
func decodeEC2(body []byte, action string, result any) error {
	// Any other document would decode as an empty list, from which the cluster would conclude that its instances or
	// volumes no longer exist.
	var root struct{ XMLName xml.Name }
	err := xml.Unmarshal(body, &root)
	if err == nil && root.XMLName.Local != action+"Response" {
		err = fmt.Errorf("unexpected element %q", root.XMLName.Local)
	}
	if err == nil {
		err = xml.Unmarshal(body, result)
	}
	if err != nil {
		return fmt.Errorf("EC2 %s: cannot decode the response: %w", action, err)
	}
	return nil
}
