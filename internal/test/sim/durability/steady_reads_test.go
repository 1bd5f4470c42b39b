package durability

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/metrics"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// This file has the bounds of TestSteadyState on what a read costs.

const (
	// The journal is one partition, to which each step appends journalRowsPerStep tiny rows. It first deletes all but
	// journalPageRows of the older ones, with one range deletion.
	journalTable       = "journal"
	journalRowsPerStep = 200
	journalPageRows    = 20
)

// readCosts describes the reads of one step.
type readCosts struct {
	indexEntries, journalRows, viewTombstones float64
	indexEntriesTotal                         float64 // of all steps so far
	// viewIsUnreported is set if the view has many tombstones, and the doctor does not offer its alternatives.
	viewIsUnreported bool
}

func readQuantities() []steadyQuantity {
	return []steadyQuantity{
		{"failed queries of the view", 0, func(s *steadySample) float64 { return float64(s.failedViewQueries) }},
		// The memtable has an entry for each job of the step, and each SSTable those that were open at its flush. Those
		// are few, unless a repair or the commit log causes a flush within a step.
		{"jobs: index entries of a query, per job of a step", 5, func(s *steadySample) float64 {
			return s.run.record.reads.indexEntries / float64(s.run.model.scale.jobsPerStep)
		}},
		{"jobs: the same, on average", 2, (*steadySample).meanIndexEntries},
		// Each SSTable may add a partition header, a first row, and two markers.
		{"journal: rows decoded per read", journalPageRows + 4*smallSSTablesMax,
			func(s *steadySample) float64 { return s.run.record.reads.journalRows }},
		{"view: tombstones scanned per query", onlyReported,
			func(s *steadySample) float64 { return s.run.record.reads.viewTombstones }},
		{"view: slow queries that the doctor does not explain", 0, func(s *steadySample) float64 {
			if s.run.record.reads.viewIsUnreported {
				return 1
			}
			return 0
		}},
	}
}

// meanIndexEntries is 0 in the first two days, in which one flush within a step would dominate.
func (s *steadySample) meanIndexEntries() float64 {
	if s.step < 2*stepsPerDay {
		return 0
	}
	return s.run.record.reads.indexEntriesTotal / float64((s.step+1)*s.run.model.scale.jobsPerStep)
}

func journalHead(step int) int { return max(0, step*journalRowsPerStep-journalPageRows) }

func advanceJournal(step int) []steadyWrite {
	return append(
		inBatches("DELETE FROM ks.journal WHERE j = 0 AND k < ?", []int{journalHead(step)}, keyValues),
		inBatches("INSERT INTO ks.journal (j, k) VALUES (0, ?)",
			keyRange(step*journalRowsPerStep, journalRowsPerStep), keyValues)...)
}

// measureReads records the readCosts of a step.
func (s *steadyRun) measureReads(step int) {
	const (
		journal = "SELECT k FROM ks.journal WHERE j = 0 LIMIT "
		open    = " WHERE state = 'open'"
	)
	n := s.Nodes[step%len(s.Nodes)]
	s.Want(n, helenus.Quorum, journal+"1", fmt.Sprint(journalHead(step)))

	costs := readCosts{
		indexEntries:   s.costOf(n, "SELECT k FROM ks.jobs"+open, "table_index_entries", jobsTable),
		journalRows:    s.costOf(n, fmt.Sprint(journal, journalPageRows), "table_rows_decoded", journalTable),
		viewTombstones: s.costOf(n, "SELECT k FROM ks.jobs_by_state"+open, "table_tombstones_scanned", jobsView),
	}
	costs.indexEntriesTotal = s.record.reads.indexEntriesTotal + costs.indexEntries

	// Stale entries are removed as queries pay for it, so the bounds assume one query per 100 writes. A job takes two.
	for range 2 * s.model.scale.jobsPerStep / 100 {
		s.Must(n, helenus.All, "SELECT k FROM ks.jobs"+open)
	}

	isLastOfDay := step%stepsPerDay == stepsPerDay-1
	if isLastOfDay && costs.viewTombstones > float64(n.Config().TombstoneWarn) {
		costs.viewIsUnreported = !strings.Contains(s.Finding(n, "tombstones"), "DROP MATERIALIZED VIEW ks."+jobsView)
	}
	s.record.reads = costs
}

// costOf runs a query on one replica, and returns the most that it adds to a counter of a table on any node.
func (s *steadyRun) costOf(n *sim.Node, query, metric, table string) (cost float64) {
	before := map[*sim.Node]float64{}
	for _, replica := range s.Nodes {
		before[replica] = tableCounter(s.Cluster, replica, metric, table)
	}

	if _, err := s.Query(n, helenus.One, query); err != nil && !isTombstoneFailure(err) {
		s.Errorf("%s: %v", query, err)
	}

	for _, replica := range s.Nodes {
		cost = max(cost, tableCounter(s.Cluster, replica, metric, table)-before[replica])
	}
	return cost
}

// tableCounter returns a counter of a table in the keyspace ks. One that is still 0 may be omitted from the metrics.
func tableCounter(r *harness.Cluster, n *sim.Node, metric, table string) (value float64) {
	all := n.Metrics().Metrics()
	i := slices.IndexFunc(all, func(m metrics.Metric) bool { return m.Name == metric })
	if i < 0 {
		r.Errorf("%s has no metric %s", n.Name(), metric)
		return 0
	}

	all[i].Read(func(v metrics.Value) {
		if slices.Equal(v.Labels, []string{"ks", table}) {
			value = v.Number
		}
	})
	return value
}
