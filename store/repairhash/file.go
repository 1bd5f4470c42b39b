package repairhash

import (
	"cmp"
	"encoding/binary"
	"slices"

	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/vfs"
)

// This file stores savedHashes. The files are not synced, because a corrupt one is simply treated as missing. Each is
// named FIRST-LAST after its span, in 16 hex digits. The body of its envelope is a header followed by entries. Integers
// are big-endian, and uv is Cassandra's unsigned vint.
//
//	header   u64 each: first, last, definition, now, gcBefore; uv count, and that many u64 fingerprints of SSTables
//	entries  uv count, and that many entries in ascending order of their tokens
//
// An entry is:
//
//	u64       the token's prefix
//	u64       the sum of the hashes of the token's partitions; FORMAT.md defines them
//	u16, u16  for a plain entry, its size in bytes and its sources; if both are 0, the fields below follow
//	uv        the sources: bit 0 is a memtable, bit n the n-th SSTable of the header, bit 63 all from the 63rd on
//	uv, uv    the number of partitions, and their size in bytes
//	uv, uv    the second at which the first cell expires, and that of the oldest tombstone; 0 if there is none
//	uv count  large partitions, each with uv length and key, and uv blocks
//
// A block is its last row's clustering (its byte-comparable form and its values, each as uv length and bytes), and a
// u64 hash.

// hashFileEnvelope is the checksummed format of a file of saved hashes. Increase its version if the file format
// changes, or if row.Hasher starts to compute different hashes for the same rows.
var hashFileEnvelope = vfs.Envelope{Kind: "partition-hashes", Version: 1, MaxBytes: 64 << 20}

// loadHashFiles reads the files that overlap a span, in the order of their first tokens. It removes unreadable files.
func (h *hashing) loadHashFiles(wanted span) (out []*savedHashes) {
	for _, s := range h.dir.overlapping(wanted) {
		one := &savedHashes{details: &h.buf.details}
		if len(out) == 0 {
			one.entries = h.buf.entries
		}
		var err error
		h.buf.text, err = vfs.ReadFileInto(h.buf.text, h.FS, h.dir.file(s), hashFileEnvelope.MaxBytes)
		if err == nil {
			err = one.decode(h.buf.text)
		}
		if err == nil && one.span == s {
			out = append(out, one)
			h.buf.entries = out[0].entries
			continue
		}
		h.Log.Debug("cannot read saved repair hashes, rehashing the rows", "file", h.dir.file(s), "error", err)
		h.dir.remove(s)
	}
	return out
}

// saveHashFile saves the hashes in next. The argument old lists the existing files that overlap next, which are
// replaced. The parts of those files that lie outside the span of next are saved as files of their own.
func (h *hashing) saveHashFile(next *savedHashes, old []*savedHashes) {
	wanted := []*savedHashes{next}
	for _, o := range old {
		if o.span != next.span {
			h.dir.remove(o.span)
		}
		if o.first < next.first {
			wanted = append(wanted, o.within(span{o.first, next.first - 1}))
		}
		if o.last > next.last {
			wanted = append(wanted, o.within(span{next.last + 1, o.last}))
		}
	}
	for _, one := range wanted {
		if err := h.writeHashFile(one); err != nil {
			h.dir.remove(one.span)
			h.Log.Warn("cannot save repair hashes; the next repair will rehash the rows", "file", h.dir.file(one.span),
				"error", err)
			return
		}
		h.dir.add(one.span)
	}
}

func (h *hashing) writeHashFile(s *savedHashes) error {
	h.buf.text = s.encode(h.buf.text)
	f, err := h.openHashFile(s.span, len(h.buf.text))
	if err != nil {
		return err
	}
	_, err = f.WriteAt(h.buf.text, 0)
	return cmp.Or(err, f.Close())
}

// openHashFile opens the file for a span, which the caller will overwrite with the given number of bytes. It reuses the
// old file unless the old file is larger. The old file's pages are already cached, and allocating new pages costs
// several times more CPU.
func (h *hashing) openHashFile(s span, bytes int) (vfs.File, error) {
	fsys, name := h.FS, h.dir.file(s)
	if info, err := fsys.Stat(name); err == nil && info.Size <= int64(bytes) {
		return fsys.OpenReadWrite(name)
	}
	if err := fsys.MkdirAll(h.dir.path); err != nil {
		return nil, err
	}
	return fsys.Create(name)
}

