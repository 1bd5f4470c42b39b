//go:build linux

package e2e

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
	"helenus/stress/sizing"
)

// The table of TestMissesOfLog has 1 GiB, which is four times the memory of the node that measures it.
const (
	sensors       = 8192
	readingsEach  = 32
	readingBytes  = 4096
	copyMemoryMiB = 256
	readingsTable = "CREATE TABLE readings (sensor int, at int, v blob, " +
		"PRIMARY KEY (sensor, at)) WITH CLUSTERING ORDER BY (at DESC)"
)

// readPattern is a statement with two markers, and the source of their values.
type readPattern struct {
	name, query string
	next        func() (sensor, second int)
}

func readPatterns() []readPattern {
	const byKey = "SELECT v FROM readings WHERE sensor = ? AND at = ?"
	r := rand.New(rand.NewPCG(1, 2))
	ranked := r.Perm(sensors * readingsEach)
	zipf := rand.NewZipf(r, 1.01, 1, sensors*readingsEach-1)
	return []readPattern{
		{"uniform", byKey, func() (int, int) { return r.IntN(sensors), r.IntN(readingsEach) }},
		{"zipf", byKey, func() (int, int) {
			row := ranked[zipf.Uint64()]
			return row / readingsEach, row % readingsEach
		}},
		{"newest-first", "SELECT v FROM readings WHERE sensor = ? LIMIT ?",
			func() (int, int) { return r.IntN(sensors), 1 + int(3*r.ExpFloat64()) }},
	}
}

// TestMissesOfLog lets ctl size measure a log's reads on one node, and predict the disk reads of a node with half and
// with twice the memory. The kernel then counts those of other reads of the same pattern, with that memory. It logs
// the table of docs/benchmarks.md, and fails if a prediction would lead to disks that are too slow.
func TestMissesOfLog(t *testing.T) {
	testenv.NeedSoak(t)
	l := newSizedLab(t, buildPrograms(t), 1)
	l.restartUnhurried(2048)
	l.run(`cat >p.yaml <<EOF
keyspace: ks
table: readings
table_definition: %s
columnspec: [{name: at, cluster: fixed(%d)}, {name: v, size: fixed(%d)}]
queries: {get: {cql: 'SELECT v FROM readings WHERE sensor = ? AND at = ?', fields: samerow}}
EOF`, readingsTable, readingsEach, readingBytes)
	const need = "--replicas 1 --survive none --growth 0 --horizon 0s"
	l.run("ctl size $ADMIN p.yaml %s --ops get=1 --cl ONE --rate 1k --data 1m --sample 1MiB --trial 1s "+
		"--allow-busy", need)
	l.loadReadings()
	storedMiB := float64(l.nodes[0].usage("ks").SSTableBytes) / (1 << 20)
	predict := func(memoryMiB int) float64 {
		var plan sizing.Plan
		l.describe(sizedMachine{cores: 2, memoryMiB: memoryMiB, iops: 30_000})
		// The fullest of three nodes is expected to have 5% more than a third of the data.
		l.decode(&plan, l.run("ctl size p.size.json %s --machines machines.yaml --nodes-per-zone 1 --data %.0fMiB "+
			"-o json", need, 3*storedMiB/1.05))
		for _, warning := range plan.Corrections {
			t.Log(warning)
		}
		return plan.Answers[0].PerOperation.DiskReads
	}

	for _, p := range readPatterns() {
		l.restartUnhurried(copyMemoryMiB)
		l.run("ctl size $ADMIN p.size.json %s %s --data 1m -y 2>log", l.writeLog(p, 200_000), need)
		t.Log(l.run("cat log"))

		for _, memoryMiB := range []int{copyMemoryMiB / 2, 2 * copyMemoryMiB} {
			const replay, counted = "ctl stress replay %s --node $CQL --speed max --in-flight 32", 20_000
			l.restartUnhurried(memoryMiB)
			for l.nodes[0].usage("").DiskReadBytes < int64(memoryMiB)*3<<20/2 { // until the caches have been evicting
				l.run(replay, l.writeLog(p, counted))
			}
			before := l.totals()
			l.run(replay, l.writeLog(p, counted))
			actual := (l.totals().DiskReads - before.DiskReads) / counted

			// The model takes half of the memory for the page cache. A node that only reads leaves it more.
			var cacheMiB int
			l.decode(&cacheMiB, l.run(`awk '$1 == "cache" {print int($2 / 1048576)}' %s/memory.stat`,
				l.limits[0]["memory"]))
			predicted, forCache := predict(memoryMiB), predict(2*cacheMiB)
			t.Logf("| %s | %d MiB | %.2f | %.2f (%+.0f%%) | %d MiB | %.2f (%+.0f%%) |", p.name, memoryMiB, actual,
				predicted, 100*(predicted/actual-1), cacheMiB, forCache, 100*(forCache/actual-1))
			if actual-predicted > max(0.2*actual, 0.05) {
				t.Errorf("%s with %d MiB: the prediction is too low by more than 20%% and 0.05", p.name, memoryMiB)
			}
		}
	}
}

// restartUnhurried is restart for a test that only counts, and so needs no precedence over other load.
func (l *sizedLab) restartUnhurried(memoryMiB int) {
	l.restart(memoryMiB, "")
	for _, g := range append(slices.Clone(l.limits), l.client) {
		g.set(l.t, "cpu.shares", 1024)
	}
}

func intBytes(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

// loadReadings writes the table in the order of time.
func (l *sizedLab) loadReadings() {
	p, ctx := l.nodes[0], l.t.Context()
	c := p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1} "+
		"AND durable_writes = false")
	p.query(c, "USE ks")
	p.query(c, readingsTable)
	insert, err := c.Prepare(ctx, "INSERT INTO ks.readings (sensor, at, v) VALUES (?, ?, ?)", "")
	if err != nil {
		l.t.Fatal(err)
	}

	random := rand.NewChaCha8([32]byte{})
	var writes errgroup.Group
	writes.SetLimit(32)
	for row := range sensors * readingsEach {
		value := make([]byte, readingBytes)
		_, _ = random.Read(value) // never fails
		writes.Go(func() error {
			_, err := c.Execute(ctx, insert, client.Bytes(intBytes(row%sensors)), client.Bytes(intBytes(row/sensors)),
				client.Bytes(value))
			return err
		})
	}
	if err := writes.Wait(); err != nil {
		l.t.Fatal(err)
	}
	l.run("ctl $ADMIN flush ks")
	l.awaitCompactions()
}

// writeLog returns a full query log with the next reads of a pattern, at 1,000 per second.
func (l *sizedLab) writeLog(p readPattern, reads int) (file string) {
	var log bytes.Buffer
	out := json.NewEncoder(&log)
	start := time.Now()
	for i := range reads {
		q := report.LoggedQuery{Started: start.Add(time.Duration(i) * time.Millisecond), Type: "QUERY",
			Consistency: "ONE", Keyspace: "ks", Query: p.query}
		sensor, second := p.next()
		for _, n := range []int{sensor, second} {
			q.Values = append(q.Values, fmt.Sprint(n))
			q.Bound = append(q.Bound, new(base64.StdEncoding.EncodeToString(intBytes(n))))
		}
		if err := out.Encode(q); err != nil {
			l.t.Fatal(err)
		}
	}

	file = filepath.Join(l.dir, "queries.jsonl")
	if err := os.WriteFile(file, log.Bytes(), 0o600); err != nil {
		l.t.Fatal(err)
	}
	return file
}
