package sstable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"helenus/store/row"
	"helenus/store/vfs"
)

// Open opens an SSTable. It loads the statistics, compression info, filter and summary, and verifies them against
// Checksums.db. A foreign SSTable, which lacks that file, is verified in full and then gets one. Corrupt components are
// rebuilt where possible; see rebuild. Corruption in the rows fails only the reads that reach it.
func Open(o OpenOptions) (*Table, error) {
	if o.Keys == nil {
		o.Keys = o.Cache
	}
	t, err := open(o)
	var rebuilt []Component
	// Allow two rounds of rebuilding. The first round may remove Checksums.db, after which the SSTable is opened as a
	// foreign SSTable.
	for round := 0; round < 2 && errors.Is(err, ErrCorrupt) && !o.ReadOnly; round++ {
		some, rebuildErr := rebuild(o)
		if rebuildErr != nil || len(some) == 0 {
			break
		}
		rebuilt = append(rebuilt, some...)
		if t, err = open(o); err == nil {
			t.rebuilt = append(rebuilt, t.rebuilt...)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("sstable: open %v in %s: %w", o.Descriptor, o.Dir, err)
	}
	return t, nil
}

func open(o OpenOptions) (*Table, error) {
	t := &Table{o: o}
	t.refs.Store(1)
	t.segmentCacheID = o.Keys.NextFile()
	if err := t.open(); err != nil {
		return nil, errors.Join(err, t.closeFiles())
	}
	t.data.onError, t.index.onError = t.ReportCorruption, t.ReportCorruption
	if t.sizeErr != nil {
		t.ReportCorruption(t.sizeErr)
	}
	return t, nil
}

func (t *Table) closeFiles() (err error) {
	for _, f := range []*blockFile{t.data, t.index} {
		if f != nil && f.file != nil {
			err = errors.Join(err, f.close())
		}
	}
	return err
}

func (t *Table) open() error {
	if err := t.openRows(); err != nil {
		return err
	}
	if err := t.readLookup(); err != nil {
		return err
	}
	if t.foreign {
		return t.adopt()
	}
	return t.forgetAbsent()
}

// openRows opens the components needed for a sequential scan.
func (t *Table) openRows() (err error) {
	if t.layout, err = t.o.Descriptor.Version.layout(); err != nil {
		return err
	}
	if _, err := t.readChecksums(); err != nil {
		return err
	}
	if err := t.readMeta(); err != nil {
		return err
	}
	if t.data, err = t.openFile(Data); err != nil {
		return err
	}
	if t.index, err = t.openFile(Index); err != nil {
		return err
	}
	if err := t.readCompression(); err != nil {
		return err
	}
	if t.foreign = t.sums == nil; t.foreign {
		if err := t.sumAll(); err != nil {
			return err
		}
	}
	t.index.sums, t.data.sums = t.sums[Index], t.sums[Data]
	t.index.blockSize = t.index.sums.block
	if t.info == nil {
		t.data.blockSize = t.data.sums.block
	}
	for _, f := range []*blockFile{t.data, t.index} {
		if c := f.sums.bytes; c != f.stored {
			return f.corrupt(-1, fmt.Errorf("file is %d bytes, expected %d", f.stored, c))
		}
	}
	return nil
}

func (t *Table) corrupt(c Component, offset int64, err error) error {
	return &corruptError{t.o.Descriptor.File(c), offset, err}
}

// read returns a whole component, verified if checksums are loaded. It returns nil for an optional file that is absent.
func (t *Table) read(c Component) ([]byte, error) {
	b, err := vfs.ReadFile(t.o.FS, path(t.o.Dir, t.o.Descriptor, c), t.o.Limits.component())
	// Helenus never writes such a large component. Report it as corrupt, because a corrupt filter or summary is
	// rebuilt, and the rebuilt one stays within the limit.
	if errors.Is(err, vfs.ErrTooLarge) {
		return nil, t.corrupt(c, -1, err)
	}
	if errors.Is(err, fs.ErrNotExist) {
		if _, listed := t.sums[c]; listed {
			return nil, t.corrupt(c, -1, errors.New("missing"))
		}
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if b == nil {
		b = []byte{}
	}
	if t.sums != nil {
		sums, listed := t.sums[c]
		if !listed {
			return nil, t.corrupt(c, -1, errors.New("not listed in Checksums.db"))
		}
		if at, err := sums.checkAll(b); err != nil {
			return b, t.corrupt(c, at, err)
		}
	}
	return b, nil
}

func (t *Table) readChecksums() (componentCopies, error) {
	b, err := t.read(Checksums)
	if err != nil || b == nil {
		return nil, err
	}
	t.largestComponent = int64(len(b))
	sums, copied, err := decodeChecksums(b)
	if err != nil {
		return nil, t.corrupt(Checksums, -1, err)
	}
	for _, c := range []Component{Data, Index, Statistics} {
		if _, ok := sums[c]; !ok {
			return nil, t.corrupt(Checksums, -1, fmt.Errorf("%s is not listed", c))
		}
	}
	t.sums = sums
	return copied, nil
}

// readMeta reads Statistics.db. It ignores a mismatch with Checksums.db and relies on the file's internal checksums,
// because Cassandra's offline tools rewrite this file without updating Checksums.db.
func (t *Table) readMeta() error {
	b, err := t.read(Statistics)
	if b == nil {
		return cmp.Or(err, t.corrupt(Statistics, -1, errors.New("missing")))
	}
	if t.meta, err = decodeMeta(b, t.o.Descriptor.Version, t.layout); err != nil {
		return t.corrupt(Statistics, -1, err)
	}
	t.level.Store(t.meta.Level)
	t.repaired.Store(t.meta.RepairedAt)
	t.pending.Store(t.meta.PendingRepair != [16]byte{})
	if name := t.meta.Partitioner; name != t.o.Partitioner.Name() {
		return fmt.Errorf("SSTable uses partitioner %s, expected %s", name, t.o.Partitioner.Name())
	}
	return t.SetSchema(t.o.Table)
}

func (t *Table) openFile(c Component) (*blockFile, error) {
	f := &blockFile{name: t.o.Descriptor.File(c), cache: t.o.Cache, number: t.o.Cache.NextFile()}
	var err error
	if f.file, err = t.o.FS.OpenRead(path(t.o.Dir, t.o.Descriptor, c)); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			err = t.corrupt(c, -1, errors.New("missing"))
		}
		return nil, err
	}
	f.cachedReader, _ = f.file.(vfs.CachedReaderAt)
	if f.stored, err = f.file.Size(); err != nil {
		return f, err
	}
	if want, known := t.sums[c]; known && c == Data && f.stored != want.bytes {
		t.sizeErr = f.corrupt(-1, fmt.Errorf("file is %d bytes, expected %d", f.stored, want.bytes))
		f.stored = want.bytes // Go by the expected size, so that the blocks that do exist remain readable.
	}
	f.size = f.stored
	if f.size == 0 {
		return f, f.corrupt(-1, errShort)
	}
	return f, nil
}

