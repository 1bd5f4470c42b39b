// Package index stores and searches secondary indexes.
//
// An entry maps a term (a column value, encoded so that its bytes sort like the values) to a partition and a row.
// Entries are rows of a hidden table whose partition key is the term. Each memtable of rows has a memtable of entries
// per index, and each SSTable has an SSTable of the same name in indexes/<index>/. Entries can always be rebuilt from
// the rows.
//
// The main types are Index (one indexed column), Set (the indexes of a table), Storage (what all tables share) and
// Cursor (a search). Package store calls them as it writes, flushes, compacts and reads. This package never modifies
// rows.
//
// Because entries are rows, indexes reuse the store's memory management, files, cache and merging. Each replica indexes
// its own data. Package vector explains vector indexes.
//
// # Invariant
//
// An entry may be stale, and a long term is truncated, but an entry must never be missing. Every row that an index
// finds is read, and tested against all predicates.
//
// For example, a row's "city" changes from Oslo to Rome, so the index has entries for both. A query for Oslo follows
// the stale entry, reads the row, sees Rome, and discards the row.
//
// # Rules
//
//   - A write adds entries without reading anything. A flush, compaction or stream builds the entries of its output
//     from the rows, so an entry becomes stale in an SSTable only by a write that is stored elsewhere.
//   - Data without entries is scanned. That applies while an index is being built, to imported or loaded SSTables, and
//     where entries are corrupt. Queries stay complete and only get slower, while Set.Build builds the entries in the
//     background. Only the read that first detects corruption fails, and another replica serves it.
//   - A build holds only the SSTables that it is reading, so that compactions can free the others. It stops at the
//     headroom, and is retried after any error (see internal/diskbudget). The entries of a stream's unit are built
//     without that check.
//   - Text is normalized in the same way for an entry and for the test of a row, by the options in the table's
//     definition.
//   - Reads from several replicas work as for any other filter (see agent/coord).
//
// # Stale entries
//
// A table of jobs has an index on "state", and each job goes from 'open' to 'done'. A query for the ten open jobs also
// looks up every job that has finished since the last flush, and a memtable can hold millions.
//
// Reads pay for the removal of the entries that they waste time on. A read counts an entry as stale if its row no
// longer has the value, whatever the other predicates say. If most of its entries are stale, it charges each one to its
// SSTable, and to the active memtable if that has the partition. A lookup costs about as much as writing a row again.
// So a memtable or SSTable is due once its charge reaches its rows, plus its size in KiB, plus 10,000 for the fixed
// costs.
//
//   - A memtable that is due is flushed. With a query after every 100 jobs, that happens after about 1,600 jobs.
//   - An SSTable that is due is rewritten without the values that other SSTables overwrite or delete, as by ctl
//     garbagecollect -g CELL. The rewrite goes before the other compactions of the table's strategy.
//   - Small flushes are merged in tiers. For a table with indexes, min_sstable_size counts as at most four of its usual
//     flushes. Otherwise every few flushes would rewrite up to 50 MiB, which no read has paid for.
//   - Neither happens while compaction is disabled, because the flushes would leave ever more SSTables.
//
// The charges only choose work, and start from zero after a restart and in the output of a compaction. A table that
// nobody queries keeps its large flushes. A few stale entries in a large SSTable stay for many queries: 1,000 among ten
// million rows stay for 10,000. helenus_table_index_entries_total and helenus_table_stale_index_entries_total count the
// entries.
//
// # Choosing an index
//
// In a table of a million orders, "state = 'open' AND time >= ? AND time < ?" matches 250,000 entries of the index on
// "state", and 100 of the index on "time". The read follows "time", reads those 100 rows and tests their "state".
// Because of the invariant, the choice changes neither a result nor its order, and may differ from page to page.
//
//   - The read follows the predicate with the fewest matches. Two lookups count them exactly in an SSTable, and a
//     sample estimates them in a memtable.
//   - At QUORUM the coordinator chooses, because all replicas must filter by the same column. It counts in its own
//     data, which is a fair sample since tokens are hashes.
//
// # Files
//
// An SSTable of entries is an ordinary SSTable whose partitions are in byte order. Its directory is named Index.Name,
// and stampOf ties it to the SSTable of rows. An entry is:
//
//	partition key  term   the byte-comparable value, up to termMax bytes; for a map entry, its key and value
//	clustering     token  u64, the first 8 bytes by which partitions are ordered
//	               key    the partition key
//	               row    the row's byte-comparable clustering; empty for the only row, or for the whole partition
//	row            a marker, whose timestamp is 1 plus the rank of the term's first entry
//
// The rank of an entry is the number of entries before it in the file. The terms placeholderTerm, deletedTerm, longTerm
// and endTerm are reserved. Buckets follow the terms: see bucketShape and bucketKey, and rankedEntry.pack for their
// blocks. A vector index has the blocks of its segments instead; see blockKey and package vector.
//
// # Cost
//
//   - A flush reads its SSTable again for each index, sorts the entries, and writes one extra SSTable. Like that of a
//     compaction, the sort takes up to 64 MiB before it spills to disk. make bench-peer WHAT=Indexes measures the CPU
//     cost.
//   - For LIKE '%a%', a text has an entry for each of its positions. A text over 1 KiB gets a single entry instead,
//     which every substring query reads.
//
// # Limitations
//
//   - Text indexes fold case, normalize and split words by Unicode 15.0, whichever version of Go has built the node, so
//     that replicas agree. A character that was added later is not folded, and separates words.
//   - In a table with static columns, a query at QUORUM or above uses an index on a clustering column only if its most
//     selective filter is on a regular column. Otherwise it uses another index, or scans the table.
//   - SASI's StandardAnalyzer has no stemming or stop words: they would require exact copies of Cassandra's stemmers
//     and word lists, and Cassandra 5 has deprecated SASI.
package index
