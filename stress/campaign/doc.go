// Package campaign executes a cassandra-stress command line: it connects, creates the tables, warms up, runs the load
// and writes the reports.
//
// ctl calls Run for a single load, Capacity for a capacity search, Interleaved and CompareRuns for comparisons, Explain
// for a dry run and Profile to generate a profile. All I/O goes through Env. Package stress takes the measurements.
package campaign
