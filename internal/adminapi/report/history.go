package report

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// HistoryRequest asks for a node's recent rates and latencies.
type HistoryRequest struct {
	Long  bool   `json:"long,omitempty"`  // the last twelve hours instead of fifteen minutes
	Trend bool   `json:"trend,omitempty"` // the last 90 days; a table has none
	Table string `json:"table,omitempty"` // keyspace.table; empty: all requests that the node coordinates
}

// History is a node's recent rates and latencies.
type History struct {
	StepSeconds int64  `json:"step_seconds"`
	Step        int64  `json:"step"` // the time at which the last step ends, in units of StepSeconds since 1970
	Series      Series `json:"series"`
	// Tables has the last minute's activity of each table that has a history, sorted by name.
	Tables []TableActivity `json:"tables"`
	// MemoryBytes is the memory of the machine or container, or 0 if unknown.
	MemoryBytes int64 `json:"memory_bytes,omitempty"`
}

// End returns the end of the last step.
func (h *History) End() time.Time { return time.Unix(h.Step*h.StepSeconds, 0).UTC() }

// Series are time series of equal length, oldest first. A negative value means unknown.
type Series struct {
	Reads    []float32 `json:"reads"` // per second
	Writes   []float32 `json:"writes"`
	Errors   []float32 `json:"errors"`    // client requests that failed, per second
	ReadP50  []float32 `json:"read_p50"`  // microseconds; 0 if there were no requests
	ReadP99  []float32 `json:"read_p99"`  //
	WriteP50 []float32 `json:"write_p50"` //
	WriteP99 []float32 `json:"write_p99"` //

	// The remaining series are empty for a table.
	ReplicaReads  []float32 `json:"replica_reads,omitempty"`  // local reads of user tables, per second
	ReplicaWrites []float32 `json:"replica_writes,omitempty"` //
	CPU           []float32 `json:"cpu,omitempty"`            // the busy fraction of the machine's CPUs
	ProcessCPU    []float32 `json:"process_cpu,omitempty"`    // the fraction that the node used
	Memory        []float32 `json:"memory,omitempty"`         // resident bytes of the node's process
	DiskUsed      []float32 `json:"disk_used,omitempty"`      // the used fraction of the fullest volume
	DiskBusy      []float32 `json:"disk_busy,omitempty"`      // the fraction of the time that the busiest disk worked
	Received      []float32 `json:"received,omitempty"`       // the machine's network traffic, in bytes per second
	Sent          []float32 `json:"sent,omitempty"`           //

	// The parts of ProcessCPU that give way to short requests.
	LongReadCPU    []float32 `json:"long_read_cpu,omitempty"`
	MaintenanceCPU []float32 `json:"maintenance_cpu,omitempty"`
}

// Usage has the counters from which ctl size computes the cost of an operation. A negative value means unknown.
type Usage struct {
	Machine string `json:"machine"` // the same for nodes that share a kernel
	Cores   int    `json:"cores"`
	// The time of all CPUs of the machine, the part of it that was busy or stolen, and the node's part.
	CPUSeconds     float64 `json:"cpu_seconds"`
	BusySeconds    float64 `json:"busy_seconds"`
	ProcessSeconds float64 `json:"process_seconds"`
	// MaintenanceSeconds is the part of ProcessSeconds that compactions and other background work took.
	MaintenanceSeconds float64 `json:"maintenance_seconds"`

	// DiskReadBytes is what the node has read from devices, as opposed to the page cache. The other two are the reads
	// of all processes from the devices that hold the node's directories.
	DiskReadBytes   int64 `json:"disk_read_bytes"`
	DeviceReads     int64 `json:"device_reads"`
	DeviceReadBytes int64 `json:"device_read_bytes"`

	FlushedBytes   int64 `json:"flushed_bytes"`    // written by flushes
	CommitLogBytes int64 `json:"commit_log_bytes"` // written to disk, in whole blocks
	CompactedBytes int64 `json:"compacted_bytes"`  // written by compactions
	InternodeBytes int64 `json:"internode_bytes"`  // the requests of other nodes, and the responses to them
	ClientBytes    int64 `json:"client_bytes"`     // likewise for clients
	BlockLookups   int64 `json:"block_lookups"`    // in the block and key caches
	BlockLoads     int64 `json:"block_loads"`      // the blocks that were put into those caches
	BlockLoadBytes int64 `json:"block_load_bytes"` // their size there
	OtherRequests  int64 `json:"other_requests"`   // local reads and writes in the other user keyspaces

	// The remaining fields are for the requested keyspace.
	Reads             int64 `json:"reads"` // local
	SSTableBytes      int64 `json:"sstable_bytes"`
	DataBytes         int64 `json:"data_bytes"` // the part of it that is in Data.db
	UncompressedBytes int64 `json:"uncompressed_bytes"`
	IndexBytes        int64 `json:"index_bytes"` // of secondary indexes, besides SSTableBytes
}

