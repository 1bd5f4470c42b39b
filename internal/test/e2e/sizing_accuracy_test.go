//go:build linux

package e2e

import (
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/adminapi/report"
	"helenus/stress"
	"helenus/stress/profile"
	stressreport "helenus/stress/report"
	"helenus/stress/sizing"
)

// The tests in this file log the tables of docs/benchmarks.md. They report their figures, and assert only that
// no verification passes at a rate that the cluster cannot sustain.

var (
	profilesFlag = flag.String("sizing-profiles", "", "directory of profiles with which to measure the accuracy of "+
		"ctl size on nodes in cgroups")
	sizingTrialFlag = flag.Duration("sizing-trial", 6*time.Second, "length of a trial of -sizing-profiles")
)

// sizedLoad is a profile, its measurement, and the shape of the distribution of its operations over partitions.
type sizedLoad struct {
	*sizing.Measurement
	name         string
	profile      *profile.Profile
	distribution string
}

// sizedMachine is what the cgroups allow a node, its data, and the objective for it.
type sizedMachine struct {
	cores                              float64
	memoryMiB, dataMiB, iops, p99Milli int
}

// The quotas of six nodes and the client must fit two cores.
var (
	cpuBound  = sizedMachine{cores: 0.25, memoryMiB: 1024, dataMiB: 100, iops: 3000, p99Milli: 250}
	diskBound = sizedMachine{cores: 0.25, memoryMiB: 256, dataMiB: 300, iops: 300, p99Milli: 250}
	uncached  = sizedMachine{cores: 0.4, memoryMiB: 256, dataMiB: 1024, iops: 3000}
)

// forProfiles runs a test for the first profiles of -sizing-profiles, each of which is p.yaml in dir meanwhile.
func forProfiles(t *testing.T, count int, test func(t *testing.T, dir string, index int, load sizedLoad)) {
	if *profilesFlag == "" {
		t.Skip("runs with -sizing-profiles")
	}
	files, _ := filepath.Glob(*profilesFlag + "/*.yaml")
	if len(files) < count {
		t.Fatalf("%s has fewer than %d profiles", *profilesFlag, count)
	}
	dir := buildPrograms(t)
	for i, file := range files[:count] {
		load := sizedLoad{name: strings.TrimSuffix(filepath.Base(file), ".yaml"),
			distribution: []string{"uniform", "gaussian"}[i%2]}
		t.Run(load.name, func(t *testing.T) {
			if t.Run("measure", func(t *testing.T) { newSizedLab(t, dir, 3).measure(&load, file) }) {
				test(t, dir, i, load)
			}
		})
	}
}

// TestCapacityRepeats shows the noise of the measurements with which verifications are compared.
func TestCapacityRepeats(t *testing.T) {
	forProfiles(t, 1, func(t *testing.T, dir string, _ int, load sizedLoad) {
		l := newSizedLab(t, dir, 3)
		mix, _ := l.prepare(load, cpuBound)
		var rates []float64
		for range 5 {
			c := l.capacity(cpuBound, mix)
			t.Logf("| %s | %.0f | %.0f to %.0f | %d |", load.name, c.Rate, c.Low, c.High, c.Trials)
			rates = append(rates, c.Rate)
		}
		t.Logf("the highest is %.2f times the lowest", slices.Max(rates)/slices.Min(rates))
	})
}

// TestPredictions compares the predicted cost of an operation with its real one, at half of the rate that would
// saturate the nodes, and with four times more data than memory.
func TestPredictions(t *testing.T) {
	forProfiles(t, 4, func(t *testing.T, dir string, _ int, load sizedLoad) {
		l := newSizedLab(t, dir, 3)
		mix, rows := l.prepare(load, uncached)
		keyspace := load.profile.Keyspace
		stored := float64(l.nodes[0].usage(keyspace).SSTableBytes)
		used := 0.0
		for _, r := range l.predict(rows, 100).Resources {
			used = max(used, r.Used())
		}
		rate := math.Round(100 * 0.5 / used)
		predicted := l.predict(rows, rate)
		t.Log(predicted.Arithmetic)

		l.stress("duration=%.0fs %s fixed=%.0f/s", 5*sizingTrialFlag.Seconds(), mix, rate) // warms the caches
		before := l.totals()
		res := l.stress("duration=%.0fs %s fixed=%.0f/s", 20*sizingTrialFlag.Seconds(), mix, rate)
		after := l.totals()
		pair := func(predicted, actual float64) string {
			return fmt.Sprintf("%.4g / %.4g (%+.0f%%)", predicted, actual, 100*(predicted/actual-1))
		}
		each := predicted.PerOperation
		operations := float64(res.Operations)
		t.Logf("| %s | %.0f | %s | %s | %s | %s | %s |", load.name, res.Rate,
			pair(predicted.DataBytes/(1<<20), stored/(1<<20)),
			pair(each.NetworkBytes, (after.NetworkBytes-before.NetworkBytes)/operations),
			pair(each.CPUMicros, (after.CPUMicros-before.CPUMicros)/operations),
			pair(each.DiskReads, (after.DiskReads-before.DiskReads)/operations),
			pair(each.DiskWriteBytes, (after.DiskWriteBytes-before.DiskWriteBytes)/operations))
	})
}

