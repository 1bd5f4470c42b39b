//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"helenus/internal/cgroup"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/stress/sizing"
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
	for i := range nodes {
		places = append(places, racks("dc1", 3)[i%3])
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
	l.run("ctl stress builtin write -n 200 --node $CQL; ctl stress init stress.standard -node $CQL >p.yaml")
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
	l.run(`sed 's/LIMIT 100/AND nothing = 1/' p.yaml >bad.yaml
		echo 'tables: [{profile: p.yaml, rate: 1k}, {profile: bad.yaml, rate: 1k}]' >need.yaml`)
	if out, _ := l.try("ctl size $ADMIN need.yaml -y"); !strings.Contains(out, "nothing") ||
		strings.Contains(out, "Measuring") {
		t.Errorf("an invalid query of the second table was not found before the first was measured:\n%s", out)
	}
	if out, _ := l.try(
		"ctl size $ADMIN p.yaml --rate 1k --verify",
	); !strings.Contains(
		out,
		"traffic in stress; verify",
	) {
		t.Errorf("a verification on a cluster with data: %s", out)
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

// TestSizeVerify follows the command that ctl size prints, interrupts it, and resumes it.
func TestSizeVerify(t *testing.T) {
	testenv.NeedLong(t)
	var volume unix.Statfs_t
	if err := unix.Statfs(t.TempDir(), &volume); err != nil {
		t.Fatal(err)
	}
	if float64(volume.Bavail) < 0.205*float64(volume.Blocks) {
		t.Skip("needs a temporary directory on a volume that is less than 80% full, the limit of a verification")
	}
	l := newSizedLab(t, buildPrograms(t), 3)
	l.run(`ctl stress example timeseries >p.yaml
		memory=$(awk '/^MemTotal/ {print $2 / 1048576}' /proc/meminfo)
		echo "{source: test, machines: [{name: this, vcpus: $(nproc), memory_gib: $memory, network_gbps: 1, disk_gib: 50,
			iops: 9000, mibps: 200}]}" >machines.yaml`)
	printed := l.run("ctl size $ADMIN p.yaml --rate 20 --data 20MiB --growth 0 --slo 'p99<1m' " +
		"--machines machines.yaml --sample 2MiB --trial 1s --allow-busy")
	command := regexp.MustCompile(`(?m)^    ctl size .* --verify$`).FindString(printed)
	if command == "" {
		t.Fatalf("no command to verify:\n%s", printed)
	}
	command += " $ADMIN --allow-busy --duration 12s"

	l.run("ctl $ADMIN backup enable file://%s", t.TempDir())
	if out, _ := l.try("%s", command); !strings.Contains(out, "run ctl backup disable") {
		t.Errorf("a verification with a backup: %s", out)
	}
	l.run("ctl $ADMIN backup disable")

	interrupted, _ := l.try(`%s >log 2>&1 & until grep -q 'Loaded' log; do kill -0 $!; sleep 0.05; done
		kill $!; wait $! || cat log`, command)
	if !strings.Contains(interrupted, "to load 20") || !strings.Contains(interrupted, "the same command resumes") {
		t.Fatalf("an interrupted verification:\n%s", interrupted)
	}
	if out, _ := l.try("%s --density 50%%", command); !strings.Contains(out, "verification of another candidate") {
		t.Errorf("another verification beside an interrupted one: %s", out)
	}
	var v sizing.Verification
	l.decode(&v, l.run("%s -o json --html report.html 2>log", command))
	log := l.run("cat log; grep -q 'Verification of 3' report.html")
	t.Log(log)
	notShown := strings.Join(v.NotShown, " ")
	if v.Verdict != sizing.Pass || len(v.Phases) != 2 || v.Phases[1].Rate <= v.Phases[0].Rate ||
		math.Abs(v.LoadedBytes/v.PlannedBytes-1) > 0.2 || !strings.Contains(log, "Resuming") ||
		!strings.Contains(notShown, "Raise --duration") || !strings.Contains(notShown, "Hints") {
		t.Errorf("the resumed verification: %+v", v)
	}

	// On a busy machine, the failure is inconclusive.
	out, err := l.try("%s --density 5%% --slo 'p99<1us'", command)
	t.Log(out)
	if err == nil || !regexp.MustCompile(`Verdict +(FAIL|INCONCLUSIVE): p99<1us`).MatchString(out) ||
		!strings.Contains(out, "of the planned data") {
		t.Errorf("an impossible objective: %v", err)
	}
	l.awaitSchema()
	if out := l.run("ctl $ADMIN listsnapshots; ctl $ADMIN tablestats"); strings.Contains(out, "ctl_") {
		t.Errorf("a keyspace was left behind:\n%s", out)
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

// add moves a running process into the cgroups.
func (g limits) add(t *testing.T, pid int) {
	for _, dir := range g {
		if err := os.WriteFile(dir+"/cgroup.procs", fmt.Append(nil, pid), 0); err != nil {
			t.Fatal(err)
		}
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
