package sstabletool

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// metadata is the content of an SSTable's Statistics.db. Timestamps are in microseconds, other times in seconds.
type metadata struct {
	Path             string  `json:"path"`
	Partitioner      string  `json:"partitioner"`
	FilterChance     float64 `json:"bloom_filter_fp_chance"`
	MinTimestamp     int64   `json:"min_timestamp"`
	MaxTimestamp     int64   `json:"max_timestamp"`
	MinLocalTime     int64   `json:"min_local_deletion_time"`
	MaxLocalTime     int64   `json:"max_local_deletion_time"`
	Compressor       string  `json:"compressor,omitempty"`
	CompressionRatio float64 `json:"compression_ratio,omitempty"`
	DataBytes        int64   `json:"uncompressed_bytes"`
	DiskBytes        int64   `json:"disk_bytes"`
	MinTTL           int32   `json:"min_ttl"`
	MaxTTL           int32   `json:"max_ttl"`
	First            edge    `json:"first"`
	Last             edge    `json:"last"`
	Droppable        float64 `json:"estimated_droppable_tombstones"`
	Level            int32   `json:"level"`
	RepairedAt       int64   `json:"repaired_at_millis"`
	HostID           string  `json:"originating_host_id,omitempty"`
	PendingRepair    string  `json:"pending_repair,omitempty"`
	Partitions       int64   `json:"partitions"`
	Rows             int64   `json:"rows"`
	Columns          int64   `json:"columns_set"`

	DropTimes      []bucket `json:"tombstone_drop_times"`
	PartitionSizes []bucket `json:"partition_sizes"`
	PartitionCells []bucket `json:"partition_cells"`

	KeyTypes        []string `json:"key_types"`
	ClusteringTypes []string `json:"clustering_types"`
	Statics         []string `json:"static_columns"`
	Regulars        []string `json:"regular_columns"`
}

// edge is the lower or upper end of an SSTable's contents. The clustering need not belong to the key.
type edge struct {
	Token      string   `json:"token"`
	Key        string   `json:"key"`
	Clustering []string `json:"clustering"`
}

// bucket counts the values up to a limit that exceed the limit of the bucket before.
type bucket struct {
	Limit int64 `json:"limit"`
	Count int64 `json:"count"`
}

func (tl *tool) metadataCmd() *cobra.Command {
	var grace uint32
	cmd := &cobra.Command{
		Long: `It is fast for SSTables of any size, unless they are from Cassandra 3 and have user-defined types: only
their rows show whether those are frozen. Dates are in UTC.`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			return tl.forEach(cmd.Context(), paths, func(at transfer.Location) (r result, err error) {
				err = tl.with(at, func(t *sstable.Table) error {
					r = metadataOf(t, dataPath(at), time.Now().Unix()-int64(grace))
					return nil
				})
				return r, err
			})
		},
	}
	f := cmd.Flags()
	f.Uint32VarP(&grace, "gc-grace-seconds", "g", 0, "Count a tombstone as droppable only after this many seconds")
	f.Uint32Var(&grace, "gc_grace_seconds", 0, "Same as --gc-grace-seconds, as sstablemetadata spells it")
	f.Lookup("gc_grace_seconds").Hidden = true
	return tl.addSearchFlags(cmd)
}

func metadataOf(t *sstable.Table, path string, gcBefore int64) *metadata {
	s := t.Meta()
	def := t.Schema()
	m := &metadata{
		Path: path, Partitioner: s.Partitioner, FilterChance: s.FilterChance,
		MinTimestamp: s.MinTimestamp, MaxTimestamp: s.MaxTimestamp,
		MinLocalTime: s.MinLocalTime, MaxLocalTime: s.MaxLocalTime, MinTTL: s.MinTTL, MaxTTL: s.MaxTTL,
		Compressor: t.Compression()["class"], CompressionRatio: max(0, s.CompressionRatio),
		DataBytes: t.DataBytes(), DiskBytes: t.Bytes(),
		First: edgeOf(t, t.FirstKey(), s.MinClustering), Last: edgeOf(t, t.LastKey(), s.MaxClustering),
		Droppable: s.DroppableRatio(gcBefore), Level: s.Level, RepairedAt: s.RepairedAt,
		HostID: idText(s.HostID), PendingRepair: idText(s.PendingRepair),
		Partitions: s.Partitions(), Rows: s.Rows, Columns: s.Columns,
		PartitionSizes: bucketsOf(s.PartitionSizes), PartitionCells: bucketsOf(s.PartitionCells),
		KeyTypes: describeColumns(def.PartitionKey), ClusteringTypes: describeColumns(def.Clustering),
		Statics: describeColumns(def.Statics), Regulars: describeColumns(def.Regulars),
	}
	for _, bin := range s.DropTimes {
		m.DropTimes = append(m.DropTimes, bucket{bin.LocalTime, bin.Count})
	}
	return m
}

