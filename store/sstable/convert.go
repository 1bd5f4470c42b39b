package sstable

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/row"
)

// Conversion says what must happen to an SSTable before a table can use it.
type Conversion uint8

// The kinds of conversion.
const (
	NoConversion Conversion = iota
	ConvertAlone
	// ConvertTogether means that the SSTable may have local counter shards. These are increments, which add up across
	// the SSTables of a node, so all such SSTables of a node must go through one Converter.
	ConvertTogether
)

// ConversionOf returns the conversion that an SSTable needs. If its statistics cannot be read, it goes by the version,
// and leaves it to Open to report the cause.
func ConversionOf(fsys vfs.FS, dir string, d Descriptor) Conversion {
	m, err := readStatistics(fsys, dir, d, Limits{})
	switch {
	case err == nil && m.legacyShards:
		return ConvertTogether
	case !d.Version.Native() || (err == nil && m.header.isSuper()):
		return ConvertAlone
	}
	return NoConversion
}

// ReadMeta decodes a Statistics.db without opening its SSTable.
func ReadMeta(fsys vfs.FS, dir string, d Descriptor) (*Meta, error) {
	return readStatistics(fsys, dir, d, Limits{})
}

func readStatistics(fsys vfs.FS, dir string, d Descriptor, limits Limits) (*Meta, error) {
	l, err := d.Version.readOnlyLayout()
	if err != nil {
		return nil, err
	}
	b, err := vfs.ReadFile(fsys, path(dir, d, Statistics), limits.component())
	if err != nil {
		return nil, err
	}
	return decodeMeta(b, d.Version, l)
}

// Converter rewrites SSTables of any readable version in a native one, for a given table. It keeps every timestamp, TTL
// and tombstone, and omits only dropped columns. Data that the table cannot hold is an error. FORMAT.md
// lists what changes on the way.
//
// Call Add for each source, then Write until it returns false, and Close.
type Converter struct {
	// HiddenRows counts the rows written so far that CQL does not show: the rows of a COMPACT STORAGE table without
	// clustering columns, in which Thrift stores the columns that the table does not declare.
	HiddenRows int64
	// ValueBytesMax is the Limits.ValueBytes of the sources.
	ValueBytesMax int64
	// OnlyDeadAt, if not 0, is a Unix second. Everything that is live at that time is left out.
	OnlyDeadAt int64

	table       *schema.Table
	partitioner token.Partitioner
	cache       *cache.Cache
	sources     []*Table
	scans       []row.Partitions
	merged      row.Partitions // nil before the first Write
	ended       bool
}

// converterCacheBytes is enough for the chunk offsets that a scan needs next. The rows bypass the cache.
const converterCacheBytes = 4 << 20

// NewConverter returns a Converter without sources.
func NewConverter(table *schema.Table, partitioner token.Partitioner) *Converter {
	return &Converter{table: table, partitioner: partitioner,
		cache: cache.New(budget.New("conversion", converterCacheBytes))}
}

// Add opens a source read-only, verifies it in full, and checks that it matches the table.
func (c *Converter) Add(fsys vfs.FS, dir string, d Descriptor) error {
	s := &convertedScan{converter: c}
	o := OpenOptions{FS: fsys, Dir: dir, Descriptor: d, Table: c.table, Partitioner: c.partitioner, Cache: c.cache,
		ReadOnly: true, Limits: Limits{ValueBytes: c.ValueBytesMax}}
	if m, err := readStatistics(fsys, dir, d, o.Limits); err == nil { // otherwise Open reports the cause
		s.super = m.header.isSuper()
		if s.super {
			o.Table = nil
		} else if c.table.Compact == schema.Sparse {
			o.Table = m.header.withHiddenColumns(c.table)
			s.otherHidden = o.Table != c.table
			if !d.Version.Native() {
				o.Table, s.declared = m.header.withThriftNames(o.Table)
			}
		}
	}

	var err error
	s.table, err = Open(o)
	if err != nil {
		return err
	}

	filter := allRows()
	counters := slices.ContainsFunc(slices.Concat(c.table.Statics, c.table.Regulars), isCounter)
	if s.super || s.declared != nil || counters {
		filter.PieceBytes = 0 // their cells are rewritten, and Limits.ValueBytes bounds such a row
	}
	s.Partitions = s.table.Scan(filter, ReadOptions{Sequential: true})
	c.sources, c.scans = append(c.sources, s.table), append(c.scans, s)

	if s.super {
		return s.table.checkSuperTarget(c.table)
	}
	return s.table.CheckSchema()
}

