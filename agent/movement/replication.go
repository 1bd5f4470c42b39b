package movement

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Blocked returns why the change of a keyspace's replication cannot finish without an operator, with the remedy. It
// returns nil if the change proceeds by itself, or if there is none. It may ask other nodes for their free space.
func (m *Mover) Blocked(ctx context.Context, s *meta.State, keyspace string) error {
	begun, err := m.checkPending(s, keyspace)
	if begun == nil {
		return err
	}
	return m.space.CheckSpace(ctx, begun)
}

// FirstBlocked returns an error that names the first of some keyspaces that is Blocked, or nil.
func (m *Mover) FirstBlocked(ctx context.Context, s *meta.State, keyspaces []string) error {
	for _, name := range keyspaces {
		if err := m.Blocked(ctx, s, name); err != nil {
			return helenus.Invalid("the change of the replication of keyspace %s is blocked: %s", name, err.Error())
		}
	}
	return nil
}

// BlockedByNodes is like Blocked, but does not check the free space, and therefore sends no requests.
func (m *Mover) BlockedByNodes(s *meta.State, keyspace string) error {
	_, err := m.checkPending(s, keyspace)
	return err
}

// checkPending is BlockedByNodes. If the keyspace's movement can begin now, it also returns the resulting State.
func (m *Mover) checkPending(s *meta.State, keyspace string) (begun *meta.State, err error) {
	switch {
	case !s.ReplicationPending(keyspace):
		return nil, nil
	case !s.HasLiveMajority(m.opts.Members.Alive):
		return nil, helenus.Invalid("a majority of the metadata voters is down: start them (ctl metadata status)")
	case s.Movement != nil:
		return nil, m.checkMoving(s, keyspace)
	}
	begun, err = m.possible(s, meta.BeginReplication{Keyspaces: []string{keyspace}})
	if err != nil && m.isTransient(s, err) {
		return nil, nil
	}
	return begun, err
}

// checkMoving returns an error if the movement in s, which a keyspace is part of or waits for, needs a dead node.
func (m *Mover) checkMoving(s *meta.State, keyspace string) error {
	alive := m.opts.Members.Alive
	const waits = "the movement in progress needs nodes that are down (%s). Start them, or abort it " +
		"(ctl movement abort)"
	if dead := deadReceivers(s, alive); len(dead) > 0 {
		return helenus.Invalid(waits, addressList(s, dead))
	}
	open := openGaps(s, alive, alive)
	if len(open) == 0 {
		return nil
	}
	dead := addressList(s, missingIn(s, open))
	command := replicationCommand(s.Schema.Keyspaces[keyspace])
	if command == "" || gapOutside(open, keyspace) != nil {
		return helenus.Invalid(waits, dead)
	}
	return helenus.Invalid(waits+", or accept the loss (%s --lose-writes)", dead, command)
}

// gapOutside returns a gap in another keyspace than the given one, or nil.
func gapOutside(gaps []Gap, keyspace string) *Gap {
	if i := slices.IndexFunc(gaps, func(g Gap) bool { return g.Keyspace != keyspace }); i >= 0 {
		return &gaps[i]
	}
	return nil
}

// replicationCommand returns the ctl command that gives a keyspace its replication, or "" if ctl has none for that
// strategy.
func replicationCommand(ks *schema.Keyspace) string {
	var factors []string
	for _, option := range slices.Sorted(maps.Keys(ks.Replication.Options)) {
		factor := ks.Replication.Options[option]
		if ks.Replication.Class == ring.NetworkName {
			factor = option + ":" + factor
		}
		factors = append(factors, factor)
	}
	if len(factors) == 0 {
		return ""
	}
	return fmt.Sprintf("ctl replication %s %s", ks.Name, strings.Join(factors, ","))
}

// ForceReplication returns the Removal that changes a keyspace's replication without waiting for its dead replicas. They
// remain members, and clean up when they return.
func ForceReplication(keyspace string, to schema.Replication) Removal {
	change := func(s *meta.State, lost []helenus.HostID) (meta.Change, error) {
		ks := s.Schema.Keyspaces[keyspace]
		if ks == nil {
			return nil, helenus.Invalid("keyspace %s was dropped", keyspace)
		}
		c := meta.ChangeReplicas{
			Keyspaces: []meta.ReplicationChange{{Keyspace: keyspace, From: ks.Replication, To: to}},
			Lost:      lost,
		}
		if next, err := meta.Apply(s, c); err == nil && next == s {
			return nil, nil
		}
		return c, nil
	}
	return Removal{Change: change, LoseWrites: true, Keyspace: keyspace, CheckSpace: true}
}
