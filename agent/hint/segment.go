package hint

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// The files are described in FORMAT.md.
const (
	segmentMagic   = "HELT"
	segmentVersion = 1
	segmentSuffix  = ".hints"
	segmentHeader  = 4 + 4 + 16 + 4
	recordHeader   = 4 + 8 + 8 + 4 + 4
	recordTail     = 4
	// mutationBytesMax limits the size of one record, so that a corrupt length cannot cause a huge allocation.
	mutationBytesMax = 64 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func crc(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// record is one hint.
type record struct {
	created  int64      // when its write began, in milliseconds since 1970
	epoch    meta.Epoch // see meta.WriteStart
	grace    uint32
	mutation []byte
}

func (r record) began() meta.WriteStart { return meta.WriteStart{Millis: r.created, Epoch: r.epoch} }

// with returns the hint of the same write with another mutation.
func (r record) with(mutation []byte) record {
	r.mutation = mutation
	return r
}

func (r record) size() int64 { return int64(recordHeader + len(r.mutation) + recordTail) }

func appendRecord(dst []byte, r record) []byte {
	from := len(dst)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(r.mutation)))
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.created))
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.epoch))
	dst = binary.BigEndian.AppendUint32(dst, r.grace)
	dst = binary.BigEndian.AppendUint32(dst, crc(dst[from:]))
	dst = append(dst, r.mutation...)
	return binary.BigEndian.AppendUint32(dst, crc(r.mutation))
}

var (
	errShort   = errors.New("truncated")
	errCorrupt = errors.New("checksum mismatch")
)

// parseRecord parses the record at the start of b. If the error is errShort, need is the length that b must have for
// parsing to continue. After another error, size is 0 unless the record's header is intact.
func parseRecord(b []byte) (r record, size, need int, err error) {
	if len(b) < recordHeader {
		return r, 0, recordHeader, errShort
	}
	if crc(b[:recordHeader-4]) != binary.BigEndian.Uint32(b[recordHeader-4:]) {
		return r, 0, 0, errCorrupt
	}
	length := binary.BigEndian.Uint32(b)
	if length > mutationBytesMax {
		return r, 0, 0, fmt.Errorf("invalid mutation length %d", length)
	}
	size = recordHeader + int(length) + recordTail
	if len(b) < size {
		return r, 0, size, errShort
	}
	r = record{
		created:  int64(binary.BigEndian.Uint64(b[4:])),
		epoch:    meta.Epoch(binary.BigEndian.Uint64(b[12:])),
		grace:    binary.BigEndian.Uint32(b[20:]),
		mutation: b[recordHeader : size-recordTail],
	}
	if crc(r.mutation) != binary.BigEndian.Uint32(b[size-recordTail:]) {
		return record{}, size, 0, errCorrupt
	}
	return r, size, 0, nil
}

func appendHeader(dst []byte, host helenus.HostID) []byte {
	from := len(dst)
	dst = binary.BigEndian.AppendUint32(append(dst, segmentMagic...), segmentVersion)
	dst = append(dst, host[:]...)
	return binary.BigEndian.AppendUint32(dst, crc(dst[from:]))
}

func checkHeader(b []byte, host helenus.HostID) error {
	switch {
	case len(b) < segmentHeader:
		return errShort
	case string(b[:4]) != segmentMagic:
		return errors.New("not a hint segment")
	case crc(b[:segmentHeader-4]) != binary.BigEndian.Uint32(b[segmentHeader-4:segmentHeader]):
		return errCorrupt
	case binary.BigEndian.Uint32(b[4:]) != segmentVersion:
		return fmt.Errorf("version %d; this build supports %d", binary.BigEndian.Uint32(b[4:]), segmentVersion)
	case helenus.HostID(b[8:24]) != host:
		return fmt.Errorf("hints for node %s", helenus.HostID(b[8:24]))
	}
	return nil
}

func segmentName(host helenus.HostID, number uint64) string {
	return fmt.Sprintf("%s-%016x%s", host, number, segmentSuffix)
}

// parseSegmentName is the inverse of segmentName. ok is false for other files.
func parseSegmentName(name string) (host helenus.HostID, number uint64, ok bool) {
	name, ok = strings.CutSuffix(name, segmentSuffix)
	at := strings.LastIndexByte(name, '-')
	if !ok || at < 0 || len(name)-at != 17 {
		return host, 0, false
	}
	digits := strings.ReplaceAll(name[:at], "-", "")
	if len(digits) != 32 {
		return host, 0, false
	}
	for i := range host {
		v, err := strconv.ParseUint(digits[2*i:2*i+2], 16, 8)
		if err != nil {
			return host, 0, false
		}
		host[i] = byte(v)
	}
	number, err := strconv.ParseUint(name[at+1:], 16, 64)
	return host, number, err == nil && name+segmentSuffix == segmentName(host, number)
}

// segmentReader reads the records of a segment, from an offset to an end.
type segmentReader struct {
	file   vfs.File
	offset int64 // file offset of the next record
	end    int64
	buf    []byte
	from   int64 // file offset of buf
}

const readAhead = 64 << 10

// seek moves to the record at an offset.
func (s *segmentReader) seek(offset int64) {
	if offset < s.from {
		s.buf = s.buf[:0]
	}
	s.offset = offset
}

// next returns the record at offset and its size, without advancing. The record is valid until the next call. At the
// end it returns errShort. The size of a corrupt record is as in parseRecord.
func (s *segmentReader) next() (record, int, error) {
	for {
		have := s.buf[min(max(s.offset-s.from, 0), int64(len(s.buf))):]
		r, size, need, err := parseRecord(have)
		if !errors.Is(err, errShort) {
			return r, size, err
		}
		if s.offset+int64(need) > s.end {
			return r, 0, errShort
		}
		if err := s.fill(need); err != nil {
			return r, 0, err
		}
	}
}

func (s *segmentReader) fill(need int) error {
	size := min(int64(max(need, readAhead)), s.end-s.offset)
	if int64(cap(s.buf)) < size {
		s.buf = make([]byte, size)
	}
	s.buf, s.from = s.buf[:size], s.offset
	if n, err := s.file.ReadAt(s.buf, s.offset); n < len(s.buf) {
		s.buf = s.buf[:0]
		return fmt.Errorf("read %d bytes at %d: %w", size, s.offset, err)
	}
	return nil
}

// readable yields the records in some spans, each with its place. It skips a corrupt record, and ends at one whose size
// is unknown. A record is valid until the next one is yielded.
func (s *segmentReader) readable(spans []span) iter.Seq2[record, span] {
	return func(yield func(record, span) bool) {
		for _, x := range spans {
			for s.seek(x.from); s.offset < x.to; {
				r, size, err := s.next()
				if err != nil && size == 0 {
					return
				}
				place := span{s.offset, s.offset + int64(size), x.addressedIn}
				if err == nil && !yield(r, place) {
					return
				}
				s.offset = place.to
			}
		}
	}
}
