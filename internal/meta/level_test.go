package meta

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"helenus/internal/codec"
)

// futureChange stands for a change that a later release adds.
type futureChange struct{ SetJob }

func (futureChange) minLevel() Level { return CurrentLevel + 1 }

func TestFeatureLevel(t *testing.T) {
	const old, next = CurrentLevel, CurrentLevel + 1
	s, change := threeNodes(t, "1"), futureChange{SetJob{Job: Job{Kind: "new"}}}
	renew := func(i int, level Level) Renew {
		node := *s.Nodes[i]
		node.Level = level
		return Renew{node}
	}
	for _, step := range []struct {
		node  int
		level Level
	}{{0, next}, {1, next}, {0, old}, {2, next}, {0, next}} { // one node is rolled back on the way
		for _, c := range []Change{change, Creation{"role", change}} {
			if _, err := Apply(s, c); s.Level != old || err == nil ||
				!strings.Contains(err.Error(), fmt.Sprint("needs feature level ", next)) {
				t.Fatalf("at level %d, before %+v: %v", s.Level, step, err)
			}
		}
		s = must(t, s, renew(step.node, step.level))
	}
	if s = must(t, s, change); s.Level != next {
		t.Errorf("level %d after all members were upgraded", s.Level)
	}
	for _, c := range []Change{renew(0, old), Join{Node: member(4, 260)}, Register{member(4, 260)}} {
		if _, err := Apply(s, c); !errors.Is(err, ErrLevel) {
			t.Errorf("%s at level %d: %v", c.Kind(), old, err)
		}
	}
	newer := codec.Append(nil, struct{ Level, Unknown Level }{CurrentLevel + 1, 1})
	if _, err := DecodeState(newer, nil); !errors.Is(err, ErrLevel) {
		t.Errorf("the State of a newer build: %v", err)
	}
}
