package store

import (
	"sync/atomic"

	"helenus/internal/assert"
	"helenus/internal/vfs"
	"helenus/store/cache"
)

// Caches are the caches that all tables of a store share.
type Caches struct {
	blocks *cache.Cache
	keys   *cache.Cache // positions of keys in SSTables; may be the same as blocks
	rows   *rowCache    // nil: there is no row cache
	// refs counts the open store and the live versions. A read may still use cached blocks when the store is closed.
	refs *atomic.Int64
}

func newCaches(o *Options) Caches {
	blocks := cache.New(o.Budget.Child("block cache", o.CacheBytes))
	keys := blocks
	if o.KeyCacheBytes > 0 {
		keys = cache.New(o.Budget.Child("key cache", o.KeyCacheBytes))
	}
	cs := Caches{blocks, keys, newRowCache(o.Budget, o.RowCacheBytes), new(atomic.Int64)}
	cs.ref()
	return cs
}

// CacheKind names one of the store's caches.
type CacheKind uint8

// The kinds of cache. The block cache always exists.
const (
	BlockCache CacheKind = iota
	KeyCache             // exists only if Options.KeyCacheBytes is set; otherwise keys are in the block cache
	RowCache             // exists only if Options.RowCacheBytes is set
)

// Stats returns the counters of a cache, or zeros if it does not exist.
func (cs *Caches) Stats(kind CacheKind) cache.Stats {
	if c := cs.of(kind); c != nil {
		return c.Stats()
	}
	return cache.Stats{}
}

// Clear empties a cache, if it exists.
func (cs *Caches) Clear(kind CacheKind) {
	if c := cs.of(kind); c != nil {
		c.Clear()
	}
}

// EvictPages removes the files of a keyspace, or of all keyspaces if it is empty, from the kernel's page cache.
func (s *Store) EvictPages(keyspace string) {
	for _, t := range s.liveTables() {
		if keyspace != "" && t.def.Load().Keyspace != keyspace {
			continue
		}
		for _, dir := range t.dirs {
			vfs.Evict(s.opts.FS, dir)
		}
	}
}

func (cs *Caches) of(k CacheKind) *cache.Cache {
	switch {
	case k == BlockCache:
		return cs.blocks
	case k == KeyCache && cs.keys != cs.blocks:
		return cs.keys
	case k == RowCache && cs.rows != nil:
		return cs.rows.cache
	}
	return nil
}

func (cs *Caches) ref() { cs.refs.Add(1) }

// unref frees the caches' memory with the last reference.
func (cs *Caches) unref() {
	refs := cs.refs.Add(-1)
	assert.That(refs >= 0, "store: the caches were released twice")
	if refs > 0 {
		return
	}
	cs.blocks.Close()
	cs.keys.Close()
	if cs.rows != nil {
		cs.rows.cache.Close()
	}
}
