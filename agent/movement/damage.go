package movement

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// A source that has lost data counts as down in the affected ranges, and only there. See "Damaged sources" in
// docs/design/movement.md.

// damage has the ranges of a table that a source refuses. They are normalized.
type damage struct {
	// missing are the ranges in which it has lost rows or Paxos state. It will discard what is left there.
	missing []token.Range
	// stale are the ranges in which it lacks recent writes, cannot open an SSTable, or has I/O errors that may pass.
	// What it has there is still needed.
	stale []token.Range
}

// locateDamage asks the live sources in damaged where they have lost data. One that does not respond keeps its entry.
func (m *Mover) locateDamage(ctx context.Context, s *meta.State, damaged map[origin]damage) {
	inOrder := func(a, b origin) int {
		return cmp.Or(bytes.Compare(a.from[:], b.from[:]), bytes.Compare(a.table[:], b.table[:]))
	}
	for _, k := range slices.SortedFunc(maps.Keys(damaged), inOrder) {
		n := s.Node(k.from)
		if n == nil || !m.opts.Members.Alive(k.from) {
			continue
		}
		// A copy needs the Paxos state of a range as well as its rows.
		tables := []schema.TableID{k.table}
		if paxos := s.Schema.Find("system", "paxos"); paxos != nil {
			tables = append(tables, paxos.ID)
		}
		losses, err := m.opts.Streams.Losses(ctx, wire.Target{ID: n.HostID, Addr: n.Broadcast}, tables...)
		if err != nil {
			m.opts.Log.Warn("cannot find out where a source has lost data", "error", err)
			continue
		}
		var d damage
		for _, l := range losses {
			d.missing = token.Normalize(slices.Concat(d.missing, l.Missing))
			d.stale = token.Normalize(slices.Concat(d.stale, l.Stale))
		}
		damaged[k] = d
	}
}

// stretch is some ranges of a piece in which the same sources are damaged.
type stretch struct {
	ranges         []token.Range // normalized, and not empty
	missing, stale []*ring.Node
}

// splitByDamage divides some normalized ranges of a piece into stretches.
func splitByDamage(p piece, ranges []token.Range, damaged map[origin]damage) []stretch {
	if len(ranges) == 0 {
		return nil
	}
	stretches := []stretch{{ranges: ranges}}
	if len(damaged) == 0 {
		return stretches
	}
	for _, n := range candidatesOf(p.copy) {
		d := damaged[origin{p.table.ID, n.HostID}]
		var next []stretch
		for _, x := range stretches {
			rest := token.Subtract(x.ranges, d.missing)
			with := []*ring.Node{n}
			next = append(next,
				stretch{token.Subtract(rest, d.stale), x.missing, x.stale},
				stretch{token.Intersection(rest, d.stale), x.missing, slices.Concat(x.stale, with)},
				stretch{token.Intersection(x.ranges, d.missing), slices.Concat(x.missing, with), x.stale})
		}
		stretches = slices.DeleteFunc(next, func(x stretch) bool { return len(x.ranges) == 0 })
	}
	return stretches
}

// candidatesOf returns the nodes that a fetch may use as sources.
func candidatesOf(c *ring.RangeFetch) (nodes []*ring.Node) {
	if c.Handover != nil {
		return c.Handover.From
	}
	for _, g := range c.From {
		nodes = append(nodes, g.Nodes...)
	}
	return nodes
}

func setOfNodes(nodes ...[]*ring.Node) nodeSet {
	all := slices.Concat(nodes...)
	return func(id helenus.HostID) bool {
		return slices.ContainsFunc(all, func(n *ring.Node) bool { return n.HostID == id })
	}
}

