package awsapi

import (
	"errors"
	"io"
	"net/http"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"

	"helenus/cloud"
)

// The requests that these tests expect are the ones that the SDK's client for EC2 sends. internal/test/ec2 makes the
// same calls against moto.

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// clientOf returns a Client that passes its requests for AWS's real endpoints to serve.
func clientOf(t *testing.T, serve transportFunc) *Client {
	c, err := New(Options{})
	if err != nil {
		t.Fatal(err)
	}
	c.credentials = credentials.NewStaticCredentialsProvider("key", "secret", "")
	c.http = &http.Client{Transport: serve}
	return c
}

func respond(status int, body string) *http.Response {
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body))}
}

func refusal(status int, code string) *http.Response {
	return respond(status, "<Response><Errors><Error><Code>"+code+"</Code><Message>the reason</Message></Error>"+
		"</Errors><RequestID>r-1</RequestID></Response>")
}

// expectEC2 returns a Client whose EC2 API in eu-west-1 expects exactly the given exchanges, in order.
func expectEC2(t *testing.T, exchanges ...exchange) *Client {
	t.Cleanup(func() {
		if len(exchanges) > 0 {
			t.Errorf("%d requests are missing", len(exchanges))
		}
	})
	return clientOf(t, func(r *http.Request) (*http.Response, error) {
		if len(exchanges) == 0 {
			t.Fatal("one request too many")
		}
		e := exchanges[0]
		exchanges = exchanges[1:]
		version := r.PostFormValue("Version")
		r.PostForm.Del("Version")
		if form := r.PostForm.Encode(); form != e.form || version != "2016-11-15" {
			t.Errorf("got version %s and\n%s\nwant\n%s", version, form, e.form)
		}
		if signature := r.Header.Get("Authorization"); !strings.Contains(signature, "/eu-west-1/ec2/") {
			t.Errorf("signed as %s", signature)
		}
		return respond(http.StatusOK, e.response), nil
	})
}

