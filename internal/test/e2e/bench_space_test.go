//go:build linux

package e2e

import (
	"cmp"
	"slices"
	"testing"

	"helenus/stress/preset"
)

const (
	spaceTurnovers = 5
	// spaceFlushes is the number of flushes for each time that the table is written over.
	spaceFlushes = 16
)

// TestBenchSpace measures the disk space of a table with size-tiered compaction, whose rows of 1 KiB are overwritten at
// random. The disk is roomy, and each server has finished its compactions whenever its size is taken.
func TestBenchSpace(t *testing.T) {
	benchWanted(t)
	space := newFigure(t, "space", "Bytes on disk per row of 1 KiB")
	b := &bench{size: benchSize{heap: "2g"}, plan: nodePlan(benchSize{})}

	data := table("space", cmp.Or(*diskRowsFlag, 400_000), 1)
	data.Columns = 4
	data.ColumnBytes = 256

	const settings = "memory_limit: 4GiB\n" + helenusPeriodic
	for _, name := range []string{"Helenus", rival()} {
		t.Run(name, func(t *testing.T) {
			b.t = t
			var s *server
			if name == "Helenus" {
				s = newHelenus(t, name, settings, 1)
			} else {
				s = b.newRival(name, cassandraPeriodic, settings)
			}

			b.setup(s, workload(data, preset.Sequential, preset.Insert))
			loaded := b.writeOver(s, data, preset.Sequential, 0)
			space.add("written once", name, loaded[len(loaded)-1])

			var sizes []float64
			for turnover := range uint64(spaceTurnovers) {
				sizes = append(sizes, b.writeOver(s, data, preset.Uniform, 1+turnover)...)
			}

			var sum float64
			for _, size := range sizes {
				sum += size
			}
			space.add("while it is overwritten, on average", name, sum/float64(len(sizes)))
			space.add("while it is overwritten, at most", name, slices.Max(sizes))
			t.Logf("bytes per row: %.0f", sizes)
		})
	}
}

// writeOver writes as many rows as a table has. It returns the table's bytes per row after each flush.
func (b *bench) writeOver(s *server, data preset.Table, order preset.Order, revision uint64) (sizes []float64) {
	cfg := b.config(benchLoad{workload: workload(data, order, preset.Insert)}, s, b.crowd)
	cfg.Workload.Revision = revision
	cfg.Operations = data.Partitions / spaceFlushes

	for flush := range uint64(spaceFlushes) {
		cfg.Workload.First = revision*data.Partitions + flush*cfg.Operations
		b.run(s, cfg)
		s.awaitCompacted()

		bytes := dirBytes(b.t, s.nodes[0].tableDir(b.t, data.Keyspace, data.Name))
		sizes = append(sizes, float64(bytes)/float64(data.Partitions))
	}
	return sizes
}
