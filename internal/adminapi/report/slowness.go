package report

// Resource is what makes a node slow.
type Resource string

// The resources.
const (
	SlowCommitLog Resource = "commit log disk"
	SlowDataDisk  Resource = "data disk"
	SlowNetwork   Resource = "network"
	SlowCPU       Resource = "CPU"
	// SlowProcess means that the node stalls again and again, for a reason that it cannot measure.
	SlowProcess Resource = "process"
)

// Slowness says that a node has been much slower than the others of its datacenter, for about a minute or more.
type Slowness struct {
	Resource Resource `json:"resource"`
	Evidence string   `json:"evidence"` // compares the node's figure with the figures of its peers
}

// Vitals are a node's own measurements of the last minute. A negative value means that the resource was not used.
type Vitals struct {
	SyncMicros       float32 `json:"sync_micros"`        // the median sync of the commit log
	DeviceReadMicros float32 `json:"device_read_micros"` // the median read of a block from a device
	NetworkMicros    float32 `json:"network_micros"`     // the mean round trip within the datacenter
	CPULost          float32 `json:"cpu_lost"`           // the fraction of the time that was throttled or stolen
}

// PeerLatencies describes the requests that a node has sent to each other node in the last minute.
type PeerLatencies struct {
	Peers []PeerLatency `json:"peers"`
}

// PeerLatency describes the requests to one node, except those for streaming, repair and large responses.
type PeerLatency struct {
	HostID    string `json:"host_id"`
	Responses int64  `json:"responses"`
	Timeouts  int64  `json:"timeouts"`
	// MeanMicros is the time until the response, and NetworkMicros the part of it that the peer has not spent on
	// serving the request. Both are 0 without responses.
	MeanMicros    float32 `json:"mean_micros"`
	NetworkMicros float32 `json:"network_micros"`
}
