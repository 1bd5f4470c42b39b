package sstable

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
)

// ContentID identifies the rows of a whole SSTable by 32 hexadecimal digits, without reading Data.db. Unlike the
// SSTable's name it is never reused for other rows, and it does not change with the Label or a rebuilt component.
// The SSTable remembers the result, which takes reading all its checksums.
func (e *Excerpt) ContentID() (string, error) {
	if known := e.table.contentID.Load(); known != nil && e.statistics != nil {
		return *known, nil
	}
	data, err := e.table.files.sums[Data].loaded()
	if err != nil {
		return "", fmt.Errorf("sstable: content id of %v: %w", e.table.opts.Descriptor, err)
	}
	id, err := contentID(e.table.opts.Descriptor, data, e.statistics)
	if err == nil {
		e.table.contentID.Store(&id)
	}
	return id, err
}

// ContentID returns the Excerpt.ContentID of the SSTable that was received. It may be called after Finish.
func (w *ExcerptWriter) ContentID() (string, error) {
	return contentID(w.set, w.sums[Data], w.saved[Statistics])
}

// contentID hashes the block checksums of Data.db, and Statistics.db without its label. The checksums alone would not
// do: Data.db stores timestamps relative to the minimum in Statistics.db, so different rows can have the same bytes.
func contentID(d Descriptor, data blockSums, statistics []byte) (string, error) {
	if statistics == nil {
		return "", errors.New("sstable: only a whole SSTable has a content id")
	}
	unlabeled, _, err := withLabel(statistics, d, Label{})
	if err != nil {
		return "", fmt.Errorf("sstable: content id of %v: %w", d, err)
	}
	sum := sha256.Sum256(append([]byte(d.Version),
		checksums{Data: data}.encode(componentCopies{Statistics: unlabeled})...))
	return hex.EncodeToString(sum[:16]), nil
}
