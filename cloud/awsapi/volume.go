package awsapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"

	"helenus/cloud"
)

// deviceName is the same for all volumes, so that EC2 refuses to attach a second one to an instance.
const deviceName = "/dev/sdp"

// ec2Volume is a volume in the response to DescribeVolumes.
type ec2Volume struct {
	ID           string `xml:"volumeId"`
	Zone         string `xml:"availabilityZone"`
	Snapshot     string `xml:"snapshotId"`
	SourceVolume string `xml:"sourceVolumeId"`
	Tags         []tag  `xml:"tagSet>item"`
	Attachments  []struct {
		Instance string `xml:"instanceId"`
		State    string `xml:"status"`
	} `xml:"attachmentSet>item"`
}

// Volumes returns the volumes of a cluster's present and former nodes in a region. It leaves out volumes that are
// deleted or have failed, and copies, which may have the tags of the original but lack its latest writes.
func (c *Client) Volumes(ctx context.Context, region, cluster string) (out []cloud.Volume, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	// Without MaxResults, the response has only one page.
	form := filterForm(filter{"tag:" + cloud.ClusterTag, []string{cluster}},
		filter{"status", []string{"creating", "available", "in-use"}})
	var listed struct {
		Volumes []ec2Volume `xml:"volumeSet>item"`
	}
	if err := c.callEC2(ctx, region, "DescribeVolumes", form, &listed); err != nil {
		return nil, fmt.Errorf("list the volumes in %s: %w", region, err)
	}
	for _, v := range listed.Volumes {
		volume := cloud.Volume{ID: v.ID, Zone: v.Zone, Host: tagValue(v.Tags, cloud.HostTag)}
		for _, a := range v.Attachments {
			if a.State != "detached" {
				volume.Instance = a.Instance
			}
		}
		isCopy := v.Snapshot != "" || v.SourceVolume != ""
		if volume.Host != "" && !isCopy {
			out = append(out, volume)
		}
	}
	return out, nil
}

// CreateVolume creates the volume of a host in an instance's zone. Repeating the call does not create a second volume.
func (c *Client) CreateVolume(ctx context.Context, at cloud.Identity, cluster, host string, s cloud.VolumeSpec) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	token := host
	if n := c.discarded.Load(); n > 0 {
		token = fmt.Sprint(host, "-", n)
	}
	form := url.Values{
		"ClientToken":                     {token},
		"AvailabilityZone":                {at.Zone},
		"VolumeType":                      {"gp3"},
		"Size":                            {fmt.Sprint(s.SizeGiB)},
		"Encrypted":                       {"true"},
		"TagSpecification.1.ResourceType": {"volume"},
	}
	setOptional(form, "Iops", s.IOPS)
	setOptional(form, "Throughput", s.ThroughputMiB)
	setOptional(form, "KmsKeyId", s.KMSKey)

	tags := map[string]string{}
	maps.Copy(tags, s.Tags)
	tags[cloud.ClusterTag] = cluster
	tags[cloud.HostTag] = host
	for i, key := range slices.Sorted(maps.Keys(tags)) {
		form.Set(fmt.Sprintf("TagSpecification.1.Tag.%d.Key", i+1), key)
		form.Set(fmt.Sprintf("TagSpecification.1.Tag.%d.Value", i+1), tags[key])
	}

	err := c.callEC2(ctx, at.Region, "CreateVolume", form, &struct{}{})
	if refusal, ok := errors.AsType[*ec2Error](err); ok && refusal.Code == "IdempotentParameterMismatch" {
		// EBS refuses a token forever once it has discarded the token's volume.
		c.discarded.Add(1)
		return fmt.Errorf("create a volume in %s: EBS has discarded the previous one; check the role's access to "+
			"the KMS key", at.Zone)
	}
	if err != nil {
		return fmt.Errorf("create a volume in %s: %w", at.Zone, err)
	}
	return nil
}

// AttachVolume begins to attach a volume, and fails if any instance has it. The instance's termination detaches the
// volume, and does not delete it.
func (c *Client) AttachVolume(ctx context.Context, to cloud.Identity, id string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	form := url.Values{"VolumeId": {id}, "InstanceId": {to.ID}, "Device": {deviceName}}
	if err := c.callEC2(ctx, to.Region, "AttachVolume", form, &struct{}{}); err != nil {
		return fmt.Errorf("attach volume %s: %w", id, err)
	}
	return nil
}

// setOptional sets a parameter unless its value is zero.
func setOptional[T comparable](form url.Values, name string, value T) {
	var zero T
	if value != zero {
		form.Set(name, fmt.Sprint(value))
	}
}
