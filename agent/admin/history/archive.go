package history

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/codec"
	"helenus/internal/vfs"
)

// The files of an Archive; see agent/FORMAT.md.
const (
	nodeFile   = "node.history"
	tablesFile = "tables.history"
	eventsFile = "events.history"
	trendFile  = "trend.history"
)

var (
	seriesEnvelope = vfs.Envelope{Kind: "series", Version: 1, MaxBytes: 16 << 20}
	trendEnvelope  = vfs.Envelope{Kind: "trend", Version: 1, MaxBytes: 16 << 20}
	eventsEnvelope = vfs.Envelope{Kind: "events", Version: 1, MaxBytes: 16 << 20}
)

// tablesEvery is how many calls of Save it takes until the tables are written, because they can be 100 times larger
// than the node's own series.
const tablesEvery = 10

// Archive carries the time series and the events over a restart. Nothing depends on its files, so a failure to read or
// write one is only logged. It is not safe for concurrent use.
type Archive struct {
	disk     vfs.FS
	dir      string
	recorder *Recorder
	events   *Events
	log      *slog.Logger

	saves         int
	subjectsSaved int             // the result of Recorder.subjects when the tables were last written
	eventsSaved   int             // the result of Events.changes when the events were last written
	trendSaved    int64           // the newest step of the trend when it was last written
	failing       map[string]bool // the files whose last write failed
}

// OpenArchive loads the files in dir into a recorder that has not run yet, and into events.
func OpenArchive(disk vfs.FS, dir string, recorder *Recorder, events *Events, log *slog.Logger) *Archive {
	a := &Archive{disk: disk, dir: dir, recorder: recorder, events: events, log: log, failing: map[string]bool{}}
	if !a.load(seriesEnvelope, nodeFile, recorder.restore) {
		recorder.markLost()
	}
	a.load(seriesEnvelope, tablesFile, recorder.restore)
	a.load(trendEnvelope, trendFile, recorder.restoreTrend)
	a.subjectsSaved = recorder.subjects()
	if !a.load(eventsEnvelope, eventsFile, events.restore) {
		a.eventsSaved = -1 // replace the file even if nothing happens
	}

	// Without a file, a node that crashed in its first minute would seem new, and the cluster's totals complete.
	if _, err := disk.Stat(dir + "/" + nodeFile); errors.Is(err, fs.ErrNotExist) {
		a.write(seriesEnvelope, nodeFile, recorder.encodeBeginning())
	}
	return a
}

// load reports whether the file was either restored or absent.
func (a *Archive) load(e vfs.Envelope, name string, restore func(body []byte) error) bool {
	body, err := e.Read(a.disk, a.dir+"/"+name)
	if err == nil {
		err = restore(body)
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return true
	}
	a.log.Warn("cannot read a history file of the console; starting empty", "file", a.dir+"/"+name, "error", err)
	return false
}

// Save writes the files that are due. It is meant to be called once a minute.
func (a *Archive) Save() {
	a.saves++
	// A new table is saved at once. After a crash its past is then unknown, instead of seeming not to exist.
	a.save(a.saves%tablesEvery == 0 || a.recorder.subjects() != a.subjectsSaved)
}

// SaveAll writes all files, for a shutdown.
func (a *Archive) SaveAll() { a.save(true) }

func (a *Archive) save(tables bool) {
	if changes := a.events.changes(); changes != a.eventsSaved {
		if body, err := json.Marshal(report.Events{Events: a.events.list(0)}); err == nil && // fails after year 9999
			a.write(eventsEnvelope, eventsFile, body) {
			a.eventsSaved = changes
		}
	}
	a.write(seriesEnvelope, nodeFile, a.recorder.encode(false))
	if t, ok := a.recorder.trendAfter(a.trendSaved); ok && a.write(trendEnvelope, trendFile, codec.Append(nil, t)) {
		a.trendSaved = t.Last
	}
	subjects := a.recorder.subjects()
	if tables && a.write(seriesEnvelope, tablesFile, a.recorder.encode(true)) {
		a.subjectsSaved = subjects
	}
}

func (a *Archive) write(e vfs.Envelope, name string, body []byte) (ok bool) {
	err := e.Write(a.disk, a.dir+"/"+name, body)
	if err != nil && !a.failing[name] {
		a.log.Warn("cannot save a history file of the console; a restart would lose the recent part",
			"file", a.dir+"/"+name, "error", err)
	}
	a.failing[name] = err != nil
	return err == nil
}

func (e *Events) restore(body []byte) error {
	var saved report.Events
	if err := json.Unmarshal(body, &saved); err != nil {
		return err
	}
	for _, event := range saved.Events {
		e.Record(event)
	}
	return nil
}

