package store

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"time"

	"helenus/internal/bytesize"
	"helenus/internal/diskbudget"
	"helenus/store/compact"
)

// This file measures the data volumes. Package diskbudget has the rules, admission.go applies them to writes, and
// compactionspace.go to compactions. See internal/diskbudget/doc.go.

const (
	// sstableOverheadBytes is about the size of an SSTable with one small row.
	sstableOverheadBytes = 16 << 10
	// freeBytesMax avoids overflows, because some file systems report unlimited space.
	freeBytesMax = 1 << 56
)

// VolumeSpace is the space budget of a volume that holds data directories. Sizes are in bytes.
type VolumeSpace struct {
	diskbudget.Space
	ID         uint64   // vfs.Usage.Volume
	Dirs       []string // the data directories on it
	TotalBytes int64

	hasLog bool
}

// has reports whether a data directory, whose path must be clean, is on the volume.
func (v *VolumeSpace) has(dataDir string) bool {
	return slices.ContainsFunc(v.Dirs, func(dir string) bool { return path.Clean(dir) == dataDir })
}

// spaceNeeds is what the tables of a node need of its volumes.
type spaceNeeds struct {
	activeBytes     int64 // the rows and index entries in the active memtables
	flushBytes      int64 // the most that flushing all memtables would write
	compactionBytes int64 // the shards of the table whose steps are largest
	stepBytes       int64 // the part of those that one step takes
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
	if tableBytes > n.stepBytes {
		n.addTable(tableBytes, v.table.shardBytes())
	}
}

func (n *spaceNeeds) addTable(tableBytes, shardBytes int64) {
	n.compactionBytes = max(n.compactionBytes, diskbudget.CompactionShare(tableBytes, shardBytes))
	n.stepBytes = max(n.stepBytes, min(tableBytes, diskbudget.StepBytesMin(shardBytes)))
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
		// The bytes of a step are temporary, then replaced, and then free. Reading them in another order could miss a
		// step that ends meanwhile, and refuse writes for no reason.
		temporaryBytes := s.Compactor.temporaryBytesIn(dir)
		_, replacedBytes := s.obsolete.bytesIn(dir)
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
		volumes[i].TemporaryBytes += temporaryBytes
		volumes[i].ReplacedBytes += replacedBytes
	}

	dataBytes := s.LoadBytes() + needs.flushBytes
	for i := range volumes {
		volumes[i].MissingBytes = s.missingBytes()
		h := &volumes[i].Headroom
		h.FlushBytes = max(0, needs.flushBytes-s.opts.Reserve.ExtraBytes())
		h.CompactionBytes = needs.compactionBytes
		h.StepBytes = needs.stepBytes
		h.DeleteBytes = cmp.Or(s.opts.DeleteBytes, diskbudget.DeleteShare(dataBytes)/int64(len(volumes)))
		if volumes[i].hasLog {
			h.LogBytes = s.log.GrowthBytes(min(s.opts.LogBytesMax, dataBytes))
			h.LaterLogBytes = max(0, h.LogBytes-s.log.BytesFor(0))
		}
	}
	return volumes, nil
}

// diskState says how full the node is, and whether a fault has stopped its writes. It does no I/O.
func (s *Store) diskState() diskbudget.State {
	return diskbudget.State{Level: s.admission.current.Load().currentLevel(), Fault: s.health.failure.Load().fault()}
}

// announceDiskState is called when the disk has become full, or when one reason for refusing writes has ended.
func (s *Store) announceDiskState(before, after diskbudget.State) {
	switch {
	case after.IsFull() && !before.IsFull():
		v := &s.admission.current.Load().best
		s.opts.Log.Error("the disk is full, refusing writes that add data; see ctl doctor", "directory", v.Dirs[0],
			"free_bytes", v.FreeBytes, "headroom_bytes", v.Headroom.Bytes())
	case after.IsFull(): // writes that add data are still refused
	case before.IsFull() || before.Fault == diskbudget.OutOfSpace:
		s.opts.Log.Info("disk space is available, accepting writes again")
	default:
		s.opts.Log.Info("flushes succeed again, accepting writes")
	}

	s.opts.Listener.HealthChanged()
	s.Compactor.wake()
}

// Space returns how many bytes are free for the data directories, and how many of them are headroom. Work that adds
// data may take the difference, which is negative if all volumes are inside their headroom.
func (s *Store) Space() (free, headroom int64, err error) { return s.spaceFor(AddsData) }

// spaceFor is like Space, but returns only the part of the headroom that the work of a priority must leave.
func (s *Store) spaceFor(p WritePriority) (free, kept int64, err error) {
	volumes, err := s.measureSpace(s.spaceNeeds())
	if err != nil {
		return 0, 0, err
	}

	spaces := make([]diskbudget.Space, len(volumes))
	for i, v := range volumes {
		spaces[i] = v.Space
	}
	free, kept = diskbudget.Total(spaces, p)
	return free, kept, nil
}

func roomiest(volumes []VolumeSpace) *VolumeSpace {
	return new(slices.MaxFunc(volumes, func(a, b VolumeSpace) int {
		return cmp.Compare(a.SpareBytes(), b.SpareBytes())
	}))
}

