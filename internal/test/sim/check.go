package sim

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"helenus/internal/meta"
)

// Epochs checks two invariants of cluster metadata: all nodes have the same state at the same epoch, and no node's
// epoch decreases.
type Epochs struct {
	mu    sync.Mutex // guards the fields below
	known map[meta.Epoch]firstSeen
	at    map[string]meta.Epoch  // the latest epoch of each node, by node name
	last  map[string]*meta.State // by node: the last state checked, to avoid hashing it again
}

// firstSeen records the first node observed at an epoch, and a hash of its state.
type firstSeen struct {
	by     string
	digest [sha256.Size]byte
}

// Observe checks a node's current metadata and returns an error if it violates an invariant.
func (e *Epochs) Observe(node string, state *meta.State) error {
	e.mu.Lock()
	same := e.last[node] == state
	if e.last == nil {
		e.last = map[string]*meta.State{}
	}
	e.last[node] = state
	e.mu.Unlock()
	if same {
		return nil
	}
	return e.observe(node, state.Epoch, sha256.Sum256(meta.EncodeState(nil, state)))
}

func (e *Epochs) observe(node string, epoch meta.Epoch, digest [sha256.Size]byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.known == nil {
		e.known, e.at = map[meta.Epoch]firstSeen{}, map[string]meta.Epoch{}
	}
	if last := e.at[node]; epoch < last {
		return fmt.Errorf("%s has gone from epoch %d back to %d", node, last, epoch)
	}
	e.at[node] = epoch
	if epoch == 0 {
		return nil // not a member of a cluster yet
	}
	first, ok := e.known[epoch]
	if !ok {
		e.known[epoch] = firstSeen{node, digest}
		return nil
	}
	if first.digest != digest {
		return fmt.Errorf("%s and %s have different metadata at epoch %d: %x… and %x…", first.by, node, epoch,
			first.digest[:4], digest[:4])
	}
	return nil
}

// RolledBack tells the checker that a node's disk was restored from a snapshot, so that the next epoch observed on that
// node may be lower than the previous one.
func (e *Epochs) RolledBack(node string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.at, node)
}

// Copy is the data that one replica stores. Partitions maps each partition key to a text form of its contents.
type Copy struct {
	Node       string
	Partitions map[string]string
}

// differencesMax limits the number of differences that Convergence reports.
const differencesMax = 10

// Convergence returns an error that lists the keys on which replicas differ. owners returns the replicas of a key; if
// it is nil, every node replicates every key.
func Convergence(copies []Copy, owners func(key string) []string) error {
	byNode := make(map[string]map[string]string, len(copies))
	keys := map[string]bool{}
	var all []string
	for _, c := range copies {
		byNode[c.Node] = c.Partitions
		all = append(all, c.Node)
		for k := range c.Partitions {
			keys[k] = true
		}
	}
	var errs []error
	count := 0
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		names := all
		if owners != nil {
			names = owners(key)
		}
		for _, name := range names[1:] {
			a, b := byNode[names[0]][key], byNode[name][key]
			if a == b {
				continue
			}
			if count++; count <= differencesMax {
				errs = append(errs, fmt.Errorf("replicas of %s differ:\n%s has %q\n%s has %q", key, names[0], a, name,
					b))
			}
		}
	}
	if count > differencesMax {
		errs = append(errs, fmt.Errorf("and %d more", count-differencesMax))
	}
	return errors.Join(errs...)
}

// checkCounters fails the test if an incarnation has refused a step because that could have destroyed data, or has
// received a request for a token that it did not replicate. One that failed to start has no metrics.
func (l *Incarnation) checkCounters() {
	n, s := l.node, l.node.sim
	if count, err := l.metrics.Number("unsafe_steps_refused"); err == nil && count > 0 {
		s.t.Errorf("seed %d: %s refused %v steps that could destroy data:\n%s", s.seed, n.name, count,
			linesWith(n.Log(), "refused a step"))
	}
	if count, err := l.metrics.Number("misrouted_requests"); err == nil && count > 0 {
		s.t.Errorf("seed %d: %s rejected %v requests for tokens that it does not replicate", s.seed, n.name, count)
	}
}

// linesWith returns the lines of a log that contain a text.
func linesWith(log, text string) string {
	var found strings.Builder
	for line := range strings.Lines(log) {
		if strings.Contains(line, text) {
			found.WriteString(line)
		}
	}
	return found.String()
}
