package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/backup"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// sample is the part of a backup that a drill restores. A nil sample is the whole backup.
type sample struct {
	Tables []schema.TableID // as in the backup
	Ranges ranges
	// Down lists the members that were down when the drill began. Other replicas take over their work.
	Down []helenus.HostID `json:",omitzero"`
}

// workers returns the replicas of a range that take part in a run. A drill uses only the first that is up, which then
// takes all chains.
func (s *sample) workers(replicas []*ring.Node) []*ring.Node {
	if s == nil {
		return replicas
	}
	isDown := func(n *ring.Node) bool { return slices.Contains(s.Down, n.HostID) }
	up := slices.DeleteFunc(slices.Clone(replicas), isDown)
	return up[:min(1, len(up))]
}

// available returns the ranges of a placement that have a replica which is up.
func (s *sample) available(p *ring.Placement) []ring.RangeReplicas {
	return slices.DeleteFunc(slices.Clone(p.Ranges()),
		func(r ring.RangeReplicas) bool { return len(s.workers(r.Replicas)) == 0 })
}

// isAvailable reports whether each of the sample's ranges has a replica in a placement which is up.
func (s *sample) isAvailable(p *ring.Placement) bool {
	return !slices.ContainsFunc(p.Ranges(), func(r ring.RangeReplicas) bool {
		return len(s.workers(r.Replicas)) == 0 && slices.ContainsFunc(s.Ranges, r.Range.Intersects)
	})
}

// ranges are normalized token ranges. JSON holds them as CBOR, because a token may contain any bytes.
type ranges []token.Range

// MarshalJSON implements json.Marshaler.
func (r ranges) MarshalJSON() ([]byte, error) {
	return json.Marshal(codec.Append(nil, []token.Range(r)))
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *ranges) UnmarshalJSON(text []byte) error {
	var b []byte
	if err := json.Unmarshal(text, &b); err != nil {
		return err
	}
	return codec.Decode(b, (*[]token.Range)(r))
}

// The limits of a drill.
const (
	drillBytesDefault = 8 << 30 // of SSTables to download
	drillTablesMax    = 16
	drillRangesMax    = 64
	drillTimeout      = 12 * time.Hour
)

// newSample chooses ranges that had the same replicas, so that only a few chains are needed, and then as many tables as
// fit into bytesMax. An SSTable is downloaded in full, however few of its ranges are used. If no table fits, the
// smallest one is chosen. Data that only the nodes in down replicate is left out, and newSample fails if no data
// remains.
func newSample(
	random *rand.Rand, backup *meta.State, plan *chain.Plan, bytesMax int64, down []helenus.HostID,
) (*sample, error) {
	x := &sample{Down: down}
	tables := whereKeyspace(plan.Tables, func(name string) bool { return len(x.available(backup.Placement(name))) > 0 })
	if len(tables) == 0 {
		return nil, report.Errorf(report.Conflict, "cannot run a drill, because all replicas of its tables are down: "+
			"start or replace them")
	}

	random.Shuffle(len(tables), func(i, j int) { tables[i], tables[j] = tables[j], tables[i] })
	all := x.available(backup.Placement(tables[0].Keyspace))
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, r := range all {
		if len(x.Ranges) < drillRangesMax && !slices.ContainsFunc(r.Replicas,
			func(n *ring.Node) bool { return !slices.Contains(all[0].Replicas, n) }) {
			x.Ranges = append(x.Ranges, r.Range)
		}
	}
	x.Ranges = token.Normalize(x.Ranges)

	tables = whereKeyspace(tables, func(name string) bool { return x.isAvailable(backup.Placement(name)) })
	bytes := map[schema.TableID]int64{}
	for _, part := range plan.Parts {
		for _, t := range part.Tables {
			bytes[t.ID] += chain.TotalSize(filesIn(&t, x.restrict(t.Ranges)))
		}
	}

	for _, t := range tables {
		if bytes[t.ID] <= bytesMax && len(x.Tables) < drillTablesMax {
			x.Tables = append(x.Tables, t.ID)
			bytesMax = bytesMax - bytes[t.ID]
		}
	}
	if x.Tables == nil {
		x.Tables = append(x.Tables,
			slices.MinFunc(tables, func(a, b chain.Table) int { return cmp.Compare(bytes[a.ID], bytes[b.ID]) }).ID)
	}
	return x, nil
}

// whereKeyspace returns the tables of the keyspaces that keep accepts. It calls keep once for each keyspace.
func whereKeyspace(tables []chain.Table, keep func(keyspace string) bool) (out []chain.Table) {
	kept := map[string]bool{}
	for _, t := range tables {
		if _, known := kept[t.Keyspace]; !known {
			kept[t.Keyspace] = keep(t.Keyspace)
		}
		if kept[t.Keyspace] {
			out = append(out, t)
		}
	}
	return out
}

