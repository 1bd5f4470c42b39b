// Package transfer moves SSTables out of and into a table.
//
// An Export is the sending side of streaming. A Staging is the receiving side: it collects streamed SSTables, or those
// that an operator imports, and validates them outside the table's directory.
//
// Package store creates both, and makes staged SSTables visible. This package never changes the set of live SSTables.
//
// # Streaming sends data as it is stored
//
// Decoding and encoding rows would be most of the cost of streaming. So an SSTable that lies within the requested
// ranges is sent whole. Of any other SSTable, the source sends blocks of the data file, and the receiver builds the
// index, filter and summary. Store.Ingest makes the SSTables of each unit visible in one transaction (see
// docs/design/movement.md). Cleanup also copies blocks.
//
// Streaming or cleaning up an SSTable that a node with more memory wrote can leave it with a weaker Bloom filter, until
// it is compacted.
package transfer
