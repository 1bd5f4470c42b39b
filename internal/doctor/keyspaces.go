package doctor

import (
	"slices"

	"helenus/internal/meta/ddl"
)

// otherSystemKeyspaces belong to the system in newer releases of Cassandra, or in its derivatives.
var otherSystemKeyspaces = []string{"system_accord", "system_accord_debug", "system_accord_debug_remote",
	"system_backups", "system_cluster_metadata", "system_distributed_everywhere", "system_metrics",
	"system_replicated_keys"}

// IsSystemKeyspace reports whether a keyspace of a Helenus or Cassandra cluster belongs to the system. A user's keyspace
// may also start with "system_".
func IsSystemKeyspace(name string) bool {
	return ddl.IsSystemKeyspace(name) || slices.Contains(otherSystemKeyspaces, name)
}
