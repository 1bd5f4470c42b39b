package sstabletool

import (
	"cmp"
	"context"
	"encoding/csv"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/bytesize"
	"helenus/internal/metrics"
	"helenus/store/row"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// measures are the figures by which partitions are compared.
type measures struct {
	SizeBytes  int64 `json:"size_bytes"` // before compression
	Rows       int64 `json:"rows"`
	Cells      int64 `json:"cells"`
	Tombstones int64 `json:"tombstones"` // of all kinds, including expired data
}

func (m *measures) fields() [4]*int64 {
	return [...]*int64{&m.SizeBytes, &m.Rows, &m.Cells, &m.Tombstones}
}

// partitionStats describes one partition.
type partitionStats struct {
	Key    string `json:"key"`
	KeyHex string `json:"key_hex"`
	Live   bool   `json:"live"` // it has no partition deletion
	Offset int64  `json:"offset"`
	measures
	RowTombstones     int64 `json:"row_tombstones"`
	RangeTombstones   int64 `json:"range_tombstones"` // markers, of which a range has two
	ComplexTombstones int64 `json:"complex_tombstones"`
	CellTombstones    int64 `json:"cell_tombstones"`
	ExpiredRows       int64 `json:"expired_rows"`
	ExpiredCells      int64 `json:"expired_cells"` // except those that expired with their row
}

// partitionsReport describes the partitions of one SSTable.
type partitionsReport struct {
	Path       string `json:"path"`
	Partitions int64  `json:"partitions"`
	Matching   int64  `json:"matching"` // how many reach a threshold
	// Matches has the first matchesMax of them.
	Matches        []partitionStats `json:"matches"`
	Largest        *partitionStats  `json:"largest,omitempty"`
	MostTombstones *partitionStats  `json:"most_tombstones,omitempty"`
	Distribution   []percentile     `json:"distribution"`

	options *partitionsOptions
}

type percentile struct {
	Name string `json:"name"`
	measures
}

// matchesMax limits the partitions that a report holds. Text and CSV list all matches as they are found.
const matchesMax = 1000

type partitionsOptions struct {
	selection
	least          measures // a partition matches if it reaches any of these
	now            int64    // Unix seconds
	sizesOnly, csv bool
}

const csvHeader = "key,keyBinary,live,offset,size,rowCount,cellCount,tombstoneCount,rowTombstoneCount," +
	"rangeTombstoneCount,complexTombstoneCount,cellTombstoneCount,rowTtlExpired,cellTtlExpired,directory"

func (tl *tool) partitionsCmd() *cobra.Command {
	var o partitionsOptions
	var minSize string
	cmd := &cobra.Command{
		Long: `It lists the partitions that reach any of the thresholds, and prints the distribution of sizes, rows, cells
and tombstones. Each SSTable is examined by itself, so a partition in several SSTables is larger in total.`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			if err := o.finish(cmd, minSize); err != nil {
				return err
			}
			if o.csv && tl.Output != "text" {
				return cli.Usagef("--csv cannot be combined with --output %s", tl.Output)
			}

			progress := io.Discard
			if tl.Output == "text" {
				progress = tl.Out
			}
			if o.csv {
				fmt.Fprintln(tl.Out, csvHeader)
			}

			return tl.forEach(cmd.Context(), paths, func(at transfer.Location) (result, error) {
				r := &partitionsReport{Path: dataPath(at), Matches: []partitionStats{}, options: &o}
				return r, tl.with(at, func(t *sstable.Table) error { return r.fill(cmd.Context(), t, progress) })
			})
		},
	}

	o.addFlags(cmd)
	f := cmd.Flags()
	f.StringVarP(&minSize, "min-size", "t", "", "List partitions of at least this uncompressed size, such as 100MiB")
	f.Int64VarP(&o.least.Rows, "min-rows", "w", 0, "List partitions with at least this many rows")
	f.Int64VarP(&o.least.Cells, "min-cells", "c", 0, "List partitions with at least this many cells")
	f.Int64Var(&o.least.Tombstones, "min-tombstones", 0, "List partitions with at least this many tombstones (-o)")
	f.Int64Var(&o.now, "current-timestamp", 0, "Count what has expired at this Unix time in seconds (-u; default: now)")
	f.BoolVarP(&o.sizesOnly, "partitions-only", "y", false, "Print only sizes, without rows, cells and tombstones")
	f.BoolVarP(&o.csv, "csv", "m", false, "Print only the matching partitions, as CSV")
	return tl.addSearchFlags(cmd)
}

