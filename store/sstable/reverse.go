package sstable

import (
	"bytes"

	"helenus/store/row"
)

// previous returns the next row or marker of a reversed read, or nil at the end. Rows can be delimited only from front
// to back, so it scans each block of the promoted index forward once to find their offsets. It then decodes the rows
// from last to first.
func (p *partition) previous() (*row.Unfiltered, error) {
	for p.slice >= 0 {
		s := &p.filter.Slices[p.slice]
		if p.block < 0 {
			if err := p.enterReverse(s.End); err != nil {
				return nil, err
			}
		}
		atStart, err := p.peekReverse()
		if err != nil {
			return nil, err
		}

		h := &p.head
		if !p.inside {
			if !atStart && len(s.End) > 0 && bytes.Compare(h.clustering.Order, s.End) >= 0 {
				if err := p.skipItemReverse(); err != nil {
					return nil, err
				}
				continue
			}
			p.inside = true
			// The end of this deletion lies beyond the slice and was skipped. Without a marker at the bound, the merge
			// would not apply the deletion to the rows of other sources.
			if !p.open.IsLive() && !atStart && len(s.End) > 0 {
				return p.boundMarker(s.End, p.open, row.Live()), nil
			}
		}

		if atStart && !p.open.IsLive() {
			return nil, p.corrupt(errDeletion)
		}
		if atStart || (len(s.Start) > 0 && bytes.Compare(h.clustering.Order, s.Start) <= 0) {
			p.slice--
			p.inside = false
			u := p.boundMarker(s.Start, row.Live(), p.open)
			if p.slice >= 0 && p.index.count > 0 {
				// The next slice may end many blocks before this one.
				p.skipReverse(p.filter.Slices[p.slice].End)
			}
			if u != nil {
				return u, nil
			}
			continue
		}

		u, err := p.takeReverse()
		if u != nil || err != nil {
			return u, err
		}
	}
	return nil, nil
}

// skipItemReverse is skipItem for a reversed read.
func (p *partition) skipItemReverse() error {
	if p.head.flags&flagMarker != 0 {
		_, err := p.takeReverse()
		return err
	}
	p.items = p.items[:len(p.items)-1]
	return nil
}

// enterReverse loads the last block that can contain rows before end.
func (p *partition) enterReverse(end []byte) error {
	n := 0
	if p.index.count > 0 {
		n = p.index.count - 1
		if len(end) > 0 {
			var err error
			if n, err = p.index.blockFor(p, end); err != nil {
				return err
			}
		}
	}
	return p.loadBlock(n)
}

// skipReverse discards the current block if the next slice ends in an earlier one, so that enterReverse can seek there
// directly.
func (p *partition) skipReverse(end []byte) {
	if len(end) == 0 || len(p.items) == 0 {
		return
	}
	n, err := p.index.blockFor(p, end)
	if err == nil && n < p.block {
		p.block, p.items = -1, p.items[:0]
	}
}

// loadBlock finds the row offsets of block n and the range deletion open at its end.
func (p *partition) loadBlock(n int) error {
	from := p.window.pos
	size := int64(-1)
	p.open = row.Live()
	if p.index.count > 0 {
		info, err := p.index.info(p, n)
		if err != nil {
			return err
		}
		from = p.start + info.offset
		size = info.width
		// A reversed read enters the block at its end, without having decoded the markers before it. Only the index
		// shows that a range tombstone spans the block.
		p.open = info.open
	}

	p.window.seek(from)
	p.block = n
	p.from = from
	p.items = p.items[:0]

	if size-indexBlockWidthBase > int64(p.wholeBytesMax()) {
		return p.locateItems(size)
	}
	if size > 0 {
		if _, err := p.window.peek(int(size)); err != nil {
			return err
		}
	}

	var h head
	for at := 0; size < 0 || int64(at) < size; {
		b := p.window.buf
		ok, err := false, error(nil)
		if at < len(b) {
			ok, err = p.decoder.head(b[at:], &h)
		}
		if err != nil {
			return p.corrupt(err)
		}

		if ok && p.isLarge(&h) {
			return p.locateItems(size)
		}
		if !ok || at+h.total > len(b) {
			if err := p.extendWindow(at, &h, ok); err != nil {
				return err
			}
			continue
		}

		if h.end {
			break
		}
		if h.static {
			return p.corrupt(errFlags)
		}
		p.items = append(p.items, int64(at))
		at += h.total
	}
	p.bytes = p.window.buf
	return nil
}

// locateItems is loadBlock for a block that may be too large for memory. It keeps only the offsets, and each row or
// marker is read when its turn comes.
func (p *partition) locateItems(size int64) error {
	p.items, p.bytes = p.items[:0], nil
	var h head
	for at := int64(0); size < 0 || at < size; at += int64(h.total) {
		p.window.seek(p.from + at)
		if err := p.peekHead(&p.decoder, &h, 0); err != nil || h.end {
			return err
		}
		if h.static {
			return p.corrupt(errFlags)
		}
		p.items = append(p.items, at)
	}
	return nil
}

// extendWindow reads more of the block, because the row or marker at the given offset is not completely in the window.
// If the item's header has been decoded into h, known is true, and the window is extended over the whole item. If even
// the header is incomplete, the window is extended by some more bytes.
func (p *partition) extendWindow(at int, h *head, known bool) error {
	if known {
		_, err := p.window.peek(at + h.total)
		return err
	}
	_, ok, err := p.window.more()
	if err == nil && !ok {
		err = p.corrupt(errShort)
	}
	return err
}

// peekReverse decodes the header of the previous row or marker. atStart is true at the start of the partition.
func (p *partition) peekReverse() (atStart bool, err error) {
	for len(p.items) == 0 {
		if p.block <= 0 {
			return true, nil
		}
		open := p.open
		if err := p.loadBlock(p.block - 1); err != nil {
			return false, err
		}
		// The markers that were read and the index must agree on the deletion between two blocks. Otherwise a range
		// tombstone would begin or end without a marker, and cover the wrong rows.
		if p.open != open {
			return false, p.corrupt(errDeletion)
		}
	}
	at := p.items[len(p.items)-1]
	if p.bytes == nil {
		p.window.seek(p.from + at)
		return false, p.peekHead(&p.decoder, &p.head, p.wholeBytesMax())
	}
	ok, err := p.decoder.head(p.bytes[at:], &p.head)
	if err != nil || !ok {
		return false, p.corrupt(errShort)
	}
	return false, nil
}

func (p *partition) takeReverse() (*row.Unfiltered, error) {
	at := p.items[len(p.items)-1]
	p.items = p.items[:len(p.items)-1]
	if p.isLarge(&p.head) {
		return p.takeLarge(&p.largeRow, &p.decoder, &p.head)
	}
	b := p.window.buf
	if p.bytes != nil {
		b = p.bytes[at:]
	}
	u, err := p.decoder.body(b, &p.head)
	if err != nil {
		return nil, p.corrupt(err)
	}
	if u != nil && u.Marker != nil {
		if u.Marker.After != p.open {
			return nil, p.corrupt(errDeletion)
		}
		p.open = u.Marker.Before
	}
	return u, nil
}
