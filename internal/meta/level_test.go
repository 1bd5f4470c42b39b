package meta

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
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

// TestLevel2FieldsAreRefused covers the fields that release 0.3.0 cannot decode or would misread, in changes that it
// knows. A restore can bring them from the backup of another cluster.
func TestLevel2FieldsAreRefused(t *testing.T) {
	s := threeNodes(t, "1").clone()
	s.Level = Level1
	changes := []Change{ddl.AlterTableOptions{PurgedBefore: 1}, ddl.AlterView{PurgedBefore: 1}}
	super := schema.Options{Extensions: map[string][]byte{schema.Thrift: []byte(schema.ThriftSuper)}}
	for _, table := range []*schema.Table{{PurgedBefore: 1}, {Options: super}} {
		keyspaces := []*schema.Keyspace{{Tables: map[string]*schema.Table{"t": table}}}
		changes = append(changes, Stage{Keyspaces: keyspaces}, Publish{Keyspaces: keyspaces})
	}
	for _, c := range changes {
		_, applyErr := Apply(s, c)
		for check, err := range map[string]error{"Apply": applyErr, "CheckProposal": CheckProposal(s, c)} {
			if err == nil || !strings.Contains(err.Error(), "needs feature level 2") {
				t.Errorf("%s of %s: %v", check, c.Kind(), err)
			}
		}
	}
}
