package store

import "helenus/store/cache"

// Caches are the caches that all tables of a store share.
type Caches struct {
	blocks *cache.Cache
	keys   *cache.Cache // positions of keys in SSTables; may be the same as blocks
	rows   *rowCache    // nil: there is no row cache
}

func newCaches(o *Options) Caches {
	blocks := cache.New(o.Budget.Child("block cache", o.CacheBytes))
	keys := blocks
	if o.KeyCacheBytes > 0 {
		keys = cache.New(o.Budget.Child("key cache", o.KeyCacheBytes))
	}
	return Caches{blocks, keys, newRowCache(o.Budget, o.RowCacheBytes)}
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

func (cs *Caches) close() {
	cs.blocks.Close()
	cs.keys.Close()
	if cs.rows != nil {
		cs.rows.cache.Close()
	}
}
