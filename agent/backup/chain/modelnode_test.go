package chain_test

import "slices"

// This part of the model has one table of one node, and that node's chain.

const (
	positionEarly       violation = "a base backup reads its log position before the flush"
	positionLate        violation = "a base backup reads its log position after its SSTables"
	datedEarly          violation = "a base backup is dated by its start"
	manifestFirst       violation = "a manifest is uploaded before its SSTables"
	ignoreSeal          violation = "the archive need not reach T"
	ignoreGaps          violation = "gaps in the commit log archive are ignored"
	noBreak             violation = "ingested SSTables make no break"
	breakLate           violation = "a break is noted after its SSTables are committed"
	baseAfterBreak      violation = "a base backup may come between a break and its SSTables"
	noEmptyBreak        violation = "a stream without SSTables makes no break"
	useOldBase          violation = "a base backup from before a TRUNCATE is used"
	oldBaseIsEmpty      violation = "a chain counts as empty because its base backup is from before a TRUNCATE"
	baseWhileTruncating violation = "a base backup may come between a TRUNCATE and its note"
	alwaysEmptyBase     violation = "the note of a TRUNCATE is an empty base backup even after an ingestion"
	ignoreHoles         violation = "missing numbers in the sequence are ignored"
	useChunkAfterHole   violation = "the first chunk after a missing number is used"
	pruneByAge          violation = "pruning keeps only the newest base backup"
	pruneLogByAge       violation = "pruning keeps the log only from the time of a base backup"
	pruneLastChunk      violation = "pruning keeps no chunk before the first one that is needed"
	prunePending        violation = "pruning deletes the SSTables of a base backup that is being uploaded"
	pruneUnlocked       violation = "pruning runs during uploads, and merely spares the SSTables that the node has"
)

// nodeScene says which events can happen. The chain starts with an empty base backup.
type nodeScene struct {
	name           string
	writes, ingest rowSet // what may be written, and what may arrive in an SSTable
	bases, objects uint8  // limits on further base backups, and on the length of the sequence

	purge, gaps, leave, truncate, loss, prune bool
	reimport                                  bool // a compaction may rewrite an SSTable that is then imported again
}

var (
	purgeScene = nodeScene{name: "Writes, purging and gaps", writes: theRow | theDelete, bases: 1, objects: 4,
		purge: true, gaps: true}
	ingestScene = nodeScene{name: "An import", writes: theDelete, ingest: theRow, bases: 1, objects: 4}
	leaveScene  = nodeScene{name: "A range leaves and returns", writes: theRow, bases: 1, objects: 5, leave: true}

	truncateScene = nodeScene{name: "TRUNCATE", writes: theRow | theNewRow, ingest: theNewRow, bases: 1, objects: 4,
		truncate: true}
	lossScene  = nodeScene{name: "A lost object", writes: theDelete, ingest: theRow, bases: 1, objects: 4, loss: true}
	pruneScene = nodeScene{name: "Pruning", writes: theRow, bases: 2, objects: 5, prune: true}

	reimportScene = nodeScene{name: "An SSTable is imported again", writes: theRow, bases: 3, objects: 8, prune: true,
		reimport: true}
	longNodeScene = nodeScene{name: "All events on one node", writes: theRow | theNewRow, ingest: theDelete, bases: 1,
		objects: 5, purge: true, gaps: true, truncate: true, prune: true}
)

func (c nodeScene) String() string { return c.name }

// fileSet is a set of SSTables. Like their objects, they are identified by their content: bit r stands for the SSTable
// with the rowSet r.
type fileSet uint8

func (f fileSet) with(content rowSet) fileSet { return (f | 1<<content) &^ 1 }

func (f fileSet) rows() (all rowSet) {
	for content := range rowSet(8) {
		if f>>content&1 != 0 {
			all |= content
		}
	}
	return all
}

// logRecord is a write or a note. A position in the log is the number of records up to it.
type logRecord struct {
	write              rowSet
	isBreak, emptyBase bool
}

