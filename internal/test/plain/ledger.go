package plain

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// Ledger records the facts that clients have written, and which of them some replica has applied. It checks that
// nothing else changes a table: no replica may apply or store a fact that no client wrote, a fact that was applied
// must not be lost, and what it has deleted must not return. The zero value is an empty Ledger. It is safe for
// concurrent use.
type Ledger struct {
	mu     sync.Mutex // guards the fields below
	tables map[schema.TableID]map[string]*partition
	now    Moment
	// forgotten is when data was last destroyed on purpose; see Forget.
	forgotten Moment
	// imported is set once any table, and foreign for each table that, may have facts from outside; see Import.
	imported bool
	foreign  map[schema.TableID]bool
}

// Moment orders the calls of a Ledger. Zero means never.
type Moment int

// partition is what clients have written to one partition.
type partition struct {
	facts       map[Fact]*history
	clusterings map[position]string
}

// history is what is known about one fact.
type history struct {
	written Moment // the last time
	// applied is the first time since Ledger.forgotten that a replica took responsibility for the fact.
	applied Moment
}

// Now returns a Moment that is later than all earlier calls of Written and Applied.
func (l *Ledger) Now() Moment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now + 1
}

// Forget declares that a fault or an operator may have destroyed any of the facts that were applied so far.
func (l *Ledger) Forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgotten = l.now
}

// Import declares that data may enter the tables by another way than a client's write, such as a load of SSTables.
func (l *Ledger) Import() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.imported = true
}

// Has reports whether any client has written to a table.
func (l *Ledger) Has(id schema.TableID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.tables[id] != nil
}

// Written records a client's encoded row.Update, whether or not it will reach a replica.
func (l *Ledger) Written(t *schema.Table, update []byte) error {
	var u row.Update
	if err := u.ResetAt(update, t, 0); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now++
	p := l.partitionLocked(t.ID, string(u.Key().Bytes))
	facts, err := split(t, &u, p.clusterings)
	for _, f := range facts {
		if p.facts[f] == nil {
			p.facts[f] = &history{}
		}
		p.facts[f].written = l.now
	}
	return err
}

func (l *Ledger) partitionLocked(id schema.TableID, key string) *partition {
	if l.tables == nil {
		l.tables = map[schema.TableID]map[string]*partition{}
	}
	if l.tables[id] == nil {
		l.tables[id] = map[string]*partition{}
	}
	if l.tables[id][key] == nil {
		l.tables[id][key] = &partition{facts: map[Fact]*history{}, clusterings: map[position]string{}}
	}
	return l.tables[id][key]
}

// Applied records that a replica has applied an encoded row.Update. It returns an error if the update has a fact that
// no client wrote. If kept is true, the cluster must keep the update from now on.
func (l *Ledger) Applied(t *schema.Table, update []byte, kept bool) error {
	var u row.Update
	if err := u.ResetAt(update, t, 0); err != nil {
		return err
	}
	facts, err := split(t, &u, nil)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now++
	// A table that no client has written has come with its data, from a backup or an earlier run.
	if l.tables[t.ID] == nil && t.ID == t.FirstID() {
		if l.foreign == nil {
			l.foreign = map[schema.TableID]bool{}
		}
		l.foreign[t.ID] = true
		return nil
	}
	key := string(u.Key().Bytes)
	p := l.partitionLocked(t.ID, key)
	for _, f := range facts {
		if h := p.facts[f]; h != nil && kept && h.applied <= l.forgotten {
			h.applied = l.now
		}
	}
	if l.isOpenLocked(t) {
		return nil
	}
	return inPartition(t, key, p.checkWritten(facts))
}

// isOpenLocked reports whether a table may have facts that are not in the Ledger.
func (l *Ledger) isOpenLocked(t *schema.Table) bool {
	return l.imported || l.foreign[t.ID] || t.Published
}

func inPartition(t *schema.Table, key string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("partition %.80s of %s: %w", t.FormatKey([]byte(key)), t.QualifiedName(), err)
}

