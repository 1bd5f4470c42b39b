//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// TestPowerCutLosesNothing simulates power failures under load. The agent's files are on a separate ext4 file system,
// which is shut down without flushing its journal, so everything unsynced is lost.
func TestPowerCutLosesNothing(t *testing.T) {
	testenv.NeedLong(t)
	rounds := testenv.Scale(5)
	if os.Getuid() != 0 {
		t.Skip("needs root to mount a file system")
	}
	p := newProcess(t, testagent.LongTimeouts+"memtable_heap_space: 1MiB\ncommitlog_segment_size: "+
		"1MiB\ncommitlog_total_space: 8MiB\n")
	d := newDisk(t, 1<<30)
	p.useDisk(d)
	p.losesNothing(rounds, func() {
		// Pause the process first. Otherwise it could still acknowledge writes, because an fsync that overlaps the
		// shutdown may succeed.
		p.pause()
		d.cut()
		p.kill()
		d.unmount()
		d.mount()
	})
}

// disk is an ext4 file system on a loop device.
type disk struct {
	t          *testing.T
	image, dir string
	device     string // the loop device; empty while the disk is not mounted
}

func newDisk(t *testing.T, bytes int64) *disk {
	t.Helper()
	return newDiskWith(t, bytes, "mkfs.ext4", "-q", "-F", "-m", "0")
}

// newDiskWith is newDisk for the file system that a command creates.
func newDiskWith(t *testing.T, bytes int64, mkfs ...string) *disk {
	t.Helper()
	d := &disk{t: t, image: filepath.Join(t.TempDir(), "disk"), dir: t.TempDir()}
	f, err := os.Create(d.image)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Truncate(bytes); err != nil {
		t.Fatal(err)
	}
	f.Close()
	for _, c := range [][]string{append(mkfs, d.image), {"losetup", "--find"}} {
		if out, err := exec.Command(c[0], c[1:]...).CombinedOutput(); err != nil {
			t.Skipf("cannot create a file system: %s: %v %s", c[0], err, out)
		}
	}
	t.Cleanup(func() {
		if d.device != "" {
			d.unmount()
		}
	})
	if err := d.tryMount(); err != nil {
		t.Skipf("cannot mount a file system: %v", err)
	}
	return d
}

// useDisk puts the directories of an agent that has not started yet on a disk.
func (p *process) useDisk(d *disk) {
	t := p.t
	text, err := os.ReadFile(p.config())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(p.config(), []byte(strings.ReplaceAll(string(text), p.dir+"/", d.dir+"/")),
		0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // runs before the disk's cleanup
		if p.cmd != nil {
			p.kill()
		}
	})
}

func (d *disk) command(name string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
}

func (d *disk) mount() {
	d.t.Helper()
	if err := d.tryMount(); err != nil {
		d.t.Fatal(err)
	}
}

// tryMount uses a new loop device each time. A mount namespace that another process has created meanwhile keeps the
// old mount alive, and mounting its device again would return the file system that was shut down.
func (d *disk) tryMount() error {
	out, err := exec.Command("losetup", "--find", "--show", d.image).Output()
	if err != nil {
		return fmt.Errorf("losetup: %w", err)
	}
	device := strings.TrimSpace(string(out))
	if out, err := exec.Command("mount", device, d.dir).CombinedOutput(); err != nil {
		d.command("losetup", "--detach", device)
		return fmt.Errorf("mount: %w: %s", err, out)
	}
	d.device = device
	return nil
}

func (d *disk) unmount() {
	d.t.Helper()
	d.command("umount", d.dir)
	d.command("losetup", "--detach", d.device)
	d.device = ""
}

// cut issues EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH (see fs/ext4/ext4.h in Linux). All later operations
// fail, and unsynced data is lost.
func (d *disk) cut() {
	d.t.Helper()
	const shutdown, noLogFlush = 0x8004587d, 2
	f, err := os.Open(d.dir)
	if err != nil {
		d.t.Fatal(err)
	}
	defer f.Close()
	if err := unix.IoctlSetPointerInt(int(f.Fd()), shutdown, noLogFlush); err != nil {
		d.t.Fatalf("shut %s down: %v", d.dir, err)
	}
}
