package config

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/agent/query/guardrail"
	"helenus/internal/meta/ddl"
)

// Guardrails restrict what roles other than superusers may do. They correspond to Cassandra's guardrails of the same
// names, and allow everything by default.
type Guardrails struct {
	guardrail.Settings
	Storage StorageThresholds
}

// StorageThresholds apply to the data a node stores, regardless of which role wrote it.
type StorageThresholds struct {
	PartitionBytes      [2]int // in one SSTable
	PartitionTombstones [2]int
	DiskPercent         [2]int
	DiskBytesMax        int // caps the size that counts as 100%; -1: the size of the disks
}

// Partitions says which partitions are logged when an SSTable is written, and which are listed by tablestats.
type Partitions struct {
	WarnBytes      int64 // 0: none are logged for their size
	WarnTombstones int   // 0: none are logged for their tombstones

	Listed         bool
	ListedMax      int // per table
	ListedBytesMin int64
}

// protects reports whether any guardrail that applies to roles differs from its default.
func (g *Guardrails) protects() bool {
	var free Guardrails
	for _, s := range guardrails(&free) {
		_ = s.set(value{text: s.fallback}) // defaults always parse
	}
	free.Storage = g.Storage // storage thresholds apply with or without authentication
	return *g != free
}

// Values returns the text of each guardrail's value, by the name of its setting.
func (g Guardrails) Values() map[string]string {
	out := map[string]string{}
	for _, s := range guardrails(&g) {
		out[s.name] = s.show()
	}
	return out
}

