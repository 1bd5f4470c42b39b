package cloud

import (
	"errors"
	"net/netip"
)

// ClusterTag is the tag whose value names the cluster of an instance or of an Auto Scaling group.
const ClusterTag = "helenus:cluster"

// The states of a Machine that matter to a cluster. EC2 has others, such as stopped and shutting-down.
const (
	Running    = "running"
	Terminated = "terminated"
)

// Machine is an instance as the EC2 API describes it.
type Machine struct {
	ID, Zone, State string
	Cluster         string     // the value of ClusterTag
	Private, Public netip.Addr // the primary IPv4 addresses; either may be missing
}

// Group is an Auto Scaling group.
type Group struct {
	Name      string
	Desired   int
	Instances []string // their IDs
	// InService lists the Instances that count toward Desired. Waiting lists the Instances that wait in their
	// termination's lifecycle hook.
	InService, Waiting []string
	// Retained lists the Instances whose termination the group has given up, because their lifecycle hook was not
	// completed. They keep running until an operator terminates them, which starts the hook again.
	Retained []string
}

// HostTag is the tag whose value is the host ID of the node that a volume belongs to.
const HostTag = "helenus:host"

// Volume is an EBS volume with the directories of a node.
type Volume struct {
	ID, Zone string
	Host     string // the value of HostTag
	Instance string // the ID of the instance that it is attached to, or ""
}

// VolumeSpec describes the encrypted gp3 volumes of new nodes. Zero values, except for the size, are EBS's defaults.
type VolumeSpec struct {
	SizeGiB       int32             `json:"size_gib"`
	IOPS          int32             `json:"iops"`
	ThroughputMiB int32             `json:"throughput_mib"` // per second
	KMSKey        string            `json:"kms_key_arn"`
	Tags          map[string]string `json:"tags"`
}

// Object is the content of an S3 object.
type Object struct {
	Data []byte
	// Version is the object's ETag. It is empty if the object does not exist.
	Version string
}

// ErrConflict means that a conditional write has failed, because the object is not at the expected version.
var ErrConflict = errors.New("the object was changed concurrently")
