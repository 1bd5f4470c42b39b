package sstable

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"helenus/internal/token"
	"helenus/store/cache"
	"helenus/store/row"
)

// Open opens an SSTable. It reads the statistics and the headers of the other components, and verifies them against
// Checksums.db. A foreign SSTable, which lacks that file, is verified in full and then gets one. Corrupt components are
// rebuilt where possible; see rebuild. Corruption in the parts that Open does not read fails only the reads that reach
// it.
//
// An SSTable whose version is not Native can only be opened read-only, and has no Excerpt. In version da, every read
// scans Data from its start, and must be forward.
func Open(o OpenOptions) (*Table, error) {
	if o.Keys == nil {
		o.Keys = o.Cache
	}
	o.ReadOnly = o.ReadOnly || o.Unverified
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

// loader is a Table that is being opened or rebuilt, and that no other goroutine can see yet. Its methods set the
// Table's fields without synchronization and may rewrite components, which the methods of a shared Table must not do.
type loader struct{ *Table }

func newLoader(o OpenOptions) loader {
	t := &Table{o: o}
	t.fs.FS = o.FS
	t.o.FS = &t.fs
	t.files = componentSet{o: &t.o, lastCacheKey: cache.Key{File: o.Cache.NextFile()}}
	t.refs.Store(1)
	return loader{t}
}

func open(o OpenOptions) (*Table, error) {
	t := newLoader(o)
	t.segmentCacheID = o.Keys.NextFile()
	if err := t.open(); err != nil {
		return nil, errors.Join(err, t.files.close())
	}
	for _, f := range t.files.opened {
		f.onError = t.ReportCorruption
	}
	if t.files.sizeErr != nil {
		t.ReportCorruption(t.files.sizeErr)
	}
	return t.Table, nil
}

func (l loader) open() error {
	if err := l.files.openChecksums(); err != nil {
		return err
	}
	if err := l.openRows(); err != nil {
		return err
	}
	if err := l.readLookup(); err != nil {
		return err
	}
	if l.foreign && l.o.Unverified {
		return nil
	}
	if l.foreign {
		return l.adopt()
	}
	return l.files.forgetAbsent()
}

// openRows opens the components needed for a sequential scan. The SSTable is foreign if no checksums are loaded.
func (l loader) openRows() (err error) {
	v := l.o.Descriptor.Version
	if l.o.ReadOnly {
		l.layout, err = v.readOnlyLayout()
	} else {
		l.layout, err = v.layout()
	}
	if err != nil {
		return err
	}

	if err := l.readMeta(); err != nil {
		return err
	}
	if l.data, err = l.files.openFile(Data); err != nil {
		return err
	}

	if l.layout.trie {
		l.index = l.files.residentFile(Index, nil)
	} else if l.index, err = l.files.openFile(Index); err != nil {
		return err
	}

	if l.foreign = l.files.sums == nil; l.foreign {
		if err := l.files.sumAll(); err != nil {
			return err
		}
	}

	if err := l.readCompression(); err != nil {
		return err
	}
	if l.foreign && l.o.Unverified {
		err = l.useCRC()
	} else {
		err = l.useChecksums()
	}

	if err == nil && l.layout.cassandra3 {
		l.freezeUDTs()
		err = l.useSchema()
	}
	return err
}

// useChecksums makes reads of Data and Index use l.files.sums.
func (l loader) useChecksums() error {
	l.index.sums, l.data.sums = l.files.sums[Index], l.files.sums[Data]
	l.index.blockSize = l.index.sums.block
	if l.info == nil {
		l.data.blockSize = l.data.sums.block
	}
	for _, f := range []*blockFile{l.data, l.index} {
		if c := f.sums.bytes; c != f.stored {
			return f.corrupt(min(f.stored, c), fmt.Errorf("file is %d bytes, expected %d", f.stored, c))
		}
	}
	return nil
}

// readMeta reads Statistics.db. It ignores a mismatch with Checksums.db and relies on the file's internal checksums,
// because Cassandra's offline tools rewrite this file without updating Checksums.db.
func (l loader) readMeta() error {
	b, err := l.files.read(Statistics)
	if b == nil {
		return cmp.Or(err, l.files.corrupt(Statistics, -1, errors.New("missing")))
	}
	if l.meta, err = decodeMeta(b, l.o.Descriptor.Version, l.layout); err != nil {
		return l.files.corrupt(Statistics, -1, err)
	}
	l.level.Store(l.meta.Level)
	l.repaired.Store(l.meta.RepairedAt)
	l.pending.Store(l.meta.PendingRepair != [16]byte{})
	if strings.HasSuffix(l.meta.Partitioner, ".LocalPartitioner") {
		return errors.New("it belongs to a secondary index of Cassandra: leave it out, because Helenus builds " +
			"indexes from the table's SSTables")
	}
	if l.o.Partitioner == nil {
		if l.o.Partitioner, err = token.ByName(l.meta.Partitioner); err != nil {
			return err
		}
	}
	if name := l.meta.Partitioner; name != l.o.Partitioner.Name() {
		return fmt.Errorf("SSTable uses partitioner %s, expected %s", name, l.o.Partitioner.Name())
	}
	if l.layout.cassandra3 {
		return nil // The header may be wrong, so openRows first calls freezeUDTs.
	}
	return l.useSchema()
}

// useSchema maps the file's columns to the schema of the options, or to the one that the header describes.
func (l loader) useSchema() (err error) {
	if l.o.Table == nil {
		if l.o.Table, err = l.meta.header.schema(); err != nil {
			return l.files.corrupt(Statistics, -1, err)
		}
	}
	return l.SetSchema(l.o.Table)
}

func (l loader) readCompression() error {
	file, err := l.files.openPaged(CompressionInfo)
	if err != nil || file == nil {
		return err
	}
	f, d := l.data, file.decoderAt(0, compressionHeadMax)
	if l.info, err = decodeCompression(d, file.size, l.layout); err != nil {
		return file.invalid(int64(d.at), err)
	}
	l.info.file = file
	if at := l.files.compressionCopy; at.to > 0 {
		file.backup = io.NewSectionReader(l.files.reopened(Checksums), at.from, at.to-at.from)
	}
	if l.info.dataBytes == 0 {
		return l.files.corrupt(CompressionInfo, -1, errShort)
	}
	f.info = l.info
	f.size = l.info.dataBytes
	f.blockSize = int64(l.info.ChunkBytes)
	if f.codec, err = l.info.codec(); err != nil {
		return l.files.corrupt(CompressionInfo, -1, err)
	}
	return nil
}

// readLookup opens the summary and filter, and rebuilds them if they are missing or corrupt.
func (l loader) readLookup() error {
	l.files.countBytes()
	if l.layout.trie {
		l.summary = &summary{first: l.meta.FirstKey, last: l.meta.LastKey}
		return nil
	}
	var missing []Component
	for _, c := range []Component{Filter, Summary} {
		if c == Filter && l.layout.cassandra3 {
			continue
		}
		found, err := l.openLookup(c, nil)
		if err != nil && !errors.Is(err, ErrCorrupt) {
			return err
		}
		if !found && (c == Summary || l.meta.FilterChance < 1) {
			missing = append(missing, c)
		}
	}
	l.rebuilt = missing

	// Cassandra's summary has no chunk index.
	isAdopted := l.foreign && !l.o.ReadOnly
	if isAdopted && !slices.Contains(missing, Summary) && l.summary.chunks.count == 0 &&
		l.data.size > l.data.blockSize {
		missing = append(slices.Clip(missing), Summary)
	}
	if len(missing) == 0 {
		return nil
	}

	if !l.foreign {
		if _, err := l.files.readChecksums(); err != nil {
			return err
		}
	}
	files, err := l.rebuildLookup(missing)
	if err != nil {
		return err
	}
	if !l.o.ReadOnly {
		if err := l.replaceFiles(files); err != nil {
			return err
		}
		files = nil
		l.files.countBytes()
	}

	for _, c := range missing {
		if _, err := l.openLookup(c, files[c]); err != nil {
			return err
		}
	}
	return nil
}

// openLookup opens the filter or the summary, from content if that is not nil. It reports whether it succeeded.
func (l loader) openLookup(c Component, content []byte) (found bool, err error) {
	var file *blockFile
	if content != nil {
		file = l.files.residentFile(c, content)
	} else if file, err = l.files.openPaged(c); file == nil {
		return false, err
	}
	if c == Filter {
		l.filter, err = openFilter(file)
	} else {
		l.summary, err = l.openSummary(file)
	}
	return err == nil, err
}

// rebuildLookup returns new contents for the filter, the summary or both, from one pass over Index.
func (l loader) rebuildLookup(wanted []Component) (map[Component][]byte, error) {
	var keys filterBuilder
	if slices.Contains(wanted, Filter) {
		chance := l.meta.FilterChance
		keys.f = newFilter(min(l.meta.Partitions(), l.o.Limits.filterKeys(chance)), chance)
	}
	s := &summaryBuilder{chunks: chunkIndexBuilder{chunkBytes: l.data.blockSize}}
	n := int64(0)
	interval := intervalOf(l.o.Table)
	err := l.eachEntry(func(at int64, e *indexEntry, prefix uint64) error {
		s.sample(n, interval, l.o.Limits, row.Key{Prefix: prefix, Bytes: e.key}, at, e.dataPos)
		keys.add(e.key)
		s.last = append(s.last[:0], e.key...)
		n++
		return nil
	})
	files := map[Component][]byte{}
	if f := keys.filter(); f != nil {
		files[Filter] = f.append(nil)
	}
	if slices.Contains(wanted, Summary) {
		files[Summary] = s.encode(l.o.Table)
	}
	return files, err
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
		lastPrefix = prefix
		last = append(last[:0], e.key...)
		if err := fn(at, &e, prefix); err != nil {
			return err
		}
		w.seek(e.promoted + e.size)
	}
	return nil
}

// allRows selects everything, with large rows in pieces.
func allRows() *row.Filter { return &row.Filter{Slices: row.AllRows(), PieceBytes: row.PieceBytes} }

// noRows selects only the header of a partition, with a large static row in pieces.
func noRows() *row.Filter { return &row.Filter{PieceBytes: row.PieceBytes} }
