//go:build linux

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/stress/preset"
)

const (
	coldRowBytes = 500
	coldSSTables = 10
	coldReads    = 20_000
	// blockCacheShare is the part of the memory for caches that Helenus's block cache gets.
	blockCacheShare = 8
)

// TestBenchCold counts the device reads per operation, with 10 and 40 times more data than memory for caches. Each
// server has its own loop device and memory cgroup. Cassandra's Bloom filters, summaries and key cache do not count as
// caches, but Helenus's do.
func TestBenchCold(t *testing.T) {
	benchWanted(t)
	reads := newFigure(t, "cold", "Device reads per operation")
	sizes := newFigure(t, "cold-bytes", "KiB read from the device per operation")
	b := &bench{size: benchSize{heap: "2g"}, plan: nodePlan(benchSize{})}

	const big = "sstable: {selected_format: big}\nkey_cache_size: 100MiB\ncolumn_index_size: 64KiB\n" // its defaults
	servers := [][2]string{{"Helenus", ""}, {rival(), ""}}
	if *baselineFlag == "" {
		servers = [][2]string{{"Helenus", ""}, {"Cassandra big", big}, {"Cassandra bti", ""}}
	}

	for _, one := range servers {
		t.Run(one[0], func(t *testing.T) {
			b.t = t
			c := &coldServer{bench: b, reads: reads, sizes: sizes, memory: newLimits(t)}
			const settings = "memory_limit: 4GiB\nfile_cache_size: 1GiB\n" + helenusPeriodic
			if one[0] == "Helenus" {
				c.server = newHelenus(t, one[0], settings, 1)
			} else {
				c.server = b.newRival(one[0], cassandraPeriodic+one[1], settings)
			}
			c.run()
		})
	}
}

// coldServer is one server of TestBenchCold.
type coldServer struct {
	*bench
	server       *server
	reads, sizes *figure
	memory       limits
	disk         *disk
}

func (c *coldServer) run() {
	s, count := c.server, cmp.Or(*diskRowsFlag, 1_000_000)
	rows, wide := table("cold", count, 1), table("coldwide", count/1500, 1500)
	wide.Window = 1
	for _, t := range []*preset.Table{&rows, &wide} {
		t.Columns, t.ColumnBytes = 1, coldRowBytes
		c.write(*t)
	}

	s.kill()
	c.disk = moveToOwnDisk(c.t, s.nodes[0].dir, func() {
		s.kill()
		s.nodes = nil // there is no process left to resume
	})
	if !s.isHelenus() {
		c.disk.set("queue/read_ahead_kb", 8) // as its documentation recommends
	}
	s.restart()

	byKey, absent := workload(rows, preset.Uniform, preset.Select), workload(rows, preset.Uniform, preset.Missing)
	slice := workload(wide, preset.Uniform, preset.Slice)
	slice.SliceRows = 20
	c.measure(10, "a row by key", byKey)
	c.measure(40, "a row by key", byKey)
	c.measure(10, "an absent key", absent)
	c.measure(40, "an absent key", absent)
	c.measure(10, "20 rows of a large partition", slice)
}

// write fills a table, in SSTables that overlap.
func (c *coldServer) write(t preset.Table) {
	s := c.server
	cfg := c.config(benchLoad{workload: workload(t, preset.Sequential, preset.Insert)}, s, c.crowd)
	c.setup(s, cfg.Workload)
	c.alter(s, "ALTER TABLE bench."+t.Name+" WITH compaction = {'class': 'SizeTieredCompactionStrategy', "+
		"'enabled': false}")

	cfg.Operations = t.Partitions * t.Rows / coldSSTables
	for i := range uint64(coldSSTables) {
		cfg.Workload.First = i * cfg.Operations
		c.bench.run(s, cfg)
		s.flush()
	}
}

