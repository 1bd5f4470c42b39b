package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// This file has the rules on the data in tables.

// eachTable makes a rule with one finding per table. degree says how much a table is affected on a node, or 0 if it is
// not. The finding lists all affected nodes, and describes the worst of them.
func eachTable(
	degree func(*report.TableTrouble) int64, describe func(name string, t *report.TableTrouble) report.Finding,
) func(*Cluster) []report.Finding {
	return func(c *Cluster) (out []report.Finding) {
		worst, nodes := map[string]*report.TableTrouble{}, map[string][]string{}
		for _, n := range c.responding() {
			for i := range n.Tables {
				t := &n.Tables[i]
				name := t.Keyspace + "." + t.Table
				if degree(t) > 0 {
					nodes[name] = append(nodes[name], n.Name())
					if worst[name] == nil ||
						degree(t) > degree(worst[name]) {
						worst[name] = t
					}
				}
			}
		}
		for _, name := range slices.Sorted(maps.Keys(worst)) {
			f := describe(name, worst[name])
			f.Nodes = nodes[name]
			out = append(out, f)
		}
		return out
	}
}

// withHolds adds the reasons for which a table's deleted data is kept to a finding, and the commands that release it.
func withHolds(f report.Finding, t *report.TableTrouble) report.Finding {
	var fixes []string
	for _, h := range t.Retention.Holds {
		f.Why += " " + h.String()
		if !slices.Contains(fixes, h.Release) {
			fixes = append(fixes, h.Release)
		}
	}
	f.Fix = strings.Join(append(fixes, "see docs/operations/sick-tables.md"), "; ")
	return f
}

func tombstonesScanned(t *report.TableTrouble) int64 {
	if t.Retention.HeavyRead == nil {
		return 0
	}
	return int64(t.Retention.HeavyRead.Tombstones)
}

func tombstoneReads(name string, t *report.TableTrouble) report.Finding {
	read, outcome := t.Retention.HeavyRead, ""
	if read.Failed {
		outcome = " and failed"
	}
	why := "Such reads are slow, and fail above tombstone_failure_threshold."
	if read.PastGrace > 0 {
		why = fmt.Sprintf("%d of them are past gc_grace_seconds, and do not count towards "+
			"tombstone_failure_threshold. Replicas still read and compare them, so such reads get slower until they "+
			"time out.", read.PastGrace)
	}

	f := withHolds(report.Finding{
		Severity: criticalIf(read.Failed),
		Problem:  fmt.Sprintf("A recent read of %s scanned %d tombstones%s.", name, read.Tombstones, outcome),
		Why:      why,
	}, t)
	if t.ViewKey != nil {
		f = withViewAlternatives(f, t.ViewKey)
	}
	return f
}

// withViewAlternatives adds to a finding why a view has tombstones without any DELETE, and what to use instead.
func withViewAlternatives(f report.Finding, k *report.ViewKey) report.Finding {
	f.Why = fmt.Sprintf("It is a materialized view with %s in its key, so each update of that column in %s leaves a "+
		"tombstone under the old value. %s", k.Column, k.Base, f.Why)

	query := fmt.Sprintf("Query %s through its index on %s", k.Base, k.Column)
	if !k.Indexed {
		query = fmt.Sprintf("Run CREATE INDEX ON %s (%s), query that table instead", k.Base, k.Column)
	}
	f.Fix = fmt.Sprintf("%s, and then run DROP MATERIALIZED VIEW %s. Or keep those rows in a table with a time bucket "+
		"in its partition key; see %s. To keep the view: %s", query, k.View, guide, f.Fix)
	return f
}

func wastedBytes(t *report.TableTrouble) int64 {
	if !t.Retention.WastesSpace || t.KeptTombstones != nil { // kept-tombstones reports the same SSTables
		return 0
	}
	return t.Retention.ExpiredBytes
}

func expiredSSTables(name string, t *report.TableTrouble) report.Finding {
	return withHolds(report.Finding{
		Severity: report.Warning,
		Problem:  fmt.Sprintf("%s has %s of SSTables without live data.", name, bytesize.Format(wastedBytes(t))),
		Why:      "They take disk space.",
	}, t)
}

// unpurgedUrgency is higher the less free space a node has for its unpurged data.
func unpurgedUrgency(t *report.TableTrouble) int64 {
	if t.Unpurged == nil {
		return 0
	}
	return 1 + 100*t.Unpurged.NodeBytes/max(t.Unpurged.FreeBytes, 1)
}

func unpurgedData(name string, t *report.TableTrouble) report.Finding {
	u := t.Unpurged
	return report.Finding{
		Severity: criticalIf(u.NodeBytes >= u.FreeBytes),
		Problem: fmt.Sprintf("%s keeps about %s of expired and deleted data beyond gc_grace_seconds. All tables keep "+
			"%s, and %s are free.", name, bytesize.Format(u.Bytes), bytesize.Format(u.NodeBytes),
			bytesize.Format(u.FreeBytes)),
		Why: "It grows until the disk is full, because " + u.Hold.Why + ".",
		Fix: "Enlarge the disk, or release the data: " + u.Hold.Release + "; see docs/operations/sick-tables.md",
	}
}

func paxosBytes(t *report.TableTrouble) int64 {
	if t.PaxosRounds == nil {
		return 0
	}
	return t.PaxosRounds.Bytes
}