// restrict returns the parts of the normalized ranges that are in the sample.
func (s *sample) restrict(in []token.Range) []token.Range {
	if s == nil {
		return in
	}
	return token.Intersection(in, s.Ranges)
}

// restrictPart returns what a chain contributes to the sample, or nil if that is nothing.
func (s *sample) restrictPart(whole *chain.Part) *chain.Part {
	if s == nil {
		return whole
	}
	part := *whole
	part.Tables = nil
	for _, t := range whole.Tables {
		t.Ranges = s.restrict(t.Ranges)
		if len(t.Ranges) > 0 && slices.Contains(s.Tables, t.ID) {
			part.Tables = append(part.Tables, t)
		}
	}
	if part.Tables == nil {
		return nil
	}
	return &part
}

func (s *sample) describe(backup *meta.State) *report.Drill {
	d := &report.Drill{Share: share(backup.Partitioner, s.Ranges)}
	for _, id := range s.Tables {
		d.Tables = append(d.Tables, backup.Schema.Table(id).QualifiedName())
	}
	slices.Sort(d.Tables)
	return d
}

// LastDrill returns the result of the last drill that passed or failed, or nil if there has been none.
func LastDrill(s *meta.State) *report.Restore { return load(s, drillKind).lastDrill() }

func (c *cursor) lastDrill() *report.Restore {
	if r := c.Result; r.Drill != nil && (r.State == report.Done || r.State == report.Failed) {
		return &r
	}
	return c.Last
}

var errNoTables = errors.New("the backup has no tables")

// startDrill plans and starts a drill of the cluster's own backup, at its newest restorable time.
func (r *Restorer) startDrill(ctx context.Context, q report.DrillRequest) (err error) {
	defer r.failOnPanic(&err)
	if err := checkIdle(r.opts.Metadata.State(), drillKind); err != nil {
		return err
	}
	own := backup.SettingsOf(r.opts.Metadata.State())
	if own.Diverged != nil { // a drill compares the backup with the live tables
		return report.Errorf(report.Conflict, "%s. %s", own.Diverged.Problem(), report.DivergedChoice)
	}

	d, err := r.newDraft(ctx, drillKind, report.RestoreRequest{Keyspace: q.Keyspace, Table: q.Table, Key: q.Key,
		History: max(own.History, chain.FirstHistory)})
	if err != nil {
		return err
	}
	if len(d.plan.Tables) == 0 {
		return errNoTables
	}

	var seed [32]byte
	r.opts.Rand(seed[:])
	if slices.ContainsFunc(d.plan.Tables, func(t chain.Table) bool {
		return d.src.state.Placement(t.Keyspace) == nil
	}) {
		return fmt.Errorf("the backup's metadata lacks one of its tables: %w", bucket.ErrCorrupt)
	}
	down := slices.DeleteFunc(members(r.opts.Metadata.State()), r.opts.Members.Alive)
	bytesMax := cmp.Or(q.BytesMax, drillBytesDefault)
	d.Sample, err = newSample(rand.New(rand.NewChaCha8(seed)), d.src.state, d.plan, bytesMax, down)
	if err != nil {
		return err
	}

	if err := r.describe(ctx, d); err != nil {
		return err
	}
	return r.start(ctx, d)
}

// drillInterval returns the time between scheduled drills, or 0 if there are none.
func (r *Restorer) drillInterval(s *meta.State) time.Duration {
	if b := backup.SettingsOf(s); b.Enabled && b.Diverged == nil {
		return time.Duration(b.DrillSeconds) * time.Second
	}
	return 0
}

// scheduleDrill starts a drill when one is due and no data is moving. It runs on the metadata leader.
func (r *Restorer) scheduleDrill(ctx context.Context, s *meta.State) error {
	interval := r.drillInterval(s)
	if interval == 0 || running(s) != nil || s.Movement != nil || s.UserTable() == "" {
		return nil
	}
	result := report.Restore{Started: r.now()}
	switch last := load(s, drillKind).Result.Started; {
	case last.IsZero(): // Only start the clock. A backup that has just been enabled has nothing to restore yet.
	case r.now().Sub(last).Abs() < interval:
		return nil
	default:
		err := r.startDrill(ctx, report.DrillRequest{})
		if err == nil || ctx.Err() != nil || running(r.opts.Metadata.State()) != nil {
			return nil //nolint:nilerr // a shutdown, or a run that an operator has just started, is no failed drill
		}
		r.opts.Log.Error("cannot start the scheduled restore drill", "error", err)
		result.State = report.Failed
		result.Error = explain(err)
		result.Ended = new(r.now())
		result.Drill = &report.Drill{}
	}
	return r.replace(ctx, drillKind, request{}, result)
}

