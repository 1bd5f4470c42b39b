// Package stats keeps statement statistics, like PostgreSQL's pg_stat_statements: what each normalized statement of each
// role has cost on this node as a coordinator.
//
// The query engine finds a statement's Entry in the Registry, and records each call there without taking a lock. Admin
// reports the entries of this node and of the whole cluster. No value of a client is kept; see
// "ctl help statements". The Registry also counts failed and slow requests for the alerts and the doctor.
package stats

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/metrics"
)

const (
	// EntriesMax bounds the memory. An entry takes 2 KiB and its text, and up to 8 KiB more for its recent history.
	EntriesMax = 1000
	// evictedAtOnce entries make way when the Registry is full. A new statement can therefore collect time for a
	// while before it competes with the others.
	evictedAtOnce = EntriesMax / 4
	// textBytesMax is how much of a statement's text is kept.
	textBytesMax = 1 << 10
	// slowLogInterval is the minimum time between log lines about slow statements.
	slowLogInterval = 5 * time.Second
)

// Options configure a Registry.
type Options struct {
	Now func() time.Time
	Log *slog.Logger
	// SlowLimit returns the duration above which a call is slow. Zero means that none is.
	SlowLimit func() time.Duration
	// TableExists and RoleExists let the Registry forget what was dropped. A new role must not see the statements of an
	// earlier one of the same name.
	TableExists func(keyspace, table string) bool
	RoleExists  func(Role) bool
}

// Registry holds the entries of one node. It is safe for concurrent use.
type Registry struct {
	opts    Options
	seed    maphash.Seed
	byKey   sync.Map     // entryKey to *Entry; changed with mu held
	logged  atomic.Int64 // when a slow statement was last logged, in Unix nanoseconds
	omitted atomic.Int64 // slow calls that were not logged since then

	mu      checked.Mutex // guards the fields below, and the history of each entry
	entries []*Entry
	// evictedTotal and evictedRecent are the counts of the evicted entries. evictedRecent[i] is what they had counted
	// since their history[i] was taken.
	evictedTotal  report.StatementCounts
	evictedRecent [historyMinutes]report.StatementCounts
	// evictedLatencies keep the histograms of TableLatencies from going back.
	evictedLatencies map[tableName]*TableLatency

	groups map[groupKey]*group
	// retired has the outcomes of dropped roles, and ofDroppedTables those of dropped tables.
	retired         map[series]outcomeCounts
	ofDroppedTables map[report.RequestOperation]outcomeCounts
}

type entryKey struct{ statement, role uint64 }

type tableName struct{ keyspace, table string }

// New returns an empty Registry. Its owner must call Tick once a minute.
func New(opts Options) *Registry {
	return &Registry{
		opts:             opts,
		seed:             maphash.MakeSeed(),
		evictedLatencies: map[tableName]*TableLatency{},
		groups:           map[groupKey]*group{},
		retired:          map[series]outcomeCounts{},
		ofDroppedTables:  map[report.RequestOperation]outcomeCounts{},
	}
}

// Role is the role that runs a statement. The zero value stands for a client that has not authenticated.
type Role struct {
	Name       string
	Generation uint64 // differs between roles of the same name

	hash uint64
}

// Role returns the value by which Find and Add know a role. The caller should keep it.
func (r *Registry) Role(name string, generation uint64) Role {
	role := Role{Name: name, Generation: generation}
	role.hash = maphash.Comparable(r.seed, role)
	return role
}

// Statement describes a normalized statement.
type Statement struct {
	ID              uint64 // a hash of the table and the text
	Kind            report.StatementKind
	Keyspace, Table string // empty if there is none
	Text            string
}

// Find returns the entry of a statement and a role, or nil.
func (r *Registry) Find(id uint64, role *Role) *Entry {
	if e, ok := r.byKey.Load(entryKey{id, role.hash}); ok {
		return e.(*Entry)
	}
	return nil
}

// Add is like Find, but creates a missing entry. That may evict others.
func (r *Registry) Add(s Statement, role *Role) *Entry {
	if len(s.Text) > textBytesMax {
		s.Text = s.Text[:textBytesMax] + "…"
	}
	s.Text = strings.Clone(strings.ToValidUTF8(s.Text, ""))
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.Find(s.ID, role); e != nil {
		return e
	}
	if len(r.entries) >= EntriesMax {
		r.evictCheapestLocked()
	}
	e := &Entry{registry: r, statement: s, role: *role, group: r.groupLocked(&s, *role)}
	r.entries = append(r.entries, e)
	r.byKey.Store(e.key(), e)
	return e
}

// evictCheapestLocked evicts the entries that have taken the least time.
func (r *Registry) evictCheapestLocked() {
	for _, e := range r.entries {
		e.rank = e.earlierNanos + e.nanosSinceTick() // fixed, because calls go on during the sort
	}
	slices.SortStableFunc(r.entries, func(a, b *Entry) int { return cmp.Compare(b.rank, a.rank) })
	kept := len(r.entries) - evictedAtOnce
	for _, e := range r.entries[kept:] {
		r.evictLocked(e)
	}
	r.entries = slices.Delete(r.entries, kept, len(r.entries))
}

