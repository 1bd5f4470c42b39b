package chain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// This file decides whether one time can be restored. The model in model_test.go checks these rules.

// Query selects what to restore.
type Query struct {
	// Time is in Unix seconds; the restore has the writes from before it. Zero selects the newest time that can be
	// restored. For a table or keyspace that was dropped, that is the time of the DROP. The second after the DROP of a
	// table also selects that table, even if another one has taken its name.
	Time            int64
	Keyspace, Table string // empty selects all
	// Datacenters limits the datacenters that must have a majority of backed-up replicas. Empty means the datacenters
	// that were backed up at the time.
	Datacenters []string
}

func (q Query) selects(t layoutTable) bool {
	keyspaceMatches := q.Keyspace == "" || q.Keyspace == t.Keyspace
	nameMatches := q.Table == "" || q.Table == t.Name
	return keyspaceMatches && nameMatches
}

// foundIn reports whether the table or keyspace that q names exists in l.
func (q Query) foundIn(l *layout) bool {
	return q.Keyspace == "" || slices.ContainsFunc(l.Tables, q.selects)
}

func (q Query) target() string { return strings.TrimSuffix(q.Keyspace+"."+q.Table, ".") }

// noEpochMax ignores no metadata.
const noEpochMax = meta.Epoch(math.MaxUint64)

// cut is all chains as of one time.
type cut struct {
	time     int64
	epochMax meta.Epoch
	state    entry // the newest metadata that any node had applied
	layout   *layout
	sources  []*source // parallel to layout.Nodes; nil if the node's archive does not reach the time
}

// source is one chain in a cut.
type source struct {
	moment
	applied *layout // the metadata that this node had applied, which may be older than the cut's
}

// cover is what one chain knows of a table at the time of a cut.
type cover struct {
	bases  Coverage      // the zero value if the node had no rows of the table
	broken []token.Range // it knows nothing of these
}

