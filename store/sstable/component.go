package sstable

import (
	"cmp"
	"fmt"
	"hash/crc32"

	"helenus/internal/compress"
	"helenus/internal/vfs"
)

// componentWriter is a buffered sequential writer for one component. It computes block checksums as it writes.
type componentWriter struct {
	file vfs.Appender
	name string
	buf  []byte
	size int64 // written and buffered
	sums sumWriter
	err  error
	// uncached is set if file bypasses the page cache. Such a file does its own buffering, so buf is unused.
	uncached bool
}

const writeBuffer = 256 << 10

func createComponent(fs vfs.FS, dir string, d Descriptor, c Component) (*componentWriter, error) {
	return createFile(fs, vfs.Join(dir, d.File(c)), d, c)
}

// createFile is like createComponent, but writes the component under any name.
func createFile(fs vfs.FS, name string, d Descriptor, c Component) (*componentWriter, error) {
	f, err := fs.Create(name)
	if err != nil {
		return nil, fmt.Errorf("sstable: create %s: %w", d.File(c), err)
	}
	return &componentWriter{file: f, name: d.File(c), sums: newSumWriter(c)}, nil
}

func (w *componentWriter) write(p []byte) {
	w.size += int64(len(p))
	if w.uncached || len(p) >= writeBuffer {
		w.flush()
		w.writeThrough(p)
		return
	}
	w.buf = append(w.buf, p...)
	if len(w.buf) >= writeBuffer {
		w.flush()
	}
}

// bypassCache makes the writer bypass the page cache, if the file system can. The file must be empty.
func (w *componentWriter) bypassCache() {
	if a := vfs.Uncached(w.file.(vfs.File)); a != nil {
		w.file, w.uncached = a, true
	}
}

func (w *componentWriter) flush() {
	w.writeThrough(w.buf)
	w.buf = w.buf[:0]
}

func (w *componentWriter) writeThrough(p []byte) {
	if w.err == nil && len(p) > 0 {
		w.sums.add(p)
		if _, err := w.file.Write(p); err != nil {
			w.err = fmt.Errorf("sstable: write %s: %w", w.name, err)
		}
	}
}

// finish makes the file durable and closes it.
func (w *componentWriter) finish() (blockSums, error) {
	sums := w.end()
	return sums, syncAndClose(w)
}

// end writes what is buffered, and returns the checksums. The caller must go on with syncAndClose, or with close.
func (w *componentWriter) end() blockSums {
	w.flush()
	return w.sums.finish()
}

// syncAndClose makes some ended components durable, closes all of them, and returns the first error of any.
func syncAndClose(components ...*componentWriter) (err error) {
	var files []vfs.Appender
	for _, w := range components {
		err = cmp.Or(err, w.err)
		files = append(files, w.file)
	}

	if err == nil {
		for i, err := range vfs.SyncAll(files) {
			if err != nil {
				components[i].err = fmt.Errorf("sstable: sync %s: %w", components[i].name, err)
			}
		}
	}

	for _, w := range components {
		w.close()
		err = cmp.Or(err, w.err)
	}
	return err
}

func (w *componentWriter) close() {
	if w.file == nil {
		return
	}
	if err := w.file.Close(); err != nil && w.err == nil {
		w.err = fmt.Errorf("sstable: close %s: %w", w.name, err)
	}
	w.file = nil
}

// dataWriter writes Data.db as checksummed and optionally compressed chunks.
type dataWriter struct {
	out    *componentWriter
	codec  compress.Codec // nil: not compressed
	info   compressionInfo
	block  int // uncompressed chunk size
	packed []byte
	// pending holds the encoded rows that have not been written yet. flushChunks writes them out in whole chunks.
	pending []byte
	done    int64  // uncompressed bytes already written as chunks
	digest  uint32 // CRC32 of the whole file
	crcs    []byte // CRC.db, when not compressed
	err     error
}