// encode returns the file's contents, reusing buf.
func (s *savedHashes) encode(buf []byte) []byte {
	out := hashFileEnvelope.Begin(slices.Grow(buf[:0], 128+24*len(s.entries)))
	for _, n := range []uint64{s.first, s.last, s.definition, uint64(s.now), uint64(s.gcBefore)} {
		out = binary.BigEndian.AppendUint64(out, n)
	}
	out = types.AppendUnsignedVInt(out, uint64(len(s.files)))
	for _, id := range s.files {
		out = binary.BigEndian.AppendUint64(out, id)
	}
	out = types.AppendUnsignedVInt(out, uint64(len(s.entries)))
	for i := range s.entries {
		e := &s.entries[i]
		out = slices.Grow(out, entryHeadBytes)[:len(out)+entryHeadBytes]
		head := out[len(out)-entryHeadBytes:]
		binary.BigEndian.PutUint64(head, e.prefix)
		binary.BigEndian.PutUint64(head[8:], e.sum)
		if e.detail == plainHash && e.sources != 0 && e.sources < 1<<plainSourceBits &&
			e.bytes < 1<<(32-plainSourceBits) {
			binary.BigEndian.PutUint32(head[16:], e.bytes<<plainSourceBits|uint32(e.sources))
		} else {
			binary.BigEndian.PutUint32(head[16:], 0)
			out = s.appendDetails(out, e)
		}
	}
	return hashFileEnvelope.Finish(out)
}

// decode parses a file. It reuses the memory of s.entries, appends to s.details, and does not retain text.
func (s *savedHashes) decode(text []byte) error {
	body, err := hashFileEnvelope.Unseal(text)
	if err != nil {
		return err
	}

	in := field.Read(body)
	*s = savedHashes{
		entries:    s.entries,
		details:    s.details,
		span:       span{in.Uint64(), in.Uint64()},
		definition: in.Uint64(),
		now:        int64(in.Uint64()),
		gcBefore:   int64(in.Uint64()),
	}
	for n := in.Count(8); n > 0; n-- {
		s.files = append(s.files, in.Uint64())
	}

	count := in.Count(entryHeadBytes)
	// Leave spare capacity for new partitions.
	s.entries = slices.Grow(s.entries[:0], int(count+count/16))[:count]

	rest := in.Rest()
	before := s.first - 1
	for i := range s.entries {
		e := &s.entries[i]
		if len(rest) < entryHeadBytes {
			return vfs.ErrCorrupt
		}
		plain := binary.BigEndian.Uint32(rest[16:])
		*e = savedHash{
			prefix:  binary.BigEndian.Uint64(rest),
			sum:     binary.BigEndian.Uint64(rest[8:]),
			sources: uint64(plain & (1<<plainSourceBits - 1)),
			bytes:   plain >> plainSourceBits,
		}
		rest = rest[entryHeadBytes:]
		if plain == 0 {
			if rest, err = s.readDetails(rest, e); err != nil {
				return err
			}
		}

		if e.prefix <= before || e.prefix > s.last {
			return vfs.ErrCorrupt
		}
		before = e.prefix
	}

	if len(rest) > 0 {
		return vfs.ErrCorrupt
	}
	return in.Done("saved hashes")
}

// An encoded entry starts with its token prefix, its hash, and a 32-bit word. For a plain entry (one small partition
// without TTLs or tombstones), the word holds the sources and the partition size, and nothing follows. For any other
// entry the word is 0 and variable-length details follow. Plain entries have a fixed size because they are the common
// case, and every repair decodes all entries.
const (
	entryHeadBytes  = 8 + 8 + 4
	plainSourceBits = 16 // the low bits hold the sources, the high bits the size
)

// appendDetails appends what follows the head of an entry that is not plain.
func (s *savedHashes) appendDetails(out []byte, e *savedHash) []byte {
	p := s.details.of(e)
	for _, n := range [...]uint64{e.sources, uint64(p.partitions), uint64(p.bytes), uint64(p.expires),
		uint64(p.deleted), uint64(len(p.large))} {
		out = types.AppendUnsignedVInt(out, n)
	}
	for _, large := range p.large {
		out = large.AppendTo(out)
	}
	return out
}

// readDetails decodes what appendDetails encoded, and returns the remaining bytes.
func (s *savedHashes) readDetails(text []byte, e *savedHash) (rest []byte, err error) {
	in := field.Read(text)
	e.sources = in.Uvint()
	p := partitionHash{
		sum:        e.sum,
		partitions: in.Uvint63(),
		bytes:      in.Uvint63(),
		expires:    int64(in.Uvint()),
		deleted:    int64(in.Uvint()),
	}
	for n := in.Count(2); n > 0; n-- {
		large := ReadLargePartition(&in)
		copied := field.Read(large.AppendTo(nil)) // do not alias the read buffer
		p.large = append(p.large, ReadLargePartition(&copied))
	}
	s.details.set(e, &p)
	rest = in.Rest()
	return rest, in.Done("saved hashes")
}
