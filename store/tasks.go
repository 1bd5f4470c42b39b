package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Compacted describes a compaction that has succeeded.
type Compacted struct {
	ID                [16]byte // a version 1 UUID
	Keyspace, Table   string
	At                time.Time
	BytesIn, BytesOut int64 // total size of the input and output SSTables
}

// reportResult counts a compaction that has succeeded and calls Listener.Compacted. written is the size of its new
// SSTables.
func (c *compaction) reportResult(written int64) {
	s := c.table.store
	s.stats.Compactions.Add(1)
	s.stats.CompactedBytes.Add(uint64(written))
	s.stats.CompactedData.Add(uint64(dataBytesOf(c.files)))
	s.opts.Listener.Compacted(Compacted{
		ID:       c.id,
		Keyspace: c.def.Keyspace,
		Table:    c.def.Name,
		At:       s.opts.Now(),
		BytesIn:  c.bytes,
		BytesOut: written,
	})
}

// Pending returns, for each table, how many compactions run or are needed.
// Tables without any are left out. The figure for a large backlog may be some minutes old; see pendingCount.
func (c *Compactor) Pending() map[*schema.Table]int {
	out := map[*schema.Table]int{}
	for _, t := range c.store.liveTables() {
		v := t.version.Load()
		if v == nil {
			continue
		}
		n := t.pending.get(c.store.opts.Now(), len(v.files), func() int {
			running, waiting, _ := t.pendingCompactions(pendingMax)
			return running + waiting
		})
		if n > 0 {
			out[t.def.Load()] = n
		}
	}
	return out
}

// pendingCount remembers a table's number of pending compactions if that was costly to count. Each of them takes a pass
// over all SSTables, which adds up to many seconds for thousands of SSTables. The metrics and the console ask several
// times a minute, and would take a core from a node that is already behind.
type pendingCount struct {
	mu       lock.Mutex // guards the fields below; held while counting, which may read from disk
	n, files int
	at       time.Time
}

// A count is reused if the number of compactions times the number of SSTables is at least pendingWorkMin, and then for
// pendingReuse per unit of that work. That is about twenty times as long as the counting takes.
const (
	pendingWorkMin = 10_000
	pendingReuse   = 200 * time.Microsecond
)

// get returns the result of count, or its previous result while the number of SSTables is within a tenth.
func (p *pendingCount) get(now time.Time, files int, count func() int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	work := p.n * p.files
	changed := max(files-p.files, p.files-files)
	if work < pendingWorkMin || changed > p.files/10 || now.Sub(p.at).Abs() > time.Duration(work)*pendingReuse {
		p.n = count()
		p.files = files
		p.at = now
	}
	return p.n
}

// pendingMax bounds the work of counting a table's waiting compactions, each of which takes a call of compact.Pick.
const pendingMax = 1000

// pendingCompactions returns how many compactions of the table are running, and how many more, up to a limit, it needs.
// inputs is the number of SSTables that the latter would merge.
func (t *table) pendingCompactions(limit int) (running, waiting, inputs int) {
	t.mu.Lock()
	running = len(t.running)
	t.mu.Unlock()

	t.preview(func(infos []compact.Info, now compact.State, options compact.Options) {
		for ; waiting < limit; waiting++ {
			task := compact.Pick(infos, now, options)
			if task == nil {
				break
			}
			markBusy(infos, slices.Concat(task.Inputs, task.Expired))
			inputs += len(task.Inputs)
		}
	})
	return running, waiting, inputs
}

// preview calls look with the arguments that a picker would get now, unless the table is closed or its options are
// invalid. Tasks that look picks must not be run; see chooseCompaction.
func (t *table) preview(look func([]compact.Info, compact.State, compact.Options)) {
	busy := t.beginClaim().busy
	v := t.acquireVersion()
	if v == nil {
		return
	}
	defer v.release()

	def := t.def.Load()
	options, err := t.compactionOptions(def)
	if err != nil {
		return // Compactor.run logs this error
	}
	look(v.compactionInfos(t.gcBefore(def), busy), t.compactionState(v), options)
}

// SetEnabled enables or disables background compactions of a table. The setting is not persisted.
func (c *Compactor) SetEnabled(id schema.TableID, on bool) {
	if t := c.store.table(id); t != nil {
		t.backgroundOff.Store(!on)
		if on {
			c.wake()
		}
	}
}

// OverrideDisabled ignores a table's compaction option 'enabled': false until the store is closed or the table's
// compaction options are altered.
func (c *Compactor) OverrideDisabled(id schema.TableID) {
	if t := c.store.table(id); t != nil {
		t.enabledDespite.Store(&t.def.Load().Options.Compaction)
		c.wake()
	}
}

