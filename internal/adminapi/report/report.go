// Package report defines the request and response types of the admin API.
//
// Nodes fill in the responses and ctl prints them; neither imports the other. Numbers are in base units or in the unit
// that the field name gives, and ctl formats them.
package report

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
)

// Liveness is whether one node considers another to be up.
type Liveness string

// The values of Liveness.
const (
	Up      Liveness = "up"
	Down    Liveness = "down"
	Unknown Liveness = "unknown"
)

// Movement is a node's state in the ring.
type Movement string

// The values of Movement.
const (
	Normal  Movement = "normal"
	Joining Movement = "joining"
	Leaving Movement = "leaving"
	Moving  Movement = "moving"
)

// Member is one node as another sees it.
type Member struct {
	Address    string   `json:"address"`
	Port       int      `json:"port"`
	HostID     string   `json:"host_id"`
	Datacenter string   `json:"datacenter"`
	Rack       string   `json:"rack"`
	Liveness   Liveness `json:"liveness"`
	Movement   Movement `json:"movement"`
	LoadBytes  *int64   `json:"load_bytes"` // null if unknown
	TokenCount int      `json:"token_count"`
	Tokens     []string `json:"tokens,omitempty"`  // in ring order; omitted by the status operation
	Owns       *float64 `json:"owns"`              // the fraction of the data that the node owns; null if unknown
	Trouble    string   `json:"trouble,omitempty"` // the problems that the node reports about itself
	Notice     string   `json:"notice,omitempty"`  // its advice about lost, unlisted or set-aside data
	// Slow lists the resources in which the node is much slower than its peers. That is no reason to avoid it.
	Slow []Slowness `json:"slow,omitempty"`
	// Vitals are as old as the node's last gossip about them, and omitted if the node is down or has just started.
	Vitals *Vitals `json:"vitals,omitempty"`
	// SharesAddress is set if another member has the same address and another port.
	SharesAddress bool `json:"shares_address,omitempty"`
	// Disk is as old as the node's last gossip about it, usually less than a minute. It is omitted if unknown.
	Disk *DiskFill `json:"disk,omitempty"`
	// Unreachable is set if the member is up, but the reporting node cannot connect to it. For the reporting node
	// itself, it means that no member connects to it.
	Unreachable bool `json:"unreachable,omitempty"`
	// ClockSkewMillis is how far the node's clock is ahead of the clocks of most members; it is negative if the clock
	// is behind. A difference of less than a second is reported as 0.
	ClockSkewMillis int64 `json:"clock_skew_millis,omitempty"`
}

// Name returns the member's address, with its port if the address does not identify it.
func (m *Member) Name() string {
	if m.SharesAddress {
		return net.JoinHostPort(m.Address, strconv.Itoa(m.Port))
	}
	return m.Address
}

// MarkSharedAddresses sets SharesAddress in members.
func MarkSharedAddresses(members []Member) {
	ports := map[string]int{}
	isShared := map[string]bool{}
	for _, m := range members {
		if port, seen := ports[m.Address]; seen && port != m.Port {
			isShared[m.Address] = true
		}
		ports[m.Address] = m.Port
	}
	for i := range members {
		members[i].SharesAddress = isShared[members[i].Address]
	}
}

// ClockSkew describes ClockSkewMillis, such as "1m30s ahead of the other nodes". It is empty if
// there is none.
func (m *Member) ClockSkew() string {
	skew := (time.Duration(m.ClockSkewMillis) * time.Millisecond).Round(time.Second / 10)
	switch {
	case skew > 0:
		return skew.String() + " ahead of the other nodes"
	case skew < 0:
		return (-skew).String() + " behind the other nodes"
	}
	return ""
}

// Letters returns nodetool's two-letter status of a node, such as UN.
func (m *Member) Letters() string {
	state := map[Movement]string{Leaving: "L", Joining: "J", Moving: "M"}[m.Movement]
	if state == "" {
		state = "N"
	}
	switch m.Liveness {
	case Up:
		return "U" + state
	case Down:
		return "D" + state
	}
	return "?" + state
}

// Ring is the response to status and ring.
type Ring struct {
	Keyspace  string   `json:"keyspace,omitempty"` // as requested
	Effective bool     `json:"effective"`          // Owns accounts for replication
	Note      string   `json:"note,omitempty"`     // if Effective is false, the reason
	Members   []Member `json:"members"`
	Repair    string   `json:"repair,omitempty"`   // the one-line repair summary; only in status
	Security  string   `json:"security,omitempty"` // a warning if the cluster is not secured; only in status
	Skew      *Skew    `json:"skew,omitempty"`     // one that ctl balance run would fix; only in status
	// Waits has a line for each movement, change of replication or job of this node that is waiting; only in status.
	Waits []string `json:"waits,omitempty"`
	// Backup is the leader's last check of the backup. It is null unless backup is enabled.
	Backup *BackupHealth `json:"backup,omitempty"`
	// Feeds is the leader's last check of each changefeed.
	Feeds []FeedHealth `json:"feeds,omitempty"`
}

