package durability

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/token"
)

// steadyModel generates the writes of TestSteadyState, and knows from them which rows each table must have and how many
// bytes it needs. It never asks a node for a size.
type steadyModel struct {
	scale steadyScale
	sizes rowSizes
	rand  *rand.Rand
	began time.Time

	overwritten, queue, window, sessions, idle, staging *modelTable

	queueHead int
	// The jobs before finishedJobs are done, and the next openJobCount are open.
	finishedJobs int
	// viewMarkers are the dead rows that finished jobs leave in the view, and rounds those of system.paxos.
	viewMarkers, rounds cohorts
}

// The names of the tables that are no modelTable.
const (
	jobsTable  = "jobs"
	jobsView   = "jobs_by_state"
	jobsIndex  = "jobs_state_idx"
	paxosTable = "paxos"
)

const (
	largeValueBytes   = 1 << 10
	sessionValueBytes = 256
	stagingValueBytes = 128

	rowsPerStep  = 100 // of the queue, the time windows, the sessions and the staging table
	queueRows    = 500
	idleRows     = 1000
	openJobCount = 10
	rowsPerBatch = 50

	idleDeletionDay = 1
	backdatedRowDay = 7
	permanentKey    = -1
	backdatedKey    = -2

	defaultGrace = 10 * harness.Day
)

// steadySchema returns the tables, which have the default options apart from their TTLs and the time windows.
func steadySchema(scale steadyScale) []string {
	// By default, all SSTables of under 50 MiB are in one tier. That size is scaled like the shards.
	minSize := fmt.Sprintf("'min_sstable_size': %d", scale.shardBytes/16)
	sizeTiered := "compaction = {'class': 'SizeTieredCompactionStrategy', " + minSize + "}"
	timeWindow := "compaction = {'class': 'TimeWindowCompactionStrategy', " + minSize + "}"

	const columns = " (k bigint PRIMARY KEY, v blob) WITH "
	return []string{
		"CREATE TABLE ks.overwritten" + columns + sizeTiered,
		"CREATE TABLE ks.queue (q int, k bigint, v blob, PRIMARY KEY (q, k)) WITH " + sizeTiered,
		"CREATE TABLE ks.window" + columns + timeWindow + " AND default_time_to_live = 86400",
		"CREATE TABLE ks.sessions" + columns + sizeTiered + " AND default_time_to_live = 3600",
		"CREATE TABLE ks.idle" + columns + sizeTiered,
		"CREATE TABLE ks.staging" + columns + sizeTiered,
		"CREATE TABLE ks.jobs (k bigint PRIMARY KEY, state text) WITH " + sizeTiered,
		"CREATE INDEX ON ks.jobs (state) USING 'sai'",
		"CREATE MATERIALIZED VIEW ks.jobs_by_state AS SELECT k, state FROM ks.jobs " +
			"WHERE state IS NOT NULL AND k IS NOT NULL PRIMARY KEY (state, k) WITH " + sizeTiered,
		"CREATE TABLE ks.journal (j int, k bigint, PRIMARY KEY (j, k)) WITH " + sizeTiered,
	}
}

func newSteadyModel(seed uint64, scale steadyScale, sizes rowSizes) *steadyModel {
	m := &steadyModel{
		scale:       scale,
		sizes:       sizes,
		rand:        rand.New(rand.NewPCG(seed, 1)),
		overwritten: newModelTable("overwritten", largeValueBytes, 0),
		queue:       newModelTable("queue", largeValueBytes, 0),
		window:      newModelTable("window", largeValueBytes, harness.Day),
		sessions:    newModelTable("sessions", sessionValueBytes, time.Hour),
		idle:        newModelTable("idle", largeValueBytes, 0),
		staging:     newModelTable("staging", stagingValueBytes, 0),
	}
	m.queue.insertStatement = "INSERT INTO ks.queue (q, k, v) VALUES (0, ?, ?)"
	m.queue.deleteStatement = "DELETE FROM ks.queue WHERE q = 0 AND k = ?"
	return m
}

