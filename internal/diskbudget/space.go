package diskbudget

import "time"

// Headroom is the free space that a volume keeps for getting out of a full disk. Inside it, only the work that adds
// data stops. Each part is limited by the node's data, so that a small node works on a nearly full volume.
type Headroom struct {
	FlushBytes      int64 // for flushing the memtables, as far as the disk reserve does not hold that space
	LogBytes        int64 // for the growth of the commit log, if that is on the volume
	CompactionBytes int64 // for the temporary output of compactions and cleanup
	DeleteBytes     int64 // for deletes; the writes that reads need may take half of it

	// StepBytes is the part of CompactionBytes that one step takes: half of it, unless the tables are small.
	StepBytes int64
	// LaterLogBytes is the part of LogBytes that lies beyond the log's next three segments.
	LaterLogBytes int64
}

// Bytes returns the size of the whole headroom.
func (h Headroom) Bytes() int64 { return h.FlushBytes + h.LogBytes + h.CompactionBytes + h.DeleteBytes }

// Priority says how much of the Headroom a write may use.
type Priority uint8

// The priorities.
const (
	AddsData   Priority = iota // none of it
	ServesRead                 // half of Headroom.DeleteBytes: a read repair, or a step to finish a Paxos round
	// Deletes may use as much as Replaces, and Headroom.LaterLogBytes. Otherwise no DELETE could relieve a replacement
	// that has only just fitted.
	Deletes
	// Replaces is for the copy of a dead node. If that did not fit on an equal disk, a full cluster could neither
	// replace the node nor add another. It leaves only the parts for flushes, the commit log and one compaction step.
	// A copy for which IsSliver holds has this priority too.
	Replaces
	// Essential is for a small write that removes a stored batch, on which the start of a node can depend. The store
	// attempts it however full the disk is.
	Essential
)

// KeptBy returns the part of the headroom that the writes of a priority must leave.
func (h Headroom) KeptBy(p Priority) int64 {
	switch p {
	case ServesRead:
		return h.Bytes() - h.DeleteBytes/2
	case Deletes, Replaces, Essential:
		return h.urgentBytes(p) + h.StepBytes
	default:
		return h.Bytes()
	}
}

// urgentBytes returns what the writes of a priority must leave for flushes and the commit log. Once only deletes are
// accepted, only they make the log grow, and each of them is charged for that.
func (h Headroom) urgentBytes(p Priority) int64 {
	if p == Deletes || p == Essential {
		return h.FlushBytes + h.LogBytes - h.LaterLogBytes
	}
	return h.FlushBytes + h.LogBytes
}

// Space is a measurement of one volume.
type Space struct {
	FreeBytes int64
	// TemporaryBytes is the output of the running compaction steps, which will free at least as much when they end.
	TemporaryBytes int64
	// ReplacedBytes are the inputs of finished steps that only wait for running reads and steps to end.
	ReplacedBytes int64
	// MissingBytes is what a stream or a restore that waits for space lacks, or 0 if none waits.
	MissingBytes int64
	Headroom     Headroom
}

// SpareBytes returns the space outside the headroom. It is negative inside.
func (s Space) SpareBytes() int64 { return s.SpareBytesFor(AddsData) }

// SpareBytesFor returns how much the writes of a priority may still add.
func (s Space) SpareBytesFor(p Priority) int64 {
	h := s.Headroom
	spare := s.FreeBytes + s.TemporaryBytes + s.ReplacedBytes - h.KeptBy(p)

	// A step may be larger than the headroom, and a flush cannot wait for its end.
	return min(spare, s.FreeBytes-h.urgentBytes(p))
}

// After returns the space that is left once writes have taken some bytes.
func (s Space) After(takenBytes int64) Space {
	s.FreeBytes -= takenBytes
	return s
}

// IsTight reports whether less than TightHeadrooms times the headroom is free.
func (s Space) IsTight() bool { return s.SpareBytes() < (TightHeadrooms-1)*s.Headroom.Bytes() }

const (
	resumeDivisor  = 4
	resumeBytesMin = 64 << 10 // four SSTables with one small row each
)

// ResumeBytes returns how much must be spare for a full volume to accept writes again. Without that margin, every step
// of a compaction would resume them for a moment.
func (s Space) ResumeBytes() int64 { return max(s.Headroom.DeleteBytes/resumeDivisor, resumeBytesMin) }

// fullFlushInterval is how often the memtables are flushed while the disk is full. Deletes free nothing before that.
const fullFlushInterval = 10 * time.Second

