package restore

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/backup"
	"helenus/agent/backup/chain"
	"helenus/agent/cluster/catalog"
	"helenus/agent/job"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/repair"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/bucket"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
	"helenus/store/transfer"
)

// Feeds are the cluster's changefeeds.
type Feeds interface {
	// Adopt adds, paused, the feeds of another cluster that follow tables in the given keyspaces. It is idempotent.
	Adopt(ctx context.Context, from *meta.State, restored []*schema.Keyspace) error
}

// Options configure a Restorer.
type Options struct {
	Backup   *backup.Backup
	Feeds    Feeds
	Self     helenus.HostID
	Metadata *catalog.Catalog
	Members  meta.Liveness
	Wire     wire.Caller
	Store    *store.Store
	Streams  *stream.Stream
	Repairs  *repair.Repairs
	Ledger   *paxos.Ledger
	Jobs     *job.Runner

	Node       operation.Node // runs operations on this node
	OpenBucket func(context.Context, bucket.URL) (bucket.Bucket, error)
	// KeyFile returns the content of backup_key_file, or nil if that is not set.
	KeyFile func() ([]byte, error)

	FS     vfs.FS
	Cursor string // the file that records this node's progress
	Now    func() time.Time
	Rand   func([]byte)
	Log    *slog.Logger
	// Scheduler runs the downloads. It may be nil.
	Scheduler *elastic.Scheduler
}

// Restorer runs this node's part of restores and drills.
type Restorer struct {
	opts Options
	done atomic.Int64 // bytes processed in the current step
	// parts caches the parts that this node downloads from. Only work uses it.
	parts partCache
	// compacting is the attempt whose staged tables are compacted for lack of space, or nil.
	compacting atomic.Pointer[mask]

	mu       checked.Mutex // guards the fields below
	progress progress
	leading  string // why the leader's step has failed, if this node is the leader
	key      heldKey
	shown    shownProgress
}

// New returns a Restorer.
func New(opts Options) *Restorer { return &Restorer{opts: opts} }

// The kinds of the two jobs. Each has its own record, so that neither overwrites the other's result.
const (
	restoreKind = meta.RestoreJob
	drillKind   = meta.DrillJob
)

// pollInterval is how often the leader asks the nodes whether they have finished a step.
const pollInterval = 250 * time.Millisecond

// Controllers returns the cluster jobs. They are separate because a node's step blocks for as long as its work takes.
func (r *Restorer) Controllers() []job.Controller {
	return []job.Controller{
		{Kind: restoreKind, OnLeader: r.lead, OnFollower: func() { r.setLeading(nil) }, Interval: pollInterval,
			Idle: func(s *meta.State) bool { return running(s) == nil }},
		{Kind: "restore_step", OnNode: r.work},
		{Kind: drillKind, OnLeader: r.scheduleDrill, Interval: time.Minute, Idle: func(s *meta.State) bool {
			return r.drillInterval(s) == 0
		}},
	}
}

// run is a restore or a drill, as the metadata stores it.
type run struct {
	kind string
	request
	cursor
}

// request is the part of a run that never changes, except that its Point may lose chains.
type request struct {
	ID     string
	Asked  report.RestoreRequest // without the key, and with the URL
	Keyed  bool                  // the operator gave a key
	Caller string                // the role whose access a restore of roles must not change
	Point  chain.Point
	// Skipped names the selected keyspaces that the backup has no data of.
	Skipped []string `json:",omitzero"`
	Sample  *sample  `json:",omitzero"` // only for a drill
}

// cursor is the progress of a run.
type cursor struct {
	Result report.Restore
	Last   *report.Restore `json:",omitzero"` // the last drill before this one that passed or failed
	attempt
	Step int // the index of the current step
}

// attempt assigns the work to the nodes. It is zero until the tables are staged, and is replaced if their replicas
// change.
type attempt struct {
	Mask  mask
	Began time.Time
	Nodes []helenus.HostID // the nodes that have work
	// Readers has, for each of Point.Chains, the index in Nodes of the node that reads its commit log archive, Paxos
	// rounds and logged batches, or -1 if the run needs none of them.
	Readers []int
	Steps   []step
}

