package harness

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/agent/recovery/offline"
	"helenus/internal/test/sim"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/sstable"
)

// This file has the helpers that read, replace and corrupt the files of a node.

// EveryFile lists the files below a directory, except lock files.
func EveryFile(t *testing.T, m *vfstest.Mem, dir string) (out []string) {
	names, err := m.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		n = path.Join(dir, n)
		if info, err := m.Stat(n); err == nil && info.IsDir {
			out = append(out, EveryFile(t, m, n)...)
		} else if path.Base(n) != "lock" {
			out = append(out, n)
		}
	}
	return out
}

// Corrupt rewrites a file. how is "emptied", "zeroed", "cut" to half its size, or "flipped" in one random bit.
func Corrupt(t *testing.T, m *vfstest.Mem, name, how string, r *rand.Rand) {
	b, err := vfs.ReadFile(m, name, 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	switch how {
	case "emptied":
		b = nil
	case "zeroed":
		clear(b)
	case "cut":
		b = b[:len(b)/2]
	case "flipped":
		if len(b) > 0 {
			b[r.IntN(len(b))] ^= 1 << r.IntN(8)
		}
	}
	f, err := m.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.Write(b)
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// FlipBitAt changes one bit of a file in place, so that a running node sees it. at is the position as a share of its
// size.
func (r *Cluster) FlipBitAt(n *sim.Node, name string, at float64) {
	n.Tamper()
	content, err := vfs.ReadFile(n.Disk(), name, 1<<30)
	if err != nil {
		r.T.Fatal(err)
	}
	offset := int(at * float64(len(content)))
	f, err := n.Disk().OpenReadWrite(name)
	if err == nil {
		defer f.Close()
		err = vfs.WriteDurablyAt(f, []byte{content[offset] ^ 1}, int64(offset))
	}
	if err != nil {
		r.T.Fatal(err)
	}
}

// DataFile returns the Data.db among some files.
func DataFile(names []string) string {
	return names[slices.IndexFunc(names, func(name string) bool { return strings.HasSuffix(name, "-Data.db") })]
}

// HasLoss reports whether a node says that it has corrupt or missing data.
func (r *Cluster) HasLoss(n *sim.Node) bool {
	for _, name := range []string{"corrupt_sstable", "lost_data"} {
		if count, err := n.Metrics().Number(name); err == nil && count > 0 {
			return true
		}
	}
	return false
}

// AwaitHealed waits until none of the nodes has corrupt or missing data.
func (r *Cluster) AwaitHealed(nodes ...*sim.Node) {
	if !r.RunUntil(time.Minute, func() bool { return !slices.ContainsFunc(nodes, r.HasLoss) }) {
		r.T.Fatalf("the nodes have not healed:\n%s", sim.Tail(nodes[0].Log()))
	}
}

// FlushedFiles flushes a table on a node, and returns the new files.
func (r *Cluster) FlushedFiles(n *sim.Node, table string) []string {
	before := r.LiveFiles(n, table)
	r.MustCtl(n, "flush ks "+table)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.LiveFiles(n, table))),
		func(name string) bool { return before[name] != nil })
}

// StartWithoutDirectory starts a node that lacks a directory, as its error advises.
func (r *Cluster) StartWithoutDirectory(n *sim.Node) {
	r.WantRemedy(r.StartFails(n))
	r.WantAdvice(r.FollowAdvice(n, offline.KeepData), "ctl recover")
	r.RestartAndWait(n)
}

// LoseCommitLog restarts a node without its commit log.
func (r *Cluster) LoseCommitLog(n *sim.Node) {
	r.Kill(n)
	r.RemoveFiles(n, n.Config().CommitLogDirectory)
	r.StartWithoutDirectory(n)
}

// RepairAfterLoss runs the repair that ends the loss of a node's recent writes.
func (r *Cluster) RepairAfterLoss(n *sim.Node) {
	r.RunFor(15 * time.Second)
	r.MustCtl(n, "repair ks")
	r.RunFor(15 * time.Second)
	r.MustCtl(n, "recover")
}

// RestoreOffline empties a stopped node's commit log directory, and replaces the *.db files of some tables of ks or
// system with those of a snapshot.
func RestoreOffline(t *testing.T, n *sim.Node, tag string, tables ...string) {
	n.Tamper()
	n.Sim().Ledger.Import()
	disk := n.Disk()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	check(vfs.RemoveAll(disk, "/log"))
	for _, name := range dbFiles(t, n, tables) {
		if strings.Count(name, "/") == 4 {
			check(disk.Remove(name))
			check(disk.SyncDir(path.Dir(name)))
		}
	}
	CopySnapshotIn(t, n, tag, tables...)
}

// CopySnapshotIn puts the *.db files of a snapshot into the directories of some tables, unless they are there.
func CopySnapshotIn(t *testing.T, n *sim.Node, tag string, tables ...string) {
	for _, name := range dbFiles(t, n, tables) {
		if dir, file, ok := strings.Cut(name, "/snapshots/"+tag+"/"); ok {
			if err := n.Disk().Link(name, dir+"/"+file); err != nil && !errors.Is(err, fs.ErrExist) {
				t.Fatal(err)
			}
		}
	}
}

