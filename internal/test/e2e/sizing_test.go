//go:build linux

package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"helenus/internal/adminapi/report"
	"helenus/internal/cgroup"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/stress"
	"helenus/stress/sizing"
)

var predictionsFlag = flag.Bool("predictions", false, "compare the predictions of ctl size with nodes in cgroups")

// sizedLab is a lab whose nodes and ctl can run in cgroups.
type sizedLab struct {
	*lab
	dir    string // has ctl, and is its working directory
	client limits
	limits []limits // per node
}

func newSizedLab(t *testing.T, dir string, nodes int) *sizedLab {
	l := &sizedLab{lab: &lab{t: t, binary: dir + "/helenus-agent", more: "num_tokens: 16\n" + faultTimeouts}, dir: dir}
	var places []place
	for range nodes / 3 {
		places = append(places, racks("dc1", 3)...)
	}
	l.begin(places...)
	l.awaitUp()
	return l
}

func (l *sizedLab) awaitUp() {
	for _, p := range l.nodes {
		eventually(l.t, "all nodes to be up and normal", func() bool {
			up := 0
			for _, m := range p.ring().Members {
				up += strings.Count(m.Letters(), "UN")
			}
			return up == len(l.nodes)
		})
	}
}

func buildPrograms(t *testing.T) (dir string) {
	dir = t.TempDir()
	testagent.BuildAs(t, dir+"/ctl")
	testagent.BuildAs(t, dir+"/helenus-agent")
	return dir
}

