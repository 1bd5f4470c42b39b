package campaign

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"helenus/internal/bytesize"
	"helenus/internal/cql/types"
	"helenus/stress/classic"
	"helenus/stress/gen"
	"helenus/stress/ops"
	"helenus/stress/profile"
	"helenus/stress/report"
)

// Explain estimates sizes from a sample of sampledPartitions partitions. The sample ends early once it has cost
// sampledValues clustering values or sampledBytes of rows, which takes about a second.
const (
	sampledPartitions = 2000
	sampledValues     = 4_000_000
	sampledBytes      = 256 << 20
)

// partitionStats describes a sample of generated partitions.
type partitionStats struct {
	partitions            int
	different             int // distinct keys in the sample
	rowsLow, rowsHigh     int
	rows, bytes, rowBytes float64 // averages
	declaredRows          float64 // the average that the profile asks for
	bytesHigh             int     // size of the largest row
}

// Explain describes the load that a command line would generate, without running it. It contacts a node only for tables
// that the profile does not define.
func Explain(ctx context.Context, s *classic.Settings, env Env) error {
	if env.Now == nil {
		env.Now = time.Now
	}

	c := &Campaign{Settings: s, env: env, out: env.Out}
	defer c.Close()
	if err := c.readProfiles(); err != nil {
		return err
	}

	if c.Command != "user" {
		t := c.standard()
		table, err := t.Table()
		if err != nil {
			return err
		}
		fmt.Fprintf(c.out, "%s\n", strings.Join(c.statements(), "\n"))
		return c.explainTable(ctx, "standard1", table)
	}

	for i := range c.targets {
		t := &c.targets[i]
		if err := c.schemaOf(ctx, t); err != nil {
			return err
		}
		c.warnProfile(t.profile, t.table.Schema)
		fmt.Fprintf(c.out, "%s: table %s\n", t.profile.File, t.table.Schema.FullName())
		if err := c.explainTable(ctx, t.profile.Name, t.table); err != nil {
			return err
		}
	}
	return c.explainOperations()
}

// schemaOf takes a table's definition from the profile, or else reads it from a node.
func (c *Campaign) schemaOf(ctx context.Context, t *target) (err error) {
	t.table.Schema, err = t.profile.Schema()
	if err != nil || t.table.Schema != nil {
		return err
	}
	if c.conn == nil {
		if err := c.connect(ctx); err != nil {
			return fmt.Errorf("%s does not define its table: %w", t.profile.File, err)
		}
	}
	t.table.Schema, err = c.readSchema(ctx, t.profile)
	return err
}

// readSchema reads the definition of a profile's table from a node.
func (c *Campaign) readSchema(ctx context.Context, p *profile.Profile) (s *profile.Schema, err error) {
	for _, name := range p.TableNames() {
		if s, err = ops.ReadSchema(ctx, c.conn, p.KeyspaceName(), name); err == nil {
			break
		}
	}
	return s, err
}

// samplePartitions generates up to count partitions and measures them.
func (c *Campaign) samplePartitions(ctx context.Context, t *ops.Table, count int) (partitionStats, error) {
	g, err := t.Generator()
	if err != nil {
		return partitionStats{}, err
	}
	seeds, err := ops.NewSeeds(c.Population)
	if err != nil {
		return partitionStats{}, err
	}

	s := partitionStats{rowsLow: math.MaxInt}
	keys := map[string]bool{}
	made := 0
	for _, seed := range seeds.Some(count) {
		if err := ctx.Err(); err != nil {
			return s, err
		}
		if g.ValuesGenerated() >= sampledValues || s.rowBytes >= sampledBytes {
			break
		}

		n := g.Partition(seed)
		s.partitions++
		s.rowsLow, s.rowsHigh = min(s.rowsLow, n), max(s.rowsHigh, n)
		s.rows += float64(n)
		s.declaredRows += g.DeclaredRows()

		for row := range min(n, 5) {
			cells := g.Row(row, 1)
			if row == 0 {
				keys[string(types.AppendKey(nil, cells[:len(g.Keys)]))] = true
			}
			bytes := 0
			for _, cell := range cells {
				bytes += len(cell)
			}
			s.rowBytes += float64(bytes)
			s.bytesHigh = max(s.bytesHigh, bytes)
			made++
		}
	}

	s.different = len(keys)
	s.rows /= float64(s.partitions)
	s.declaredRows /= float64(s.partitions)
	s.rowBytes /= float64(made)
	s.bytes = s.rows * s.rowBytes
	return s, nil
}

// shapeWarning describes how the partitions differ from those that the profile declares, or returns "".
func (s *partitionStats) shapeWarning(t *ops.Table) string {
	if s.rows >= 0.8*s.declaredRows {
		return ""
	}
	cause := "some clustering values are duplicates; increase the population or size of those columns"
	if len(t.Schema.Clusterings) > 2 && !t.Varied {
		cause = "like cassandra-stress, this command stops early with three or more clustering columns; add " +
			"\"varied: true\" to the profile to write them all"
	}
	return fmt.Sprintf("partitions have %.0f rows instead of the declared %.0f: %s", s.rows, s.declaredRows, cause)
}

