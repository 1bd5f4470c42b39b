//go:build linux

package e2e

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

// shapeList returns the workloads of TestBenchShapes.
func shapeList() []shapeData {
	return []shapeData{
		{name: "keyvalue", partitions: 20_000, shapes: []workloadShape{
			{name: "profile keyvalue", mix: "insert=1,get=4", quorum: true}}},
		{name: "timeseries", partitions: 3000, shapes: []workloadShape{
			{name: "profile timeseries", mix: "insert=4,latest=1,day=1"}}},
		{name: "wide", partitions: 300, shapes: []workloadShape{
			{name: "profile wide", mix: "insert=4,newest=1,older=1"}}},
		{name: "orders", partitions: 5000, shapes: []workloadShape{
			{name: "profile orders", mix: "insert=1,recent=4,pay=1"}}},
		{name: "counters", partitions: 10_000, shapes: []workloadShape{
			{name: "profile counters", mix: "insert=9,week=1"}}},
		{name: "search", partitions: 100, shapes: []workloadShape{
			{name: "profile search", mix: "insert=1,assigned=4,referenced=4"}}},
		rowShapes(), seriesShapes(), indexShapes(), partitionIndexShapes(), counterShapes(), largePartitionShapes(),
		jsonShapes(), vectorShapes(), schemaShapes(), workflowShapes(), journalShapes(), telemetryShapes(),
		queueShapes(), viewShapes(), scaledShapes(), maintenanceShapes(), copyShapes(), blobShapes(),
	}
}

func ints(numbers ...int) (values []proto.Value) {
	for _, n := range numbers {
		values = append(values, numberValue(n))
	}
	return values
}

// intList returns a list or a set of ints.
func intList(numbers ...int) proto.Value {
	list := binary.BigEndian.AppendUint32(nil, uint32(len(numbers)))
	for _, n := range numbers {
		list = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(list, 4), uint32(n))
	}
	return client.Bytes(list)
}

// randomBytes returns the same bytes for the same seed.
func randomBytes(seed, size int) []byte {
	var key [32]byte
	binary.BigEndian.PutUint64(key[:], uint64(seed))
	b := make([]byte, size)
	_, _ = rand.NewChaCha8(key).Read(b) // cannot fail
	return b
}

// textValue returns a text that compresses to about half.
func textValue(seed, size int) proto.Value {
	return client.Bytes(fmt.Appendf(nil, "%x", randomBytes(seed, size/2)))
}

// rowShapes read and write one row by its key. By default the rows have 40 MB, ten times the smaller cache.
func rowShapes() shapeData {
	const (
		rowBytes = 200
		insert   = "INSERT INTO bench.single_rows (k, v) VALUES (?, ?)"
	)
	rows := int(cmp.Or(*diskRowsFlag, 200_000))
	value := textValue(0, rowBytes)
	return shapeData{name: "keyed", load: func(c *shapeClient) {
		c.createTable("single_rows", "k int PRIMARY KEY, v text")
		c.write(insert, rows, 1, shapeInFlight,
			func(i int) []proto.Value { return append(ints(i), textValue(i, rowBytes)) })
		c.s.flush()
	}, shapes: []workloadShape{
		{name: "read by key", cql: "SELECT v FROM bench.single_rows WHERE k = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(rows)) }},
		{name: "insert of a new row", cql: insert,
			values: func(r *rand.Rand) []proto.Value { return append(ints(rows+r.IntN(1e9)), value) }},
		{name: "update of a row", cql: "UPDATE bench.single_rows SET v = ? WHERE k = ?",
			values: func(r *rand.Rand) []proto.Value { return []proto.Value{value, numberValue(r.IntN(rows))} }},
	}}
}

// seriesShapes read a time series whose partitions span 60 SSTables of consecutive times.
func seriesShapes() shapeData {
	const (
		sensors    = 10
		windows    = 60
		windowRows = 400
	)
	const times = windows * windowRows
	sensor := func(r *rand.Rand) []proto.Value { return ints(r.IntN(sensors)) }
	const from = "SELECT t, v, s FROM bench.series WHERE "
	return shapeData{name: "series", load: func(c *shapeClient) {
		c.createTable("series", "k int, t int, v int, s text, PRIMARY KEY (k, t)")
		for w := range windows {
			c.write("INSERT INTO bench.series (k, t, v, s) VALUES (?, ?, ?, ?)", sensors*windowRows, 50, 4,
				func(i int) []proto.Value {
					return append(ints(i/windowRows, w*windowRows+i%windowRows, i), textValue(w*times+i, 30))
				})
			c.s.flush()
		}
	}, shapes: []workloadShape{
		{name: "time slice in 60 SSTables", quorum: true, cql: from + "k = ? AND t >= ? AND t < ?",
			values: func(r *rand.Rand) []proto.Value {
				t := r.IntN(times - 60)
				return ints(r.IntN(sensors), t, t+60)
			}},
		{name: "latest row in 60 SSTables", quorum: true, cql: from + "k = ? ORDER BY t DESC LIMIT 1", values: sensor},
		{name: "20 rows before a time", cql: from + "k = ? AND t < ? ORDER BY t DESC LIMIT 20",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(sensors), 1+r.IntN(times)) }},
		{name: "first row of each partition", cql: "SELECT k, t FROM bench.series PER PARTITION LIMIT 1",
			values: noValues},
		{name: "DISTINCT keys of large partitions", cql: "SELECT DISTINCT k FROM bench.series",
			values: noValues},
		{name: "time slice of all partitions", cql: from + "t >= ? AND t < ? ALLOW FILTERING",
			values: func(r *rand.Rand) []proto.Value {
				t := r.IntN(times - 5)
				return ints(t, t+5)
			}},
	}}
}