func isCounter(c *schema.Column) bool { return c.Type.Kind == types.Counter }

// withHiddenColumns returns a sparse table with the hidden columns of the file, or def itself if it already has their
// types. They are text and blob unless the table option schema.Thrift has chosen others.
func (h *header) withHiddenColumns(def *schema.Table) *schema.Table {
	file, err := h.schema()
	if err != nil || len(file.Clustering) != 1 || len(file.Regulars) > 1 {
		return def
	}
	same := func(a, b *schema.Column) bool { return typesCompatible(a.Type, b.Type) && a.Reversed == b.Reversed }
	if same(file.Clustering[0], def.Clustering[0]) &&
		(len(file.Regulars) == 0 || same(file.Regulars[0], def.Regulars[0])) {
		return def
	}
	other := *def
	other.Clustering, other.Regulars = file.Clustering, file.Regulars
	return other.Finish()
}

// withThriftNames returns a sparse table whose declared columns are named as in a file of Cassandra 3, which has their
// Thrift names, and the position in def of each of them. It returns def and nil if the names are the same.
func (h *header) withThriftNames(def *schema.Table) (*schema.Table, []int32) {
	comparator := def.Clustering[0].Type
	if comparator.Kind == types.Text || comparator.Kind == types.ASCII {
		return def, nil
	}
	other, positions := *def, map[string]int32{}
	other.Statics = nil
	other.Dropped = nil
	other.Indexes = nil
	for _, hc := range h.statics {
		name := schema.DeclaredName(comparator, []byte(hc.name))
		if c := cmp.Or(def.Column(name), def.Column(hc.name)); c != nil && c.Kind == schema.Static {
			renamed := *c
			renamed.Name = hc.name
			positions[hc.name] = int32(c.Position)
			other.Statics = append(other.Statics, &renamed)
		}
		for _, d := range def.Dropped {
			if d.Name == name {
				d.Name = hc.name
				other.Dropped = append(other.Dropped, d)
			}
		}
	}
	var declared []int32
	for _, c := range other.Finish().Statics {
		declared = append(declared, positions[c.Name])
	}
	return &other, declared
}

// Converted describes the SSTable that Converter.Write has written.
type Converted struct {
	Descriptor Descriptor
	// ReadBytes is how much of the sources has been converted so far, out of TotalBytes, before compression.
	ReadBytes, TotalBytes int64
}

// Write writes the next SSTable, and ends it with the partition that takes it beyond dataBytes before compression. It
// returns false if no data was left. It sets the schema, the version and the statistics in o. After an error, the
// caller must remove the files.
func (c *Converter) Write(o WriterOptions, dataBytes int64) (out Converted, ok bool, err error) {
	if c.merged == nil {
		c.merged = row.MergePartitions(c.partitioner.CompareTie, false, c.scans...)
	}
	if c.ended {
		return out, false, nil
	}

	o.Table = c.table
	o.Partitioner = c.partitioner
	o.Level = 0
	if len(c.sources) == 1 {
		o.Level = c.sources[0].meta.Level
	}
	o.Inherit(c.sources)
	o.legacyShards = false // see copiedCounters

	for _, t := range c.sources {
		out.TotalBytes += t.DataBytes()
	}
	// Too low an estimate only makes the bloom filter less selective.
	o.Keys = int64(math.Ceil(float64(o.Keys) * min(1, 1.25*float64(dataBytes)/float64(out.TotalBytes))))

	w, err := NewWriter(o)
	if err != nil {
		return out, false, err
	}
	if err := c.fill(w, dataBytes); err != nil {
		w.Abort()
		return out, false, err
	}

	for _, s := range c.scans {
		out.ReadBytes += s.(*convertedScan).Partitions.(*tableRange).Position()
	}
	out.Descriptor = o.Descriptor
	m, err := w.Finish()
	return out, m != nil, err
}

