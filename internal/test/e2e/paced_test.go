//go:build linux

package e2e

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// removal is one way to make a node delete the only SSTable of a table.
type removal struct {
	name     string
	run      func(p *process, c *client.Conn, table *largeTable)
	keepsRow bool
}

func removals() []removal {
	drop := func(p *process, c *client.Conn, table *largeTable) { p.query(c, "DROP TABLE k."+table.name) }
	return []removal{
		{name: "compaction", keepsRow: true, run: func(p *process, _ *client.Conn, table *largeTable) {
			p.startJob("/compact", report.CompactRequest{Keyspace: "k", Tables: []string{table.name}})
		}},
		{name: "TRUNCATE", run: func(p *process, c *client.Conn, table *largeTable) {
			p.query(c, "TRUNCATE k."+table.name)
		}},
		{name: "DROP", run: drop},
		{name: "clearsnapshot", run: func(p *process, c *client.Conn, table *largeTable) {
			p.change("/snapshots", report.SnapshotRequest{Name: "cleared", Tables: []string{"k." + table.name}})
			drop(p, c, table)
			table.awaitUnlink(p.t)
			p.change("/snapshots/clear", report.ClearSnapshotsRequest{Name: "cleared"})
		}},
	}
}

// TestKillDuringPacedDeletion checks that the agent frees large SSTables in steps, whatever deletes them, and that it
// never shrinks one that a snapshot, a backup or another process still needs.
func TestKillDuringPacedDeletion(t *testing.T) {
	testenv.NeedLong(t)
	needPacing(t)
	p := newProcess(t, testagent.LongTimeouts+"memory_limit: 2GiB\nauto_snapshot: false\nincremental_backups: true\n")
	p.start()
	c := p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	p.change("/backup/enable", report.BackupChange{URL: new("file://" + t.TempDir())})
	// On a busy machine a kill can come after the last step, so the rounds go on until one has not.
	all, interrupted := removals(), false
	for round := 0; round < len(all) || !interrupted; round++ {
		interrupted = p.killDuring(all[round%len(all)], round) || interrupted
	}
	p.awaitJob(p.startJob("/backup/now", report.BackupJobRequest{}))
	t.Log(p.awaitJob(p.startJob("/backup/verify", report.BackupVerifyRequest{})))
}

// needPacing skips the test if vfs.Paced would free its files at once.
func needPacing(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "leased"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		t.Skipf("the temporary directory has no leases: %v", err)
	}
	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &disk); err != nil {
		t.Fatal(err)
	}
	if block := uint64(disk.Bsize); disk.Bavail*block < min(disk.Blocks*block/10, 8<<30)+2<<30 {
		t.Skip("the temporary directory is nearly full")
	}
}

// killDuring deletes three SSTables that are still needed and one that is not. It kills the agent when that one has
// begun to shrink, and reports whether some of it was left.
func (p *process) killDuring(r removal, round int) (interrupted bool) {
	t, c := p.t, p.session()
	defer c.Close()
	snapshotted := p.newLargeTable(c, fmt.Sprint("snapshotted", round), false)
	backedUp := p.newLargeTable(c, fmt.Sprint("backed_up", round), true)
	opened := p.newLargeTable(c, fmt.Sprint("opened", round), false)
	unused := p.newLargeTable(c, fmt.Sprint("unused", round), false)
	tag := fmt.Sprint("kept", round)
	p.change("/snapshots", report.SnapshotRequest{Name: tag, Tables: []string{"k." + snapshotted.name}})
	reader := openFile(t, opened.path, os.O_RDONLY)
	defer reader.Close()
	observer := openFile(t, unused.path, unix.O_PATH) // shows the size, but does not prevent a lease
	defer observer.Close()
	p.startJob("/backup/now", report.BackupJobRequest{})

	// Files are freed in the order of their removal, so the agent has dealt with these when the last one shrinks.
	for _, table := range []*largeTable{snapshotted, backedUp, opened} {
		r.run(p, c, table)
		table.awaitUnlink(t)
	}
	r.run(p, c, unused)
	if !p.awaitShrinking(observer, int64(len(unused.stored))) {
		t.Fatalf("%s has freed an SSTable at once", r.name)
	}
	p.kill()
	left := statOf(t, observer).Size
	t.Logf("%s: killed with %d of %d bytes left", r.name, left, len(unused.stored))

	p.start()
	snapshotted.checkLink(t, "snapshots/"+tag)
	backedUp.checkLink(t, "backups")
	if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, opened.stored) {
		t.Errorf("after %s, the reader gets %d of %d bytes: %v", r.name, len(got), len(opened.stored), err)
	}
	if r.keepsRow {
		p.checkRows(snapshotted, backedUp, opened, unused)
	}
	return left > 0
}

