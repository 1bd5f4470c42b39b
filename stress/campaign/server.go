package campaign

import (
	"bufio"
	"bytes"
	"context"
	"maps"
	"math"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/pause"
	"helenus/stress"
	"helenus/stress/report"
)

// The names of the collected metrics, as they appear in reports.
const (
	cpuCores     = "CPU cores in use"
	machineBusy  = "machine CPU, %"
	othersBusy   = "CPU of other processes, %"
	stolen       = "CPU steal, %"
	ownBusy      = "client machine CPU, %" // includes steal time
	diskBusy     = "disk busy, %"
	compactions  = "compactions running"
	compactLeft  = "bytes left to compact"
	waiting      = "requests waiting"
	cacheHits    = "cache hits, %"
	observeEvery = 2 * time.Second
)

// observer polls the nodes' metrics while a load runs.
type observer struct {
	campaign *Campaign
	began    time.Time
	mu       sync.Mutex
	seen     []report.ServerPoint
	stop     context.CancelFunc
	done     sync.WaitGroup
}

// observe starts polling each node that gets load.
func (c *Campaign) observe(ctx context.Context) *observer {
	o := &observer{campaign: c, began: c.env.Now()}
	ctx, o.stop = context.WithCancel(ctx)
	for _, a := range c.addresses {
		o.done.Go(func() { o.follow(ctx, a) })
	}
	if len(c.workers) == 0 {
		o.done.Go(func() { o.pollClientCPU(ctx) })
	}
	return o
}

// pollClientCPU samples the CPU usage of the machine that generates the load. That machine can be the bottleneck,
// especially if the nodes run on it too.
func (o *observer) pollClientCPU(ctx context.Context) {
	busy, all := processorTime(o.campaign.env.Read)
	for all > 0 && pause.For(ctx, observeEvery) {
		b, a := processorTime(o.campaign.env.Read)
		if a > all {
			o.add("this client", map[string]float64{ownBusy: math.Round((b - busy) / (a - all) * 100)})
		}
		busy, all = b, a
	}
}

// processorTime returns this machine's busy and total CPU time since boot, in ticks, or zeros without /proc/stat.
func processorTime(read func(string) ([]byte, error)) (busy, all float64) {
	data, err := read("/proc/stat")
	line, _, _ := strings.Cut(string(data), "\n")
	fields := strings.Fields(line)
	if err != nil || len(fields) < 9 || fields[0] != "cpu" {
		return 0, 0
	}
	for i, f := range fields[1:9] { // user nice system idle iowait irq softirq steal
		v, err := strconv.ParseFloat(f, 64)
		if err != nil {
			return 0, 0
		}
		all += v
		if i != 3 && i != 4 {
			busy += v
		}
	}
	return busy, all
}

func (o *observer) add(node string, values map[string]float64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.seen = append(
		o.seen,
		report.ServerPoint{
			Time:   math.Round(o.campaign.env.Now().Sub(o.began).Seconds()*10) / 10,
			Node:   node,
			Values: values,
		},
	)
}

// end stops polling and returns the samples.
func (o *observer) end() []report.ServerPoint {
	o.stop()
	o.done.Wait()
	return o.seen
}

func (o *observer) follow(ctx context.Context, address string) {
	conn, err := stress.Connect(ctx, o.campaign.config(), address)
	if err != nil {
		return // the load will report the connection error
	}
	defer func() { _ = conn.Close() }() // never fails
	host, _, _ := net.SplitHostPort(address)
	var last usage
	hasMetrics := o.campaign.env.Metrics != nil
	for {
		values := readVirtualTables(ctx, conn)
		if hasMetrics {
			now := readUsage(o.campaign.env.Metrics(ctx, host))
			now.at = o.campaign.env.Now()
			// Stop asking a node that returns no metrics. It is probably Cassandra, which serves JMX on that port.
			hasMetrics = now.process > 0
			maps.Copy(values, now.since(last))
			last = now
		}
		if len(values) > 0 {
			o.add(address, values)
		}
		if !pause.For(ctx, observeEvery) {
			return
		}
	}
}