func TestInstancesOnTwoPages(t *testing.T) {
	const form = "Action=DescribeInstances&Filter.1.Name=tag%3Ahelenus%3Acluster&Filter.1.Value.1=shop&" +
		"Filter.2.Name=instance-state-name&Filter.2.Value.1=running"
	c := expectEC2(t, exchange{form, `<DescribeInstancesResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/">
			<nextToken>more</nextToken><reservationSet>
			<item><instancesSet><item>
				<instanceId>i-1</instanceId><instanceState><code>16</code><name>running</name></instanceState>
				<placement><availabilityZone>eu-west-1a</availabilityZone></placement>
				<privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress>
				<networkInterfaceSet><item><privateIpAddress>10.9.9.9</privateIpAddress></item></networkInterfaceSet>
				<tagSet><item><key>Name</key><value>a</value></item>
					<item><key>helenus:cluster</key><value>shop</value></item></tagSet>
			</item><item><instanceId>i-2</instanceId></item></instancesSet></item>
			<item><instancesSet><item><instanceId>i-3</instanceId></item></instancesSet></item>
		</reservationSet></DescribeInstancesResponse>`},
		exchange{form + "&NextToken=more", `<DescribeInstancesResponse><reservationSet>
			<item><instancesSet><item><instanceId>i-4</instanceId></item></instancesSet></item>
		</reservationSet></DescribeInstancesResponse>`})
	want := []cloud.Machine{{ID: "i-1", Zone: "eu-west-1a", State: cloud.Running, Cluster: "shop",
		Private: netip.MustParseAddr("10.0.0.1"), Public: netip.MustParseAddr("192.0.2.1")},
		{ID: "i-2"}, {ID: "i-3"}, {ID: "i-4"}}
	if got, err := c.Tagged(t.Context(), "eu-west-1", "shop"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestVolumesWithoutCopies(t *testing.T) {
	const (
		form = "Action=DescribeVolumes&Filter.1.Name=tag%3Ahelenus%3Acluster&Filter.1.Value.1=shop&" +
			"Filter.2.Name=status&Filter.2.Value.1=creating&Filter.2.Value.2=available&Filter.2.Value.3=in-use"
		tags = "<tagSet><item><key>helenus:host</key><value>h</value></item></tagSet>"
	)
	c := expectEC2(t, exchange{form, `<DescribeVolumesResponse><volumeSet>
		<item><volumeId>vol-1</volumeId><availabilityZone>eu-west-1a</availabilityZone><snapshotId/>` + tags + `
			<attachmentSet><item><instanceId>i-1</instanceId><status>detaching</status></item></attachmentSet></item>
		<item><volumeId>vol-2</volumeId>` + tags + `
			<attachmentSet><item><instanceId>i-2</instanceId><status>detached</status></item></attachmentSet></item>
		<item><volumeId>vol-3</volumeId><snapshotId>snap-1</snapshotId>` + tags + `</item>
		<item><volumeId>vol-4</volumeId><sourceVolumeId>vol-1</sourceVolumeId>` + tags + `</item>
		<item><volumeId>vol-5</volumeId></item>
	</volumeSet></DescribeVolumesResponse>`})
	want := []cloud.Volume{{ID: "vol-1", Zone: "eu-west-1a", Host: "h", Instance: "i-1"}, {ID: "vol-2", Host: "h"}}
	if got, err := c.Volumes(t.Context(), "eu-west-1", "shop"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestCreateAndAttachVolume(t *testing.T) {
	const (
		create = "Action=CreateVolume&AvailabilityZone=eu-west-1a&ClientToken=h&Encrypted=true&"
		tags   = "TagSpecification.1.ResourceType=volume&" +
			"TagSpecification.1.Tag.1.Key=helenus%3Acluster&TagSpecification.1.Tag.1.Value=shop&" +
			"TagSpecification.1.Tag.2.Key=helenus%3Ahost&TagSpecification.1.Tag.2.Value=h&"
		created = "<CreateVolumeResponse><volumeId>vol-1</volumeId></CreateVolumeResponse>"
	)
	c := expectEC2(t, exchange{create + "Size=8&" + tags + "VolumeType=gp3", created},
		exchange{create + "Iops=4000&KmsKeyId=k&Size=8&" + tags +
			"TagSpecification.1.Tag.3.Key=team&TagSpecification.1.Tag.3.Value=a+b&Throughput=250&VolumeType=gp3", created},
		exchange{"Action=AttachVolume&Device=%2Fdev%2Fsdp&InstanceId=i-1&VolumeId=vol-1", "<AttachVolumeResponse/>"})
	instance := cloud.Identity{ID: "i-1", Region: "eu-west-1", Zone: "eu-west-1a"}
	for _, spec := range []cloud.VolumeSpec{{SizeGiB: 8},
		{SizeGiB: 8, IOPS: 4000, ThroughputMiB: 250, KMSKey: "k", Tags: map[string]string{"team": "a b"}}} {
		if err := c.CreateVolume(t.Context(), instance, "shop", "h", spec); err != nil {
			t.Errorf("create %+v: %v", spec, err)
		}
	}
	if err := c.AttachVolume(t.Context(), instance, "vol-1"); err != nil {
		t.Errorf("attach: %v", err)
	}
}

func TestDiscardedVolumeIsCreatedAgain(t *testing.T) {
	var tokens []string
	c := clientOf(t, func(r *http.Request) (*http.Response, error) {
		tokens = append(tokens, r.PostFormValue("ClientToken"))
		if r.PostFormValue("ClientToken") == "h" {
			return respond(http.StatusBadRequest,
				"<Response><Errors><Error><Code>IdempotentParameterMismatch</Code></Error></Errors></Response>"), nil
		}
		return respond(http.StatusOK, "<CreateVolumeResponse/>"), nil
	})
	for attempt := range 3 {
		err := c.CreateVolume(t.Context(), cloud.Identity{Region: "eu-west-1"}, "shop", "h", cloud.VolumeSpec{})
		if (err != nil) != (attempt == 0) {
			t.Errorf("attempt %d: %v", attempt, err)
		}
	}
	if got := strings.Join(tokens, " "); got != "h h-1 h-1" {
		t.Errorf("sent the tokens %s", got)
	}
}

const noVolumes = "<DescribeVolumesResponse><volumeSet/></DescribeVolumesResponse>"

func TestEC2Endpoints(t *testing.T) {
	for region, domain := range map[string]string{
		"us-east-1":      "amazonaws.com",
		"mx-central-7":   "amazonaws.com", // unknown to the SDK
		"us-gov-west-1":  "amazonaws.com",
		"cn-north-1":     "amazonaws.com.cn",
		"eusc-de-east-1": "amazonaws.eu",
		"us-iso-east-1":  "c2s.ic.gov",
	} {
		c := clientOf(t, func(r *http.Request) (*http.Response, error) {
			if want := "ec2." + region + "." + domain; r.URL.Scheme != "https" || r.URL.Host != want {
				t.Errorf("request for %s, want https://%s", r.URL, want)
			}
			return respond(http.StatusOK, noVolumes), nil
		})
		if _, err := c.Volumes(t.Context(), region, "shop"); err != nil {
			t.Errorf("%s: %v", region, err)
		}
	}
	// A region that is not a host label must not redirect a signed request.
	c := clientOf(t, func(r *http.Request) (*http.Response, error) {
		t.Errorf("request for %s", r.URL)
		return respond(http.StatusOK, noVolumes), nil
	})
	for _, region := range []string{"", "example.com/", "a@example.com#"} {
		if _, err := c.Volumes(t.Context(), region, "shop"); err == nil {
			t.Errorf("region %q is accepted", region)
		}
	}
}

func TestEC2Retries(t *testing.T) {
	for _, tt := range []struct {
		name               string
		failure            func() *http.Response // nil breaks the connection
		failures, requests int
		want               string // in the error
	}{
		{"throttled", func() *http.Response { return refusal(400, "RequestLimitExceeded") }, 2, 3, ""},
		{"always throttled", func() *http.Response { return refusal(400, "Throttling") }, 9, 3, "Throttling"},
		{"proxy", func() *http.Response { return respond(502, "bad gateway") }, 1, 2, ""},
		{"connection", nil, 1, 2, ""},
		{"forbidden", func() *http.Response { return refusal(403, "UnauthorizedOperation") }, 1, 1, "the reason"},
		{"other document", func() *http.Response { return respond(200, "<html></html>") }, 1, 1, "cannot decode"},
		{"half a document", func() *http.Response { return respond(200, noVolumes[:37]) }, 1, 1, "cannot decode"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				requests := 0
				c := clientOf(t, func(*http.Request) (*http.Response, error) {
					requests++
					switch {
					case requests > tt.failures:
						return respond(http.StatusOK, noVolumes), nil
					case tt.failure == nil:
						return nil, errors.New("broken")
					}
					return tt.failure(), nil
				})
				_, err := c.Volumes(t.Context(), "eu-west-1", "shop")
				if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
					t.Errorf("got error %v, want %q", err, tt.want)
				}
				if requests != tt.requests {
					t.Errorf("sent %d requests, want %d", requests, tt.requests)
				}
			})
		})
	}
}

func TestEC2WithWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOf(t, func(r *http.Request) (*http.Response, error) {
			now := time.Now().Add(time.Hour).UTC()
			response := respond(http.StatusOK, noVolumes)
			signedAt, _ := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
			if now.Sub(signedAt).Abs() > 5*time.Minute {
				response = refusal(http.StatusUnauthorized, "AuthFailure")
			}
			response.Header.Set("Date", now.Format(http.TimeFormat))
			return response, nil
		})
		if _, err := c.Volumes(t.Context(), "eu-west-1", "shop"); err != nil {
			t.Errorf("with a clock that is an hour behind: %v", err)
		}
	})
}
