// Package row is the data model of the storage engine: cells, rows, tombstones and partitions. It defines which write
// wins (Merge), when tombstones may be dropped (Purger) and what a read returns (VisibleRows). It also encodes
// mutations and read commands.
//
// The main types are Cell, Row, Marker (a range tombstone boundary), Partition (an iterator over the rows of one
// partition), Update (the changes to one partition) and Command (a read).
//
// Packages memtable, sstable and compact produce Partitions, store and agent/coord merge them, and agent/query turns
// live rows into results. Iterators reuse their buffers, so a caller that retains a row must copy it (see Arena). The
// package does no I/O and never reads the clock. Its types are not safe for concurrent use.
//
// # Mutations
//
// A mutation is encoded once, and the same bytes go to other nodes, the commit log, hints and the batchlog. Columns are
// identified by numbers that are never reused, so a dropped column's data cannot appear under a new column of that
// name. FORMAT.md describes the encoding.
//
// # Large rows come in pieces
//
// A collection can grow without limit, so no code may have to hold a whole row. Memtables and SSTables return a row
// above 128 KiB as an iterator over its cells (Pieces). Merging and purging wrap that iterator in another, so a large
// row takes the same path as any other. Code that needs a whole row asserts that it has one.
//
//   - A row that fits in one mutation is copied as one, by repair, read repair and views (see store/matview). A read
//     between two mutations would otherwise see a part of it. The limit is max_mutation_size, and one cell per 180
//     bytes of that, because a decoded cell is much larger than a small element. The defaults are 16 MiB and about
//     90,000 cells.
//   - Repair, read repair and views copy a larger row in pages of 8 MiB, with a new read for each page. They write
//     while they read, and an open read would keep a memtable from being freed.
//   - A read keeps only the selected columns and elements. Above the limit for one row it fails with TooLargeError,
//     because even a read that has the whole memory pool must be bounded.
//   - Unselected collections are sampled. Suppose that a query selects "name" from a row with a set of a million
//     elements. The set matters only because an element may keep the row alive. So a replica sends only the 128 newest
//     live elements, and the 1,024 newest dead ones. If the samples leave a doubt (CheckSamples), the coordinator
//     repeats the read with larger samples, and then without sampling.
//   - Read repair covers the existence of a row, even if only unselected cells decide it. Otherwise the row could
//     appear in one read and be missing from the next.
//
// A read of any column still visits the headers of all cells of the row, and a single cell is never split into pieces.
// A read without sampling needs about 200 bytes per element, and may exceed the limit for one row until the replicas
// are repaired.
package row
