package meta

import (
	"errors"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
)

// Level is a feature level: the set of changes, fields and messages that a build understands. The cluster's
// level, State.Level, is the lowest of its members' and never decreases. A feature that older builds would
// not understand is used only once the cluster has reached its level, so nodes can be upgraded one at a
// time, and can be rolled back until the last one is upgraded. See docs/design/metadata.md.
type Level uint32

// The feature levels of the releases; docs/format/README.md lists what each has added.
const (
	// Level1 is the level of release 0.3.0.
	Level1 Level = 1
	// Level2 is the level of releases 0.4.0 and 0.4.1.
	Level2 Level = 2
	// Level3 is the level of release 0.5.0. Its formats may change until that release.
	Level3 Level = 3
	// CurrentLevel is the level of this build.
	CurrentLevel = Level3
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

// checkNoTruncation returns an error if a change would record a Truncation once a member has been upgraded, because
// such a node must restart to carry it out. Release 0.4.1 makes the same check.
func (s *State) checkNoTruncation(c Change) error {
	if s.Level >= Level3 || !slices.ContainsFunc(s.Nodes, func(n *Node) bool { return n.Level >= Level3 }) {
		return nil
	}
	next, err := Apply(s, c)
	if truncates := err == nil && next.LastTruncation() > s.Epoch; !truncates {
		return nil // if the change is invalid, its commit reports that
	}
	return helenus.Invalid("TRUNCATE and CREATE ... WITH id are not possible during an upgrade: they need feature "+
		"level %d, and some member is at %d; finish the upgrade or roll it back first", Level3, s.Level)
}

// leveled must be implemented by every Change type that was added after level 1, or that has gained a field since then.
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
	if s, ok := c.(ddl.Statement); ok && (ddl.SetsThrift(s) || setsPurgeHorizon(s)) {
		return Level2
	}
	return 0
}

func setsPurgeHorizon(s ddl.Statement) bool {
	switch s := s.(type) {
	case ddl.AlterTableOptions:
		return s.PurgedBefore != 0
	case ddl.AlterView:
		return s.PurgedBefore != 0
	}
	return false
}

func (c Stage) minLevel() Level { return levelOfTables(c.Keyspaces) }

func (c Publish) minLevel() Level {
	if c.KeepsTables {
		return Level3
	}
	return levelOfTables(c.Keyspaces)
}

// levelOfTables is minLevel for a change that carries whole definitions of tables.
func levelOfTables(keyspaces []*schema.Keyspace) (level Level) {
	for _, ks := range keyspaces {
		for _, t := range ks.Tables {
			hasCanonicalKeys := t.View != nil && t.View.CanonicalKeys
			if hasCanonicalKeys || t.HasFarTimestamps {
				return Level3
			}
			if t.PurgedBefore != 0 || t.Options.ThriftLayout() != "" {
				level = Level2
			}
		}
	}
	return level
}

func (s *State) lowestLevel() (lowest Level) {
	for i, n := range s.Nodes {
		if i == 0 || n.Level < lowest {
			lowest = n.Level
		}
	}
	return lowest
}