// reader returns the reader of a chain, or the zero ID if it has none.
func (a *attempt) reader(chain int) helenus.HostID {
	if a.Readers[chain] < 0 {
		return helenus.HostID{}
	}
	return a.Nodes[a.Readers[chain]]
}

// allReaders returns the nodes that read any chain.
func (a *attempt) allReaders() (out []helenus.HostID) {
	for n, host := range a.Nodes {
		if slices.Contains(a.Readers, n) {
			out = append(out, host)
		}
	}
	return out
}

// step is a piece of work that all nodes finish before any of them starts the next.
type step struct {
	Phase report.RestorePhase
	Bytes int64 // an estimate of what all nodes process
}

// mask gives the tables of an attempt their IDs. XOR with the mask turns a table's ID in the backup into its new ID and
// back, so the metadata needs no list of pairs.
type mask [16]byte

func (m mask) apply(id schema.TableID) schema.TableID {
	for i := range id {
		id[i] ^= m[i]
	}
	return id
}

func (r *Restorer) newMask() (m mask) {
	r.opts.Rand(m[:])
	// The mask is never zero, and keeps a UUID's version and variant.
	m[0] |= 1
	m[6] &= 0x0f
	m[8] &= 0x3f
	return m
}

// load returns the latest run of a kind. It is zero if there has been none, or if it cannot be decoded; the next run
// then replaces it.
func load(s *meta.State, kind string) *run {
	q, c, err := job.Record[request, cursor]{Kind: kind}.Load(s)
	if err != nil {
		return &run{kind: kind}
	}
	return &run{kind, q, c}
}

// running returns the run in progress, or nil. If there are two, it returns the drill, which is about to be cancelled.
func running(s *meta.State) *run {
	for _, kind := range []string{drillKind, restoreKind} {
		if j := load(s, kind); j.isRunning() {
			return j
		}
	}
	return nil
}

func (c *cursor) isRunning() bool { return c.Result.State == report.Running }

func (c *cursor) phase() report.RestorePhase {
	if c.Step >= len(c.Steps) {
		return report.RestorePrepare
	}
	return c.Steps[c.Step].Phase
}

// isAt reports whether the job is still running, and in the given step of the given attempt.
func (c *cursor) isAt(m mask, step int) bool { return c.isRunning() && c.Mask == m && c.Step == step }

// scratchKeyspace holds staged copies of system.paxos and system.batches, which are never published. No CQL keyspace
// can have its name.
const scratchKeyspace = "restore.scratch"

// stagedTables returns the tables that are being restored, in an order that all nodes agree on.
func stagedTables(keyspaces map[string]*schema.Keyspace) (out []*schema.Table) {
	for _, ks := range (&schema.Schema{Keyspaces: keyspaces}).Sorted() {
		if ks.Name != scratchKeyspace {
			out = append(out, ks.SortedTables()...)
		}
	}
	return slices.DeleteFunc(out, func(t *schema.Table) bool { return t.View != nil })
}

// openBackup opens the backup that a run reads, in the history of its restore point.
func (r *Restorer) openBackup(ctx context.Context, j *run) (*chain.Catalog, error) {
	u, err := bucket.ParseURL(j.Asked.From)
	if err != nil {
		return nil, report.Errorf(report.Invalid, "%v", err)
	}
	b, err := r.opts.OpenBucket(ctx, u)
	if err != nil {
		return nil, err
	}
	c, err := chain.Open(ctx, b)
	if err != nil {
		return nil, err
	}
	return c.In(j.Point.History), nil
}

// source is an open backup, at the restore point of a run.
type source struct {
	*chain.Catalog
	keys  bucket.Keys
	state *meta.State // the metadata at the restore point
	// ownerships are by the IDs that the tables have in the backup.
	ownerships map[schema.TableID]*chain.Ownership
}

