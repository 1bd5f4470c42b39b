package store

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/snapshot"
	"helenus/store/sstable"
)

// UsageMeter measures where on the ring a Store's bytes and requests are; see docs/design/balance.md.
type UsageMeter struct {
	store *Store
	// odds is the probability that a request is sampled, times 2^32. It is 0 during commit log replay.
	odds atomic.Uint64

	mu       checked.Mutex             // guards the fields below
	requests map[string][]token.Sample // by keyspace
	added    int                       // samples since they were last condensed
	seconds  float64                   // how long requests have been sampled, decayed like them
	decayed  time.Duration             // the Store.now of the last decay
	// before and secondsBefore are the parts of the totals of requests and of seconds that precede RestartRate.
	before        map[string]float64
	secondsBefore float64
}

const (
	// loadSamples is about how many samples a measurement has for all tables together.
	loadSamples = 4096
	// trafficHalfLife is the age at which a request counts half.
	trafficHalfLife = 3 * time.Hour
)

// Bytes returns the samples of each of a table's SSTables, in token order, and the size of its memtables. It fails if an
// SSTable cannot be read.
func (m *UsageMeter) Bytes(ctx context.Context, id schema.TableID) (out [][]token.Sample, unflushed int64, _ error) {
	t := m.store.table(id)
	if t == nil {
		return nil, 0, nil
	}
	if v := t.acquireVersion(); v != nil {
		unflushed = t.stats(v).MemtableBytes
		v.release()
	}
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return nil, 0, nil //nolint:nilerr // the table has just been dropped
	}
	defer t.releaseFiles(files)
	// These SSTables stop counting towards the store's total if the table is dropped, truncated or compacted meanwhile. A
	// grain from that total alone could be so small that every partition becomes a sample.
	grain := float64(max(m.store.totalFileBytes.Load(), compact.Bytes(files))) / loadSamples
	for _, f := range files {
		samples, err := sstable.SampleBytes(ctx, f, grain)
		if err != nil {
			return nil, 0, fmt.Errorf("store: measure %s: %w", t.def.Load().QualifiedName(), err)
		}
		out = append(out, slices.Clone(samples))
	}
	return out, unflushed, nil
}

// Traffic returns samples of a keyspace's reads by key and writes, in no order. Their amounts are requests per day, and
// requests is the decayed number of requests from which that rate was computed.
func (m *UsageMeter) Traffic(keyspace string) (out []token.Sample, requests float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	out = slices.Clone(m.requests[keyspace])
	requests = token.Total(out)
	days := max(1, m.secondsLocked()) / (24 * 60 * 60)
	for i := range out {
		out[i].Amount /= days
	}
	return out, requests
}

// Rate returns the decayed number of a keyspace's requests since RestartRate, and their average per second.
func (m *UsageMeter) Rate(keyspace string) (requests, perSecond float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	requests = max(0, token.Total(m.requests[keyspace])-m.before[keyspace])
	return requests, requests / max(1, m.secondsLocked()-m.secondsBefore)
}

// RestartRate makes Rate ignore the requests so far. It does not affect Traffic.
func (m *UsageMeter) RestartRate() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.before = map[string]float64{}
	for name, samples := range m.requests {
		m.before[name] = token.Total(samples)
	}
	m.secondsBefore = m.secondsLocked()
}

func (m *UsageMeter) secondsLocked() float64 {
	return m.seconds + (m.store.now() - m.decayed).Seconds()
}

// DiskBytes returns the size of all files of some keyspaces, including the files of dropped tables, and the part of it
// that only snapshots and incremental backups keep. Like du, it counts a file with several hard links once.
func (m *UsageMeter) DiskBytes(includes func(keyspace string) bool) (total, snapshots int64) {
	for _, t := range m.store.opts.listTableDirs() {
		if !includes(t.Keyspace) {
			continue
		}
		for _, dir := range t.Dirs {
			seen := map[linkedFile]bool{}
			live, subdirectories := m.sumFiles(dir, seen)
			total += live
			for len(subdirectories) > 0 {
				next := subdirectories[0]
				bytes, more := m.sumFiles(next, seen)
				subdirectories = append(subdirectories[1:], more...)
				total += bytes
				top, _, _ := strings.Cut(next[len(dir)+1:], "/")
				if top == snapshot.DirName || top == snapshot.BackupsName {
					snapshots += bytes
				}
			}
		}
	}
	return total, snapshots
}

