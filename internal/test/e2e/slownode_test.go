//go:build linux

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
)

// slowLab is three nodes under a light load, of which the last gets the faults.
type slowLab struct {
	*lab
	victim *process
	limits limits
}

// TestSlowNodeIsNamed plants one fault after the other, and expects the doctor to name it and nothing else. A delay
// needs the netem module, and is therefore in the simulation.
func TestSlowNodeIsNamed(t *testing.T) {
	testenv.NeedLong(t)
	needNamespaces(t)
	l := &slowLab{
		lab:    &lab{t: t, isolated: true, more: faultTimeouts + "file_cache_size: 1MiB\n"},
		limits: newLimits(t),
	}
	l.begin(racks("dc1", 3)...)
	l.victim = l.nodes[2]
	l.fillTable()

	l.limits.add(t, l.victim.cmd.Process.Pid)
	defer inBackground(t, l.sendRequests)()

	var at unix.Stat_t
	if err := unix.Stat(l.victim.dir, &at); err != nil {
		t.Fatal(err)
	}
	device := fmt.Sprint(unix.Major(at.Dev), ":", unix.Minor(at.Dev), " ")

	l.expect(report.SlowCommitLog, l.limit("blkio.throttle.write_iops_device", device+"6", device+"0"))
	l.expect(report.SlowDataDisk, l.limit("blkio.throttle.read_iops_device", device+"4", device+"0"))
	l.expect(report.SlowNetwork, inBackground(t, l.losePackets))
	l.limits.set(t, "cpu.cfs_period_us", 200_000)
	l.expect(report.SlowCPU, l.limit("cpu.cfs_quota_us", "1000", "-1"))
}

// inBackground runs work until stop is called.
func inBackground(t *testing.T, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { work(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

const filledRows = 20_000

// fillTable creates k.t with a replica on each node, and flushes filledRows rows to it.
func (l *lab) fillTable() {
	l.awaitUp()
	first := l.nodes[0]
	c := first.session()
	defer c.Close()
	first.query(c, fmt.Sprintf("CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}",
		len(l.nodes)))
	first.query(c, "CREATE TABLE k.t (key int PRIMARY KEY, v text)")
	l.awaitSchema()

	fillRows(l.t, c, filledRows)
	for _, p := range l.nodes {
		if err := p.call("/flush", report.TablesRequest{Keyspace: "k"}, new(any)); err != nil {
			l.t.Fatal(err)
		}
	}
}

// sendRequests sends 10 reads and 10 writes per second at QUORUM. The rows are never cached.
func (l *slowLab) sendRequests(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for _, p := range l.nodes {
		clients.Go(func() {
			c := p.session()
			defer c.Close()

			for ; ctx.Err() == nil; wait(300 * time.Millisecond) {
				evictSSTables(p)
				key := rand.IntN(filledRows)
				_ = queryAt(ctx, c, helenus.Quorum, fmt.Sprint("SELECT v FROM k.t WHERE key = ", key))
				_ = queryAt(ctx, c, helenus.Quorum, fmt.Sprint("UPDATE k.t SET v = 'x' WHERE key = ", -1-key))
			}
		})
	}
}

func evictSSTables(p *process) {
	for _, name := range must(filepath.Glob(p.dir + "/data/k/t-*/*-Data.db")) {
		if f, err := os.Open(name); err == nil {
			_, _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()
		}
	}
}

func (l *slowLab) limit(file, value, none string) (end func()) {
	l.limits.set(l.t, file, value)
	end = func() { l.limits.set(l.t, file, none) }
	l.t.Cleanup(end)
	return end
}

// losePackets cuts the victim off from the other nodes for a twentieth of the time.
func (l *slowLab) losePackets(ctx context.Context) {
	for ctx.Err() == nil {
		l.cutOff(l.victim)
		wait(5 * time.Millisecond)
		l.bringBack(l.victim)
		wait(rand.N(190 * time.Millisecond))
	}
}

// expect waits for the finding about a fault, ends the fault, and waits until the finding has cleared.
func (l *slowLab) expect(resource report.Resource, end func()) {
	await := func(isWanted bool) {
		began, want := time.Now(), fmt.Sprintf("[%s] Its %s is slow", l.victim.host, resource)
		eventually(l.t, fmt.Sprintf("%q to be %v", want, isWanted), func() bool {
			wait(5 * time.Second)
			found := slowNodes(l.nodes[0])
			for _, one := range found {
				if !strings.HasPrefix(one, want) {
					l.t.Fatalf("a false finding: %s", one)
				}
			}
			l.t.Logf("after %v: %q", time.Since(began).Round(time.Second), found)
			return (len(found) > 0) == isWanted
		})
	}

	await(true)
	end()
	await(false)
}

// slowNodes returns the doctor's findings about slow nodes.
func slowNodes(p *process) (found []string) {
	var diagnosis report.Diagnosis
	if err := p.call("/doctor", nil, &diagnosis); err != nil {
		p.t.Fatal(err)
	}
	for _, f := range diagnosis.Findings {
		if f.Rule == "slow-node" {
			found = append(found, fmt.Sprint(f.Nodes, " ", f.Problem))
		}
	}
	return found
}