// awaitShrinking reports whether the agent shrinks a file before it has unlinked and closed it.
func (p *process) awaitShrinking(observer *os.File, size int64) bool {
	for {
		// The order matters: the agent opens the file before the unlink, and closes it after the last step.
		isFreed := statOf(p.t, observer).Nlink == 0 && !p.hasOpen(observer)
		if statOf(p.t, observer).Size < size {
			return true
		}
		if isFreed {
			return false
		}
		wait(time.Millisecond)
	}
}

// hasOpen reports whether the agent has a descriptor of the same file as f.
func (p *process) hasOpen(f *os.File) bool {
	want := statOf(p.t, f)
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.cmd.Process.Pid)) // the pattern is valid
	return slices.ContainsFunc(descriptors, func(name string) bool {
		var got unix.Stat_t
		return unix.Stat(name, &got) == nil && got.Dev == want.Dev && got.Ino == want.Ino
	})
}

// largeTable is a table with one SSTable that is large enough to be freed in steps.
type largeTable struct {
	name   string
	value  []byte // of its only row
	path   string // of Data.db
	stored []byte // the contents of Data.db
}

func (p *process) newLargeTable(c *client.Conn, name string, incrementalBackups bool) *largeTable {
	table := &largeTable{name: name, value: make([]byte, 12<<20)}
	rand.Read(table.value)
	p.query(c, fmt.Sprintf("CREATE TABLE k.%s (k int PRIMARY KEY, v blob) WITH incremental_backups = %v", name,
		incrementalBackups))
	_, err := c.Query(p.t.Context(), "INSERT INTO k."+name+" (k, v) VALUES (0, ?)", client.Bytes(table.value))
	if err != nil {
		p.t.Fatal(err)
	}
	p.change("/flush", report.TablesRequest{Keyspace: "k", Tables: []string{name}})
	paths, err := filepath.Glob(p.dir + "/data/k/" + name + "-*/*-Data.db")
	if err != nil || len(paths) != 1 {
		p.t.Fatalf("k.%s has the SSTables %v: %v", name, paths, err)
	}
	table.path = paths[0]
	if table.stored, err = os.ReadFile(table.path); err != nil {
		p.t.Fatal(err)
	}
	return table
}

func (x *largeTable) awaitUnlink(t *testing.T) {
	eventually(t, "the removal of "+x.path, func() bool {
		_, err := os.Stat(x.path)
		return os.IsNotExist(err)
	})
}

// checkLink checks the hard link of the SSTable in a subdirectory of the table's directory.
func (x *largeTable) checkLink(t *testing.T, subdirectory string) {
	path := filepath.Join(filepath.Dir(x.path), subdirectory, filepath.Base(x.path))
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, x.stored) {
		t.Errorf("%s has %d of %d bytes: %v", path, len(got), len(x.stored), err)
	}
}

func (p *process) checkRows(tables ...*largeTable) {
	c := p.session()
	defer c.Close()
	for _, table := range tables {
		if rows := p.query(c, "SELECT v FROM k."+table.name); len(rows) != 1 || !bytes.Equal(rows[0][0], table.value) {
			p.t.Errorf("k.%s has lost its row", table.name)
		}
	}
}

// change calls an operation of the admin API that must succeed, and ignores its response.
func (p *process) change(path string, request any) {
	p.t.Helper()
	if err := p.call(path, request, new(any)); err != nil {
		p.t.Fatal(err)
	}
}

func openFile(t *testing.T, path string, flags int) *os.File {
	f, err := os.OpenFile(path, flags, 0)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func statOf(t *testing.T, f *os.File) (stat unix.Stat_t) {
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		t.Fatal(err)
	}
	return stat
}
