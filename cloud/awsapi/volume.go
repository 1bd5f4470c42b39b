package awsapi

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	compute "github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"helenus/cloud"
)

// deviceName is the same for all volumes, so that EC2 refuses to attach a second one to an instance.
const deviceName = "/dev/sdp"

// Volumes returns the volumes of a cluster's present and former nodes in a region. It leaves out those that are deleted
// or have failed, and copies, which may have the tags of the original but lack its latest writes.
func (c *Client) Volumes(ctx context.Context, region, cluster string) (out []cloud.Volume, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	// Without MaxResults, the response has only one page.
	listed, err := c.compute(region).DescribeVolumes(ctx, &ec2.DescribeVolumesInput{Filters: []compute.Filter{
		{Name: new("tag:" + cloud.ClusterTag), Values: []string{cluster}},
		{Name: new("status"), Values: []string{"creating", "available", "in-use"}},
	}})
	if err != nil {
		return nil, fmt.Errorf("list the volumes in %s: %w", region, err)
	}
	for _, v := range listed.Volumes {
		volume := cloud.Volume{ID: aws.ToString(v.VolumeId), Zone: aws.ToString(v.AvailabilityZone),
			Host: tagValue(v.Tags, cloud.HostTag)}
		for _, a := range v.Attachments {
			if a.State != compute.VolumeAttachmentStateDetached {
				volume.Instance = aws.ToString(a.InstanceId)
			}
		}
		isCopy := aws.ToString(v.SnapshotId) != "" || aws.ToString(v.SourceVolumeId) != ""
		if volume.Host != "" && !isCopy {
			out = append(out, volume)
		}
	}
	return out, nil
}

// CreateVolume creates the volume of a host in an instance's zone. Repeating the call creates no second one.
func (c *Client) CreateVolume(ctx context.Context, at cloud.Identity, cluster, host string, s cloud.VolumeSpec) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	values := map[string]string{}
	maps.Copy(values, s.Tags)
	values[cloud.ClusterTag], values[cloud.HostTag] = cluster, host
	var tags []compute.Tag
	for _, key := range slices.Sorted(maps.Keys(values)) {
		tags = append(tags, compute.Tag{Key: &key, Value: new(values[key])})
	}
	if _, err := c.compute(at.Region).CreateVolume(ctx, &ec2.CreateVolumeInput{
		ClientToken:       &host,
		AvailabilityZone:  &at.Zone,
		VolumeType:        compute.VolumeTypeGp3,
		Size:              &s.SizeGiB,
		Iops:              optional(s.IOPS),
		Throughput:        optional(s.ThroughputMiB),
		Encrypted:         new(true),
		KmsKeyId:          optional(s.KMSKey),
		TagSpecifications: []compute.TagSpecification{{ResourceType: compute.ResourceTypeVolume, Tags: tags}},
	}); err != nil {
		return fmt.Errorf("create a volume in %s: %w", at.Zone, err)
	}
	return nil
}

// AttachVolume begins to attach a volume, and fails if any instance has it. The instance's termination detaches the
// volume, and does not delete it.
func (c *Client) AttachVolume(ctx context.Context, to cloud.Identity, id string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	request := &ec2.AttachVolumeInput{VolumeId: &id, InstanceId: &to.ID, Device: new(deviceName)}
	if _, err := c.compute(to.Region).AttachVolume(ctx, request); err != nil {
		return fmt.Errorf("attach volume %s: %w", id, err)
	}
	return nil
}

// optional returns a parameter that is omitted if it is zero.
func optional[T comparable](value T) *T {
	var zero T
	if value == zero {
		return nil
	}
	return &value
}
