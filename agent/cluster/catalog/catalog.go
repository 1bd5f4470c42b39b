package catalog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/metalog"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/store"
)

// Options configure a Catalog.
type Options struct {
	Published *Published
	Cluster   *metalog.Log
	Gossip    *gossip.Gossip
	Store     *store.Store
	Now       func() time.Time
	Log       *slog.Logger
}

// ReplicationChecker judges changes of replication.
type ReplicationChecker interface {
	// CheckSpaceForReplicas rejects a change whose data would not fit on the new replicas.
	CheckSpaceForReplicas(context.Context, *meta.State, ddl.AlterKeyspace) error
	// ReplicationWarnings tells the client of an ALTER KEYSPACE whether and when the data moves.
	ReplicationWarnings(s *meta.State, keyspace string) []string
}

// Observer acts on the metadata.
type Observer interface {
	// Applied is called when the store has applied a State, just before the State is published.
	Applied(*meta.State)
}

// Catalog keeps the store in step with the metadata. It implements meta.Committer.
type Catalog struct {
	opts      Options
	applying  lock.Mutex // held while a State is applied
	failure   atomic.Pointer[error]
	checker   ReplicationChecker
	observers []Observer
}

// New returns a Catalog. Call Connect and then Start before Commit, Apply or Run.
func New(opts Options) *Catalog {
	assert.That(opts.Published.State() != nil, "catalog: the State that the store was opened with is not published")
	return &Catalog{opts: opts}
}

// State returns the newest metadata that the store has applied.
func (c *Catalog) State() *meta.State { return c.opts.Published.State() }

// Changed implements meta.Source.
func (c *Catalog) Changed() <-chan struct{} { return c.opts.Published.Changed() }

// Connect adds the subsystems that commit changes themselves, and are therefore created after the Catalog.
func (c *Catalog) Connect(checker ReplicationChecker, observers ...Observer) {
	c.checker = checker
	c.observers = observers
}

// Start tells the observers of the State with which the node starts.
func (c *Catalog) Start() { c.notify(c.State()) }

func (c *Catalog) notify(s *meta.State) {
	for _, o := range c.observers {
		o.Applied(s)
	}
}

// Commit commits a change to the cluster metadata and applies it locally, so that the caller can use the result at
// once. If only the second step fails, the change is still committed.
func (c *Catalog) Commit(ctx context.Context, change meta.Change) (*meta.State, error) {
	statement := change
	if proposal, ok := change.(meta.Proposal); ok {
		statement = proposal.Change
	}
	if alter, ok := statement.(ddl.AlterKeyspace); ok {
		if err := c.checker.CheckSpaceForReplicas(ctx, c.State(), alter); err != nil {
			return nil, helenus.Invalid("%s", err.Error())
		}
	}
	if err := c.checkSuccessors(ctx, statement); err != nil {
		return nil, err
	}
	state, err := c.commitAfterDrops(ctx, meta.KeepingPurgeHorizon(change, c.opts.Now().Unix()))
	if err != nil {
		return nil, err
	}
	if err := c.Apply(state); err != nil {
		return nil, fmt.Errorf("the change is committed, but this node's store has not applied it yet and "+
			"will retry: %w", err)
	}
	return state, nil
}

// Warnings implements query.Metadata.
func (c *Catalog) Warnings(before, after *meta.State, change meta.Change) []string {
	switch statement := change.(type) {
	case ddl.AlterKeyspace:
		return c.checker.ReplicationWarnings(after, statement.Name)
	case ddl.DropTable:
		return c.dropWarning(before, statement.Keyspace, "The name "+statement.Keyspace+"."+statement.Name)
	case ddl.DropKeyspace:
		return c.dropWarning(before, statement.Name, "The names of the tables of keyspace "+statement.Name)
	}
	return nil
}

// CheckMajority is metalog.Log.CheckMajority.
func (c *Catalog) CheckMajority(ctx context.Context) error { return c.opts.Cluster.CheckMajority(ctx) }

// Apply updates the store to match state, and then publishes state.
func (c *Catalog) Apply(state *meta.State) error {
	assert.That(state.Epoch <= c.opts.Cluster.State().Epoch, "catalog: epoch %d is not in the log yet", state.Epoch)
	c.applying.Lock()
	defer c.applying.Unlock()
	c.opts.Published.target.Store(state)
	if err := c.opts.Store.SetSchema(state.Schema, uint64(state.Epoch)); err != nil {
		return err
	}
	c.notify(state)
	c.opts.Published.Publish(state)
	return nil
}

// followRetry is the delay after a failed Apply.
const followRetry = time.Second

// Run applies the changes that other nodes commit, and retries failed ones, until ctx is done.
func (c *Catalog) Run(ctx context.Context) error {
	for {
		changed := c.opts.Cluster.Changed()
		var again <-chan time.Time
		err := c.Apply(c.opts.Cluster.State())
		c.failure.Store(&err)
		if err != nil {
			c.opts.Log.Error("cannot apply the schema to the store; retrying", "error", err)
			again = time.After(followRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-again:
		}
	}
}

// Failure returns why this node fails to apply or store the cluster's metadata, or nil if it knows of no failure.
func (c *Catalog) Failure() error { return cmp.Or(c.applyFailure(), c.opts.Cluster.FollowError()) }

func (c *Catalog) applyFailure() error {
	if failure := c.failure.Load(); failure != nil {
		return *failure
	}
	return nil
}

// CheckCurrent returns an error if this node fails to apply metadata without which it must not serve clients even
// briefly: it would accept revoked passwords and permissions, or return truncated rows.
func (c *Catalog) CheckCurrent() error {
	failure := c.applyFailure()
	applied := c.State()
	committed := c.opts.Cluster.State()
	if unstored := c.opts.Cluster.Unstored(); unstored != nil {
		committed = unstored
		failure = c.Failure()
	}
	if failure == nil || (applied.Roles == committed.Roles && !committed.TruncatedSince(applied)) {
		return nil
	}
	return fmt.Errorf("serves no clients, because it cannot apply the cluster's metadata: %w", failure)
}

// Published holds the newest metadata that the store has applied. It is separate from Catalog because the store needs
// it, and so it must be created before the store. It holds nil until the first call of Publish.
type Published struct {
	state  atomic.Pointer[meta.State]
	target atomic.Pointer[meta.State] // see Applying

	mu      checked.Mutex
	changed chan struct{} // guarded by mu; closed by the next Publish
}

// State implements meta.Source.
func (p *Published) State() *meta.State { return p.state.Load() }

// Changed implements meta.Source.
func (p *Published) Changed() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

// Applying returns the metadata that the store is being updated to, or was last updated to.
func (p *Published) Applying() *meta.State { return cmp.Or(p.target.Load(), p.State()) }

// Publish replaces the published metadata with s, unless the published version is at least as new.
func (p *Published) Publish(s *meta.State) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old := p.state.Load(); old != nil && old.Epoch >= s.Epoch {
		return
	}
	p.state.Store(s)
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}
