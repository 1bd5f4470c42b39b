package report

import "time"

// Severity is how urgent a Finding is.
type Severity string

// The severities.
const (
	Critical Severity = "critical" // requests fail or data is exposed, now or within days
	Warning  Severity = "warning"  // the cluster works, but is less safe or slower than it should be
)

// Finding is a problem that a rule of ctl doctor has found.
type Finding struct {
	Rule     string   `json:"rule"` // a stable name, such as disk-space
	Severity Severity `json:"severity"`
	Nodes    []string `json:"nodes,omitempty"` // the addresses of the affected nodes; empty: the whole cluster
	Problem  string   `json:"problem"`
	// Statement is the normalized text of the statement that Problem is about, if the caller may see it.
	Statement string `json:"statement,omitempty"`
	Why       string `json:"why"` // why the problem matters
	Fix       string `json:"fix"`
}

// Diagnosis is the response to doctor.
type Diagnosis struct {
	Nodes    int       `json:"nodes"`    // the nodes that responded
	Findings []Finding `json:"findings"` // most severe first; empty if the cluster is healthy
	// Skipped says which checks do not apply or lack their input, and why.
	Skipped []string `json:"skipped,omitempty"`
}

// Host describes the machine of a node, and what the node exposes on it.
type Host struct {
	System          *System           `json:"system"`       // null if the node cannot inspect its operating system
	MemoryBytes     int64             `json:"memory_bytes"` // of the machine or container; 0 if unknown
	MemoryLimit     int64             `json:"memory_limit_bytes"`
	FilterBytes     int64             `json:"filter_bytes"` // of the Bloom filters of all SSTables
	BlockCacheBytes int64             `json:"block_cache_bytes"`
	Volumes         []Volume          `json:"volumes"`
	Data            DataSpace         `json:"data"`
	Shortage        *Shortage         `json:"shortage,omitempty"` // set while the data volumes are full
	Listeners       []Listener        `json:"listeners"`
	Certificates    []HostCertificate `json:"certificates"`
	// Blocked has the host IDs of members that count as up, but did not respond to a probe from this node.
	Blocked []string `json:"blocked,omitempty"`
	Mode    Mode     `json:"mode"`
	// UptimeSeconds counts from when the node had opened its data, so it excludes the replay of the commit log.
	UptimeSeconds int64 `json:"uptime_seconds"`
	// FlushErrors has an error for each table whose last flush failed with an I/O error.
	FlushErrors []string `json:"flush_errors,omitempty"`
	// UnflushableTables has an error for each table that refuses writes because its rows cannot be flushed.
	UnflushableTables []string `json:"unflushable_tables,omitempty"`
	// DiskFaults has for each data directory the number of its SSTables that were found corrupt in the last day.
	DiskFaults map[string]int `json:"disk_faults,omitempty"`
	AWS        *AWS           `json:"aws,omitempty"` // only if ec2_bucket is set
	// Requests has the client requests of which some have recently failed or been slow, at most 200 groups.
	Requests []RequestTrouble `json:"requests,omitempty"`
	Stalls   *Stalls          `json:"stalls,omitempty"` // omitted if there was none
	// Outages has the other members that were out of service in the last two minutes, and may be back.
	Outages []Outage `json:"outages,omitempty"`
}

// Stalls describes the times of a second or more in which a node's process did not run, in the last two minutes.
type Stalls struct {
	Count       int   `json:"count"`
	TotalMillis int64 `json:"total_millis"`
	AgeMillis   int64 `json:"age_millis"` // since the end of the last one
}

// Outage is what a node has seen of another member in the last two minutes.
type Outage struct {
	HostID      string `json:"host_id"`
	WasDown     bool   `json:"was_down,omitempty"`     // it has restarted, or come back after it was marked down
	WasImpaired bool   `json:"was_impaired,omitempty"` // it has announced that it does not work as a replica
	// Crashes is how often it has restarted in the last five minutes without having announced a shutdown.
	Crashes int `json:"crashes,omitempty"`
}

