package chain

import (
	"fmt"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/meta"
	"helenus/store/commitlog"
)

// The names of objects, relative to the backup's URL.
const (
	markerName      = "cluster"
	historiesPrefix = "histories/"
)

// The names of objects, relative to the prefix of their History.
const (
	historyMarkerName = "history"
	nodesPrefix       = "nodes/"
	holdsPrefix       = "holds/"
)

func sequencePrefix(host helenus.HostID) string { return nodesPrefix + host.String() + "/sequence/" }
func filesPrefix(host helenus.HostID) string    { return nodesPrefix + host.String() + "/sstables/" }
func claimsPrefix(host helenus.HostID) string   { return nodesPrefix + host.String() + "/claims/" }

// entryKind says what an object in a chain's sequence holds.
type entryKind string

const (
	chunkEntry    entryKind = "log"      // a stretch of the commit log
	stateEntry    entryKind = "metadata" // the cluster metadata that the node applied
	repairsEntry  entryKind = "repairs"  // how the repair times have changed since the last metadata or repairs entry
	manifestEntry entryKind = "manifest" // base backups and breaks
)

// entry is one object in a chain's sequence. Its name holds all fields but two, so a listing is enough to tell what
// the commit log archive covers. Only manifests have to be read.
//
// Whatever a stretch of the log says about metadata and breaks is uploaded before the chunk that holds the stretch.
type entry struct {
	number uint64 // counts from 1 without gaps; a missing number is a lost or pruned object
	kind   entryKind
	size   int64
	// mayBeArchived is from the listing, like size; see bucket.Object.
	mayBeArchived bool

	// A chunk holds the records after one position, up to and including another. A metadata or repairs entry uses
	// only end, for the position of its note.
	after, end commitlog.Position
	// No record of a chunk has a second before start, and no later record has a second before seal. A metadata or
	// repairs entry uses only start, for the second in which the node applied it.
	start, seal int64

	epoch, content meta.Epoch // of a metadata or repairs entry; see Metadata
	hash           uint64     // of a manifest's content, so that different manifests never share a name
}

// numberText formats an entry's number so that names sort by it.
func numberText(n uint64) string { return fmt.Sprintf("%012d", n) }

func (e *entry) name() string {
	head := numberText(e.number) + "-" + string(e.kind)
	switch e.kind {
	case chunkEntry:
		return fmt.Sprintf("%s-%d-%d-%d-%d-%d-%d", head, e.after.Segment, e.after.Offset, e.end.Segment, e.end.Offset,
			e.start, e.seal)
	case stateEntry, repairsEntry:
		return fmt.Sprintf("%s-%d-%d-%d-%d-%d", head, e.end.Segment, e.end.Offset, e.start, e.epoch, e.content)
	}
	return fmt.Sprintf("%s-%d", head, e.hash)
}

// parseEntry is the inverse of entry.name. It reports false for any other text.
func parseEntry(name string) (e entry, ok bool) {
	parts := strings.Split(name, "-")
	var n [8]uint64
	if len(parts) < 3 || len(parts) > len(n) {
		return e, false
	}
	for i, part := range parts {
		n[i], _ = strconv.ParseUint(part, 10, 64) // the comparison below rejects what is not a number
	}
	position := func(i int) commitlog.Position { return commitlog.Position{Segment: n[i], Offset: uint32(n[i+1])} }
	e.number, e.kind = n[0], entryKind(parts[1])
	switch e.kind {
	case chunkEntry:
		e.after = position(2)
		e.end = position(4)
		e.start = int64(n[6])
		e.seal = int64(n[7])
	case stateEntry, repairsEntry:
		e.end = position(2)
		e.start = int64(n[4])
		e.epoch = meta.Epoch(n[5])
		e.content = meta.Epoch(n[6])
	case manifestEntry:
		e.hash = n[2]
	default:
		return e, false
	}
	return e, e.name() == name
}
