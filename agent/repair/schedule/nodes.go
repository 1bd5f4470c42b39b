package schedule

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/agent/repair/plan"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// Missed records that a node has missed writes to a table for which there are no hints. If Host is the reporting node
// itself, it has dropped writes to Table without acknowledging them or, if Table is zero, has lost acknowledged ones.
type Missed struct {
	Host  helenus.HostID
	Table schema.TableID // zero: any table
	Last  time.Time      // the time of the latest missed write
}

// pollNodes asks each live member whether it is too busy for repair, which nodes have missed writes, and which of its
// tables are under tombstone pressure. It reports whether there are newly missed or lost writes, new tables under
// pressure, or a change in the damaged ranges.
func (s *Scheduler) pollNodes(ctx context.Context, now time.Time) (news bool) {
	s.asked = now
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	type answer struct {
		from helenus.HostID
		report.RepairReadiness
	}
	answers := make(chan answer, len(s.nodes))
	var all sync.WaitGroup
	for host, p := range s.nodes {
		p.overloaded = false
		if !p.downSince.IsZero() {
			continue
		}
		all.Go(func() {
			node, err := s.opts.Members.Node(host.String())
			if err != nil {
				return
			}
			if ready, err := operation.RepairReadiness.Ask(ctx, node, report.Empty{}); err == nil {
				p.overloaded = ready.Overload != ""
				answers <- answer{host, ready}
			}
		})
	}
	all.Wait()
	close(answers)

	underPressure := map[string]bool{}
	damaged := map[string][]int{}
	for ready := range answers {
		if at, p := lastLoss(ready.from, ready.Missed), s.nodes[ready.from]; !at.Equal(p.lostWritesAt) {
			p.lostWritesAt = at
			news = true
		}
		for name, sectors := range ready.Damaged {
			damaged[name] = append(damaged[name], sectors...)
		}
		for _, name := range ready.TombstonePressure {
			underPressure[name] = true
		}
		for _, m := range ready.Missed {
			for host, p := range s.nodes {
				if host.String() == m.HostID && m.Last.After(p.missedWritesAt) &&
					m.Last.Before(now.Add(missedInterval)) {
					p.missedWritesAt, news = m.Last, true
				}
			}
		}
	}

	news = s.noteDamage(damaged) || news
	return s.notePressure(underPressure) || news
}

// lastLoss returns the latest time at which a node reports to have lost writes, or zero.
func lastLoss(host helenus.HostID, reported []report.RepairMissed) (last time.Time) {
	for _, m := range reported {
		if m.HostID == host.String() && !m.Dropped && m.Last.After(last) {
			last = m.Last
		}
	}
	return last
}

// Nodes report in which sectors of the ring they miss data. The exact ranges can be thousands, and the repairs between
// them would each need a time in the metadata.
const sectorCount = 256

// allSectors returns the range of each sector. Their bounds reach sessions as text, so they must be valid tokens.
func allSectors(p token.Partitioner) []token.Range { return plan.Halve(p, token.Whole(), sectorCount) }

// sectorsOf returns the sectors that intersect some ranges.
func sectorsOf(p token.Partitioner, ranges []token.Range) (sectors []int) {
	for sector, r := range allSectors(p) {
		if slices.ContainsFunc(ranges, r.Intersects) {
			sectors = append(sectors, sector)
		}
	}
	return sectors
}

// rangesOf returns the normalized ranges of some sectors.
func rangesOf(p token.Partitioner, sectors []int) (ranges []token.Range) {
	for sector, r := range allSectors(p) {
		if slices.Contains(sectors, sector) {
			ranges = append(ranges, r)
		}
	}
	return token.Normalize(ranges)
}

// noteDamage replaces the damaged ranges with some sectors of the named tables, and reports whether they have changed.
func (s *Scheduler) noteDamage(sectors map[string][]int) (changed bool) {
	before := s.damaged
	s.damaged = map[schema.TableID][]token.Range{}
	v := s.version()
	for _, t := range v.tables {
		if len(sectors) == 0 {
			break
		}
		if damaged := sectors[t.QualifiedName()]; len(damaged) > 0 {
			s.damaged[t.ID] = rangesOf(v.state.Partitioner, damaged)
		}
	}
	return !maps.EqualFunc(before, s.damaged, slices.Equal)
}

