// Package awsapi is the client for the parts of the EC2, Auto Scaling, Route 53 and S3 APIs that a cluster uses. Client
// implements ec2.Cloud with the credentials of the instance's IAM role. Bucket stores backups.
//
// The SDK's service packages are slow to compile, so only agent/daemon imports this package.
package awsapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	scaling "github.com/aws/aws-sdk-go-v2/service/autoscaling/types"
	"github.com/aws/aws-sdk-go-v2/service/route53"
	dns "github.com/aws/aws-sdk-go-v2/service/route53/types"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	storage "github.com/aws/aws-sdk-go-v2/service/s3/types"

	"helenus/cloud"
)

const (
	// callTimeout bounds one method, including the SDK's retries of throttled and failed requests.
	callTimeout    = 10 * time.Second
	objectBytesMax = 1 << 20
	filterSizeMax  = 200 // EC2's limit on the values of a filter
	// hookName is the lifecycle hook that delays the termination of an instance.
	hookName = "helenus-terminate"
)

// Options configure a Client.
type Options struct {
	Bucket, BucketRegion string
	// MetadataURL and Endpoint replace the addresses of the metadata service and of all APIs, unless they are empty.
	MetadataURL, Endpoint string
}

// Client calls AWS. It is safe for concurrent use.
//
// It creates the SDK's clients for each call, instead of keeping them in fields. A Client is stored in an interface,
// and the linker would then keep every one of the hundreds of methods of its fields' types.
type Client struct {
	*cloud.Instance
	opts        Options
	credentials aws.CredentialsProvider
	endpoint    *string
	http        *http.Client
	discarded   atomic.Int64 // how many volumes EBS has accepted from CreateVolume, and then failed to create
}

// New returns a Client without contacting AWS.
func New(o Options) (*Client, error) {
	instance, err := cloud.NewInstance(cloud.InstanceOptions{URL: o.MetadataURL})
	if err != nil {
		return nil, err
	}
	c := &Client{Instance: instance, opts: o, credentials: instance.Credentials(), http: &http.Client{}}
	if o.Endpoint != "" {
		c.endpoint = &o.Endpoint
	}
	return c, nil
}

// Tagged returns the running instances of a region that have the cluster's tag.
func (c *Client) Tagged(ctx context.Context, region, cluster string) ([]cloud.Machine, error) {
	return c.describe(ctx, region, filter{"tag:" + cloud.ClusterTag, []string{cluster}},
		filter{"instance-state-name", []string{cloud.Running}})
}

// Describe returns the given instances, omitting any that EC2 does not list in this account.
func (c *Client) Describe(ctx context.Context, region string, ids ...string) (out []cloud.Machine, err error) {
	// Unlike the parameter InstanceIds, a filter does not fail the whole request if one ID is unknown.
	for some := range slices.Chunk(ids, filterSizeMax) {
		found, err := c.describe(ctx, region, filter{"instance-id", some})
		if err != nil {
			return nil, err
		}
		out = append(out, found...)
	}
	return out, nil
}

func (c *Client) describe(ctx context.Context, region string, by ...filter) (out []cloud.Machine, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	form := filterForm(by...)
	for {
		var page struct {
			Instances []ec2Instance `xml:"reservationSet>item>instancesSet>item"`
			NextToken string        `xml:"nextToken"`
		}
		if err := c.callEC2(ctx, region, "DescribeInstances", form, &page); err != nil {
			return nil, fmt.Errorf("list the instances in %s: %w", region, err)
		}
		for _, i := range page.Instances {
			out = append(out, i.machine())
		}
		if page.NextToken == "" {
			return out, nil
		}
		form.Set("NextToken", page.NextToken)
	}
}

// ec2Instance is an instance in the response to DescribeInstances.
type ec2Instance struct {
	ID      string `xml:"instanceId"`
	Zone    string `xml:"placement>availabilityZone"`
	State   string `xml:"instanceState>name"`
	Private string `xml:"privateIpAddress"`
	Public  string `xml:"ipAddress"`
	Tags    []tag  `xml:"tagSet>item"`
}

func (i ec2Instance) machine() cloud.Machine {
	m := cloud.Machine{ID: i.ID, Zone: i.Zone, State: i.State, Cluster: tagValue(i.Tags, cloud.ClusterTag)}
	m.Private, _ = netip.ParseAddr(i.Private) // an address that is missing stays invalid
	m.Public, _ = netip.ParseAddr(i.Public)
	return m
}

func (c *Client) scaling(region string) *autoscaling.Client {
	return autoscaling.New(autoscaling.Options{Region: region, Credentials: c.credentials, BaseEndpoint: c.endpoint,
		HTTPClient: c.http})
}