// try runs a shell script, in which $ADMIN and $CQL select the first node.
func (l *sizedLab) try(format string, args ...any) (string, error) {
	p := l.nodes[0]
	cmd := exec.Command("sh", "-ec", l.client.enter()+fmt.Sprintf(format, args...))
	cmd.Dir, cmd.Env = l.dir, append(os.Environ(), "PATH="+l.dir+":"+os.Getenv("PATH"),
		fmt.Sprintf("ADMIN=-h %s -p %d", p.host, p.admin), fmt.Sprintf("CQL=%s:%d", p.host, p.cql))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (l *sizedLab) run(format string, args ...any) string {
	l.t.Helper()
	out, err := l.try(format, args...)
	if err != nil {
		l.t.Fatalf("%s: %v\n%s", fmt.Sprintf(format, args...), err, out)
	}
	return out
}

func (l *sizedLab) decode(into any, text string) {
	if err := json.Unmarshal([]byte(text), into); err != nil {
		l.t.Fatalf("decoding JSON output: %v\n%s", err, text)
	}
}

// TestSize measures a profile of an existing table, which must stay untouched.
func TestSize(t *testing.T) {
	testenv.NeedLong(t)
	l := newSizedLab(t, buildPrograms(t), 3)
	l.run("ctl stress write -n 200 --node $CQL; ctl stress init stress.standard -node $CQL >p.yaml")
	other := newProcess(t, "")
	other.start()
	const size = "ctl size $ADMIN p.yaml --rate 10k --data 1b --slo 'p99<1m' --sample 5k --trial 1s --allow-busy"
	for flags, want := range map[string]string{"": "has data or traffic in stress", "-y --replicas 5": "takes 5 nodes",
		"-y --ops none=1": "unknown operation none"} {
		if out, err := l.try("%s %s", size, flags); err == nil || !strings.Contains(out, want) {
			t.Errorf("%q: %v\n%s", flags, err, out)
		}
	}
	if out, _ := l.try("%s -y --node 127.0.0.1:%d", size, other.cql); !strings.Contains(out, "is not a node of") {
		t.Errorf("the CQL address of another cluster: %s", out)
	}
	var m sizing.Measurement
	l.decode(&m, l.run("%s -y >out 2>&1 || cat out; cat p.size.json", size))
	for name, v := range map[string][3]float64{
		"rows": {5000, m.SampleRows, 5000}, "rows written": {0.2, m.RowsWritten, 0.8}, "blocks": {1, m.BlocksPerRead, 3},
		"row bytes": {180, m.RowBytes, 260}, "replica reads": {0.4, m.ReplicaReads, 2.4},
		"internode bytes": {200, m.InternodeBytes, 900}, "client bytes": {188, m.ClientBytes, 500},
	} {
		if v[1] < v[0] || v[1] > v[2] {
			t.Errorf("%s: %v is not between %v and %v", name, v[1], v[0], v[2])
		}
	}
	l.awaitSchema()
	if out := l.run("ctl $ADMIN listsnapshots; ctl $ADMIN tablestats"); strings.Contains(out, "ctl_size") {
		t.Errorf("the keyspace was left behind:\n%s", out)
	}
	c := l.nodes[0].session()
	defer c.Close()
	if rows := l.nodes[0].query(c, "SELECT key FROM stress.standard"); len(rows) > 200 {
		t.Errorf("the user's table has grown to %d rows", len(rows))
	}
}

// limits are the directories of a process's cgroups, by controller.
type limits map[string]string

// newLimits creates cgroups that take precedence over other load on the machine.
func newLimits(t *testing.T) limits {
	parents, g := map[string]string{"cpu": "/sys/fs/cgroup/cpu", "blkio": "/sys/fs/cgroup/blkio"}, limits{}
	for _, own := range cgroup.Memory(os.DirFS("/")) {
		if own.V1 {
			parents["memory"] = "/" + own.Dir
		}
	}
	for controller, parent := range parents {
		dir, err := os.MkdirTemp(parent, "helenus-test-")
		if err != nil {
			t.Skipf("needs root and cgroup v1: %v", err)
		}
		t.Cleanup(func() { _ = os.Remove(dir) })
		g[controller] = dir
	}
	g.set(t, "cpu.shares", 50_000)
	g.set(t, "cpu.cfs_period_us", 20_000)
	return g
}

func (g limits) set(t *testing.T, file string, value any) {
	controller, _, _ := strings.Cut(file, ".")
	if err := os.WriteFile(g[controller]+"/"+file, fmt.Append(nil, value), 0); err != nil {
		t.Fatal(err)
	}
}

// enter returns the commands that move a shell into the cgroups.
func (g limits) enter() (script string) {
	for _, dir := range g {
		script += "echo $$ >" + dir + "/cgroup.procs; "
	}
	return script
}

// restart starts all nodes in new cgroups, with an empty page cache and the default division of their memory.
func (l *sizedLab) restart(memoryMiB int) {
	l.client, l.limits = newLimits(l.t), nil
	for i, p := range l.nodes {
		if p.cmd != nil {
			p.kill()
		}
		_ = filepath.WalkDir(p.dir, func(name string, _ fs.DirEntry, _ error) error {
			if f, err := os.Open(name); err == nil {
				_, _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()
			}
			return nil
		})
		g := newLimits(l.t)
		g.set(l.t, "memory.limit_in_bytes", memoryMiB<<20)
		l.t.Cleanup(func() { // before its cgroups are removed
			if p.cmd != nil {
				p.kill()
			}
		})
		l.limits = append(l.limits, g)
		l.configure(p, racks("dc1", 3)[i%3], l.more+fmt.Sprintf("memory_limit: %dMiB\n", memoryMiB/2))
		p.run = func(cmd *exec.Cmd) error {
			cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-ec", g.enter() + `exec "$@"`, "sh"}, cmd.Args...)
			return cmd.Start()
		}
	}
	startAll(l.nodes)
	l.awaitUp()
	delivered(l.t, l.nodes)
}

// stress runs the profile p.yaml.
func (l *sizedLab) stress(format string, args ...any) *stress.Result {
	var file struct {
		Runs []struct{ Result *stress.Result }
	}
	l.run("ctl stress user profile=p.yaml cl=LOCAL_QUORUM no-warmup %s -errors ignore -node $CQL --json run.json",
		fmt.Sprintf(format, args...))
	l.decode(&file, l.run("cat run.json"))
	return file.Runs[0].Result
}

// sizedLoad is an example profile, with as many partitions as give each of three nodes 270 to 520 MiB.
type sizedLoad struct {
	example, keyspace, mix string
	partitions             int
}

// sizedMachine is what the cgroups allow a node, and the objective for it.
type sizedMachine struct {
	cores                     float64
	memoryMiB, iops, p99Milli int
}

// TestPredictions logs the rows of the table in docs/benchmarks.md. Rates and latencies are reported, not asserted.
func TestPredictions(t *testing.T) {
	if !*predictionsFlag {
		t.Skip("runs with -predictions")
	}
	dir := buildPrograms(t)
	for _, load := range []sizedLoad{{"keyvalue", "sessions", "insert=1,get=4", 500_000},
		{"orders", "shop", "insert=1,recent=4", 160_000}, {"wide", "chat", "insert=1,newest=1", 11_000}} {
		t.Run(load.example+"/measure", func(t *testing.T) {
			l := newSizedLab(t, dir, 3)
			l.restart(2048)
			t.Log(l.run("ctl stress example %s >p.yaml; ctl size $ADMIN p.yaml --ops %s --rate 1k --data 1m --top 1 "+
				"--sample 60k --trial 2s --allow-busy", load.example, load.mix))
		})
		t.Run(load.example+"/3", func(t *testing.T) {
			newSizedLab(
				t,
				dir,
				3,
			).compare(load, sizedMachine{0.35, 2048, 3000, 100}, sizedMachine{0.35, 256, 1000, 250})
		})
		t.Run(load.example+"/6", func(t *testing.T) {
			load.partitions *= 2
			newSizedLab(t, dir, 6).compare(load, sizedMachine{0.2, 2048, 3000, 100}, sizedMachine{0.2, 256, 400, 250})
		})
	}
}

// compare loads the data, and logs a row for each machine.
func (l *sizedLab) compare(load sizedLoad, machines ...sizedMachine) {
	l.restart(machines[0].memoryMiB)
	c := l.nodes[0].session()
	l.nodes[0].query(c, "CREATE KEYSPACE "+load.keyspace+
		" WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	c.Close()
	rows := l.stress("'ops(insert=1)' n=%d -insert 'select-ratio=fixed(1)/1' -rate threads=600", load.partitions).Rows
	l.run("ctl $ADMIN flush --all %[1]s; ctl $ADMIN compact --all %[1]s", load.keyspace)
	stored := 0.0
	for _, p := range l.nodes {
		stored = max(stored, float64(p.usage(load.keyspace).SSTableBytes))
	}
	for i, m := range machines {
		if i > 0 {
			l.restart(m.memoryMiB)
			l.run("ctl $ADMIN flush --all %s", load.keyspace)
		} else {
			for _, p := range l.nodes {
				l.run("find %s/data/%s -name '*.db' -exec cat {} + >/dev/null || true", p.dir, load.keyspace)
			}
		}
		mix := fmt.Sprintf(
			"'ops(%s)' duration=3s -pop 'dist=uniform(1..%d)' -rate threads=200",
			load.mix,
			load.partitions,
		)
		l.stress("%s", mix) // warms the caches
		l.throttle(m)
		predicted := l.predict(m, rows, 1)
		l.t.Log(predicted.Arithmetic[3:6])
		rate, limit := l.search(m, mix, predicted.RateMax)

		// This is the highest rate for which ctl size recommends the cluster, and so promises to survive a zone.
		promised := math.Floor(0.7 / predicted.ZoneDown)
		for l.predict(m, rows, promised) == nil {
			promised *= 0.95
		}
		for i := 2; i < len(l.nodes); i += 3 {
			l.nodes[i].kill()
		}
		down := l.stress("%s fixed=%.0f/s", mix, promised)
		l.t.Logf(
			"| %s | %d | %v, %d, %d | %.0f / %.0f (%+.0f%%) | %.0f / %.0f (%+.0f%%) | %s / %s | %.0f of %d ms%s |",
			load.example,
			len(l.nodes),
			m.cores,
			m.memoryMiB,
			m.iops,
			predicted.DataBytes/(1<<20),
			stored/(1<<20),
			100*(predicted.DataBytes/stored-1),
			predicted.RateMax,
			rate,
			100*(predicted.RateMax/rate-1),
			predicted.LimitedBy,
			limit,
			down.Latency.P99/1e3,
			m.p99Milli,
			map[bool]string{false: ", MISSED"}[m.met(down)],
		)
	}
}

func (p *process) usage(keyspace string) (u report.Usage) {
	if err := p.call("/usage?keyspace="+keyspace, nil, &u); err != nil {
		p.t.Fatal(err)
	}
	return u
}

func (m sizedMachine) met(r *stress.Result) bool {
	return r.ErrorCount() == 0 && r.Schedule.NotStarted <= r.Schedule.Due/100 && r.Latency.P99/1e3 < float64(m.p99Milli)
}

func (l *sizedLab) throttle(m sizedMachine) {
	var at unix.Stat_t
	if err := unix.Stat(l.dir, &at); err != nil {
		l.t.Fatal(err)
	}
	for _, g := range l.limits {
		g.set(l.t, "cpu.cfs_quota_us", int(m.cores*20_000))
		g.set(l.t, "blkio.throttle.read_iops_device", fmt.Sprint(unix.Major(at.Dev), ":", unix.Minor(at.Dev), m.iops))
	}
}

// predict returns nil if ctl size does not recommend the cluster for a rate above 1.
func (l *sizedLab) predict(m sizedMachine, rows int64, rate float64) *sizing.Answer {
	var plan sizing.Plan
	l.run("echo '{source: cgroups, machines: [{name: cgroup, vcpus: %v, memory_gib: %v, iops: %d, mibps: 500, "+
		"disk_gib: 50, network_gbps: 10}]}' >machines.yaml", m.cores, float64(m.memoryMiB)/1024, m.iops)
	out, _ := l.try("ctl size p.size.json --machines machines.yaml --nodes-per-zone %d --data %d --rate %v "+
		"--slo 'p99<%dms' --sstables-per-read 1 -o json", len(l.nodes)/3, rows, rate, m.p99Milli)
	if rate > 1 && strings.Contains(out, "no cluster can meet") {
		return nil
	}
	l.decode(&plan, out)
	return &plan.Answers[0]
}

// counters returns each node's CPU seconds and disk reads.
func (l *sizedLab) counters() (cpu, reads []float64) {
	for i, p := range l.nodes {
		n := 0.0
		_, _ = fmt.Sscan(l.run(`awk '$2 == "Read" {n += $3} END {print n+0}' %s/blkio.throttle.io_serviced`,
			l.limits[i]["blkio"]), &n)
		cpu, reads = append(cpu, p.usage("").ProcessSeconds), append(reads, n)
	}
	return cpu, reads
}

// search bisects for the highest fixed rate that meets the objective, within a factor of 2.5 of a guess and to within
// 6%. limit is the resource that was closer to its quota at the lowest rate that failed.
func (l *sizedLab) search(m sizedMachine, mix string, guess float64) (best float64, limit string) {
	low, high := guess/2.5, guess*2.5
	for range 5 {
		rate := math.Sqrt(low * high)
		cpu := 0.0
		disk := 0.0
		cpuBefore, readsBefore := l.counters()
		res := l.stress("%s fixed=%.0f/s", mix, rate)
		cpuAfter, readsAfter := l.counters()
		for i := range l.nodes {
			cpu = max(cpu, (cpuAfter[i]-cpuBefore[i])/res.Seconds/m.cores)
			disk = max(disk, (readsAfter[i]-readsBefore[i])/res.Seconds/float64(m.iops))
		}
		l.t.Logf("%.0f of %.0f op/s, p99 %.0f ms, %d errors, CPU %.2f, IOPS %.2f", res.Rate, rate, res.Latency.P99/1e3,
			res.ErrorCount(), cpu, disk)
		if m.met(res) {
			low, best = rate, rate
		} else {
			high, limit = rate, sizing.CPU
			if disk > cpu {
				limit = sizing.DiskIOPS
			}
		}
	}
	return best, limit
}