// notePressure replaces the set of tables under tombstone pressure with the named ones, and reports whether any of them
// is new.
func (s *Scheduler) notePressure(names map[string]bool) (news bool) {
	before := s.underPressure
	s.underPressure = map[schema.TableID]bool{}
	for _, t := range s.version().tables {
		if len(names) == 0 || !names[t.QualifiedName()] {
			continue
		}
		s.underPressure[t.ID] = true
		if !before[t.ID] {
			s.opts.Log.Info("repairing a table early to release its tombstones or Paxos rounds",
				"table", t.QualifiedName())
			news = true
		}
	}
	return news
}

// readiness is this node's response to pollNodes.
func (s *Scheduler) readiness(ctx context.Context, _ report.Empty) (report.RepairReadiness, error) {
	out := report.RepairReadiness{Runs: s.opts.Host.Runs()}
	if err := s.opts.Host.CheckLoad(); err != nil {
		out.Overload = err.Error()
	}
	for _, t := range s.opts.Host.TombstonePressure(ctx) {
		out.TombstonePressure = append(out.TombstonePressure, t.QualifiedName())
	}
	for t, ranges := range s.opts.Host.Missing() {
		if out.Damaged == nil {
			out.Damaged = map[string][]int{}
		}
		out.Damaged[t.QualifiedName()] = sectorsOf(s.opts.Metadata.State().Partitioner, ranges)
	}
	for _, m := range s.opts.Host.Missed() {
		one := report.RepairMissed{HostID: m.Host.String(), Last: m.Last,
			Dropped: m.Host == s.opts.Self && m.Table != schema.TableID{}}
		if !slices.Contains(out.Missed, one) { // a node's tables share their time
			out.Missed = append(out.Missed, one)
		}
	}
	// If this node has started with a wrong clock, the times above can be earlier. It would then refuse reads until the
	// next regular repair. A time in the future is left out, because no repair can reach it yet.
	if until := s.opts.Host.StaleUntil(); !until.IsZero() && until.Before(s.opts.Now()) {
		out.Missed = append(out.Missed, report.RepairMissed{HostID: s.opts.Self.String(), Last: until})
	}
	return out, nil
}

// clearMissed drops this node's records of missed writes once a later repair has covered them.
func (s *Scheduler) clearMissed() {
	missed := s.opts.Host.Missed()
	if len(missed) == 0 {
		return // avoid building a version, which visits every range of every table
	}
	v := s.version()
	if s.cleared == v {
		return
	}
	s.cleared = v
	repairedAt := map[helenus.HostID]map[schema.TableID]time.Time{}
	for _, m := range missed {
		if repairedAt[m.Host] == nil {
			repairedAt[m.Host] = v.oldestRepairs(m.Host)
		}
		if before := repairedAt[m.Host][m.Table]; before.After(m.Last) {
			s.opts.Host.Repaired(m.Host, m.Table, before)
		}
	}
}

// oldestRepairs returns, for each table, the oldest repair time of a node's ranges. The zero ID maps to the oldest time
// across all tables. The time is zero if some range was never repaired.
func (v *version) oldestRepairs(host helenus.HostID) map[schema.TableID]time.Time {
	out := map[schema.TableID]time.Time{}
	for table, at := range v.base.OldestRepairs(host) {
		out[v.tables[table].ID] = at
	}
	if len(out) > 0 {
		out[schema.TableID{}] = slices.MinFunc(slices.Collect(maps.Values(out)), time.Time.Compare)
	}
	return out
}

// progress fills in the progress of the running repairs. It asks their participants, and ignores the participants that
// do not respond within progressTimeout.
func (s *Scheduler) progress(ctx context.Context, of []report.RepairSession) {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()

	taking := map[string]bool{}
	for _, one := range of {
		for _, at := range one.Participants {
			taking[at] = true
		}
	}

	var mu checked.Mutex
	runs := map[string]*report.RepairRun{}
	var all sync.WaitGroup
	for _, n := range s.opts.Metadata.State().Nodes {
		if !taking[n.Broadcast.Addr().String()] || !s.opts.Members.Alive(n.HostID) {
			continue
		}
		all.Go(func() {
			node, err := s.opts.Members.Node(n.HostID.String())
			if err != nil {
				return
			}
			ready, err := operation.RepairReadiness.Ask(ctx, node, report.Empty{})
			mu.Lock()
			defer mu.Unlock()
			for i := range ready.Runs {
				if err == nil {
					runs[ready.Runs[i].ID] = &ready.Runs[i]
				}
			}
		})
	}
	all.Wait()

	for i := range of {
		of[i].Run = runs[of[i].ID]
	}
}
