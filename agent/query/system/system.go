package system

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// Record is one row, as a map from column name to value. Null columns are omitted. See encode for the supported Go
// types.
type Record map[string]any

// deferred is a value of a Record that is expensive, and is therefore computed only if a read needs its column.
type deferred func() any

// Env provides the data shown in the system tables.
type Env struct {
	States meta.Reader
	Self   helenus.HostID
	// Generation is this node's start time in Unix seconds, for system.local.
	Generation int32
	// PeerSchema, if set, returns the last known schema version of another node.
	PeerSchema func(helenus.HostID) (version [16]byte, known bool)
	// Nodes, if set, returns the members with their current addresses, which may be newer than the metadata.
	Nodes func(*meta.State) []*meta.Node
	// Snitch is the snitch's class name, for DESCRIBE CLUSTER.
	Snitch string
	// KeyspaceViews is like Tables.Register, for large tables partitioned by keyspace_name. They produce rows only for
	// the wanted keyspaces.
	KeyspaceViews map[string]func(wanted func(keyspace string) bool) []Record
	// TruncatedAt, if set, returns the truncated_at column of system.local, keyed by table ID.
	TruncatedAt func() map[[16]byte][]byte
}

// Tables renders the system's tables.
type Tables struct {
	env     Env
	sources map[string]func() []Record
	byTable map[string]tableSource
	owned   map[schema.TableID]bool // tables served here, in addition to the virtual ones
}

// NewTables returns the system tables of a node. The node need not have joined a cluster yet.
func NewTables(env Env) *Tables {
	t := &Tables{env: env, owned: make(map[schema.TableID]bool), sources: make(map[string]func() []Record)}
	for name, f := range map[string]func() []Record{
		"system.local":             t.local,
		"system.peers":             t.peers,
		"system.peers_v2":          t.peersV2,
		"system_schema.keyspaces":  t.keyspaces,
		"system_schema.types":      t.types,
		"system_schema.functions":  t.functions,
		"system_schema.aggregates": t.aggregates,
		"system_schema.views":      t.views,
		"system.built_views":       t.builtViews,

		"system_distributed.view_build_status":  t.viewBuilds,
		"system_distributed.partition_denylist": t.denylist,
		"system_virtual_schema.keyspaces":       t.virtualKeyspaces,
		"system_virtual_schema.tables":          t.virtualTables,

		"system_views.schema_comments": func() []Record {
			return t.notes("comment", func(n schema.Note) string { return n.Comment })
		},
		"system_views.schema_security_labels": func() []Record {
			return t.notes("security_label", func(n schema.Note) string { return n.Label })
		},

		"system_auth.roles":                          t.roles,
		"system_auth.role_members":                   t.roleMembers,
		"system_auth.role_permissions":               t.rolePermissions,
		"system_auth.resource_role_permissons_index": t.resourceRoles, //nolint:misspell // Cassandra's own spelling
		"system_auth.network_permissions":            t.roleDatacenters,
		"system_auth.identity_to_role":               t.identities,
		"system_auth.cidr_groups":                    t.cidrGroups,
		"system_auth.cidr_permissions":               t.roleGroups,
	} {
		t.sources[name] = f
	}
	t.Register(t.sources)
	t.byTable = map[string]tableSource{
		"system_schema.tables":          {records: tableRecords},
		"system_schema.columns":         {records: columnRecords},
		"system_schema.dropped_columns": {records: droppedColumnRecords},
		"system_schema.indexes":         {records: indexRecords},
		"system_schema.column_masks":    {records: columnMaskRecords},
		"system_virtual_schema.columns": {records: columnRecords, virtual: true},
	}
	for name := range t.byTable {
		keyspace, table, _ := strings.Cut(name, ".")
		t.owned[tableID(keyspace, table)] = true
	}
	for _, ks := range env.States.State().LocalKeyspaces() {
		for _, table := range ks.Tables {
			if table.Rendered {
				t.owned[table.ID] = true
			}
		}
	}
	return t
}

// Register adds tables of system and system_views whose rows come from other packages, by qualified name such as
// "system_views.clients". A table of system that nobody registers is empty, and reading such a table of system_views
// fails. Register must not be called after the first Read.
func (t *Tables) Register(views map[string]func() []Record) {
	for name, rows := range views {
		keyspace, table, _ := strings.Cut(name, ".")
		t.sources[name], t.owned[tableID(keyspace, table)] = rows, true
	}
}

// Owns reports whether a table is served by this package rather than the store. System table IDs never change, so it
// does not consult the schema.
func (t *Tables) Owns(table *schema.Table) bool { return table.Virtual || t.owned[table.ID] }

// Read executes a read command on a table for which Owns is true. It returns all rows in the selected partitions and
// slices; the caller applies limits.
func (t *Tables) Read(cmd *row.Command) (row.Partitions, error) {
	state := t.env.States.State()
	if state.Partitioner == nil {
		return nil, fmt.Errorf("system: read %s: the node has not joined a cluster yet", cmd.Table.QualifiedName())
	}
	records, err := t.records(cmd, state)
	if err != nil {
		return nil, err
	}
	return render(cmd, records, state.Partitioner)
}

// records returns at least the records that a command selects.
func (t *Tables) records(cmd *row.Command, state *meta.State) ([]Record, error) {
	name := cmd.Table.QualifiedName()
	if f := t.sources[name]; f != nil {
		return f(), nil
	}
	if source, ok := t.byTable[name]; ok {
		return source.selected(cmd, state), nil
	}
	if f := t.env.KeyspaceViews[name]; f != nil {
		return f(func(keyspace string) bool {
			return cmd.Keys == nil ||
				slices.ContainsFunc(cmd.Keys, func(k row.Key) bool { return string(k.Bytes) == keyspace })
		}), nil
	}
	if cmd.Table.Virtual { // an empty result would look like a measurement
		return nil, fmt.Errorf("system: read %s: the table has no source of rows", name)
	}
	return nil, nil
}