func guardrails(g *Guardrails) []*setting {
	all := []*setting{
		enabled("allow_filtering_enabled", &g.Flags, guardrail.NoAllowFiltering),
		enabled("alter_table_enabled", &g.Flags, guardrail.NoAlterTable),
		enabled("drop_keyspace_enabled", &g.Flags, guardrail.NoDropKeyspace),
		enabled("drop_truncate_table_enabled", &g.Flags, guardrail.NoDropTruncateTable),
		enabled("group_by_enabled", &g.Flags, guardrail.NoGroupBy),
		enabled("user_timestamps_enabled", &g.Flags, guardrail.NoUserTimestamps),
		enabled("secondary_indexes_enabled", &g.Flags, guardrail.NoSecondaryIndexes),
		enabled("simplestrategy_enabled", &g.Flags, guardrail.NoSimpleStrategy),
		enabled("uncompressed_tables_enabled", &g.Flags, guardrail.NoUncompressedTables),
		enabled("compact_tables_enabled", &g.Flags, guardrail.NoCompactTables),
		enabled("read_before_write_list_operations_enabled", &g.Flags, guardrail.NoListReads),
		enabled("zero_ttl_on_twcs_enabled", &g.Flags, guardrail.NoZeroTTLOnTWCS),
		enabled("non_partition_restricted_index_query_enabled", &g.Flags, guardrail.NoUnrestrictedIndex),
		enabled("vector_type_enabled", &g.Flags, guardrail.NoVectorType),
		enabled("intersect_filtering_query_enabled", &g.Flags, guardrail.NoIntersectFiltering),
		// Cassandra warns by default, because such queries can return wrong results in Cassandra. In Helenus they are
		// always correct.
		warned("intersect_filtering_query_warned", &g.Discouraged, guardrail.NoIntersectFiltering, "false"),
		warned("zero_ttl_on_twcs_warned", &g.Discouraged, guardrail.NoZeroTTLOnTWCS, "true"),
		measured("data_disk_usage_max_disk_size", &g.Storage.DiskBytesMax, sizeUnits, 1),
		counted("data_disk_usage_percentage_warn_threshold", &g.Storage.DiskPercent[0], 100),
		counted("data_disk_usage_percentage_fail_threshold", &g.Storage.DiskPercent[1], 100),
		tableOptions("table_properties_warned", &g.Properties.Warned),
		tableOptions("table_properties_ignored", &g.Properties.Ignored),
		tableOptions("table_properties_disallowed", &g.Properties.Refused),
		levels("read_consistency_levels_warned", &g.ReadsWarned),
		levels("read_consistency_levels_disallowed", &g.ReadsRefused),
		levels("write_consistency_levels_warned", &g.WritesWarned),
		levels("write_consistency_levels_disallowed", &g.WritesRefused),
	}

	for _, t := range []struct {
		name  string
		field *[2]int
	}{
		{"keyspaces", &g.Keyspaces}, {"tables", &g.Tables}, {"columns_per_table", &g.ColumnsPerTable},
		{"secondary_indexes_per_table", &g.IndexesPerTable},
		{"fields_per_udt", &g.FieldsPerType}, {"minimum_replication_factor", &g.MinimumFactor},
		{"maximum_replication_factor", &g.MaximumFactor},
		{"page_size", &g.PageSize}, {"partition_keys_in_select", &g.KeysInSelect},
		{"in_select_cartesian_product", &g.InCombinations},
		{"vector_dimensions", &g.VectorDimension}, {"materialized_views_per_table", &g.ViewsPerTable},
		{"items_per_collection", &g.CollectionItems},
		{"partition_tombstones", &g.Storage.PartitionTombstones},
	} {
		all = append(all, counted(t.name+"_warn_threshold", &t.field[0], 1<<30),
			counted(t.name+"_fail_threshold", &t.field[1], 1<<30))
	}

	for _, t := range []struct {
		name  string
		field *[2]int
		units []unit
		scale int64
	}{
		{"collection_size", &g.CollectionBytes, sizeUnits, 1}, {"column_value_size", &g.ValueBytes, sizeUnits, 1},
		{"partition_size", &g.Storage.PartitionBytes, sizeUnits, 1},
		{"sai_string_term_size", &g.StringTermBytes, sizeUnits, 1},
		{"sai_frozen_term_size", &g.FrozenTermBytes, sizeUnits, 1},
		{"sai_vector_term_size", &g.VectorTermBytes, sizeUnits, 1},
		{"maximum_timestamp", &g.MicrosAhead, durationUnits, int64(time.Microsecond)},
		{"minimum_timestamp", &g.MicrosBehind, durationUnits, int64(time.Microsecond)},
	} {
		all = append(all, measured(t.name+"_warn_threshold", &t.field[0], t.units, t.scale),
			measured(t.name+"_fail_threshold", &t.field[1], t.units, t.scale))
	}

	for _, s := range all {
		switch s.name { // the thresholds that Cassandra 5.0 turned into guardrails
		case "keyspaces_warn_threshold":
			s.converts("keyspace_count_warn_threshold", withoutSystem(systemKeyspaces))
		case "tables_warn_threshold":
			s.converts("table_count_warn_threshold", withoutSystem(systemTables))
		}
	}
	return all
}

// The numbers of system keyspaces and tables in Cassandra 5.0.
const (
	systemKeyspaces = 5
	systemTables    = 51
)

// enabled defines a guardrail that adds a feature to the forbidden ones if it is false.
func enabled(name string, forbidden *guardrail.Set, feature guardrail.Set) *setting {
	return featureFlag(name, forbidden, feature, false, "true")
}

// warned defines a guardrail that adds a feature to the discouraged ones if it is true.
func warned(name string, discouraged *guardrail.Set, feature guardrail.Set, fallback string) *setting {
	return featureFlag(name, discouraged, feature, true, fallback)
}

// featureFlag defines a boolean setting whose value is inSetIf exactly if feature is in set.
func featureFlag(name string, set *guardrail.Set, feature guardrail.Set, inSetIf bool, fallback string) *setting {
	var on bool
	s := boolean(name, &on, fallback)
	parse := s.set
	s.set = func(v value) error {
		if err := parse(v); err != nil {
			return err
		}
		*set &^= feature
		if on == inSetIf {
			*set |= feature
		}
		return nil
	}
	s.show = func() string { return strconv.FormatBool((*set&feature != 0) == inSetIf) }
	return s
}

