package chain

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/commitlog"
)

// Plan says which objects make up a restore.
type Plan struct {
	Point    Point
	Tables   []Table
	Parts    []*Part
	Warnings []string
	// Lost describes the missing or corrupt objects for which the plan does without a chain.
	Lost []string
}

// Point identifies a Plan in a few bytes per node, so that it fits into the cluster metadata. Catalog.Part expands it.
type Point struct {
	Time     int64      // in Unix seconds
	Epoch    meta.Epoch // of the metadata at that time
	EpochMax meta.Epoch // later metadata is ignored; see Query.Time
	Query    Query
	States   []string // the names of some copies of the metadata
	Chains   []PointChain
	History  int `json:",omitzero"` // 0 for FirstHistory
}

// PointChain identifies one Part.
type PointChain struct {
	Host   helenus.HostID
	Last   uint64 // the chain's length when the plan was made
	Digest string
}

// Hosts lists the nodes whose chains the restore uses.
func (p Point) Hosts() (out []helenus.HostID) {
	for _, c := range p.Chains {
		out = append(out, c.Host)
	}
	return out
}

// Part is what one chain contributes to a restore.
type Part struct {
	Host   helenus.HostID
	Epoch  meta.Epoch // the newest metadata that the node had applied
	Tables []TablePart
	// Paxos and Batches are the node's system.paxos and system.batches. They have no Ranges.
	Paxos, Batches TablePart
	Chunks         []Chunk // in log order
}

// TablePart is one node's copy of one table: some SSTables, and the updates in the log that Replays selects.
type TablePart struct {
	ID schema.TableID
	// Ranges are ascending and do not wrap. Rows outside them must not be used: the node was no replica there, so they
	// may have been deleted since.
	Ranges []token.Range
	Files  []File
	From   commitlog.Position
	// Starts is set if the ranges have different base backups. It is in token order, and From is its earliest position.
	Starts []Start `cbor:",omitzero"`
}

// Chunk is one object of the commit log archive.
type Chunk struct {
	Name string
	Size int64 // in bytes, compressed
}

func (p *Part) all() []TablePart { return append(slices.Clip(p.Tables), p.Paxos, p.Batches) }

func (p *Part) digest() string {
	sum := sha256.Sum256(codec.Append(nil, p))
	return hex.EncodeToString(sum[:8])
}

// UnrestorableError reports that a time cannot be restored.
type UnrestorableError struct {
	Time  int64 // 0 if no time at all can be restored
	Cause string
	// Before and After are the nearest times that can be restored, or 0.
	Before, After int64
}

// FormatTime formats Unix seconds as ctl restore accepts them.
func FormatTime(second int64) string { return time.Unix(second, 0).UTC().Format(time.RFC3339) }

func (e *UnrestorableError) Error() string {
	if e.Time == 0 {
		return "cannot restore to any time: " + e.Cause
	}
	var nearest []string
	for _, t := range []int64{e.Before, e.After} {
		if t != 0 {
			nearest = append(nearest, FormatTime(t))
		}
	}
	remedy := "no other time can be restored either"
	if len(nearest) > 0 {
		remedy = "the nearest restorable time is " + strings.Join(nearest, " or ")
	}
	return fmt.Sprintf("cannot restore to %s: %s; %s", FormatTime(e.Time), e.Cause, remedy)
}