func (m *steadyModel) tables() []*modelTable {
	return []*modelTable{m.overwritten, m.queue, m.window, m.sessions, m.idle, m.staging}
}

// firstWrites returns the writes that precede the first step.
func (m *steadyModel) firstWrites(now time.Time) []steadyWrite {
	m.began = now
	permanent := steadyWrite{
		statement: m.window.insertStatement + " USING TTL 0",
		rows:      [][]proto.Value{m.window.put(permanentKey, now, 0)},
	}

	return slices.Concat(
		m.overwritten.insert(keyRange(0, m.scale.overwrittenRows), now),
		m.queue.insert(keyRange(0, queueRows), now),
		m.idle.insert(keyRange(0, idleRows), now),
		[]steadyWrite{permanent},
		openJobs(keyRange(0, openJobCount)))
}

// stepWrites returns the writes of a step.
func (m *steadyModel) stepWrites(step int, now time.Time) []steadyWrite {
	var writes []steadyWrite
	isMemberDown := step >= m.scale.outageFrom && step <= m.scale.outageUntil // a TRUNCATE would be refused
	if step > 0 && step%stepsPerDay == 0 && !isMemberDown {
		clear(m.staging.rows)
		truncate := steadyWrite{statement: "TRUNCATE ks.staging", rows: [][]proto.Value{nil}, separate: true}
		writes = append(writes, truncate)
	}

	if step == idleDeletionDay*stepsPerDay {
		writes = append(writes, m.idle.delete(keyRange(0, idleRows), now)...)
	}

	if step == backdatedRowDay*stepsPerDay {
		writes = append(writes, steadyWrite{
			statement: fmt.Sprint(m.window.insertStatement, " USING TIMESTAMP ", m.began.UnixMicro()),
			rows:      [][]proto.Value{m.window.put(backdatedKey, now, m.window.ttl)},
		})
	}

	overwritten := m.rand.Perm(m.scale.overwrittenRows)[:m.scale.overwritesPerStep]
	newKeys := keyRange(step*rowsPerStep, rowsPerStep)
	return slices.Concat(writes,
		m.overwritten.insert(overwritten, now),
		m.advanceQueue(now),
		m.window.insert(newKeys, now),
		m.staging.insert(newKeys, now),
		m.finishJobs(now),
		advanceJournal(step),
		m.createSessions(newKeys, now))
}

func (m *steadyModel) advanceQueue(now time.Time) []steadyWrite {
	inserts := m.queue.insert(keyRange(m.queueHead+queueRows, rowsPerStep), now)
	deletes := m.queue.delete(keyRange(m.queueHead, rowsPerStep), now)
	m.queueHead += rowsPerStep
	return append(inserts, deletes...)
}

// createSessions returns a lightweight transaction for each key.
func (m *steadyModel) createSessions(keys []int, now time.Time) []steadyWrite {
	m.rounds = append(m.rounds, cohort{written: now, rows: len(keys)})

	writes := m.sessions.insert(keys, now)
	for i := range writes {
		writes[i].statement += " IF NOT EXISTS"
		writes[i].separate = true
	}
	return writes
}

// finishJobs opens new jobs, and finishes as many of the oldest.
func (m *steadyModel) finishJobs(now time.Time) []steadyWrite {
	count := m.scale.jobsPerStep
	opened := keyRange(m.finishedJobs+openJobCount, count)
	finished := keyRange(m.finishedJobs, count)

	m.finishedJobs += count
	m.viewMarkers = append(m.viewMarkers, cohort{written: now, rows: count})
	return append(openJobs(opened), closeJobs(finished)...)
}

func openJobs(keys []int) []steadyWrite {
	return inBatches("INSERT INTO ks.jobs (k, state) VALUES (?, 'open')", keys, keyValues)
}

func closeJobs(keys []int) []steadyWrite {
	return inBatches("UPDATE ks.jobs SET state = 'done' WHERE k = ?", keys, keyValues)
}

