package report

// Voter is a member of the Raft group that stores the cluster metadata.
type Voter struct {
	HostID     string   `json:"host_id"`
	Address    string   `json:"address"`
	Port       int      `json:"port"` // the storage port
	Datacenter string   `json:"datacenter"`
	Rack       string   `json:"rack"`
	Liveness   Liveness `json:"liveness"`
	Leader     bool     `json:"leader"`
}

// Metadata is the status of the cluster metadata on one node.
type Metadata struct {
	ClusterID string `json:"cluster_id"`
	Epoch     uint64 `json:"epoch"`             // the epoch of this node's copy of the metadata
	Level     uint64 `json:"level"`             // the feature level of the cluster
	Member    bool   `json:"member"`            // this node is a member of the cluster
	Waiting   string `json:"waiting,omitempty"` // what a new node, or a recovery, is waiting for
	Problem   string `json:"problem,omitempty"` // why this node cannot replicate the metadata
	Leader    string `json:"leader,omitempty"`  // host ID; empty if unknown
	Term      uint64 `json:"term"`              // the Raft term; 0 unless this node is one of several voters
	Applied   uint64 `json:"applied"`           // the applied Raft index; 0 if Term is 0
	// Available reports whether a majority of the voters is up. Schema and topology changes need that.
	Available bool    `json:"available"`
	Voters    []Voter `json:"voters"`
	// Orphans are the changefeeds, client certificates and backup destinations whose creator has been dropped.
	Orphans []Creation `json:"orphans,omitempty"`
}

// RecoverMetadataRequest asks a node to become the only voter.
type RecoverMetadataRequest struct {
	// Lost has the addresses or host IDs of members that are permanently lost. After a restore of all nodes, the
	// recovery waits for all others.
	Lost []string `json:"lost,omitempty"`
}
