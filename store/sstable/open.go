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

func (t loader) open() error {
	if err := t.files.openChecksums(); err != nil {
		return err
	}
	if err := t.openRows(); err != nil {
		return err
	}
	if err := t.readLookup(); err != nil {
		return err
	}
	if t.foreign && t.o.Unverified {
		return nil
	}
	if t.foreign {
		return t.adopt()
	}
	return t.files.forgetAbsent()
}

// openRows opens the components needed for a sequential scan. The SSTable is foreign if no checksums are loaded.
func (t loader) openRows() (err error) {
	v := t.o.Descriptor.Version
	if t.o.ReadOnly {
		t.layout, err = v.readOnlyLayout()
	} else {
		t.layout, err = v.layout()
	}
	if err != nil {
		return err
	}

	if err := t.readMeta(); err != nil {
		return err
	}
	if t.data, err = t.files.openFile(Data); err != nil {
		return err
	}

	if t.layout.trie {
		t.index = t.files.residentFile(Index, nil)
	} else if t.index, err = t.files.openFile(Index); err != nil {
		return err
	}

	if t.foreign = t.files.sums == nil; t.foreign {
		if err := t.files.sumAll(); err != nil {
			return err
		}
	}

	if err := t.readCompression(); err != nil {
		return err
	}
	if t.foreign && t.o.Unverified {
		err = t.useCRC()
	} else {
		err = t.useChecksums()
	}

	if err == nil && t.layout.cassandra3 {
		t.freezeUDTs()
		err = t.useSchema()
	}
	return err
}

// useChecksums makes reads of Data and Index use t.files.sums.
func (t loader) useChecksums() error {
	t.index.sums, t.data.sums = t.files.sums[Index], t.files.sums[Data]
	t.index.blockSize = t.index.sums.block
	if t.info == nil {
		t.data.blockSize = t.data.sums.block
	}
	for _, f := range []*blockFile{t.data, t.index} {
		if c := f.sums.bytes; c != f.stored {
			return f.corrupt(min(f.stored, c), fmt.Errorf("file is %d bytes, expected %d", f.stored, c))
		}
	}
	return nil
}

// readMeta reads Statistics.db. It ignores a mismatch with Checksums.db and relies on the file's internal checksums,
// because Cassandra's offline tools rewrite this file without updating Checksums.db.
func (t loader) readMeta() error {
	b, err := t.files.read(Statistics)
	if b == nil {
		return cmp.Or(err, t.files.corrupt(Statistics, -1, errors.New("missing")))
	}
	if t.meta, err = decodeMeta(b, t.o.Descriptor.Version, t.layout); err != nil {
		return t.files.corrupt(Statistics, -1, err)
	}
	t.level.Store(t.meta.Level)
	t.repaired.Store(t.meta.RepairedAt)
	t.pending.Store(t.meta.PendingRepair != [16]byte{})
	if strings.HasSuffix(t.meta.Partitioner, ".LocalPartitioner") {
		return errors.New("it belongs to a secondary index of Cassandra: leave it out, because Helenus builds " +
			"indexes from the table's SSTables")
	}
	if t.o.Partitioner == nil {
		if t.o.Partitioner, err = token.ByName(t.meta.Partitioner); err != nil {
			return err
		}
	}
	if name := t.meta.Partitioner; name != t.o.Partitioner.Name() {
		return fmt.Errorf("SSTable uses partitioner %s, expected %s", name, t.o.Partitioner.Name())
	}
	if t.layout.cassandra3 {
		return nil // The header may be wrong, so openRows first calls freezeUDTs.
	}
	return t.useSchema()
}

// useSchema maps the file's columns to the schema of the options, or to the one that the header describes.
func (t loader) useSchema() (err error) {
	if t.o.Table == nil {
		if t.o.Table, err = t.meta.header.schema(); err != nil {
			return t.files.corrupt(Statistics, -1, err)
		}
	}
	return t.SetSchema(t.o.Table)
}