type modelBase struct {
	files     fileSet
	from, at  uint8
	afterT    bool
	truncated bool
}

// modelObject is an object in the sequence.
type modelObject struct {
	kind       objectKind
	base       modelBase // of a baseObject
	after, end uint8     // the stretch of the log, for the other kinds
	sealed     bool      // the chunk was made after T
}

type objectKind uint8

const (
	noObject    objectKind = iota // not uploaded yet, pruned or lost
	baseObject                    // the manifest of a base backup
	notesObject                   // the manifest with the breaks and empty bases of the next chunk
	chunkObject
)

// stage is the progress of an action that takes two steps.
type stage uint8

const (
	notStarted stage = iota
	halfDone
	allDone
)

type nodeState struct {
	memtable, written      rowSet
	files                  fileSet
	log                    [5]logRecord
	end, flushed, archived uint8

	away, rewritten         bool
	ingestion, truncation   stage
	ingestedWhileTruncating bool
	noted                   rowSet // what the table had when a TRUNCATE that is not noted yet began

	capture  stage // of the pending base backup; halfDone only under a violation
	pending  modelBase
	uploaded bool // its SSTables are in the bucket, as far as the uploader knows
	captures uint8

	sequence       [8]modelObject
	length         uint8
	stored, doomed fileSet // SSTable objects, and those that pruning is about to delete
	lost           bool

	afterT, truncatedAtT, wasCovered bool
	endAtT                           uint8
	rowsAtT                          rowSet
}

func (s *nodeState) append(r logRecord)   { s.log[s.end], s.end = r, s.end+1 }
func (s *nodeState) upload(o modelObject) { s.sequence[s.length], s.length = o, s.length+1 }

// nodeModel is a scene under a violation.
type nodeModel struct {
	nodeScene
	violation violation
}

// nodeStep receives a successor state.
type nodeStep func(next nodeState, text string, rows rowSet)

func (c nodeScene) explore(v violation) ([]string, int) {
	m := nodeModel{c, v}
	var start nodeState
	start.upload(modelObject{kind: baseObject})
	return exploreStates(start, func(s nodeState, emit successor[nodeState]) {
		step := func(next nodeState, text string, rows rowSet) {
			_, _, covered := m.restore(&next)
			next.wasCovered = next.wasCovered || covered
			emit(next, modelStep{text: text, rows: rows})
		}
		m.write(s, step)
		m.compact(s, step)
		if !s.afterT { // later changes of this kind add nothing to a later write
			m.ingestFiles(s, step)
			m.truncateTable(s, step)
		}
		m.archive(s, step)
		m.backUp(s, step)
		m.pruneChain(s, step)
	}, m.wrong)
}

// acceptable returns the writes that may arrive now, out of the given ones.
func (s *nodeState) acceptable(writes rowSet) rowSet {
	if s.truncation == notStarted {
		return writes &^ s.written &^ theNewRow
	}
	return writes &^ s.written & theNewRow
}

func (m *nodeModel) write(s nodeState, step nodeStep) {
	if s.away {
		return
	}
	for _, w := range []rowSet{theRow, theDelete, theNewRow} {
		if s.acceptable(m.writes)&w != 0 && s.truncation != halfDone {
			next := s
			next.memtable, next.written = s.memtable|w, s.written|w
			next.append(logRecord{write: w})
			step(next, "$r is written", w)
		}
	}
	if !s.afterT {
		next := s
		next.afterT = true
		next.endAtT = s.end
		next.truncatedAtT = s.truncation == allDone
		next.rowsAtT = s.memtable | s.files.rows() | s.noted
		step(next, "T passes", 0)
	}
}

