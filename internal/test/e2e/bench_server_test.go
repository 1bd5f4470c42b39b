//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	ctl "helenus/ctl/adminclient"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/peer"
)

// server is a system under test: a Helenus or Cassandra cluster of one or more nodes.
type server struct {
	t       *testing.T
	name    string
	nodes   []serverNode
	flush   func()
	compact func(table string) // compacts a table of the keyspace bench and waits; safe on any goroutine
	kill    func()
	restart func() time.Duration // after kill; returns the startup time
	// compacting reports whether compactions are running or pending. Only for single nodes.
	compacting func() bool
	// join adds a node in a new rack and waits until it is ready. It returns the node and its log. Only for clusters of
	// several nodes.
	join func() (n serverNode, log string)
	// loseLast kills the last node. The function that it returns is like join, but replaces that node.
	loseLast func() (replace func() (n serverNode, log string))
	// without runs do while the last node is down.
	without func(do func())
	// repair repairs the keyspace bench from the first node and returns the summary.
	repair func(full bool) string
	// load imports a copy of a table's SSTables on every node.
	load func(data tableFiles)
	// bulkLoad sends the SSTables in a directory KEYSPACE/TABLE to their replicas. Only for clusters of several nodes.
	bulkLoad func(dir string)
	// warmDepth is the number of requests in flight per connection during JIT warm-up; 0 means no warm-up.
	warmDepth int
	notes     []string
}

// serverNode is one process of a server.
type serverNode struct {
	address string // for clients
	peers   string // internode address, or ""
	admin   string // the address of Helenus's admin API
	dir     string // parent of all its files
	pid     func() int
}

// tableDir returns the directory of a table on a node.
func (n serverNode) tableDir(t *testing.T, keyspace, table string) string {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join(n.dir, "data", keyspace, table+"-*"))
	if err != nil || len(dirs) != 1 {
		t.Fatalf("table %s has the directories %v: %v", table, dirs, err)
	}
	return dirs[0]
}

// awaitIdle waits until a single node has finished its compactions and index builds.
func (s *server) awaitIdle() {
	for before := s.cpu(); ; before = s.cpu() {
		wait(time.Second)
		if s.cpu()-before < 100*time.Millisecond {
			return
		}
	}
}

func (s *server) isHelenus() bool { return s.nodes[0].admin != "" }

func (s *server) note(format string, args ...any) {
	s.notes = append(s.notes, fmt.Sprintf(format, args...))
}

// addresses returns the nodes' CQL addresses.
func (s *server) addresses() []string {
	var all []string
	for _, n := range s.nodes {
		all = append(all, n.address)
	}
	return all
}

// sum adds up a value over all nodes.
func (s *server) sum(of func(n serverNode) int64) int64 {
	var sum int64
	for _, n := range s.nodes {
		sum += of(n)
	}
	return sum
}

// cpu is the CPU time that the server's processes have taken.
func (s *server) cpu() time.Duration {
	return time.Duration(s.sum(func(n serverNode) int64 { return int64(processCPU(s.t, n.pid())) }))
}

// compilerCPU is the CPU time that the threads of the JVM's optimizing compiler have taken.
func (s *server) compilerCPU() time.Duration {
	return time.Duration(s.sum(func(n serverNode) (sum int64) {
		for _, dir := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*", n.pid()))) {
			if name, _ := os.ReadFile(dir + "/comm"); strings.HasPrefix(string(name), "C2 Compiler") {
				var nanos int64
				text, _ := os.ReadFile(dir + "/schedstat") // empty if the thread has exited
				_, _ = fmt.Sscan(string(text), &nanos)
				sum += nanos
			}
		}
		return sum
	}))
}

// io sums a field of /proc/PID/io, such as read_bytes.
func (s *server) io(what string) int64 {
	return s.sum(func(n serverNode) int64 { return procNumber(s.t, n.pid(), "io", what) })
}