// TestVerdicts verifies each of three clusters below and above the capacity that a search has found on it.
func TestVerdicts(t *testing.T) {
	forProfiles(t, 3, func(t *testing.T, dir string, index int, load sizedLoad) {
		m := []sizedMachine{cpuBound, diskBound, cpuBound}[index]
		compareVerdicts(t, dir, load, m, 3, 2)
	})
}

// TestVerdictsOnLargerRing verifies on three nodes what a search has found on six.
func TestVerdictsOnLargerRing(t *testing.T) {
	forProfiles(t, 1, func(t *testing.T, dir string, _ int, load sizedLoad) {
		compareVerdicts(t, dir, load, cpuBound, 6, 1)
	})
}

func compareVerdicts(t *testing.T, dir string, load sizedLoad, m sizedMachine, nodes, repeats int) {
	var capacity float64
	var rows int64
	searched := t.Run("search", func(t *testing.T) {
		l := newSizedLab(t, dir, nodes)
		var mix string
		mix, rows = l.prepare(load, m)
		capacity = l.capacity(m, mix).Rate
	})
	if !searched {
		return
	}
	l := newSizedLab(t, dir, 3)
	l.restart(m.memoryMiB, smallMemtables)
	for _, factor := range slices.Repeat([]float64{0.6, 1.5}, repeats) {
		v := l.verify(m, fmt.Sprintf("--nodes-per-zone %d --data %d --rate %.0f", nodes/3, rows, factor*capacity))
		margin := math.NaN()
		if v.Margin != nil {
			margin = *v.Margin
		}
		t.Logf("| %s | %d | %.0f | %v | %s | %+.0f%% | %s", load.name, nodes, capacity, factor, v.Verdict, 100*margin,
			v.Reason)

		// The limits of a cgroup do not make the machine the candidate's type, so the verdict may be inconclusive.
		hasMetAll := !slices.ContainsFunc(v.Phases, func(p sizing.Phase) bool { return len(p.Missed) > 0 })
		if factor > 1 && nodes == 3 && hasMetAll {
			t.Errorf("the verification passed at %v times the capacity", factor)
		}
	}
}

// verify runs ctl size --verify. As in prepare, the nodes are limited only once they are loaded, which saves time.
func (l *sizedLab) verify(m sizedMachine, flags string) (v sizing.Verification) {
	l.describe(m)
	l.run(": >log")
	for _, g := range l.limits {
		g.set(l.t, "cpu.cfs_quota_us", -1)
		g.set(l.t, "blkio.throttle.read_iops_device", l.device()+" 0")
	}
	output := make(chan string, 1)
	go func() {
		// The exit code repeats the verdict.
		out, _ := l.try("ctl size $ADMIN p.size.json --machines machines.yaml %s --slo 'p99<%dms' --verify "+
			"--duration %s -o json 2>log", flags, m.p99Milli, 12**sizingTrialFlag)
		output <- out
	}()
	for len(output) == 0 && !strings.Contains(l.run("cat log"), "Warming the caches") {
		wait(100 * time.Millisecond)
	}
	l.throttle(m)
	out := <-output
	l.t.Log(l.run("cat log"))
	l.decode(&v, out)
	return v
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
		l.t.Log(l.run("ctl size $ADMIN p.yaml --pop '%s(1..1b)' --rate 1k --data 1m --top 1 --allow-busy && "+
			"cp p.size.json %q", load.distribution, saved))
	}
	l.run("cp %q p.size.json", saved)
	l.decode(&load.Measurement, l.run("cat p.size.json"))
}

// smallMemtables makes the nodes flush and compact during the trials.
const smallMemtables = "memtable_heap_space: 8MiB\n"