// NeedsFlush reports whether all memtables should be flushed. activeBytes is the size of the active ones, and elapsed
// the time since NeedsFlush last returned true.
func (s Space) NeedsFlush(level Level, activeBytes int64, elapsed time.Duration) bool {
	// Rows take more space in a memtable than in an SSTable. Flushing early keeps that error below the hysteresis, so
	// that writes are neither refused too soon, nor resumed by the next flush.
	isLarge := activeBytes > max(s.SpareBytes(), s.ResumeBytes())/2

	// A row takes space for its flush and in the commit log. On an idle node, nothing else would free that for work that
	// waits. If much more is missing, a flush would only write small SSTables for as long as the wait lasts.
	isInTheWay := s.MissingBytes > 0 && 2*activeBytes >= s.MissingBytes
	holdsDeletes := level == Full && activeBytes > 0
	isDue := (isInTheWay || holdsDeletes) && elapsed >= fullFlushInterval
	return isLarge || isDue
}

// ShrinksLog reports whether the commit log on the volume should delete the files that it does not need.
func (s Space) ShrinksLog() bool { return s.IsTight() || s.MissingBytes > 0 }

// ReserveBytes returns how much the disk reserve should hold beyond its baseBytes, if it now holds heldBytes more. It
// keeps the flushBytes that flushing the memtables takes from other programs, until the volume runs short.
func (s Space) ReserveBytes(baseBytes, heldBytes, flushBytes int64) int64 {
	// The margins keep the size from changing with every measurement.
	wanted := flushBytes*3/2 + baseBytes/4
	isTooLarge := heldBytes > 4*wanted
	canGrow := heldBytes < flushBytes && s.SpareBytes() > 3*wanted

	switch {
	case heldBytes > max(s.SpareBytes(), 0), s.MissingBytes > 0:
		return 0
	case isTooLarge || canGrow:
		return wanted
	}
	return heldBytes
}

// ArchiveFreeBytes returns how much must stay free on the volume of the commit log, even if segments that are retained
// for backups have to go. They may use the share of deletes, or a backup that keeps up would have gaps for as long as
// the disk is full.
func (s Space) ArchiveFreeBytes(retainedBytes, memtableBytesMax int64) int64 {
	h := s.Headroom
	needed := h.FlushBytes + max(0, h.CompactionBytes-s.TemporaryBytes) // the log adds its next segments

	// Writes count the retained segments as free, and go on until the next measurement.
	return needed + min(max(s.SpareBytes()+retainedBytes, 0), memtableBytesMax)
}

// RefetchCredit returns how much of the headroom the next slice of a refetch may use. A slice replaces old data, as a
// step of compaction does. One that has added data instead uses up the share of reads, which ends the credit.
func (s Space) RefetchCredit() int64 {
	if s.SpareBytesFor(ServesRead) < 0 {
		return 0
	}
	return s.Headroom.CompactionBytes + s.Headroom.DeleteBytes/2
}

// IsOverBudget reports whether some garbage takes more than half of the space that everything else leaves free. On a
// tight volume, any garbage is too much.
func (s Space) IsOverBudget(garbageBytes int64) bool {
	return garbageBytes > VolumeGarbageMax(garbageBytes+s.FreeBytes) || (garbageBytes > 0 && s.IsTight())
}

// Urgency rates garbage that is over its budget, from 0 to most. At the budget, half of the space that a volume does
// not need is free. Each sixteenth less adds one. The rating also rises from twice the headroom towards it.
func (s Space) Urgency(garbageBytes int64, most int) int {
	free := float64(s.FreeBytes) / float64(s.FreeBytes+garbageBytes)
	spare := min(float64(s.SpareBytes())/float64(s.Headroom.Bytes()+1), 1)
	return min(max(0, int((0.5-free)*16), int((1-spare)*float64(most))), most)
}

// Total returns how many bytes are free on some volumes, of which there must be at least one, and how many of those
// bytes the work of a priority must leave. It may take the difference, which is negative if no volume has any spare.
func Total(volumes []Space, p Priority) (free, kept int64) {
	// New SSTables go to the volume with most space, so one full volume takes nothing from the others.
	most := volumes[0].SpareBytesFor(p)
	var spare int64
	for _, s := range volumes {
		free += s.FreeBytes
		spare += max(0, s.SpareBytesFor(p))
		most = max(most, s.SpareBytesFor(p))
	}
	return free, free - spare - min(0, most)
}

// TimeUntilFull returns how long the spare space lasts once some bytes of SSTables are pinned. Overwrites then free
// nothing, so each written byte is added, until all pinned data has been replaced. It returns false if the spare space
// is enough for that, or lasts for more than a year.
func TimeUntilFull(spareBytes, pinnedBytes int64, bytesPerSecond float64) (time.Duration, bool) {
	const year = 365 * 24 * time.Hour
	if pinnedBytes <= spareBytes || bytesPerSecond*year.Seconds() <= float64(max(spareBytes, 0)) {
		return 0, false
	}
	return time.Duration(float64(max(spareBytes, 0)) / bytesPerSecond * float64(time.Second)), true
}
