//go:build linux

package e2e

import (
	"math/rand/v2"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

// The shapes in this file are simplified queries of the applications that they name. Each returns a small part of the
// data around it, so a cost that grows with the rest shows as a high ratio.

const (
	appRows  = 20_000 // in a partition
	appFiles = 4      // SSTables of consecutive rows
)

// appRow returns the number of a row that has at least 100 rows before and after it.
func appRow(r *rand.Rand) int { return 100 + r.IntN(appRows-200) }

func noValues(*rand.Rand) []proto.Value { return nil }

// writeInFiles writes appRows rows into appFiles SSTables.
func (c *shapeClient) writeInFiles(text string, values func(i int) []proto.Value) {
	const fileRows = appRows / appFiles
	for f := range appFiles {
		c.write(text, fileRows, 25, 4, func(i int) []proto.Value { return values(f*fileRows + i) })
		c.s.flush()
	}
}

// workflowShapes are those of Temporal, which keeps the state and the tasks of a shard in one partition.
func workflowShapes() shapeData {
	const completed = appRows / 2
	return shapeData{name: "workflows", load: func(c *shapeClient) {
		c.createTable("executions",
			"shard int, type int, id int, data text, version int, PRIMARY KEY (shard, type, id)")
		c.writeInFiles("INSERT INTO bench.executions (shard, type, id, data, version) VALUES (0, 1, ?, ?, 1)",
			func(i int) []proto.Value { return append(ints(i), textValue(i, 200)) })
		c.writeInFiles("INSERT INTO bench.executions (shard, type, id, data) VALUES (0, 2, ?, ?)",
			func(i int) []proto.Value { return append(ints(i), textValue(i, 60)) })
		c.write("DELETE FROM bench.executions WHERE shard = 0 AND type = 2 AND id >= ? AND id < ?", completed/10, 10, 1,
			func(i int) []proto.Value { return ints(10*i, 10*i+10) })
		c.s.flush()
	}, shapes: []workloadShape{
		{name: "Temporal: tasks after deleted ranges",
			cql:    "SELECT id, data FROM bench.executions WHERE shard = 0 AND type = 2 AND id >= ? LIMIT 20",
			values: func(r *rand.Rand) []proto.Value { return ints(completed - 20 + r.IntN(100)) }},
		{name: "Temporal: conditional batch", cql: "BEGIN BATCH " +
			"UPDATE bench.executions SET data = 'x' WHERE shard = 0 AND type = 1 AND id = 0 IF version = 1; " +
			"UPDATE bench.executions SET data = 'x' WHERE shard = 0 AND type = 1 AND id = ? IF version = 2; APPLY BATCH",
			values: func(r *rand.Rand) []proto.Value { return ints(appRow(r)) }},
	}}
}

// journalShapes are those of an event journal, a chat and a graph, which all read the end or the middle of a partition.
func journalShapes() shapeData {
	return shapeData{name: "journals", load: func(c *shapeClient) {
		c.createTable("journal", "k int, number int, event blob, PRIMARY KEY (k, number)")
		c.write("INSERT INTO bench.journal (k, number, event) VALUES (?, ?, ?)", 1000, 1, 4, func(i int) []proto.Value {
			return append(ints(i%10, i/10), client.Bytes(randomBytes(i, 16<<10)))
		})
		c.createTable("messages", "k int, id int, content text, PRIMARY KEY (k, id)")
		c.writeInFiles("INSERT INTO bench.messages (k, id, content) VALUES (0, ?, ?)",
			func(i int) []proto.Value { return append(ints(i), textValue(i, 200)) })
		c.write("DELETE FROM bench.messages WHERE k = 0 AND id = ?", appRows/4, 25, 4,
			func(i int) []proto.Value { return ints(4 * i) })
		c.createTable("edges", "k int, name blob, value blob, PRIMARY KEY (k, name)")
		c.writeInFiles("INSERT INTO bench.edges (k, name, value) VALUES (0, ?, ?)",
			func(i int) []proto.Value { return append(ints(i*7919%appRows), textValue(i, 200)) })
	}, shapes: []workloadShape{
		{name: "Akka: highest sequence number",
			cql:    "SELECT number FROM bench.journal WHERE k = ? ORDER BY number DESC LIMIT 1",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(10)) }},
		{name: "chat: 50 messages among deleted ones",
			cql:    "SELECT id, content FROM bench.messages WHERE k = 0 AND id < ? ORDER BY id DESC LIMIT 50",
			values: func(r *rand.Rand) []proto.Value { return ints(appRow(r)) }},
		{name: "JanusGraph: edges of a supernode",
			cql:    "SELECT name, value, ttl(value) FROM bench.edges WHERE k = 0 AND name >= ? LIMIT 10",
			values: func(r *rand.Rand) []proto.Value { return ints(appRow(r)) }},
	}}
}

