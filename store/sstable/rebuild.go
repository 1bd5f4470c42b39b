package sstable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"helenus/internal/vfs"
)

// rebuild repairs the components of a corrupt SSTable that can be derived from the others. Statistics and
// CompressionInfo are restored from their copies in Checksums.db, and Index is rebuilt from Data. A corrupt
// Checksums.db is removed, which makes the SSTable foreign. It returns the components it changed; the caller must then
// reopen the SSTable.
func rebuild(o OpenOptions) (rebuilt []Component, err error) {
	t := newOpener(o)
	defer func() { err = errors.Join(err, t.files.close()) }()
	t.layout, err = o.Descriptor.Version.layout()
	if err != nil {
		return nil, err
	}

	copied, err := t.files.readChecksums()
	if errors.Is(err, ErrCorrupt) {
		// Open computes new checksums, which would vouch for whatever the files contain. So Data must pass Cassandra's
		// checksums, and the components that have none are derived from it again.
		t.foreign = true
		if err := t.rebuildForeign(); err != nil {
			return nil, err
		}
		return []Component{Checksums}, o.FS.Remove(path(o.Dir, o.Descriptor, Checksums))
	}
	if err != nil {
		return nil, err
	}

	t.foreign = t.files.sums == nil
	if t.foreign {
		return []Component{Index}, t.rebuildForeign()
	}

	for _, c := range slices.Sorted(maps.Keys(copied)) {
		switch err := t.check(c); {
		case err == nil:
			continue
		case !errors.Is(err, ErrCorrupt):
			return nil, err
		}
		if err := vfs.WriteFile(o.FS, path(o.Dir, o.Descriptor, c), copied[c]); err != nil {
			return nil, err
		}
		rebuilt = append(rebuilt, c)
	}

	if err := t.check(Index); !errors.Is(err, ErrCorrupt) {
		return rebuilt, err
	}
	if err := t.rebuildIndex(); err != nil {
		return nil, fmt.Errorf("rebuild %s: %w", o.Descriptor.File(Index), err)
	}
	return append(rebuilt, Index), nil
}

