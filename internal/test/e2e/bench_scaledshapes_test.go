//go:build linux

package e2e

import (
	"cmp"
	"math/rand/v2"
	"strings"

	"helenus/internal/cql/proto"
)

// scaledShapes work on partitions, maps and tables that grow with -disk-rows, so that two runs show how their cost grows.
func scaledShapes() shapeData {
	const (
		users    = 50
		dayRows  = 100
		addToMap = "UPDATE bench.preferences SET m[?] = ? WHERE user = ?"
		addEvent = "INSERT INTO bench.activity (user, day, seq, amount, note) VALUES (?, ?, ?, ?, ?) USING TTL 864000"
		addVisit = "INSERT INTO bench.visits (k, c, note) VALUES (?, ?, ?)"
	)
	rows := int(cmp.Or(*diskRowsFlag, 50_000))
	userRows := rows / users
	entries := userRows / 10
	note := textValue(0, 40)

	user := func(r *rand.Rand) []proto.Value { return ints(r.IntN(users)) }
	visit := func(r *rand.Rand) []proto.Value { return append(ints(r.IntN(rows), r.IntN(1000)), note) }
	scan := func(text string) func(c *shapeClient) int64 {
		return func(c *shapeClient) int64 { return c.scanOnce(text, rows) }
	}

	shapes := []workloadShape{
		{name: "GROUP BY in a partition", values: user,
			cql: "SELECT day, count(*), sum(amount) FROM bench.activity WHERE user = ? GROUP BY day"},
		{name: "TTL and WRITETIME of 100 rows", differs: true,
			cql:    "SELECT seq, ttl(note), writetime(note) FROM bench.activity WHERE user = ? AND day = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(users), r.IntN(userRows/dayRows)) }},
		{name: "count of a table, per row", command: scan("SELECT count(*) FROM bench.activity")},
		{name: "filter on a table, per row",
			command: scan("SELECT user FROM bench.activity WHERE amount = 7 ALLOW FILTERING")},
		{name: "whole map", cql: "SELECT m FROM bench.preferences WHERE user = ?", values: user},
		{name: "one entry of a map", cql: "SELECT m[?] FROM bench.preferences WHERE user = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(entries), r.IntN(users)) }},
		{name: "update of a map", cql: addToMap, values: func(r *rand.Rand) []proto.Value {
			return []proto.Value{numberValue(r.IntN(entries)), note, numberValue(r.IntN(users))}
		}},
		{name: "logged batch of three partitions",
			cql: "BEGIN BATCH " + strings.Repeat(addVisit+"; ", 3) + "APPLY BATCH",
			values: func(r *rand.Rand) []proto.Value {
				return append(append(visit(r), visit(r)...), visit(r)...)
			}},
		{name: "INSERT IF NOT EXISTS", cql: addVisit + " IF NOT EXISTS", differs: true, values: visit},
		{name: "range deletion", cql: "DELETE FROM bench.visits WHERE k = ? AND c < ?",
			values: func(r *rand.Rand) []proto.Value { return visit(r)[:2] }},
	}
	for i := range shapes {
		shapes[i].quorum = true
	}

	return shapeData{name: "scaled", shapes: shapes, load: func(c *shapeClient) {
		c.createTable("activity", "user int, day int, seq int, amount int, note text, PRIMARY KEY (user, day, seq)")
		c.createTable("preferences", "user int PRIMARY KEY, m map<int, text>")
		c.createTable("visits", "k int, c int, note text, PRIMARY KEY (k, c)")
		c.write(addEvent, rows, 25, 4, func(i int) []proto.Value {
			return append(ints(i/userRows, i%userRows/dayRows, i%dayRows, i), textValue(i, 40))
		})
		c.write(addToMap, users*entries, 1, shapeInFlight, func(i int) []proto.Value {
			return []proto.Value{numberValue(i % entries), textValue(i, 40), numberValue(i / entries)}
		})
		c.s.flush()
	}}
}

// scanOnce runs a query that scans a whole table, and returns rows, the size of that table, as its number of operations.
func (c *shapeClient) scanOnce(text string, rows int) int64 {
	if _, err := c.execute(c.statement(text)); err != nil {
		c.noteFailure(text, 1, err)
	}
	return int64(rows)
}