// Plan plans a restore from what Refresh has read. It returns an *UnrestorableError if the backup cannot meet its
// guarantees for that time. It checks that every object in the plan exists, and leaves out any chain that is missing an
// object.
func (c *Catalog) Plan(ctx context.Context, q Query) (*Plan, error) {
	x, err := c.choose(ctx, q)
	if err != nil {
		return nil, err
	}

	plan := &Plan{Point: Point{Time: x.time, EpochMax: x.epochMax, Query: q}}
	if c.History != FirstHistory {
		plan.Point.History = c.History
	}
	lost, err := c.nameStates(ctx, &plan.Point)
	if err != nil {
		return nil, err
	}
	if plan.Point.Epoch < x.state.epoch { // older metadata would not match the layout
		return nil, fmt.Errorf("cannot restore to %s: the metadata of epoch %d: %w", FormatTime(x.time), x.state.epoch,
			bucket.ErrNotFound)
	}

	parts := make([]*Part, len(x.sources))
	errs := forChains(len(x.sources), func(n int) (err error) {
		if s := x.sources[n]; s != nil && lost[s.host] != nil { // it may have purged by repairs that no other chain has
			return lost[s.host]
		}
		parts[n], err = x.part(ctx, c.bucket, q, n)
		if err != nil || parts[n] == nil {
			return err
		}
		return c.checkFiles(ctx, parts[n])
	})

	for n, s := range x.sources {
		part, err := parts[n], errs[n]
		switch {
		case IsLost(err):
			x.sources[n] = nil
			if gap := x.checkCovers(q); gap != nil {
				return nil, fmt.Errorf("cannot restore to %s: %w; without that node, %w", FormatTime(x.time), err, gap)
			}
			plan.Lost = append(plan.Lost, err.Error())
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("the backup of node %s is not used: %v", s.host, err))
		case err != nil:
			return nil, err
		case part != nil:
			plan.Parts = append(plan.Parts, part)
			plan.Point.Chains = append(plan.Point.Chains, PointChain{s.host, s.last, part.digest()})
		}
	}

	x.describe(q, plan)
	return plan, nil
}

// describe lists the tables of a plan, and warns of what it may lack.
func (c *cut) describe(q Query, plan *Plan) {
	replicas := map[uint16]map[uint16]bool{} // by placement, its nodes in the datacenters of q
	incomplete := map[uint16]bool{}          // the nodes whose chains do not cover all of a table
	for _, t := range c.layout.Tables {
		if !q.selects(t) {
			continue
		}

		if replicas[t.Placement] == nil {
			replicas[t.Placement] = map[uint16]bool{}
			for _, r := range c.layout.Placements[t.Placement].Ranges {
				for _, n := range r.Replicas {
					if c.layout.includes(q, c.layout.Nodes[n].Datacenter) {
						replicas[t.Placement][n] = true
					}
				}
			}
		}

		for n := range replicas[t.Placement] {
			if v := c.sources[n].cover(&t, c.layout); v == nil || len(v.broken) > 0 {
				incomplete[n] = true
			}
		}

		if len(replicas[t.Placement]) > 0 {
			plan.Tables = append(plan.Tables, t.Table)
		} else {
			plan.Warnings = append(plan.Warnings,
				fmt.Sprintf("table %s is not restored: it had no replicas in a datacenter that is backed up", t.Table))
		}
	}

	for i, n := range c.layout.Nodes {
		switch {
		case !incomplete[uint16(i)]:
		case c.sources[i] != nil:
			plan.Warnings = append(
				plan.Warnings,
				fmt.Sprintf("node %s has no backup of some of its data at that time, "+
					"usually data that it had just received: writes at ONE that only this node had may be missing", n),
			)
		default:
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("node %s has no backup of that time: writes at ONE that "+
				"reached only this node are missing, and a logged batch that it stored may be incomplete", n))
		}
	}
}

// choose returns the cut that q asks for, if it can be restored.
func (c *Catalog) choose(ctx context.Context, q Query) (*cut, error) {
	if q.Time == 0 {
		return c.chooseNewest(ctx, q)
	}

	epochMax, err := c.epochBeforeDrop(ctx, q)
	if err != nil {
		return nil, err
	}
	x, err := c.cut(ctx, q.Time, epochMax)
	if err != nil {
		return nil, err
	}
	gap := x.checkCovers(q)
	if gap == nil {
		return x, nil
	}

	refusal := &UnrestorableError{Time: q.Time, Cause: gap.Error()}
	windows, err := c.Windows(ctx, q)
	if err != nil {
		return nil, err
	}
	for _, w := range windows {
		if w.To < q.Time {
			refusal.Before = w.To
		} else if refusal.After == 0 {
			refusal.After = w.From
		}
	}
	return nil, refusal
}