func (t *Table) readCompression() error {
	b, err := t.read(CompressionInfo)
	if err != nil || b == nil {
		return err
	}
	f := t.data
	if t.info, err = decodeCompression(b, f.stored); err != nil {
		return t.corrupt(CompressionInfo, -1, err)
	}
	if t.info.dataBytes == 0 {
		return t.corrupt(CompressionInfo, -1, errShort)
	}
	f.info, f.size, f.blockSize = t.info, t.info.dataBytes, int64(t.info.ChunkBytes)
	if f.codec, err = t.info.codec(); err != nil {
		return t.corrupt(CompressionInfo, -1, err)
	}
	return nil
}

// readLookup loads the summary and filter, and rebuilds them if they are missing or corrupt.
func (t *Table) readLookup() error {
	t.countBytes()
	chance := t.meta.FilterChance
	if b, err := t.read(Filter); err == nil && b != nil {
		t.filter, _ = decodeFilter(b)
	} else if err != nil && !errors.Is(err, ErrCorrupt) {
		return err
	}
	if b, err := t.read(Summary); err == nil && b != nil {
		t.summary, _ = decodeSummary(b, t.o.Partitioner, t.index.size)
	} else if err != nil && !errors.Is(err, ErrCorrupt) {
		return err
	}
	if t.summary != nil && (t.filter != nil || chance >= 1) {
		return nil
	}
	filtered, summed := t.filter != nil || chance >= 1, t.summary != nil
	if err := t.rebuildLookup(chance); err != nil || t.o.ReadOnly {
		return err
	}
	files := map[Component][]byte{}
	if !filtered {
		files[Filter] = t.filter.append(nil)
	}
	if !summed {
		files[Summary] = t.summary.encode(t.o.Table)
	}
	t.rebuilt = slices.Sorted(maps.Keys(files))
	return t.replaceFiles(files)
}

func (t *Table) countBytes() {
	for _, c := range slices.Sorted(maps.Keys(t.sums)) { // sorted to keep simulations deterministic
		if info, err := t.o.FS.Stat(path(t.o.Dir, t.o.Descriptor, c)); err == nil {
			t.bytes += info.Size
			if c != Data && c != Index {
				t.largestComponent = max(t.largestComponent, info.Size)
			}
		}
	}
}

// rebuildLookup rebuilds the summary and filter in one pass over Index.
func (t *Table) rebuildLookup(chance float64) error {
	keys := filterBuilder{f: newFilter(min(t.meta.Partitions(), t.o.Limits.filterKeys(chance)), chance)}
	s, n, interval := &summary{}, int64(0), intervalOf(t.o.Table)
	err := t.eachEntry(func(at int64, e *indexEntry, prefix uint64) error {
		s.sample(n, interval, t.o.Limits, prefix, e.key, at)
		keys.add(e.key)
		s.last = append(s.last[:0], e.key...)
		n++
		return nil
	})
	if err != nil {
		return err
	}
	t.filter, t.summary = keys.filter(), s
	return nil
}

// eachEntry scans the index and checks that its keys are in order.
func (t *Table) eachEntry(fn func(at int64, e *indexEntry, prefix uint64) error) error {
	var w window
	w.open(t.index, ReadOptions{Sequential: true})
	defer w.close()
	var e indexEntry
	var last []byte
	var lastPrefix uint64
	p := t.o.Partitioner
	for first := true; w.left() > 0; first = false {
		at := w.pos
		if err := readEntry(&w, &e, t.data.size); err != nil {
			return err
		}
		prefix := p.Prefix(e.key)
		if !first && compareKeys(p, lastPrefix, last, prefix, e.key) >= 0 {
			return t.index.corrupt(at, errIndexOrder)
		}
		lastPrefix, last = prefix, append(last[:0], e.key...)
		if err := fn(at, &e, prefix); err != nil {
			return err
		}
		w.seek(e.promoted + e.size)
	}
	return nil
}

// allRows returns a filter that selects everything.
func allRows() *row.Filter { return &row.Filter{Slices: row.AllRows()} }
