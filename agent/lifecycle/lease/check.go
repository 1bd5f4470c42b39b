package lease

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/lifecycle/slowness"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// decision has all inputs of the question whether some nodes may stop. Its methods do no I/O.
type decision struct {
	state      *meta.State
	leases     []lease
	conditions map[helenus.HostID]*report.Condition // of the members that have responded
	speeds     map[helenus.HostID]slowness.Verdict
	owner      string
	stopping   []helenus.HostID
	level      helenus.Consistency
	// isLenient means that nobody has named the level, which a range with few replicas then need not meet.
	isLenient bool
	permanent bool // see report.MaintenanceRequest
	keepsData bool // likewise
}

// absence is why a member cannot be counted on. The zero value means that it can.
type absence struct {
	why     string // continues a sentence that begins with the member's address
	outlook report.Outlook
}

// absences has the members that cannot be counted on.
type absences map[helenus.HostID]absence

// outlooks is sorted from the worst.
var outlooks = []report.Outlook{report.OutlookNever, report.OutlookOutage, report.OutlookWait}

// verdict returns the obstacle with the worst outlook, so that nobody waits for hints only to be refused afterwards.
func (d *decision) verdict() report.MaintenanceVerdict {
	// The owner's nodes that are down already take nothing more away. Refusing them would keep a resumed command from
	// bringing them back.
	checked := slices.DeleteFunc(slices.Clone(d.stopping), func(id helenus.HostID) bool {
		c := d.conditions[id]
		isOwn := func(l lease) bool { return l.Host == id.String() && l.Owner == d.owner }
		return slices.ContainsFunc(d.leases, isOwn) && (c == nil || isHalted(c.Mode))
	})
	replicas := d.absentReplicas()
	ranges := d.rangesOf(checked)
	found := []report.MaintenanceVerdict{d.checkOtherOwners()}
	for _, r := range ranges {
		found = append(found, d.checkRange(r, checked, replicas)...)
	}
	found = append(found, d.checkVoters(checked), d.checkMajority(), d.checkHints(ranges, checked, replicas))

	v := worst(found)
	if v.Obstacle == "" {
		v = report.MaintenanceVerdict{Warning: d.warning(ranges, checked)}
	}

	// A slow node may be the cause of an obstacle, such as the hints for the writes that it has missed.
	v.Slow = d.slowWarning(ranges, checked, replicas)
	return v
}

// slowWarning names a slow replica without which some range would not meet the level once the nodes have stopped.
func (d *decision) slowWarning(ranges []keyspaceRange, checked []helenus.HostID, absent absences) string {
	for _, r := range ranges {
		for _, n := range r.Replicas {
			if !slices.Contains(checked, n.HostID) {
				continue
			}

			counted, need := d.demand(r, n)
			remaining := slices.DeleteFunc(counted, func(id helenus.HostID) bool { return absent[id] != absence{} })
			slow := slices.DeleteFunc(slices.Clone(remaining), func(id helenus.HostID) bool {
				return len(d.speeds[id].Slow) == 0
			})
			if len(slow) > 0 && len(remaining) >= need && len(remaining)-len(slow) < need {
				why := d.speeds[slow[0]].Slow[0]
				return fmt.Sprintf(
					"while %s is stopped, requests at %s in keyspace %s must wait for %s, whose %s is slow: %s",
					d.nameOf(n.HostID),
					d.level,
					r.keyspace,
					d.nameOf(slow[0]),
					why.Resource,
					why.Evidence,
				)
			}
		}
	}
	return ""
}

// warnedKeyspacesMax limits the names in a warning.
const warnedKeyspacesMax = 10

