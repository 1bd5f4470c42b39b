package movement

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/escape"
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

// checkPending is BlockedByNodes. If the keyspace's movement can begin now, it also returns the resulting State. Both
// results are nil if no change is pending, or if the obstacle is transient.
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
	dead := deadReceivers(s, alive)
	if len(dead) == 0 {
		dead = missingIn(s, openGaps(s, alive, alive))
	}
	if len(dead) == 0 {
		return nil
	}
	var remedies []string
	if abortHelps(s, alive) {
		remedies = append(remedies, "abort it (ctl movement abort)")
	}
	if forced, ok := forcing(s.Schema.Keyspaces[keyspace]); ok {
		// Only the plan shows whether the command would work, and which keyspaces it must name.
		if p, err := m.planSteps(s, forced.Removal(), allNodes); err == nil && len(p.AtRisk) > 0 {
			remedies = append(remedies, forced.remedy(p.AtRisk))
		}
	}
	if len(remedies) == 0 {
		remedies = append(remedies, removeWith("ctl removenode"))
	}
	return helenus.Invalid("the movement in progress needs nodes that are down (%s). Start them, or %s",
		addressList(s, dead), strings.Join(remedies, ", or "))
}

// CutOffWarning tells an operator what a ForcedReplication loses besides the writes of the past.
const CutOffWarning = "A datacenter that is only cut off keeps acknowledging writes, which are lost when it returns"

// ForcedReplication is ctl replication --lose-writes. It changes a keyspace's replication without waiting for its dead
// replicas. They remain members, and clean up when they return.
type ForcedReplication struct {
	Keyspace string
	To       schema.Replication
	// AlsoIn are the other keyspaces whose writes may be lost. The movement in progress must end first, and it goes on
	// without a dead node either in all its keyspaces or in none.
	AlsoIn []string
	// Force allows the loss of all data of a range; see Gap.AllData.
	Force bool
}

// forcing returns the command that forces the replication that a keyspace has in the schema. It reports false if ctl
// cannot express that replication.
func forcing(ks *schema.Keyspace) (_ ForcedReplication, ok bool) {
	for datacenter := range ks.Replication.Options {
		if strings.Contains(datacenter, ",") || strings.HasPrefix(datacenter, "-") { // a separator, or a flag
			return ForcedReplication{}, false
		}
	}
	return ForcedReplication{Keyspace: ks.Name, To: ks.Replication}, len(ks.Replication.Options) > 0
}

// Removal returns the Removal that carries out f.
func (f ForcedReplication) Removal() Removal {
	change := func(s *meta.State, lost []helenus.HostID) (meta.Change, error) {
		ks := s.Schema.Keyspaces[f.Keyspace]
		if ks == nil {
			return nil, helenus.Invalid("keyspace %s was dropped", f.Keyspace)
		}
		c := meta.ChangeReplicas{
			Keyspaces: []meta.ReplicationChange{{Keyspace: f.Keyspace, From: ks.Replication, To: f.To}},
			Lost:      lost,
		}
		if next, err := meta.Apply(s, c); err == nil && next == s {
			return nil, nil
		}
		return c, nil
	}
	return Removal{Change: change, LoseWrites: true, Replication: &f, CheckSpace: true}
}

// checkLoss returns an error unless f accepts the loss in all the ranges.
func (f ForcedReplication) checkLoss(atRisk []Gap) error {
	for _, g := range atRisk {
		if !f.names(g.Keyspace) {
			return helenus.Invalid("the movement in progress cannot end without losing writes to keyspace %s too. "+
				"Start the nodes that are down, or %s", g.Keyspace, f.remedy(atRisk))
		}
		if g.AllData && !f.Force {
			return helenus.Invalid("a range of keyspace %s has no live replica to copy from. Start the nodes that are "+
				"down, or %s", g.Keyspace, f.remedy(atRisk))
		}
	}
	return nil
}

func (f ForcedReplication) names(keyspace string) bool {
	return keyspace == f.Keyspace || slices.Contains(f.AlsoIn, keyspace)
}

// remedy returns the advice to run f with the flags that accept the loss in all the ranges.
func (f ForcedReplication) remedy(atRisk []Gap) string {
	f.AlsoIn = slices.Clone(f.AlsoIn)
	loss := "accept the loss"
	for _, g := range atRisk {
		if !f.names(g.Keyspace) {
			f.AlsoIn = append(f.AlsoIn, g.Keyspace)
		}
		if g.AllData {
			f.Force = true
			loss = "risk ALL data of the ranges that have no live replica, even if those nodes return"
		}
	}
	return fmt.Sprintf("go on without them and %s (%s). %s", loss, f.command(), CutOffWarning)
}

func (f ForcedReplication) command() string {
	var factors []string
	for _, option := range slices.Sorted(maps.Keys(f.To.Options)) {
		factor := f.To.Options[option]
		if f.To.Class == ring.NetworkName {
			factor = option + ":" + factor
		}
		factors = append(factors, escape.Shell(factor))
	}
	command := fmt.Sprintf("ctl replication %s %s --lose-writes", f.Keyspace, strings.Join(factors, ","))
	if len(f.AlsoIn) > 0 {
		command += " --also-in " + strings.Join(f.AlsoIn, ",")
	}
	if f.Force {
		command += " --force"
	}
	return command
}