// measure restarts the server with a table's size divided by ratio for its caches, warms them, and counts its reads.
func (c *coldServer) measure(ratio int64, name string, w preset.Workload) {
	s := c.server
	pageCacheBytes := dirBytes(c.t, s.nodes[0].tableDir(c.t, "bench", w.Table.Name)) / ratio

	s.kill()
	if s.isHelenus() {
		s.setBlockCache(pageCacheBytes / blockCacheShare)
		pageCacheBytes -= pageCacheBytes / blockCacheShare
	}
	s.restart()
	s.dropPageCache()
	defer c.limitPageCache(pageCacheBytes)()

	cfg := c.config(benchLoad{workload: w}, s, shape{1, 16})
	cfg.Operations = coldReads
	c.bench.run(s, cfg)

	cfg.Workload.First = coldReads
	before := c.disk.counts()
	done := float64(c.bench.run(s, cfg).Operations)
	after := c.disk.counts()

	label := fmt.Sprintf("%s, %d times the memory", name, ratio)
	c.reads.add(label, s.name, float64(after.reads-before.reads)/done)
	c.sizes.add(label, s.name, float64(after.readBytes-before.readBytes)/done/1024)
	c.t.Logf("%s: %.3f device reads", label, float64(after.reads-before.reads)/done)
}

// limitPageCache moves the server into the cgroup, whose limit then follows the server's other memory until stop is
// called. A server that grows faster is suspended instead of killed.
func (c *coldServer) limitPageCache(bytes int64) (stop func()) {
	dir := c.memory["memory"]
	adjust := func() {
		used := procField(string(must(os.ReadFile(dir+"/memory.stat"))), "rss")
		used += must(
			strconv.ParseInt(strings.TrimSpace(string(must(os.ReadFile(dir+"/memory.kmem.usage_in_bytes")))), 10, 64),
		)
		_ = os.WriteFile(
			dir+"/memory.limit_in_bytes",
			fmt.Append(nil, used+bytes),
			0,
		) // busy: the next call tries again
	}

	c.memory.set(c.t, "memory.oom_control", 1)
	c.memory.set(c.t, "memory.swappiness", 0)
	adjust()
	if err := os.WriteFile(dir+"/cgroup.procs", fmt.Append(nil, c.server.nodes[0].pid()), 0); err != nil {
		c.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(c.t.Context())
	var adjuster sync.WaitGroup
	adjuster.Go(func() {
		for ; ctx.Err() == nil; wait(20 * time.Millisecond) {
			adjust()
		}
	})
	return func() {
		cancel()
		adjuster.Wait()
		c.memory.set(c.t, "memory.limit_in_bytes", -1)
	}
}

// procField returns the number after a word.
func procField(text, name string) int64 {
	words := strings.Fields(text)
	return must(strconv.ParseInt(words[slices.Index(words, name)+1], 10, 64))
}

// moveToOwnDisk puts the directory of a stopped server on a loop device that has no cache of its own. kill is called
// before the device is removed.
func moveToOwnDisk(t *testing.T, dir string, kill func()) *disk {
	d := newDisk(t, 4*dirBytes(t, dir)+4<<30)
	d.command("losetup", "--direct-io=on", d.device)
	d.command("cp", "-a", dir+"/.", d.dir)
	d.command("mount", "--bind", d.dir, dir)
	t.Cleanup(func() {
		kill()
		d.command("umount", dir)
	})
	return d
}

func (d *disk) sysfs(name string) string {
	return filepath.Join("/sys/block", filepath.Base(d.device), name)
}

// set changes an attribute of the device until the test ends. A loop device keeps them for its next user.
func (d *disk) set(name string, value any) {
	file := d.sysfs(name)
	old := must(os.ReadFile(file))
	if err := os.WriteFile(file, fmt.Append(nil, value), 0); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { _ = os.WriteFile(file, old, 0) })
}

type deviceCounts struct{ reads, readBytes int64 }

// counts returns the requests that the device has completed; see Documentation/block/stat.rst in Linux.
func (d *disk) counts() (c deviceCounts) {
	var merged, sectors int64
	must(fmt.Sscan(string(must(os.ReadFile(d.sysfs("stat")))), &c.reads, &merged, &sectors))
	c.readBytes = sectors * 512
	return c
}

// throttle limits a process's reads from the device. It throttles the device below the loop device, so that requests
// stay in the loop device's queue, which fills like that of a busy volume.
func (d *disk) throttle(pid, iops int) {
	var image unix.Stat_t
	if err := unix.Stat(d.image, &image); err != nil {
		d.t.Fatal(err)
	}

	d.set("queue/nr_requests", 64)
	g := newLimits(d.t)
	g.set(
		d.t,
		"blkio.throttle.read_iops_device",
		fmt.Sprintf("%d:%d %d", unix.Major(image.Dev), unix.Minor(image.Dev), iops),
	)
	enter := func(dir string) {
		_ = os.WriteFile(dir+"/cgroup.procs", fmt.Append(nil, pid), 0) // a failure shows in the rate of cold reads
	}
	enter(g["blkio"])
	d.t.Cleanup(func() { enter(filepath.Dir(g["blkio"])) })
}

