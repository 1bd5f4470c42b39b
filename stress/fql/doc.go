// Package fql reads full query logs: those of Cassandra 4.0 to 5.0, and those of Helenus.
//
// Open lists the files of several nodes, and a Reader merges their records by start time in bounded memory. Whatever
// cannot be read is counted in a Skipped, so corrupt and unfinished files are not errors.
//
// The format of Helenus is in docs/format/audit.md. That of Cassandra is described in cassandra.go and wire.go.
package fql