// resident sums a memory field of /proc/PID/status in bytes: VmRSS (current) or VmHWM (peak).
func (s *server) resident(what string) int64 {
	return s.sum(func(n serverNode) int64 { return procNumber(s.t, n.pid(), "status", what) << 10 })
}

// dirSize sums the size of a subdirectory over all nodes.
func (s *server) dirSize(name string) int64 {
	return s.sum(func(n serverNode) int64 { return dirBytes(s.t, filepath.Join(n.dir, name)) })
}

// newCassandra starts a Cassandra cluster with one rack per node, and with its fastest settings unless more overrides
// them.
func newCassandra(t *testing.T, name, heap, more string, nodes int) *server {
	t.Helper()
	began := time.Now()
	s := &server{t: t, name: name, warmDepth: nodes}
	var all []*peer.Cassandra
	security := newBenchSecurity(t)
	for i := range nodes {
		opt := peer.Options{Heap: heap, YAML: more, OwnYAML: security.yaml, Measured: true, Tuned: true}
		if nodes > 1 {
			opt.Rack = fmt.Sprintf("rack%d", i+1)
			opt.YAML += "auto_bootstrap: false\n" // there is no data yet
		}
		if i > 0 {
			opt.Seed = all[0]
		}
		c := peer.Start(t, opt)
		all = append(all, c)
		s.nodes = append(s.nodes,
			serverNode{address: net.JoinHostPort(c.Address(), "9042"), peers: net.JoinHostPort(c.Address(), "7000"),
				dir: c.Dir(), pid: c.PID})
	}
	each := func(do func(c *peer.Cassandra)) {
		for _, c := range all {
			do(c)
		}
	}
	s.flush = func() { // nodetool would take seconds to start
		each(func(c *peer.Cassandra) {
			n := cli.JMX{Address: c.JMXAddress()}.Node()
			defer n.Close()
			must(operation.Flush.Ask(t.Context(), n, report.TablesRequest{}))
		})
	}
	s.compact = func(table string) {
		each(func(c *peer.Cassandra) {
			n := cli.JMX{Address: c.JMXAddress()}.Node()
			defer n.Close()
			compactTable(t, n, table)
		})
	}
	s.compacting = func() bool {
		output := all[0].Nodetool(t, "compactionstats")
		pending := regexp.MustCompile(`pending tasks:?\s+(\d+)`).FindStringSubmatch(output) // includes running ones
		if pending == nil {
			t.Fatalf("cannot parse the output of compactionstats:\n%s", output)
		}
		return pending[1] != "0"
	}
	s.kill = func() { each(func(c *peer.Cassandra) { c.Kill() }) }
	s.restart = func() time.Duration {
		began := time.Now()
		each(func(c *peer.Cassandra) { c.Restart(t) })
		return time.Since(began)
	}
	s.without = func(do func()) {
		all[nodes-1].Kill()
		do()
		all[nodes-1].Restart(t)
	}
	s.repair = func(full bool) string {
		args := []string{"repair", "bench"}
		if full {
			args = append(args, "-full")
		}
		output := strings.TrimSpace(all[0].Nodetool(t, args...))
		return output[strings.LastIndexByte(output, '\n')+1:]
	}
	s.load = func(data tableFiles) {
		each(func(c *peer.Cassandra) {
			c.Nodetool(t, "import", "--quick", "--copy-data", data.Keyspace, data.Name, data.dir)
		})
	}
	s.bulkLoad = func(dir string) { all[0].Tool(t, "BulkLoader", "-d", all[0].Address(), dir) }
	add := func(rack int, replaces *peer.Cassandra) (serverNode, string) {
		c := peer.Start(t, peer.Options{Heap: heap, YAML: more, Measured: true, Tuned: true, Seed: all[0],
			Rack: fmt.Sprintf("rack%d", rack), Replaces: replaces})
		log, err := os.ReadFile(filepath.Join(c.Dir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		return serverNode{address: net.JoinHostPort(c.Address(), "9042"), peers: net.JoinHostPort(c.Address(), "7000"),
			dir: c.Dir(), pid: c.PID}, string(log)
	}
	s.join = func() (serverNode, string) { return add(len(s.nodes)+1, nil) }
	s.loseLast = func() func() (serverNode, string) {
		all[nodes-1].Kill()
		return func() (serverNode, string) { return add(nodes, all[nodes-1]) }
	}
	s.note("%.1f s to start, empty", time.Since(began).Seconds())
	t.Cleanup(s.resume) // a suspended process cannot shut down gracefully
	return s
}

func newHelenus(t *testing.T, name, more string, starts int) *server {
	t.Helper()
	return newProcess(t, more).server(name, starts)
}

// server starts the agent that many times, to measure its startup, and leaves it running.
func (p *process) server(name string, starts int) *server {
	t := p.t
	t.Helper()
	text, err := os.ReadFile(p.config())
	if err == nil {
		err = os.WriteFile(p.config(), append(text, newBenchSecurity(t).agentYAML(p)...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := &server{t: t, name: name, nodes: []serverNode{p.node()}, flush: p.flush, compact: p.compactTable, kill: p.kill,
		restart: p.startTimed}
	s.load = p.load
	s.compacting = func() bool {
		var stats report.CompactionStats
		if err := p.call("/compactions", nil, &stats); err != nil {
			t.Fatal(err)
		}
		return len(stats.Active) > 0 ||
			slices.ContainsFunc(stats.Pending, func(p report.PendingCompactions) bool { return p.Tasks > 0 })
	}
	var took []time.Duration
	for range starts {
		if p.cmd != nil {
			p.kill()
		}
		for _, dir := range []string{"data", "commitlog"} {
			if err := os.RemoveAll(filepath.Join(p.dir, dir)); err != nil {
				t.Fatal(err)
			}
		}
		took = append(took, p.startTimed())
	}
	slices.Sort(took)
	s.note("%.3f s to start, empty (median of %d, at most %.3f s)", took[len(took)/2].Seconds(), len(took),
		took[len(took)-1].Seconds())
	t.Cleanup(s.resume)
	return s
}

// node is the agent as a part of a server.
func (p *process) node() serverNode {
	n := serverNode{address: net.JoinHostPort(p.host, strconv.Itoa(p.cql)), dir: p.dir,
		admin: net.JoinHostPort(p.operator, strconv.Itoa(p.admin)), pid: func() int { return p.cmd.Process.Pid }}
	if p.messages != 0 {
		n.peers = p.storage()
	}
	return n
}

// startTimed starts the agent and returns the time until it accepts a connection.
func (p *process) startTimed() time.Duration {
	p.t.Helper()
	began := time.Now()
	if *passwordsFlag { // no role can log in yet
		p.start()
		return time.Since(began)
	}

	p.launch()
	for {
		c, err := p.connect(context.Background())
		if err == nil {
			took := time.Since(began)
			c.Close()
			return took
		}
		if time.Since(began) > time.Minute {
			p.t.Fatal("the agent is not ready after a minute")
		}
		wait(time.Millisecond)
	}
}

// flush flushes all memtables.
func (p *process) flush() {
	p.t.Helper()
	p.post("/v1/flush", "{}")
}

// compactTable runs a major compaction of a table in the keyspace bench.
func (p *process) compactTable(table string) {
	compactTable(p.t, ctl.New(net.JoinHostPort("127.0.0.1", strconv.Itoa(p.admin))), table)
}

func compactTable(t *testing.T, n operation.Node, table string) {
	const pollMin, pollMax = 5 * time.Millisecond, 100 * time.Millisecond
	ctx, began := context.Background(), time.Now()
	j, err := operation.Compact.Ask(ctx, n, report.CompactRequest{Keyspace: "bench", Tables: []string{table}})
	for err == nil && j.Ended == nil {
		wait(min(pollMin+time.Since(began)/50, pollMax)) // so that the end is noticed within a few percent of the time
		j, err = operation.Job.Ask(ctx, n, report.JobRequest{ID: j.ID})
	}
	if err != nil || j.Error != "" {
		t.Errorf("compact: %v%s", err, j.Error)
	}
}

// configure changes a setting of a single Helenus node for its next start.
func (s *server) configure(key, value string) {
	name := filepath.Join(s.nodes[0].dir, "helenus.yaml")
	lines := slices.DeleteFunc(strings.Split(string(must(os.ReadFile(name))), "\n"),
		func(line string) bool { return strings.HasPrefix(line, key+":") })
	text := fmt.Sprintf("%s\n%s: %s\n", strings.Join(lines, "\n"), key, value)
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) setBlockCache(bytes int64) {
	s.configure("file_cache_size", fmt.Sprintf("%dKiB", bytes>>10))
}

// pause suspends the processes, and resume continues them.
func (s *server) pause()  { s.signal(unix.SIGSTOP) }
func (s *server) resume() { s.signal(unix.SIGCONT) }

func (s *server) signal(sig unix.Signal) {
	for _, n := range s.nodes {
		_ = unix.Kill(n.pid(), sig) // a process that has exited is noticed elsewhere
	}
}

// ticksPerSecond is USER_HZ, 100 on every Linux that Go runs on.
const ticksPerSecond = 100

// processCPU returns the user and system CPU time of a process, including exited threads and reaped children.
func processCPU(t testing.TB, pid int) time.Duration {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	// The name in parentheses may contain spaces. utime, stime, cutime and cstime are fields 14 to 17.
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	ticks := int64(0)
	for _, f := range fields[11:15] {
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		ticks += n
	}
	return time.Duration(ticks) * time.Second / ticksPerSecond
}

// procNumber reads "name: number" from a file of /proc.
func procNumber(t testing.TB, pid int, file, name string) int64 {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(string(text), "\n") {
		if f := strings.Fields(line); len(f) > 1 && f[0] == name+":" {
			n, err := strconv.ParseInt(f[1], 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatalf("no %s in %s", name, file)
	return 0
}

// dirBytes returns the total size of the files below a directory.
func dirBytes(t testing.TB, dir string) int64 {
	t.Helper()
	var sum int64
	eachFile(t, dir, func(_ string, size int64) { sum += size })
	return sum
}

// eachFile visits the files below a directory, skipping those deleted meanwhile.
func eachFile(t testing.TB, dir string, visit func(file string, size int64)) {
	t.Helper()
	err := filepath.WalkDir(dir, func(file string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var info fs.FileInfo
			if info, err = d.Info(); err == nil {
				visit(file, info.Size())
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// eachFile visits the files below a subdirectory of each node.
func (s *server) eachFile(dir string, visit func(file string)) {
	for _, n := range s.nodes {
		eachFile(s.t, filepath.Join(n.dir, dir), func(file string, _ int64) { visit(file) })
	}
}

// dropPageCache evicts a server's files, and no others, from the page cache.
func (s *server) dropPageCache() {
	s.t.Helper()
	s.eachFile("", func(file string) {
		f, err := os.Open(file)
		if err != nil {
			return // deleted meanwhile
		}
		defer f.Close()
		_ = f.Sync() // dirty pages cannot be evicted
		if err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
			s.t.Errorf("%s: drop from the page cache: %v", file, err)
		}
	})
}

// warmPageCache reads a server's data files into the page cache.
func (s *server) warmPageCache() {
	s.t.Helper()
	s.eachFile("data", func(file string) {
		if f, err := os.Open(file); err == nil {
			_, _ = io.Copy(io.Discard, f) // a read error would show in the measurement
			f.Close()
		}
	})
}