func edgeOf(t *sstable.Table, key row.Key, clustering [][]byte) edge {
	p := t.Partitioner()
	def := t.Schema()
	e := edge{Token: p.Format(p.Token(key.Bytes)), Key: def.FormatKey(key.Bytes), Clustering: []string{}}
	for i, v := range clustering[:min(len(clustering), len(def.Clustering))] {
		e.Clustering = append(e.Clustering, string(def.Clustering[i].Type.AppendPlain(nil, v)))
	}
	return e
}

func idText(id [16]byte) string {
	if id == ([16]byte{}) {
		return ""
	}
	return helenus.HostID(id).String()
}

func bucketsOf(h sstable.Histogram) (out []bucket) {
	for i, count := range h.Counts {
		if count > 0 && i < len(h.Offsets) {
			out = append(out, bucket{h.Offsets[i], count})
		} else if count > 0 {
			out = append(out, bucket{math.MaxInt64, count})
		}
	}
	return out
}

// describeColumns returns the CQL types of columns, after their names if the SSTable has those.
func describeColumns(columns []*schema.Column) []string {
	out := []string{}
	for _, c := range columns {
		text := c.Type.String()
		if c.Reversed {
			text += " DESC"
		}
		if c.Kind == schema.Static || c.Kind == schema.Regular {
			text = c.Name + ":" + text
		}
		out = append(out, text)
	}
	return out
}

// print uses the same labels as sstablemetadata, because scripts search for them.
func (m *metadata) print(w io.Writer) {
	field := func(name string, value any) { printf(w, "%s: %v\n", name, value) }
	date := func(t time.Time) string { return t.UTC().Format("01/02/2006 15:04:05") }
	timestamp := func(micros int64) string { return fmt.Sprintf("%s (%d)", date(time.UnixMicro(micros)), micros) }
	deletion := func(seconds int64) string {
		if seconds == row.NoDeletionTime {
			return fmt.Sprintf("no tombstones (%d)", seconds)
		}
		return fmt.Sprintf("%s (%d)", date(time.Unix(seconds, 0)), seconds)
	}
	list := func(items []string) string { return strings.Join(items, ", ") }
	histogram := func(name string, buckets []bucket, limit func(int64) string) {
		printf(w, "%s:\n", name)
		for _, b := range buckets {
			printf(w, "  up to %-32s %d\n", limit(b.Limit), b.Count)
		}
	}

	field("SSTable", strings.TrimSuffix(m.Path, "-"+string(sstable.Data)))
	field("Partitioner", m.Partitioner)
	field("Bloom Filter FP chance", m.FilterChance)
	field("Minimum timestamp", timestamp(m.MinTimestamp))
	field("Maximum timestamp", timestamp(m.MaxTimestamp))
	field("SSTable min local deletion time", deletion(m.MinLocalTime))
	field("SSTable max local deletion time", deletion(m.MaxLocalTime))

	if m.Compressor == "" {
		field("Compressor", "-")
	} else {
		field("Compressor", "org.apache.cassandra.io.compress."+m.Compressor)
		field("Compression ratio", m.CompressionRatio)
	}
	field("Size", fmt.Sprintf("%s uncompressed, %s on disk", bytesize.Format(m.DataBytes),
		bytesize.Format(m.DiskBytes)))
	field("TTL min", m.MinTTL)
	field("TTL max", m.MaxTTL)

	field("First token", m.First.Token+" ("+m.First.Key+")")
	field("Last token", m.Last.Token+" ("+m.Last.Key+")")
	field("Covered clusterings",
		"["+strings.Join(m.First.Clustering, ":")+", "+strings.Join(m.Last.Clustering, ":")+"]")
	field("Estimated droppable tombstones",
		types.Native(types.Double).FormatLiteral(types.AppendDouble(nil, m.Droppable)))

	field("SSTable Level", m.Level)
	if m.RepairedAt == 0 {
		field("Repaired at", 0)
	} else {
		field("Repaired at", fmt.Sprintf("%d (%s)", m.RepairedAt, date(time.UnixMilli(m.RepairedAt))))
	}
	field("Originating host id", cmp.Or(m.HostID, "--"))
	field("Pending repair", cmp.Or(m.PendingRepair, "--"))

	field("totalColumnsSet", m.Columns)
	field("totalRows", m.Rows)
	histogram("Estimated tombstone drop times", m.DropTimes, deletion)
	histogram("Partition Size", m.PartitionSizes, bytesize.Format)
	histogram("Column Count", m.PartitionCells, func(n int64) string { return fmt.Sprint(n) })
	field("Estimated cardinality", m.Partitions)

	field("KeyType", list(m.KeyTypes))
	field("ClusteringTypes", "["+list(m.ClusteringTypes)+"]")
	field("StaticColumns", list(m.Statics))
	field("RegularColumns", list(m.Regulars))
}