// Enabled reports whether background compactions of a table are on.
func (c *Compactor) Enabled(id schema.TableID) bool {
	t := c.store.table(id)
	if t == nil || t.backgroundOff.Load() {
		return false
	}
	o, _ := t.compactionOptions(t.def.Load()) // Compactor.run logs this error
	return o.Enabled
}

// DisabledTables returns the tables whose background compactions SetEnabled has disabled.
func (c *Compactor) DisabledTables() (out []*schema.Table) {
	for _, t := range c.store.liveTables() {
		if t.backgroundOff.Load() {
			out = append(out, t.def.Load())
		}
	}
	return out
}

// thresholds replace a table's min_threshold and max_threshold for as long as its compaction options equal overrides.
type thresholds struct {
	least, most int
	overrides   map[string]string
}

// SetThresholds replaces a table's min_threshold and max_threshold until the store is closed or the table's
// compaction options are altered. The caller ensures that 2 <= least <= most.
func (c *Compactor) SetThresholds(id schema.TableID, least, most int) {
	if t := c.store.table(id); t != nil {
		t.thresholds.Store(&thresholds{least, most, t.def.Load().Options.Compaction})
		c.wake()
	}
}

// Thresholds returns the min_threshold and max_threshold that are in effect for a table.
func (c *Compactor) Thresholds(id schema.TableID) (least, most int, err error) {
	t := c.store.table(id)
	if t == nil {
		return 0, 0, errDropped(id)
	}
	o, err := t.compactionOptions(t.def.Load())
	return o.MinThreshold, o.MaxThreshold, err
}

// FilesOf returns the compaction level of each SSTable of a table, by the path of its Data.db. If key is not nil, it
// returns only the SSTables that may contain that partition key.
func (s *Store) FilesOf(id schema.TableID, key []byte) (map[string]int32, error) {
	t := s.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	v := t.acquireVersion()
	if v == nil {
		return nil, errDropped(id)
	}
	defer v.release()
	k := row.Key{Prefix: s.opts.Partitioner.Prefix(key), Bytes: key}
	out := map[string]int32{}
	for _, f := range v.files {
		if key == nil || f.MayContain(k) {
			out[f.Path()] = f.Level()
		}
	}
	return out, nil
}

// SampledPrefixes returns the token prefixes of a sample of the keys in a table's SSTables.
func (s *Store) SampledPrefixes(id schema.TableID) (out []uint64) {
	for f := range s.readableFiles(id) {
		out = append(out, f.SampledPrefixes()...)
	}
	return out
}

// VerifyOptions say how thorough Verify is. By default it checks the checksums of all files.
type VerifyOptions struct {
	Quick    bool // skip Data.db, which has nearly all of the bytes
	Rows     bool // also decode every row
	Version  bool // also fail for SSTables in a format version that is no longer written
	Unrepair bool // mark corrupt SSTables as unrepaired

	pace func(bytes int) error // set by VerifyDue; see sstable.Table.VerifyChecksums
}

func (o VerifyOptions) check(f *sstable.Table) (err error) {
	switch {
	case o.pace != nil:
		err = f.VerifyChecksums(o.pace)
	case o.Quick:
		err = f.VerifyMetadata()
	default:
		err = f.Verify(o.Rows)
	}
	switch {
	case err != nil && !IsUnreadable(err):
	case err != nil:
		f.ReportCorruption(err)
		if o.Unrepair && f.RepairedAt() != 0 {
			err = errors.Join(err, f.SetRepairedAt(0))
		}
	case o.Version && !f.Descriptor().Version.Native():
		err = fmt.Errorf("%s has an old format version; rewrite it with ctl upgradesstables -a", f.Path())
	}
	return err
}

// Verify checks a table's SSTables, all of them even if some are corrupt. done is called with the size of each.
func (s *Store) Verify(ctx context.Context, id schema.TableID, o VerifyOptions, done func(bytes int64)) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}
	files, err := t.listFiles()
	if err != nil {
		return err
	}

	var errs []error
	for _, f := range files {
		if ctx.Err() != nil {
			return ctx.Err()
		}

		s.opts.Scheduler.Run(elastic.Compaction, func() {
			errs = append(errs, t.useFile(f, func() error { return o.check(f) }))
		})
		done(f.Bytes())
	}
	return errors.Join(errs...)
}

// DataDirs returns the directories that may contain SSTables of a table, or nil if the table does not exist.
func (s *Store) DataDirs(id schema.TableID) []string {
	if t := s.table(id); t != nil {
		return t.dirs
	}
	return nil
}