func (p *partition) all() []Fact { return slices.Collect(maps.Keys(p.facts)) }

// checkWritten checks that clients have written the facts.
func (p *partition) checkWritten(facts []Fact) error {
	var all *merged // computed only if needed
	for _, f := range facts {
		switch {
		case p.facts[f] != nil:
			continue
		case f.kind == deletion: // merges and reads cut deletions into pieces
			if all == nil {
				all = merge(p.all())
			}
			if all.implies(f) {
				continue
			}
		case f.emptied && slices.ContainsFunc(p.all(), func(g Fact) bool { return g.withoutValue() == f }):
			continue
		}
		return fmt.Errorf("no client wrote %v", f)
	}
	return nil
}

// Expectation says which facts stored data must have.
type Expectation struct {
	// AppliedBefore excuses the facts that were applied at or after it.
	AppliedBefore Moment
	// Wanted selects the partitions.
	Wanted func(key []byte) bool
	// Now is the latest time that any clock has shown, and GCBefore returns the time before which a partition's
	// tombstones may have been purged. Both are in Unix seconds.
	Now      int64
	GCBefore func(key []byte) int64
	// PurgesByAge is set if a replica may purge a tombstone that another lacks, so that deleted data can return.
	PurgesByAge bool
}

// Check compares stored data with the Ledger. It reports the first partition, in the order of the keys, that differs.
func (l *Ledger) Check(t *schema.Table, stored Data, e Expectation) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tables[t.ID] == nil {
		return nil
	}
	for key := range stored {
		l.partitionLocked(t.ID, key)
	}
	for _, key := range slices.Sorted(maps.Keys(l.tables[t.ID])) {
		if !e.Wanted([]byte(key)) {
			continue
		}
		c := comparison{Expectation: e, partition: l.tables[t.ID][key], stored: merge(stored[key]),
			gcBefore: e.GCBefore([]byte(key))}
		for f, h := range c.facts {
			applied := l.forgotten < h.applied && h.applied < e.AppliedBefore
			if applied && !f.isDropped(t) {
				c.required = append(c.required, f)
			}
		}
		err := c.checkKept()
		if !l.isOpenLocked(t) {
			err = errors.Join(err, c.checkWritten(stored[key]), c.checkStillDeleted())
		}
		if err != nil {
			return inPartition(t, key, err)
		}
	}
	return nil
}

// comparison is the check of one partition.
type comparison struct {
	Expectation
	*partition
	stored   *merged
	required []Fact
	gcBefore int64
}

// checkKept checks that each required fact is stored, or has been replaced, deleted or purged.
func (c *comparison) checkKept() error {
	var purgeable []Fact
	for f := range c.facts {
		if f.isPurgeable(c.Now, c.gcBefore) {
			purgeable = append(purgeable, f)
		}
	}
	for _, f := range c.required {
		if g := c.stored.cells[f.place]; g == f.withoutValue() && f.isLive(c.Now) {
			return fmt.Errorf("%v was dropped before its expiry", f)
		}
		// A tombstone takes with it what it has deleted.
		purged := func(g Fact) bool { return g == f || g.hides(f) }
		if !c.stored.implies(f) && !slices.ContainsFunc(purgeable, purged) {
			return fmt.Errorf("%v is lost", f)
		}
	}
	return nil
}

// checkStillDeleted checks that no stored cell has outlived a tombstone that was purged.
func (c *comparison) checkStillDeleted() error {
	if c.PurgesByAge {
		return nil
	}
	required := merge(c.required)
	for _, f := range c.stored.live(c.Now) {
		for _, g := range required.hiders(f) {
			// As in Cassandra, a write with an old timestamp can come after the purge.
			if h := c.facts[f]; h != nil && h.written < c.facts[g].applied {
				return fmt.Errorf("%v is live in spite of %v", f, g)
			}
		}
	}
	return nil
}
