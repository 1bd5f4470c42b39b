//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"helenus/stress/preset"
)

// joinRowBytes is the size of a row: five columns.
const joinRowBytes = 1000

// streamsFree disables the streaming throttles.
const streamsFree = "stream_throughput_outbound: 0MiB/s\ninter_dc_stream_throughput_outbound: 0MiB/s\n"

// movingServer is a cluster of three nodes that streams without a throttle.
type movingServer struct {
	name        string
	encrypted   bool
	launch      func(b *bench) *server
	begins, end string // log messages at the start and end of streaming
}

func movingServers() []movingServer {
	return []movingServer{
		{"Helenus", false, func(b *bench) *server {
			return newHelenusRing(b, "Helenus", helenusPeriodic+streamsFree, nil)
		}, "streaming for movement started", "streaming for movement finished"},
		{"encrypted Helenus", true, func(b *bench) *server {
			return newHelenusRing(b, "Helenus", helenusPeriodic+streamsFree, encrypted(b.t))
		}, "streaming for movement started", "streaming for movement finished"},
		{"Cassandra", false, func(b *bench) *server {
			return newCassandra(b.t, "Cassandra", b.size.heap,
				cassandraPeriodic+streamsFree+"entire_sstable_stream_throughput_outbound: 0MiB/s\n", 3)
		}, "Executing streaming plan for Bootstrap", "All sessions completed"},
	}
}

// TestBenchJoin measures the cost of adding a node to three, on Helenus and Cassandra, with unthrottled streaming. -mib
// is the uncompressed size of the data; each row has three replicas. Bytes are counted on the loopback device, so
// nothing else should use it.
func TestBenchJoin(t *testing.T) {
	benchWanted(t)
	data := writeFiles(t, movedTable(cmp.Or(*mibFlag, 512)))
	costs := newFigure(t, "join", "Adding a node: ns of CPU per byte sent (lower is better)")
	for _, one := range movingServers() {
		t.Run(one.name, func(t *testing.T) {
			b := newRingBench(t)
			s := one.launch(b)
			empty := processCPU(t, s.nodes[2].pid()) // CPU time of starting an empty node
			b.store(s, data)
			before := s.cpu()
			sent := loopbackBytes(t)
			began := time.Now()
			joined, log := s.join()
			serves := time.Since(began)
			s.nodes = append(s.nodes, joined)
			used, moved := s.cpu()-before-empty, loopbackBytes(t)-sent
			s.rest()
			after := s.cpu() - before - empty
			s.nodes = s.nodes[:3] // the cleanup resumes only the original nodes
			costs.add("Until it is ready", one.name, float64(used)/float64(moved))
			costs.add("With later compactions", one.name, float64(after)/float64(moved))
			t.Logf("%d MiB sent, %d on the new node; CPU per byte: %.2f ns until ready, %.2f with later work, "+
				"excluding %.1f s of startup; streaming %.1f s (%.0f MiB/s), ready after %.1f s",
				moved>>20, dirBytes(t, filepath.Join(joined.dir, "data", "bench"))>>20, float64(used)/float64(moved),
				float64(after)/float64(moved), empty.Seconds(),
				between(t, log, one.begins, one.end).Seconds(),
				float64(moved>>20)/between(t, log, one.begins, one.end).Seconds(), serves.Seconds())
		})
	}
}

// movedTable describes a table of the given uncompressed size.
func movedTable(mib int) preset.Table {
	return preset.Table{Keyspace: "bench", Name: "moved", Partitions: uint64(mib) << 20 / joinRowBytes, Rows: 1,
		Columns: columnCount, ColumnBytes: joinRowBytes / columnCount, Seed: 1}
}

// TestBenchJoinTogether compares the time for one node and for three nodes to join a cluster of three, when each
// receives at most 20 MiB/s.
func TestBenchJoinTogether(t *testing.T) {
	benchWanted(t)
	needNamespaces(t)
	data := writeFiles(t, movedTable(cmp.Or(*mibFlag, 512)))
	var took []time.Duration
	for _, joining := range []int{1, 3} {
		t.Run(fmt.Sprint(joining), func(t *testing.T) {
			l := &lab{t: t, isolated: true, spareHosts: joining, more: helenusPeriodic + streamsFree}
			l.begin(racks("dc1", 3)...)
			l.fill(data)
			m := &movingLab{lab: l}
			added := m.add(joining)
			for _, h := range l.hosts(added) {
				if err := l.net.Limit(h, 20<<20); err != nil {
					t.Fatal(err)
				}
			}
			began := time.Now()
			for _, p := range added {
				p.launch()
			}
			for _, p := range added {
				eventually(t, p.host+" serves", p.ready)
			}
			took = append(took, time.Since(began))
			bytes := int64(0)
			for _, p := range added {
				bytes += dirBytes(t, filepath.Join(p.dir, "data", "bench"))
			}
			t.Logf("%d joined in %.1f s, with %d MiB", joining, took[len(took)-1].Seconds(), bytes>>20)
		})
	}
	if len(took) == 2 {
		t.Logf("three took %.2f times as long as one", float64(took[1])/float64(took[0]))
	}
}

var logTime = regexp.MustCompile(`\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d[.,]\d{3}`)

// between returns the time from the first log line that contains first to the last that contains last.
func between(t *testing.T, log, first, last string) time.Duration {
	t.Helper()
	at := func(i int) time.Time {
		if i < 0 {
			t.Fatalf("the log has no line with %q or %q:\n%s", first, last, log[max(0, len(log)-3000):])
		}
		line := log[strings.LastIndexByte(log[:i], '\n')+1:]
		text := strings.NewReplacer("T", " ", ",", ".").Replace(logTime.FindString(line))
		when, err := time.Parse("2006-01-02 15:04:05.000", text)
		if err != nil {
			t.Fatal(err)
		}
		return when
	}
	return at(strings.LastIndex(log, last)).Sub(at(strings.Index(log, first)))
}