// evictLocked adds an entry to the sums of the evicted ones. The caller removes it from r.entries. A call that is being
// recorded in the entry at this moment may go uncounted.
func (r *Registry) evictLocked(e *Entry) {
	r.byKey.Delete(e.key())
	now := e.sample()
	r.evictedTotal.Add(&now.counts)
	for i, earlier := range e.history {
		r.evictedRecent[i].Add(&now.counts)
		if earlier != nil {
			r.evictedRecent[i].Subtract(&earlier.counts)
		}
	}
	addLatency(r.evictedLatencies, &e.statement, &now.latency)
}

// forgetDroppedLocked evicts the entries of tables and roles that no longer exist.
func (r *Registry) forgetDroppedLocked() {
	r.entries = slices.DeleteFunc(r.entries, func(e *Entry) bool {
		if r.exists(tableName{e.statement.Keyspace, e.statement.Table}, e.role) {
			return false
		}
		r.evictLocked(e)
		return true
	})
	for name := range r.evictedLatencies {
		if !r.opts.TableExists(name.keyspace, name.table) {
			delete(r.evictedLatencies, name)
		}
	}
	r.retireGroupsLocked()
}

// exists reports whether neither a table nor a role has been dropped. Either may be empty.
func (r *Registry) exists(name tableName, role Role) bool {
	hasTable := name.table == "" || r.opts.TableExists(name.keyspace, name.table)
	hasRole := role.Name == "" || r.opts.RoleExists(role)
	return hasTable && hasRole
}

// Tick advances the window of the recent calls by one minute.
func (r *Registry) Tick() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetDroppedLocked()
	now := r.opts.Now()
	for _, e := range r.entries {
		e.tick(now)
	}
	for _, g := range r.groups {
		g.tick()
	}
	copy(r.evictedRecent[:], r.evictedRecent[1:])
	r.evictedRecent[historyMinutes-1] = report.StatementCounts{}
}

// Report returns the statistics of this node, with their texts and roles.
func (r *Registry) Report(q report.StatementsRequest) report.Statements {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetDroppedLocked()
	out := report.Statements{Statements: []report.Statement{}, Others: r.evictedRecent[0]}
	if q.Total {
		out.Others = r.evictedTotal
	}
	now := r.opts.Now()
	for _, e := range r.entries {
		if s := e.report(q.Total, now); s.Calls > 0 || s.Parsed > 0 {
			out.Statements = append(out.Statements, s)
		}
	}
	keepCostliest(&out, q.Limit)
	return out
}

// keepCostliest sorts statements by descending time, and sums those beyond the limit. A limit of 0 keeps all.
func keepCostliest(s *report.Statements, limit int) {
	slices.SortFunc(s.Statements, func(a, b report.Statement) int {
		return cmp.Or(cmp.Compare(b.Nanos, a.Nanos), cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.ID, b.ID),
			cmp.Compare(a.Role, b.Role))
	})
	if limit <= 0 || limit >= len(s.Statements) {
		return
	}
	for i := range s.Statements[limit:] {
		s.Others.Add(&s.Statements[limit+i].StatementCounts)
	}
	s.Statements = s.Statements[:limit]
}

// TableLatency has the coordinator latencies of a table since the node started, in nanoseconds.
type TableLatency struct {
	Keyspace, Table string
	Reads, Writes   metrics.Snapshot
}

// TableLatencies returns the latencies of the tables that clients have used, sorted by keyspace and table. The
// order of a map would change the size of a compressed response, and with that the course of a simulation.
func (r *Registry) TableLatencies() (out []*TableLatency) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetDroppedLocked()
	tables := map[tableName]*TableLatency{}
	for name, evicted := range r.evictedLatencies {
		tables[name] = new(*evicted)
	}
	for _, e := range r.entries {
		addLatency(tables, &e.statement, new(e.latency.Snapshot()))
	}
	for _, t := range tables {
		out = append(out, t)
	}
	slices.SortFunc(out, func(a, b *TableLatency) int {
		return cmp.Or(cmp.Compare(a.Keyspace, b.Keyspace), cmp.Compare(a.Table, b.Table))
	})
	return out
}

func addLatency(tables map[tableName]*TableLatency, s *Statement, latency *metrics.Snapshot) {
	if s.Table == "" || latency.Count == 0 {
		return
	}
	name := tableName{s.Keyspace, s.Table}
	t := tables[name]
	if t == nil {
		t = &TableLatency{Keyspace: s.Keyspace, Table: s.Table}
		tables[name] = t
	}
	if s.Kind.Reads() {
		t.Reads.Merge(latency)
	} else {
		t.Writes.Merge(latency)
	}
}

// logSlow logs a slow call, unless another one was logged just before.
func (r *Registry) logSlow(s *Statement, c *Call, now time.Time) {
	last := r.logged.Load()
	if time.Duration(now.UnixNano()-last).Abs() < slowLogInterval || !r.logged.CompareAndSwap(last, now.UnixNano()) {
		r.omitted.Add(1)
		return
	}
	r.opts.Log.Info("slow statement", "took", c.Took.Round(time.Millisecond), "table", s.Keyspace+"."+s.Table,
		"statement", s.Text, "client", c.Client.String(), "suppressed", r.omitted.Swap(0))
}

func formatID(id uint64) string { return fmt.Sprintf("%016x", id) }
