//go:build linux

package e2e

import (
	"cmp"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/stress/preset"
)

// convictionTime is long enough for both servers to consider a killed node down.
const convictionTime = 30 * time.Second

// TestBenchReplace measures the replacement of one of three nodes beside reads and writes at the first of -rates, on
// Helenus and Cassandra. -mib is the uncompressed size of each node's data, and -loads selects a server by its name.
//
// It prints the time of the streaming beside that of a plain copy of a node's files, both from a cold page cache, and
// the clients' p99 beside its value with the same load on the two remaining nodes. The targets are twice the copy's
// time and three times the idle p99.
func TestBenchReplace(t *testing.T) {
	benchWanted(t)
	data := writeFiles(t, movedTable(cmp.Or(*mibFlag, 2048)))
	seconds := newFigure(t, "replace", "Replacing a node, in seconds")
	p99 := newFigure(t, "replace-p99", "p99 latency, in ms")
	percentiles := newFigure(t, "replace-latency", "Latency, in ms")
	work := newFigure(t, "replace-work", "work done")
	for _, one := range movingServers() {
		if only := benchWords(*loadsFlag); one.encrypted || (len(only) > 0 && !slices.Contains(only, one.name)) {
			continue
		}
		t.Run(one.name, func(t *testing.T) {
			b := &latencyBench{bench: newRingBench(t), p99: p99, percentiles: percentiles, work: work}
			b.s = one.launch(b.bench)
			b.store(b.s, data)
			b.load = benchLoad{workload: workload(data.Table, preset.Uniform, preset.Insert, preset.Select),
				level: helenus.Quorum}
			b.warm(b.load, b.s)
			b.s.resume()
			b.agree(b.s)
			b.s.flush()
			b.s.rest()

			b.s.dropPageCache()
			copied := copyTime(t, b.s.nodes[0].tableDir(t, data.Keyspace, data.Name))
			replace := b.s.loseLast()
			b.s.nodes = b.s.nodes[:2]
			wait(convictionTime)
			// The load reads from a cold cache in both measurements, as the replacement does.
			b.s.dropPageCache()
			b.beside("alone", func() { wait(convictionTime) })
			b.s.dropPageCache()
			b.beside("replacement", func() {
				began := time.Now()
				fresh, log := replace()
				streamed := between(t, log, one.begins, one.end)
				seconds.add("A plain copy", one.name, copied.Seconds())
				seconds.add("Streaming", one.name, streamed.Seconds())
				seconds.add("From its start until it is ready", one.name, time.Since(began).Seconds())
				bytes := dirBytes(t, filepath.Join(fresh.dir, "data", data.Keyspace))
				t.Logf("the new node has %d MiB; streaming took %.2f times as long as a plain copy", bytes>>20,
					streamed.Seconds()/copied.Seconds())
			})
		})
	}
}

// copyTime returns how long it takes to read the files below a directory, write them to the same disk and sync them.
func copyTime(t *testing.T, dir string) time.Duration {
	to := t.TempDir()
	defer os.RemoveAll(to)
	buffer := make([]byte, 1<<20)
	began := time.Now()
	eachFile(t, dir, func(name string, _ int64) {
		in, out := must(os.Open(name)), must(os.CreateTemp(to, ""))
		defer in.Close()
		defer out.Close()
		// Hiding the types of the files keeps the file system from sharing their blocks instead of copying them.
		must(io.CopyBuffer(struct{ io.Writer }{out}, struct{ io.Reader }{in}, buffer))
		if err := out.Sync(); err != nil {
			t.Fatal(err)
		}
	})
	return time.Since(began)
}
