package store

import (
	"cmp"
	"fmt"
	"path"
	"slices"

	"helenus/internal/bytesize"
	"helenus/internal/diskbudget"
	"helenus/store/compact"
)

// This file computes the space budget of each data volume, and admission.go applies it to writes. See
// docs/design/space.md.

const (
	// sstableOverheadBytes is about the size of an SSTable with one small row.
	sstableOverheadBytes = 16 << 10
	// freeBytesMax avoids overflows, because some file systems report unlimited space.
	freeBytesMax = 1 << 56
)

// Headroom is the free space that a volume keeps for getting out of a full disk. Inside it, only the work that adds
// data stops. Each part is limited by the node's data, so that a small node works on a nearly full volume.
type Headroom struct {
	FlushBytes      int64 // for flushing the memtables, as far as the disk reserve does not hold that space
	LogBytes        int64 // for the growth of the commit log, if that is on the volume
	CompactionBytes int64 // for the temporary output of compactions and cleanup
	DeleteBytes     int64 // for deletes; the writes that reads need may take half of it
}

// Bytes returns the size of the whole headroom.
func (h Headroom) Bytes() int64 { return h.FlushBytes + h.LogBytes + h.CompactionBytes + h.DeleteBytes }

// VolumeSpace is the space budget of a volume that holds data directories. Sizes are in bytes.
type VolumeSpace struct {
	ID                    uint64   // vfs.Usage.Volume
	Dirs                  []string // the data directories on it
	TotalBytes, FreeBytes int64
	Headroom              Headroom

	// temporaryBytes is the output of the running compaction steps, which will free at least as much when they end.
	temporaryBytes int64
	hasLog         bool
}

// SpareBytes returns the space outside the headroom. It is negative inside.
func (v *VolumeSpace) SpareBytes() int64 { return v.spareBytesFor(AddsData) }

// spareBytesFor returns how much the writes of a priority may still add.
func (v *VolumeSpace) spareBytesFor(p WritePriority) int64 {
	h := v.Headroom
	spare := v.FreeBytes + v.temporaryBytes - h.Bytes()
	switch p {
	case ServesRead:
		spare += h.DeleteBytes / 2
	case Deletes, Essential:
		spare += h.DeleteBytes
	}

	// A step may be larger than the headroom, and a flush cannot wait for its end.
	return min(spare, v.FreeBytes-h.FlushBytes-h.LogBytes)
}

// has reports whether a data directory, whose path must be clean, is on the volume.
func (v *VolumeSpace) has(dataDir string) bool {
	return slices.ContainsFunc(v.Dirs, func(dir string) bool { return path.Clean(dir) == dataDir })
}

// isTight reports whether less than twice the headroom is free.
func (v *VolumeSpace) isTight() bool {
	return v.SpareBytes() < (diskbudget.TightHeadrooms-1)*v.Headroom.Bytes()
}

// spaceNeeds is what the tables of a node need of its volumes.
type spaceNeeds struct {
	activeBytes     int64 // the rows and index entries in the active memtables
	flushBytes      int64 // the most that flushing all memtables would write
	compactionBytes int64 // the shards of the table whose steps are largest
}

func (s *Store) spaceNeeds() (needs spaceNeeds) {
	for _, t := range s.sortedTables() {
		if v := t.acquireVersion(); v != nil {
			needs.add(v)
			v.release()
		}
	}
	return needs
}

func (n *spaceNeeds) add(v *version) {
	tableBytes := v.fileBytes()
	for _, g := range v.memtables() {
		if g.memtable.IsEmpty() {
			continue
		}

		bytes := g.memtable.Stats().Used + g.entries.UsedBytes()
		n.flushBytes += bytes + sstableOverheadBytes
		tableBytes += bytes
		if g == v.active && !v.table.health.isUnflushable() {
			n.activeBytes += bytes
		}
	}

	// The shard size comes from the options and not from the SSTables. Otherwise a compaction on a full disk could
	// raise the headroom, and take the space for deletes.
	if tableBytes > n.compactionBytes {
		n.compactionBytes = max(n.compactionBytes, diskbudget.CompactionShare(tableBytes, v.table.shardBytes()))
	}
}

// shardBytes returns the size of the SSTables that the table's compactions aim to write.
func (t *table) shardBytes() int64 {
	o, _ := t.compactionOptions(t.def.Load()) // Compactor.run logs this error
	if o.Strategy == compact.Leveled {
		return min(o.TableBytes, o.ShardBytes)
	}
	return cmp.Or(o.ShardBytes, int64(min(o.Unified.TargetBytes, diskbudget.ShardMax)))
}

// ShardBytes returns about the size of a shard of the largest table.
func (s *Store) ShardBytes() int64 { return cmp.Or(s.opts.ShardBytes, diskbudget.Shard(s.LoadBytes())) }