// Groups returns the Auto Scaling groups of a region that have the cluster's tag.
func (c *Client) Groups(ctx context.Context, region, cluster string) (out []cloud.Group, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	request := &autoscaling.DescribeAutoScalingGroupsInput{
		Filters: []scaling.Filter{{Name: new("tag:" + cloud.ClusterTag), Values: []string{cluster}}}}
	for {
		page, err := c.scaling(region).DescribeAutoScalingGroups(ctx, request)
		if err != nil {
			return nil, fmt.Errorf("list the Auto Scaling groups in %s: %w", region, err)
		}

		for _, g := range page.AutoScalingGroups {
			group := cloud.Group{
				Name:    aws.ToString(g.AutoScalingGroupName),
				Desired: int(aws.ToInt32(g.DesiredCapacity)),
			}
			for _, i := range g.Instances {
				id := aws.ToString(i.InstanceId)
				group.Instances = append(group.Instances, id)
				switch i.LifecycleState {
				case scaling.LifecycleStateInService:
					group.InService = append(group.InService, id)
				case scaling.LifecycleStateTerminatingWait:
					group.Waiting = append(group.Waiting, id)
				case scaling.LifecycleStateTerminatingRetained:
					group.Retained = append(group.Retained, id)
				default:
				}
			}
			out = append(out, group)
		}

		request.NextToken = page.NextToken
		if aws.ToString(page.NextToken) == "" {
			return out, nil
		}
	}
}

// DelayTermination restarts the timeout of the lifecycle hook that an instance is waiting in.
func (c *Client) DelayTermination(ctx context.Context, region, group, id string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err := c.scaling(region).RecordLifecycleActionHeartbeat(ctx, &autoscaling.RecordLifecycleActionHeartbeatInput{
		AutoScalingGroupName: &group, LifecycleHookName: new(hookName), InstanceId: &id})
	return err
}

// AllowTermination completes the lifecycle hook that an instance is waiting in.
func (c *Client) AllowTermination(ctx context.Context, region, group, id string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err := c.scaling(region).CompleteLifecycleAction(ctx, &autoscaling.CompleteLifecycleActionInput{
		AutoScalingGroupName: &group, LifecycleHookName: new(hookName), InstanceId: &id,
		LifecycleActionResult: new("CONTINUE")})
	return err
}

// SetAddresses creates or replaces the A record of a name in a hosted zone. region only selects the AWS partition.
func (c *Client) SetAddresses(ctx context.Context, region, zone, name string, addresses []netip.Addr) error {
	const ttlSeconds = 30
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	record := &dns.ResourceRecordSet{Name: &name, Type: dns.RRTypeA, TTL: aws.Int64(ttlSeconds)}
	for _, a := range addresses {
		record.ResourceRecords = append(record.ResourceRecords, dns.ResourceRecord{Value: new(a.String())})
	}
	upsert := dns.Change{Action: dns.ChangeActionUpsert, ResourceRecordSet: record}
	api := route53.New(route53.Options{Region: region, Credentials: c.credentials, BaseEndpoint: c.endpoint,
		HTTPClient: c.http})
	if _, err := api.ChangeResourceRecordSets(ctx, &route53.ChangeResourceRecordSetsInput{HostedZoneId: &zone,
		ChangeBatch: &dns.ChangeBatch{Changes: []dns.Change{upsert}}}); err != nil {
		return fmt.Errorf("set the addresses of %s: %w", name, err)
	}
	return nil
}

func (c *Client) s3() *s3.Client {
	return s3.New(s3.Options{Region: c.opts.BucketRegion, Credentials: c.credentials, BaseEndpoint: c.endpoint,
		HTTPClient: c.http, UsePathStyle: c.endpoint != nil})
}

// Get reads an object of the bucket. It returns the zero Object if there is none.
func (c *Client) Get(ctx context.Context, key string) (cloud.Object, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	response, err := c.s3().GetObject(ctx, &s3.GetObjectInput{Bucket: &c.opts.Bucket, Key: &key})
	if _, missing := errors.AsType[*storage.NoSuchKey](err); missing {
		return cloud.Object{}, nil
	}
	var data []byte
	if err == nil {
		defer response.Body.Close()
		data, err = io.ReadAll(io.LimitReader(response.Body, objectBytesMax))
	}
	if err != nil {
		return cloud.Object{}, fmt.Errorf("read s3://%s/%s: %w", c.opts.Bucket, key, err)
	}
	return cloud.Object{Data: data, Version: aws.ToString(response.ETag)}, nil
}

// Put writes an object if it is still at o.Version, and otherwise fails with cloud.ErrConflict. After any error,
// including that one, the write may have taken effect, because the SDK repeats a request whose response was lost.
func (c *Client) Put(ctx context.Context, key string, o cloud.Object) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	request := &s3.PutObjectInput{Bucket: &c.opts.Bucket, Key: &key, Body: bytes.NewReader(o.Data)}
	if o.Version == "" {
		request.IfNoneMatch = new("*")
	} else {
		request.IfMatch = &o.Version
	}
	_, err := c.s3().PutObject(ctx, request)
	if status := statusOf(err); status == http.StatusPreconditionFailed || status == http.StatusConflict {
		err = cloud.ErrConflict
	}
	if err != nil {
		return fmt.Errorf("write s3://%s/%s: %w", c.opts.Bucket, key, err)
	}
	return nil
}
