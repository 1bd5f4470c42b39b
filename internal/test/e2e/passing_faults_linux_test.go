package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"helenus"
	"helenus/internal/test/testenv"
)

// TestPassingDiskFaults gives a table its own volume on each of three nodes. I/O errors and late mounts, on some nodes
// or on all, must end with every row readable, although nobody gives a command.
func TestPassingDiskFaults(t *testing.T) {
	testenv.NeedLong(t)
	l := newVolumeLab(t)
	l.insert(helenus.All, 300)
	for _, p := range l.nodes {
		p.ctl("flush", "k", "t")
	}

	for count := 1; count <= len(l.nodes); count++ {
		l.failReads(count)
		l.awaitAllRows()
	}

	for _, count := range []int{1, len(l.nodes)} {
		l.mountLate(count)
		l.awaitAllRows()
	}

	for _, p := range l.nodes {
		if healings := must(p.scrape())["helenus_healings_total"]; healings > 0 {
			t.Errorf("%s has replaced intact data %.0f times", p.host, healings)
		}
		p.ctl("flush", "k", "t")
		p.kill()
		p.start()
	}
	l.awaitAllRows()
}

// volumeLab is three nodes, each of which has the directory of k.t on a volume.
type volumeLab struct {
	healingLab
	volumes []*disk
	rows    int // how many have been acknowledged
}

func newVolumeLab(t *testing.T) *volumeLab {
	l := &volumeLab{healingLab: healingLab{lab: &lab{t: t, more: faultTimeouts}}}
	l.begin(racks("dc1", 3)...)
	c := l.nodes[0].session()
	defer c.Close()
	l.nodes[0].query(c, "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	l.nodes[0].query(c, "CREATE TABLE k.t (key int PRIMARY KEY, v int)")
	l.awaitSchema()

	for _, p := range l.nodes {
		d := newDisk(t, 32<<20)
		d.unmount()
		d.dir = must(filepath.Glob(filepath.Join(p.dir, "data/k/t-*")))[0]
		d.mount()
		d.command("mount", "-o", "remount,noatime", d.dir) // a write that fails would shut the file system down
		t.Cleanup(p.kill)                                  // before the volume is unmounted
		l.volumes = append(l.volumes, d)
	}
	awaitLiveness(t, l.nodes, l.nodes, true)
	return l
}

func (l *volumeLab) insert(level helenus.Consistency, count int) {
	c := l.nodes[len(l.nodes)-1].session()
	defer c.Close()
	for range count {
		l.ask(c, level, "INSERT INTO k.t (key, v) VALUES (%d, %[1]d)", l.rows)
		l.rows++
	}
}

// failReads makes the volumes of the first nodes return EIO, until each of those nodes has recorded a loss.
func (l *volumeLab) failReads(count int) {
	for i, p := range l.nodes[:count] {
		l.volumes[i].command("sync", "--file-system", l.volumes[i].dir)
		l.volumes[i].limitSize(4096)
		p.ctl("invalidatecache")
		p.ctl("invalidatecache", "page")
	}

	for _, p := range l.nodes[:count] {
		eventually(l.t, p.host+" to notice the errors", func() bool {
			_, _ = l.countRows(p) // it fails
			return must(p.scrape())["helenus_lost_data"] > 0
		})
	}

	for _, d := range l.volumes[:count] {
		d.limitSize(0)
	}
}

// limitSize makes all I/O beyond a position of the device fail. 0 ends that.
func (d *disk) limitSize(bytes uint64) {
	device := must(os.OpenFile(d.device, os.O_RDWR, 0))
	defer device.Close()

	status := must(unix.IoctlLoopGetStatus64(int(device.Fd())))
	status.Sizelimit = bytes
	if err := unix.IoctlLoopSetStatus64(int(device.Fd()), status); err != nil {
		d.t.Fatalf("resize %s: %v", d.device, err)
	}
}

// mountLate starts the first nodes without their volumes, and mounts those while they run.
func (l *volumeLab) mountLate(count int) {
	l.insert(helenus.All, 20) // these are only in the commit logs
	for i, p := range l.nodes[:count] {
		p.kill()
		l.volumes[i].unmount()
		p.start()
	}
	awaitLiveness(l.t, l.nodes, l.nodes, true)

	if count == 1 {
		l.insert(helenus.Quorum, 20)
	} else {
		l.wantRefusedWrite()
	}

	for _, d := range l.volumes[:count] {
		if hidden := must(filepath.Glob(filepath.Join(d.dir, "*-Data.db"))); len(hidden) > 0 {
			l.t.Errorf("the mount hides %v", hidden)
		}
		d.mount()
	}
}

func (l *volumeLab) wantRefusedWrite() {
	c := l.nodes[0].session()
	defer c.Close()
	if _, err := c.Query(l.t.Context(), "INSERT INTO k.t (key, v) VALUES (0, 0)"); err == nil {
		l.t.Error("a write was acknowledged, although no node can flush it")
	}
	if status := l.nodes[0].ctl("status"); !strings.Contains(status, "put them back") {
		l.t.Errorf("the status does not name the remedy:\n%s", status)
	}
}

// countRows reads the table from all replicas.
func (l *volumeLab) countRows(p *process) (int, error) {
	c := p.session()
	defer c.Close()
	req := c.QueryRequest("SELECT key FROM k.t")
	req.Params.Consistency = helenus.All
	res, err := c.Do(l.t.Context(), req)
	if err != nil {
		return 0, err
	}
	rows, err := res.All()
	return len(rows), err
}

func (l *volumeLab) awaitAllRows() {
	eventually(l.t, "a read from all replicas", func() bool {
		count, err := l.countRows(l.nodes[0])
		if err == nil && count != l.rows {
			l.t.Fatalf("the table has %d rows, want %d", count, l.rows)
		}
		return err == nil
	})
}
