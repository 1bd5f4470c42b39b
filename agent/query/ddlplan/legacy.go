package ddlplan

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/cql/parse"
	"helenus/internal/meta/ddl"
)

// This file translates the table options of older Cassandra releases, so that their DESCRIBE output and the schema.cql
// of their snapshots can be run unchanged. The metadata log only ever sees the translation.

const noReadRepairChance = "Cassandra 4.0 removed it. A read repairs the replicas that it finds to differ, and " +
	"automatic repair covers the others"

// removedOptions maps the table options that are accepted and ignored to the reason that the warning gives.
var removedOptions = map[string]string{
	"read_repair_chance":         noReadRepairChance,
	"dclocal_read_repair_chance": noReadRepairChance,
	"index_interval":             "use min_index_interval",
	"replicate_on_write":         "counter updates are always replicated",
	"populate_io_cache_on_flush": "Cassandra 2.1 removed it",
}

// tableProperties is like properties, but for a table or view. It replaces or drops obsolete options, with a warning
// for each.
func (pl *Planner) tableProperties(in []parse.Property) []ddl.Property {
	var out []ddl.Property
	for _, p := range properties(in) {
		if why := removedOptions[p.Name]; why != "" {
			pl.warn("Ignoring the table option %s: %s.", p.Name, why)
			continue
		}
		switch p.Name {
		case "compaction":
			pl.upgradeCompaction(p.Map)
		case "compression":
			pl.upgradeCompression(p.Map)
		}
		out = append(out, p)
	}
	return out
}

// upgradeCompression modifies the sub-options of compression in place. An old name that is given together with its
// replacement is left for the commit to reject.
func (pl *Planner) upgradeCompression(options map[string]string) {
	rename := func(old, current string) {
		value, given := options[old]
		if _, both := options[current]; given && !both {
			delete(options, old)
			options[current] = value
			pl.warn("The compression option %s is obsolete; use %s.", old, current)
		}
	}
	if class, given := options["sstable_compression"]; given && class == "" {
		clear(options)
		options["enabled"] = "false"
		pl.warn("The compression option sstable_compression is obsolete; use 'enabled': false.")
	}
	rename("sstable_compression", "class")
	rename("chunk_length_kb", "chunk_length_in_kb")
	if _, given := options["crc_check_chance"]; given {
		delete(options, "crc_check_chance")
		pl.warn("Ignoring the compression option crc_check_chance: checksums are always verified.")
	}
}

// upgradeCompaction modifies the sub-options of compaction in place.
//
// DateTieredCompactionStrategy merges windows until they span max_window_size_seconds, which is a day by default. That
// final size becomes the window of TimeWindowCompactionStrategy, so the table ends up with as many SSTables as before.
func (pl *Planner) upgradeCompaction(options map[string]string) {
	if mode, given := options["provide_overlapping_tombstones"]; given {
		delete(options, "provide_overlapping_tombstones")
		if !strings.EqualFold(mode, "NONE") {
			pl.warn("Ignoring the compaction option provide_overlapping_tombstones: background compactions apply " +
				"only the tombstones of the SSTables that they merge.")
		}
	}
	if !slices.Contains([]string{"DateTieredCompactionStrategy",
		"org.apache.cassandra.db.compaction.DateTieredCompactionStrategy"}, options["class"]) {
		return
	}
	size, unit := timeWindow(options["max_window_size_seconds"])
	for _, name := range []string{"base_time_seconds", "max_sstable_age_days", "max_window_size_seconds"} {
		delete(options, name)
	}
	options["class"] = "TimeWindowCompactionStrategy"
	options["compaction_window_size"], options["compaction_window_unit"] = size, unit
	pl.warn("DateTieredCompactionStrategy was removed in Cassandra 5.0. The table uses TimeWindowCompactionStrategy "+
		"with compaction_window_size %s and compaction_window_unit %s, derived from max_window_size_seconds; "+
		"base_time_seconds and max_sstable_age_days are ignored.", size, unit)
}

// timeWindow converts max_window_size_seconds to a window size and unit, rounding up to whole minutes. Without a limit,
// the window is a day. Invalid text is returned as the size, for the commit to reject.
func timeWindow(text string) (size, unit string) {
	seconds, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 63)
	if err != nil {
		return text, "MINUTES"
	}
	switch minutes := (seconds + 59) / 60; {
	case minutes%(24*60) == 0:
		return strconv.FormatUint(max(1, minutes/(24*60)), 10), "DAYS"
	case minutes%60 == 0:
		return strconv.FormatUint(minutes/60, 10), "HOURS"
	default:
		return strconv.FormatUint(minutes, 10), "MINUTES"
	}
}