// finish checks the flags and applies their defaults.
func (o *partitionsOptions) finish(cmd *cobra.Command, minSize string) error {
	var ok bool
	o.least.SizeBytes, ok = bytesize.Parse(minSize)
	if !ok && cmd.Flags().Changed("min-size") {
		return cli.Usagef("invalid --min-size %q; use a number of bytes or a size such as 100MiB", minSize)
	}
	none := true
	for i, flag := range []string{"min-size", "min-rows", "min-cells", "min-tombstones"} {
		switch least := o.least.fields()[i]; {
		case *least < 0:
			return cli.Usagef("--%s must not be negative", flag)
		case *least > 0 || cmd.Flags().Changed(flag):
			none = false
		default:
			*least = math.MaxInt64
		}
	}
	if none && (o.csv || len(o.keys) > 0) {
		o.least.SizeBytes = 0 // nothing would be listed otherwise
	}
	if o.now == 0 {
		o.now = time.Now().Unix()
	}
	return nil
}

// fill reads an SSTable, and prints the matching partitions to w as it finds them.
func (r *partitionsReport) fill(ctx context.Context, t *sstable.Table, w io.Writer) error {
	o := r.options
	if !o.csv {
		printf(w, "\nProcessing %s (%s uncompressed, %s on disk)\n", r.Path, bytesize.Format(t.DataBytes()),
			bytesize.Format(t.StoredBytes()))
	}

	var d distribution
	err := o.each(ctx, t, func(p partition) error {
		var s partitionStats
		if err := s.read(ctx, p, o.now); err != nil {
			return err
		}
		r.Partitions++
		d.add(&s.measures)

		named := func() *partitionStats {
			named := s
			named.Key, named.KeyHex = t.Schema().FormatKey(p.Key().Bytes), hex.EncodeToString(p.Key().Bytes)
			return &named
		}
		if r.Largest == nil || s.SizeBytes > r.Largest.SizeBytes {
			r.Largest = named()
		}
		if s.Tombstones > 0 && (r.MostTombstones == nil || s.Tombstones > r.MostTombstones.Tombstones) {
			r.MostTombstones = named()
		}

		if l := &o.least; s.SizeBytes < l.SizeBytes && s.Rows < l.Rows && s.Cells < l.Cells &&
			s.Tombstones < l.Tombstones {
			return nil
		}
		return r.addMatch(w, named())
	})

	r.Distribution = d.percentiles()
	return err
}

func (r *partitionsReport) addMatch(w io.Writer, s *partitionStats) error {
	r.Matching++
	if r.Matching <= matchesMax {
		r.Matches = append(r.Matches, *s)
	}
	if !r.options.csv {
		_, err := fmt.Fprintf(w, "  Partition: %s\n", cli.SingleLine(s.describe(r.options.sizesOnly)))
		return err
	}
	record := []string{s.Key, s.KeyHex, strconv.FormatBool(s.Live)}
	for _, n := range []int64{s.Offset, s.SizeBytes, s.Rows, s.Cells, s.Tombstones, s.RowTombstones, s.RangeTombstones,
		s.ComplexTombstones, s.CellTombstones, s.ExpiredRows, s.ExpiredCells} {
		record = append(record, strconv.FormatInt(n, 10))
	}
	return csv.NewWriter(w).WriteAll([][]string{append(record, r.Path)})
}

