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
	t := newLoader(o)
	defer func() { err = errors.Join(err, t.files.close()) }()
	if t.layout, err = o.Descriptor.Version.layout(); err != nil {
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

	if t.foreign = t.files.sums == nil; t.foreign {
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
func (l loader) rebuildForeign() error {
	if err := l.files.sumAll(); err != nil {
		return err
	}
	if err := l.rebuildIndex(); err != nil {
		return err
	}
	for _, c := range []Component{Filter, Summary} {
		if err := l.o.FS.Remove(l.files.path(c)); err != nil && !errors.Is(err, fs.ErrNotExist) {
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
func (l loader) check(c Component) error {
	if c == Index { // may be too large to load whole
		err := l.files.verifyFile(Index)
		if errors.Is(err, fs.ErrNotExist) {
			return l.files.corrupt(Index, -1, errors.New("missing"))
		}
		return err
	}
	b, err := l.files.read(c)
	if c == Statistics && b != nil {
		if _, err := decodeMeta(b, l.o.Descriptor.Version, l.layout); err != nil {
			return l.files.corrupt(Statistics, -1, err)
		}
		return nil
	}
	return err
}

// rebuildIndex regenerates Index.db from Data, identical to what the original writer produced.
func (l loader) rebuildIndex() (err error) {
	if err := l.readMeta(); err != nil {
		return err
	}
	if l.data, err = l.files.openFile(Data); err != nil {
		return err
	}
	if err := l.readCompression(); err != nil {
		return err
	}

	l.data.sums = l.files.sums[Data]
	if l.info == nil {
		l.data.blockSize = l.data.sums.block
	}
	if err := l.checkDataVerifiable(); err != nil {
		return err
	}

	name := l.files.path(Index)
	out, err := createFile(l.o.FS, name+".tmp", l.o.Descriptor, Index)
	if err != nil {
		return err
	}
	if err = l.writeIndex(out); err == nil {
		l.files.sums[Index], err = out.finish()
	}
	out.close()
	if err != nil {
		return errors.Join(err, l.o.FS.Remove(name+".tmp"))
	}

	if err := l.o.FS.Rename(name+".tmp", name); err != nil {
		return err
	}
	if err := l.o.FS.SyncDir(l.o.Dir); err != nil {
		return err
	}
	return l.replaceFiles(nil)
}

// writeIndex writes the index entries of all partitions in Data.
func (l loader) writeIndex(out *componentWriter) error {
	w := &Writer{
		o:      WriterOptions{ColumnIndexBytes: cmp.Or(l.o.ColumnIndexBytes, int(indexBlockWidthBase))},
		layout: l.layout,
	}

	count := int64(0)
	err := l.eachPartition(func(p *partition) error {
		count++
		w.block.start(p.w.pos - p.start)
		for {
			u, err := p.Next()
			if err != nil {
				return err
			}
			if u == nil {
				break
			}
			w.block.add(u, p.w.pos-p.start, w)
		}

		w.block.end(p.w.pos-p.start+1, w)
		w.entry = appendUvint(appendBlock16(w.entry[:0], p.key), uint64(p.start))
		w.entry = w.block.appendPromoted(w.entry, l.layout, p.deletion)
		out.write(w.entry)
		return out.err
	})
	if err != nil {
		return err
	}

	if want := l.meta.Partitions(); l.foreign && count != want {
		return l.files.corrupt(Data, -1, fmt.Errorf("found %d partitions, expected %d", count, want))
	}
	return nil
}

// eachPartition scans Data without using Index. fn must read each partition to its end.
func (t *Table) eachPartition(fn func(p *partition) error) error {
	p := t.newPartition()
	p.w.open(t.data, ReadOptions{Sequential: true})
	defer p.release()
	// The next partition starts one byte later, because the end-of-partition flag has been peeked but not consumed.
	for at := int64(0); at < t.data.size; at = p.w.pos + 1 {
		if err := p.openAt(t.view.Load(), &indexEntry{dataPos: at}, 0, allRows()); err != nil {
			return err
		}
		if err := fn(p); err != nil {
			return err
		}
	}
	return nil
}

// replaceFiles atomically replaces each of the given components, and then updates Checksums.db.
func (l loader) replaceFiles(files map[Component][]byte) error {
	for _, c := range slices.Sorted(maps.Keys(files)) {
		if err := vfs.WriteFile(l.o.FS, l.files.path(c), files[c]); err != nil {
			return err
		}
		w := newSumWriter(c)
		w.add(files[c])
		l.files.sums[c] = w.finish()
	}
	if l.foreign {
		return nil // adopt writes the checksums after it has verified the rest
	}
	return l.writeChecksums()
}

func (l loader) writeChecksums() error {
	copied := componentCopies{}
	for c := range l.files.sums {
		if !isCopied(c) {
			continue
		}
		b, err := vfs.ReadFile(l.o.FS, l.files.path(c), l.o.Limits.component())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		copied[c] = b
	}
	b := l.files.sums.encode(copied)
	if err := l.o.Limits.checkComponent(l.o.Descriptor, Checksums, int64(len(b))); err != nil {
		// Report this as corruption, so that only this SSTable is unusable and the node still starts.
		return l.files.corrupt(Checksums, -1, err)
	}
	if err := vfs.WriteFile(l.o.FS, l.files.path(Checksums), b); err != nil || l.index == nil {
		return err
	}
	// The SSTable is open, and its checksums were all loaded in order to write them. Page them from the new file.
	if err := l.files.openChecksums(); err != nil {
		return err
	}
	return l.useChecksums()
}