// crcChunk is the chunk size of CRC.db, which is recorded in that file.
const crcChunk = 64 << 10

func newDataWriter(out *componentWriter, c Chunking) (*dataWriter, error) {
	w := &dataWriter{out: out}
	if c.Class == "" {
		w.setChunkSize(crcChunk)
		w.crcs = appendU32(nil, crcChunk)
		return w, nil
	}
	codec, err := c.codec()
	if err != nil {
		return nil, fmt.Errorf("sstable: %w", err)
	}
	w.codec, w.info.Chunking = codec, c
	w.setChunkSize(c.ChunkBytes)
	w.packed = make([]byte, codec.CompressBound(c.ChunkBytes)+c.ChunkBytes)
	return w, nil
}

// setChunkSize sets the uncompressed chunk size and allocates pending. The buffer is somewhat larger than a chunk,
// because the row that completes a chunk usually extends beyond it.
func (w *dataWriter) setChunkSize(chunkBytes int) {
	w.block = chunkBytes
	w.pending = make([]byte, 0, chunkBytes+4<<10)
}

// size returns the uncompressed size.
func (w *dataWriter) size() int64 { return w.done + int64(len(w.pending)) }

// flushChunks writes out all complete chunks in the pending buffer.
func (w *dataWriter) flushChunks() {
	if len(w.pending) >= w.block {
		w.flushChunksWith(w.codec)
	}
}

// compressor is a compress.Codec, or a faster way to produce the same format.
type compressor interface {
	Compress(dst, src []byte) (int, error)
}

func (w *dataWriter) flushChunksWith(c compressor) {
	at := 0
	for ; len(w.pending)-at >= w.block; at += w.block {
		w.writeChunk(c, w.pending[at:at+w.block])
	}
	w.done += int64(at)
	w.pending = w.pending[:copy(w.pending, w.pending[at:])]
}

func (w *dataWriter) writeChunk(c compressor, chunk []byte) {
	if w.err != nil {
		return
	}
	stored := chunk
	if w.codec != nil {
		n, err := c.Compress(w.packed, chunk)
		if err != nil {
			w.err = fmt.Errorf("sstable: compress %s: %w", w.out.name, err)
			return
		}
		stored = w.packed[:n]
		if int64(n) >= int64(w.info.MaxStored) {
			stored = w.padUncompressed(chunk)
		}
		w.info.offsets = append(w.info.offsets, w.out.size)
	}
	sum := appendU32(nil, crc32.ChecksumIEEE(stored))
	w.digest = crc32.Update(w.digest, crc32.IEEETable, stored)
	w.out.write(stored)
	if w.codec != nil {
		w.digest = crc32.Update(w.digest, crc32.IEEETable, sum)
		w.out.write(sum)
	} else {
		w.crcs = append(w.crcs, sum...)
	}
}

// appendStored appends an already compressed chunk and its checksum. n is its uncompressed size. pending must be empty.
func (w *dataWriter) appendStored(raw []byte, n int) {
	w.info.offsets = append(w.info.offsets, w.out.size)
	w.digest = crc32.Update(w.digest, crc32.IEEETable, raw)
	w.out.write(raw)
	w.done += int64(n)
}

// padUncompressed returns the stored form of a chunk that did not compress well enough and is written as it is. Readers
// recognize an uncompressed chunk by its length, which must be at least MaxStored, so a shorter chunk is padded with
// zeros.
func (w *dataWriter) padUncompressed(chunk []byte) []byte {
	n := max(len(chunk), int(w.info.MaxStored))
	clear(w.packed[copy(w.packed, chunk):n])
	return w.packed[:n]
}

// end is like componentWriter.end.
func (w *dataWriter) end() (blockSums, error) {
	w.flushChunks()
	if len(w.pending) > 0 {
		w.writeChunk(w.codec, w.pending)
	}
	w.info.dataBytes = w.size()
	sums := w.out.end()
	return sums, cmp.Or(w.err, w.out.err)
}
