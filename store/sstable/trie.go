package sstable

import (
	"errors"
	"fmt"

	"helenus/store/row"
)

// Data.db is the same in version da as in oa, and a sequential scan needs nothing else. This file has the reads that
// would otherwise use Index.db.

// nextInData is tableRange.next for an SSTable without Index.db.
func (r *tableRange) nextInData() (found bool, err error) {
	if r.filter.Reversed {
		return false, fmt.Errorf("sstable: %v cannot be read in reverse", r.table.opts.Descriptor)
	}
	p := r.partition
	at := int64(0)
	if r.last.any {
		if err := p.skipRest(); err != nil {
			return false, err
		}
		at = p.window.pos + 1
	}
	r.done = at >= r.table.data.size
	if r.done {
		return false, nil
	}
	if err := p.openAt(r.bound, &indexEntry{dataPos: at}, 0, r.filter); err != nil {
		return false, err
	}
	p.prefix = r.table.opts.Partitioner.Prefix(p.key)
	return r.checkBounds(p.prefix, p.key)
}

// skipRest advances a forward read to the flag that ends the partition.
func (p *partition) skipRest() error {
	for p.err == nil {
		p.err = p.peek()
		if p.err != nil || p.head.end {
			break
		}
		_, p.err = p.skipItem()
	}
	return p.err
}

// getInData is Get for an SSTable without Index.db.
func (t *Table) getInData(key row.Key, filter *row.Filter, o ReadOptions) (row.Partition, error) {
	at := row.Bound{Key: key, HasKey: true, Inclusive: true}
	r := t.Range(at, at, filter, o)
	p, err := r.Next()
	if p == nil {
		return nil, errors.Join(err, r.Close())
	}
	p.(*partition).pooled = true // The range holds nothing else, so closing the partition releases everything.
	return p, nil
}

// checkData is checkRows for an SSTable without Index.db.
func (t *Table) checkData() error {
	r := t.Scan(allRows(), ReadOptions{Sequential: true})
	defer func() { _ = r.Close() }() // it only reads
	for n := int64(0); ; n++ {
		p, err := r.Next()
		if p != nil {
			err = p.(*partition).drain(nil)
		} else if want := t.meta.Partitions(); err == nil && n != want {
			err = t.files.corrupt(Data, -1, fmt.Errorf("found %d partitions, expected %d", n, want))
		}
		if p == nil || err != nil {
			return err
		}
	}
}
