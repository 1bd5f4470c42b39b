package compact

import (
	"errors"
	"slices"

	"helenus/store/row"
	"helenus/store/sstable"
)

// scanFactor is how many times as much as the inputs another SSTable may have in their span, and still be scanned. A
// scan reads cold data in large requests and leaves the block cache to clients. But a small input would make it read all
// of a large SSTable for a few keys.
const scanFactor = 2

// versionFinder opens the versions that the Others of a job have of ascending keys.
type versionFinder struct {
	job    *Job
	filter row.Filter

	covering []*sstable.Table // the Others whose span has the current key
	cursors  []*cursor        // one for each of them
	lookups  []*sstable.Table // those of them that are not scanned
}

// cursor is the position in one of the Others.
type cursor struct {
	table *sstable.Table
	scan  row.Partitions // nil if its keys are looked up
	head  row.Partition  // the scan's current partition; nil at its end
}

// find appends the versions of a key to dst. The caller must close them before the next call. After an error, all of
// dst is closed.
func (v *versionFinder) find(dst []row.Partition, key row.Key) ([]row.Partition, error) {
	if err := v.moveTo(key); err != nil {
		return nil, errors.Join(err, closeAll(dst))
	}

	v.lookups = v.lookups[:0]
	for _, c := range v.cursors {
		switch {
		case c.scan == nil:
			v.lookups = append(v.lookups, c.table)
		case c.head != nil && v.compare(c.head.Key(), key) == 0:
			dst = append(dst, c.head)
		}
	}
	return v.job.appendVersions(dst, v.lookups, key, &v.filter)
}

// moveTo closes the cursors that end before a key, opens those that it reaches, and advances all to it.
func (v *versionFinder) moveTo(key row.Key) (err error) {
	v.covering = v.job.Others.At(v.covering[:0], key)
	v.cursors = slices.DeleteFunc(v.cursors, func(c *cursor) bool {
		hasEnded := !slices.Contains(v.covering, c.table)
		if hasEnded {
			err = errors.Join(err, c.close())
		}
		return hasEnded
	})

	for _, t := range v.covering {
		if err == nil && !slices.ContainsFunc(v.cursors, func(c *cursor) bool { return c.table == t }) {
			err = v.open(t, key)
		}
	}

	for _, c := range v.cursors {
		for err == nil && c.head != nil && v.compare(c.head.Key(), key) < 0 {
			c.head, err = c.scan.Next()
		}
	}
	return err
}

// open adds the cursor of an SSTable, at a key.
func (v *versionFinder) open(t *sstable.Table, key row.Key) (err error) {
	c := &cursor{table: t}
	v.cursors = append(v.cursors, c)

	otherBytes := sstable.EstimateBytes([]*sstable.Table{t}, spanOfAll(v.job.Inputs).tokens())
	inputBytes := sstable.EstimateBytes(v.job.Inputs, spanOf(t).tokens())
	if otherBytes > scanFactor*inputBytes {
		return nil
	}

	// A bound without a key comes before all keys with its prefix, whatever the partitioner.
	start := row.Bound{Key: row.Key{Prefix: key.Prefix}, Inclusive: true}
	c.scan = t.Range(start, row.Bound{Open: true}, &v.filter, sstable.ReadOptions{Sequential: true, Table: v.job.Table})
	c.head, err = c.scan.Next()
	return err
}

func (v *versionFinder) compare(a, b row.Key) int {
	return row.CompareKeys(a, b, v.job.Partitioner.CompareTie)
}

func (v *versionFinder) close() (err error) {
	for _, c := range v.cursors {
		err = errors.Join(err, c.close())
	}
	v.cursors = nil
	return err
}

func (c *cursor) close() error {
	if c.scan == nil {
		return nil
	}
	return c.scan.Close()
}