// openJobLines returns the keys of the open jobs, in the format of harness.Cluster.query.
func (m *steadyModel) openJobLines() string {
	var lines []string
	for _, k := range keyRange(m.finishedJobs, openJobCount) {
		lines = append(lines, fmt.Sprint(k))
	}
	return strings.Join(lines, "\n")
}

// jobRows returns the state of each job.
func (m *steadyModel) jobRows() map[int][]byte {
	rows := map[int][]byte{}
	for k := range m.finishedJobs {
		rows[k] = []byte("done")
	}
	for _, k := range keyRange(m.finishedJobs, openJobCount) {
		rows[k] = []byte("open")
	}
	return rows
}

func keyRange(first, count int) (keys []int) {
	for i := range count {
		keys = append(keys, first+i)
	}
	return keys
}

func keyValues(k int) []proto.Value {
	return []proto.Value{client.Bytes(binary.BigEndian.AppendUint64(nil, uint64(k)))}
}

func inBatches(statement string, keys []int, valuesOf func(k int) []proto.Value) (writes []steadyWrite) {
	for batch := range slices.Chunk(keys, rowsPerBatch) {
		w := steadyWrite{statement: statement}
		for _, k := range batch {
			w.rows = append(w.rows, valuesOf(k))
		}
		writes = append(writes, w)
	}
	return writes
}

// tableBytes has a size for each table, by its name.
type tableBytes map[string]int64

func (b tableBytes) total() (sum int64) {
	for _, bytes := range b {
		sum += bytes
	}
	return sum
}

func (b tableBytes) minus(other tableBytes) tableBytes {
	difference := tableBytes{}
	for table, bytes := range b {
		difference[table] = bytes - other[table]
	}
	return difference
}

// written returns the size of all rows that were ever written to each table.
func (m *steadyModel) written() tableBytes {
	written := tableBytes{}
	for _, t := range m.tables() {
		written[t.name] = int64(float64(t.writes) * m.sizes.live[t.name])
	}
	for _, table := range []string{jobsTable, jobsIndex, jobsView} {
		written[table] = int64(float64(m.finishedJobs) * m.sizes.live[table])
	}
	return written
}

// needed returns the size that each table would have on one replica without any garbage. It takes only the repair times
// from the metadata.
func (m *steadyModel) needed(s *meta.State, now time.Time) tableBytes {
	// A node has an hour to notice that data has become garbage.
	now = now.Add(-time.Hour)

	needed := tableBytes{}
	for _, t := range m.tables() {
		horizon := now.Add(-defaultGrace)
		if released := releasedTime(s, t.name).Add(-time.Hour); released.Before(horizon) {
			horizon = released
		}
		live, dead := t.count(now, horizon)
		needed[t.name] = m.bytesOf(t.name, live, dead)
	}

	// The horizon of a view depends on the order of its own repairs and those of its table, which the policy tracks.
	jobs := m.finishedJobs + openJobCount
	viewHorizon := s.PurgePolicy(s.Schema.Find("ks", jobsView)).Horizon(now.Unix()).LeastBetween(0, math.MaxUint64)
	needed[jobsTable] = m.bytesOf(jobsTable, jobs, 0)
	needed[jobsIndex] = m.bytesOf(jobsIndex, jobs, 0)
	needed[jobsView] = m.bytesOf(jobsView, jobs, m.viewMarkers.rowsSince(time.Unix(viewHorizon, 0)))

	// A round is obsolete after the first repair that follows it.
	needed[paxosTable] = m.bytesOf(paxosTable, m.rounds.rowsSince(repairTime(s, m.sessions.name)), 0)
	return needed
}

// pastGraceBytes returns how much of the needed data on one replica is tombstones that are past gc_grace_seconds.
func (m *steadyModel) pastGraceBytes(s *meta.State, now time.Time) (bytes float64) {
	kept := func(table string) time.Time {
		return time.Unix(s.PurgePolicy(s.Schema.Find("ks", table)).Horizon(now.Unix()).Least(token.Whole()), 0)
	}
	withinGrace := now.Add(-defaultGrace)
	for _, t := range m.tables() {
		_, all := t.count(now, kept(t.name))
		_, recent := t.count(now, withinGrace)
		bytes += float64(all-recent) * m.sizes.dead[t.name]
	}
	markers := m.viewMarkers.rowsSince(kept(jobsView)) - m.viewMarkers.rowsSince(withinGrace)
	return bytes + float64(markers)*m.sizes.dead[jobsView]
}

