package main

import (
	"errors"
	"flag"
	"fmt"
	"time"
)

// plan holds the sizes of a benchmark run.
type plan struct {
	rows     uint64 // number of rows in the data set
	rounds   uint64 // rounds per engine
	reads    uint64 // point reads per round
	synced   uint64 // synced writes per round with 64 writers
	cache    int64  // bytes
	memtable int64
	block    int
	dir      string // where the files go
	profile  string // directory for CPU profiles; none if empty
}

// userBytes is the logical size of a row: its key and values.
const userBytes = keySize + columns*columnSize

// unsyncedWriters is the number of concurrent writers when writes are not synced.
const unsyncedWriters = 2

// quietMax limits how long waitQuiet waits for flushes and compactions to finish.
const quietMax = 5 * time.Minute

// parsePlan reads the flags of a command line, and returns the arguments after them.
func parsePlan(args []string) (p plan, rest []string, err error) {
	flags := flag.NewFlagSet("benchstore", flag.ContinueOnError)
	flags.Uint64Var(&p.rows, "rows", 900_000, "rows of the data set")
	flags.Uint64Var(&p.rounds, "rounds", 3, "rounds of each engine")
	flags.Uint64Var(&p.reads, "reads", 150_000, "point reads per round")
	flags.Uint64Var(&p.synced, "synced", 60_000, "synced writes per round with 64 writers")
	flags.Int64Var(&p.cache, "cache-mib", 32, "size of the block cache")
	flags.Int64Var(&p.memtable, "memtable-mib", 32, "size of a memtable")
	flags.IntVar(&p.block, "block-kib", 16, "size of a block, a power of two")
	flags.StringVar(&p.dir, "dir", "", "directory in which data files are created and removed")
	flags.StringVar(&p.profile, "profiles", "", "directory for CPU profiles")
	if err := flags.Parse(args); err != nil {
		return p, nil, err
	}
	switch {
	case p.rows < 1000 || p.reads < 100 || p.synced < 100:
		err = errors.New("-rows must be at least 1000, and -reads and -synced at least 100")
	case p.rounds < 1 || p.cache < 1 || p.memtable < 1 || p.block < 1:
		err = errors.New("-rounds and all sizes must be positive")
	case p.block&(p.block-1) != 0:
		err = fmt.Errorf("-block-kib is %d; it must be a power of two", p.block)
	}
	p.cache <<= 20
	p.memtable <<= 20
	p.block <<= 10
	return p, flags.Args(), err
}

// memoryRows is how many rows stay in a memtable without a flush.
func (p plan) memoryRows() uint64 { return uint64(p.memtable) / 4 / userBytes }
