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
package sstable
