package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/agent/cluster/ec2"
	"helenus/agent/config"
	"helenus/agent/security/ca"
	"helenus/cloud"
	"helenus/cloud/awsapi"
)

// ec2Help continues the help of init and join.
const ec2Help = `It needs --cluster and --bucket, and no operator. An instance replaces a member of its zone whose
instance is terminated, if there is one. Its datacenter is the region, and its rack is the zone. The
command waits as long as it has to, and says why. The instance and its Auto Scaling group need the
tag helenus:cluster=NAME; see docs/operations/ec2.md.

With --volume, the node's data is on an EBS volume that outlives the instance. The instance then
takes over the volume of a terminated member, and replaces that member only if its volume is gone.`

// ec2Flags are the flags of init and join for EC2.
type ec2Flags struct {
	enabled             bool
	bucket, region      string
	formatInstanceStore bool
	volume              *cloud.VolumeSpec
}

func (x *ec2Flags) add(f *pflag.FlagSet) {
	f.BoolVar(&x.enabled, "ec2", false,
		"Take the address and the location from the EC2 instance, and find the cluster through AWS")
	f.StringVar(&x.bucket, "bucket", "", "With --ec2, the S3 `bucket` that records the cluster and its join token")
	f.StringVar(&x.region, "bucket-region", "", "With --ec2, the bucket's `region` (default: the instance's)")
	f.BoolVar(&x.formatInstanceStore, "format-instance-store", false,
		"With --ec2, format blank instance-store disks, and keep the data on them")
	f.Func("volume", "With --ec2, keep the data on an EBS volume. A `JSON` object describes a new one: size_gib, and "+
		"optionally iops, throughput_mib, kms_key_arn and tags", func(text string) (err error) {
		x.volume, err = parseVolume(text)
		return err
	})
}

// newCloud returns the AWS client for a bucket. It honors the SDK's variables for endpoints, which emulators need.
func newCloud(bucket, region string) (*awsapi.Client, error) {
	return awsapi.New(awsapi.Options{Bucket: bucket, BucketRegion: region,
		MetadataURL: os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), Endpoint: os.Getenv("AWS_ENDPOINT_URL")})
}

// cloudOf returns agent.Env.Cloud for a configuration, or nil if it names no EC2 bucket.
func cloudOf(c *config.Config) (ec2.Cloud, error) {
	if c.EC2Bucket == "" {
		return nil, nil
	}
	return newCloud(c.EC2Bucket, c.EC2BucketRegion)
}

// onEC2 implements "helenus-agent init --ec2" and "helenus-agent join --ec2".
func (s *setup) onEC2(cmd *cobra.Command, args []string) error {
	if name := firstGiven(cmd, "seeds", "insecure", "ca", "replace"); name != "" {
		return fmt.Errorf("--%s cannot be combined with --ec2", name)
	}
	if err := s.parse(cmd, args); err != nil {
		return err
	}

	ctx := cmd.Context()
	bucket, region := s.ec2.bucket, s.ec2.region
	format := s.ec2.formatInstanceStore
	volume := s.ec2.volume
	switch {
	case !s.given["cluster"] || s.cluster == "" || bucket == "":
		return errors.New("--ec2 needs --cluster and --bucket")
	case s.given["address"] || s.given["dc"] || s.given["rack"]:
		return errors.New("--address, --dc and --rack cannot be combined with --ec2, which takes them from " +
			"the instance")
	case format && s.given["data"]:
		return errors.New("--data cannot be combined with --format-instance-store")
	case volume != nil && (format || s.given["data"]):
		return errors.New("--volume cannot be combined with --data or --format-instance-store")
	case s.file == "-":
		return errors.New("--ec2 needs a FILE to write, because it also prepares the data directory")
	}

	instance, err := newCloud(bucket, region)
	if err != nil {
		return err
	}
	self, err := instance.Identity(ctx)
	if err != nil {
		return fmt.Errorf("%w; --ec2 works only on an EC2 instance with IMDSv2 enabled", err)
	}
	if region == "" {
		region = self.Region
	}
	aws, err := newCloud(bucket, region)
	if err != nil {
		return err
	}

	s.Address = self.Private.String()
	s.datacenter = self.Region
	s.rack = self.Zone
	s.set["ec2_bucket"], s.set["ec2_bucket_region"] = bucket, region
	if err := s.useInstanceStore(ctx, format); err != nil {
		return err
	}
	if volume != nil {
		s.data, s.given["data"] = []string{volumeDir}, true
	}

	c, err := s.inspect()
	if err != nil {
		return err
	}

	newcomer := ec2.Newcomer{Cloud: aws, Cluster: s.cluster, Self: self, MayFound: cmd.Name() == "init", Volume: volume,
		Waiting: s.reportWaiting()}
	var entered ec2.Entered
	if volume != nil {
		entered, err = s.enterWithVolume(ctx, newcomer, c)
	} else {
		err = s.prepare(c, func(n node) (err error) {
			entered, err = s.enter(ctx, newcomer, n, c)
			return err
		})
	}
	if err != nil {
		return err
	}

	running, err := s.finish(ctx, false)
	if err == nil && entered.Founder {
		s.printNextSteps(c, running)
	}
	return err
}