// epochBeforeDrop returns the last epoch with the table that q names, if that was dropped in the second before q.Time.
// No earlier time has the last writes to that table. Otherwise it returns noEpochMax.
func (c *Catalog) epochBeforeDrop(ctx context.Context, q Query) (meta.Epoch, error) {
	if q.Table == "" {
		return noEpochMax, nil
	}
	hasChange := false
	for _, one := range c.chains {
		hasChange = hasChange || slices.ContainsFunc(one.states, func(s entry) bool { return s.start == q.Time-1 })
	}
	if !hasChange { // Drops reads all versions of the metadata
		return noEpochMax, nil
	}
	drops, err := c.Drops(ctx)
	for _, d := range drops {
		if d.Time == q.Time-1 && q.selects(layoutTable{Table: d.Table}) {
			return d.epoch - 1, nil
		}
	}
	return noEpochMax, err
}

func (c *Catalog) chooseNewest(ctx context.Context, q Query) (*cut, error) {
	n, err := c.newest(ctx, q)
	if err != nil {
		return nil, err
	}

	// If the tables were dropped, a restore to the second of the DROP would lack the writes of that second. The next
	// second has them, and the metadata from before the DROP still says which replicas count.
	current, err := c.newestLayout(ctx)
	if err != nil {
		return nil, err
	}
	var drops []Drop
	if !q.foundIn(current) {
		if drops, err = c.Drops(ctx); err != nil {
			return nil, err
		}
	}

	for _, d := range slices.Backward(drops) {
		if n.cut != nil && n.time > d.Time {
			break
		}
		if !q.selects(layoutTable{Table: d.Table}) {
			continue
		}

		last, err := c.cut(ctx, d.Time+1, d.epoch-1)
		if err != nil && !IsLost(err) {
			return nil, err
		}
		gap := last.checkCovers(q)
		if gap == nil {
			return last, nil
		}

		refusal := &UnrestorableError{Time: d.Time,
			Cause: fmt.Sprintf("table %s was dropped then, and %v", d.Table, gap)}
		if n.cut != nil {
			refusal.Before = n.time
		}
		return nil, refusal
	}

	switch {
	case n.cut == nil:
		return nil, &UnrestorableError{Cause: n.laterCause}
	case n.reach-n.time > n.layout.Settings.LagMax, n.reach > n.time && slices.ContainsFunc(n.sources,
		func(s *source) bool { return s != nil && s.run.cutShort && s.run.seal == n.time }):
		// A lost node or object must not take the restore back in time, unless the operator asks for that time.
		return nil, &UnrestorableError{Time: n.reach, Cause: n.laterCause, Before: n.time}
	}

	// The restore must not undo another restore either, however recent.
	for _, t := range current.Tables {
		if q.selects(t) && t.Filled && n.layout.table(t.ID) == nil && slices.ContainsFunc(n.layout.Tables,
			func(old layoutTable) bool { return old.Keyspace == t.Keyspace && old.Name == t.Name }) {
			return nil, &UnrestorableError{Time: max(n.reach, n.time+1), Before: n.time, Cause: fmt.Sprintf(
				"table %s was replaced by a restore, and its new base backups are not uploaded yet", t.Table)}
		}
	}
	return n.cut, nil
}

// part returns what node n of the layout contributes, or nil if its archive does not reach the time. A node that has
// no rows of the selected tables still contributes, because it may store logged batches for them.
func (c *cut) part(ctx context.Context, b bucket.Bucket, q Query, n int) (*Part, error) {
	s := c.sources[n]
	if s == nil {
		return nil, nil
	}
	if s.applied.Paxos != c.layout.Paxos || s.applied.Batches != c.layout.Batches {
		return nil, fmt.Errorf("the metadata in %s: %w", sequencePrefix(s.host), bucket.ErrCorrupt)
	}

	p := &Part{
		Host:    s.host,
		Epoch:   s.state.epoch,
		Paxos:   TablePart{ID: c.layout.Paxos},
		Batches: TablePart{ID: c.layout.Batches},
	}
	used := map[schema.TableID][]Slice{
		p.Paxos.ID:   s.coverage(p.Paxos.ID).Slices,
		p.Batches.ID: s.coverage(p.Batches.ID).Slices,
	}

	owned := c.layout.rangesOf(n)
	for i := range c.layout.Tables {
		t := &c.layout.Tables[i]
		v := s.cover(t, c.layout)
		if !q.selects(*t) || v == nil {
			continue
		}
		known := slices.DeleteFunc(slices.Clone(owned[t.Placement]), func(r token.Range) bool { return !v.knows(r) })
		ranges := token.Normalize(known)
		if some := v.bases.within(ranges); len(some) > 0 {
			p.Tables = append(p.Tables, TablePart{ID: t.ID, Ranges: ranges})
			used[t.ID] = some
		}
	}

	if err := s.fillTables(ctx, b, p, used); err != nil {
		return nil, err
	}
	oldest := slices.MinFunc(p.all(), func(a, b TablePart) int { return a.From.Compare(b.From) })
	var err error
	p.Chunks, err = s.chunks(ctx, b, oldest.From)
	return p, err
}