// readPoint reads the metadata of a restore point.
func (src *source) readPoint(ctx context.Context, p chain.Point) (err error) {
	src.state, err = src.State(ctx, p, src.keys)
	if err != nil {
		return err
	}
	src.ownerships, err = src.Ownerships(ctx, p)
	return err
}

// readParts returns the parts of some chains, which are indexes into p.Chains.
func (src *source) readParts(ctx context.Context, p chain.Point, chains []int) ([]*chain.Part, error) {
	parts := make([]*chain.Part, len(chains))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(transfersMax)
	for i, c := range chains {
		g.Go(func() (err error) {
			defer assert.Recover(&err) // an object from the bucket must not crash the node
			parts[i], err = src.Part(ctx, p, p.Chains[c].Host)
			return inChain(p.Chains[c].Host, err)
		})
	}
	return parts, g.Wait()
}

func (r *Restorer) openSource(ctx context.Context, j *run) (src *source, err error) {
	src = new(source)
	src.keys, err = r.keys(j)
	if err != nil {
		return nil, err
	}
	src.Catalog, err = r.openBackup(ctx, j)
	if err != nil {
		return nil, err
	}
	return src, src.readPoint(ctx, j.Point)
}

// fatalError marks an error that ends a run. After most other errors the run waits, and tries again.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

// failOnPanic, when deferred, turns a panic into a fatalError. The objects of a forged backup can contradict each other
// in many ways, and a run or a scheduled drill would otherwise crash each node that takes it over.
func (r *Restorer) failOnPanic(err *error) {
	if p := assert.Caught(recover()); p != nil {
		r.opts.Log.Error("restore panicked", "panic", p.Value, "stack", string(p.Stack))
		*err = fatalError{p}
	}
}

// lostChainError is a missing or corrupt object in the chain of a host. A restore can go on without that chain, if the
// others are enough.
type lostChainError struct {
	error
	host helenus.HostID
}

func (e lostChainError) Unwrap() error { return e.error }

// inChain attributes an error to the chain of a host, if it is about a missing or corrupt object.
func inChain(host helenus.HostID, err error) error {
	if chain.IsLost(err) {
		return lostChainError{err, host}
	}
	return err
}

func isFatal(err error) bool {
	return errors.As(err, new(fatalError)) || chain.IsLost(err) || errors.Is(err, bucket.ErrWrongKey) ||
		transfer.IsCorrupt(err) || stream.IsCorrupt(err)
}

// within returns the parts of normalized ranges that are in r, which must not wrap around the ring. Unlike
// token.Intersection it takes logarithmic time, which matters because a plan calls it for every SSTable and node.
func within(ranges []token.Range, r token.Range) (out []token.Range) {
	endsAfter := func(x token.Range, t token.Token) bool { return x.Right.IsMin() || t.Less(x.Right) }
	first := sort.Search(len(ranges), func(i int) bool { return endsAfter(ranges[i], r.Left) })
	for _, x := range ranges[first:] {
		if !endsAfter(r, x.Left) {
			break
		}
		if x.Left.Less(r.Left) {
			x.Left = r.Left
		}
		if !r.Right.IsMin() && endsAfter(x, r.Right) {
			x.Right = r.Right
		}
		out = append(out, x)
	}
	return out
}

// contains reports whether a token is in normalized ranges.
func contains(ranges []token.Range, t token.Token) bool {
	i, _ := slices.BinarySearchFunc(ranges, t, func(r token.Range, t token.Token) int {
		if !r.Right.IsMin() && r.Right.Less(t) {
			return -1
		}
		return 1
	})
	return i < len(ranges) && ranges[i].Contains(t)
}

// share returns the fraction of the ring that is in ranges.
func share(p token.Partitioner, ranges []token.Range) (sum float64) {
	for _, r := range ranges {
		sum += p.Share(r.Left, r.Right)
	}
	return sum
}