// TestBenchColdNeighbors measures reads of cached rows on a connection that also has 256 reads waiting for the disk.
func TestBenchColdNeighbors(t *testing.T) {
	benchWanted(t)
	const rows = 400_000
	l := &lab{t: t, more: "memory_limit: 1GiB\n"}
	l.begin(racks("dc1", 2)...)
	l.awaitUp()
	first := l.nodes[0]
	c := first.session()
	first.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}")
	first.query(c, "CREATE TABLE k.t (key int PRIMARY KEY, v text)")
	l.awaitSchema()
	fillRows(t, c, rows)
	c.Close()

	disks := map[*process]*disk{}
	for _, p := range l.nodes {
		p.ctl("drain")
		p.kill()
		p.binary = cmp.Or(*baselineFlag, p.binary)
		disks[p] = moveToOwnDisk(t, p.dir, p.kill)
	}
	startAll(l.nodes)
	l.awaitUp()
	for _, p := range l.nodes {
		(&server{t: t, nodes: []serverNode{p.node()}}).dropPageCache()
		disks[p].throttle(p.cmd.Process.Pid, 300)
	}

	latency := newFigure(t, "cold-neighbors", "Latency of cached reads, in ms")
	for _, level := range []helenus.Consistency{helenus.One, helenus.Quorum} {
		c := first.session()
		measure := func(series string) {
			p50, p99 := cachedReadMillis(t, c, level)
			latency.add(level.String()+": p50", series, p50)
			latency.add(level.String()+": p99", series, p99)
		}
		measure("alone")

		ctx, cancel := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		for range 256 {
			readers.Go(func() {
				for ctx.Err() == nil { // these may time out or be rejected
					_ = queryAt(ctx, c, level, fmt.Sprint("SELECT v FROM k.t WHERE key = ", rand.IntN(rows)))
				}
			})
		}
		before, began := disks[first].counts(), time.Now()
		wait(time.Second)
		measure("beside 256 cold reads")
		t.Logf("%v: %.0f device reads per second", level,
			float64(disks[first].counts().reads-before.reads)/time.Since(began).Seconds())

		cancel()
		readers.Wait()
		c.Close()
		wait(3 * time.Second) // the queues drain
	}
}

// cachedReadMillis reads the same 50 rows for some seconds, and returns percentiles of the latency in milliseconds.
func cachedReadMillis(t *testing.T, c *client.Conn, level helenus.Consistency) (p50, p99 float64) {
	const hotRows = 50
	var took []time.Duration
	for i, began := 0, time.Now(); time.Since(began) < 4*time.Second || len(took) < 10; i++ {
		sent := time.Now()
		if err := queryAt(t.Context(), c, level, fmt.Sprint("SELECT v FROM k.t WHERE key = ", i%hotRows)); err != nil {
			t.Errorf("a cached read has failed: %v", err)
		}
		took = append(took, time.Since(sent))
		wait(time.Millisecond)
	}

	slices.Sort(took)
	t.Logf("%v: %d reads, of which the slowest took %v", level, len(took), took[len(took)-1])
	return took[len(took)/2].Seconds() * 1000, took[len(took)*99/100].Seconds() * 1000
}

func queryAt(ctx context.Context, c *client.Conn, level helenus.Consistency, text string) error {
	request := c.QueryRequest(text)
	request.Params.Consistency = level
	_, err := c.Do(ctx, request)
	return err
}

// fillRows writes rows of 2 KiB to all replicas of k.t.
func fillRows(t *testing.T, c *client.Conn, rows int) {
	var writers sync.WaitGroup
	for writer := range 64 {
		writers.Go(func() {
			for key := writer; key < rows; key += 64 {
				text := fmt.Sprintf("INSERT INTO k.t (key, v) VALUES (%d, '%0*d')", key, 4*coldRowBytes, key)
				if err := queryAt(t.Context(), c, helenus.All, text); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	writers.Wait()
}
