package fql

import (
	"cmp"
	"container/heap"
	"errors"
	"io"
	"slices"
	"time"
)

// A node logs a request when it ends, so a Reader sorts what it has read ahead. It reads ahead by sortWindow, which is
// longer than the default timeouts, unless that takes more than sortBytesMax.
const (
	sortWindow   = 15 * time.Second
	sortBytesMax = 16 << 20
)

// Reader returns the records of a Log in the order of their start times, as far as its window can sort them. It is not
// safe for concurrent use.
type Reader struct {
	// Skipped counts what has been skipped so far.
	Skipped Skipped

	sources    []*source // those that have not ended
	ahead      queue
	aheadBytes int
	count      int64 // of the entries read
}

// NewReader starts at the beginning of the log. The caller must close the Reader.
func (l *Log) NewReader() *Reader {
	r := &Reader{Skipped: Skipped{}}
	for _, files := range l.nodes {
		r.sources = append(r.sources, &source{files: files})
	}
	return r
}

// Next returns the next record, which the caller may keep, or io.EOF. Any other error is from the file system.
func (r *Reader) Next() (*Record, error) {
	for {
		if err := r.fill(); err != nil {
			return nil, err
		}
		if len(r.ahead) == 0 {
			return nil, io.EOF
		}

		e := r.pop()
		for e.batch != "" && len(r.ahead) > 0 && r.ahead[0].batch == e.batch {
			part := r.pop()
			e.Statements = append(e.Statements, part.Statements...)
			e.skip = cmp.Or(e.skip, part.skip)
		}
		if e.skip == "" {
			return &e.Record, nil
		}
		r.Skipped.Add(e.skip, e.Position, 1)
	}
}

// Close closes the files.
func (r *Reader) Close() {
	for _, s := range r.sources {
		s.close()
	}
}

// fill reads until no source is likely to have an entry that starts before the first of r.ahead.
func (r *Reader) fill() error {
	for len(r.sources) > 0 && r.aheadBytes < sortBytesMax {
		s := slices.MinFunc(r.sources, func(a, b *source) int { return a.reached.Compare(b.reached) })
		if len(r.ahead) > 0 && s.reached.Sub(r.ahead[0].Start) > sortWindow {
			return nil
		}

		e, err := s.next(r.Skipped)
		if errors.Is(err, io.EOF) {
			r.sources = slices.DeleteFunc(r.sources, func(other *source) bool { return other == s })
			continue
		}
		if err != nil {
			return err
		}
		s.reached = e.Start
		r.count++
		r.aheadBytes += e.SizeBytes()
		heap.Push(&r.ahead, queued{e, e.Start.UnixMicro(), r.count})
	}
	return nil
}

func (r *Reader) pop() *entry {
	e := heap.Pop(&r.ahead).(queued).entry
	r.aheadBytes -= e.SizeBytes()
	return e
}

// queued is an entry with its place in the order.
type queued struct {
	*entry
	micros, number int64
}

// queue is a heap. The parts of a batch share their start time, so they are adjacent in it, although lines of other
// requests may lie between them in the file.
type queue []queued

// Len implements heap.Interface.
func (q *queue) Len() int { return len(*q) }

// Less implements heap.Interface.
func (q *queue) Less(i, j int) bool {
	a, b := &(*q)[i], &(*q)[j]
	if a.micros != b.micros {
		return a.micros < b.micros
	}
	return cmp.Or(cmp.Compare(a.batch, b.batch), cmp.Compare(a.number, b.number)) < 0
}

// Swap implements heap.Interface.
func (q *queue) Swap(i, j int) { (*q)[i], (*q)[j] = (*q)[j], (*q)[i] }

// Push implements heap.Interface.
func (q *queue) Push(x any) { *q = append(*q, x.(queued)) }

// Pop implements heap.Interface.
func (q *queue) Pop() any {
	n := len(*q) - 1
	last := (*q)[n]
	(*q)[n] = queued{}
	*q = (*q)[:n]
	return last
}
