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
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/adminapi/report"
	"helenus/internal/cgroup"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/stress"
	"helenus/stress/profile"
	"helenus/stress/sizing"
)

var (
	predictionsFlag = flag.String("predictions", "", "directory of profiles for which to compare the predictions of "+
		"ctl size with nodes in cgroups")
	predictionTrialFlag = flag.Duration("prediction-trial", 15*time.Second, "length of a trial of -predictions")
)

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
	// The second run of a need file finds its measurement, and so needs no cluster.
	l.run("echo 'tables: [{profile: p.yaml, rate: \"east=10k,west=2k\", data: 1b}]' >need.yaml")
	l.run("ctl size $ADMIN need.yaml -y --slo 'p99<10m' --sample 5k --trial 1s --allow-busy")
	if out := l.run("ctl size -p 1 need.yaml --slo 'p99<10m'"); !strings.Contains(out, "In all: ") {
		t.Errorf("two datacenters have no total:\n%s", out)
	}
	if out, err := l.try("echo '# changed' >>p.yaml; ctl size -p 1 need.yaml"); err == nil {
		t.Errorf("a changed profile was not measured again:\n%s", out)
	}
	var m sizing.Measurement
	l.decode(&m, l.run("cat p.size.json"))
	stored := m.SampleRows * m.RowBytes * 3
	for name, v := range map[string][3]float64{
		"rows": {5000, m.SampleRows, 5000}, "rows written": {0.2, m.RowsWritten, 0.8},
		"row bytes": {180, m.RowBytes, 260}, "rewrites": {0.5, m.Rewrites, 5},
		"bytes read to warm up": {stored / 3, m.Warmup[len(m.Warmup)-1].DiskBytes, 8 * stored},
		"internode bytes":       {200, m.InternodeBytes, 900}, "client bytes": {188, m.ClientBytes, 500},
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

// restart starts all nodes in new cgroups, with an empty page cache and more settings.
func (l *sizedLab) restart(memoryMiB int, more string) {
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
		l.configure(p, racks("dc1", 3)[i%3], l.more+fmt.Sprintf("memory_limit: %dMiB\n", memoryMiB/2)+more)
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

// sizedLoad is a profile, its measurement, and the shape of the distribution of its operations over partitions.
type sizedLoad struct {
	*sizing.Measurement
	profile      *profile.Profile
	distribution string
}

// sizedMachine is what the cgroups allow a node, and the objective for it.
type sizedMachine struct {
	cores                     float64
	memoryMiB, iops, p99Milli int
}

// TestPredictions logs the rows of the table in docs/tool-measurements.md. Rates and latencies are reported, not
// asserted.
func TestPredictions(t *testing.T) {
	if *predictionsFlag == "" {
		t.Skip("runs with -predictions")
	}
	files, _ := filepath.Glob(*predictionsFlag + "/*.yaml")
	if len(files) == 0 {
		t.Fatalf("%s has no profiles", *predictionsFlag)
	}
	dir := buildPrograms(t)
	for i, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		load := sizedLoad{distribution: []string{"uniform", "gaussian"}[i%2]}
		t.Run(name+"/measure", func(t *testing.T) { newSizedLab(t, dir, 3).measure(&load, file) })
		if load.Measurement == nil {
			continue
		}
		t.Run(name+"/3", func(t *testing.T) {
			l := newSizedLab(t, dir, 3)
			l.compare(load, sizedMachine{0.35, 2048, 3000, 100}, sizedMachine{0.35, 256, 1000, 250})
		})
		six := []sizedMachine{{0.2, 1024, 3000, 100}, {0.2, 256, 400, 250}}[(i+1)/2%2]
		t.Run(name+"/6", func(t *testing.T) { newSizedLab(t, dir, 6).compare(load, six) })
	}
}

// measure runs ctl size with its defaults, on nodes like those of ctl up. A measurement that is saved beside the
// profile is used instead, so that a prediction can be tested again without changing it.
func (l *sizedLab) measure(load *sizedLoad, file string) {
	l.restart(2048, "")
	l.run("(grep -v '^varied:' %q; echo; echo 'varied: true') >p.yaml", file)
	var err error
	if load.profile, err = profile.Parse(file, []byte(l.run("cat p.yaml"))); err != nil {
		l.t.Fatal(err)
	}
	saved := strings.TrimSuffix(file, ".yaml") + ".size.json"
	if _, err := os.Stat(saved); err != nil {
		l.t.Log(l.run("ctl size $ADMIN p.yaml --pop '%s(1..1b)' --rate 1k --data 1m --slo 'p99<1s' --top 1 "+
			"--allow-busy && cp p.size.json %q", load.distribution, saved))
	}
	l.run("cp %q p.size.json", saved)
	l.decode(&load.Measurement, l.run("cat p.size.json"))
	l.t.Log(l.run(`tr -d ' \n' <p.size.json`))
}

// smallMemtables makes the nodes flush and compact during the trials.
const smallMemtables = "memtable_heap_space: 8MiB\n"

// fill writes 300 MiB per replica, with at most half a million inserts unless there are more partitions than that.
func (l *sizedLab) fill(load sizedLoad) (partitions, rows int64) {
	c := l.nodes[0].session()
	defer c.Close()
	l.nodes[0].query(c, "CREATE KEYSPACE "+load.profile.Keyspace+
		" WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	l.run("ctl stress user profile=p.yaml 'ops(insert=1)' n=0 -node $CQL")
	if load.Compaction == "LeveledCompactionStrategy" { // the default size would put all data into two SSTables
		l.nodes[0].query(c, "ALTER TABLE "+load.profile.Keyspace+"."+load.profile.Table+
			" WITH compaction = {'class': 'LeveledCompactionStrategy', 'sstable_size_in_mb': 4}")
	}
	partitions = int64(300 << 20 / load.RowBytes / load.PartitionRows)
	visits := max(min(int64(load.Visits), 500_000/partitions), 1)
	// The load ends as soon as one thread finds no incomplete partition that is not being written.
	threads := min(max(partitions/4, 1), 200)
	rows = l.stress("'ops(insert=1)' n=%d -pop seq=1..%d no-wrap -insert 'visits=fixed(%d)' 'select-ratio=fixed(1)/1' "+
		"-rate threads=%d", partitions*visits, partitions, visits, threads).Rows
	if wanted := float64(partitions) * load.PartitionRows; float64(rows) < wanted/2 {
		l.t.Fatalf("loaded %d of about %.0f rows", rows, wanted)
	}
	l.run("ctl $ADMIN flush --all %s", load.profile.Keyspace)
	return partitions, rows
}

// compare loads the data, and logs a row for each machine.
func (l *sizedLab) compare(load sizedLoad, machines ...sizedMachine) {
	keyspace := load.profile.Keyspace
	l.restart(machines[0].memoryMiB, "")
	partitions, rows := l.fill(load)
	mix := fmt.Sprintf("'ops(%s)' 'clustering=fixed(1)' -pop 'dist=%s(1..%d)' -rate threads=200", load.Mix,
		load.distribution, partitions)
	var predicted *sizing.Answer
	for _, m := range machines {
		l.restart(m.memoryMiB, smallMemtables)
		if m.memoryMiB >= 1024 {
			for _, p := range l.nodes {
				l.run("find %s/data/%s -name '*.db' -exec cat {} + >/dev/null || true", p.dir, keyspace)
			}
		}
		l.stress("duration=5s %s", mix) // warms the caches
		l.awaitCompactions()
		l.throttle(m)
		predicted = l.predict(m, rows)
		l.t.Log(predicted.Arithmetic)
		before := l.nodes[0].usage(keyspace)
		rate, limit := l.search(m, fmt.Sprintf("duration=%.0fs %s", predictionTrialFlag.Seconds(), mix),
			predicted.RateMax)
		l.t.Logf("| %s | %d | %v, %d, %d | %.0f / %.0f (%+.0f%%) | %s / %s | %d |", load.profile.Table, len(l.nodes),
			m.cores, m.memoryMiB, m.iops, predicted.RateMax, rate, 100*(predicted.RateMax/rate-1), predicted.LimitedBy,
			limit, (l.nodes[0].usage(keyspace).CompactedBytes-before.CompactedBytes)>>20)
	}
	l.restart(2048, "")
	l.run("ctl $ADMIN flush --all %[1]s; ctl $ADMIN compact --all %[1]s", keyspace)
	stored := 0.0
	for _, p := range l.nodes {
		stored = max(stored, float64(p.usage(keyspace).SSTableBytes))
	}
	l.t.Logf("| %s | %d | MiB on the fullest node | %.0f / %.0f (%+.0f%%) |", load.profile.Table, len(l.nodes),
		predicted.DataBytes/(1<<20), stored/(1<<20), 100*(predicted.DataBytes/stored-1))
}

func (l *sizedLab) awaitCompactions() {
	for _, p := range l.nodes {
		for {
			var s report.CompactionStats
			if err := p.call("/compactions", nil, &s); err != nil {
				l.t.Fatal(err)
			}
			if len(s.Active) == 0 {
				break
			}
			wait(200 * time.Millisecond)
		}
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

func (l *sizedLab) predict(m sizedMachine, rows int64) *sizing.Answer {
	var plan sizing.Plan
	l.run("echo '{source: cgroups, machines: [{name: cgroup, vcpus: %v, memory_gib: %v, iops: %d, mibps: 500, "+
		"disk_gib: 50, network_gbps: 10}]}' >machines.yaml", m.cores, float64(m.memoryMiB)/1024, m.iops)
	l.decode(&plan, l.run("ctl size p.size.json --machines machines.yaml --nodes-per-zone %d --data %d --rate 1 "+
		"--slo 'p99<%dms' -o json", len(l.nodes)/3, rows, m.p99Milli))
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