func (m *nodeModel) compact(s nodeState, step nodeStep) {
	if s.memtable != 0 {
		next := s
		next.files = s.files.with(s.memtable)
		next.memtable = 0
		next.flushed = s.end
		step(next, "the memtable is flushed", 0)
	}
	if m.purge && s.files.rows()&theDelete != 0 && s.memtable&theRow == 0 {
		next := s
		next.files = fileSet(0).with(s.files.rows().visible())
		next.written |= theRow // the node refuses a write that is older than a purged tombstone
		step(next, "a compaction purges the delete, and the row with it", 0)
	}
	if m.reimport && s.files != 0 && !s.rewritten {
		next := s
		next.files, next.rewritten = fileSet(0).with(theRow|theNewRow), true
		next.append(logRecord{write: theNewRow})
		next.flushed = next.end
		if !s.afterT {
			step(next, "a new row is written, flushed and compacted with the row", 0)
		}
	}
}

func (m *nodeModel) ingestFiles(s nodeState, step nodeStep) {
	if m.leave && s.ingestion == notStarted && !s.away && s.memtable == 0 {
		next := s
		next.away = true
		next.files = 0
		next.written = theRow | theDelete
		step(next, "the range leaves the node; elsewhere the row is deleted and purged", 0)
	}
	arriving := s.acceptable(m.ingest)
	if s.rewritten {
		arriving = theRow
	}
	next := s
	next.ingestion++
	switch {
	case s.ingestion == allDone || (s.ingestion == notStarted && arriving == 0 && !s.away):
	case (s.ingestion == notStarted) == (m.violation == breakLate):
		next.files = s.files.with(arriving)
		next.written = s.written | arriving
		next.away = false
		if s.away {
			step(next, "the range returns by a stream without SSTables", 0)
		} else if arriving != 0 {
			step(next, "an SSTable with $r is ingested", arriving)
		}
	case m.violation == noBreak || (m.violation == noEmptyBreak && s.away):
		step(next, "an ingestion begins", 0)
	default:
		next.append(logRecord{isBreak: true})
		next.ingestedWhileTruncating = s.truncation == halfDone
		step(next, "an ingestion notes a break", 0)
	}
}

// truncateTable follows the catalog, which removes the rows first and then notes the metadata.
func (m *nodeModel) truncateTable(s nodeState, step nodeStep) {
	next := s
	next.truncation++
	switch {
	case !m.truncate:
	case s.truncation == notStarted && s.ingestion != halfDone:
		next.noted = s.memtable | s.files.rows()
		next.memtable = 0
		next.files = 0
		next.flushed = s.end
		step(next, "a TRUNCATE removes all rows", 0)
	case s.truncation == halfDone:
		next.noted = 0
		if !s.ingestedWhileTruncating || m.violation == alwaysEmptyBase {
			empty := next
			empty.append(logRecord{emptyBase: true})
			step(empty, "the node notes the TRUNCATE, with an empty base backup", 0)
		}
		next.append(logRecord{}) // as it does after a restart
		step(next, "the node notes the TRUNCATE, without a base backup", 0)
	}
}

func (m *nodeModel) archive(s nodeState, step nodeStep) {
	next := s
	next.archived = s.end
	if m.gaps {
		step(next, "the commit log drops the segments that are not archived", 0)
	}
	chunk := modelObject{kind: chunkObject, after: s.archived, end: s.end, sealed: s.afterT}
	var objects []modelObject
	if slices.ContainsFunc(s.log[s.archived:s.end], func(r logRecord) bool { return r.isBreak || r.emptyBase }) {
		objects = append(objects, modelObject{kind: notesObject, after: s.archived, end: s.end})
	}
	// An empty chunk matters only if it is the first to say that T has passed, or the first of all.
	news := chunk.after < chunk.end || !slices.ContainsFunc(s.sequence[:], func(o modelObject) bool {
		return o.kind == chunkObject && o.sealed == s.afterT
	})
	if objects = append(objects, chunk); news && int(s.length)+len(objects) <= int(m.objects) {
		for _, o := range objects {
			next.upload(o)
		}
		step(next, "the commit log is archived", 0)
	}
	for i, o := range s.sequence {
		next = s
		if m.loss && !s.lost && o.kind != noObject {
			next.sequence[i] = modelObject{}
			next.lost = true
			next.wasCovered = false
			step(next, [...]string{baseObject: "the manifest of a base backup is lost",
				notesObject: "the manifest with the break is lost", chunkObject: "a chunk is lost"}[o.kind], 0)
		}
	}
}