// Unmeasured names the figures of a response that a release of Cassandra does not report. Their fields are zero.
type Unmeasured []string

// Has reports whether a figure is missing.
func (u Unmeasured) Has(name string) bool { return slices.Contains(u, name) }

// Cache describes one cache. Counts that do not apply are zero.
type Cache struct {
	Name          string `json:"name"` // key, row, counter, chunk, network
	Entries       int64  `json:"entries"`
	SizeBytes     int64  `json:"size_bytes"`
	CapacityBytes int64  `json:"capacity_bytes"`
	Hits          int64  `json:"hits"`
	Requests      int64  `json:"requests"`
	// Only Cassandra has the remaining figures.
	SavePeriodSeconds *int64   `json:"save_period_seconds,omitempty"`
	MissLatencyMicros *float64 `json:"miss_latency_micros,omitempty"`
	OverflowBytes     *int64   `json:"overflow_bytes,omitempty"`
}

// Info is the response to info.
type Info struct {
	HostID                string   `json:"host_id"`
	GossipActive          bool     `json:"gossip_active"`
	NativeActive          bool     `json:"native_transport_active"`
	LoadBytes             int64    `json:"load_bytes"`
	UncompressedLoadBytes int64    `json:"uncompressed_load_bytes"`
	Generation            int64    `json:"generation"`
	UptimeSeconds         int64    `json:"uptime_seconds"`
	HeapUsedBytes         int64    `json:"heap_used_bytes"`
	HeapMaxBytes          int64    `json:"heap_max_bytes"`
	OffHeapBytes          int64    `json:"off_heap_bytes"`
	Datacenter            string   `json:"datacenter"`
	Rack                  string   `json:"rack"`
	Exceptions            int64    `json:"exceptions"`
	Caches                []Cache  `json:"caches"`
	Repaired              float64  `json:"repaired"` // the fraction of the data that is repaired
	Tokens                []string `json:"tokens"`
	BootstrapState        string   `json:"bootstrap_state"`
	Decommissioning       bool     `json:"decommissioning"`
	// Only Cassandra has these states. In Helenus an interrupted bootstrap or decommission resumes or is rolled back.
	BootstrapFailed    *bool `json:"bootstrap_failed,omitempty"`
	DecommissionFailed *bool `json:"decommission_failed,omitempty"`

	Unmeasured Unmeasured `json:"unmeasured,omitempty"`
}

// SchemaVersion lists the nodes that have one schema version. The version "UNREACHABLE" lists the nodes that are down.
type SchemaVersion struct {
	Version   string   `json:"version"`
	Addresses []string `json:"addresses"`
	Endpoints []string `json:"endpoints,omitempty"` // the same nodes, with ports
}

// DatacenterCount counts the nodes of a datacenter.
type DatacenterCount struct {
	Name  string `json:"name"`
	Nodes int    `json:"nodes"`
	Down  int    `json:"down"`
}

// ReleaseCount lists the nodes that run one release.
type ReleaseCount struct {
	Release   string   `json:"release"`
	Endpoints []string `json:"endpoints"` // with ports
}

// Keyspace is a keyspace with its replication.
type Keyspace struct {
	Name    string            `json:"name"`
	Class   string            `json:"class"`
	Options map[string]string `json:"options"`
}

// Cluster is the response to describecluster.
type Cluster struct {
	Name          string            `json:"name"`
	Snitch        string            `json:"snitch"`
	DynamicSnitch bool              `json:"dynamic_snitch"`
	Partitioner   string            `json:"partitioner"`
	Schemas       []SchemaVersion   `json:"schemas"`
	Live          int               `json:"live"`
	Joining       int               `json:"joining"`
	Moving        int               `json:"moving"`
	Leaving       int               `json:"leaving"`
	Unreachable   int               `json:"unreachable"`
	Datacenters   []DatacenterCount `json:"datacenters"`
	Releases      []ReleaseCount    `json:"releases"`
	Keyspaces     []Keyspace        `json:"keyspaces"`
	Note          string            `json:"note,omitempty"` // as in Ring; only Cassandra sets it
}

// Replica is a node that stores a range.
type Replica struct {
	Address       string `json:"address"`
	Port          int    `json:"port"`           // the storage port
	NativeAddress string `json:"native_address"` // for clients
	NativePort    int    `json:"native_port"`
	HostID        string `json:"host_id"`
	Datacenter    string `json:"datacenter"`
	Rack          string `json:"rack"`
}

