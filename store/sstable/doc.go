// Package sstable reads and writes SSTables in Cassandra's "big" format, versions nb and oa. version.go lists how they
// differ. It is used by the store and by package compact. It also reads the other versions since Cassandra 3.0, which a
// Converter rewrites as nb or oa.
//
// An SSTable is a group of files, called components, that a Descriptor names. Writer creates one from sorted
// partitions, and Table reads it. Txn adds and removes several SSTables atomically. Once complete, an SSTable's data
// never changes; only its Label (level and repair state) can.
//
// A point read checks the bloom filter, finds a segment of Index.db through the in-memory summary, and reads the
// partition from Data.db. If that segment is in no cache, the chunk index finds a small partition without it. In a
// large partition, the promoted index locates the wanted rows.
//
// Helenus adds one component, Checksums.db, which covers every block of the others and holds copies of the small ones
// that Data.db depends on. An SSTable without it is called foreign. Open verifies a foreign SSTable in full and then
// adds the checksums.
//
// # Why Cassandra's format
//
// Helenus writes nb, or oa for an SSTable with an expiry time after 2038-01-19. Cassandra's tools, such as sstabledump,
// can therefore read and verify the files, and data moves between the two databases by copying files. Cassandra ignores
// Checksums.db. Other formats are converted before they enter a table, so that reads, compaction, streaming and backup
// deal with only two versions. FORMAT.md has the details.
//
// There is one difference in meaning. When a compaction cannot purge an expired cell yet, it drops the value and sets
// bit 30 of the TTL. Cassandra reads that cell as expired but overestimates its age, so repair the cluster before you
// move its SSTables to Cassandra.
package sstable