// prepare loads the profile with ctl stress, and limits the nodes. It returns the options that run the profile's mix on
// that data, and the number of rows.
func (l *sizedLab) prepare(load sizedLoad, m sizedMachine) (mix string, rows int64) {
	keyspace := load.profile.Keyspace
	l.restart(2048, "")
	c := l.nodes[0].session()
	l.nodes[0].query(c, "CREATE KEYSPACE "+keyspace+
		" WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	c.Close()
	partitions := int64(float64(m.dataMiB<<20*len(l.nodes)/3) / load.RowBytes / load.PartitionRows)
	// More inserts than these would take too long, unless there are more partitions.
	visits := max(min(int64(load.Visits), 500_000/partitions), 1)
	rows = l.stress("'ops(insert=1)' n=1b -pop seq=1..%d no-wrap -insert 'visits=fixed(%d)' 'select-ratio=fixed(1)/1' "+
		"-rate threads=64", partitions, visits).Rows
	l.run("ctl $ADMIN flush --all %s", keyspace)
	l.awaitCompactions()
	l.restart(m.memoryMiB, smallMemtables)
	mix = fmt.Sprintf("'ops(%s)' 'clustering=fixed(1)' -pop 'dist=%s(1..%d)' -rate threads=200", load.Mix,
		load.distribution, partitions)
	l.stress("duration=5s %s", mix) // warms the caches
	l.awaitCompactions()
	l.throttle(m)
	return mix, rows
}

// stressRuns runs a command of ctl stress on the profile p.yaml.
func (l *sizedLab) stressRuns(command, options string) []stressreport.Series {
	var file struct{ Runs []stressreport.Series }
	l.run("ctl stress %s user profile=p.yaml cl=LOCAL_QUORUM no-warmup %s -errors ignore -node $CQL --json run.json",
		command, options)
	l.decode(&file, l.run("cat run.json"))
	return file.Runs
}

func (l *sizedLab) stress(format string, args ...any) *stress.Result {
	return l.stressRuns("", fmt.Sprintf(format, args...))[0].Result
}

// capacity searches from a rate that has nothing to do with any prediction.
func (l *sizedLab) capacity(m sizedMachine, mix string) *stressreport.Capacity {
	runs := l.stressRuns(
		fmt.Sprintf("capacity --slo 'p99<%dms' --from 50 --trial %s", m.p99Milli, *sizingTrialFlag),
		mix,
	)
	return runs[len(runs)-1].Capacity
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

// throttle limits the nodes, and describes them in machines.yaml.
func (l *sizedLab) throttle(m sizedMachine) {
	for _, g := range l.limits {
		g.set(l.t, "cpu.cfs_quota_us", int(m.cores*20_000))
		g.set(l.t, "blkio.throttle.read_iops_device", fmt.Sprint(l.device(), " ", m.iops))
	}
	l.describe(m)
}

// device returns the number of the nodes' disk, as cgroups take it.
func (l *sizedLab) device() string {
	var at unix.Stat_t
	if err := unix.Stat(l.dir, &at); err != nil {
		l.t.Fatal(err)
	}
	return fmt.Sprint(unix.Major(at.Dev), ":", unix.Minor(at.Dev))
}

func (l *sizedLab) describe(m sizedMachine) {
	l.run("echo '{source: cgroups, machines: [{name: cgroup, vcpus: %v, memory_gib: %v, iops: %d, mibps: 500, "+
		"disk_gib: 50, network_gbps: 10}]}' >machines.yaml", m.cores, float64(m.memoryMiB)/1024, m.iops)
}

func (l *sizedLab) predict(rows int64, rate float64) *sizing.Answer {
	var plan sizing.Plan
	// The test overwrites only a few percent of the rows, so the table is like one that grows, at its present size.
	l.decode(&plan, l.run("ctl size p.size.json --machines machines.yaml --nodes-per-zone %d --data %d --rate %.0f "+
		"--growth 1000b --horizon 0s --survive none --utilization 100%% -o json", len(l.nodes)/3, rows, rate))
	return &plan.Answers[0]
}

// totals returns what the nodes have used since they started. The kernel counts their disk reads.
func (l *sizedLab) totals() (all sizing.PerOperation) {
	for i, p := range l.nodes {
		reads := 0.0
		_, _ = fmt.Sscan(l.run(`awk '$2 == "Read" {n += $3} END {print n+0}' %s/blkio.throttle.io_serviced`,
			l.limits[i]["blkio"]), &reads)
		u := p.usage("")
		all.DiskReads += reads
		all.CPUMicros += u.ProcessSeconds * 1e6
		all.DiskWriteBytes += float64(u.CommitLogBytes + u.FlushedBytes + u.CompactedBytes)
		all.NetworkBytes += float64(u.InternodeBytes + u.ClientBytes)
	}
	return all
}