func paxosRounds(name string, t *report.TableTrouble) report.Finding {
	repair := fmt.Sprintf("ctl repair --all %s %s", t.Keyspace, t.Table)
	f := report.Finding{
		Severity: report.Warning,
		Problem: fmt.Sprintf("The lightweight transactions of %s take about %s in system.paxos, more than the table.",
			name, bytesize.Format(t.PaxosRounds.Bytes)),
		Why: "Only a repair of the table lets them be deleted, and most have waited for over a day. Every repair " +
			"of any table scans them.",
		Fix: fmt.Sprintf("Run %s. If ctl repair status shows that the table is excluded from automatic repair: "+
			"ctl repair schedule %s --default", repair, name),
	}
	if t.PaxosRounds.SingleReplica {
		f.Fix = "A keyspace with one replica cannot be repaired. If you need the space, raise its replication " +
			"factor, run " + repair + ", and lower the factor again."
	}
	return f
}

func largePartitionBytes(t *report.TableTrouble) int64 { return t.LargePartitionBytes }

func largePartition(name string, t *report.TableTrouble) report.Finding {
	return report.Finding{
		Severity: report.Warning,
		Problem:  fmt.Sprintf("%s has a partition of at least %s.", name, bytesize.Format(t.LargePartitionBytes)),
		Why:      "A partition cannot be divided among nodes, so its replicas get more data and load than the others.",
		Fix:      "On the node, list the keys: ctl tablestats " + name + "; see docs/operations/sick-tables.md",
	}
}

func abandonedLoads(t *report.TableTrouble) int64 { return int64(len(t.AbandonedLoads)) }

func abandonedLoad(name string, t *report.TableTrouble) report.Finding {
	return report.Finding{
		Severity: report.Warning,
		Problem: fmt.Sprintf("%s has an unfinished load that has been inactive for over an hour: %s.", name,
			strings.Join(t.AbandonedLoads, ", ")),
		Why: "The load holds back the purging of tombstones until it ends, and the table may lack some of its rows.",
		Fix: fmt.Sprintf("If the command is no longer running, run it again. To abandon it instead: ctl endload %s %s",
			t.Keyspace, t.Table),
	}
}

func suspensions(t *report.TableTrouble) int64 {
	if t.Suspension == nil {
		return 0
	}
	return 1
}

func suspendedPurging(name string, t *report.TableTrouble) report.Finding {
	s := t.Suspension
	return report.Finding{
		Severity: report.Warning,
		Problem: fmt.Sprintf("%s has purged no tombstones since %s, because of loads of old SSTables.", name,
			s.Since.Format(time.RFC3339)),
		Why: "Its deleted and expired data fills the disks. It is kept until " + s.Hold.Until + ".",
		Fix: "Load no old SSTables until then; see docs/operations/snapshots.md. To resume purging: " + s.Hold.Release,
	}
}

// acceptedLoss reports a node that serves tables after a loss, until a repair has made up for it.
func acceptedLoss(n *Node) []report.Finding {
	var tables []string
	for _, t := range n.Tables {
		if t.AcceptedLoss {
			tables = append(tables, t.Keyspace+"."+t.Table)
		}
	}
	if len(tables) == 0 {
		return nil
	}

	return []report.Finding{{
		Severity: report.Warning,
		Problem:  fmt.Sprintf("The node has accepted a loss of %s, and has not been repaired since.", list(tables)),
		Why:      "Quorum reads can miss writes, and another replica may have their only copy.",
		Fix:      "Automatic repair follows once all replicas are up. To do it now, on the node: ctl repair",
	}}
}

// staleRanges reports the nodes that have lost recent writes, and whose repair waits for replicas that are down.
func staleRanges(c *Cluster) (out []report.Finding) {
	for _, n := range c.responding() {
		var tables []string
		awaited := map[string]bool{}
		for _, t := range n.Tables {
			for _, id := range t.StaleAwaits {
				awaited[id] = true
			}
			if len(t.StaleAwaits) > 0 {
				tables = append(tables, t.Keyspace+"."+t.Table)
			}
		}
		if len(tables) == 0 {
			continue
		}

		nodes, datacenters := c.describeDown(awaited)
		f := report.Finding{
			Severity: report.Critical,
			Nodes:    []string{n.Name()},
			Why: "It does not serve those ranges until a repair of all their replicas has succeeded, which ctl repair " +
				"-local is not. One more failure can make them unavailable.",
			Fix: "Start those nodes, and automatic repair follows. If one is lost for good, on this node: ctl recover",
		}
		if len(datacenters) > 0 {
			nodes = append([]string{"the datacenter " + list(datacenters)}, nodes...)
			f.Fix = "Bring the datacenter back, and automatic repair follows. To serve before that, check on the node " +
				"that ctl recover reports no missing or corrupt SSTables, and run ctl repair -local KEYSPACE and then " +
				"ctl recover --accept-loss KEYSPACE. The node then lacks the writes that no other replica in its " +
				"datacenter has, until the next full repair."
		}

		f.Problem = fmt.Sprintf("The node has lost recent writes to %s, and their repair waits for %s.", list(tables),
			list(nodes))
		out = append(out, f)
	}
	return out
}

// describeDown divides some members that are down, given by host ID, into the datacenters that have no member up, and
// the addresses of the rest.
func (c *Cluster) describeDown(ids map[string]bool) (addresses, datacenters []string) {
	isUp := map[string]bool{}
	for _, n := range c.Nodes {
		if n.Liveness != report.Down {
			isUp[n.Datacenter] = true
		}
	}
	for _, n := range c.Nodes {
		switch {
		case !ids[n.HostID]:
		case isUp[n.Datacenter]:
			addresses = append(addresses, n.Name())
		case !slices.Contains(datacenters, n.Datacenter):
			datacenters = append(datacenters, n.Datacenter)
		}
	}
	return addresses, datacenters
}
