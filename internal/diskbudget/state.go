package diskbudget

// State says how full a node's disks are. The zero value is a roomy disk that works.
//
// The node's own writes stop at the Level Full, which leaves the headroom. A Fault therefore means that something else
// has taken that space or that a disk has failed, and it can occur at any Level.
type State struct {
	Level Level // of the volume with most spare space
	Fault Fault
}

// Level compares the free space of a volume with its headroom.
type Level uint8

// The levels, from the most space to the least.
const (
	Roomy Level = iota
	Tight       // see Space.IsTight; the priority of a write may matter very soon
	Full        // writes that add data are refused
)

// Fault says why all writes are refused, whatever the budget allows.
type Fault uint8

// The faults.
const (
	NoFault Fault = iota
	// OutOfSpace means that a flush, the disk reserve or a new commit log segment has found no space.
	OutOfSpace
	// Stopped means any other disk error, or a drain.
	Stopped
)

// Level returns the level of a volume. mustRecover is set if it was Full at the last measurement, or has refused a
// write since. It then needs ResumeBytes to leave that level.
func (s Space) Level(mustRecover bool) Level {
	var spareBytesMin int64
	if mustRecover {
		spareBytesMin = s.ResumeBytes()
	}

	switch {
	case s.SpareBytes() < spareBytesMin:
		return Full
	case s.IsTight():
		return Tight
	}
	return Roomy
}

// IsFull reports whether the budget refuses writes that add data.
func (s State) IsFull() bool { return s.Level == Full }

// AllowsCompaction reports whether background compactions may start. They go on without space, because they may be what
// frees it.
func (s State) AllowsCompaction() bool { return s.Fault != Stopped }
