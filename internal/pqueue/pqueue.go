// Package pqueue is a generic priority queue for hot loops. Unlike container/heap, it stores its items by value and
// does not convert them to interfaces, so pushing an item does not allocate. A Queue is a slice: its zero value is
// empty, and truncating it to length 0 clears it.
package pqueue

// Item is an element of a Queue.
type Item[T any] interface {
	// Before reports whether the item must leave the queue before another.
	Before(T) bool
}

// Queue is a binary heap. The item at index 0 is the first to leave.
type Queue[T Item[T]] []T

// Push adds an item.
func (q *Queue[T]) Push(x T) {
	*q = append(*q, x)
	s := *q
	for i := len(s) - 1; i > 0 && s[i].Before(s[(i-1)/2]); i = (i - 1) / 2 {
		s[i], s[(i-1)/2] = s[(i-1)/2], s[i]
	}
}

// Pop removes and returns the first item.
func (q *Queue[T]) Pop() T {
	s := *q
	first := s[0]
	s[0], *q = s[len(s)-1], s[:len(s)-1]
	q.FixFirst()
	return first
}

// FixFirst restores the order after the first item has changed.
func (q *Queue[T]) FixFirst() {
	s := *q
	for i, child := 0, 1; child < len(s); i, child = child, 2*child+1 {
		if child+1 < len(s) && s[child+1].Before(s[child]) {
			child++
		}
		if !s[child].Before(s[i]) {
			return
		}
		s[i], s[child] = s[child], s[i]
	}
}