func (c *Converter) fill(w *Writer, dataBytes int64) error {
	counters := slices.ContainsFunc(c.sources, func(t *Table) bool { return t.meta.legacyShards })
	dead := &deadPartition{now: c.OnlyDeadAt}
	for w.Partitions() == 0 || (w.DataBytes() < dataBytes && !w.Full()) {
		p, err := c.merged.Next()
		c.ended = p == nil
		if c.ended {
			return err
		}
		if counters {
			p = &copiedCounters{Partition: p}
		}
		if c.OnlyDeadAt != 0 {
			dead.Partition = p
			p = dead
		}
		// Append would put the name of the new file, which means nothing to the user, before an error about the source.
		if err := cmp.Or(w.append(p), w.check()); err != nil {
			return err
		}
	}
	return nil
}

// SourceBytes returns the size of the sources' files.
func (c *Converter) SourceBytes() (n int64) {
	for _, t := range c.sources {
		n += t.Bytes()
	}
	return n
}

// Close closes the sources.
func (c *Converter) Close() (err error) {
	for i, t := range c.sources {
		err = errors.Join(err, c.scans[i].Close(), t.Unref())
	}
	c.cache.Close()
	return err
}

// convertedScan returns the partitions of one source in the layout of the Converter's table.
type convertedScan struct {
	row.Partitions
	converter   *Converter
	table       *Table
	super       bool
	otherHidden bool    // see withHiddenColumns
	declared    []int32 // see withThriftNames
	current     convertedPartition
}

// convertedPartition is a partition of a convertedScan.
type convertedPartition struct {
	tidyPartition
	scan *convertedScan
}

// StaticRow implements row.Partition.
func (p *convertedPartition) StaticRow() *row.Row {
	r := p.tidyPartition.StaticRow()
	if r == nil || p.scan.declared == nil {
		return r
	}
	moved := *r
	moved.Cells = slices.Clone(r.Cells)
	for i, c := range r.Cells {
		moved.Cells[i].Column = p.scan.declared[c.Column]
	}
	slices.SortFunc(moved.Cells, func(a, b row.Cell) int { return cmp.Compare(a.Column, b.Column) })
	return &moved
}

// Next implements row.Partition.
func (p *convertedPartition) Next() (*row.Unfiltered, error) {
	u, err := p.tidyPartition.Next()
	if u != nil {
		err = p.scan.check(u)
	}
	if err != nil {
		return nil, err
	}
	return u, nil
}

// Next implements row.Partitions.
func (s *convertedScan) Next() (row.Partition, error) {
	p, err := s.Partitions.Next()
	if p == nil {
		return nil, err
	}
	if s.super {
		p = &superPartition{
			Partition: p,
			from:      s.table.Schema(),
			to:        s.converter.table,
			open:      row.Live(),
			deletion:  row.Live(),
		}
	}
	s.current.Partition = p
	s.current.scan = s
	s.current.started = false
	return &s.current, nil
}

// check rejects what Thrift could write, but the table cannot hold.
func (s *convertedScan) check(u *row.Unfiltered) error {
	to := s.converter.table
	if s.otherHidden {
		return s.table.schemaMismatch(
			to,
			"partition %#x has undeclared Thrift columns with names of type %s: create the "+
				"table with the option thrift = {'layout': 'declared', 'comparator': ..., "+
				"'default_validation_class': ...}",
			s.current.Key().Bytes,
			s.table.Schema().Clustering[0].Type,
		)
	}
	if u.Row == nil {
		return nil
	}
	if to.Compact == schema.Sparse {
		s.converter.HiddenRows++
	}
	// Nodes accept such an SSTable as it is, with the nulls that a table has kept from before DROP COMPACT STORAGE.
	if s.table.opts.Descriptor.Version.Native() {
		return nil
	}
	values := row.ReadValues(to.ClusteringTypes(), len(to.Clustering), u.Row.Clustering.Values)
	for i, c := range to.Clustering {
		isShorterName := to.Compact == schema.Dense && i > 0
		if v, _ := values.Next(); v == nil && !isShorterName {
			return fmt.Errorf("%s: partition %#x has a row without a value for clustering column %s, which only a "+
				"COMPACT STORAGE table can store", s.table.opts.Descriptor.File(Data), s.current.Key().Bytes, c.Name)
		}
	}
	return nil
}
