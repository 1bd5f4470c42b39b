package e2e

import (
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// TestReserveOnFileSystems lets another program fill a node's disk. The node must start and drop a table all the same,
// also if it has taken its reserve over from release 0.6.0.
func TestReserveOnFileSystems(t *testing.T) {
	testenv.NeedLong(t)
	if os.Getuid() != 0 {
		t.Skip("needs root to mount a file system")
	}
	for _, kind := range []string{"ext4", "ext4 without fallocate", "btrfs"} {
		t.Run(kind, func(t *testing.T) {
			mkfs := []string{"mkfs.ext4", "-q", "-F", "-m", "0"}
			if kind == "btrfs" {
				mkfs = []string{peer.MkfsBtrfs(t), "-q"}
			} else if kind != "ext4" {
				mkfs = append(mkfs, "-O", "^extent,^64bit")
			}
			p, d := newProcess(t, testagent.LongTimeouts), newDiskWith(t, 1<<30, mkfs...)
			p.useDisk(d)
			p.start()
			c := p.session()
			p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
			for i := range 2 {
				p.query(c, fmt.Sprintf("CREATE TABLE k.t%d (key int PRIMARY KEY)", i))
				p.query(c, fmt.Sprintf("INSERT INTO k.t%d (key) VALUES (1)", i))
			}
			c.Close()

			dropOnFullDisk := func(table string) {
				d.fill()
				p.start()
				c := p.session()
				defer c.Close()
				p.query(c, "DROP TABLE "+table)
				d.command("rm", "-r", filepath.Join(d.dir, "filler"))
			}
			p.kill()
			dropOnFullDisk("k.t0")

			t.Log("the reserve is from 0.6.0")
			p.kill()
			d.writeOldReserve()
			p.start()
			p.kill()
			dropOnFullDisk("k.t1")
		})
	}
}

// fill takes all free space, with files in the directory filler.
func (d *disk) fill() {
	d.command("mkdir", filepath.Join(d.dir, "filler"))
	var files []*os.File
	for i := range 4 {
		f := must(os.Create(filepath.Join(d.dir, "filler", fmt.Sprint(i))))
		defer f.Close()
		files = append(files, f)
	}

	// A file system may find more space after a sync, and for smaller writes.
	for i, f := range files {
		buffer := make([]byte, max(4<<10, 1<<20>>(4*i)))
		if _, err := io.CopyBuffer(struct{ io.Writer }{f}, rand.Reader, buffer); !vfs.DiskFull(err) {
			d.t.Fatal(err)
		}
		d.command("sync", "--file-system", d.dir)
	}
}

// writeOldReserve replaces the reserve with one extent, or with a sparse file if there is no fallocate.
func (d *disk) writeOldReserve() {
	name := filepath.Join(d.dir, "data", vfs.ReserveName)
	d.command("rm", name)
	f := must(vfs.NewReal().Create(name))
	defer f.Close()
	if err := f.Preallocate(64 << 20); err != nil {
		d.t.Fatal(err)
	}
}