// counted defines a unitless threshold; -1 disables it.
func counted(name string, field *int, most int) *setting {
	s := number(name, field, "-1", -1, most)
	s.show = func() string { return strconv.Itoa(*field) }
	return notZero(s, field, "-1")
}

// notZero rejects a threshold of 0, which is ambiguous: it could mean "no limit" or "allow nothing".
func notZero(s *setting, field *int, none string) *setting {
	set := s.set
	s.set = func(v value) error {
		if err := set(v); err != nil || *field != 0 {
			return err
		}
		return fmt.Errorf("0 is not allowed; %s means no limit", none)
	}
	return s
}

// measured defines a threshold with a unit; an empty value disables it.
func measured(name string, field *int, units []unit, scale int64) *setting {
	show := func() string {
		n := int64(*field) * scale
		best := unit{}
		for _, u := range units {
			if n > 0 && n%u.scale == 0 && u.scale > best.scale {
				best = u
			}
		}
		if best.scale == 0 {
			return ""
		}
		return fmt.Sprint(n/best.scale, best.name)
	}
	return notZero(&setting{name: name, show: show, set: func(v value) error {
		if s, err := v.scalar(); err == nil && s == "" {
			*field = -1
			return nil
		}
		n, err := v.measure(units)
		*field = int(n / scale)
		return err
	}}, field, "an empty value")
}

// tableOptions defines a list of table options, stored as space-separated names.
func tableOptions(name string, field *string) *setting {
	return &setting{name: name, set: func(v value) error {
		texts, err := v.list()
		for i, text := range texts {
			texts[i] = strings.ToLower(text)
			if !ddl.IsTableOption(texts[i]) {
				return fmt.Errorf("unknown table option %q", text)
			}
		}
		*field = strings.Join(texts, " ")
		return err
	}, show: func() string { return *field }}
}

// levels defines a list of consistency levels, stored as space-separated names.
func levels(name string, field *string) *setting {
	return &setting{name: name, set: func(v value) error {
		texts, err := v.list()
		if err != nil {
			return err
		}
		var names []string
		for _, text := range texts {
			if text = strings.TrimSpace(text); text == "" {
				continue
			}
			level, err := helenus.ParseConsistency(strings.ToUpper(text))
			if err != nil {
				return fmt.Errorf("unknown consistency level %q", text)
			}
			names = append(names, level.String())
		}
		*field = strings.Join(names, " ")
		return nil
	}, show: func() string { return *field }}
}

func features(f *guardrail.Features) []*setting {
	return []*setting{
		boolean("user_defined_functions_enabled", &f.UserFunctions, "false").was("enable_user_defined_functions", ""),
		boolean("dynamic_data_masking_enabled", &f.Masking, "false"),
		boolean("drop_compact_storage_enabled", &f.DropCompactStorage, "false").was("enable_drop_compact_storage", ""),
		forbidden("materialized_views_enabled", &f.NoViews).was("enable_materialized_views", ""),
		forbidden("sasi_indexes_enabled", &f.NoSASI).was("enable_sasi_indexes", ""),
		forbidden("use_statements_enabled", &f.NoUse),
		enum("default_secondary_index", &f.DefaultIndex, "legacy_local_table", "sai"),
		forbidden("default_secondary_index_enabled", &f.NoDefaultIndex),
		defaultCompaction(&f.DefaultCompaction),
	}
}