// bytesOf returns the size of so many rows and tombstones. A compaction writes SSTables of between half a shard and
// a whole one.
func (m *steadyModel) bytesOf(table string, live, dead int) int64 {
	bytes := float64(live)*m.sizes.live[table] + float64(dead)*m.sizes.dead[table]
	sstables := math.Ceil(bytes / float64(m.scale.shardBytes*3/4))
	return int64(bytes) + int64(sstables)*m.sizes.sstableBytes
}

// repairTime returns the earliest repair time of any range of a table.
func repairTime(s *meta.State, table string) time.Time {
	earliest := int64(math.MaxInt64)
	for _, r := range s.Placement("ks").Ranges() {
		earliest = min(earliest, s.RepairedSince(s.Schema.Find("ks", table).ID, r.Range))
	}
	return time.Unix(earliest, 0)
}

// releasedTime returns the time of the earliest repair that has released tombstones in any range of a table.
func releasedTime(s *meta.State, table string) time.Time {
	return time.Unix(s.ReleasedTimes(s.Schema.Find("ks", table).ID).Least(token.Whole()), 0)
}

// cohort is a number of rows or tombstones that one step has written.
type cohort struct {
	written time.Time
	rows    int
}

type cohorts []cohort

func (cs cohorts) rowsSince(since time.Time) (rows int) {
	for _, c := range cs {
		if !c.written.Before(since) {
			rows += c.rows
		}
	}
	return rows
}

// modelTable is a table whose rows have a key k and a value v.
type modelTable struct {
	name                             string
	valueBytes                       int
	ttl                              time.Duration
	insertStatement, deleteStatement string

	rows       map[int]modelRow // including those that have expired
	tombstones cohorts
	// writes counts the rows that were ever written, and numbers their values.
	writes int
	// deaths has the time at which each value was overwritten or deleted, or expires, by valueID.
	deaths map[uint64]time.Time
}

type modelRow struct {
	write   int
	written time.Time
	ttl     time.Duration // 0 for none
}

func (r modelRow) isLive(now time.Time) bool { return r.ttl == 0 || now.Before(r.written.Add(r.ttl)) }

func newModelTable(name string, valueBytes int, ttl time.Duration) *modelTable {
	return &modelTable{
		name:            name,
		valueBytes:      valueBytes,
		ttl:             ttl,
		insertStatement: "INSERT INTO ks." + name + " (k, v) VALUES (?, ?)",
		deleteStatement: "DELETE FROM ks." + name + " WHERE k = ?",
		rows:            map[int]modelRow{},
		deaths:          map[uint64]time.Time{},
	}
}

func (t *modelTable) insert(keys []int, now time.Time) []steadyWrite {
	return inBatches(t.insertStatement, keys, func(k int) []proto.Value { return t.put(k, now, t.ttl) })
}

// put gives a row a new value, and returns the values to bind.
func (t *modelTable) put(k int, now time.Time, ttl time.Duration) []proto.Value {
	t.remove(k, now)
	t.writes++
	t.rows[k] = modelRow{write: t.writes, written: now, ttl: ttl}
	if ttl > 0 {
		t.deaths[t.valueID(t.writes)] = now.Add(ttl)
	}
	return append(keyValues(k), client.Bytes(t.value(t.writes)))
}

func (t *modelTable) delete(keys []int, now time.Time) []steadyWrite {
	for _, k := range keys {
		t.remove(k, now)
	}
	t.tombstones = append(t.tombstones, cohort{written: now, rows: len(keys)})
	return inBatches(t.deleteStatement, keys, keyValues)
}

