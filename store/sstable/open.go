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

// opener is a Table that is being opened or rebuilt, and that no other goroutine can see yet. Its methods set the
// Table's fields without synchronization and may rewrite components, which the methods of a shared Table must not do.
type opener struct{ *Table }

func newOpener(o OpenOptions) opener {
	t := &Table{opts: o}
	t.fs.FS = o.FS
	t.opts.FS = &t.fs
	t.files = componentSet{opts: &t.opts, lastCacheKey: cache.Key{File: o.Cache.NextFile()}}
	t.refs.Store(1)
	return opener{t}
}

func open(o OpenOptions) (*Table, error) {
	t := newOpener(o)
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

func (op opener) open() error {
	if err := op.files.openChecksums(); err != nil {
		return err
	}
	if err := op.openRows(); err != nil {
		return err
	}
	if err := op.readLookup(); err != nil {
		return err
	}
	if op.foreign && op.opts.Unverified {
		return nil
	}
	if op.foreign {
		return op.adopt()
	}
	return op.files.forgetAbsent()
}

// openRows opens the components needed for a sequential scan. The SSTable is foreign if no checksums are loaded.
func (op opener) openRows() (err error) {
	v := op.opts.Descriptor.Version
	if op.opts.ReadOnly {
		op.layout, err = v.readOnlyLayout()
	} else {
		op.layout, err = v.layout()
	}
	if err != nil {
		return err
	}

	if err := op.readMeta(); err != nil {
		return err
	}
	op.data, err = op.files.openFile(Data)
	if err != nil {
		return err
	}

	if op.layout.trie {
		op.index = op.files.residentFile(Index, nil)
	} else {
		op.index, err = op.files.openFile(Index)
		if err != nil {
			return err
		}
	}

	op.foreign = op.files.sums == nil
	if op.foreign {
		if err := op.files.sumAll(); err != nil {
			return err
		}
	}

	if err := op.readCompression(); err != nil {
		return err
	}
	if op.foreign && op.opts.Unverified {
		err = op.useCRC()
	} else {
		err = op.useChecksums()
	}

	if err == nil && op.layout.cassandra3 {
		op.freezeUDTs()
		err = op.useSchema()
	}
	return err
}

// useChecksums makes reads of Data and Index use l.files.sums.
func (op opener) useChecksums() error {
	op.index.sums, op.data.sums = op.files.sums[Index], op.files.sums[Data]
	op.index.blockSize = op.index.sums.block
	if op.info == nil {
		op.data.blockSize = op.data.sums.block
	}
	for _, f := range []*blockFile{op.data, op.index} {
		if c := f.sums.bytes; c != f.stored {
			return f.corrupt(min(f.stored, c), fmt.Errorf("file is %d bytes, expected %d", f.stored, c))
		}
	}
	return nil
}

// readMeta reads Statistics.db. It ignores a mismatch with Checksums.db and relies on the file's internal checksums,
// because Cassandra's offline tools rewrite this file without updating Checksums.db.
func (op opener) readMeta() error {
	b, err := op.files.read(Statistics)
	if b == nil {
		return cmp.Or(err, op.files.corrupt(Statistics, -1, errors.New("missing")))
	}
	op.meta, err = decodeMeta(b, op.opts.Descriptor.Version, op.layout)
	if err != nil {
		return op.files.corrupt(Statistics, -1, err)
	}
	op.level.Store(op.meta.Level)
	op.repaired.Store(op.meta.RepairedAt)
	op.pending.Store(op.meta.PendingRepair != [16]byte{})
	if strings.HasSuffix(op.meta.Partitioner, ".LocalPartitioner") {
		return errors.New("it belongs to a secondary index of Cassandra: leave it out, because Helenus builds " +
			"indexes from the table's SSTables")
	}
	if op.opts.Partitioner == nil {
		op.opts.Partitioner, err = token.ByName(op.meta.Partitioner)
		if err != nil {
			return err
		}
	}
	if name := op.meta.Partitioner; name != op.opts.Partitioner.Name() {
		return fmt.Errorf("SSTable uses partitioner %s, expected %s", name, op.opts.Partitioner.Name())
	}
	if op.layout.cassandra3 {
		return nil // The header may be wrong, so openRows first calls freezeUDTs.
	}
	return op.useSchema()
}

// useSchema maps the file's columns to the schema of the options, or to the one that the header describes.
func (op opener) useSchema() (err error) {
	if op.opts.Table == nil {
		op.opts.Table, err = op.meta.header.schema()
		if err != nil {
			return op.files.corrupt(Statistics, -1, err)
		}
	}
	return op.SetSchema(op.opts.Table)
}

func (op opener) readCompression() error {
	file, err := op.files.openPaged(CompressionInfo)
	if err != nil || file == nil {
		return err
	}
	f, d := op.data, file.decoderAt(0, compressionHeadMax)
	op.info, err = decodeCompression(d, file.size, op.layout)
	if err != nil {
		return file.invalid(int64(d.at), err)
	}
	op.info.file = file
	if at := op.files.compressionCopy; at.to > 0 {
		file.backup = io.NewSectionReader(op.files.reopened(Checksums), at.from, at.to-at.from)
	}
	if op.info.dataBytes == 0 {
		return op.files.corrupt(CompressionInfo, -1, errShort)
	}
	f.info = op.info
	f.size = op.info.dataBytes
	f.blockSize = int64(op.info.ChunkBytes)
	f.codec, err = op.info.codec()
	if err != nil {
		return op.files.corrupt(CompressionInfo, -1, err)
	}
	return nil
}

// readLookup opens the summary and filter, and rebuilds them if they are missing or corrupt.
func (op opener) readLookup() error {
	op.files.countBytes()
	if op.layout.trie {
		op.summary = &summary{first: op.newKeyBound(op.meta.FirstKey), last: op.newKeyBound(op.meta.LastKey)}
		return nil
	}
	var missing []Component
	for _, c := range []Component{Filter, Summary} {
		if c == Filter && op.layout.cassandra3 {
			continue
		}
		found, err := op.openLookup(c, nil)
		if err != nil && !errors.Is(err, ErrCorrupt) {
			return err
		}
		if !found && (c == Summary || op.meta.FilterChance < 1) {
			missing = append(missing, c)
		}
	}
	op.rebuilt = missing

	// Cassandra's summary has no chunk index.
	isAdopted := op.foreign && !op.opts.ReadOnly
	if isAdopted && !slices.Contains(missing, Summary) && op.summary.chunks.count == 0 &&
		op.data.size > op.data.blockSize {
		missing = append(slices.Clip(missing), Summary)
	}
	if len(missing) == 0 {
		return nil
	}

	if !op.foreign {
		if _, err := op.files.readChecksums(); err != nil {
			return err
		}
	}
	files, err := op.rebuildLookup(missing)
	if err != nil {
		return err
	}
	if !op.opts.ReadOnly {
		if err := op.replaceFiles(files); err != nil {
			return err
		}
		files = nil
		op.files.countBytes()
	}

	for _, c := range missing {
		if _, err := op.openLookup(c, files[c]); err != nil {
			return err
		}
	}
	return nil
}

// openLookup opens the filter or the summary, from content if that is not nil. It reports whether it succeeded.
func (op opener) openLookup(c Component, content []byte) (found bool, err error) {
	var file *blockFile
	if content != nil {
		file = op.files.residentFile(c, content)
	} else if file, err = op.files.openPaged(c); file == nil {
		return false, err
	}
	if c == Filter {
		op.filter, err = openFilter(file)
	} else {
		op.summary, err = op.openSummary(file)
	}
	return err == nil, err
}

// rebuildLookup returns new contents for the filter, the summary or both, from one pass over Index.
func (op opener) rebuildLookup(wanted []Component) (map[Component][]byte, error) {
	var keys filterBuilder
	if slices.Contains(wanted, Filter) {
		chance := op.meta.FilterChance
		keys.bloom = newFilter(min(op.meta.Partitions(), op.opts.Limits.filterKeys(chance)), chance)
	}
	s := &summaryBuilder{chunks: chunkIndexBuilder{chunkBytes: op.data.blockSize}}
	n := int64(0)
	interval := intervalOf(op.opts.Table)
	err := op.eachEntry(func(at int64, e *indexEntry, prefix uint64) error {
		s.sample(n, interval, op.opts.Limits, row.Key{Prefix: prefix, Bytes: e.key}, at, e.dataPos)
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
		files[Summary] = s.encode(op.opts.Table)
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
	p := t.opts.Partitioner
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
