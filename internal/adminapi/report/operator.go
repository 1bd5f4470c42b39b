package report

// Latencies are the coordinator latencies of the last five minutes, in microseconds.
type Latencies struct {
	Read      Histogram `json:"read"`
	Write     Histogram `json:"write"`
	Range     Histogram `json:"range"`
	CASRead   Histogram `json:"cas_read"`
	CASWrite  Histogram `json:"cas_write"`
	ViewWrite Histogram `json:"view_write"`
}

// Pool holds the statistics of one kind of work, named after the Cassandra thread pool that does the same work. Null
// fields are not measured.
type Pool struct {
	Name           string `json:"name"`
	Active         *int64 `json:"active"`
	Limit          *int64 `json:"limit"`
	Pending        *int64 `json:"pending"`
	Completed      int64  `json:"completed"`
	Blocked        int64  `json:"blocked"` // tasks that wait because a queue or memory is full
	BlockedAllTime int64  `json:"blocked_all_time"`
}

// Dropped counts messages that were dropped because they had expired or memory was exhausted.
type Dropped struct {
	Kind  string `json:"kind"` // Cassandra's name for the message, if it has one
	Count int64  `json:"count"`
	// Waited is the time that messages of this kind spent in queues, in microseconds. Only Cassandra measures it.
	Waited *Histogram `json:"waited,omitempty"`
}

// Pools is the response to tpstats.
type Pools struct {
	Pools   []Pool    `json:"pools"`
	Dropped []Dropped `json:"dropped"`
	// Backlogs is missing for Cassandra, and for nodes of release 0.6.
	Backlogs []Backlog `json:"backlogs,omitempty"`
}

// Client is a client connection.
type Client struct {
	Address       string `json:"address"` // host:port
	SSL           bool   `json:"ssl"`
	Cipher        string `json:"cipher,omitempty"`
	Protocol      string `json:"protocol,omitempty"` // the TLS version
	Version       int    `json:"version"`            // the native protocol version; 0 before STARTUP
	User          string `json:"user"`
	Keyspace      string `json:"keyspace,omitempty"`
	Requests      uint64 `json:"requests"`
	DriverName    string `json:"driver_name,omitempty"`
	DriverVersion string `json:"driver_version,omitempty"`
}

// Clients is the response to clientstats.
type Clients struct {
	Clients []Client `json:"clients"`
}

// Collections are the garbage collection statistics since the previous request, as in nodetool gcstats.
type Collections struct {
	IntervalMillis int64   `json:"interval_millis"`
	MaxPauseMillis float64 `json:"max_pause_millis"`
	PauseMillis    float64 `json:"pause_millis"`  // total
	PauseStdDev    float64 `json:"pause_std_dev"` // in milliseconds
	ReclaimedBytes int64   `json:"reclaimed_bytes"`
	Collections    int64   `json:"collections"`
	OffHeapBytes   int64   `json:"off_heap_bytes"` // memtables and the block cache
}

// Lane counts the messages of one of the connections between nodes. Nodes keep separate connections for large, small
// and gossip messages.
type Lane struct {
	Name      string `json:"name"` // large, small, gossip
	Pending   int64  `json:"pending"`
	Completed uint64 `json:"completed"`
	Dropped   uint64 `json:"dropped"`
}

// Network is the response to netstats.
type Network struct {
	Mode              Mode       `json:"mode"`
	RepairsTried      uint64     `json:"read_repairs_attempted"`
	RepairsBlocked    uint64     `json:"read_repairs_blocking"` // read repairs that their read waited for
	RepairsBackground uint64     `json:"read_repairs_background"`
	Lanes             []Lane     `json:"lanes"`
	Transfers         []Transfer `json:"transfers,omitempty"`
}

// Mode is a node's operating mode, under Cassandra's name for it. While the node's tokens are changing, netstats shows
// JOINING, LEAVING or MOVING instead of one of these values.
type Mode string

// The modes.
const (
	Starting Mode = "STARTING"
	Serving  Mode = "NORMAL"
	Draining Mode = "DRAINING"
	Drained  Mode = "DRAINED"
	Stopped  Mode = "STOPPED" // by a disk failure policy
	// Decommissioned: the node has left the cluster.
	Decommissioned Mode = "DECOMMISSIONED"
)

// Setting is the effective value of one setting.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"` // with its unit
	// the source of the value: the default, a file and line, a variable, a flag or an operator
	From string `json:"from"`
	Hot  bool   `json:"hot"` // it can be changed at run time
	// Guardrail is set for the settings that getguardrailsconfig lists.
	Guardrail bool `json:"guardrail,omitempty"`
	// Amount is the numeric value of a hot setting: milliseconds, bytes, bytes per second or a count.
	Amount *int64 `json:"amount,omitempty"`
}

// Settings is the effective configuration, sorted by name.
type Settings struct {
	Settings []Setting `json:"settings"`
}

// SettingChange gives a setting a new value.
type SettingChange struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// SettingRemoval removes a change of a setting.
type SettingRemoval struct {
	Name string `json:"name"`
	// Persisted selects the value that is persisted for the cluster, instead of the change on this node.
	Persisted bool `json:"persisted,omitempty"`
}

// LogLevel is the log level of one component.
type LogLevel struct {
	Component string `json:"component"` // ROOT is the default for all others
	Level     string `json:"level"`     // DEBUG, INFO, WARN, ERROR
}

// LogLevels is the response to getlogginglevels.
type LogLevels struct {
	Levels []LogLevel `json:"levels"`
}

// TraceProbability is the probability, from 0 to 1, of tracing a request whose client did not ask for it.
type TraceProbability struct {
	Probability float64 `json:"probability"`
}

// CacheRequest selects a cache by name: "chunk", "key", "row", "counter", or "page" for the tables' files in the
// kernel's page cache. An empty name selects all but the page cache.
type CacheRequest struct {
	Name     string `json:"name,omitempty"`
	Keyspace string `json:"keyspace,omitempty"` // limits "page" to the files of one keyspace
}

// Switch turns something on or off.
type Switch struct {
	On bool `json:"on"`
}

// CIDRRequest asks for the groups that contain an address, or for all groups if it is empty.
type CIDRRequest struct {
	Address string `json:"address,omitempty"`
}

// CIDRGroup is a named set of address ranges, for ACCESS FROM CIDRS.
type CIDRGroup struct {
	Name  string   `json:"name"`
	CIDRs []string `json:"cidrs,omitempty"` // in an update, empty deletes the group
}

// CIDRGroups is a list of groups, sorted by name.
type CIDRGroups struct {
	Groups []CIDRGroup `json:"groups,omitempty"`
}