// DataSpace describes the volumes of a node's data directories together. Its sizes are 0 if they are unknown.
type DataSpace struct {
	TotalBytes int64 `json:"total_bytes"`
	FreeBytes  int64 `json:"free_bytes"`
	// GrowthBytesPerDay is the sum of the known Volume.GrowthBytesPerDay.
	GrowthBytesPerDay int64 `json:"growth_bytes_per_day"`
	// NeededBytes is the sum of Volume.NeededBytes. It is 0 until the garbage has been measured.
	NeededBytes int64 `json:"needed_bytes,omitempty"`
	// ReplaceableBytes is the largest load that a replacement with the same disks and settings could receive.
	ReplaceableBytes int64 `json:"replaceable_bytes"`
	// LargestSSTableBytes is the size of the node's largest SSTable, and LargestSSTableOf its keyspace and table.
	LargestSSTableBytes int64  `json:"largest_sstable_bytes"`
	LargestSSTableOf    string `json:"largest_sstable_of,omitempty"`
}

// AWS is what a node has learned from its requests to AWS.
type AWS struct {
	// Retained lists the cluster's instances in the node's region that are in the state Terminating:Retained.
	Retained []RetainedInstance `json:"retained,omitempty"`
	Failures []AWSFailure       `json:"failures,omitempty"`
	// UnusedVolumes lists the detached EBS volumes of former nodes in the node's region.
	UnusedVolumes []string `json:"unused_volumes,omitempty"`
}

// RetainedInstance is an EC2 instance that its Auto Scaling group has given up terminating.
type RetainedInstance struct {
	ID     string `json:"id"`
	Group  string `json:"group"`
	Region string `json:"region"`
}

// AWSFailure is an action of the AWS API whose latest call has failed.
type AWSFailure struct {
	Action  string `json:"action"`  // as in an IAM policy, such as s3:GetObject
	Seconds int64  `json:"seconds"` // for how long all calls have failed
	Error   string `json:"error"`
}

// System is the state of a node's operating system. Zero limits are unknown.
type System struct {
	OpenFiles     int64 `json:"open_files"`
	OpenFilesMax  int64 `json:"open_files_max"`
	MemoryMaps    int64 `json:"memory_maps"`
	MemoryMapsMax int64 `json:"memory_maps_max"`
	// SwapBytes is the swap space that the node's process may use, and SwappedBytes is how much it uses.
	SwapBytes    int64 `json:"swap_bytes"`
	SwappedBytes int64 `json:"swapped_bytes"`
	Swappiness   int64 `json:"swappiness"`
	// ClockSynchronized reports whether a time service disciplines the clock. It is null if that is unknown.
	ClockSynchronized *bool `json:"clock_synchronized"`
	// EphemeralPorts are the ranges from which the kernel picks the ports of outgoing connections. ReservedPorts are
	// the ranges that it skips.
	EphemeralPorts []PortRange `json:"ephemeral_ports"`
	ReservedPorts  []PortRange `json:"reserved_ports"`
}

// PortRange is a range of ports, including both ends.
type PortRange struct {
	First int `json:"first"`
	Last  int `json:"last"`
}

// ListenerKind says whom a Listener serves.
type ListenerKind string

// The kinds of listeners.
const (
	StorageListener ListenerKind = "storage"
	CQLListener     ListenerKind = "CQL"
	ThriftListener  ListenerKind = "Thrift" // listed only while it is open
	AdminListener   ListenerKind = "admin"
)

// Listener is a TCP port of a node.
type Listener struct {
	Kind          ListenerKind `json:"kind"`
	Address       string       `json:"address"` // the IP address that it is bound to
	Port          int          `json:"port"`
	Serving       bool         `json:"serving"`
	Authenticated bool         `json:"authenticated"` // only those who prove their identity are served
	Encrypted     bool         `json:"encrypted"`     // connections from other hosts must use TLS
}

// HostCertificate is a certificate that a node presents.
type HostCertificate struct {
	Use     string    `json:"use"`     // client, internode or internode_outbound
	Managed bool      `json:"managed"` // the node renews it
	Issued  time.Time `json:"issued"`
	Expires time.Time `json:"expires"`
}

// PprofRequest asks for a profile of the node's process.
type PprofRequest struct {
	Kind string `json:"kind"` // cpu, heap, mutex, block or goroutine
	// Seconds is how long a cpu, mutex or block profile samples. The other kinds are snapshots, and ignore it.
	Seconds int `json:"seconds,omitempty"`
}

// Pprof is a profile for go tool pprof. It has stack traces and counts, but not the contents of memory.
type Pprof struct {
	Profile string `json:"profile"` // gzipped protocol buffer, in base64
}
