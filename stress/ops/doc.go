// Package ops implements the operations of cassandra-stress: inserts, queries, validations and scans, on the tables of
// profiles and on the built-in tables standard1 and counter1.
//
// Load is a weighted mix of operations, and Seeds chooses their partitions. stress/campaign builds Loads from command
// lines and profiles, and package stress runs them.
//
// Each entry of the mix is implemented by two types. Its kind holds what all goroutines share, such as the prepared
// statements. Its action holds the mutable state for running one operation, such as generators and buffers. Every
// operation in flight has its own action for each kind.
package ops
