package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/store/row"
	"helenus/store/usage"
)

// ProfilesMax limits the profiles that run at a time, because each one adds work to every read and write.
const ProfilesMax = 8

// ErrProfiling says that ProfilesMax other profiles are being taken.
var ErrProfiling = errors.New("store: too many profiles are running")

// Profile samples the reads and writes of some tables for the given time, and returns the top partitions for each
// usage.Sampler, of which it tracks at most capacity. Profiles that overlap do not affect each other.
func (s *Store) Profile(
	ctx context.Context, tables []schema.TableID, length time.Duration, capacity int,
) (usage.Rankings, error) {
	p := usage.NewProfile(tables, capacity)
	if !s.addProfile(p) {
		return usage.Rankings{}, ErrProfiling
	}

	timer := time.NewTimer(length)
	defer timer.Stop()
	var err error
	select {
	case <-ctx.Done():
		err = ctx.Err()
	case <-timer.C:
	}
	s.removeProfile(p)
	return p.Rankings(), err
}

// addProfile starts to feed a profile, and reports whether fewer than ProfilesMax were running.
func (s *Store) addProfile(p *usage.Profile) bool {
	for {
		old := s.profiles.Load()
		next := profiles{p}
		if old != nil {
			next = append(next, *old...)
		}
		if len(next) > ProfilesMax {
			return false
		}
		if s.profiles.CompareAndSwap(old, &next) {
			return true
		}
	}
}

func (s *Store) removeProfile(p *usage.Profile) {
	for {
		old := s.profiles.Load()
		next := new(slices.DeleteFunc(slices.Clone(*old), func(other *usage.Profile) bool { return other == p }))
		if len(*next) == 0 {
			next = nil
		}
		if s.profiles.CompareAndSwap(old, next) {
			return
		}
	}
}

// profiles are the calls of Store.Profile that are in progress. The list is replaced as a whole, never changed.
type profiles []*usage.Profile

func (all profiles) wrote(table schema.TableID, k row.Key, size int) {
	for _, p := range all {
		p.AddWrite(table, k.Bytes, size)
	}
}

func (all profiles) read(r *profiledRead) {
	inner := r.Partitions.(*keyRead)
	read := usage.Read{
		Table: inner.table.id,
		Keys:  inner.command.Keys,
		Took:  inner.table.store.now() - inner.began,
		Files: inner.filesRead,
		Found: r.seen,
	}
	for _, p := range all {
		p.AddRead(read)
	}
}

// watch wraps a read if any profile includes its table.
func (all profiles) watch(r *keyRead) row.Partitions {
	if !slices.ContainsFunc(all, func(p *usage.Profile) bool { return p.Includes(r.table.id) }) {
		return r
	}
	return &profiledRead{Partitions: r, profiles: all}
}

// profiledRead counts rows and tombstones of a read for a profile.
type profiledRead struct {
	row.Partitions // a *keyRead
	profiles       profiles
	seen           []usage.Found
}

// Next implements row.Partitions.
func (r *profiledRead) Next() (row.Partition, error) {
	p, err := r.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	r.seen = append(r.seen, usage.Found{Key: string(p.Key().Bytes)})
	return &profiledPartition{p, r, len(r.seen) - 1}, nil
}

type profiledPartition struct {
	row.Partition
	read *profiledRead
	at   int // index into seen
}

// Next implements row.Partition.
func (p *profiledPartition) Next() (*row.Unfiltered, error) {
	u, err := p.Partition.Next()
	if u == nil || err != nil {
		return u, err
	}
	seen := &p.read.seen[p.at]
	if u.Row == nil || !u.Row.Deletion.IsLive() {
		seen.Tombstones++
	} else {
		seen.Rows++
	}
	if u.Row != nil {
		for i := range u.Row.Cells {
			if u.Row.Cells[i].Flags&row.Tombstone != 0 {
				seen.Tombstones++
			}
		}
	}
	return u, nil
}
