package thrift

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/agent/query"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

const (
	locatorPackage = "org.apache.cassandra.locator."
	marshalPackage = "org.apache.cassandra.db.marshal."
)

func (*session) describeVersion() (string, error)       { return "20.1.0", nil }
func (s *session) describeClusterName() (string, error) { return s.state.ClusterName, nil }
func (s *session) describePartitioner() (string, error) { return s.state.Partitioner.Name(), nil }
func (s *session) describeSnitch() (string, error)      { return locatorPackage + s.opts.Snitch, nil }

func (s *session) describeSchemaVersions() (map[string][]string, error) {
	out, members := map[string][]string{}, s.opts.Members
	for _, n := range s.state.Nodes {
		version, known := members.SchemaVersion(n.HostID)
		if n.HostID == members.Self() {
			version = s.state.SchemaVersion()
			known = true
		}
		name := "UNREACHABLE"
		if known {
			name = helenus.HostID(version).String()
		}
		out[name] = append(out[name], n.Broadcast.Addr().String())
	}
	return out, nil
}

func (s *session) describeKeyspaces() (out []*KsDef, _ error) {
	for _, name := range slices.Sorted(maps.Keys(s.state.Schema.Keyspaces)) {
		if def, err := s.describeKeyspace(name); err == nil {
			out = append(out, def)
		}
	}
	return out, nil
}

func (s *session) describeKeyspace(name string) (*KsDef, error) {
	ks := s.state.Schema.Keyspaces[name]
	if ks == nil || ks.Virtual {
		return nil, errNotFound
	}
	def := &KsDef{Name: name, Strategy: locatorPackage + ks.Replication.Class, Options: map[string]string{},
		DurableWrites: &ks.DurableWrites}
	maps.Copy(def.Options, ks.Replication.Options)
	for _, table := range slices.Sorted(maps.Keys(ks.Tables)) {
		if f := newFamily(ks.Tables[table]); f != nil {
			def.Families = append(def.Families, f.describe())
		}
	}
	return def, nil
}

// classOf returns the class of one column, or of a composite of columns. Timestamps get their old name, the only one
// that all Thrift clients know.
func classOf(composite bool, columns ...*schema.Column) string {
	var names []string
	for _, c := range columns {
		names = append(names, strings.ReplaceAll(c.Type.ClassName(c.Reversed), ".TimestampType", ".DateType"))
	}
	if composite {
		return marshalPackage + "CompositeType(" + strings.Join(names, ",") + ")"
	}
	return names[0]
}

// The values of ColumnDef.IndexType that Helenus has.
const (
	keysIndex   int32 = 0
	customIndex int32 = 1
)

func indexType(x *schema.Index) int32 {
	if x.Custom {
		return customIndex
	}
	return keysIndex
}

func (f *family) describe() CfDef {
	def := CfDef{Keyspace: f.Keyspace, Name: f.Name, ColumnType: "Standard", Columns: []ColumnDef{},
		Comparator: classOf(f.composite, f.Clustering...), Validator: classOf(false, f.value),
		KeyValidator: classOf(len(f.PartitionKey) > 1, f.PartitionKey...), Triggers: []struct{}{}}
	if f.super {
		def.ColumnType, def.Subcomparator = "Super", classOf(false, f.Clustering[1])
	}
	if key := f.PartitionKey[0].Name; len(f.PartitionKey) == 1 && key != "key" {
		def.KeyAlias = key
	}
	for _, d := range f.declaredIn(row.AllRows()) {
		c := ColumnDef{Name: d.name, Validator: classOf(false, d.Column)}
		if x := f.indexOn(d.Name); x != nil {
			c.IndexType = new(indexType(x))
			c.IndexName = x.Name
		}
		def.Columns = append(def.Columns, c)
	}
	def.setOptions(f.Options.Clone())
	return def
}

func (def *CfDef) setOptions(o schema.Options) {
	def.Comment = &o.Comment
	def.GCGraceSeconds = &o.GCGraceSeconds
	def.DefaultTTLSeconds = &o.DefaultTTLSeconds
	def.BloomFilterFPChance, def.FlushPeriodMillis = &o.BloomFilterFPChance, &o.MemtableFlushPeriodMillis
	def.MinIndexInterval, def.MaxIndexInterval = &o.MinIndexInterval, &o.MaxIndexInterval
	def.SpeculativeRetry = o.SpeculativeRetry
	def.Compression = o.Compression
	def.ReadRepairChance = new(0.0)

	take := func(name string) string {
		defer delete(o.Compaction, name)
		return o.Compaction[name]
	}
	threshold := func(name, fallback string) *int32 {
		n, _ := strconv.Atoi(cmp.Or(take(name), fallback)) // it was validated when it was set
		return new(int32(n))
	}
	def.Compaction, def.CompactionOptions = take("class"), o.Compaction
	def.MinThreshold, def.MaxThreshold = threshold("min_threshold", "4"), threshold("max_threshold", "32")

	rows := o.Caching["rows_per_partition"]
	for name, mode := range cachingModes {
		if mode == (cachingMode{keys: o.Caching["keys"] == "ALL", rows: rows != "NONE"}) {
			def.Caching = name
		}
	}
	if rows != "NONE" {
		def.CellsToCache = rows
	}
}