// indexShapes search a table of single rows, in four SSTables. state has 4 values, price 1000, and time is unique.
func indexShapes() shapeData {
	const rows, files = 80_000, 4
	times := func(width int, others ...int) func(*rand.Rand) []proto.Value {
		return func(r *rand.Rand) []proto.Value {
			t := r.IntN(rows - width)
			return append(ints(others...), ints(t, t+width)...)
		}
	}
	const from = "SELECT id, note FROM bench.indexed WHERE "
	return shapeData{name: "indexed", load: func(c *shapeClient) {
		c.createTable(
			"indexed",
			"id int PRIMARY KEY, state int, price int, time int, tags set<int>, note text",
			"state",
			"price",
			"time",
			"tags",
		)
		for f := range files {
			c.write("INSERT INTO bench.indexed (id, state, price, time, tags, note) VALUES (?, ?, ?, ?, ?, ?)",
				rows/files, 1, shapeInFlight, func(i int) []proto.Value {
					id := i*files + f
					return append(ints(id, id/7%4, id*31%1000, id), intList(id%2, 2+id%5001), textValue(id, 60))
				})
			c.s.flush()
		}
	}, shapes: []workloadShape{
		{name: "SAI equality and range", quorum: true, cql: from + "state = ? AND time >= ? AND time < ?",
			values: times(100, 1)},
		{name: "SAI two ranges", quorum: true, cql: from + "price < ? AND time >= ? AND time < ?",
			values: times(100, 250)},
		{name: "SAI two equalities", cql: from + "state = ? AND price = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(4), r.IntN(1000)) }},
		{name: "SAI wide range with LIMIT 20", cql: from + "time >= ? AND time < ? LIMIT 20", values: times(3000)},
		{name: "SAI common and rare tag", cql: from + "tags CONTAINS ? AND tags CONTAINS ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(2), 2+r.IntN(5001)) }},
		{name: "IN with 100 keys", cql: from + "id IN ?", values: func(r *rand.Rand) []proto.Value {
			var keys []int
			for range 100 {
				keys = append(keys, r.IntN(rows))
			}
			return []proto.Value{intList(keys...)}
		}},
		{name: "scan of 500 rows", cql: from + "token(id) > token(?) LIMIT 500",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(rows)) }},
	}}
}

// partitionIndexShapes find 10 of a partition's 20,000 rows.
func partitionIndexShapes() shapeData {
	const (
		partitions = 4
		rows       = 20_000
		terms      = 2000
	)
	const from = "SELECT c, note FROM bench.tenants WHERE k = ? AND "
	return shapeData{name: "tenants", load: func(c *shapeClient) {
		c.createTable("tenants", "k int, c int, a int, note text, PRIMARY KEY (k, c)", "a")
		c.write("INSERT INTO bench.tenants (k, c, a, note) VALUES (?, ?, ?, ?)", partitions*rows, 40, 4,
			func(i int) []proto.Value { return append(ints(i/rows, i%rows, i%terms), textValue(i, 60)) })
		c.s.flush()
	}, shapes: []workloadShape{
		{name: "SAI equality in a partition", quorum: true, cql: from + "a = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(partitions), r.IntN(terms)) }},
		{name: "SAI range in a partition", cql: from + "a >= ? AND a < ?", values: func(r *rand.Rand) []proto.Value {
			a := r.IntN(terms)
			return ints(r.IntN(partitions), a, a+1)
		}},
	}}
}

func counterShapes() shapeData {
	const (
		partitions = 10
		rows       = 2000
		files      = 4
	)
	const increment = "UPDATE bench.counts SET n = n + 1 WHERE k = ? AND c = ?"
	return shapeData{name: "counts", load: func(c *shapeClient) {
		c.createTable("counts", "k int, c int, n counter, PRIMARY KEY (k, c)")
		for range files {
			c.write(increment, partitions*rows, 50, 2, func(i int) []proto.Value { return ints(i/rows, i%rows) })
			c.s.flush()
		}
	}, shapes: []workloadShape{
		{name: "counters in four SSTables", quorum: true, cql: increment,
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(partitions), r.IntN(rows)) }},
		{name: "counters in one partition", quorum: true, cql: increment,
			values: func(r *rand.Rand) []proto.Value { return ints(partitions, r.IntN(1000)) }},
	}}
}

