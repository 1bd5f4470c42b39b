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
func (t loader) rebuildForeign() error {
	if err := t.files.sumAll(); err != nil {
		return err
	}
	if err := t.rebuildIndex(); err != nil {
		return err
	}
	for _, c := range []Component{Filter, Summary} {
		if err := t.o.FS.Remove(t.files.path(c)); err != nil && !errors.Is(err, fs.ErrNotExist) {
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
func (t loader) check(c Component) error {
	if c == Index { // may be too large to load whole
		err := t.files.verifyFile(Index)
		if errors.Is(err, fs.ErrNotExist) {
			return t.files.corrupt(Index, -1, errors.New("missing"))
		}
		return err
	}
	b, err := t.files.read(c)
	if c == Statistics && b != nil {
		if _, err := decodeMeta(b, t.o.Descriptor.Version, t.layout); err != nil {
			return t.files.corrupt(Statistics, -1, err)
		}
		return nil
	}
	return err
}

// rebuildIndex regenerates Index.db from Data, identical to what the original writer produced.
func (t loader) rebuildIndex() (err error) {
	if err := t.readMeta(); err != nil {
		return err
	}
	if t.data, err = t.files.openFile(Data); err != nil {
		return err
	}
	if err := t.readCompression(); err != nil {
		return err
	}

	t.data.sums = t.files.sums[Data]
	if t.info == nil {
		t.data.blockSize = t.data.sums.block
	}
	if err := t.checkDataVerifiable(); err != nil {
		return err
	}

	name := t.files.path(Index)
	out, err := createFile(t.o.FS, name+".tmp", t.o.Descriptor, Index)
	if err != nil {
		return err
	}
	if err = t.writeIndex(out); err == nil {
		t.files.sums[Index], err = out.finish()
	}
	out.close()
	if err != nil {
		return errors.Join(err, t.o.FS.Remove(name+".tmp"))
	}

	if err := t.o.FS.Rename(name+".tmp", name); err != nil {
		return err
	}
	if err := t.o.FS.SyncDir(t.o.Dir); err != nil {
		return err
	}
	return t.replaceFiles(nil)
}

// writeIndex writes the index entries of all partitions in Data.
func (t loader) writeIndex(out *componentWriter) error {
	w := &Writer{
		o:      WriterOptions{ColumnIndexBytes: cmp.Or(t.o.ColumnIndexBytes, int(indexBlockWidthBase))},
		layout: t.layout,
	}

	count := int64(0)
	err := t.eachPartition(func(p *partition) error {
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
		w.entry = w.block.appendPromoted(w.entry, t.layout, p.deletion)
		out.write(w.entry)
		return out.err
	})
	if err != nil {
		return err
	}

	if want := t.meta.Partitions(); t.foreign && count != want {
		return t.files.corrupt(Data, -1, fmt.Errorf("found %d partitions, expected %d", count, want))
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
func (t loader) replaceFiles(files map[Component][]byte) error {
	for _, c := range slices.Sorted(maps.Keys(files)) {
		if err := vfs.WriteFile(t.o.FS, t.files.path(c), files[c]); err != nil {
			return err
		}
		w := newSumWriter(c)
		w.add(files[c])
		t.files.sums[c] = w.finish()
	}
	if t.foreign {
		return nil // adopt writes the checksums after it has verified the rest
	}
	return t.writeChecksums()
}

func (t loader) writeChecksums() error {
	copied := componentCopies{}
	for c := range t.files.sums {
		if !isCopied(c) {
			continue
		}
		b, err := vfs.ReadFile(t.o.FS, t.files.path(c), t.o.Limits.component())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		copied[c] = b
	}
	b := t.files.sums.encode(copied)
	if err := t.o.Limits.checkComponent(t.o.Descriptor, Checksums, int64(len(b))); err != nil {
		// Report this as corruption, so that only this SSTable is unusable and the node still starts.
		return t.files.corrupt(Checksums, -1, err)
	}
	if err := vfs.WriteFile(t.o.FS, t.files.path(Checksums), b); err != nil || t.index == nil {
		return err
	}
	// The SSTable is open, and its checksums were all loaded in order to write them. Page them from the new file.
	if err := t.files.openChecksums(); err != nil {
		return err
	}
	return t.useChecksums()
}