// warning names the keyspaces of which a lenient check has asked less than its level.
func (d *decision) warning(ranges []keyspaceRange, checked []helenus.HostID) string {
	isShort := map[*ring.Placement]bool{}
	for _, r := range ranges {
		for _, n := range r.Replicas {
			if d.isLenient && slices.Contains(checked, n.HostID) {
				counted, need := d.demand(r, n)
				isShort[r.placement] = isShort[r.placement] || need >= len(counted)
			}
		}
	}

	var names []string
	for _, ks := range d.state.Schema.Sorted() {
		if isChecked(ks) && isShort[d.state.Placement(ks.Name)] {
			names = append(names, ks.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	if more := len(names) - warnedKeyspacesMax; more > 0 {
		names = append(names[:warnedKeyspacesMax], fmt.Sprintf("%d more", more))
	}
	return fmt.Sprintf("requests at %s can fail while a replica is stopped, in these keyspaces with fewer than three "+
		"replicas: %s", d.level, strings.Join(names, ", "))
}

// isChecked reports whether the ranges of a keyspace must stay available.
func isChecked(ks *schema.Keyspace) bool {
	return !meta.IsSystemKeyspace(ks.Name) && !ks.Virtual && len(ks.Tables) > 0
}

// worst returns the first of the verdicts with the worst outlook.
func worst(verdicts []report.MaintenanceVerdict) report.MaintenanceVerdict {
	for _, outlook := range outlooks {
		for _, v := range verdicts {
			if v.Outlook == outlook {
				return v
			}
		}
	}
	return report.MaintenanceVerdict{}
}

func (d *decision) nameOf(id helenus.HostID) string {
	return d.state.NameOf(d.state.Node(id).Broadcast)
}

func obstacle(outlook report.Outlook, format string, args ...any) report.MaintenanceVerdict {
	return report.MaintenanceVerdict{Obstacle: fmt.Sprintf(format, args...), Outlook: outlook}
}

func leasedTo(owner string) string {
	return fmt.Sprintf("is leased to %s (see ctl maintenance status)", owner)
}

// checkOtherOwners keeps two tools from working on one node, where the first to finish would declare it healthy.
func (d *decision) checkOtherOwners() report.MaintenanceVerdict {
	for _, id := range d.stopping {
		for _, l := range d.leases {
			if l.Host == id.String() && l.Owner != d.owner {
				return obstacle(report.OutlookWait, "%s %s", d.nameOf(id), leasedTo(l.Owner))
			}
		}
	}
	return report.MaintenanceVerdict{}
}

// absent returns the members that are stopping, leased or silent, and the others for which judge finds an absence.
func (d *decision) absent(judge func(*report.Condition) absence) absences {
	owners := map[string]string{}
	for _, l := range d.leases {
		owners[l.Host] = l.Owner
	}
	out := absences{}
	for _, n := range d.state.Nodes {
		c, owner := d.conditions[n.HostID], owners[n.HostID.String()]
		switch {
		case slices.Contains(d.stopping, n.HostID):
			out[n.HostID] = absence{"would stop", report.OutlookNever}
		case owner != "":
			out[n.HostID] = absence{leasedTo(owner), report.OutlookWait}
		case c == nil:
			out[n.HostID] = absence{"is down", report.OutlookOutage}
		case judge(c) != absence{}:
			out[n.HostID] = judge(c)
		}
	}
	return out
}

// absentReplicas returns the members that are not serving, or that a remaining coordinator cannot use. A node that has
// just started begins to serve before all others have marked it up, and their requests would fail until they do.
func (d *decision) absentReplicas() absences {
	out := d.absent(func(c *report.Condition) absence {
		switch {
		case c.Problem == "":
			return absence{}
		case c.Mode == report.Starting:
			return absence{c.Problem, report.OutlookWait}
		}
		return absence{c.Problem, report.OutlookOutage}
	})

	serving := map[string]*meta.Node{}
	var coordinators []*meta.Node
	for _, n := range d.state.Nodes {
		if _, isAbsent := out[n.HostID]; isAbsent {
			continue
		}
		serving[n.HostID.String()] = n
		if d.conditions[n.HostID].Mode == report.Serving {
			coordinators = append(coordinators, n)
		}
	}

	for _, coordinator := range coordinators {
		mark := func(hosts []string, why string, outlook report.Outlook) {
			for _, host := range hosts {
				n := serving[host]
				if n != nil && (!d.level.IsLocal() || n.Datacenter == coordinator.Datacenter) {
					out[n.HostID] = absence{why + d.nameOf(coordinator.HostID), outlook}
				}
			}
		}
		c := d.conditions[coordinator.HostID]
		mark(c.SeesDown, "is still considered down by ", report.OutlookWait)
		mark(c.CannotReach, "accepts no connections from ", report.OutlookOutage)
	}
	return out
}

// shortfall reports whether fewer than need of some members can be counted on. It then returns what it takes to have
// enough of them, and describes the absent ones.
func (d *decision) shortfall(hosts []helenus.HostID, need int, absent absences) (_ report.Outlook, why string) {
	left := len(hosts)
	var result report.Outlook
	var reasons []string
	for _, outlook := range outlooks {
		for _, id := range hosts {
			if a := absent[id]; a.outlook == outlook {
				left--
				reasons = append(reasons, d.nameOf(id)+" "+a.why)
			}
		}
		if left < need && result == "" {
			result = outlook
		}
	}
	return result, fmt.Sprintf("%d of %d would be left: %s", left, len(hosts), strings.Join(reasons, ", "))
}

// keyspaceRange is a range of one ring, and the first keyspace that has this placement.
type keyspaceRange struct {
	ring.RangeReplicas
	keyspace  string
	placement *ring.Placement
}

// rangesOf returns the ranges that some members replicate. During a movement, a write must reach its level in both the
// old and the new ring, so the result has the ranges of both.
func (d *decision) rangesOf(hosts []helenus.HostID) (out []keyspaceRange) {
	isNamed := func(n *ring.Node) bool { return slices.Contains(hosts, n.HostID) }
	seen := map[*ring.Placement]bool{}
	for _, ks := range d.state.Schema.Sorted() {
		if !isChecked(ks) {
			continue
		}
		for p := d.state.Placement(ks.Name); p != nil && !seen[p]; p = p.OtherRing() {
			seen[p] = true
			for _, r := range p.Ranges() {
				if slices.ContainsFunc(r.Replicas, isNamed) {
					out = append(out, keyspaceRange{r, ks.Name, p})
				}
			}
		}
	}
	return out
}

// checkRange checks the consistency level in a range. A level that counts by datacenter must hold in the datacenters of
// the checked nodes; other datacenters lose nothing.
func (d *decision) checkRange(
	r keyspaceRange, checked []helenus.HostID, absent absences,
) (obstacles []report.MaintenanceVerdict) {
	if d.level == helenus.Any {
		return nil // a hint is enough
	}
	require := func(hosts []helenus.HostID, need int, purpose string) {
		if outlook, why := d.shortfall(hosts, need, absent); outlook != "" {
			start, end := d.state.Partitioner.Format(r.Range.Left), d.state.Partitioner.Format(r.Range.Right)
			obstacles = append(obstacles, obstacle(outlook, "keyspace %s needs %d of the replicas of range (%s, %s] "+
				"%s, but %s", r.keyspace, need, start, end, purpose, why))
		}
	}

	var all []helenus.HostID
	for _, n := range r.Replicas {
		all = append(all, n.HostID)
		if !slices.Contains(checked, n.HostID) {
			continue
		}
		counted, need := d.demand(r, n)
		// Otherwise one keyspace with one or two replicas would block all maintenance for good.
		if d.isLenient {
			need = min(need, len(counted)-1)
		}
		require(counted, need, "for "+d.level.String())
	}
	if d.permanent && !d.keepsData {
		require(all, 1, "to keep its data")
	}
	return obstacles
}

// demand returns the replicas of a range that the level counts when one of them stops, and how many of them it needs.
func (d *decision) demand(r keyspaceRange, stopping *ring.Node) (counted []helenus.HostID, need int) {
	level := d.level
	if level == helenus.EachQuorum {
		level = helenus.LocalQuorum
	}
	for _, n := range r.Replicas {
		if !level.IsLocal() || n.Datacenter == stopping.Datacenter {
			counted = append(counted, n.HostID)
		}
	}
	return counted, ring.BlockFor(level, r.placement.Strategy, stopping.Datacenter)
}

// checkVoters keeps a majority of the metadata voters. A single voter may restart, or it could never be patched, but
// must not go for good.
func (d *decision) checkVoters(checked []helenus.HostID) report.MaintenanceVerdict {
	voters := d.state.Voters
	if !slices.ContainsFunc(checked, d.state.IsVoter) || (len(voters) == 1 && !d.permanent) {
		return report.MaintenanceVerdict{}
	}
	outlook, why := d.shortfall(voters, len(voters)/2+1, d.absent(func(c *report.Condition) absence {
		switch {
		case !c.Votes:
			return absence{"cannot vote", report.OutlookOutage}
		case strings.HasPrefix(c.Trouble, report.DiskHung): // its metadata log waits, and reports no error
			return absence{"has a hung disk", report.OutlookOutage}
		}
		return absence{}
	}))
	if outlook == "" {
		return report.MaintenanceVerdict{}
	}
	return obstacle(outlook, "the metadata needs a majority of its voters, but %s", why)
}

// checkMajority predicts whether a lease can be committed now.
func (d *decision) checkMajority() report.MaintenanceVerdict {
	votes := func(id helenus.HostID) bool { return d.conditions[id] != nil && d.conditions[id].Votes }
	if d.state.HasLiveMajority(votes) {
		return report.MaintenanceVerdict{}
	}
	returns := func(id helenus.HostID) bool {
		return votes(id) || slices.ContainsFunc(d.leases, func(l lease) bool {
			return l.Host == id.String() && l.Owner != d.owner
		})
	}
	outlook := report.OutlookOutage
	if d.state.HasLiveMajority(returns) {
		outlook = report.OutlookWait
	}
	return obstacle(outlook, "no lease can be taken, because most metadata voters are down (see ctl metadata status)")
}

// checkHints waits for the hints of the replicas that remain. Until those arrive, a stopping node may be the only
// replica with a write, and reads at weak levels would miss it. Nodes that may never return also wait for the hints
// that they hold themselves.
func (d *decision) checkHints(
	ranges []keyspaceRange, checked []helenus.HostID, absent absences,
) report.MaintenanceVerdict {
	isFellow := map[helenus.HostID]bool{}
	for _, r := range ranges {
		for _, n := range r.Replicas {
			isFellow[n.HostID] = true
		}
	}

	serving := map[string]helenus.HostID{}
	for _, n := range d.state.Nodes {
		if _, isAbsent := absent[n.HostID]; !isAbsent {
			serving[n.HostID.String()] = n.HostID
		}
	}

	for _, holder := range d.state.Nodes {
		c := d.conditions[holder.HostID]
		if c == nil || isHalted(c.Mode) { // it delivers nothing
			continue
		}
		losesHints := d.permanent && slices.Contains(checked, holder.HostID)
		for _, host := range c.HintsFor {
			target, serves := serving[host]
			isCutOff := slices.Contains(c.SeesDown, host) || slices.Contains(c.CannotReach, host)
			isDeliverable := serves && !isCutOff
			if isDeliverable && (isFellow[target] || losesHints) {
				return obstacle(report.OutlookWait, "%s has hints for %s (see ctl listpendinghints)",
					d.nameOf(holder.HostID), d.nameOf(target))
			}
		}
	}
	return report.MaintenanceVerdict{}
}