// fillTables completes each TablePart of p from the slices of its table.
func (c *chain) fillTables(ctx context.Context, b bucket.Bucket, p *Part, used map[schema.TableID][]Slice) error {
	tables := []*TablePart{&p.Paxos, &p.Batches}
	for i := range p.Tables {
		tables = append(tables, &p.Tables[i])
	}
	var bases []*Base
	for _, t := range tables {
		for _, s := range used[t.ID] {
			bases = append(bases, s.Base)
		}
	}

	files, err := c.files(ctx, b, bases)
	if err != nil {
		return err
	}
	for _, t := range tables {
		count := len(used[t.ID])
		t.fill(used[t.ID], files[:count])
		files = files[count:]
	}
	return nil
}

// rangesOf returns the ranges that node n replicates, for each of the placements.
func (l *layout) rangesOf(n int) [][]token.Range {
	owned := make([][]token.Range, len(l.Placements))
	for i, placement := range l.Placements {
		for _, r := range placement.Ranges {
			if slices.Contains(r.Replicas, uint16(n)) {
				owned[i] = append(owned[i], r.Range)
			}
		}
	}
	return owned
}

// Ownership says which chains of a restore point can have which rows of a table.
type Ownership struct {
	// Ranges has for each of Point.Chains the normalized ranges that its node replicated. They contain the Ranges of
	// the chain's TablePart.
	Ranges [][]token.Range
}

// Ownerships returns the Ownership of each table. Tables with the same replicas share one. Unlike Part, it lists no
// chain.
func (c *Catalog) Ownerships(ctx context.Context, p Point) (map[schema.TableID]*Ownership, error) {
	x, err := c.emptyCut(ctx, p)
	if err != nil {
		return nil, err
	}
	byPlacement := make([]Ownership, len(x.layout.Placements))
	for _, host := range p.Hosts() {
		n := x.layout.indexOf(host)
		if n < 0 {
			return nil, errChanged(host)
		}
		for i, ranges := range x.layout.rangesOf(n) {
			byPlacement[i].Ranges = append(byPlacement[i].Ranges, token.Normalize(ranges))
		}
	}
	out := map[schema.TableID]*Ownership{}
	for _, t := range x.layout.Tables {
		out[t.ID] = &byPlacement[t.Placement]
	}
	return out, nil
}

// indexOf returns the index of a host in Nodes, or -1.
func (l *layout) indexOf(host helenus.HostID) int {
	return slices.IndexFunc(l.Nodes, func(n layoutNode) bool { return n.Host == host })
}

// chunks returns the chunks with the log after a position and before the moment.
func (m moment) chunks(ctx context.Context, b bucket.Bucket, from commitlog.Position) (out []Chunk, _ error) {
	reached := from
	seal := int64(0)
	var suspects []entry
	err := m.list(ctx, b, m.numberBefore(m.run, from), m.run.last, func(e entry) error {
		if e.kind != chunkEntry || e.truncated() {
			return nil
		}
		if e.start >= m.time && seal >= m.time {
			return errStopListing
		}
		if e.start < m.time && e.after.Compare(reached) <= 0 {
			seal = max(seal, e.seal)
			if e.end.Compare(reached) > 0 {
				out = append(out, Chunk{e.name(), e.size})
				reached = e.end
				if e.mayBeArchived {
					suspects = append(suspects, e)
				}
			}
		}
		return nil
	})
	if err != nil {
		return out, err
	}

	if seal < m.time {
		return out, fmt.Errorf("the commit log archive in %s after position %s: %w", sequencePrefix(m.host), reached,
			bucket.ErrNotFound)
	}

	archived, err := m.fromFirstArchived(ctx, b, suspects)
	if len(archived) > 0 {
		err = fmt.Errorf("%s%s: %w", sequencePrefix(m.host), archived[0].name(), bucket.ErrArchived)
	}
	return out, err
}