// viewShapes change the view key of rows. Within one partition, each update depends on the one before it.
func viewShapes() shapeData {
	const (
		rows       = 1000
		values     = 100
		partitions = 10_000
	)
	return shapeData{name: "viewed", load: func(c *shapeClient) {
		c.alter(c.s, "CREATE TABLE bench.viewed (k int, c int, v int, PRIMARY KEY (k, c))",
			"CREATE MATERIALIZED VIEW bench.by_value AS SELECT * FROM bench.viewed "+
				"WHERE v IS NOT NULL AND k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (v, k, c)")
	}, shapes: []workloadShape{
		{name: "view of one partition", cql: "UPDATE bench.viewed SET v = ? WHERE k = 0 AND c = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(values), r.IntN(rows)) }},
		{name: "view of many partitions", cql: "UPDATE bench.viewed SET v = ? WHERE k = ? AND c = 0",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(values), 1+r.IntN(partitions)) }},
	}}
}

// largePartitionShapes read one partition of 30 MB, which has a static column.
func largePartitionShapes() shapeData {
	const rows, groupRows = 240_000, 1000
	const from = "SELECT g, c, v FROM bench.large WHERE k = 0 AND "
	place := func(r *rand.Rand) []proto.Value { return ints(r.IntN(rows/groupRows), r.IntN(groupRows)) }
	page := func(r *rand.Rand) []proto.Value { return ints(r.IntN(rows/groupRows - 5)) }
	return shapeData{name: "large", load: func(c *shapeClient) {
		c.createTable("large", "k int, g int, c int, v text, owner int STATIC, PRIMARY KEY (k, g, c)")
		c.write("INSERT INTO bench.large (k, owner, g, c, v) VALUES (0, 1, ?, ?, ?)", rows, 25, 4,
			func(i int) []proto.Value { return append(ints(i/groupRows, i%groupRows), textValue(i, 100)) })
		c.s.flush()
	}, shapes: []workloadShape{
		{name: "one row of a large partition", cql: from + "g = ? AND c = ?", values: place},
		{name: "page of 5000 rows", cql: from + "g >= ?", values: page},
		{name: "static column of a large partition", cql: "SELECT DISTINCT owner FROM bench.large WHERE k = ?",
			values: func(*rand.Rand) []proto.Value { return ints(0) }},
		{name: "20 rows after a tuple", cql: from + "(g, c) > (?, ?) LIMIT 20", values: place},
		{name: "IN on a clustering column", cql: from + "g IN (3, 50, 110, 170, 230) AND c = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(groupRows)) }},
		{name: "LWT in a large partition", values: place,
			cql: "UPDATE bench.large SET v = 'x' WHERE k = 0 AND g = ? AND c = ? IF v = 'y'"},
		{name: "512 in flight, 5000 rows each", jobInFlight: 512, cql: from + "g >= ?", values: page},
		{name: "512 in flight, 1000 rows each", jobInFlight: 512, quorum: true, cql: from + "g = ?", values: page},
	}}
}

// blobShapes read and write single values that do not compress. The stored values of each size have 64 MiB.
func blobShapes() shapeData {
	const (
		storedBytes = 64 << 20
		writtenKeys = 64
		read        = "SELECT v FROM bench.blobs WHERE size = ? AND k = ?"
	)
	sizes := []struct {
		name  string
		bytes int
	}{{"20 KiB", 20 << 10}, {"100 KiB", 100 << 10}, {"1 MiB", 1 << 20}}
	keyOf := func(size int) func(r *rand.Rand) []proto.Value {
		return func(r *rand.Rand) []proto.Value { return ints(size, r.IntN(storedBytes/size)) }
	}

	var reads, writes []workloadShape
	for _, size := range sizes {
		value := client.Bytes(randomBytes(0, size.bytes))
		reads = append(reads, workloadShape{name: "read of " + size.name, cql: read, values: keyOf(size.bytes)})
		writes = append(writes, workloadShape{name: "write of " + size.name,
			cql:    "INSERT INTO bench.uploads (k, v) VALUES (?, ?)",
			values: func(r *rand.Rand) []proto.Value { return append(ints(r.IntN(writtenKeys)), value) }})
	}
	job := workloadShape{name: "1024 in flight, 100 KiB each", jobInFlight: 1024, quorum: true, cql: read,
		values: keyOf(100 << 10)}

	return shapeData{name: "blobs", load: func(c *shapeClient) {
		c.createTable("blobs", "size int, k int, v blob, PRIMARY KEY ((size, k))")
		c.createTable("uploads", "k int PRIMARY KEY, v blob")
		for _, size := range sizes {
			c.write("INSERT INTO bench.blobs (size, k, v) VALUES (?, ?, ?)", storedBytes/size.bytes, 1, 2,
				func(i int) []proto.Value {
					return append(ints(size.bytes, i), client.Bytes(randomBytes(i, size.bytes)))
				})
		}
		c.s.flush()
	}, shapes: slices.Concat(reads, []workloadShape{job}, writes)}
}

// jsonShapes write and read documents with collections and a user-defined type.
func jsonShapes() shapeData {
	const (
		partitions = 500
		rows       = 100
		insert     = "INSERT INTO bench.documents JSON ?"
	)
	document := func(k, c int) []proto.Value {
		return []proto.Value{client.Bytes(fmt.Appendf(nil, `{"k": %d, "c": %d, "name": "%x", "price": 19.5, `+
			`"added": "2026-03-01 10:15:30.250Z", "tags": ["new", "sale", "blue"], `+
			`"sizes": {"width": 10, "height": 20, "depth": 5}, "maker": {"city": "Leeds", "zip": 10115}}`,
			k, c, randomBytes(k*rows+c, 20)))}
	}
	return shapeData{name: "documents", load: func(c *shapeClient) {
		c.alter(c.s, "CREATE TYPE bench.place (city text, zip int)")
		c.createTable("documents", "k int, c int, name text, price double, added timestamp, tags list<text>, "+
			"sizes map<text, int>, maker frozen<place>, PRIMARY KEY (k, c)")
		c.write(insert, partitions*rows, 10, 4, func(i int) []proto.Value { return document(i/rows, i%rows) })
		c.s.flush()
	}, shapes: []workloadShape{
		{name: "SELECT JSON of 100 rows", cql: "SELECT JSON * FROM bench.documents WHERE k = ?",
			values: func(r *rand.Rand) []proto.Value { return ints(r.IntN(partitions)) }},
		{name: "INSERT JSON", cql: insert,
			values: func(r *rand.Rand) []proto.Value { return document(partitions+r.IntN(1e6), 0) }},
	}}
}

// vectorShapes search vectors that were written and not flushed.
func vectorShapes() shapeData {
	const (
		count     = 4000
		dimension = 384
		clusters  = 50
	)
	vector := func(r *rand.Rand) proto.Value {
		center := rand.New(rand.NewPCG(uint64(r.IntN(clusters)), 0))
		var v []byte
		for range dimension {
			v = binary.BigEndian.AppendUint32(v, math.Float32bits(float32(center.NormFloat64()+0.7*r.NormFloat64())))
		}
		return client.Bytes(v)
	}
	return shapeData{name: "vectors", load: func(c *shapeClient) {
		c.createTable("vectors", fmt.Sprintf("k int PRIMARY KEY, e vector<float, %d>", dimension), "e")
		// Cassandra 5.0.9 fails some concurrent vector writes.
		c.write("INSERT INTO bench.vectors (k, e) VALUES (?, ?)", count, 1, 1, func(i int) []proto.Value {
			return append(ints(i), vector(rand.New(rand.NewPCG(uint64(i), 1))))
		})
	}, shapes: []workloadShape{
		{name: "search of new vectors", cql: "SELECT k FROM bench.vectors ORDER BY e ANN OF ? LIMIT 10", differs: true,
			values: func(r *rand.Rand) []proto.Value { return []proto.Value{vector(r)} }},
	}}
}

func schemaShapes() shapeData {
	const tables = 50
	return shapeData{name: "schema", load: func(c *shapeClient) {
		var statements []string
		for i := range tables {
			statements = append(statements,
				fmt.Sprintf("CREATE TABLE bench.t%d (k int PRIMARY KEY, a int, b text, c double, d blob)", i))
		}
		c.alter(c.s, statements...)
	}, shapes: []workloadShape{
		{name: "schema of one table",
			cql: "SELECT column_name, type FROM system_schema.columns WHERE keyspace_name = 'bench' AND table_name = ?",
			values: func(r *rand.Rand) []proto.Value {
				return []proto.Value{client.Bytes(fmt.Appendf(nil, "t%d", r.IntN(tables)))}
			}},
	}}
}
