package sstable

import (
	"bytes"
	"math"

	"helenus/store/row"
)

// MaxTimestamp implements row.Seeker.
func (p *partition) MaxTimestamp() int64 {
	if !p.window.opts.SeekPastDeletions {
		return math.MaxInt64
	}
	return p.table.meta.MaxTimestamp
}

// SeekTo implements row.Seeker. It stays within the current slice, because the read may need none of the blocks beyond
// it.
func (p *partition) SeekTo(order []byte) (row.Deletion, error) {
	// Between two slices, p.open is a deletion that Next has closed or has yet to open.
	if p.err != nil || !p.inside {
		return row.Live(), p.err
	}

	s := &p.filter.Slices[p.slice]
	if p.filter.Reversed {
		if bytes.Compare(order, s.Start) < 0 {
			order = s.Start
		}
		p.err = p.seekBackward(order)
	} else {
		if len(s.End) > 0 && bytes.Compare(order, s.End) > 0 {
			order = s.End
		}
		p.err = p.seekForward(order)
	}
	return p.open, p.err
}

// seekForward skips the items that sort before order.
func (p *partition) seekForward(order []byte) error {
	if err := p.seekBlock(order); err != nil {
		return err
	}

	for {
		if err := p.peek(); err != nil {
			return err
		}
		if p.head.end || bytes.Compare(p.head.clustering.Order, order) >= 0 {
			return nil
		}
		if _, err := p.skipItem(); err != nil {
			return err
		}
	}
}

// seekBackward skips the items that sort after order.
func (p *partition) seekBackward(order []byte) error {
	for {
		// The index is searched only at the end of a block, because many seeks end after a few rows.
		if len(p.items) == 0 && p.block > 1 {
			n, err := p.index.blockFor(p, order)
			if err == nil && n < p.block-1 {
				err = p.loadBlock(n)
			}
			if err != nil {
				return err
			}
		}

		atStart, err := p.peekReverse()
		if err != nil {
			return err
		}
		if atStart || bytes.Compare(p.head.clustering.Order, order) <= 0 {
			return nil
		}
		if err := p.skipItemReverse(); err != nil {
			return err
		}
	}
}