// readVirtualTables reads metrics from the system_views tables that both Cassandra and Helenus have. It skips any table
// that it cannot read.
func readVirtualTables(ctx context.Context, conn *client.Conn) map[string]float64 {
	values := map[string]float64{}
	if rows, err := conn.QueryRecords(ctx, "SELECT progress, total FROM system_views.sstable_tasks"); err == nil {
		left := 0.0
		for _, r := range rows {
			left += number(r["total"]) - number(r["progress"])
		}
		values[compactions], values[compactLeft] = float64(len(rows)), left
	}
	if rows, err := conn.QueryRecords(ctx, "SELECT pending_tasks FROM system_views.thread_pools"); err == nil {
		for _, r := range rows {
			values[waiting] += number(r["pending_tasks"])
		}
	}
	if rows, err := conn.QueryRecords(ctx, "SELECT hit_count, request_count FROM system_views.caches"); err == nil {
		hits, all := 0.0, 0.0
		for _, r := range rows {
			hits += number(r["hit_count"])
			all += number(r["request_count"])
		}
		if all > 0 {
			values[cacheHits] = math.Round(1000*hits/all) / 10
		}
	}
	return values
}

func number(v any) float64 {
	switch n := v.(type) {
	case int:
		return float64(n)
	case int64:
		return float64(n)
	}
	return 0
}

// usage holds a node's cumulative resource counters, in seconds.
type usage struct {
	at         time.Time
	process    float64 // CPU time of the node
	machine    float64 // CPU time of all processes
	stolen     float64 // CPU steal time
	processors float64 // number of CPUs
	disk       float64 // busy time of the busiest disk
}

// readUsage extracts the counters from Prometheus metrics. It returns zeros if err is set.
func readUsage(metrics []byte, err error) usage {
	var u usage
	if err != nil {
		return u
	}
	for lines := bufio.NewScanner(bytes.NewReader(metrics)); lines.Scan(); {
		series, value, _ := strings.Cut(lines.Text(), " ")
		name, _, _ := strings.Cut(series, "{")
		into := map[string]*float64{
			"process_cpu_seconds_total":                    &u.process,
			"helenus_host_processors_busy_seconds_total":   &u.machine,
			"helenus_host_processors_stolen_seconds_total": &u.stolen,
			"helenus_host_processors":                      &u.processors,
			"helenus_host_disk_busy_seconds_total":         &u.disk,
		}[name]
		if into == nil {
			continue
		}
		if f, err := strconv.ParseFloat(value, 64); err == nil {
			*into = max(*into, f)
		}
	}
	return u
}

// since returns the utilization between an earlier sample and this one.
func (u usage) since(last usage) map[string]float64 {
	seconds := u.at.Sub(last.at).Seconds()
	if last.process == 0 || u.process < last.process || seconds <= 0 {
		return nil // this is the first sample, or the node restarted
	}
	values := map[string]float64{cpuCores: math.Round((u.process-last.process)/seconds*100) / 100}
	if u.processors > 0 && u.machine > 0 {
		values[machineBusy] = min(math.Round((u.machine-last.machine)/seconds/u.processors*100), 100)
		values[othersBusy] = max(math.Round(values[machineBusy]-values[cpuCores]/u.processors*100), 0)
		values[stolen] = min(math.Round((u.stolen-last.stolen)/seconds/u.processors*100), 100)
	}
	if u.disk > 0 {
		values[diskBusy] = min(math.Round((u.disk-last.disk)/seconds*100), 100)
	}
	return values
}

// settleTimeout is the longest that settle waits for compactions.
const settleTimeout = 2 * time.Minute

// settle gives the cluster time to finish the compactions from earlier trials. It waits until the compaction backlog is
// empty or has stopped shrinking. It looks only at the node of the control connection.
func (c *Campaign) settle(ctx context.Context) {
	least := math.Inf(1)
	calm := 0
	for begin := c.env.Now(); c.env.Now().Sub(begin) < settleTimeout && calm < 2; {
		left := readVirtualTables(ctx, c.conn)[compactLeft]
		if left == 0 {
			return
		}
		if left >= least*0.9 && left <= least*1.1 {
			calm++
		}
		least = min(least, left)
		if !pause.For(ctx, observeEvery) {
			return
		}
	}
}