// rebuildForeign rebuilds Index and removes Filter and Summary, which Open regenerates. Without checksums there is no
// way to tell which of the three is corrupt.
func (op opener) rebuildForeign() error {
	if err := op.files.sumAll(); err != nil {
		return err
	}
	if err := op.rebuildIndex(); err != nil {
		return err
	}
	for _, c := range []Component{Filter, Summary} {
		if err := op.opts.FS.Remove(op.files.path(c)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// checkDataVerifiable returns nil if any corruption in Data is certain to be detected, so that it is safe to rebuild
// other components from it. That is the case if every block has a checksum that is verified on each read. An
// uncompressed SSTable from Cassandra has none, so its whole Data file must match Digest.crc32 or CRC.db.
func (t *Table) checkDataVerifiable() error {
	if !t.foreign || t.info != nil {
		return nil
	}
	err := t.files.corrupt(Data, -1, errors.New("no checksum is available to verify it"))
	if _, ok := t.files.sums[Digest]; ok {
		err = t.checkDigest()
	}
	if _, ok := t.files.sums[CRC]; ok && err != nil {
		err = t.checkCRC()
	}
	return err
}

// check verifies one component. Statistics is verified by its internal checksums, because Cassandra's tools rewrite it.
func (op opener) check(c Component) error {
	if c == Index { // may be too large to load whole
		err := op.files.verifyFile(Index)
		if errors.Is(err, fs.ErrNotExist) {
			return op.files.corrupt(Index, -1, errors.New("missing"))
		}
		return err
	}
	b, err := op.files.read(c)
	if c == Statistics && b != nil {
		if _, err := decodeMeta(b, op.opts.Descriptor.Version, op.layout); err != nil {
			return op.files.corrupt(Statistics, -1, err)
		}
		return nil
	}
	return err
}

// rebuildIndex regenerates Index.db from Data, identical to what the original writer produced.
func (op opener) rebuildIndex() (err error) {
	if err := op.readMeta(); err != nil {
		return err
	}
	op.data, err = op.files.openFile(Data)
	if err != nil {
		return err
	}
	if err := op.readCompression(); err != nil {
		return err
	}

	op.data.sums = op.files.sums[Data]
	if op.info == nil {
		op.data.blockSize = op.data.sums.block
	}
	if err := op.checkDataVerifiable(); err != nil {
		return err
	}

	name := op.files.path(Index)
	out, err := createFile(op.opts.FS, name+".tmp", op.opts.Descriptor, Index)
	if err != nil {
		return err
	}
	if err = op.writeIndex(out); err == nil {
		op.files.sums[Index], err = out.finish()
	}
	out.close()
	if err != nil {
		return errors.Join(err, op.opts.FS.Remove(name+".tmp"))
	}

	if err := op.opts.FS.Rename(name+".tmp", name); err != nil {
		return err
	}
	if err := op.opts.FS.SyncDir(op.opts.Dir); err != nil {
		return err
	}
	return op.replaceFiles(nil)
}

// writeIndex writes the index entries of all partitions in Data.
func (op opener) writeIndex(out *componentWriter) error {
	w := &Writer{
		opts:   WriterOptions{ColumnIndexBytes: cmp.Or(op.opts.ColumnIndexBytes, int(indexBlockWidthBase))},
		layout: op.layout,
	}

	count := int64(0)
	err := op.eachPartition(func(p *partition) error {
		count++
		w.block.start(p.window.pos - p.start)
		for {
			u, err := p.Next()
			if err != nil {
				return err
			}
			if u == nil {
				break
			}
			w.block.add(u, p.window.pos-p.start, w)
		}

		w.block.end(p.window.pos-p.start+1, w)
		w.entry = appendUvint(appendBlock16(w.entry[:0], p.key), uint64(p.start))
		w.entry = w.block.appendPromoted(w.entry, op.layout, p.deletion)
		out.write(w.entry)
		return out.err
	})
	if err != nil {
		return err
	}

	if want := op.meta.Partitions(); op.foreign && count != want {
		return op.files.corrupt(Data, -1, fmt.Errorf("found %d partitions, expected %d", count, want))
	}
	return nil
}

// eachPartition scans Data without using Index. fn must read each partition to its end.
func (t *Table) eachPartition(fn func(p *partition) error) error {
	p := t.newPartition()
	p.window.open(t.data, ReadOptions{Sequential: true})
	defer p.release()
	// The next partition starts one byte later, because the end-of-partition flag has been peeked but not consumed.
	for at := int64(0); at < t.data.size; at = p.window.pos + 1 {
		if err := p.openAt(t.bound.Load(), &indexEntry{dataPos: at}, 0, allRows()); err != nil {
			return err
		}
		if err := fn(p); err != nil {
			return err
		}
	}
	return nil
}

// replaceFiles atomically replaces each of the given components, and then updates Checksums.db.
func (op opener) replaceFiles(files map[Component][]byte) error {
	for _, c := range slices.Sorted(maps.Keys(files)) {
		if err := vfs.WriteFile(op.opts.FS, op.files.path(c), files[c]); err != nil {
			return err
		}
		w := newSumWriter(c)
		w.add(files[c])
		op.files.sums[c] = w.finish()
	}
	if op.foreign {
		return nil // adopt writes the checksums after it has verified the rest
	}
	return op.writeChecksums()
}

func (op opener) writeChecksums() error {
	copied := componentCopies{}
	for c := range op.files.sums {
		if !isCopied(c) {
			continue
		}
		b, err := vfs.ReadFile(op.opts.FS, op.files.path(c), op.opts.Limits.component())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		copied[c] = b
	}
	b := op.files.sums.encode(copied)
	if err := op.opts.Limits.checkComponent(op.opts.Descriptor, Checksums, int64(len(b))); err != nil {
		// Report this as corruption, so that only this SSTable is unusable and the node still starts.
		return op.files.corrupt(Checksums, -1, err)
	}
	if err := vfs.WriteFile(op.opts.FS, op.files.path(Checksums), b); err != nil || op.index == nil {
		return err
	}
	// The SSTable is open, and its checksums were all loaded in order to write them. Page them from the new file.
	if err := op.files.openChecksums(); err != nil {
		return err
	}
	return op.useChecksums()
}