func (t *modelTable) remove(k int, now time.Time) {
	if old, ok := t.rows[k]; ok {
		t.deaths[t.valueID(old.write)] = now
		delete(t.rows, k)
	}
}

// valueMarker precedes the ID in each value, so that values can be found in a data file. It is too short for LZ4 to
// replace it with a reference.
const valueMarker = "\xf5\x7e\xad"

func (t *modelTable) valueID(write int) uint64 { return sim.Hash(fmt.Sprint(write, t.name)) }

// value returns the value of a write, which cannot be compressed.
func (t *modelTable) value(write int) []byte {
	id := t.valueID(write)
	random := rand.NewPCG(id, 0)

	value := binary.BigEndian.AppendUint64(make([]byte, 0, t.valueBytes+8), random.Uint64())
	value = binary.BigEndian.AppendUint64(append(value, valueMarker...), id)
	for len(value) < t.valueBytes {
		value = binary.BigEndian.AppendUint64(value, random.Uint64())
	}
	return value[:t.valueBytes]
}

func (t *modelTable) liveRows(now time.Time) map[int][]byte {
	values := map[int][]byte{}
	for k, row := range t.rows {
		if row.isLive(now) {
			values[k] = t.value(row.write)
		}
	}
	return values
}

// count returns the number of live rows, and of the tombstones and expired rows that may not be purged yet.
func (t *modelTable) count(now, horizon time.Time) (live, dead int) {
	for _, row := range t.rows {
		if row.isLive(now) {
			live++
		} else if !row.written.Before(horizon) {
			dead++
		}
	}
	return live, dead + t.tombstones.rowsSince(horizon)
}

// rowSizes has the bytes on disk of a live row and of a tombstone or expired row, by table.
type rowSizes struct {
	live, dead map[string]float64
	// sstableBytes is the fixed overhead of an SSTable.
	sstableBytes int64
}

// measureRowSizes writes rows to a cluster of its own, and measures them after a major compaction. It then lets all
// rows die, and measures again before any tombstone can be purged.
func measureRowSizes(t *testing.T, seed uint64, scale steadyScale) rowSizes {
	const rows = 500
	keys := keyRange(0, rows)
	sizes := rowSizes{live: map[string]float64{}, dead: map[string]float64{}}

	layout := scale.layout()
	layout.Thresholds.Store.ShardBytes = 0 // each table is compacted into one SSTable
	harness.Run(t, seed, layout, func(r *harness.Cluster) {
		defer loseWithoutChecks(r)
		r.SetInstantReads(true)
		r.Define(steadySchema(scale)...)

		n := r.Nodes[0]
		measure := func(into map[string]float64, writes ...[]steadyWrite) {
			writeAll(r, slices.Concat(writes...))
			r.RunFor(5 * time.Second) // for the updates of the view
			r.Operate(n, "/flush", "{}")
			r.MustCtl(n, "compact ks")
			r.MustCtl(n, "compact system paxos")

			sizes.sstableBytes = filesOf(n, "r").bytes
			for _, table := range append(steadyTables(), jobsIndex, paxosTable) {
				into[table] = float64(filesOf(n, table).bytes-sizes.sstableBytes) / rows
			}
		}

		m := newSteadyModel(seed, scale, sizes)
		now := n.Now()
		r.Must(n, helenus.All, "INSERT INTO ks.r (k, v) VALUES ('k', 0)")
		measure(sizes.live, m.overwritten.insert(keys, now), m.queue.insert(keys, now), m.window.insert(keys, now),
			m.createSessions(keys, now), m.idle.insert(keys, now), m.staging.insert(keys, now), openJobs(keys))

		r.JumpTo(harness.Day + time.Hour)
		measure(sizes.dead, m.queue.delete(keys, now), m.idle.delete(keys, now), closeJobs(keys))

		// Each job now has a live and a dead row in the view, and cells of two different ages in its table.
		sizes.live[jobsTable] = sizes.dead[jobsTable]
		sizes.dead[jobsView] -= sizes.live[jobsView]
	})
	return sizes
}
