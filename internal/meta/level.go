package meta

import (
	"errors"
	"fmt"

	"helenus"
)

// Level is a feature level: the set of changes, fields and messages that a build understands. The cluster's
// level, State.Level, is the lowest of its members' and never decreases. A feature that older builds would
// not understand is used only once the cluster has reached its level, so nodes can be upgraded one at a
// time, and can be rolled back until the last one is upgraded. See docs/design/metadata.md.
type Level uint32

const (
	// MinLevel is the level of the first release, 0.6.0.
	MinLevel Level = 4
	// Level5 is the level of release 0.7.0. A form that 0.6.0 cannot read, or must not ignore, is written or sent only
	// once State.Level has reached it.
	Level5 Level = 5
	// CurrentLevel is the level of this build. docs/format/README.md says when to raise it.
	CurrentLevel = Level5
)

// ErrLevel means that the cluster uses a feature level that this node's build does not support.
var ErrLevel = errors.New("upgrade this node")

// CheckLevel returns an error that wraps ErrLevel if the cluster's feature level is higher than build, the level that a
// node's binary supports.
func (s *State) CheckLevel(build Level) error {
	if build < s.Level {
		return fmt.Errorf("the cluster is at feature level %d, this build supports only level %d: %w", s.Level, build,
			ErrLevel)
	}
	return nil
}

// leveled must be implemented by every Change type that was added, or has gained a field, after MinLevel.
// CheckProposal and Apply reject the change until all members have been upgraded.
//
// Forgetting to implement it does not corrupt the metadata. Older nodes then fail to decode the change and stop
// applying the log.
type leveled interface {
	// minLevel returns the lowest feature level at which a node can decode and apply this change.
	minLevel() Level
}

// checkMinLevel returns an error if some member could not apply c.
func (s *State) checkMinLevel(c Change) error {
	if need := minLevel(c); s.Level < need {
		return helenus.Invalid("%s needs feature level %d, and some member is at %d: upgrade all members first",
			c.Kind(), need, s.Level)
	}
	return nil
}

func minLevel(c Change) Level {
	if l, ok := c.(leveled); ok {
		return l.minLevel()
	}
	return 0
}

func (s *State) lowestLevel() (lowest Level) {
	for i, n := range s.Nodes {
		if i == 0 || n.Level < lowest {
			lowest = n.Level
		}
	}
	return lowest
}
