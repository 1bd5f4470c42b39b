package sim

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing/synctest"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// openFiles tracks the files that one incarnation of a node has open.
type openFiles struct {
	mu   sync.Mutex
	open map[string]int // how often each file is open, by its name at the time; guarded by mu
}

// watch wraps a file system to record opens and closes.
func (o *openFiles) watch(fs vfs.FS) vfs.FS { return vfstest.NewTraced(fs, o, nil) }

// Write implements io.Writer. vfstest.NewTraced calls it with one line for each file system operation, and it counts
// the opens and closes among them.
func (o *openFiles) Write(line []byte) (int, error) {
	kind, name, _ := strings.Cut(strings.TrimSuffix(string(line), "\n"), " ")
	if strings.Contains(name, " ! ") {
		return len(line), nil // the operation failed
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	switch vfstest.OpKind(kind) {
	case vfstest.OpCreate, vfstest.OpOpenRead, vfstest.OpOpenReadWrite:
		if o.open == nil {
			o.open = map[string]int{}
		}
		o.open[name]++
	case vfstest.OpClose:
		o.open[name]--
		if o.open[name] == 0 {
			delete(o.open, name)
		}
	}
	return len(line), nil
}

var _ io.Writer = (*openFiles)(nil)

func (o *openFiles) names() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Sorted(maps.Keys(o.open))
}

// Leaks reports the goroutines, open files, connections, listeners and pending events that remain after all nodes have
// stopped and all actors have returned. Call it from the test's goroutine.
func (s *Sim) Leaks() error {
	synctest.Wait()
	s.admit()
	var errs []error
	leak := func(format string, args ...any) { errs = append(errs, fmt.Errorf("leak: "+format, args...)) }
	for _, n := range s.nodes {
		for i, l := range n.lives {
			select {
			case <-l.gone:
			default:
				leak("life %d of %s has not ended", i+1, n.name)
			}
			for _, name := range l.files.names() {
				leak("life %d of %s has %s open", i+1, n.name, name)
			}
		}
	}
	for _, p := range s.net.open() {
		leak("connection %s is open", p)
	}
	s.net.mu.Lock()
	for _, h := range s.net.hosts {
		for _, port := range slices.Sorted(maps.Keys(h.listeners)) {
			leak("%s listens on port %d", h, port)
		}
	}
	s.net.mu.Unlock()
	for _, e := range append(slices.Clone(s.queue.events), s.held...) {
		if e.owner != nil {
			leak("%s waits", e.name)
		}
	}
	for _, g := range Goroutines() {
		leak("goroutine\n%s", g)
	}
	return errors.Join(errs...)
}

// Goroutines returns the stacks of the other goroutines in this synctest bubble.
func Goroutines() (out []string) {
	buf := make([]byte, 1<<20)
	for {
		n := runtime.Stack(buf, true)
		if n < len(buf) {
			buf = buf[:n]
			break
		}
		buf = make([]byte, 2*len(buf))
	}
	all := strings.Split(string(buf), "\n\n")
	bubble := bubbleOf(all[0]) // runtime.Stack lists the calling goroutine first
	for _, g := range all[1:] {
		if bubble != "" && bubbleOf(g) == bubble && !strings.Contains(g, "testing/synctest.") &&
			!strings.Contains(g, "testing.tRunner") {
			out = append(out, g)
		}
	}
	return out
}

// bubbleOf returns the number of the synctest bubble that a goroutine runs in, or "" if there is none. The first line
// of the stack trace contains it, as in "synctest bubble 7".
func bubbleOf(stack string) string {
	head, _, _ := strings.Cut(stack, "\n")
	_, after, ok := strings.Cut(head, "synctest bubble ")
	if !ok {
		return ""
	}
	number, _, _ := strings.Cut(after, "]")
	number, _, _ = strings.Cut(number, ",")
	return number
}
