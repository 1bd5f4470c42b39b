package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/types"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/stress"
	"helenus/stress/profile"
)

// Node is a cluster member as described by the system tables.
type Node struct {
	Address          string // host:port
	Datacenter, Rack string
	Tokens           []int64
	Version          string // the Cassandra release that the node reports
}

// Members lists the cluster's nodes. The connected node comes first, with the address of the connection. The nodes have
// tokens only under Murmur3Partitioner.
func Members(ctx context.Context, conn *client.Conn) (nodes []Node, err error) {
	members, err := client.Members(ctx, conn, conn.Addr())
	if err != nil {
		return nil, err
	}
	murmur3 := strings.HasSuffix(members[0].Text("partitioner"), "Murmur3Partitioner")
	for _, m := range members {
		if m.Address == "" {
			continue
		}
		n := Node{Address: m.Address, Datacenter: m.Text("data_center"), Rack: m.Text("rack"),
			Version: m.Text("release_version")}
		for _, text := range m.Texts("tokens") {
			if v, err := strconv.ParseInt(text, 10, 64); murmur3 && err == nil {
				n.Tokens = append(n.Tokens, v)
			}
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// Tokens returns the sorted tokens of all nodes, which are the range boundaries for scans.
func Tokens(nodes []Node) []int64 {
	var all []int64
	for _, n := range nodes {
		all = append(all, n.Tokens...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// RingOf computes the replicas of a keyspace's token ranges. It omits replicas that are not in addresses.
func RingOf(
	ctx context.Context, conn *client.Conn, keyspace string, nodes []Node, addresses []string,
) (*stress.Ring, error) {
	rows, err := conn.QueryRecords(ctx, "SELECT keyspace_name, replication FROM system_schema.keyspaces")
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(rows, func(r client.Record) bool { return r.Text("keyspace_name") == keyspace })
	if at < 0 {
		return nil, fmt.Errorf("there is no keyspace %s", keyspace)
	}

	options := rows[at].TextMap("replication")
	class := options["class"]
	class = class[strings.LastIndexByte(class, '.')+1:]
	delete(options, "class")
	strategy, err := ring.NewStrategy(class, options)
	if err != nil {
		return nil, fmt.Errorf("keyspace %s: %w", keyspace, err)
	}

	// Each node's HostID encodes its index in nodes, so that a replica can be mapped back to its address below.
	members := make([]ring.Node, len(nodes))
	for i, n := range nodes {
		members[i] = ring.Node{
			HostID:     helenus.HostID{byte(i >> 8), byte(i)},
			Datacenter: helenus.Datacenter(n.Datacenter),
			Rack:       helenus.Rack(n.Rack),
		}
		for _, t := range slices.Sorted(slices.Values(n.Tokens)) {
			members[i].Tokens = append(members[i].Tokens, token.FromInt64(t))
		}
	}
	topology := ring.NewTopology(members)
	placement := ring.NewPlacement(strategy, topology)

	var ends []int64
	var replicas [][]int
	for _, t := range topology.Tokens() {
		var in []int
		for _, n := range placement.Replicas(t) {
			if i := slices.Index(addresses, nodes[int(n.HostID[0])<<8|int(n.HostID[1])].Address); i >= 0 {
				in = append(in, i)
			}
		}
		ends, replicas = append(ends, t.Int64()), append(replicas, in)
	}
	return stress.NewRing(ends, replicas), nil
}

// ReadSchema reads a table's definition from a node.
func ReadSchema(ctx context.Context, conn *client.Conn, keyspace, table string) (*profile.Schema, error) {
	columns, err := conn.QueryRecords(
		ctx,
		"SELECT * FROM system_schema.columns WHERE keyspace_name = "+quoted(keyspace)+" AND table_name = "+
			quoted(table),
	)
	if err != nil {
		return nil, err
	}
	if len(columns) == 0 {
		return nil, fmt.Errorf("there is no table %s.%s, and the profile does not define it", keyspace, table)
	}

	found, err := userTypes(ctx, conn, keyspace)
	if err != nil {
		return nil, err
	}

	slices.SortFunc(columns, func(a, b client.Record) int { return position(a) - position(b) })
	s := &profile.Schema{Keyspace: keyspace, Table: table}
	for _, r := range columns {
		t, err := types.ParseName(r.Text("type"), found)
		if err != nil {
			return nil, fmt.Errorf("column %s: %w", r.Text("column_name"), err)
		}
		if t.Kind == types.Empty {
			continue // the hidden column of a key-only COMPACT STORAGE table
		}

		c := profile.Column{Name: r.Text("column_name"), Type: t, Reversed: r.Text("clustering_order") == "desc"}
		switch r.Text("kind") {
		case "partition_key":
			s.Keys = append(s.Keys, c)
		case "clustering":
			s.Clusterings = append(s.Clusterings, c)
		default:
			c.Static = r.Text("kind") == "static"
			s.Values = append(s.Values, c)
		}
	}

	s.Sort()
	return s, nil
}

func position(r client.Record) int {
	n, _ := r["position"].(int)
	return n
}

func quoted(name string) string { return types.Native(types.Text).FormatLiteral([]byte(name)) }

// userTypes returns a resolver for a keyspace's user-defined types, which may be nested.
func userTypes(
	ctx context.Context, conn *client.Conn, keyspace string,
) (func(_, name string) (*types.Type, error), error) {
	rows, err := conn.QueryRecords(ctx, "SELECT * FROM system_schema.types WHERE keyspace_name = "+quoted(keyspace))
	if err != nil {
		return nil, err
	}

	made := map[string]*types.Type{}
	var found func(_, name string) (*types.Type, error)
	found = func(_, name string) (*types.Type, error) {
		if t := made[name]; t != nil {
			return t, nil
		}

		at := slices.IndexFunc(rows, func(r client.Record) bool { return r.Text("type_name") == name })
		if at < 0 {
			return nil, fmt.Errorf("there is no type %s", name)
		}

		t := &types.Type{Kind: types.UDT, Keyspace: keyspace, Name: name}
		names, kinds := rows[at].Texts("field_names"), rows[at].Texts("field_types")
		if len(names) != len(kinds) {
			return nil, fmt.Errorf("type %s has %d field names but %d field types", name, len(names), len(kinds))
		}
		for i, n := range names {
			field, err := types.ParseName(kinds[i], found)
			if err != nil {
				return nil, err
			}
			t.FieldNames, t.Elems = append(t.FieldNames, n), append(t.Elems, field)
		}

		made[name] = t
		return t, nil
	}
	return found, nil
}

// Define runs a profile's schema statements. Objects that already exist are left unchanged.
func Define(ctx context.Context, conn *client.Conn, p *profile.Profile) error {
	run := func(what string, s profile.Statement) error {
		var e *helenus.Error
		_, err := conn.Query(ctx, s.Text)
		// Cassandra reports an existing type as an invalid request.
		exists := errors.As(err, &e) &&
			(e.Code == helenus.CodeAlreadyExists || strings.Contains(e.Message, "already exists"))
		if err == nil || exists {
			return nil
		}
		return fmt.Errorf("%s: %s: %w", s.At.In(p.File), what, err)
	}

	keyspace := p.KeyspaceCQL
	if keyspace.Text == "" && p.Replicas > 0 {
		nodes, err := Members(ctx, conn)
		if err != nil {
			return err
		}
		keyspace.Text = fmt.Sprintf("CREATE KEYSPACE IF NOT EXISTS %s WITH replication = {'class': 'SimpleStrategy', "+
			"'replication_factor': %d}", types.QuoteName(p.KeyspaceName()), min(p.Replicas, len(nodes)))
	}
	if keyspace.Text != "" {
		if err := run("keyspace_definition", keyspace); err != nil {
			return err
		}
	}

	if p.TableCQL.Text == "" && len(p.ExtraCQL) == 0 {
		return nil
	}
	if err := run("keyspace",
		profile.Statement{Text: "USE " + types.QuoteName(p.KeyspaceName()), At: p.KeyspaceAt}); err != nil {
		return err
	}

	// Create types first, because the table may use them.
	var later []profile.Statement
	for _, s := range p.ExtraCQL {
		if p.MakesType(s.Text) {
			if err := run("extra_definitions", s); err != nil {
				return err
			}
			continue
		}
		later = append(later, s)
	}

	if p.TableCQL.Text != "" {
		if err := run("table_definition", p.TableCQL); err != nil {
			return err
		}
	}
	for _, s := range later {
		if err := run("extra_definitions", s); err != nil {
			return err
		}
	}
	return nil
}

// Describe runs a DESCRIBE statement and returns the CREATE statements in its result. There is at least one.
func Describe(ctx context.Context, conn *client.Conn, text string) (statements []string, _ error) {
	rows, err := conn.QueryRecords(ctx, text)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("%s: empty result", text)
	}
	for _, r := range rows {
		statements = append(statements, r.Text("create_statement"))
	}
	return statements, nil
}
