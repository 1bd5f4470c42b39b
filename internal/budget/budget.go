package budget

import (
	"math"
	"sync/atomic"

	"helenus/internal/assert"
	"helenus/internal/checked"
)

// Unlimited is the limit of a Budget that is bounded only by its ancestors.
const Unlimited = math.MaxInt64

// Budget is one node in a tree of memory limits. It is safe for concurrent use.
type Budget struct {
	name   string
	parent *Budget
	limit  int64
	used   atomic.Int64

	mu       checked.Mutex
	children []*Budget // guarded by mu; only grows
}

// New returns a root Budget.
func New(name string, limitBytes int64) *Budget {
	assert.That(limitBytes >= 0, "budget %s: limit %d", name, limitBytes)
	return &Budget{name: name, limit: limitBytes}
}

// Child returns a Budget whose charges also count against b and its ancestors. The children's limits may add up to more
// than b's, which still applies.
func (b *Budget) Child(name string, limitBytes int64) *Budget {
	c := New(b.name+"."+name, limitBytes)
	c.parent = b
	b.mu.Lock()
	b.children = append(b.children, c)
	b.mu.Unlock()
	return c
}

// Charge reserves n bytes in b and all its ancestors. If any limit would be exceeded, it reserves nothing and returns
// false.
func (b *Budget) Charge(n int64) bool {
	if n < 0 {
		assert.That(false, "budget %s: charge of %d", b.name, n)
	}
	for at := b; at != nil; at = at.parent {
		if at.take(n) {
			continue
		}
		for undo := b; undo != at; undo = undo.parent {
			undo.used.Add(-n)
		}
		return false
	}
	return true
}

// take adds n bytes to b, but not to its ancestors, and reports whether they fit. It checks the limit before adding. If
// it added first and then undid that, a large charge that is about to be rejected could make a concurrent small one
// fail.
func (b *Budget) take(n int64) bool {
	for {
		used := b.used.Load()
		if n > b.limit-used {
			return false
		}
		if b.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
}

// Force reserves n bytes regardless of the limits. Use it for memory that is already allocated, and for work that must
// proceed in order to free memory.
func (b *Budget) Force(n int64) {
	if n < 0 {
		assert.That(false, "budget %s: charge of %d", b.name, n)
	}
	for at := b; at != nil; at = at.parent {
		at.used.Add(n)
	}
}

// Release gives back n bytes that were reserved with Charge or Force. It must be called on the same Budget as they
// were, and not on an ancestor.
func (b *Budget) Release(n int64) {
	if n < 0 {
		assert.That(false, "budget %s: release of %d", b.name, n)
	}
	for at := b; at != nil; at = at.parent {
		left := at.used.Add(-n)
		if left < 0 {
			assert.That(false, "budget %s: released %d bytes more than were charged", at.name, -left)
		}
	}
}

// Name returns the path from the root, joined by dots.
func (b *Budget) Name() string { return b.name }

// Used returns the bytes currently charged to b and its descendants.
func (b *Budget) Used() int64 { return b.used.Load() }

// Limit returns the limit in bytes. Only Force can exceed it.
func (b *Budget) Limit() int64 { return b.limit }

// Walk calls fn for b and its descendants, parents first and siblings in creation order.
func (b *Budget) Walk(fn func(*Budget)) {
	fn(b)
	b.mu.Lock()
	children := b.children[:len(b.children):len(b.children)]
	b.mu.Unlock()
	for _, c := range children {
		c.Walk(fn)
	}
}
