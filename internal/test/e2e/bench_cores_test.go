//go:build linux

package e2e

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/exp/trace"

	"helenus"
	"helenus/internal/test/testagent"
	"helenus/stress/preset"
)

// goroutineShareMax is the share of a node's CPU time, in percent, that one goroutine may have. A goroutine can use one
// core, so its share limits the number of cores that the node can use.
const goroutineShareMax = 5

// sampledCPU is the CPU time for which each load runs. It gives about 800 samples, however busy the machine is.
const sampledCPU = 8 * time.Second

// TestBenchCores looks for serial bottlenecks, on a machine of any size. It runs nodes with GOMAXPROCS=32, and reports
// which goroutines have the most CPU samples.
func TestBenchCores(t *testing.T) {
	benchWanted(t)
	t.Setenv("GOMAXPROCS", "32")
	t.Setenv(traceVariable, "1")
	more := testagent.LongTimeouts + "memory_limit: 2GiB\n"
	rows := table("kept", 100_000, 1)
	writes := benchLoad{workload: workload(rows, preset.Sequential, preset.Insert)}
	reads := benchLoad{workload: workload(rows, preset.Uniform, preset.Select)}
	measure := func(p *process, b *bench, others []*process, loads map[string]benchLoad) {
		files := filepath.Join(t.TempDir(), "node")
		profileAgent(p, files, func(on *server, section func(name string, do func())) {
			for _, other := range others {
				eventually(t, "the nodes to see each other", func() bool { return p.sees(other) && other.sees(p) })
				on.nodes = append(on.nodes, other.node())
			}
			b.setup(on, writes.workload)
			fill := b.config(writes, on, shape{8, 64})
			fill.Operations = rows.Partitions
			b.run(on, fill)
			for _, name := range slices.Sorted(maps.Keys(loads)) {
				cfg := b.config(loads[name], on, shape{32, 32})
				cfg.Duration = 3 * time.Second
				section(name, func() {
					pid := p.cmd.Process.Pid
					for end := processCPU(t, pid) + sampledCPU; processCPU(t, pid) < end; {
						b.run(on, cfg)
					}
				})
				reportShares(t, name, files+"."+name+".trace")
			}
		})
		killAll(append(others, p))
	}
	measure(newProcess(t, more), &bench{t: t, plan: nodePlan(sizes())}, nil,
		map[string]benchLoad{"synced-writes": writes, "cached-reads": reads})

	l := &lab{t: t, more: "num_tokens: 16\n" + more}
	l.begin(racks("dc1", 3)...)
	l.nodes[0].kill() // it is started again, with profiling
	rows.Partitions /= 10
	writes.workload.Table = rows
	mixed := benchLoad{workload: workload(rows, preset.Uniform, preset.Insert, preset.Select), level: helenus.Quorum}
	measure(l.nodes[0], newRingBench(t), l.nodes[1:], map[string]benchLoad{"three-nodes": mixed})
}

// reportShares logs the busiest goroutines in an execution trace, and checks their shares.
func reportShares(t *testing.T, load, file string) {
	samples, functions, total := samplesByGoroutine(t, file)
	busiest := slices.SortedFunc(maps.Keys(functions), func(a, b trace.GoID) int {
		return cmp.Compare(samples[b], samples[a])
	})
	text := fmt.Sprintf("%s: %d CPU samples", load, total)
	for i, g := range busiest {
		share := 100 * float64(samples[g]) / float64(total)
		if i < 6 {
			text += fmt.Sprintf("\n%5.1f %%  %s", share, functions[g])
		}
		if share > goroutineShareMax && functions[g] != "helenus/store/commitlog.(*Log).run" {
			t.Errorf("%s: one goroutine, in %s, has %.1f %% of the CPU time", load, functions[g], share)
		}
	}
	t.Log(text)
	if len(busiest) == 0 {
		t.Errorf("%s: the trace has no CPU samples", load)
	}
}

// samplesByGoroutine counts the CPU samples in an execution trace, which unlike a CPU profile records their goroutines.
// It names each goroutine after its outermost function in this module. Those of the Go runtime, which
// include the tracer's, get no name but count towards the total.
func samplesByGoroutine(
	t *testing.T, file string,
) (samples map[trace.GoID]int, names map[trace.GoID]string, total int) {
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := trace.NewReader(bufio.NewReader(f))
	samples, names = map[trace.GoID]int{}, map[trace.GoID]string{}
	for err == nil {
		var e trace.Event
		if e, err = r.ReadEvent(); err != nil || e.Kind() != trace.EventStackSample {
			continue
		}
		total++
		if g := e.Goroutine(); g != trace.NoGoroutine {
			samples[g]++
			for frame := range e.Stack().Frames() {
				if strings.HasPrefix(frame.Func, "helenus/") {
					names[g] = frame.Func
				}
			}
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return samples, names, total
}
