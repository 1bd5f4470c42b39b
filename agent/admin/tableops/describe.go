package tableops

import (
	"encoding/json"

	"helenus"
	"helenus/agent/query/system"
	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/store/snapshot"
)

// savedRing is the content of a snapshot's ring.json. See store/FORMAT.md.
type savedRing struct {
	ClusterName string      `json:"cluster_name"`
	Partitioner string      `json:"partitioner"`
	Epoch       meta.Epoch  `json:"epoch"`
	HostID      string      `json:"host_id"` // the node that took the snapshot
	Nodes       []savedNode `json:"nodes"`
}

type savedNode struct {
	HostID     string             `json:"host_id"`
	Address    string             `json:"address"`
	Datacenter helenus.Datacenter `json:"datacenter"`
	Rack       helenus.Rack       `json:"rack"`
	State      string             `json:"state"`
	Tokens     []string           `json:"tokens"`
}

// DescribeCluster returns the files with which a snapshot of the node self describes its cluster: the schema, the roles
// with their password hashes, and the ring.
func DescribeCluster(s *meta.State, self helenus.HostID) *snapshot.Cluster {
	if !s.Founded() {
		return nil
	}
	ring := savedRing{
		ClusterName: s.ClusterName,
		Partitioner: s.Partitioner.Name(),
		Epoch:       s.Epoch,
		HostID:      self.String(),
	}
	for _, n := range s.Nodes {
		node := savedNode{n.HostID.String(), n.Broadcast.String(), n.Datacenter, n.Rack, n.State.String(), []string{}}
		for _, t := range n.Tokens {
			node.Tokens = append(node.Tokens, s.Partitioner.Format(t))
		}
		ring.Nodes = append(ring.Nodes, node)
	}
	text, err := json.MarshalIndent(ring, "", "  ")
	assert.That(err == nil, "storage: cannot encode the ring: %v", err)
	return &snapshot.Cluster{Files: map[string][]byte{
		snapshot.ClusterSchemaName: []byte(system.SchemaStatements(s.Schema)),
		snapshot.RolesName:         []byte(s.RoleStatements()),
		snapshot.RingName:          append(text, '\n'),
	}}
}
