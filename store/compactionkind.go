package store

import "helenus/internal/diskbudget"

// compactionKind says why a compaction runs, and so how it rewrites its inputs and which rules apply to it. Whoever
// starts a compaction names its kind, which never changes. The zero value has no privilege.
type compactionKind uint8

const (
	// The store starts these by itself.
	kindMerge   compactionKind = iota // a task of the table's strategy, or a rewrite for obsolete index entries
	kindReclaim                       // a task of compact.PickReclaim
	kindRebuild                       // rewrites a corrupt SSTable whose partitions are all readable

	// kindCleanup removes the partitions that have moved to other nodes. It runs beside the background compactions.
	kindCleanup

	// The caller has paused the table's other compactions for these, and waits.
	kindMajor          // merges the SSTables that an operator has selected
	kindUpgrade        // rewrites an SSTable with the table's current options
	kindGarbageCollect // rewrites an SSTable without the data that others shadow
	kindRemoveRows     // see Store.RemoveRows
	kindScrub          // rewrites a corrupt SSTable without its unreadable partitions
	kindRefetchTrim    // removes the ranges of a Refetch from an old SSTable
)

// String returns the reason that is logged if the task has none.
func (k compactionKind) String() string {
	switch k {
	case kindRebuild:
		return "rebuild"
	case kindCleanup, kindRemoveRows:
		return "cleanup"
	case kindUpgrade:
		return "options have changed"
	case kindGarbageCollect:
		return "garbage collection"
	case kindScrub:
		return "scrub"
	case kindRefetchTrim:
		return "recovery"
	default:
		return "compaction"
	}
}

// isRequested reports whether the caller has paused the table's other compactions, and waits for this one. It then
// brings its own worker, and only pauseAllCompactions cancels it.
func (k compactionKind) isRequested() bool { return k >= kindMajor }

// work says which rules for disk space apply.
func (k compactionKind) work() diskbudget.Work {
	switch k {
	case kindMerge:
		return diskbudget.Merge
	case kindReclaim:
		return diskbudget.Reclaim
	case kindRebuild, kindScrub, kindRefetchTrim:
		return diskbudget.Healing
	default:
		return diskbudget.Requested
	}
}

// trims reports whether the compaction copies some token ranges of its input without decoding them.
func (k compactionKind) trims() bool { return k == kindCleanup || k == kindRefetchTrim }

// salvages reports whether the compaction reads a corrupt SSTable partition by partition.
func (k compactionKind) salvages() bool { return k == kindRebuild || k == kindScrub }

// removesUnowned reports whether the purpose is to remove rows that the node must not keep.
func (k compactionKind) removesUnowned() bool { return k.trims() || k == kindRemoveRows }

// CompactionKind says why a compaction runs, as operators see it.
type CompactionKind uint8

// The kinds.
const (
	Background        CompactionKind = iota // started by the store itself
	Major                                   // requested by an operator
	Cleanup                                 // removes partitions that moved to other nodes
	Scrub                                   // rewrites a corrupt SSTable
	Upgrade                                 // rewrites an SSTable with the table's current options
	GarbageCollection                       // rewrites an SSTable without the data that others shadow
)

// shown returns the kind that operators see.
func (k compactionKind) shown() CompactionKind {
	switch k {
	case kindMajor:
		return Major
	case kindCleanup, kindRemoveRows, kindRefetchTrim:
		return Cleanup
	case kindRebuild, kindScrub:
		return Scrub
	case kindUpgrade:
		return Upgrade
	case kindGarbageCollect:
		return GarbageCollection
	default:
		return Background
	}
}