func (m *nodeModel) backUp(s nodeState, step nodeStep) {
	next := s
	if s.capture == allDone {
		next.stored, next.uploaded = s.stored|s.pending.files, true
		if s.pending.files != 0 {
			step(next, "the SSTables that the bucket lacks are uploaded", 0)
		}
		next = s
		if s.length < m.objects && (s.uploaded || s.pending.files == 0 || m.violation == manifestFirst) {
			next.upload(modelObject{kind: baseObject, base: s.pending})
			next.capture = notStarted
			next.pending = modelBase{}
			next.uploaded = false
			step(next, "the manifest is uploaded", 0)
		}
		return
	}
	if (s.ingestion == halfDone && m.violation != baseAfterBreak) ||
		(s.truncation == halfDone && m.violation != baseWhileTruncating) ||
		(s.capture == notStarted && s.captures == m.bases) {
		return
	}
	next.capture = allDone
	next.pending = modelBase{s.files, s.flushed, s.end, s.afterT, s.truncation == allDone}
	if s.capture == notStarted {
		next.captures++
		if m.violation == positionEarly || m.violation == positionLate || m.violation == datedEarly {
			next.capture = halfDone
			step(next, "a base backup begins", 0)
		} else {
			step(next, "a base backup takes the SSTables and their log position", 0)
		}
		return
	}
	switch m.violation {
	case positionEarly:
		next.pending.from = s.pending.from
		if s.flushed < s.pending.at {
			return
		}
		step(next, "the base backup takes the SSTables", 0)
	case positionLate:
		next.pending = s.pending
		next.pending.from = s.flushed
		step(next, "the base backup reads its log position", 0)
	default:
		next.pending.afterT = s.pending.afterT
		step(next, "the base backup takes the SSTables and their log position", 0)
	}
}

// pruneChain prunes with a horizon at or before T; see Writer.Prune.
func (m *nodeModel) pruneChain(s nodeState, step nodeStep) {
	if !m.prune {
		return
	}
	next := s
	first := slices.IndexFunc(s.sequence[:], func(o modelObject) bool { return o.kind != noObject })
	if first < m.firstNeeded(&s) {
		next.sequence[first] = modelObject{}
		step(next, "pruning deletes the oldest object of the sequence", 0)
	}
	unused := s.stored
	for _, o := range s.sequence {
		unused &^= o.base.files
	}
	if m.violation != prunePending {
		unused &^= s.pending.files
	}
	next = s
	switch {
	case m.violation == pruneUnlocked && s.doomed == 0:
		next.doomed = unused &^ s.files
		step(next, "pruning lists the SSTables to delete", 0)
	case m.violation == pruneUnlocked:
		next.stored, next.doomed = s.stored&^s.doomed, 0
		step(next, "pruning deletes the SSTables that it has listed", 0)
	case unused != 0:
		next.stored &^= unused
		step(next, "pruning deletes the SSTables that no manifest names", 0)
	}
}

// firstNeeded returns the index of the first object that pruning must keep.
func (m *nodeModel) firstNeeded(s *nodeState) int {
	r, ok := m.runAtT(s)
	if !ok {
		return 0
	}
	base, keep, ok := m.newestBase(s, r, m.violation == pruneByAge)
	if !ok {
		return 0
	}
	from := base.from
	if m.violation == pruneLogByAge {
		from = base.at
	}
	if s.capture == allDone {
		from = min(from, s.pending.from)
	}
	// The first chunk after a missing number does not count, so one more is kept.
	before := 0
	for i, o := range s.sequence {
		if o.kind == chunkObject && o.end <= from && !o.sealed {
			before = i
			if m.violation == pruneLastChunk {
				before++
			}
		}
	}
	return min(keep, before)
}