func (r *partitionsReport) print(w io.Writer) {
	if r.options.csv {
		return
	}
	sizesOnly := r.options.sizesOnly
	printf(w, "Summary of %s:\n", r.Path)
	if r.Matching > 0 {
		printf(w, "  %d partitions match\n", r.Matching)
	}
	if r.Largest != nil {
		printf(w, "  Largest: %s\n", r.Largest.describe(sizesOnly))
	}
	if r.MostTombstones != nil && !sizesOnly {
		printf(w, "  Most tombstones: %s\n", r.MostTombstones.describe(false))
	}
	line := func(name string, cells ...any) {
		if sizesOnly {
			cells = cells[:1]
		}
		printf(w, "  %-5s %s\n", name, fmt.Sprintf(strings.Repeat(" %20v", len(cells)), cells...))
	}
	line("", "Partition size", "Row count", "Cell count", "Tombstone count")
	for _, p := range r.Distribution {
		line(p.Name, bytesize.Format(p.SizeBytes), p.Rows, p.Cells, p.Tombstones)
	}
	line("count", r.Partitions)
}

// read counts the contents of a partition. now is in Unix seconds.
func (s *partitionStats) read(ctx context.Context, p partition, now int64) error {
	s.Live = p.Deletion().IsLive()
	if static := p.StaticRow(); static != nil {
		if err := s.addCells(static, now); err != nil {
			return err
		}
	}

	for {
		u, err := p.Next()
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if u == nil {
			break
		}

		if u.Marker != nil {
			s.RangeTombstones++
			continue
		}

		s.Rows++
		if !u.Row.Deletion.IsLive() {
			s.RowTombstones++
		}
		if l := u.Row.Liveness; !l.IsEmpty() && !l.IsLive(now) {
			s.ExpiredRows++
		}
		if err := s.addCells(u.Row, now); err != nil {
			return err
		}
	}

	start, read := p.Offsets()
	s.Offset, s.SizeBytes = start, read+1-start // the byte that ends the partition is never read
	s.Tombstones = s.RowTombstones + s.RangeTombstones + s.ComplexTombstones + s.CellTombstones + s.ExpiredRows +
		s.ExpiredCells
	return nil
}

func (s *partitionStats) addCells(r *row.Row, now int64) error {
	s.ComplexTombstones += int64(len(r.Complex))
	return r.EachPiece(func(cells []row.Cell) error {
		s.Cells += int64(len(cells))
		for i := range cells {
			if c := &cells[i]; c.Flags&row.Tombstone != 0 {
				s.CellTombstones++
			} else if !c.IsLive(now) && c.TTL != r.Liveness.TTL {
				s.ExpiredCells++
			}
		}
		return nil
	})
}

func (s *partitionStats) describe(sizeOnly bool) string {
	state := "live"
	if !s.Live {
		state = "not live"
	}
	text := fmt.Sprintf("'%s' (%s) %s, size: %s", s.Key, s.KeyHex, state, bytesize.Format(s.SizeBytes))
	if sizeOnly {
		return text
	}
	return text + fmt.Sprintf(", rows: %d, cells: %d, tombstones: %d (row:%d, range:%d, complex:%d, cell:%d, "+
		"row-TTLd:%d, cell-TTLd:%d)", s.Rows, s.Cells, s.Tombstones, s.RowTombstones, s.RangeTombstones,
		s.ComplexTombstones, s.CellTombstones, s.ExpiredRows, s.ExpiredCells)
}

// distribution summarizes the measures of many partitions in constant space.
type distribution struct {
	histograms [4]metrics.Histogram
	least      measures
}

func (d *distribution) add(m *measures) {
	for i, v := range m.fields() {
		if least := d.least.fields()[i]; !d.histograms[i].Used() || *v < *least {
			*least = *v
		}
		d.histograms[i].Record(*v)
	}
}

func (d *distribution) percentiles() []percentile {
	at := func(quantile float64) (m measures) {
		for i, v := range m.fields() {
			s := d.histograms[i].Snapshot()
			*v = s.Percentile(quantile)
		}
		return m
	}
	return []percentile{{"~p50", at(.5)}, {"~p75", at(.75)}, {"~p90", at(.9)}, {"~p95", at(.95)}, {"~p99", at(.99)},
		{"~p999", at(.999)}, {"min", d.least}, {"max", at(1)}}
}