// TokenRange is a range of the ring with its replicas, the primary one first.
type TokenRange struct {
	Start    string    `json:"start"` // exclusive
	End      string    `json:"end"`   // inclusive
	Replicas []Replica `json:"replicas"`
}

// TokenRanges are the ranges of a keyspace in ring order, without pending replicas.
type TokenRanges struct {
	Keyspace      string       `json:"keyspace"`
	SchemaVersion string       `json:"schema_version"`
	Ranges        []TokenRange `json:"ranges"`
}

// Endpoints are the replicas of a key.
type Endpoints struct {
	Addresses []string `json:"addresses"`
	Endpoints []string `json:"endpoints,omitempty"` // the same nodes, with ports
}

// Version identifies the software of a node.
type Version struct {
	Release string `json:"release"`           // the Cassandra release that it is compatible with
	Helenus string `json:"helenus,omitempty"` // the Helenus version
	Build   string `json:"build"`
}

// IsCassandra reports whether the node is Apache Cassandra itself.
func (v Version) IsCassandra() bool { return v.Helenus == "" }

// RestartCheck describes what a node would run after a restart.
type RestartCheck struct {
	Build      string `json:"build"`      // of the installed binary
	Supervised bool   `json:"supervised"` // systemd runs the node, and starts it again as soon as it exits
}

// Ready is the response of a node that serves clients.
type Ready struct {
	PID        int    `json:"pid"`
	CQLAddress string `json:"cql_address"` // host:port
	HostID     string `json:"host_id"`
	// CQLRequiresTLS reports that CQLAddress refuses plaintext connections.
	CQLRequiresTLS bool `json:"cql_requires_tls,omitempty"`
	// FirstPasswordDir is the directory in which the node keeps FirstPasswordFile, if it has that file.
	FirstPasswordDir string `json:"first_password_dir,omitempty"`
}

// The superuser that is created in a cluster without roles, and the file that has its password until that is changed.
const (
	InitialSuperuser  = "cassandra"
	FirstPasswordFile = "first-superuser-password"
)

// Empty is the request or response of an operation that has none.
type Empty struct{}

// KeyspaceRequest names a keyspace, or none for all.
type KeyspaceRequest struct {
	Keyspace string `json:"keyspace,omitempty"`
}

// KeyRequest names a partition. As in nodetool, the components of a composite Key are joined by colons.
type KeyRequest struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Key      string `json:"key"`
	Hex      bool   `json:"hex,omitempty"` // Key is the serialized key in hexadecimal
}

