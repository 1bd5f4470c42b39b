package main

// engine is one of the two storage engines under test. Each writer and reader that it returns is for use by a single
// goroutine.
type engine interface {
	newWriter() writer
	newReader() reader
	flush() error
	// state summarizes the engine's files.
	state() string
	cacheUse() cacheUse
	close() error
}

// cacheUse holds the block cache's size, and its hits and misses since the engine was opened.
type cacheUse struct {
	Hits, Misses, Bytes int64
}

type writer interface {
	write(row, version uint64) error
}

type reader interface {
	// get reads a row with all columns and checks one of them.
	get(row uint64) (found bool, err error)
	// getFiltered is like get, but always consults the Bloom filters of all levels. Pebble's ordinary Get skips those
	// of the last level.
	getFiltered(row uint64) (found bool, err error)
	// scan reads up to `most` full rows in the engine's order, starting at row, or at the beginning if row is nil.
	scan(row *uint64, most uint64) (n uint64, err error)
}

// settings are what both engines are opened with.
type settings struct {
	dir      string
	cache    int64
	memtable int64
	block    int
	compress bool
	synced   bool // writes wait for fsync
}

func open(name string, s settings) (engine, error) {
	if name == pebbleName {
		return openPebble(s)
	}
	return openHelenus(s)
}