// telemetryShapes are those of stores for traces, logs and measurements.
func telemetryShapes() shapeData {
	const buckets, devices = 10, 1000
	window := func(r *rand.Rand) []proto.Value {
		t := appRow(r)
		return ints(t, t+100)
	}
	return shapeData{name: "telemetry", load: func(c *shapeClient) {
		c.createTable("traces", "bucket int, t int, trace text, PRIMARY KEY (bucket, t)")
		c.write("INSERT INTO bench.traces (bucket, t, trace) VALUES (?, ?, ?)", buckets*appRows/2, 50, 4,
			func(i int) []proto.Value {
				bucket, n := i/(appRows/2), i%(appRows/2)
				return append(ints(bucket, n*buckets+bucket), textValue(i, 32))
			})
		c.createTable("samples", "k int, t int, v int, label text, PRIMARY KEY (k, t)")
		c.writeInFiles("INSERT INTO bench.samples (k, t, v, label) VALUES (0, ?, ?, ?)",
			func(i int) []proto.Value { return append(ints(i, i%10), textValue(i, 200)) })
		c.createTable("latest", "device int, name int, v int, PRIMARY KEY (device, name)")
		for round := range 20 {
			c.write("INSERT INTO bench.latest (device, name, v) VALUES (?, ?, ?)", 5*devices, 5, 8,
				func(i int) []proto.Value { return ints(i/5, i%5, round) })
			c.s.flush()
		}
	}, shapes: []workloadShape{
		{name: "Jaeger: newest traces of ten buckets", values: noValues, unpaged: true,
			cql: "SELECT trace FROM bench.traces WHERE bucket IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND t > 90000 " +
				"ORDER BY t DESC LIMIT 20"},
		{name: "Zipkin: time of each trace", values: noValues,
			cql: "SELECT bucket, t FROM bench.traces WHERE bucket IN (1, 4, 7) PER PARTITION LIMIT 1"},
		{name: "Loki: filtered slice of an index", values: window,
			cql: "SELECT t FROM bench.samples WHERE k = 0 AND t >= ? AND t < ? AND v = 3 ALLOW FILTERING"},
		{name: "ThingsBoard: aggregate of a window", values: window,
			cql: "SELECT count(v), min(v), max(v) FROM bench.samples WHERE k = 0 AND t >= ? AND t < ?"},
		{name: "ThingsBoard: value in 20 SSTables", cql: "SELECT v FROM bench.latest WHERE device = ? AND name = 2",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(devices)) }},
	}}
}

// queueShapes read the few rows that are left after most have been finished or deleted.
func queueShapes() shapeData {
	const (
		openJobs     = 10
		finishedJobs = 2 * appRows
		deletedRows  = appRows * 3 / 4
	)
	return shapeData{name: "queues", load: func(c *shapeClient) {
		// Unlike the other tables, this one is compacted, because that is what removes stale index entries.
		c.alter(c.s, "CREATE TABLE bench.jobs (id int PRIMARY KEY, state text)",
			"CREATE CUSTOM INDEX ON bench.jobs (state) USING 'StorageAttachedIndex'")
		id := func(i int) []proto.Value { return ints(i) }
		c.write("INSERT INTO bench.jobs (id, state) VALUES (?, 'open')", finishedJobs+openJobs, 1, shapeInFlight, id)
		c.s.flush()
		c.write("UPDATE bench.jobs SET state = 'done' WHERE id = ?", finishedJobs, 1, shapeInFlight, id)
		c.s.flush()

		c.createTable("trimmed", "k int, t int, v text, PRIMARY KEY (k, t)")
		c.writeInFiles("INSERT INTO bench.trimmed (k, t, v) VALUES (0, ?, ?)",
			func(i int) []proto.Value { return append(ints(i), textValue(i, 60)) })
		c.write("DELETE FROM bench.trimmed WHERE k = 0 AND t < ?", 1, 1, 1,
			func(int) []proto.Value { return ints(deletedRows) })
		c.s.flush()
	}, shapes: []workloadShape{
		{name: "SAI open jobs among finished ones", quorum: true, values: noValues,
			cql: "SELECT id FROM bench.jobs WHERE state = 'open' LIMIT 100"},
		{name: "20 rows after a deleted prefix", quorum: true, values: noValues,
			cql: "SELECT t, v FROM bench.trimmed WHERE k = 0 LIMIT 20"},
	}}
}