// measureSpace returns the budgets of the data volumes, starting with the volume of Options.DataDir.
func (s *Store) measureSpace(needs spaceNeeds) ([]VolumeSpace, error) {
	var volumes []VolumeSpace
	for _, dir := range s.opts.dataDirs() {
		u, err := s.opts.FS.DiskUsage(dir)
		if err != nil {
			return nil, fmt.Errorf("store: read the size of %s: %w", dir, err)
		}

		i := slices.IndexFunc(volumes, func(v VolumeSpace) bool { return v.ID == u.Volume })
		if i < 0 {
			i = len(volumes)
			volumes = append(volumes, VolumeSpace{ID: u.Volume, TotalBytes: int64(min(u.Total, freeBytesMax)),
				FreeBytes: int64(min(u.Free, freeBytesMax)), hasLog: u.Volume == s.logVolume})
		}
		volumes[i].Dirs = append(volumes[i].Dirs, dir)
		volumes[i].temporaryBytes += s.Compactor.temporaryBytesIn(dir)
	}

	dataBytes := s.LoadBytes() + needs.flushBytes
	for i := range volumes {
		h := &volumes[i].Headroom
		h.FlushBytes = max(0, needs.flushBytes-s.opts.Reserve.ExtraBytes())
		h.CompactionBytes = needs.compactionBytes
		h.DeleteBytes = cmp.Or(s.opts.DeleteBytes, diskbudget.DeleteShare(dataBytes)/int64(len(volumes)))
		if volumes[i].hasLog {
			h.LogBytes = s.log.GrowthBytes(min(s.opts.LogBytesMax, dataBytes))
		}
	}
	return volumes, nil
}

// Space returns how many bytes are free for the data directories, and how many of them are headroom. Work that adds
// data may take the difference, which is negative if all volumes are inside their headroom.
func (s *Store) Space() (free, headroom int64, err error) {
	volumes, err := s.measureSpace(s.spaceNeeds())
	if err != nil {
		return 0, 0, err
	}

	// New SSTables go to the volume with most space, so one full volume takes nothing from the others.
	spare := min(0, roomiest(volumes).SpareBytes())
	for _, v := range volumes {
		free += v.FreeBytes
		spare += max(0, v.SpareBytes())
	}
	return free, free - spare, nil
}

func roomiest(volumes []VolumeSpace) *VolumeSpace {
	return new(slices.MaxFunc(volumes, func(a, b VolumeSpace) int {
		return cmp.Compare(a.SpareBytes(), b.SpareBytes())
	}))
}

// CheckSpaceFor returns a NoSpaceError if that many bytes of streamed or imported SSTables would not fit outside the
// headroom, which grows with them. The store then reclaims garbage whatever its budget, so a later call may succeed.
func (s *Store) CheckSpaceFor(bytes int64) error {
	free, headroom, err := s.Space()
	if err != nil {
		return err
	}

	if needed := bytes + headroom + diskbudget.DeleteShare(max(bytes, 0)); needed > free {
		s.Compactor.reclaimer.noteDemand()
		return &NoSpaceError{Needed: needed, Free: free}
	}
	return nil
}

// RefetchCredit returns how much of the headroom the next slice of a refetch may use. A slice replaces old data, as a
// step of compaction does. One that has added data instead uses up the share of reads, which ends the credit.
func (s *Store) RefetchCredit() int64 {
	volumes, err := s.measureSpace(s.spaceNeeds())
	if err != nil || roomiest(volumes).spareBytesFor(ServesRead) < 0 { // CheckSpaceFor reports the error
		return 0
	}

	h := roomiest(volumes).Headroom
	return h.CompactionBytes + h.DeleteBytes/2
}

// HeadroomFor estimates the headroom of an idle node with this one's settings and dataBytes of SSTables in one table.
// Plans use it for nodes that are still empty, and so have next to no headroom yet.
func (s *Store) HeadroomFor(dataBytes int64) int64 {
	shard := cmp.Or(s.opts.ShardBytes, diskbudget.Shard(dataBytes))
	h := Headroom{
		CompactionBytes: diskbudget.CompactionShare(dataBytes, shard),
		DeleteBytes:     diskbudget.DeleteShare(dataBytes),
	}

	if slices.ContainsFunc(s.admission.current.Load().volumes, func(v VolumeSpace) bool { return v.hasLog }) {
		h.LogBytes = s.log.GrowthBytes(min(s.opts.LogBytesMax, dataBytes))
	}
	return h.Bytes()
}

const spaceRemedy = "delete snapshots (ctl listsnapshots, ctl clearsnapshot) or add disk space"

// NoSpaceError reports that the disk is too full for more SSTables.
type NoSpaceError struct{ Needed, Free int64 } // bytes

func (e *NoSpaceError) Error() string {
	return fmt.Sprintf("store: not enough disk space: need %s, including the headroom, and %s are free; %s",
		bytesize.Format(e.Needed), bytesize.Format(e.Free), spaceRemedy)
}
