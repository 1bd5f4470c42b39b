package store

import "helenus/store/cache"

// CacheKind names one of the store's caches.
type CacheKind uint8

// The kinds of cache. The block cache always exists.
const (
	BlockCache CacheKind = iota
	KeyCache             // exists only if Options.KeyCacheBytes is set; otherwise keys are in the block cache
	RowCache             // exists only if Options.RowCacheBytes is set
)

// CacheStats returns the counters of a cache, or zeros if it does not exist.
func (s *Store) CacheStats(kind CacheKind) cache.Stats {
	if c := kind.of(s); c != nil {
		return c.Stats()
	}
	return cache.Stats{}
}

// ClearCache empties a cache, if it exists.
func (s *Store) ClearCache(kind CacheKind) {
	if c := kind.of(s); c != nil {
		c.Clear()
	}
}

func (k CacheKind) of(s *Store) *cache.Cache {
	switch {
	case k == BlockCache:
		return s.cache
	case k == KeyCache && s.keys != s.cache:
		return s.keys
	case k == RowCache && s.rows != nil:
		return s.rows.cache
	}
	return nil
}
