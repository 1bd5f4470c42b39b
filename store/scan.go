package store

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"helenus/internal/checked"
	"helenus/internal/elastic"
	"helenus/internal/pause"
	"helenus/store/sstable"
)

// This file finds corrupt SSTables before a reader needs them, and keeps count of them per disk.

const (
	// scanBytesPerSecMin is the lowest rate of VerifyDue.
	scanBytesPerSecMin = 1 << 20
	// scanPauseMin is the shortest pause of VerifyDue. It reads in bursts rather than wake up for each block.
	scanPauseMin = 250 * time.Millisecond
	// scanRecordBytes is how much VerifyDue reads between two writes of a manifest, unless an SSTable is larger.
	scanRecordBytes = 256 << 20
)

// VerifyDue verifies the checksums of the SSTables that have been neither written nor verified within an interval. It
// reads at a rate at which all SSTables would take half of the interval. The manifests have the times, so a restart
// repeats little. It marks the corrupt SSTables as a read does, and returns no error for them.
//
// interval is called again and again, because a scan can take days. If it returns 0, nothing is due.
func (s *Store) VerifyDue(ctx context.Context, interval func() time.Duration) error {
	scan := &checksumScan{interval: interval}
	var errs []error
	for _, t := range s.liveTables() {
		errs = append(errs, scan.table(ctx, t))
	}
	return errors.Join(errs...)
}

// checksumScan is a call of VerifyDue.
type checksumScan struct {
	interval func() time.Duration
	owed     time.Duration // the pause for what was read since the last one
}

func (c *checksumScan) table(ctx context.Context, t *table) error {
	s := t.store
	file, _ := t.manifest.current()
	var verified []string
	var bytes int64
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(file.SSTables)) {
		// A time in the future was recorded by a clock that was wrong.
		age := s.opts.Now().Sub(time.Unix(file.SSTables[name].Verified, 0)).Abs()
		if interval := c.interval(); interval == 0 || age < interval || ctx.Err() != nil {
			continue
		}

		read, err := c.verify(ctx, t, name)
		if errors.Is(err, errNotDue) {
			continue
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}

		verified = append(verified, name)
		bytes += read
		if bytes >= scanRecordBytes {
			errs = append(errs, t.recordVerified(verified))
			verified = nil
			bytes = 0
		}
	}
	return errors.Join(append(errs, t.recordVerified(verified))...)
}

// errNotDue ends the verification of an SSTable if the scan was turned off, or if the SSTable has left its table. The
// scan would keep its space in use.
var errNotDue = errors.New("the SSTable need not be verified any more")

// verify verifies one SSTable, and returns its size. It skips an SSTable that has been replaced or is corrupt.
func (c *checksumScan) verify(ctx context.Context, t *table, name string) (int64, error) {
	isWanted := func(f *sstable.Table) bool { return f.Descriptor().String() == name && !isCorrupt(f) }
	held, _ := t.acquireFiles(isWanted) // a dropped table has none
	defer t.releaseFiles(held)
	if len(held) == 0 {
		return 0, nil
	}

	s, f := t.store, held[0]
	o := VerifyOptions{pace: func(bytes int) error { return c.pace(ctx, t, f, bytes) }}
	err := s.opts.Scheduler.Do(elastic.Compaction, func() error { return o.check(f) })
	if IsUnreadable(err) {
		err = nil
	}
	return f.Bytes(), err
}

// pace waits until the next bytes of an SSTable may be read.
func (c *checksumScan) pace(ctx context.Context, t *table, f *sstable.Table, bytes int) error {
	s, interval := t.store, c.interval()
	if interval == 0 || t.isClosed() {
		return errNotDue
	}
	s.stats.ScannedBytes.Add(uint64(bytes))
	bytesPerSec := max(scanBytesPerSecMin, 2*float64(s.LoadBytes())/interval.Seconds())
	c.owed += time.Duration(float64(bytes) / bytesPerSec * float64(time.Second))
	if c.owed >= scanPauseMin {
		pause.For(ctx, c.owed)
		c.owed = 0
		if !t.manifest.lists(f.Descriptor()) {
			return errNotDue
		}
	}
	return s.opts.Scheduler.PaceDisk(ctx, elastic.Compaction, int64(bytes))
}

// recordVerified sets the time at which some SSTables were verified. It leaves out corrupt SSTables, so that the scan
// finds them again after a restart.
func (t *table) recordVerified(names []string) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	if len(names) == 0 || t.isClosed() || t.store.Failure() != nil {
		return nil
	}
	now := t.store.opts.Now().Unix()
	return t.manifest.update(func(file *manifestFile) {
		file.SSTables = maps.Clone(file.SSTables)
		for _, f := range t.version.Load().files {
			name := f.Descriptor().String()
			if e, ok := file.SSTables[name]; ok && f.Corruption() == nil && slices.Contains(names, name) {
				e.Verified = now
				file.SSTables[name] = e
			}
		}
	})
}

const (
	// DiskFaultsPeriod is the time over which DiskFaults counts.
	DiskFaultsPeriod = 24 * time.Hour
	// diskFaultsMax is the count at which DiskFaults stops.
	diskFaultsMax = 100
)

// diskFaults has the times at which the latest corrupt SSTables were found, by data directory.
type diskFaults struct {
	mu    checked.Mutex
	times map[string][]time.Time
}

func (d *diskFaults) add(dir string, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.times == nil {
		d.times = map[string][]time.Time{}
	}
	times := append(d.times[dir], now)
	d.times[dir] = times[max(0, len(times)-diskFaultsMax):]
}

// DiskFaults returns for each data directory how many of its SSTables were found corrupt within DiskFaultsPeriod, and
// since the store was opened. It leaves out the directories without any.
func (s *Store) DiskFaults() map[string]int {
	now := s.opts.Now()
	d := &s.diskFaults
	d.mu.Lock()
	defer d.mu.Unlock()
	counts := map[string]int{}
	for dir, times := range d.times {
		for _, at := range times {
			if now.Sub(at).Abs() < DiskFaultsPeriod {
				counts[dir]++
			}
		}
	}
	return counts
}