// intactSources is sourcesAmong for a stretch, plus this node if it keeps the range. It also returns the donors that
// still count as such.
//
// A donor is not waited for where it misses data, because it would discard that data anyway. If an operator has
// declared a dead replica of the range lost, the sources that miss data count as lost too, as long as an intact one
// remains. Their data is never used, because it may have deleted rows.
func (m *Mover) intactSources(p piece, x stretch, lost nodeSet) (sources, donors []*ring.Node, err error) {
	alive := nodeSet(m.opts.Members.Alive)
	isMissing, isDamaged := setOfNodes(x.missing), setOfNodes(x.missing, x.stale)
	gives := nodeSet(func(id helenus.HostID) bool { return alive(id) && !isDamaged(id) })
	c := *p.copy
	c.Donors = isMissing.missing(c.Donors)
	candidates := candidatesOf(&c)
	dead := alive.missing(candidates)
	hasIntact := slices.ContainsFunc(candidates, gives.has)
	accepted := lost
	if lost != nil && hasIntact && slices.ContainsFunc(dead, lost.has) {
		accepted = func(id helenus.HostID) bool { return lost(id) || isMissing(id) }
	}
	sources, err = sourcesAmong(&c, accepted, gives)
	if len(sources) > 0 && keepsRange(&c) && !isDamaged.has(c.To) {
		sources = append(sources, c.To)
	}
	assert.That(!slices.ContainsFunc(sources, isDamaged.has), "movement: a source is chosen where it has lost data")
	if err == nil || len(x.missing)+len(x.stale) == 0 {
		return sources, c.Donors, err
	}
	lack := &damagedSourcesError{stretch: x, dead: dead}
	if c.Handover != nil { // a refetch would log this every few seconds, and has no flag for it
		m.logLack(p.table, x)
		if len(dead) > 0 && hasIntact && len(x.stale) == 0 {
			lack.loseWrites = loseWritesCommand(m.opts.Metadata.State(), dead[0])
		}
	}
	return nil, nil, lack
}

// loggedRangesMax limits how many ranges logLack names.
const loggedRangesMax = 20

func (m *Mover) logLack(t *schema.Table, x stretch) {
	by := m.opts.Metadata.State().Partitioner
	var ranges []string
	for _, r := range x.ranges[:min(len(x.ranges), loggedRangesMax)] {
		ranges = append(ranges, fmt.Sprintf("(%s,%s]", by.Format(r.Left), by.Format(r.Right)))
	}
	m.opts.Log.Warn("too few intact replicas; the logs of the damaged ones name the partitions",
		"table", t.QualifiedName(), "damaged", addresses(slices.Concat(x.missing, x.stale)), "tokens", ranges)
}

// loseWritesCommand returns the command that lets the current movement do without a dead node.
func loseWritesCommand(s *meta.State, dead *ring.Node) string {
	if slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool { return n.Replaces == dead.HostID }) {
		return "ctl bootstrap resume --lose-writes"
	}
	return "ctl removenode --lose-writes " + dead.HostID.String()
}

// damagedSourcesError reports that some ranges have too few intact sources. Its text is published through gossip, so it
// is short, and names no token, which can reveal a key.
type damagedSourcesError struct {
	stretch
	dead []*ring.Node
	// loseWrites is the command that takes the remaining intact copy, or "".
	loseWrites string
}

func (e *damagedSourcesError) Error() string {
	damaged := strings.Join(addresses(slices.Concat(e.missing, e.stale)), ", ")
	problem := "has lost data"
	if len(e.missing) == 0 { // I/O errors may pass, and "lost" would invite a needless rejoin
		problem = "cannot read data, or lacks recent writes,"
	}
	text := damaged + " " + problem + " in ranges without enough other sources"
	if len(e.dead) > 0 {
		text += fmt.Sprintf(", and %s is down", strings.Join(addresses(e.dead), ", "))
	}
	if e.loseWrites == "" {
		return text + "; see ctl recover on " + damaged
	}
	return text + ". First see ctl recover there. If the data cannot return, take the intact copy, which may lack " +
		"writes: " + e.loseWrites
}

// isDamage reports whether a copy has failed because a source is corrupt or has lost data.
func isDamage(err error) bool {
	_, lacksSources := errors.AsType[*damagedSourcesError](err)
	return lacksSources || stream.IsCorrupt(err)
}
