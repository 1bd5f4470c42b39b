package report

// GossipState is one key and value that a node publishes through gossip. Cassandra calls this an application state.
type GossipState struct {
	// Name is Cassandra's name for the state, such as STATUS_WITH_PORT, LOAD, SCHEMA, DC, RACK or HOST_ID.
	Name    string `json:"name"`
	Version uint64 `json:"version"` // the node's version counter when the state was last set
	Value   string `json:"value"`   // in Cassandra's format; "<hidden>" for TOKENS
}

// GossipNode is the gossip state of one node, which may be this one.
type GossipNode struct {
	Address    string        `json:"address"`
	Port       int           `json:"port"` // the storage port
	HostID     string        `json:"host_id"`
	Generation int64         `json:"generation"` // the node's start, in Unix seconds
	Heartbeat  uint64        `json:"heartbeat"`  // the version of its last heartbeat
	States     []GossipState `json:"states"`     // in display order
}

// GossipInfo is the response to gossipinfo, sorted by address.
type GossipInfo struct {
	Nodes []GossipNode `json:"nodes"`
}

// Suspicion is the failure detector's view of one peer.
type Suspicion struct {
	Address  string   `json:"address"`
	Port     int      `json:"port"` // the storage port
	HostID   string   `json:"host_id"`
	Liveness Liveness `json:"liveness"`
	Reason   string   `json:"reason,omitempty"` // why it is down
	Phi      float64  `json:"phi"`              // always finite
	// The remaining fields are the inputs from which Phi is computed, and the results of probing the peer directly.
	SilenceMillis   int64 `json:"silence_millis"`    // time since the last heartbeat
	IntervalMillis  int64 `json:"interval_millis"`   // mean time between heartbeats
	Samples         int   `json:"samples"`           // number of heartbeats in that mean
	ProbeFailed     bool  `json:"probe_failed"`      // the last probe failed
	RoundTripMicros int64 `json:"round_trip_micros"` // round-trip time of the last successful probe
}

// FailureDetector is the response to failuredetector: all peers, sorted by address.
type FailureDetector struct {
	Threshold float64     `json:"threshold"` // phi_convict_threshold: a node above it is down
	Nodes     []Suspicion `json:"nodes"`
}

// Seeds are the resolved seed addresses, except this node's own.
type Seeds struct {
	Addresses []string `json:"addresses"` // host:port
}

// Service reports whether a service of the node is running.
type Service struct {
	Running bool `json:"running"`
}