// cut returns the chains as of a time, or nil if none reaches it.
func (c *Catalog) cut(ctx context.Context, time int64, epochMax meta.Epoch) (_ *cut, err error) {
	x := &cut{time: time, epochMax: epochMax}
	moments := map[helenus.HostID]moment{}
	for _, one := range c.chains {
		if m, ok := one.at(time, epochMax); ok {
			moments[one.host] = m
			if m.state.epoch > x.state.epoch {
				x.state = m.state
			}
		}
	}
	if len(moments) == 0 {
		return nil, nil
	}

	x.layout, err = c.layout(ctx, x.state.content)
	if err != nil {
		return nil, err
	}
	x.sources = make([]*source, len(x.layout.Nodes))
	for i, n := range x.layout.Nodes {
		m, ok := moments[n.Host]
		if !ok {
			continue
		}
		applied, err := c.layout(ctx, m.state.content)
		if IsLost(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		x.sources[i] = m.source(applied)
	}
	return x, nil
}

// source returns nil if the chain lacks a system table, which can hold the only copy of a write to any other table.
func (m moment) source(applied *layout) *source {
	for _, id := range [...]schema.TableID{applied.Paxos, applied.Batches} {
		if m.coverage(id).Oldest() == nil {
			return nil
		}
	}
	return &source{m, applied}
}

// cover returns what the source knows of a table in the layout l, or nil if it knows nothing.
func (s *source) cover(t *layoutTable, l *layout) *cover {
	if s == nil {
		return nil
	}
	if s.applied != l {
		// A node serves no request for a table until it has applied the CREATE TABLE or the last TRUNCATE. Before
		// that it has acknowledged no write that counts, so it is as good a replica as one that has no rows.
		known := s.applied.table(t.ID)
		if known == nil && t.Filled {
			return nil
		} else if known == nil {
			return &cover{}
		}
	}
	if bases := s.coverage(t.ID); len(bases.Slices) > 0 {
		return &cover{bases, bases.unknown()}
	}
	return nil
}

func (c *cover) knows(r token.Range) bool {
	return c != nil && !slices.ContainsFunc(c.broken, r.Intersects)
}

// checkCovers returns why a cut cannot restore what q selects, or nil if it can.
func (c *cut) checkCovers(q Query) error {
	if c == nil {
		return errors.New("the commit log archive does not cover that time")
	}
	if !q.foundIn(c.layout) {
		return fmt.Errorf("the backup has no table in %s (give names without quotes, and a table instead of its view)",
			q.target())
	}
	for _, dc := range q.Datacenters {
		if !slices.ContainsFunc(c.layout.Nodes, func(n layoutNode) bool { return string(n.Datacenter) == dc }) {
			return fmt.Errorf("the cluster had no datacenter %q", dc)
		}
	}

	// Tables of one placement mostly have the same coverage, which needs to be checked only once.
	checked := map[string]bool{}
	covers := make([]*cover, len(c.sources))
	var signature []byte
	for i := range c.layout.Tables {
		t := &c.layout.Tables[i]
		if !q.selects(*t) {
			continue
		}

		signature = append(signature[:0], byte(t.Placement), byte(t.Placement>>8))
		for n, s := range c.sources {
			covers[n] = s.cover(t, c.layout)
			if covers[n] == nil {
				signature = append(signature, '-')
			} else {
				signature = append(signature, '+')
				if covers[n].broken != nil {
					signature = fmt.Append(signature, covers[n].broken)
				}
			}
		}

		if checked[string(signature)] {
			continue
		}
		checked[string(signature)] = true
		if err := c.checkMajority(q, &c.layout.Placements[t.Placement], covers); err != nil {
			return fmt.Errorf("table %s: %w", t.Table, err)
		}
	}
	return nil
}

// checkMajority returns an error that describes the ranges for which no majority of the replicas is backed up, or nil
// if there are none. A majority in each datacenter intersects every quorum, whether local or not.
func (c *cut) checkMajority(q Query, p *placement, covers []*cover) error {
	short, missing := 0, map[string]bool{}
	surplus := map[helenus.Datacenter]int{} // replicas that are backed up, less those that are not
	for _, r := range p.Ranges {
		clear(surplus)
		group := func(n uint16) (dc helenus.Datacenter) {
			if p.PerDatacenter {
				dc = c.layout.Nodes[n].Datacenter
			}
			return dc
		}

		for _, n := range r.Replicas {
			if p.PerDatacenter && !c.layout.includes(q, group(n)) {
				continue
			}
			surplus[group(n)]--
			if covers[n].knows(r.Range) {
				surplus[group(n)] += 2
			}
		}

		lacks := false
		for _, n := range r.Replicas {
			if count, counted := surplus[group(n)]; counted && count <= 0 && !covers[n].knows(r.Range) {
				lacks = true
				missing[c.layout.Nodes[n].String()] = true
			}
		}
		if lacks {
			short++
		}
	}
	if short == 0 {
		return nil
	}

	hosts := slices.Sorted(maps.Keys(missing))
	if len(hosts) > 5 {
		hosts = append(hosts[:5], fmt.Sprintf("%d more", len(hosts)-5))
	}
	why := fmt.Sprintf("%d of %d token ranges lack a backup from a majority of their replicas (missing: %s)", short,
		len(p.Ranges), strings.Join(hosts, ", "))
	if len(surplus) > 1 {
		why += "; --datacenters can leave out a datacenter"
	}
	return errors.New(why)
}

// boundaries returns, in ascending order, every second s for which a restore to s may differ from one to s+1 in whether
// it is possible. All times in (boundaries[i-1], boundaries[i]] thus have the same outcome.
func (c *Catalog) boundaries() (out []int64) {
	for _, one := range c.chains {
		for i := range one.runs {
			r := &one.runs[i]
			if !one.misdated(i) {
				out = one.appendBoundaries(append(out, r.start, r.seal), r)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// appendBoundaries leaves out the metadata and base backups that change no coverage, which are most.
func (c *chain) appendBoundaries(out []int64, r *run) []int64 {
	var content meta.Epoch
	for _, s := range c.states {
		if r.holds(s.end, s.start) && s.content != content {
			out = append(out, s.start)
			content = s.content
		}
	}
	for table := range c.bases { // a break changes nothing in a table without base backups
		out = c.appendTableBoundaries(out, r, table)
	}
	return out
}

// Window is a stretch of time in which every second can be restored. From and To are inclusive Unix seconds.
type Window struct{ From, To int64 }

func (w Window) holds(time int64) bool { return w.From <= time && time <= w.To }

// Windows returns the times at which everything that q selects can be restored, oldest first. It ignores q.Time.
func (c *Catalog) Windows(ctx context.Context, q Query) (out []Window, err error) {
	boundaries := c.boundaries()
	for i := 1; i < len(boundaries); i++ {
		x, err := c.cut(ctx, boundaries[i], noEpochMax)
		switch {
		case err != nil && !IsLost(err):
			return nil, err
		case x.checkCovers(q) != nil:
		case len(out) > 0 && out[len(out)-1].To == boundaries[i-1]:
			out[len(out)-1].To = boundaries[i]
		default:
			out = append(out, Window{boundaries[i-1] + 1, boundaries[i]})
		}
	}
	return out, nil
}

// Newest returns the newest time at which everything that q selects can be restored, or 0 if there is none. It ignores
// q.Time. laterCause says why a later time cannot be restored although some node has archived it; it may be "".
func (c *Catalog) Newest(ctx context.Context, q Query) (time int64, laterCause string, err error) {
	n, err := c.newest(ctx, q)
	if n.cut != nil {
		time = n.time
	}
	return time, n.laterCause, err
}

// newestCut is the newest cut that can be restored.
type newestCut struct {
	*cut              // nil if there is none
	laterCause string // why the second after it cannot be restored, although some node has archived it
	// reach is the newest time that any node has archived and at which the selected tables existed.
	reach int64
}

func (c *Catalog) newest(ctx context.Context, q Query) (n newestCut, _ error) {
	newestWhy, found := "", false // the newest obstacle, preferably from a time at which the tables existed
	for _, time := range slices.Backward(c.boundaries()) {
		x, err := c.cut(ctx, time, noEpochMax)
		if err != nil && !IsLost(err) {
			return n, err
		}
		n.reach = max(n.reach, time)
		if x != nil && !q.foundIn(x.layout) {
			n.reach = 0
		}
		gap := x.checkCovers(q)
		if gap == nil {
			n.cut = x
			return n, nil
		}
		n.laterCause = gap.Error()
		if x == nil {
			continue
		}
		if newestWhy == "" || (!found && q.foundIn(x.layout)) {
			newestWhy, found = n.laterCause, q.foundIn(x.layout)
		}
	}
	n.laterCause = cmp.Or(newestWhy, "no node has archived its commit log yet")
	return n, nil
}

// Drop says when a table was dropped.
type Drop struct {
	Table Table
	Time  int64 // in Unix seconds

	epoch meta.Epoch // the first one without the table
}

// Drops lists the tables that were dropped, or replaced by a restore, while the backup ran, oldest first.
func (c *Catalog) Drops(ctx context.Context) (out []Drop, err error) {
	var states []entry
	for _, one := range c.chains {
		states = append(states, one.states...)
	}
	slices.SortFunc(states, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.content, b.content), cmp.Compare(a.start, b.start))
	})

	var before *layout
	for _, s := range slices.CompactFunc(states, func(a, b entry) bool { return a.content == b.content }) {
		l, err := c.layout(ctx, s.content)
		if IsLost(err) {
			continue
		} else if err != nil {
			return nil, err
		}

		if before != nil {
			exists := map[schema.TableID]bool{}
			for _, t := range l.Tables {
				exists[cmp.Or(t.FirstID, t.ID)] = true
			}
			for _, t := range before.Tables {
				if !exists[cmp.Or(t.FirstID, t.ID)] {
					out = append(out, Drop{t.Table, s.start, s.content})
				}
			}
		}
		before = l
	}
	return out, nil
}