// checkFiles returns an error that satisfies IsLost if an SSTable of a part is lost.
func (c *Catalog) checkFiles(ctx context.Context, p *Part) error {
	stored, err := listFiles(ctx, c.bucket, p.Host)
	if err != nil {
		return err
	}

	var files []File
	var unprobed []string
	for _, t := range p.all() {
		for _, f := range t.Files {
			files = append(files, f)
			if stored.unprobed[f.name()] {
				unprobed = append(unprobed, f.name())
			}
		}
	}
	if err := stored.probe(ctx, unprobed...); err != nil { // check would probe them one at a time
		return err
	}

	for _, f := range files {
		if err := stored.check(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// Part returns the Part of one chain exactly as Plan did, without Refresh. If objects have been deleted since, the
// error satisfies IsLost.
func (c *Catalog) Part(ctx context.Context, p Point, host helenus.HostID) (*Part, error) {
	at := slices.Index(p.Hosts(), host)
	if at < 0 {
		return nil, fmt.Errorf("the restore does not use the backup of node %s", host)
	}
	x, err := c.emptyCut(ctx, p)
	if err != nil {
		return nil, err
	}
	n, err := c.addSource(ctx, x, p.Chains[at])
	if err != nil {
		return nil, err
	}
	part, err := x.part(ctx, c.bucket, p.Query, n)
	if err != nil {
		return part, err
	}
	if part == nil || part.digest() != p.Chains[at].Digest {
		return nil, errChanged(host)
	}
	return part, nil
}

// Without returns a restore point that does without the chain of a host, which has a missing or corrupt object. It
// fails with an *UnrestorableError if the other chains of p are too few. It does not need Refresh.
func (c *Catalog) Without(ctx context.Context, p Point, host helenus.HostID) (Point, error) {
	x, err := c.emptyCut(ctx, p)
	if err != nil {
		return p, err
	}
	p.Chains = slices.DeleteFunc(slices.Clone(p.Chains), func(one PointChain) bool { return one.Host == host })
	errs := forChains(len(p.Chains), func(i int) error {
		_, err := c.addSource(ctx, x, p.Chains[i]) // each chain has its own element of x.sources
		return err
	})
	for _, err := range errs {
		if err != nil && !IsLost(err) {
			return p, err
		}
	}
	if err := x.checkCovers(p.Query); err != nil {
		return p, &UnrestorableError{Time: p.Time, Cause: err.Error()}
	}
	return p, nil
}

func errChanged(host helenus.HostID) error {
	return fmt.Errorf("the backup of node %s has lost objects since the restore was planned: %w", host,
		bucket.ErrNotFound)
}

// addSource adds a chain to a cut as it was when the restore was planned, and returns its index there.
func (c *Catalog) addSource(ctx context.Context, x *cut, planned PointChain) (int, error) {
	one := newChain(planned.Host)
	if err := one.refresh(ctx, c.bucket, planned.Last); err != nil {
		return 0, err
	}
	m, ok := one.at(x.time, x.epochMax)
	n := x.layout.indexOf(one.host)
	if !ok || n < 0 {
		return 0, errChanged(one.host)
	}
	applied, err := readLayout(ctx, c.bucket, sequencePrefix(one.host)+m.state.name())
	if err != nil {
		return 0, err
	}
	x.sources[n] = m.source(applied)
	return n, nil
}

// emptyCut returns the cut of a restore point, without any source.
func (c *Catalog) emptyCut(ctx context.Context, p Point) (*cut, error) {
	x := &cut{time: p.Time, epochMax: p.EpochMax}
	err := errors.New("the restore point names no metadata")
	for _, name := range p.States {
		x.layout, err = readLayout(ctx, c.bucket, name)
		if !IsLost(err) {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	x.sources = make([]*source, len(x.layout.Nodes))
	return x, nil
}
