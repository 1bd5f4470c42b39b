//go:build linux

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strings"
	"testing"
	"time"

	"helenus/agent/clock"
	"helenus/agent/daemon"
	"helenus/stress/preset"
)

// TestBenchProfile profiles an agent under load. It writes a CPU profile and an allocation profile for each load to the
// directory given by -profiles.
func TestBenchProfile(t *testing.T) {
	benchWanted(t)
	dir := *profileFlag
	if dir == "" {
		t.Skip("runs with -profiles=DIR")
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	operations := *operationsFlag
	memory := *memoryFlag
	sh := shape{*connectionsFlag, *depthFlag}
	kept, wide := table("kept", operations, 1), table("wide", operations/wideRows, wideRows)
	for _, mode := range []struct{ name, more string }{{"group", ""}, {"periodic", helenusPeriodic}} {
		profileAgent(newProcess(t, "memory_limit: "+memory+"\n"+mode.more), filepath.Join(dir, mode.name),
			func(on *server, section func(name string, do func())) {
				b := &bench{t: t, plan: nodePlan(sizes())}
				put := func(name string, rows preset.Table, kind preset.Kind) {
					w, operations := workload(rows, preset.Uniform, kind), operations
					switch kind {
					case preset.Insert:
						w.Order = preset.Sequential
					case preset.Slice:
						operations /= 10
					}
					b.setup(on, w)
					if name == "view" {
						b.createView(on, rows)
					}
					cfg := b.config(benchLoad{workload: w}, on, sh)
					cfg.Operations = operations
					section(name, func() {
						used := on.cpu()
						res := b.run(on, cfg)
						used = on.cpu() - used
						t.Logf("%s %s: %.1f µs of CPU per operation, %.0f/s, %+v", mode.name, name,
							float64(used.Nanoseconds())/float64(operations)/1e3, res.Rate, res.Latency)
					})
				}
				put("insert", kept, preset.Insert)
				if mode.name != "group" {
					return
				}
				put("wide", wide, preset.Insert)
				put("update", wide, preset.Update)
				put("view", table("viewed", operations, 1), preset.Insert)
				put("memtable", kept, preset.Select)
				put("slice", wide, preset.Slice)
				on.flush()
				put("file", kept, preset.Select)
				put("slice-file", wide, preset.Slice)
			})
	}
}

// profileAgent runs an agent in a child process of this test binary, so that it can profile itself. Each section of the
// load gets its own profiles.
func profileAgent(p *process, files string, load func(on *server, section func(name string, do func()))) {
	t := p.t
	p.cmd = exec.Command(os.Args[0], "-test.run=^TestBenchAgent$", "-test.timeout=0", "-agent", p.config())
	p.cmd.Stderr = p.log
	orders, err := p.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	responses, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.begin()
	for !p.ready() {
		wait(20 * time.Millisecond)
	}
	output := bufio.NewScanner(responses)
	order := func(line string) string {
		if _, err := fmt.Fprintln(orders, line); err != nil {
			t.Fatal(err)
		}
		if !output.Scan() {
			t.Fatal("the agent exited")
		}
		return output.Text()
	}
	on := &server{t: t, name: files, nodes: []serverNode{p.node()}, flush: p.flush}
	load(on, func(name string, do func()) {
		order("begin " + files + "." + name)
		do()
		t.Logf("%s: %s", name, order("end"))
	})
}

// TestBenchAgent is the child process of TestBenchProfile. Commands on standard input start and stop profiles.
func TestBenchAgent(t *testing.T) {
	config := *agentFlag
	if config == "" {
		t.Skip("runs as a child process of TestBenchProfile")
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		defer stop()
		var before runtime.MemStats
		name := ""
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			if begun, ok := strings.CutPrefix(in.Text(), "begin "); ok {
				name = begun
				beginProfile(t, name, &before)
				fmt.Println("begun")
				continue
			}
			fmt.Println(endProfile(t, name, &before))
		}
	}()
	program := daemon.Program{Version: "test", Now: clock.Cheap()}
	if err := program.Run(ctx, []string{"--config", config}); err != nil {
		t.Error(err)
	}
}

// traceVariable is an environment variable that makes TestBenchAgent also write execution traces.
const traceVariable = "HELENUS_TEST_TRACE"

func beginProfile(t *testing.T, name string, before *runtime.MemStats) {
	f, err := os.Create(name + ".cpu.pprof")
	if err == nil {
		err = pprof.StartCPUProfile(f)
	}
	if err == nil && os.Getenv(traceVariable) != "" {
		if f, err = os.Create(name + ".trace"); err == nil {
			err = trace.Start(f)
		}
	}
	if err != nil {
		t.Error(err)
	}
	runtime.ReadMemStats(before)
}

// endProfile writes the profiles and summarizes the allocations since beginProfile.
func endProfile(t *testing.T, name string, before *runtime.MemStats) string {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	trace.Stop()
	pprof.StopCPUProfile()
	f, err := os.Create(name + ".allocs.pprof")
	if err == nil {
		err = pprof.Lookup("allocs").WriteTo(f, 0)
		f.Close()
	}
	if err != nil {
		t.Error(err)
	}
	return fmt.Sprintf("%d allocations, %d bytes, %d collections, heap in use %d MiB", m.Mallocs-before.Mallocs,
		m.TotalAlloc-before.TotalAlloc,
		m.NumGC-before.NumGC, m.HeapInuse>>20)
}

// post sends a POST request to the admin API.
func (p *process) post(path, body string) {
	p.t.Helper()
	c := http.Client{Transport: &http.Transport{DialContext: p.dialAdmin, DisableKeepAlives: true}}
	resp, err := c.Post(fmt.Sprintf("http://%s:%d%s", p.operator, p.admin, path), "application/json",
		strings.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body) // only for the message
		p.t.Fatalf("%s: %s: %s", path, resp.Status, text)
	}
}