// savedSubject is the history of the node or a table in a file. The field names are part of the format.
// Keyspace and Table are empty for the node. Short has steps of shortStep, and Long of longStep.
type savedSubject struct {
	Keyspace, Table string
	Short, Long     savedTrack
}

// savedTrack is a track in a file. Its columns have the units of the response to /v1/history. A reader ignores further
// columns, and treats missing ones as unknown.
type savedTrack struct {
	Last    int64  // the time at which the newest step ends, in steps since 1970
	Columns int    // the number of values per step
	Values  []byte // little-endian float32, step by step and oldest first; -1 means unknown
}

func (r *Recorder) subjects() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.added
}

// encode returns the body of the tables' file, or else of the node's.
func (r *Recorder) encode(tables bool) []byte {
	subjects := []savedSubject{}
	r.mu.Lock()
	for name, t := range r.tracked {
		if (name != "") == tables {
			subjects = append(subjects, savedSubject{t.keyspace, t.table, t.short.saved(), t.long.saved()})
		}
	}
	r.mu.Unlock()
	slices.SortFunc(subjects, func(a, b savedSubject) int {
		return strings.Compare(a.Keyspace+"."+a.Table, b.Keyspace+"."+b.Table)
	})
	return codec.Append(nil, subjects)
}

// encodeBeginning returns the body of the file of a node that starts now, with one unknown step: the one that
// is in progress, and so ends after now.
func (r *Recorder) encodeBeginning() []byte {
	now := r.opts.Now()
	begin := func(step time.Duration) savedTrack {
		t := track{last: stepAt(now, step) + 1, width: 1, values: []float32{unknown}}
		return t.saved()
	}
	return codec.Append(nil, []savedSubject{{Short: begin(shortStep), Long: begin(longStep)}})
}

func (t *track) saved() savedTrack {
	values := make([]byte, 0, 4*len(t.values))
	for _, v := range t.values {
		values = binary.LittleEndian.AppendUint32(values, math.Float32bits(v))
	}
	return savedTrack{t.last, t.width, values}
}

func (t *savedTrack) check() error {
	if t.Last < 0 || t.Columns < 1 || t.Columns > 1<<10 || len(t.Values)%(4*t.Columns) != 0 {
		return fmt.Errorf("%w: a series has %d bytes in %d columns, and ends at step %d", vfs.ErrCorrupt,
			len(t.Values), t.Columns, t.Last)
	}
	return nil
}

// trendAfter returns the trend, unless it is empty or still ends at the given step.
func (r *Recorder) trendAfter(step int64) (_ savedTrack, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.trend.last == step || len(r.trend.values) == 0 {
		return savedTrack{}, false
	}
	return r.trend.saved(), true
}

func (r *Recorder) restoreTrend(body []byte) error {
	var saved savedTrack
	if err := codec.Decode(body, &saved); err != nil {
		return err
	}
	if err := saved.check(); err != nil {
		return err
	}
	step := stepAt(r.opts.Now(), trendStep)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trend.restore(saved, step)
	return nil
}

// restore adds the subjects of a file, or none if it returns an error.
func (r *Recorder) restore(body []byte) error {
	var subjects []savedSubject
	if err := codec.Decode(body, &subjects); err != nil {
		return err
	}
	for _, s := range subjects {
		for _, t := range []savedTrack{s.Short, s.Long} {
			if err := t.check(); err != nil {
				return err
			}
		}
	}
	now := r.opts.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range subjects {
		if t := r.tracksLocked(Subject{Keyspace: s.Keyspace, Table: s.Table}); t != nil {
			t.short.restore(s.Short, stepAt(now, shortStep))
			t.long.restore(s.Long, stepAt(now, longStep))
		}
	}
	return nil
}

// restore replaces the track by a saved one, and extends it to the current step. Another release may have saved more
// or fewer columns.
func (t *track) restore(s savedTrack, step int64) {
	t.last, t.values = s.Last, nil
	for row := range slices.Chunk(newest(s.Values, 4*s.Columns*t.count), 4*s.Columns) {
		for c := range t.width {
			v := float32(unknown)
			if c < s.Columns {
				v = math.Float32frombits(binary.LittleEndian.Uint32(row[4*c:]))
			}
			if !(v >= 0 && v <= math.MaxFloat32) { // JSON cannot carry NaN or infinity
				v = unknown
			}
			t.values = append(t.values, v)
		}
	}
	t.skipTo(step)
}

// markLost fills the node's series with unknown steps. An empty series would mean that the node is new, and that the
// cluster's earlier totals are complete without it.
func (r *Recorder) markLost() {
	now := r.opts.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	node := r.tracksLocked(Subject{})
	for _, t := range []*track{&node.short, &node.long} {
		t.last, t.values = stepAt(now, t.step), slices.Repeat([]float32{unknown}, t.count*t.width)
	}
}