// TablesRequest selects tables. If Tables is empty, it selects all tables of Keyspace. If Keyspace is empty, it selects
// the tables of all keyspaces.
type TablesRequest struct {
	Keyspace string   `json:"keyspace,omitempty"`
	Tables   []string `json:"tables,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r TablesRequest) Target() string {
	switch {
	case r.Keyspace == "":
		return "all keyspaces"
	case len(r.Tables) == 0:
		return r.Keyspace
	}
	return r.Keyspace + "." + strings.Join(r.Tables, ","+r.Keyspace+".")
}

// JobRequest names a job.
type JobRequest struct {
	ID string `json:"id" in:"path"`
}

// JobState is the state of a job.
type JobState string

// The states of a job. Interrupted means that the node stopped while the job was running.
const (
	Running     JobState = "running"
	Done        JobState = "done"
	Failed      JobState = "failed"
	Cancelled   JobState = "cancelled"
	Interrupted JobState = "interrupted"
)

// Job is a long-running operation on one node.
type Job struct {
	ID         string     `json:"id"`
	Kind       string     `json:"kind"`   // the operation that started it
	Target     string     `json:"target"` // what it works on
	State      JobState   `json:"state"`
	Done       int64      `json:"done"`
	Total      int64      `json:"total"` // 0 if not known yet
	Unit       string     `json:"unit,omitempty"`
	Started    time.Time  `json:"started"`
	Ended      *time.Time `json:"ended,omitempty"`
	ETASeconds *int64     `json:"eta_seconds,omitempty"`
	Summary    string     `json:"summary,omitempty" multiline:"true"` // its status or result, in words
	Error      string     `json:"error,omitempty"`
	ErrorKind  ErrorKind  `json:"error_kind,omitempty"`
	Waiting    *JobWait   `json:"waiting,omitempty"` // the longest of its current waits
}

// Title names the job for an operator, as in "compact of ks.t" or "backup now".
func (j Job) Title() string {
	if action, ok := strings.CutPrefix(j.Kind, j.Target+"_"); ok {
		return j.Target + " " + action
	}
	if j.Target == "" {
		return j.Kind
	}
	return j.Kind + " of " + j.Target
}

// JobWait is something that a running job waits for.
type JobWait struct {
	For     string `json:"for"`     // completes the sentence "The job waits for"
	Seconds int64  `json:"seconds"` // so far
	Remedy  string `json:"remedy"`
}

// Jobs are the jobs of a node, newest first.
type Jobs struct {
	Jobs []Job `json:"jobs"`
}

// MetricValue is one sample of a metric. For a histogram, Number is the mean.
type MetricValue struct {
	Labels      map[string]string  `json:"labels,omitempty"`
	Number      float64            `json:"number"`
	Count       int64              `json:"count,omitempty"`
	Percentiles map[string]float64 `json:"percentiles,omitempty"`
}

// Metric is one metric with its samples.
type Metric struct {
	Name   string        `json:"name"`
	Help   string        `json:"help"`
	Unit   string        `json:"unit,omitempty"`
	Kind   string        `json:"kind"`
	Values []MetricValue `json:"values"`
}

// Metrics are all metrics of a node.
type Metrics struct {
	Metrics []Metric `json:"metrics"`
}

// Values returns the samples of a metric, or nil if there is no such metric.
func (m Metrics) Values(name string) []MetricValue {
	for i := range m.Metrics {
		if m.Metrics[i].Name == name {
			return m.Metrics[i].Values
		}
	}
	return nil
}

// FreeDisk returns the free bytes on the node's data volumes, or nil if the node did not report them. reserve is the
// number of bytes that streaming must leave free.
func (m Metrics) FreeDisk() (free *int64, reserve int64) {
	for _, v := range m.Values("data_disk_free") {
		bytes := int64(v.Number)
		free = &bytes
	}
	for _, v := range m.Values("data_disk_reserve") {
		reserve = int64(v.Number)
	}
	return free, reserve
}

// Caller says who sent a request. See operation.Caller.
type Caller struct {
	Name  string `json:"name"`
	Via   string `json:"via"`
	Level string `json:"level"` // none, view, operate or administer
}

// ErrorKind classifies an error for programs.
type ErrorKind string

// The kinds of errors of the admin API.
const (
	Invalid     ErrorKind = "invalid"     // the request can never succeed
	NotFound    ErrorKind = "not_found"   // the object that the request names does not exist
	Conflict    ErrorKind = "conflict"    // not possible in the current state
	Overloaded  ErrorKind = "overloaded"  // try again later
	Unsupported ErrorKind = "unsupported" // the node does not implement the operation
	Forbidden   ErrorKind = "forbidden"   // not allowed for this caller, or from this origin
	Timeout     ErrorKind = "timeout"     // the deadline passed
	Unreachable ErrorKind = "unreachable" // the request was forwarded to a member that did not respond
	Internal    ErrorKind = "internal"    // a failure of the node

	Unauthenticated ErrorKind = "unauthenticated" // the credentials are missing or wrong
)

// Error is an error of the admin API.
type Error struct {
	Kind    ErrorKind `json:"kind"`
	Message string    `json:"message"`
}

func (e *Error) Error() string { return e.Message }

// KindOf returns the kind of err. It is Internal for anything but an *Error.
func KindOf(err error) ErrorKind {
	var e *Error
	if errors.As(err, &e) {
		return e.Kind
	}
	return Internal
}

// Errorf returns an Error of the given kind.
func Errorf(kind ErrorKind, format string, args ...any) *Error {
	return &Error{Kind: kind, Message: fmt.Sprintf(format, args...)}
}

// AsConflict converts a rejection by the cluster metadata, which is a *helenus.Error, into a Conflict with the same
// message. It returns any other error, or nil, unchanged.
func AsConflict(err error) error {
	var rejected *helenus.Error
	if errors.As(err, &rejected) {
		return Errorf(Conflict, "%s", rejected.Message)
	}
	return err
}

// LivenessOf returns Up or Down.
func LivenessOf(alive bool) Liveness {
	if alive {
		return Up
	}
	return Down
}

// CompareAddresses orders IP addresses numerically: 10.0.0.9 before 10.0.0.10.
func CompareAddresses(a, b string) int {
	x, errX := netip.ParseAddr(a)
	y, errY := netip.ParseAddr(b)
	if errX != nil || errY != nil {
		return cmp.Compare(a, b)
	}
	return x.Compare(y)
}

// DiskHung begins the Trouble of a Member while one of its disks does not complete a write.
const DiskHung = "a disk is hung"

// RejectsWrites begins the problem in the Trouble of a Member that rejects writes until their cause has passed.
const RejectsWrites = "rejects writes: "

// TroubleSeparator separates the problems in the Trouble of a Member. No problem contains it.
const TroubleSeparator = "; "
