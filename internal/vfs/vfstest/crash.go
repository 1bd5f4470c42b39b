package vfstest

import (
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
)

// The crash model. A drive writes each 512-byte sector atomically, but may reorder writes between syncs. After a power
// failure:
//
//   - Each sector written since its file's last Sync independently holds its synced content, its current content or a
//     version in between.
//   - A file has its synced length, its current length or one in between. Bytes that were never written read as zero.
//   - Of the directory operations that no SyncDir has made durable, any subset may have taken effect, in their original
//     order.
//
// Synced data survives. Locks are released.
const sectorSize = 512

// sectorHistory holds the earlier versions of a sector, oldest first, starting with the synced content. It does not
// include the current content.
type sectorHistory struct{ versions [][]byte }

// historyMax bounds the versions kept of one sector, the synced one included.
const historyMax = 4

// stored returns the part of data between two offsets. It is short or empty where data ends.
func (n *node) stored(from, to int64) []byte {
	end := int64(len(n.data))
	return n.data[min(from, end):min(to, end)]
}

// writeAt stores p at an offset. The file must be large enough.
func (n *node) writeAt(p []byte, off int64) {
	if hole := off - int64(len(n.data)); hole > 0 {
		n.data = append(n.data, make([]byte, hole)...)
	}
	rest := p[copy(n.data[off:], p):]
	if len(rest) > cap(n.data)-len(n.data) {
		n.data = slices.Grow(n.data, max(len(rest), len(n.data))) // append would grow a large file by only a quarter
	}
	n.data = append(n.data, rest...)
}

// sector returns sector i, which may lack its trailing zeros.
func (n *node) sector(i int64) []byte { return n.stored(i*sectorSize, (i+1)*sectorSize) }

// saveSectors saves the content of the sectors that a write is about to change.
func (n *node) saveSectors(off, size int64) {
	if size == 0 {
		return
	}
	if n.dirty == nil {
		n.dirty = map[int64]*sectorHistory{}
	}
	for i := off / sectorSize; i <= (off+size-1)/sectorSize; i++ {
		f := n.dirty[i]
		if f == nil {
			f = &sectorHistory{}
			n.dirty[i] = f
		}
		if len(f.versions) == historyMax {
			f.versions = slices.Delete(f.versions, 1, 2)
		}
		f.versions = append(f.versions, slices.Clone(n.sector(i)))
	}
}

// resize changes the file's length. Truncated data may reappear after a crash.
func (n *node) resize(size int64) {
	old := n.size
	if size == old {
		return
	}
	n.sizes = append(n.sizes, old)
	if len(n.sizes) > historyMax {
		n.sizes = slices.Delete(n.sizes, 0, 1)
	}
	if size < old {
		n.saveSectors(size, old-size)
		n.data = n.stored(0, size)
	}
	n.size = size
}

func (n *node) synced() {
	n.syncedSize = n.size
	n.sizes = n.sizes[:0]
	clear(n.dirty)
}

// crashed returns the node as a power failure could leave it. pick chooses one of count versions, from 0 (synced) to
// count-1 (current).
func (n *node) crashed(pick func(count int) int) *node {
	if n.dir {
		return n
	}
	sizes := append([]int64{n.syncedSize}, n.sizes...)
	sizes = append(sizes, n.size)
	size := sizes[pick(len(sizes))]
	out := &node{size: size, data: slices.Clone(n.stored(0, size)), syncedSize: size}
	for _, i := range slices.Sorted(maps.Keys(n.dirty)) {
		versions := n.dirty[i].versions
		choice := pick(len(versions) + 1)
		if choice == len(versions) || i*sectorSize >= size {
			continue
		}
		old, off := versions[choice], i*sectorSize
		clear(out.sector(i))
		out.writeAt(old[:min(int64(len(old)), size-off)], off)
	}
	return out
}

// Crash returns a file system that a power failure at this moment could leave, and does not modify m. The result is
// deterministic for a given history and r. The extremes, in which all or none of the unsynced changes are lost, are
// deliberately frequent.
func (m *Mem) Crash(r *rand.Rand) *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	names := maps.Clone(m.durable)
	for _, op := range crashedOps(m.pending, r) {
		for _, c := range op.set {
			c.applyTo(names)
		}
	}
	return m.imageLocked(names, func() func(int) int { return versionChooser(r) })
}

// CrashNone is like Crash, but every unsynced change is lost.
func (m *Mem) CrashNone() *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.imageLocked(m.durable, func() func(int) int { return func(int) int { return 0 } })
}

// Kill returns the file system as it would be after the process is killed: all data is intact, unsynced data is still
// unsynced, and locks are released. It does not modify m.
func (m *Mem) Kill() *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := NewMem()
	out.total, out.used = m.total, m.used
	made := map[*node]*node{nil: nil}
	copied := func(n *node) *node {
		if _, ok := made[n]; !ok {
			made[n] = n.clone()
		}
		return made[n]
	}
	for name, n := range m.names {
		out.bindLocked(name, copied(n))
	}
	for name, n := range m.durable {
		out.durable[name] = copied(n)
	}
	for _, op := range m.pending {
		for i := range op.set {
			op.set[i].node = copied(op.set[i].node)
		}
		out.pending = append(out.pending, op)
	}
	return out
}

func (n *node) clone() *node {
	c := &node{dir: n.dir, size: n.size, data: slices.Clone(n.data), syncedSize: n.syncedSize,
		sizes: slices.Clone(n.sizes)}
	if len(n.dirty) > 0 {
		c.dirty = make(map[int64]*sectorHistory, len(n.dirty))
	}
	for i, f := range n.dirty {
		c.dirty[i] = &sectorHistory{versions: slices.Clone(f.versions)}
	}
	return c
}

// crashedOps chooses which pending directory operations survive.
func crashedOps(pending []dirOp, r *rand.Rand) []dirOp {
	switch r.IntN(4) {
	case 0:
		return nil
	case 1:
		return pending
	case 2:
		return pending[:r.IntN(len(pending)+1)]
	}
	var happened []dirOp
	for _, op := range pending {
		if r.IntN(2) == 0 {
			happened = append(happened, op)
		}
	}
	return happened
}

// versionChooser returns a function that picks one of count versions of a sector or file length, from 0 (synced) to
// count-1 (current). Each chooser has its own random bias towards old or new versions, and is used for one file.
func versionChooser(r *rand.Rand) func(int) int {
	const always = 8
	newness := r.IntN(always + 1)
	return func(count int) int {
		switch {
		case count == 1:
			return 0
		case r.IntN(always) < newness:
			return count - 1
		default:
			return r.IntN(count - 1)
		}
	}
}

// imageLocked builds the file system that a crash leaves, given the directory entries that survived it. It drops the
// entries whose parent directory did not survive. chooser returns a new versionChooser for each file. Files are visited
// in name order, so that the result is deterministic.
func (m *Mem) imageLocked(names map[string]*node, chooser func() func(int) int) *Mem {
	out := NewMem()
	out.total = m.total
	made := map[*node]*node{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		n := names[name]
		if !reachable(names, name) {
			continue
		}
		if made[n] == nil {
			made[n] = n.crashed(chooser())
			out.used += made[n].size
		}
		out.bindLocked(name, made[n])
		out.durable[name] = made[n]
	}
	return out
}

func reachable(names map[string]*node, name string) bool {
	for name != "/" && name != "." {
		name = filepath.Dir(name)
		if n, ok := names[name]; !ok || !n.dir {
			return false
		}
	}
	return true
}
