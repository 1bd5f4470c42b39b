package tableops

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"

	"helenus/agent/query/system"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/vfs"
	"helenus/store"
)

// Limits of the compaction history. The age is the TTL of system.compaction_history in Cassandra.
const (
	historyMax = 1000
	historyAge = 7 * 24 * time.Hour
)

var historyEnvelope = vfs.Envelope{Kind: "compactions", Version: 1, MaxBytes: 4 << 20}

// compactionKind is Cassandra's name for an ordinary compaction.
const compactionKind = "Compaction"

// CompactionHistory records finished compactions across restarts. It is saved once a minute, so a crash loses the last
// entries.
type CompactionHistory struct {
	disk vfs.FS
	name string

	mu    checked.Mutex      // guards the fields below
	done  []report.Compacted // oldest first
	dirty bool
}

// historyFile is the history on disk, oldest first. An entry's ID is the version 1 UUID of its SSTable transaction.
type historyFile struct {
	Compactions []report.Compacted `json:"compactions"`
}

// OpenHistory loads the history from a file. If the file is unreadable, it logs a warning and starts empty.
func OpenHistory(disk vfs.FS, name string, log *slog.Logger) *CompactionHistory {
	h := &CompactionHistory{disk: disk, name: name}
	text, err := historyEnvelope.Read(disk, name)
	if errors.Is(err, fs.ErrNotExist) {
		return h
	}
	var f historyFile
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	if err != nil {
		log.Warn("cannot read the compaction history; starting empty", "file", name, "error", err)
		return h
	}
	h.done = f.Compactions
	return h
}

// Save writes the file if the history has changed.
func (h *CompactionHistory) Save() error {
	h.mu.Lock()
	dirty := h.dirty
	h.dirty = false
	f := historyFile{slices.Clone(h.done)}
	h.mu.Unlock()
	if !dirty {
		return nil
	}
	text, err := json.Marshal(f)
	if err == nil {
		err = historyEnvelope.Write(h.disk, h.name, text)
	}
	if err != nil {
		h.mu.Lock()
		h.dirty = true // so that the next call tries again
		h.mu.Unlock()
	}
	return err
}

// Add records a finished compaction and drops entries beyond the limits.
func (h *CompactionHistory) Add(c store.Compacted) {
	h.mu.Lock()
	defer h.mu.Unlock()
	oldest := c.At.Add(-historyAge).UnixMilli()
	h.done = slices.DeleteFunc(h.done, func(d report.Compacted) bool { return d.AtMillis < oldest })
	if len(h.done) >= historyMax {
		h.done = slices.Delete(h.done, 0, len(h.done)-historyMax+1)
	}
	h.done = append(h.done,
		report.Compacted{ID: uuid.UUID(c.ID).String(), Keyspace: c.Keyspace, Table: c.Table, AtMillis: c.At.UnixMilli(),
			BytesIn: c.BytesIn, BytesOut: c.BytesOut, Kind: compactionKind})
	h.dirty = true
}

// latest returns all entries, newest first.
func (h *CompactionHistory) latest() []report.Compacted {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := slices.Clone(h.done)
	slices.Reverse(out)
	return out
}

// since counts the compactions that finished at or after t.
func (h *CompactionHistory) since(t time.Time) (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.done {
		if c.AtMillis >= t.UnixMilli() {
			n++
		}
	}
	return n
}

func (a *Admin) historyRecords() []system.Record {
	var out []system.Record
	for _, c := range a.opts.History.latest() {
		id, err := uuid.Parse(c.ID)
		if err != nil {
			continue // the file was changed by hand
		}
		out = append(out, system.Record{"id": [16]byte(id), "keyspace_name": c.Keyspace, "columnfamily_name": c.Table,
			"compacted_at": time.UnixMilli(c.AtMillis), "bytes_in": c.BytesIn, "bytes_out": c.BytesOut,
			"compaction_properties": map[string]string{"compaction_type": c.Kind}})
	}
	return out
}