// DataDirBytes returns the size of all files in the data directories, except for the files in the excluded
// subdirectories. Besides the tables, these are the reserve files, the metadata and the node's other small files.
func (m *UsageMeter) DataDirBytes(excluded ...string) int64 {
	total, _ := m.DiskBytes(func(string) bool { return true })

	isCounted := map[string]bool{}
	for _, t := range m.store.opts.listTableDirs() {
		for _, dir := range t.Dirs {
			isCounted[dir] = true
		}
	}

	for dirs := slices.Clone(m.store.opts.dataDirs()); len(dirs) > 0; dirs = dirs[1:] {
		bytes, subdirectories := m.sumFiles(dirs[0], map[linkedFile]bool{})
		total += bytes
		for _, dir := range subdirectories {
			if !isCounted[dir] && !slices.Contains(excluded, dir) {
				dirs = append(dirs, dir)
			}
		}
	}
	return total
}

// linkedFile identifies a file within a table's directory, where hard links keep their names.
type linkedFile struct {
	name string
	size int64
}

// sumFiles returns the size of the files in dir that are not in seen, and adds them to it. It skips what it cannot
// read, because compactions remove files meanwhile.
func (m *UsageMeter) sumFiles(dir string, seen map[linkedFile]bool) (bytes int64, subdirectories []string) {
	names, _ := m.store.opts.FS.List(dir)
	for _, name := range names {
		info, err := m.store.opts.FS.Stat(dir + "/" + name)
		switch file := (linkedFile{name, info.Size}); {
		case err != nil:
		case info.IsDir:
			subdirectories = append(subdirectories, dir+"/"+name)
		case !seen[file]:
			seen[file] = true
			bytes += info.Size
		}
	}
	return bytes, subdirectories
}

// Capacity returns the size of the volumes that hold the data directories, in bytes.
func (m *UsageMeter) Capacity() (bytes int64, _ error) {
	sizes := map[uint64]uint64{}
	for _, dir := range m.store.opts.dataDirs() {
		u, err := m.store.opts.FS.DiskUsage(dir)
		if err != nil {
			return 0, err
		}
		sizes[u.Volume] = u.Total
	}
	for _, size := range sizes {
		bytes += int64(min(size, freeBytesMax))
	}
	return bytes, nil
}

// start begins to sample requests.
func (m *UsageMeter) start() {
	m.requests, m.decayed = map[string][]token.Sample{}, m.store.now()
	m.odds.Store(1 << 32)
}

// noteRequest counts a request for a partition. The more requests there have been, the fewer are sampled, so a busy
// node pays for one random number.
func (m *UsageMeter) noteRequest(t *table, key []byte) {
	odds := m.odds.Load()
	if uint64(rand.Uint32()) >= odds {
		return
	}
	def := t.def.Load()
	if def.Staged || def.Keyspace == "system" {
		return
	}
	sample := token.NewSample(m.store.opts.Partitioner, key, 1<<32/float64(odds), def.Name)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.requests[def.Keyspace] = append(m.requests[def.Keyspace], sample)
	m.added++
	if m.added >= loadSamples {
		grain := m.adjustLocked() / loadSamples * 2
		for name, samples := range m.requests {
			m.requests[name] = slices.Clone(token.Condense(samples, grain, nil))
		}
		m.added = 0
	}
}

// adjustLocked sets the odds from the total of the samples, and returns that total.
func (m *UsageMeter) adjustLocked() (total float64) {
	for name, samples := range m.requests {
		sum := token.Total(samples)
		total += sum
		if sum < 0.01 { // the keyspace is idle or was dropped
			delete(m.requests, name)
		}
	}
	m.odds.Store(max(1, uint64(1<<32/max(1, total/(4*loadSamples)))))
	return total
}

// decay ages the samples.
func (m *UsageMeter) decay() {
	m.mu.Lock()
	defer m.mu.Unlock()
	elapsed := m.store.now() - m.decayed
	factor := math.Exp2(-elapsed.Hours() / trafficHalfLife.Hours())
	m.seconds = (m.seconds + elapsed.Seconds()) * factor
	m.decayed = m.decayed + elapsed
	m.secondsBefore *= factor
	for name := range m.before {
		m.before[name] *= factor
	}
	for _, samples := range m.requests {
		for i := range samples {
			samples[i].Amount *= factor
		}
	}
	m.adjustLocked()
}
