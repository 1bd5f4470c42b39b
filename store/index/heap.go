package index

// heapOf is a binary heap whose first element is before all others. Unlike container/heap, it does not allocate for
// each element.
type heapOf[T interface{ before(T) bool }] []T

func (h *heapOf[T]) push(x T) {
	*h = append(*h, x)
	s := *h
	for i := len(s) - 1; i > 0 && s[i].before(s[(i-1)/2]); i = (i - 1) / 2 {
		s[i], s[(i-1)/2] = s[(i-1)/2], s[i]
	}
}

func (h *heapOf[T]) pop() T {
	s := *h
	top := s[0]
	s[0], *h = s[len(s)-1], s[:len(s)-1]
	h.fixTop()
	return top
}

// fixTop restores the order after the first element has changed.
func (h *heapOf[T]) fixTop() {
	s := *h
	for i, child := 0, 1; child < len(s); i, child = child, 2*child+1 {
		if child+1 < len(s) && s[child+1].before(s[child]) {
			child++
		}
		if !s[child].before(s[i]) {
			return
		}
		s[i], s[child] = s[child], s[i]
	}
}
