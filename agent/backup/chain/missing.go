package chain

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
)

// This file finds the restore times whose objects the bucket has lost, for example to a lifecycle rule that expires
// objects. Plan finds those of one time.

// MissingObjects describes the lost objects that a restore could need. The zero value means that there are none.
type MissingObjects struct{ unreadable }

// Problem describes the objects to an operator. It returns "" if there are none.
func (m MissingObjects) Problem() string {
	if m.Example == "" {
		return ""
	}
	return fmt.Sprintf("the bucket has lost objects, such as in %s, which affects restores to times from %s to %s; "+
		"ctl backup verify --quick lists them", m.Example, FormatTime(m.Affected.From), FormatTime(m.Affected.To))
}

// RefreshCheckingFiles takes the place of a Catalog's first Refresh, and prepares FindMissingObjects. It compares the
// manifests with the stored SSTables while it reads them, because a second pass would take as long again.
func (c *Catalog) RefreshCheckingFiles(ctx context.Context) error {
	return c.refreshChains(ctx, func(ctx context.Context, one *chain) error {
		stored, err := listFiles(ctx, c.bucket, one.host)
		if err != nil {
			return err
		}

		one.unlisted = map[baseID]File{}
		one.accept = func(b *Base) bool {
			if i := slices.IndexFunc(b.Files, stored.lacks); i >= 0 {
				one.unlisted[baseID{b.Table, b.At}] = b.Files[i]
			}
			return true
		}
		defer func() { one.accept = nil }()
		return one.refresh(ctx, c.bucket, math.MaxUint64)
	})
}

func (s storedFiles) lacks(f File) bool {
	_, ok := s.sizes[f.name()]
	return !ok
}

// FindMissingObjects looks for the lost objects that a restore to a time after horizon could need. Pruning may be
// deleting the objects of earlier times. A chain that has lost its oldest entries looks like a pruned one.
func (c *Catalog) FindMissingObjects(ctx context.Context, horizon int64) (all MissingObjects, _ error) {
	for _, one := range c.chains {
		for i, r := range one.runs {
			if r.cutShort && i+1 < len(one.runs) {
				all.add(sequencePrefix(one.host), max(r.seal, horizon), one.uncoveredUntil(&one.runs[i+1]))
			}
		}
		if len(one.unlisted) == 0 {
			continue
		}

		// The first listing is older than the newest manifests, so it may lack files that exist.
		stored, err := listFiles(ctx, c.bucket, one.host)
		if err != nil {
			return all, err
		}
		maps.DeleteFunc(one.unlisted, func(_ baseID, f File) bool { return !stored.lacks(f) })
		if len(one.unlisted) == 0 {
			continue
		}

		dropped, err := c.dropTimes(ctx, one)
		if err != nil {
			return all, err
		}
		one.eachBaseInUse(dropped, func(_ *run, b *Base, after, until int64) {
			if _, ok := one.unlisted[baseID{b.Table, b.At}]; ok {
				all.add(stored.prefix, max(after, horizon), until)
			}
		})
	}
	return all, nil
}

// uncoveredUntil returns the last time at which a run still lacks the base backups of a table that is older than it.
func (c *chain) uncoveredUntil(r *run) int64 {
	until := r.start
	for table, bases := range c.bases {
		if bases[0].Second > r.start {
			continue
		}
		for _, b := range bases {
			if !r.continues(&b) {
				continue
			}
			until = max(until, b.Second)
			if len((moment{chain: c, run: r, time: b.Second + 1}).coverage(table).Uncovered) == 0 {
				break
			}
		}
	}
	return until
}