func span(low, high int) string {
	if low == high {
		return fmt.Sprint(low)
	}
	return fmt.Sprintf("%d to %d", low, high)
}

func (c *Campaign) explainTable(ctx context.Context, name string, t *ops.Table) error {
	s, err := c.samplePartitions(ctx, t, sampledPartitions)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	fmt.Fprintf(c.out, "  partitions: %s rows each, %.3g on average; %s per row, at most %s; %s per partition\n",
		span(s.rowsLow, s.rowsHigh), s.rows, bytesize.Format(int64(s.rowBytes)), bytesize.Format(int64(s.bytesHigh)),
		bytesize.Format(int64(s.bytes)))
	if s.partitions < sampledPartitions {
		fmt.Fprintf(c.out, "    from a sample of only %d, because they are slow to generate; that also limits the "+
			"load's rate\n", s.partitions)
	}
	if warning := s.shapeWarning(t); warning != "" {
		fmt.Fprintf(c.out, "  WARNING: %s\n", warning)
	}

	p := &c.Population
	seeds := fmt.Sprintf("%s in sequence", report.Grouped(float64(p.High-p.Low+1), 0))
	if !p.Dist.IsZero() {
		seeds = "random: " + p.Dist.String()
	}
	fmt.Fprintf(c.out, "  population: %s\n", seeds)
	if s.different < s.partitions*9/10 && p.Dist.IsZero() && p.High-p.Low >= sampledPartitions {
		fmt.Fprintf(c.out, "  WARNING: %d seeds produce only %d distinct keys; increase the population of the "+
			"key columns\n", s.partitions, s.different)
	}

	if n := c.Partitions; n > 0 && p.Dist.IsZero() {
		n = min(n, p.High-p.Low+1)
		fmt.Fprintf(c.out, "  total: up to %s rows, %s before overhead and compression\n",
			report.Grouped(s.rows*float64(n), 0), bytesize.Format(int64(s.bytes*float64(n))))
	}

	if c.Command == "user" {
		c.explainInsert(t, s)
	}
	return nil
}

// The default batch size thresholds of a node, in bytes.
const (
	batchWarned  = 5 << 10
	batchRefused = 50 << 10
)

func (c *Campaign) explainInsert(t *ops.Table, s partitionStats) {
	i := &t.Insert
	average := func(spec gen.Spec) (float64, int64, int64) {
		if spec.IsZero() {
			return 1, 1, 1
		}
		d := spec.New()
		low, high := gen.Bounds(d)
		return float64(gen.Average(d)), low, high
	}

	partitions, low, high := average(i.Partitions)
	visits, _, _ := average(i.Visits)
	probability, most := 1.0, 1.0
	if !i.Select.Spec.IsZero() {
		n, _, _ := average(i.Select.Spec)
		probability = i.Select.Share(n)
		_, most = i.Select.Bounds()
	}

	rows := max(partitions*max(s.rows/visits*probability, 1), 1)
	rowsMost := float64(high) * max(math.Ceil(float64(s.rowsHigh)/visits)*most, 1)
	fmt.Fprintf(c.out, "  insert: %s partitions, %.3g rows on average, up to %.3g; %s on average\n    %s\n",
		span(int(low), int(high)), rows, rowsMost, bytesize.Format(int64(rows*s.rowBytes)),
		ops.InsertStatement(t.Schema, i.Condition))

	if rowsMost <= 1 {
		return
	}
	kind := "LOGGED"
	if i.Batch != nil {
		kind = i.Batch.String()
	}
	if t.Schema.IsCounter() {
		kind = "COUNTER"
	}
	fmt.Fprintf(c.out, "    in %s batches\n", kind)

	switch bytes := rows * s.rowBytes; {
	case bytes > batchRefused:
		fmt.Fprintf(c.out, "    WARNING: by default, nodes reject batches over %s (batch_size_fail_threshold)\n",
			bytesize.Format(int64(batchRefused)))
	case bytes > batchWarned:
		fmt.Fprintf(c.out, "    by default, nodes warn about batches over %s\n", bytesize.Format(int64(batchWarned)))
	}
}

func (c *Campaign) explainOperations() error {
	sum := 0.0
	for _, w := range c.Mix {
		sum += w.Share
	}

	fmt.Fprintln(c.out, "operations")
	for _, w := range c.Mix {
		t, short, err := c.operation(w.Name)
		if err != nil {
			return err
		}

		text := ""
		for _, q := range t.profile.Queries {
			if q.Name == short {
				from := "values from any rows of a partition"
				if q.SameRow {
					from = "values from one row"
				}
				text = from + ": " + strings.Join(strings.Fields(q.CQL), " ")
			}
		}
		for _, s := range t.profile.Scans {
			if s.Name == short {
				text = fmt.Sprintf("columns %s of the whole table, %d rows per page", s.Columns, s.PageSize)
			}
		}
		if short == "validate" {
			text = "reads whole or partial partitions and verifies them"
		}

		fmt.Fprintf(c.out, "  %5.1f%%  %s  %s\n", 100*w.Share/sum, w.Name, text)
	}
	return nil
}