// defaultCompaction defines default_compaction, a class with parameters, and stores it as the table option compaction.
func defaultCompaction(field *map[string]string) *setting {
	put := func(key string, v value) (err error) {
		if !v.node.IsNull() {
			(*field)[key], err = v.scalar()
		}
		return err
	}
	parameters := &setting{name: "parameters", set: func(v value) error {
		for _, item := range v.node.Items() {
			entries, err := item.Entries()
			for _, e := range entries {
				err = cmp.Or(err, put(e.Key, value{node: e.Value}))
			}
			if err != nil {
				return err
			}
		}
		return nil
	}}

	s := parameterized("default_compaction",
		&setting{name: "class_name", set: func(v value) error { return put("class", v) }}, parameters)
	s.show = func() string { return strings.TrimSuffix(strings.TrimPrefix(fmt.Sprint(*field), "map["), "]") }

	set := s.set
	s.set = func(v value) error {
		*field = map[string]string{}
		if err := set(v); err != nil || len(*field) == 0 {
			*field = nil
			return err
		}
		return ddl.CheckCompaction(*field)
	}
	return s
}

// forbidden defines a boolean setting that stores its negation in field.
func forbidden(name string, field *bool) *setting {
	var allowed bool
	s := boolean(name, &allowed, "true")
	set := s.set
	s.set = func(v value) error {
		err := set(v)
		*field = !allowed
		return err
	}
	return s
}

// unimplemented returns Cassandra's protective settings that Helenus does not implement yet. Each accepts only its
// default. Any other value prevents startup, so that an operator never relies on protection that is not there.
func unimplemented() []*setting {
	var all []*setting
	for value, names := range map[string]string{
		"true": "bulk_load_enabled",
		"false": `data_disk_usage_keyspace_wide_protection_enabled snapshot_on_duplicate_row_detection
			snapshot_on_repaired_data_mismatch`,
		"disabled": "corrupted_tombstone_strategy",
		"":         "local_read_size_fail_threshold row_index_read_size_fail_threshold",
		"-1":       "sai_sstable_indexes_per_query_fail_threshold",
	} {
		for _, name := range strings.Fields(names) {
			all = append(all, unprotected(name, value))
		}
	}
	all = append(all, startupChecks(), unprotectedSize("max_value_size", "256MiB", -1))
	slices.SortFunc(all, func(a, b *setting) int { return strings.Compare(a.name, b.name) })
	return all
}

// unprotected defines a setting that accepts only the value that disables the protection.
func unprotected(name, allowed string) *setting {
	return restricted(name, allowed, func(v value) error {
		texts, err := v.list()
		if err != nil {
			return err
		}
		said := strings.ToLower(strings.Join(texts, ","))
		if said == "" || said == allowed {
			return nil
		}
		return fmt.Errorf("not supported yet: %s would have no effect; set it to %s", said,
			cmp.Or(allowed, "an empty value"))
	})
}

// unprotectedSize defines a size setting that rejects values stricter than Cassandra's default. stricter is 1 if larger
// sizes are stricter, and -1 if smaller sizes are.
func unprotectedSize(name, usual string, stricter int) *setting {
	var asked, limit int64
	_ = size(name, &limit, usual).set(value{text: usual}) // defaults always parse
	s := size(name, &asked, usual)
	s.restriction = "if it is stricter than " + usual
	set := s.set
	s.set = func(v value) error {
		if err := set(v); err != nil || cmp.Compare(asked, limit) != stricter {
			return err
		}
		return fmt.Errorf("not supported yet: %s would have no effect; set it to %s", s.shown(v), usual)
	}
	return s
}

// startupChecks defines the startup_checks setting. It rejects the checks that are opt-in in Cassandra. Cassandra's
// other checks are either specific to the JVM or always performed by Helenus.
func startupChecks() *setting {
	check := func(name, passed string) *setting { return mapping(name, passed, unprotected("enabled", "false")) }
	return mapping("startup_checks", "check_dc check_rack",
		check("check_data_resurrection", "heartbeat_file excluded_keyspaces excluded_tables"),
		check("check_filesystem_ownership", "ownership_token ownership_filename"))
}