func (s *session) describeRing(keyspace string) ([]TokenRange, error) { return s.ring(keyspace, "") }

func (s *session) describeLocalRing(keyspace string) ([]TokenRange, error) {
	return s.ring(keyspace, s.opts.Datacenter)
}

// ring lists the ranges with their replicas in one datacenter or, if only is empty, in all.
func (s *session) ring(keyspace string, only helenus.Datacenter) (out []TokenRange, _ error) {
	placement := s.state.Placement(keyspace)
	p := s.state.Partitioner
	if placement == nil {
		return nil, helenus.Invalid("No such keyspace: %s", keyspace)
	}
	if _, local := placement.Strategy.(ring.Local); local {
		return nil, helenus.Invalid("There is no ring for the keyspace: %s", keyspace)
	}
	for _, r := range placement.Ranges() {
		t := TokenRange{Start: p.Format(r.Range.Left), End: p.Format(r.Range.Right), RPCEndpoints: []string{},
			Details: []EndpointDetails{}}
		for _, replica := range r.Replicas {
			if n := s.state.Node(replica.HostID); n != nil && cmp.Or(only, n.Datacenter) == n.Datacenter {
				host := n.Broadcast.Addr().String()
				t.Endpoints = append(t.Endpoints, host)
				t.RPCEndpoints = append(t.RPCEndpoints, n.Native.Addr().String())
				t.Details = append(t.Details, EndpointDetails{host, string(n.Datacenter), string(n.Rack)})
			}
		}
		out = append(out, t)
	}
	return out, nil
}

func (s *session) describeTokenMap() (map[string]string, error) {
	out := map[string]string{}
	for i, t := range s.state.Topology.Tokens() {
		out[s.state.Partitioner.Format(t)] = s.state.Topology.Owner(i).Endpoint.Addr().String()
	}
	return out, nil
}

func (s *session) describeSplits(name, start, end string, rowsPerSplit int32) ([]string, error) {
	splits, err := s.describeSplitsEx(name, start, end, rowsPerSplit)
	tokens := []string{start}
	for _, split := range splits {
		tokens = append(tokens, split.End)
	}
	return tokens, err
}

const splitsMax = 1 << 12

// describeSplitsEx halves a range until its parts have no more than the wanted number of rows.
func (s *session) describeSplitsEx(name, start, end string, rowsPerSplit int32) (out []CfSplit, _ error) {
	whole, err := s.tokenRange(start, end)
	if err != nil {
		return nil, err
	}
	if rowsPerSplit <= 0 {
		return nil, helenus.Invalid("keys_per_split must be positive")
	}
	rowsInRing, err := s.estimateRows(name)
	p := s.state.Partitioner
	var split func(left, right token.Token, parts int)
	split = func(left, right token.Token, parts int) {
		rows := rowsInRing * p.Share(left, right)
		middle := p.Midpoint(left, right)
		if rows <= float64(rowsPerSplit) || parts == 1 || middle == left || middle == right {
			out = append(out, CfSplit{p.Format(left), p.Format(right), int64(rows)})
			return
		}
		split(left, middle, parts/2)
		split(middle, right, parts/2)
	}
	split(whole.Left, whole.Right, max(1, splitsMax/(1+(len(start)+len(end))/128))) // fewer if the tokens are long
	return out, err
}

// estimateRows extrapolates the number of rows in a table from this node's ranges.
func (s *session) estimateRows(table string) (float64, error) {
	keyspace, err := s.keyspace()
	if err != nil || s.state.Schema.Find(keyspace, table) == nil {
		return 0, cmp.Or[error](err, helenus.Invalid("unconfigured table %s", table))
	}
	result, err := s.runCQL(&query.Request{Text: "SELECT range_start, range_end, partitions_count FROM " +
		"system.size_estimates WHERE keyspace_name = " + schema.Literal(keyspace) + " AND table_name = " +
		schema.Literal(table)}, One)
	if err != nil {
		return 0, err
	}
	var rows, share float64
	for _, estimate := range result.Rows {
		c := estimate.Columns
		r, err := s.tokenRange(string(c[0].Value), string(c[1].Value))
		if err != nil {
			return 0, err
		}
		n, _ := types.ReadBigInt(c[2].Value)
		rows, share = rows+float64(n), share+s.state.Partitioner.Share(r.Left, r.Right)
	}
	return rows / cmp.Or(share, 1), nil
}