func (t loader) readCompression() error {
	file, err := t.files.openPaged(CompressionInfo)
	if err != nil || file == nil {
		return err
	}
	f, d := t.data, file.decoderAt(0, compressionHeadMax)
	if t.info, err = decodeCompression(d, file.size, t.layout); err != nil {
		return file.invalid(int64(d.at), err)
	}
	t.info.file = file
	if at := t.files.compressionCopy; at.to > 0 {
		file.backup = io.NewSectionReader(t.files.reopened(Checksums), at.from, at.to-at.from)
	}
	if t.info.dataBytes == 0 {
		return t.files.corrupt(CompressionInfo, -1, errShort)
	}
	f.info = t.info
	f.size = t.info.dataBytes
	f.blockSize = int64(t.info.ChunkBytes)
	if f.codec, err = t.info.codec(); err != nil {
		return t.files.corrupt(CompressionInfo, -1, err)
	}
	return nil
}

// readLookup opens the summary and filter, and rebuilds them if they are missing or corrupt.
func (t loader) readLookup() error {
	t.files.countBytes()
	if t.layout.trie {
		t.summary = &summary{first: t.meta.FirstKey, last: t.meta.LastKey}
		return nil
	}
	var missing []Component
	for _, c := range []Component{Filter, Summary} {
		if c == Filter && t.layout.cassandra3 {
			continue
		}
		found, err := t.openLookup(c, nil)
		if err != nil && !errors.Is(err, ErrCorrupt) {
			return err
		}
		if !found && (c == Summary || t.meta.FilterChance < 1) {
			missing = append(missing, c)
		}
	}
	t.rebuilt = missing

	// Cassandra's summary has no chunk index.
	isAdopted := t.foreign && !t.o.ReadOnly
	if isAdopted && !slices.Contains(missing, Summary) && t.summary.chunks.count == 0 && t.data.size > t.data.blockSize {
		missing = append(slices.Clip(missing), Summary)
	}
	if len(missing) == 0 {
		return nil
	}

	if !t.foreign {
		if _, err := t.files.readChecksums(); err != nil {
			return err
		}
	}
	files, err := t.rebuildLookup(missing)
	if err != nil {
		return err
	}
	if !t.o.ReadOnly {
		if err := t.replaceFiles(files); err != nil {
			return err
		}
		files = nil
		t.files.countBytes()
	}

	for _, c := range missing {
		if _, err := t.openLookup(c, files[c]); err != nil {
			return err
		}
	}
	return nil
}

// openLookup opens the filter or the summary, from content if that is not nil. It reports whether it succeeded.
func (t loader) openLookup(c Component, content []byte) (found bool, err error) {
	var file *blockFile
	if content != nil {
		file = t.files.residentFile(c, content)
	} else if file, err = t.files.openPaged(c); file == nil {
		return false, err
	}
	if c == Filter {
		t.filter, err = openFilter(file)
	} else {
		t.summary, err = t.openSummary(file)
	}
	return err == nil, err
}

// rebuildLookup returns new contents for the filter, the summary or both, from one pass over Index.
func (t loader) rebuildLookup(wanted []Component) (map[Component][]byte, error) {
	var keys filterBuilder
	if slices.Contains(wanted, Filter) {
		chance := t.meta.FilterChance
		keys.f = newFilter(min(t.meta.Partitions(), t.o.Limits.filterKeys(chance)), chance)
	}
	s := &summaryBuilder{chunks: chunkIndexBuilder{chunkBytes: t.data.blockSize}}
	n := int64(0)
	interval := intervalOf(t.o.Table)
	err := t.eachEntry(func(at int64, e *indexEntry, prefix uint64) error {
		s.sample(n, interval, t.o.Limits, row.Key{Prefix: prefix, Bytes: e.key}, at, e.dataPos)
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
		files[Summary] = s.encode(t.o.Table)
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
		lastPrefix, last = prefix, append(last[:0], e.key...)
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
