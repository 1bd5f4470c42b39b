package sstable

import (
	"helenus/store/row"
)

// indexBlocks builds the promoted index of one partition. The promoted index is Cassandra's name for the row index of a
// large partition, which is stored in the partition's entry in Index.db. It divides the rows into blocks of about
// WriterOptions.ColumnIndexBytes. For each block it records the offset, the first and last clustering, and the range
// deletion that is open at the end of the block.
type indexBlocks struct {
	infos   []byte
	offsets []byte // offset of each block's index entry, as 32-bit integers
	count   int
	header  int64 // bytes before the first row
	from    int64 // where the current block began
	first   []byte
	last    []byte
	open    row.Deletion
	any     bool // the current block is not empty
}

func (b *indexBlocks) start(header int64) {
	b.infos = b.infos[:0]
	b.offsets = b.offsets[:0]
	b.count = 0
	b.header = header
	b.from = header
	b.open = row.Live()
	b.any = false
}

// appendPrefix encodes the clustering of a row or the bound of a marker, as it appears in an entry of the promoted
// index (Cassandra's IndexInfo).
func appendPrefix(dst []byte, u *row.Unfiltered) []byte {
	if u.Row != nil {
		dst = append(dst, kindRow)
		return append(dst, u.Row.Clustering.Values...)
	}
	m := u.Marker
	dst = appendU16(append(dst, markerKind(m)), uint16(m.Size))
	if m.Size > 0 {
		dst = append(dst, m.Bound.Values...)
	}
	return dst
}

// add records a row or marker that ends at offset end within the partition.
func (b *indexBlocks) add(u *row.Unfiltered, end int64, w *Writer) {
	if !b.any {
		b.any = true
		b.first = appendPrefix(b.first[:0], u)
	}
	b.last = appendPrefix(b.last[:0], u)
	if u.Marker != nil {
		b.open = u.Marker.After
	}
	// Once the index reaches its size limit, the last block takes the rest of the partition.
	if end-b.from >= int64(w.opts.ColumnIndexBytes) && len(b.infos)+len(b.offsets) < promotedBytesMax {
		b.close(end, w.layout)
	}
}

func (b *indexBlocks) close(end int64, l layout) {
	b.offsets = appendU32(b.offsets, uint32(len(b.infos)))
	b.infos = append(b.infos, b.first...)
	b.infos = append(b.infos, b.last...)
	b.infos = appendUvint(b.infos, uint64(b.from))
	b.infos = appendSvint(b.infos, end-b.from-indexBlockWidthBase)
	b.infos = appendBool(b.infos, !b.open.IsLive())
	if !b.open.IsLive() {
		b.infos = l.appendDeletion(b.infos, b.open)
	}
	b.count++
	b.from, b.any = end, false
}

// end closes the last block, which includes the end-of-partition flag. A partition with a single block gets no index.
func (b *indexBlocks) end(end int64, w *Writer) {
	if b.any && b.count > 0 {
		b.close(end, w.layout)
	}
}

// appendPromoted appends the length of the promoted index and the index itself,
// which is left out for a partition of one block.
func (b *indexBlocks) appendPromoted(dst []byte, l layout, d row.Deletion) []byte {
	if b.count < 2 {
		return append(dst, 0)
	}
	var head [9 + deletionSizeMax + 9]byte
	h := appendUvint(head[:0], uint64(b.header))
	h = l.appendDeletion(h, d)
	h = appendUvint(h, uint64(b.count))
	dst = appendUvint(dst, uint64(len(h)+len(b.infos)+len(b.offsets)))
	dst = append(dst, h...)
	dst = append(dst, b.infos...)
	return append(dst, b.offsets...)
}