// drillMustEnd returns how and why a drill ends early, or "" if it goes on. Unlike a restore it does not wait forever,
// because nobody may be watching.
func (r *Restorer) drillMustEnd(s *meta.State, j *run) (_ report.JobState, why string) {
	isLate := r.now().Sub(j.Result.Started) > drillTimeout
	switch {
	case load(s, restoreKind).isRunning():
		return report.Cancelled, "a restore has started"
	case isLate && s.Movement != nil && j.phase() == report.RestorePrepare:
		// That says nothing about the backup. A failure would be reported until the next drill, long after the movement.
		return report.Cancelled, errMovement.Error()
	case isLate:
		return report.Failed, strings.Join(append([]string{"it did not finish within " + drillTimeout.String()},
			r.status(s, j).Waiting...), "; ")
	}
	return "", ""
}

// flushMargin is how long before the restore point an SSTable must have been written to hold only earlier writes. A
// node's second can be up to 10 s ahead of its clock.
const flushMargin = 15

// check reads every restored row in the ranges that this node has restored, and compares them with its live data.
//
// Most differences prove nothing, because clients choose timestamps and replicas differ. But the SSTables that this
// node wrote before the restore point hold only writes that its own backup must have. Adding those SSTables to the
// restored table must therefore change no row.
func (w *worker) check(ctx context.Context) error {
	var own []chain.TablePart
	if slices.Contains(w.job.Point.Hosts(), w.opts.Self) {
		part, err := w.src.Part(ctx, w.job.Point, w.opts.Self)
		if err != nil {
			return err
		}
		own = part.Tables
	}
	for _, t := range w.tables[w.saved.Tasks:] {
		var covered []token.Range
		if i := slices.IndexFunc(own, func(p chain.TablePart) bool { return w.job.Mask.apply(p.ID) == t.ID }); i >= 0 {
			covered = token.Intersection(own[i].Ranges, w.ranges(t))
		}
		if err := w.checkTable(ctx, t, covered); err != nil {
			return fmt.Errorf("check %s: %w", t.QualifiedName(), err)
		}
		w.advanced(w.step.Bytes / int64(len(w.job.Nodes)*len(w.tables)))
	}
	return nil
}

// checkTable checks one table, and compares the covered ranges with the live table.
func (w *worker) checkTable(ctx context.Context, t *schema.Table, covered []token.Range) error {
	w.saved.Tasks++
	if len(w.ranges(t)) == 0 {
		return nil
	}

	now := w.opts.Now().Unix()
	before, partitions, err := w.digest(ctx, t, now)
	live := w.job.Mask.apply(t.ID)
	w.saved.Partitions += partitions
	if err != nil || len(covered) == 0 ||
		w.opts.Metadata.State().Schema.Table(live) == nil {
		return err
	}

	export, err := w.opts.Store.Export(ctx, live, covered)
	if err != nil {
		return err
	}
	defer export.Close()

	var compared int64
	if err := w.ingest(ctx, t.ID, func(in *store.Incoming) error {
		for _, f := range export.Files {
			if x := f.Table(); x.Meta().HostID == w.opts.Self && x.Created() < w.job.Point.Time-flushMargin {
				if err := cmp.Or(ctx.Err(), w.opts.Store.CheckSpaceFor(f.Size())); err != nil {
					return err
				}
				if err := in.Copy(f); err != nil {
					return err
				}
				compared += f.Size()
			}
		}
		return w.save() // with the live rows added, a second attempt at this table would pass in any case
	}); err != nil {
		return err
	}

	after, _, err := w.digest(ctx, t, now)
	w.saved.ComparedBytes += compared
	if err == nil && after != before {
		return fatalError{errors.New("the restored table lacks writes that this node had before the restore point; " +
			"make a new base backup with ctl backup now")}
	}
	return err
}

// digest hashes the rows of a staged table that a client would see.
func (w *worker) digest(ctx context.Context, t *schema.Table, now int64) (sum uint64, partitions int64, err error) {
	ps, err := w.opts.Store.ReadRanges(t, w.ranges(t), nil, w.job.Point.Time)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, ps.Close()) }()
	var h row.Hasher
	for live := row.Visible(ps, store.RangesCommand(t, w.ranges(t), now), true, nil); ctx.Err() == nil; {
		p, err := live.Next()
		if p == nil || err != nil {
			return sum, partitions, err
		}
		hash, err := h.Partition(t, p, now)
		if err != nil {
			return 0, 0, err
		}
		sum, partitions = sum+hash, partitions+1
	}
	return 0, 0, ctx.Err()
}