// useInstanceStore puts the data on the instance-store disks if format is set, and otherwise only points them out.
func (s *setup) useInstanceStore(ctx context.Context, format bool) (err error) {
	disks := cloud.HostDisks()
	if format {
		s.data, err = disks.MountInstanceStore(ctx, serviceHome)
		if err != nil {
			return fmt.Errorf("--format-instance-store: %w", err)
		}
		fmt.Fprintf(s.out, "The instance-store disks are mounted at %s.\n", strings.Join(s.data, ", "))
	} else if devices := disks.InstanceStore(); len(devices) > 0 && !s.given["data"] {
		fmt.Fprintf(s.out, "Not using the instance-store disks %s; --format-instance-store would.\n",
			strings.Join(devices, ", "))
	}
	return nil
}

// reportWaiting returns a function that prints each new reason to wait.
func (s *setup) reportWaiting() func(error) {
	last := ""
	return func(reason error) {
		if reason.Error() != last {
			last = reason.Error()
			fmt.Fprintln(s.out, "Waiting:", last)
		}
	}
}

// enter gives the node its credentials, unless it has them or the instance inherits another node.
func (s *setup) enter(ctx context.Context, newcomer ec2.Newcomer, n node, c *config.Config) (ec2.Entered, error) {
	if n.store.Belongs(n.host) {
		s.shared = n.store.Settings() // in case the configuration is missing
		fmt.Fprintf(s.out, "This node already belongs to cluster %q.\n", c.ClusterName)
		return ec2.Entered{}, nil
	}
	if n.used {
		return ec2.Entered{}, fmt.Errorf("%s has the data of an earlier node, but not its key; terminate this "+
			"instance, or run `helenus-agent join` with a token", n.store.DataDir)
	}

	// The member checks the connection's source address, and an instance can have several.
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: newcomer.Self.Private.AsSlice()}}
	newcomer.Node = ca.Applicant{Store: n.store, Host: n.host, Now: s.now,
		Address: netip.AddrPortFrom(newcomer.Self.Private, uint16(c.StoragePort)),
		Dial:    func(ctx context.Context, to string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", to) }}

	entered, err := newcomer.Enter(ctx)
	switch {
	case err != nil:
		return entered, err
	case entered.Founder:
		fmt.Fprintf(s.out, "This instance creates cluster %q. TLS, passwords and permissions are on.\n", c.ClusterName)
		return entered, ca.Found(n.store, n.host, nil, s.now())
	case entered.Inherited.ID != "":
		fmt.Fprintf(s.out, "This instance takes over node %s.\n", entered.Inherited.Host)
	default:
		fmt.Fprintf(s.out, "Cluster %q has accepted this instance.\n", c.ClusterName)
	}

	s.shared, s.Seeds = entered.Settings, strings.Join(entered.Seeds, ",")
	return entered, nil
}