// modelRun is a stretch of the log that is archived without a gap.
type modelRun struct {
	after, end    uint8
	sealed, valid bool
}

// runAtT returns the run that reaches T, or else the last one; see chain.addChunk.
func (m *nodeModel) runAtT(s *nodeState) (r modelRun, ok bool) {
	hole := false
	for _, o := range s.sequence[:s.length] {
		hole = hole || (o.kind == noObject && m.violation != ignoreHoles)
		switch {
		case o.kind != chunkObject:
			continue
		case r.valid && !hole && (o.after == r.end || m.violation == ignoreGaps):
			r.end, r.sealed = o.end, o.sealed
		case r.sealed:
			return r, r.valid
		case hole && m.violation != useChunkAfterHole:
			r = modelRun{o.end, o.end, o.sealed, !o.sealed} // it is of no use if it begins after T
		case m.violation == ignoreGaps:
			r = modelRun{0, o.end, o.sealed, true}
		default:
			r = modelRun{o.after, o.end, o.sealed, true}
		}
		hole = false
	}
	return r, r.valid
}

// notes calls visit for the notes from before T that the manifests report.
func (s *nodeState) notes(visit func(r logRecord, at uint8, object int)) {
	for i, o := range s.sequence {
		for p := o.after; o.kind == notesObject && p < o.end && (!s.afterT || p < s.endAtT); p++ {
			visit(s.log[p], p+1, i)
		}
	}
}

// newestBase returns the newest base backup from before T that a run continues, and the index of its manifest.
func (m *nodeModel) newestBase(s *nodeState, r modelRun, evenAfterT bool) (newest modelBase, object int, ok bool) {
	consider := func(b modelBase, i int) {
		if (!b.afterT || evenAfterT) && r.after <= b.from && b.at <= r.end && b.at >= newest.at {
			newest = b
			object = i
			ok = true
		}
	}
	s.notes(func(note logRecord, at uint8, i int) {
		if note.emptyBase {
			consider(modelBase{from: at, at: at, truncated: true}, i)
		}
	})
	for i, o := range s.sequence {
		if o.kind == baseObject {
			consider(o.base, i)
		}
	}
	return newest, object, ok
}

// restore reports whether the chain covers T, and returns its rows and the SSTables that they need.
func (m *nodeModel) restore(s *nodeState) (rows rowSet, files fileSet, covered bool) {
	r, ok := m.runAtT(s)
	if !ok || !s.afterT || (!r.sealed && m.violation != ignoreSeal) {
		return 0, 0, false
	}
	base, _, covered := m.newestBase(s, r, false)
	if covered && base.truncated != s.truncatedAtT && m.violation != useOldBase {
		return 0, 0, m.violation == oldBaseIsEmpty
	}
	s.notes(func(note logRecord, at uint8, _ int) { covered = covered && !(note.isBreak && at > base.at) })
	for _, o := range s.sequence {
		for p := max(o.after, base.from); o.kind == chunkObject && p < min(o.end, s.endAtT); p++ {
			rows |= s.log[p].write
		}
	}
	return rows | base.files.rows(), base.files, covered
}

func (m *nodeModel) wrong(s *nodeState) string {
	switch rows, files, covered := m.restore(s); {
	case !covered && s.wasCovered:
		return "the chain covered T, and now it does not"
	case !covered:
	case files&^s.stored != 0:
		return "the restore needs an SSTable that is not in the bucket"
	case rows.visible()&^s.rowsAtT.visible() != 0:
		return "the restore has a row that the node did not have at T"
	case s.rowsAtT.visible()&^rows.visible() != 0 || s.rowsAtT&^rows&theDelete != 0:
		return "the restore lacks a write that the node had at T"
	}
	return ""
}