// CheckSpaceFor returns a NoSpaceError if that many bytes of streamed or imported SSTables would not fit outside the
// headroom, which grows with them. The store then frees what it can, so a later call may succeed.
func (s *Store) CheckSpaceFor(bytes int64) error { return s.CheckSpaceWith(AddsData, bytes) }

// CheckSpaceWith is like CheckSpaceFor, for SSTables that may use the headroom as far as their priority allows.
func (s *Store) CheckSpaceWith(p WritePriority, bytes int64) error {
	free, kept, err := s.spaceFor(p)
	if err != nil {
		return err
	}

	needed := bytes + diskbudget.KeptBytes(p, bytes, kept)
	if needed <= free {
		return nil
	}

	s.noteDemand(needed - free)
	out := &NoSpaceError{Needed: needed, Free: free}
	if p == Replaces {
		// The other tables of the copy have to fit too.
		capacity, _ := s.UsageMeter.Capacity() // the volumes have just been measured
		rest := max(bytes, s.admission.promisedBytes.Load())
		out.DiskBytes = diskbudget.AdvisedBytes(capacity-free+rest+kept, s.LoadBytes()+rest)
	}
	return out
}

// demand is work that waits for disk space.
type demand struct {
	missingBytes int64
	ends         time.Duration // by Store.now
}

// demandLasts covers the pauses between the attempts of streams and restores, and the compactor's own interval.
const demandLasts = 2 * compactionInterval

// noteDemand makes the store free space for a while: it reclaims garbage whatever its budget, and releases what its
// memtables, commit log and disk reserve hold.
func (s *Store) noteDemand(missingBytes int64) {
	s.admission.demand.Store(&demand{missingBytes: missingBytes, ends: s.now() + demandLasts})
	s.Compactor.wake()
}

// missingBytes returns how much the work that last had to wait for space lacked, or 0 if none has waited recently.
func (s *Store) missingBytes() int64 {
	if d := s.admission.demand.Load(); d != nil && s.now() < d.ends {
		return d.missingBytes
	}
	return 0
}

// RefetchCredit returns how much of the headroom the next slice of a refetch may use.
func (s *Store) RefetchCredit() int64 {
	volumes, err := s.measureSpace(s.spaceNeeds())
	if err != nil {
		return 0 // CheckSpaceFor reports it
	}
	return roomiest(volumes).RefetchCredit()
}

// HeadroomFor estimates the headroom of an idle node with this one's settings and dataBytes of SSTables in one table.
// Plans use it for nodes that are still empty, and so have next to no headroom yet.
func (s *Store) HeadroomFor(dataBytes int64) diskbudget.Headroom {
	var needs spaceNeeds
	needs.addTable(dataBytes, s.shardBytesFor(dataBytes))

	// The options of a table may ask for larger shards. They count as far as that table has data here.
	own := s.spaceNeeds()
	h := diskbudget.Headroom{
		CompactionBytes: max(needs.compactionBytes, min(own.compactionBytes, dataBytes)),
		StepBytes:       max(needs.stepBytes, min(own.stepBytes, dataBytes)),
		DeleteBytes:     diskbudget.DeleteShare(dataBytes),
	}

	if s.sharesVolumeWithLog() {
		h.LogBytes = s.log.GrowthBytes(min(s.opts.LogBytesMax, dataBytes))
	}
	return h
}

// shardBytesFor returns the shard size of a table with some data. It is smaller than usual only if the options of all
// user tables say so, because any of them could have that data.
func (s *Store) shardBytesFor(dataBytes int64) int64 {
	usual := cmp.Or(s.opts.ShardBytes, diskbudget.Shard(dataBytes))
	var largest int64
	for _, t := range s.sortedTables() {
		if !t.isUserTable() {
			continue
		}

		o, _ := t.compactionOptions(t.def.Load()) // Compactor.run logs this error
		if o.Strategy == compact.SizeTiered || o.Strategy == compact.TimeWindow {
			return usual
		}
		largest = max(largest, t.shardBytes())
	}
	return min(cmp.Or(largest, usual), usual)
}

// HeadroomOfOther is like HeadroomFor, for another node whose commit log now has some size. The log of a new node has
// yet to grow.
func (s *Store) HeadroomOfOther(dataBytes, logBytes int64) diskbudget.Headroom {
	h := s.HeadroomFor(dataBytes)
	if s.sharesVolumeWithLog() {
		h.LogBytes = max(0, s.log.BytesFor(min(s.opts.LogBytesMax, dataBytes))-logBytes)
	}
	return h
}

func (s *Store) sharesVolumeWithLog() bool {
	return slices.ContainsFunc(s.admission.current.Load().volumes, func(v VolumeSpace) bool { return v.hasLog })
}

const spaceRemedy = "free some (ctl diskusage shows what takes it) or add disk space"

// NoSpaceError reports that the disk is too full for more SSTables.
type NoSpaceError struct {
	Needed, Free int64 // bytes
	// DiskBytes is the size of the data volumes with which a replacement would fit. It is 0 for any other work.
	DiskBytes int64
}

func (e *NoSpaceError) Error() string {
	remedy := spaceRemedy
	if e.DiskBytes > 0 {
		remedy = "this replacement needs data volumes of at least " + bytesize.Format(e.DiskBytes)
	}
	return fmt.Sprintf("store: not enough disk space: need %s, including the headroom, and %s are free; %s",
		bytesize.Format(e.Needed), bytesize.Format(e.Free), remedy)
}
