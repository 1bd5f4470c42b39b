package meta

import (
	"maps"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// ChangeReplicas alters the replication of keyspaces and removes members in a single movement. This lets a datacenter
// be added or removed atomically: there is no second step that a crashed node could fail to run, and an abort rolls
// everything back. Other keyspaces in State.Altered keep waiting, because their change may be unable to begin.
//
// The change has no effect if everything that it requests is already done or in progress.
type ChangeReplicas struct {
	Keyspaces []ReplicationChange
	Leaving   []helenus.HostID
	Lost      []helenus.HostID // dead nodes not to wait for; see Movement.Lost
}

// ReplicationChange changes a keyspace's replication from From to To, as a compare-and-set. It has no effect if the
// replication already equals To, and fails if the replication equals neither.
type ReplicationChange struct {
	Keyspace string
	From, To schema.Replication
}

// Kind implements Change.
func (ChangeReplicas) Kind() string { return "change_replicas" }

func (c ChangeReplicas) apply(s *State) (_ *State, err error) {
	n := s
	for _, k := range c.Keyspaces {
		if n, err = k.apply(n); err != nil {
			return nil, err
		}
	}
	stays := func(id helenus.HostID) bool { return s.Node(id) == nil || s.Node(id).State != ring.Leaving }
	if s.Movement != nil && n == s && len(c.Lost) == 0 && !slices.ContainsFunc(c.Leaving, stays) {
		return s, nil
	}
	if err := s.checkNoMovement(); err != nil {
		return nil, err
	}
	begun := n.clone()
	before := begun.takeAltered(func(name string) bool {
		return slices.ContainsFunc(c.Keyspaces, func(k ReplicationChange) bool { return k.Keyspace == name })
	})
	if len(before)+len(c.Leaving) == 0 {
		return n, nil
	}
	return BeginMovement{Leaving: c.Leaving, Lost: c.Lost}.start(s, begun, before, c.Leaving)
}

// apply is ALTER KEYSPACE, except that it records the old replication even if no data has to move, so that an abort can
// restore it.
func (c ReplicationChange) apply(s *State) (*State, error) {
	options := map[string]string{}
	maps.Copy(options, c.To.Options)
	options["class"] = c.To.Class
	n, err := s.applyDDL(ddl.AlterKeyspace{
		Name:       c.Keyspace,
		Properties: []ddl.Property{{Name: "replication", IsMap: true, Map: options}},
	})
	if err != nil {
		return nil, err
	}
	was, is := s.Schema.Keyspaces[c.Keyspace], n.Schema.Keyspaces[c.Keyspace]
	if was.Replication.Key() == is.Replication.Key() {
		return s, nil
	}
	if was.Replication.Key() != c.From.Key() {
		return nil, helenus.Invalid("keyspace %s was altered concurrently: check its replication and retry", c.Keyspace)
	}
	n.noteOldReplication(is, s.replicationOf(was))
	return n, nil
}