// TableActivity is the current load of one table on one node. A negative value means unknown.
type TableActivity struct {
	Keyspace string  `json:"keyspace"`
	Table    string  `json:"table"`
	Reads    float32 `json:"reads"` // per second
	Writes   float32 `json:"writes"`
	ReadP99  float32 `json:"read_p99"` // microseconds
	WriteP99 float32 `json:"write_p99"`
}

// LogsRequest asks for a node's recent log records.
type LogsRequest struct {
	Problems bool `json:"problems,omitempty"` // only warnings and errors
	Limit    int  `json:"limit,omitempty"`    // only this many of the newest records of each level; 0: all
}

// Logs lists the log records that a node has in memory, oldest first.
type Logs struct {
	Records []LogRecord `json:"records"`
}

// LogRecord is one log line.
type LogRecord struct {
	Time    time.Time  `json:"time"`
	Level   string     `json:"level"` // INFO, WARN or ERROR
	Message string     `json:"message"`
	Fields  []LogField `json:"fields,omitempty"`
	// Withheld reports that some fields are missing because the caller lacks the access level administer.
	Withheld bool `json:"withheld,omitempty"`
}

// LogField is a field of a log line.
type LogField struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// String formats the record as a line of a text log.
func (r LogRecord) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s %-5s %s %s", r.Time.UTC().Format("2006-01-02T15:04:05.000Z"), r.Level,
		r.Message, r.FieldText()))
}

// FieldText formats the fields as key=value, with quotes around values that need them.
func (r LogRecord) FieldText() string {
	parts := make([]string, len(r.Fields))
	for i, f := range r.Fields {
		value := strconv.Quote(f.Value)
		if f.Value != "" && len(value) == len(f.Value)+2 && !strings.ContainsAny(f.Value, " =") {
			value = f.Value
		}
		parts[i] = f.Key + "=" + value
	}
	return strings.Join(parts, " ")
}

// EventsRequest asks for the cluster events that a node has seen.
type EventsRequest struct {
	Limit int `json:"limit,omitempty"` // only this many of the newest events of each kind; 0: all
}

// Events lists the cluster events that a node has seen, oldest first.
type Events struct {
	Events []Event `json:"events"`
}

// EventKind is the subject of an event.
type EventKind string

// The kinds of event.
const (
	NodeEvent     EventKind = "node"     // a node started, stopped, healed, or was marked down or up
	TopologyEvent EventKind = "topology" // a node joined, left or moved
	SchemaEvent   EventKind = "schema"
	OperatorEvent EventKind = "operator" // an admin operation, or a change of roles
	CloudEvent    EventKind = "cloud"    // a notice from the cloud provider, or the reaction to one
	OverloadEvent EventKind = "overload" // a node sheds load
)

// Event is something that happened to the cluster.
type Event struct {
	Time    time.Time `json:"time"`
	Kind    EventKind `json:"kind"`
	Text    string    `json:"text"` // names the node that it is about; has no row data and no secrets
	Warning bool      `json:"warning,omitempty"`
	// ID is the same on all nodes that record the same event. It is empty if only one node records the event.
	ID string `json:"id,omitempty"`
	// User and Detail may have roles, statements and keys. Only callers with the access level administer get them.
	User   string `json:"user,omitempty"`
	Detail string `json:"detail,omitempty"`
}

// The parts of an event's text by which Departed recognizes it. Nodes have stored such texts, so they must not change.
const (
	LeftText     = " left the cluster"                    // follows the address
	ReplacedText = " replaced the dead node that was at " // precedes the address
)

// Departed returns the address of the member that the event has removed from the cluster, or "".
func (e *Event) Departed() string {
	if e.Kind != TopologyEvent {
		return ""
	}
	if address, ok := strings.CutSuffix(e.Text, LeftText); ok {
		return address
	}
	_, address, _ := strings.Cut(e.Text, ReplacedText)
	return address
}