// dbFiles returns the *.db files of some tables of ks or system, including those of their snapshots.
func dbFiles(t *testing.T, n *sim.Node, tables []string) (files []string) {
	for _, dir := range n.Config().DataDirectories {
		files = slices.Concat(files, EveryFile(t, n.Disk(), dir+"/ks"), EveryFile(t, n.Disk(), dir+"/system"))
	}
	return slices.DeleteFunc(files, func(name string) bool {
		table, _, _ := strings.Cut(strings.Split(name, "/")[3], "-") // as in /data/ks/t-ID/nb-1-big-Data.db
		return !slices.Contains(tables, table) || !strings.HasSuffix(name, ".db")
	})
}

// SSTableNumber returns the number in the name of an SSTable's file.
func SSTableNumber(name string) int {
	d, _, _ := sstable.ParseFile(path.Base(name))
	number, _ := d.ID.Sequence() // any other name counts as the oldest
	return int(number)
}

// Renumbered returns the name of an SSTable's file with a number that no node uses, which begins with prefix. It has
// no directory. The names of other files stay the same.
func Renumbered(name, prefix string) string {
	d, component, ok := sstable.ParseFile(path.Base(name))
	if !ok {
		return path.Base(name)
	}
	d.ID = sstable.ID(fmt.Sprint(prefix, SSTableNumber(name)))
	return d.File(component)
}

// CopyInto writes files to a directory of a node, with other SSTable numbers than the node uses.
func (r *Cluster) CopyInto(n *sim.Node, dir string, files map[string][]byte) {
	if err := n.Disk().MkdirAll(dir); err != nil {
		r.T.Fatal(err)
	}
	moved := map[string][]byte{}
	for name, data := range files {
		moved[dir+"/"+Renumbered(name, "90")] = data
	}
	r.PutFiles(n, moved)
}

// DiskContents returns all files and directories of a node's disk.
func (r *Cluster) DiskContents(n *sim.Node) map[string]string {
	all := map[string]string{}
	var visit func(dir string)
	visit = func(dir string) {
		names, _ := n.Disk().List(dir) // fails for a file
		for _, name := range names {
			name = path.Join(dir, name)
			b, _ := vfs.ReadFile(n.Disk(), name, 1<<30) // fails for a directory
			all[name] = string(b)
			visit(name)
		}
	}
	visit("/")
	return all
}

// LiveFiles returns the contents of the files directly in the first directory of ks.table, by path.
func (r *Cluster) LiveFiles(n *sim.Node, table string) map[string][]byte {
	t := r.T.(*testing.T)
	dir := fmt.Sprintf("/data/ks/%s-%x", table, [16]byte(n.State().Schema.Find("ks", table).PublicID()))
	files := map[string][]byte{}
	for _, name := range EveryFile(t, n.Disk(), dir) {
		if path.Dir(name) != dir {
			continue
		}
		data, err := vfs.ReadFile(n.Disk(), name, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = data
	}
	return files
}

// PutFiles writes files to the disk of a node that is down.
func (r *Cluster) PutFiles(n *sim.Node, files map[string][]byte) {
	r.Ledger.Import()
	for name, data := range files {
		if err := vfs.WriteFile(n.Disk(), name, data); err != nil {
			r.T.Fatal(err)
		}
	}
}

// RemoveFiles deletes files from the disk of a node that is down.
func (r *Cluster) RemoveFiles(n *sim.Node, names ...string) {
	n.Tamper()
	for _, name := range names {
		if err := vfs.RemoveAll(n.Disk(), name); err != nil {
			r.T.Fatal(err)
		}
	}
}

// LoseSSTables flushes some tables on a node, and restarts it without the SSTables that this has written.
func (r *Cluster) LoseSSTables(n *sim.Node, tables ...string) {
	var flushed []string
	for _, table := range tables {
		flushed = append(flushed, r.FlushedFiles(n, table)...)
	}
	r.StopAndWait(n)
	r.RemoveFiles(n, flushed...)
	r.RestartAndWait(n)
}

// RestoreDisk powers a node off and replaces its disk with an earlier snapshot.
func (r *Cluster) RestoreDisk(n *sim.Node, snapshot *vfstest.Mem) {
	n.Tamper()
	n.CutPower(snapshot)
	r.Epochs.RolledBack(n.Name())
	delete(r.Conns, n)
}

// Clone creates a node at another address from a copy of n's directories. It does not start the node.
func (r *Cluster) Clone(n *sim.Node) *sim.Node {
	o := n.Options
	o.Name = fmt.Sprint("n", len(r.AllNodes())+1)
	o.Address = sim.NodeAddress(len(r.AllNodes()))
	o.Disk = n.Disk().Kill()
	clone, err := r.NewNode(o)
	if err != nil {
		r.T.Fatal(err)
	}
	clone.Tamper()
	clone.CopyDiskFault(n)
	return clone
}

// Parts of the names of files, for Node.Hold.
const (
	MetadataLogFiles = "/log-"            // holding these files keeps a node from learning newer metadata
	CopyReportFile   = "/metadata/copied" // holding this file keeps a node from reporting its copy as done
	CommitLogFiles   = "/log/"            // the commit log
)

// ReleaseHolds undoes Node.Hold on some nodes.
func ReleaseHolds(nodes []*sim.Node) {
	for _, n := range nodes {
		n.Hold()
	}
}
