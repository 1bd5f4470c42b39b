package ringops

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"helenus"
	"helenus/agent/movement"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// imaginedNodesMax bounds the new nodes in a preview, because token allocation runs for each.
const imaginedNodesMax = 100

// previewJoin estimates the data that new nodes would receive. Their tokens are allocated like real ones, which is
// partly random, so the actual result can differ.
func (a *Admin) previewJoin(ctx context.Context, r report.JoinRequest) (report.Preview, error) {
	s := a.opts.Members.State()
	me := s.Node(a.opts.Members.Self())
	if me == nil {
		return report.Preview{}, a.opts.Members.ErrNotMember()
	}
	joins, err := imaginedJoins(s, me, r)
	if err != nil {
		return report.Preview{}, err
	}

	names := map[string]string{}
	load := Measure(ctx, a.opts.Members)
	var begin meta.BeginMovement
	for i, c := range joins {
		if c.Replaces == (helenus.HostID{}) {
			if ctx.Err() != nil {
				return report.Preview{}, ctx.Err()
			}
			c.Node.Tokens = a.imaginedTokens(s, c.Node, load)
		} else if dead, err := a.opts.Members.Dead(ctx, s.Node(c.Replaces)); err != nil {
			return report.Preview{}, err
		} else if len(dead) == 0 {
			return report.Preview{}, report.Errorf(report.Conflict,
				"%s is alive, and only a dead node can be replaced: add a node, "+
					"then remove this one with ctl decommission", r.Replaces)
		}

		if s, err = meta.Apply(s, c); err != nil {
			return report.Preview{}, report.Errorf(report.Conflict, "%s", err.Error())
		}
		begin.Joining = append(begin.Joining, c.Node.HostID)
		names[c.Node.HostID.String()] = fmt.Sprintf("new node %d in %s", i+1, c.Node.Rack)
	}

	if r.Replaces != "" {
		s = s.AfterMovement() // a replacement gets these ranges whether it joins the movement or waits for it
	}
	if s, err = a.opts.Mover.Preview(s, begin); err != nil {
		return report.Preview{}, report.AsConflict(err)
	}

	out := a.receivers(ctx, s, s.Copies())
	for i := range out.Receivers {
		if r := &out.Receivers[i]; names[r.HostID] != "" {
			r.Address, r.HostID = names[r.HostID], ""
		}
	}

	dc := string(joins[0].Node.Datacenter)
	if lacking := keyspacesWhere(s, func(ks *schema.Keyspace) bool {
		return byDatacenter(ks) && ks.Replication.Options[dc] == ""
	}); lacking != "" {
		out.Notes = append(out.Notes,
			fmt.Sprintf("These keyspaces have no replicas in datacenter %s, and are not counted: %s. Once "+
				"its nodes are up, ctl datacenter add --dry-run includes them.", dc, lacking))
	}
	return out, nil
}

// imaginedJoins returns Join changes for hypothetical nodes that are configured like the given node. The caller must
// choose their tokens.
func imaginedJoins(s *meta.State, me *meta.Node, r report.JoinRequest) (out []meta.Join, err error) {
	join := meta.Join{Node: *me}
	join.Node.Datacenter = cmp.Or(helenus.Datacenter(r.Datacenter), me.Datacenter)
	racks := r.Racks
	switch dead := meta.FindNode(s, r.Replaces); {
	case len(racks) > imaginedNodesMax:
		return nil, report.Errorf(report.Invalid, "a dry run supports at most %d new nodes", imaginedNodesMax)
	case r.Replaces != "" && (len(racks) > 0 || r.Datacenter != ""):
		return nil, report.Errorf(report.Invalid,
			"a replacement node takes the datacenter and rack of the node it replaces: omit those options")
	case r.Replaces != "" && dead == nil:
		return nil, report.Errorf(report.NotFound, "no member has the address or host id %s; ctl status lists them",
			r.Replaces)
	case r.Replaces != "":
		join.Replaces = dead.HostID
		join.Node.Datacenter = dead.Datacenter
		racks = []string{string(dead.Rack)}
	case len(racks) == 0:
		racks = []string{string(me.Rack)}
	case slices.Contains(racks, ""):
		return nil, report.Errorf(report.Invalid, "rack names must not be empty")
	}
	for i, rack := range racks {
		join.Node.HostID, join.Node.Rack = movement.PreviewHost(uint16(i)), helenus.Rack(rack)
		join.Node.Broadcast = netip.AddrPortFrom(netip.AddrFrom16(join.Node.HostID), me.Broadcast.Port())
		out = append(out, join)
	}
	return out, nil
}

// imaginedTokens chooses tokens as a joining node would on a machine like this one.
func (a *Admin) imaginedTokens(s *meta.State, n meta.Node, load report.RingLoad) (tokens []token.Token) {
	if a.opts.Allocate != nil {
		n.Tokens = a.opts.Allocate(s, n, len(n.Tokens))
		self := a.opts.Members.Self().String()
		if i := slices.IndexFunc(load.Nodes, func(m report.MachineLoad) bool { return m.HostID == self }); i >= 0 {
			machine := report.MachineLoad{Cores: load.Nodes[i].Cores, CapacityBytes: load.Nodes[i].CapacityBytes}
			if fitted, err := FitTokens(s, n, load, machine); err == nil {
				return fitted
			}
		}
		return n.Tokens
	}
	for i := range n.Tokens {
		tokens = append(tokens, s.Partitioner.Token(fmt.Append(nil, s.Epoch, n.HostID, i)))
	}
	return tokens
}
