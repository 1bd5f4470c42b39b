package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

// This file has the rules that look at one node at a time.

// The thresholds of the rules. rules.txt repeats them.
const (
	limitCriticalPercent = 80
	openFilesMin         = 65536
	swappedBytesMax      = 64 << 20
	skewCritical         = 10 * time.Second
	// rootReservedBytesMax is half of a node's usual disk reserve. ext4 always keeps up to 16 MiB for itself.
	rootReservedBytesMax = 32 << 20
	// compactionsMax is also the backlog at which a node postpones automatic repairs.
	compactionsMax      = 32
	traceProbabilityMax = 0.01
)

func nodeUnavailable(c *Cluster) (out []report.Finding) {
	for i := range c.Nodes {
		n := &c.Nodes[i]
		// The finding is the same between two crashes, so that the periodic doctor confirms it, and it does not flap.
		if crashes := c.outagesOf(n).crashes; crashes >= crashLoopMin {
			out = append(out, crashLoop(n, crashes))
			continue
		}

		hasOwnFinding := n.diskHung() || n.stalls()
		if n.Error == "" || (hasOwnFinding && n.Liveness == report.Up) {
			continue
		}

		f := Unavailable(n.Name(), n.Error)
		if n.Error == Down {
			f.Problem = "The node is down."
		}
		f.Fix = c.either(f.Fix,
			"On the node: systemctl status cassandra. If it is running, make its JMX port reachable.")
		out = append(out, f)
	}
	return out
}

// crashLoopMin is how many crashes in five minutes make a loop. The alert HelenusNodeRestarting has the same threshold.
const crashLoopMin = 3

func crashLoop(n *Node, crashes int) report.Finding {
	f := report.Finding{
		Severity: report.Critical,
		Nodes:    []string{n.Name()},
		Problem:  fmt.Sprintf("The node has crashed %d times in five minutes.", crashes),
		Why: "Each crash fails the requests that the node coordinates, and erases its counts of them. Its ranges have " +
			"fewer replicas until it is back.",
		Fix: "On the node: journalctl -u helenus, and dmesg. Look for a panic, the kernel's OOM killer, and a " +
			"supervisor or liveness probe that kills the process. Stop the node until the cause is fixed.",
	}
	if n.Error != "" {
		f.Problem += " It could not be checked: " + n.Error
		f.Fix += " If it is running, run ctl doctor there."
	}
	return f
}

func diskHung(n *Node) []report.Finding {
	if !n.diskHung() {
		return nil
	}
	return []report.Finding{{
		Severity: report.Critical,
		Problem:  "The node reports: " + n.Trouble,
		Why:      "The node looks up, but requests that need its disk time out.",
		Fix: "On the node: dmesg, and check the volume. If it was frozen: fsfreeze --unfreeze. The node " +
			"continues once the disk responds.",
	}}
}

func nodeTrouble(n *Node) []report.Finding {
	// Gossip keeps the last trouble of a node that is down, which node-unavailable reports.
	isExplained := n.Trouble == "" || n.isOnlyFull() || n.Liveness == report.Down
	if n.diskHung() || (isExplained && n.Host.Mode != report.Stopped) {
		return nil
	}
	return []report.Finding{{
		Severity: report.Critical,
		Problem:  "The node reports: " + cmp.Or(n.Trouble, "stopped by a disk failure policy"),
		Why:      "Requests that need this replica may fail, although the node is up.",
		Fix:      "On the node: journalctl -u helenus. Then follow docs/operations/runbook.md.",
	}}
}

// diskFaultsMax is how many SSTables with errors a day make a disk suspect. A single bad block is normal wear.
const diskFaultsMax = 5

func failingDisk(n *Node) (out []report.Finding) {
	for _, dir := range slices.Sorted(maps.Keys(n.Host.DiskFaults)) {
		if faults := n.Host.DiskFaults[dir]; faults >= diskFaultsMax {
			out = append(out, report.Finding{
				Severity: report.Critical,
				Problem:  fmt.Sprintf("%d SSTables in %s had I/O or checksum errors within a day.", faults, dir),
				Why: "The disk or the machine's memory is probably failing. Each healing drops the writes that only " +
					"this node had, and the node heals more slowly if this goes on.",
				Fix: "On the node: dmesg, and smartctl -a. Then replace the disk or the node " +
					"(docs/operations/runbook.md).",
			})
		}
	}
	return out
}

// slowNodeFixes has the first steps for each resource.
var slowNodeFixes = map[report.Resource]string{
	report.SlowCommitLog: "On the node: iostat -x 5, and dmesg. Look for a failing disk, another program that uses " +
		"it, and a volume that has reached its IOPS, throughput or burst credits.",
	report.SlowDataDisk: "On the node: iostat -x 5, dmesg, and smartctl -a. Look for a failing disk, another program " +
		"that uses it, and a volume that has reached its IOPS, throughput or burst credits.",
	report.SlowNetwork: "On the node: ping another node, ip -s link, and ethtool -S. Look for a faulty link, and an " +
		"instance that has reached its bandwidth or packet allowance.",
	report.SlowProcess: "On the node: vmstat 1, and dmesg. Look for swapping, a program that takes all CPUs or " +
		"stops the process, and a virtual machine that is paused for snapshots or migrations.",
	report.SlowCPU: "On the node: systemctl show helenus -p CPUQuotaPerSecUSec, the container's CPU limit, and the " +
		"column st of top. Raise the limit, or use a host without CPU steal or burst credits.",
}

// slowNodes leaves out a node that stalls if the finding about requests names it, because that has the same remedy.
func slowNodes(c *Cluster) []report.Finding {
	var blamed []string
	for _, f := range slices.Concat(failingRequests(c), slowRequests(c)) {
		blamed = append(blamed, f.Nodes...)
	}

	return eachNode(func(n *Node) []report.Finding {
		if n.stalls() && slices.Contains(blamed, n.Name()) {
			return nil
		}
		return slowNode(n)
	})(c)
}

func slowNode(n *Node) (out []report.Finding) {
	for _, slow := range n.Slow {
		fix, isKnown := slowNodeFixes[slow.Resource]
		if !isKnown {
			continue
		}

		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  fmt.Sprintf("Its %s is slow: %s.", slow.Resource, slow.Evidence),
			Why:      "Quorums go around this node now, but must wait for it as soon as another replica is down.",
			Fix:      fix + " If that does not help, replace the node.",
		})
	}
	return out
}

func nodeDrained(n *Node) []report.Finding {
	if !n.drained() {
		return nil
	}
	return []report.Finding{{
		Severity: report.Critical,
		Problem:  "The node is " + strings.ToLower(string(n.Host.Mode)) + ".",
		Why:      "It serves no requests and the other nodes consider it down, so its ranges have fewer replicas.",
		Fix:      "Restart the node: systemctl restart helenus",
	}}
}

func flushFailure(n *Node) (out []report.Finding) {
	for _, err := range n.Host.UnflushableTables {
		out = append(out, report.Finding{
			Severity: report.Critical,
			Problem:  "A table cannot be flushed: " + err,
			Why:      "The node keeps its rows in memory and in the commit log. Other tables still accept writes.",
			Fix: "On the node: ctl flush. If that fails again, copy the table's rows elsewhere, TRUNCATE or DROP " +
				"it, and report the error as a bug",
		})
	}
	errs := n.Host.FlushErrors
	if len(errs) == 0 {
		return out
	}
	return append(out, report.Finding{
		Severity: report.Critical,
		Problem:  fmt.Sprintf("The last flush of %s failed: %s", count(len(errs), "table"), errs[0]),
		Why:      "The memtables and the commit log cannot be freed, so the node will reject writes once they fill.",
		Fix:      "On the node, check the permissions and the free space of the data directories, then: ctl flush",
	})
}

func cqlPort(n *Node) (out []report.Finding) {
	for _, l := range n.Host.Listeners {
		switch {
		case l.Kind != report.CQLListener:
		case n.halted(), n.Host.Mode == report.Starting && settling(&n.Host): // enablebinary would not help
		case !l.Serving && n.Movement != report.Joining:
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("The node does not serve clients on port %d.", l.Port),
				Why:      "The other nodes must coordinate its share of the requests.",
				Fix:      "On the node: ctl enablebinary",
			})
		case isLoopback(l.Address) && !isLoopback(n.Address):
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("The CQL port %d listens only on loopback.", l.Port),
				Why:      "Drivers on other hosts cannot connect to the node.",
				Fix:      "Set rpc_address to the node's address in helenus.yaml, and restart the node.",
			})
		}
	}
	return out
}

func openPort(n *Node) (out []report.Finding) {
	hasLogins := slices.ContainsFunc(n.Host.Listeners,
		func(l report.Listener) bool { return l.Kind == report.CQLListener && l.Authenticated })
	for _, l := range n.Host.Listeners {
		f := report.Finding{
			Severity: report.Critical,
			Problem:  fmt.Sprintf("The %s port %d accepts other hosts without authentication.", l.Kind, l.Port),
			Why:      "Anyone who can reach the port can read, change and delete all data.",
			Fix: "Set authenticator: PasswordAuthenticator in helenus.yaml as docs/operations/configuration.md says, " +
				"then: ctl rolling restart --all",
		}
		switch {
		case l.Kind == report.StorageListener && l.Authenticated:
			continue // without TLS, it accepts no peer at all
		case l.Kind == report.StorageListener && hasLogins:
			// On loopback too, because the logins are then meant to keep local users out.
			f.Why = "Anyone who can reach the port can read, change and delete all data without a login."
			f.Fix = "Follow docs/operations/security.md#close-the-storage-port. No node can be added until then."
		case isLoopback(l.Address), l.Authenticated && l.Encrypted:
			continue
		case l.Kind == report.StorageListener:
			f.Fix = "Require TLS and certificates between nodes as docs/operations/security.md describes."
		case l.Authenticated:
			f = report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("The %s port %d accepts connections without TLS.", l.Kind, l.Port),
				Why:      "Passwords and rows can cross the network in plaintext.",
				Fix: "Set enabled: true and optional: false under client_encryption_options in helenus.yaml, " +
					"then: ctl rolling restart --all",
			}
		}
		out = append(out, f)
	}
	return out
}

func ephemeralPort(n *Node) (out []report.Finding) {
	s := n.Host.System
	for _, l := range n.Host.Listeners {
		has := func(r report.PortRange) bool { return r.First <= l.Port && l.Port <= r.Last }
		if s == nil || !slices.ContainsFunc(s.EphemeralPorts, has) || slices.ContainsFunc(s.ReservedPorts, has) {
			continue
		}
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  fmt.Sprintf("The %s port %d is in the kernel's range of ephemeral ports.", l.Kind, l.Port),
			Why:      "While the node restarts, an outgoing connection can take the port and keep it from starting.",
			Fix:      fmt.Sprintf("Add %d to the sysctl net.ipv4.ip_local_reserved_ports.", l.Port),
		})
	}
	return out
}

// replacementSpace warns if a node's needed data does not fit on an empty disk like its own, or soon will not. That
// happens below report.DiskPercentMax only if the disk is small beside the memtables and the commit log. Garbage does
// not count, because the sources of a replacement keep theirs within the space that they have.
func replacementSpace(n *Node) []report.Finding {
	space := n.Host.Data
	if space.TotalBytes == 0 || space.NeededBytes == 0 {
		return nil
	}
	growth := max(space.GrowthBytesPerDay, 0)
	spare := space.ReplaceableBytes - space.NeededBytes
	if spare >= growth*int64(fullWarn/day) {
		return nil
	}
	when := "now"
	if spare >= 0 {
		when = "in " + span(time.Duration(float64(spare)/float64(growth)*float64(day)))
	}
	return []report.Finding{{
		Severity: criticalIf(spare < 0),
		Problem: fmt.Sprintf("A machine with the same disks cannot replace the node %s: it has %s of needed data, "+
			"and %s would fit.", when, bytesize.Format(space.NeededBytes), bytesize.Format(space.ReplaceableBytes)),
		Why: "A replacement also needs space for its commit log, flushes and compactions. It waits until it has that.",
		Fix: "Enlarge the disks, also those of future machines, or add nodes.",
	}}
}

// largeSSTable reports an SSTable that is too large to rewrite now, or would take more than half of the space that is
// free at report.DiskPercentMax.
func largeSSTable(n *Node) []report.Finding {
	space := n.Host.Data
	isLarge := space.LargestSSTableBytes > space.TotalBytes/100*(100-report.DiskPercentMax)/2
	isStuck := space.LargestSSTableBytes > space.FreeBytes
	if space.TotalBytes == 0 || (!isLarge && !isStuck) {
		return nil
	}

	keyspace, table, _ := strings.Cut(space.LargestSSTableOf, ".")
	fix := "On the node, split it: ctl compact " + escape.Shell(keyspace) + " " + escape.Shell(table)
	if isStuck {
		fix = "Delete old snapshots (ctl listsnapshots) or enlarge the disk until it fits twice. " + fix
	}
	return []report.Finding{{
		Severity: criticalIf(isStuck),
		Problem: fmt.Sprintf("%s has an SSTable of %s, and %s are free.", space.LargestSSTableOf,
			bytesize.Format(space.LargestSSTableBytes), bytesize.Format(space.FreeBytes)),
		Why: "An SSTable can be compacted or cleaned up only while as much space is free as it takes.",
		Fix: fix,
	}}
}

func fileSystem(n *Node) (out []report.Finding) {
	for _, v := range n.Host.Volumes {
		f := report.Finding{
			Severity: report.Warning,
			Problem:  fmt.Sprintf("The directory %s is on %s.", v.Directory, v.FileSystem),
			Fix: "Stop the node, move the directory to a local XFS or ext4 volume, and set its new path in " +
				"helenus.yaml.",
		}
		switch kind, _, _ := strings.Cut(v.FileSystem, "."); kind { // such as fuse.sshfs
		case "tmpfs", "ramfs":
			f.Severity, f.Why = report.Critical, "It is in memory, so a reboot erases the node's data."
		case "overlay":
			f.Why = "It is part of a container, so the node's data is deleted with the container."
		case "nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "fuse", "fuseblk":
			f.Why = "Network and FUSE file systems are slow, and may not honor fsync and file locks."
		case "vfat", "exfat":
			f.Why = "It has no hard links, which snapshots need, and no journal."
		default:
			continue
		}
		out = append(out, f)
	}
	return out
}

func rootReserve(n *Node) (out []report.Finding) {
	for _, v := range n.Host.Volumes {
		if !strings.HasPrefix(v.FileSystem, "ext") || v.RootReservedBytes <= rootReservedBytesMax {
			continue
		}
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  fmt.Sprintf("The volume of %s reserves space for root.", v.Directory),
			Why: "If a root process fills the volume, the node cannot use its own disk reserve. It then cannot " +
				"start or change the schema until space is freed.",
			Fix: fmt.Sprintf("On the node: tune2fs -m 0 $(findmnt -no SOURCE -T %s)", escape.Shell(v.Directory)),
		})
	}
	return out
}

func limits(n *Node) (out []report.Finding) {
	s := n.Host.System
	if s == nil {
		return nil
	}

	nearly := func(used, most int64) bool { return most > 0 && used*100 >= most*limitCriticalPercent }
	files := report.Finding{
		Severity: report.Critical,
		Problem:  fmt.Sprintf("The node has %d of at most %d files open.", s.OpenFiles, s.OpenFilesMax),
		Why:      "Each SSTable and connection needs file descriptors. At the limit, flushes and connections fail.",
		Fix: fmt.Sprintf("On the node: systemctl edit helenus, set LimitNOFILE=%d, and restart it.",
			max(1<<20, 2*s.OpenFilesMax)),
	}
	if nearly(s.OpenFiles, s.OpenFilesMax) {
		out = append(out, files)
	} else if s.OpenFilesMax > 0 && s.OpenFilesMax < openFilesMin && !isLoopback(n.Address) {
		files.Severity, files.Problem = report.Warning, fmt.Sprintf("The node may open only %d files.", s.OpenFilesMax)
		out = append(out, files)
	}

	if nearly(s.MemoryMaps, s.MemoryMapsMax) {
		out = append(out, report.Finding{
			Severity: report.Critical,
			Problem:  fmt.Sprintf("The node has %d of at most %d memory mappings.", s.MemoryMaps, s.MemoryMapsMax),
			Why:      "At the limit, the node cannot allocate memory.",
			Fix: fmt.Sprintf("On the node: sysctl -w vm.max_map_count=%d, and add that to /etc/sysctl.d.",
				max(1<<20, 2*s.MemoryMapsMax)),
		})
	}
	return out
}

func memory(n *Node) []report.Finding {
	h := &n.Host
	if h.MemoryBytes == 0 || h.MemoryLimit <= h.MemoryBytes {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem: fmt.Sprintf("memory_limit is %s, but the host or container has only %s.",
			bytesize.Format(h.MemoryLimit), bytesize.Format(h.MemoryBytes)),
		Why: "The kernel will kill the node once its memtables and caches have filled.",
		Fix: "Set memory_limit: auto in helenus.yaml, and restart the node.",
	}}
}

func bloomFilters(n *Node) []report.Finding {
	h := &n.Host
	if h.FilterBytes <= h.BlockCacheBytes {
		return nil
	}

	f := report.Finding{
		Severity: report.Warning,
		Problem: fmt.Sprintf("The Bloom filters take %s, but the block cache has only %s.",
			bytesize.Format(h.FilterBytes), bytesize.Format(h.BlockCacheBytes)),
		Why: "Reads by key copy parts of the filters from the page cache again and again, which costs CPU time.",
		Fix: "Raise file_cache_size or memory_limit, or add nodes. For a table that is rarely read by key, raise " +
			"bloom_filter_fp_chance and run ctl upgradesstables -a. ctl tablestats shows the size of its filters.",
	}
	if h.MemoryBytes > 0 && h.FilterBytes > h.MemoryBytes/2 {
		f.Why = "They take most of the host's memory, so a read by key may need a device read for each SSTable."
	}
	return []report.Finding{f}
}

func swap(n *Node) []report.Finding {
	f := report.Finding{
		Severity: report.Warning,
		Why:      "A node that swaps stays up but responds slowly, which delays every request that waits for it.",
		Fix:      "On the node: swapoff -a, and remove the swap entries from /etc/fstab.",
	}
	switch s := n.Host.System; {
	case s == nil:
		return nil
	case s.SwappedBytes > swappedBytesMax:
		f.Problem = bytesize.Format(s.SwappedBytes) + " of the node's memory is swapped out."
	case s.SwapBytes > 0 && s.Swappiness > 1:
		f.Problem = fmt.Sprintf("Swap is enabled, with vm.swappiness=%d.", s.Swappiness)
	default:
		return nil
	}
	return []report.Finding{f}
}

const clockWhy = "The write with the latest timestamp wins, so a wrong clock can make new writes lose to old ones."

func timeSync(n *Node) []report.Finding {
	if s := n.Host.System; s == nil || s.ClockSynchronized == nil || *s.ClockSynchronized {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  "The clock is not synchronized.",
		Why:      clockWhy,
		Fix:      "On the node: timedatectl set-ntp true, or install chrony.",
	}}
}

func clockSkew(n *Node) []report.Finding {
	if n.ClockSkewMillis == 0 {
		return nil
	}
	return []report.Finding{{
		Severity: criticalIf((time.Duration(n.ClockSkewMillis) * time.Millisecond).Abs() >= skewCritical),
		Problem:  "The clock is " + n.ClockSkew() + ".",
		Why:      clockWhy,
		Fix:      "On the node, check the time service: timedatectl; chronyc tracking",
	}}
}

func compactionBacklog(n *Node) []report.Finding {
	total, worst := 0, report.PendingCompactions{}
	for _, p := range n.Compactions.Pending {
		total += p.Tasks
		if p.Tasks > worst.Tasks {
			worst = p
		}
	}
	if total <= compactionsMax {
		return nil
	}
	fix := "On the node, check that compaction runs and the disk has free space: ctl compactionstats"
	if limit := n.Compactions.ThroughputBytes; limit > 0 && len(n.Compactions.Active) > 0 {
		fix = fmt.Sprintf("On the node, if its disk is not saturated: ctl setcompactionthroughput %d",
			max(2*limit>>20, 64))
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem: fmt.Sprintf("%d compactions are pending, %d of them in %s.%s.", total, worst.Tasks, worst.Keyspace,
			worst.Table),
		Why: "Reads must merge more SSTables, and Helenus puts off automatic repairs until the backlog has shrunk.",
		Fix: fix,
	}}
}

func compactionDisabled(n *Node) []report.Finding {
	if len(n.Compactions.Disabled) == 0 {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  "Automatic compaction is disabled for " + list(n.Compactions.Disabled) + ".",
		Why:      "SSTables pile up, so reads slow down. Garbage is not reclaimed, so it can fill the disk.",
		Fix:      "On the node: ctl enableautocompaction",
	}}
}

func handoff(n *Node) (out []report.Finding) {
	if n.Hints == nil {
		return nil
	}
	warn := func(problem, command string) {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  problem,
			Why:      "A replica that was down lacks the writes that this node coordinated, until they are repaired.",
			Fix:      "On the node: ctl " + command,
		})
	}
	if !n.Hints.Enabled {
		warn("Hinted handoff is disabled.", "enablehandoff")
	}
	if n.Hints.Paused {
		warn("The delivery of hints is paused.", "resumehandoff")
	}
	for _, dc := range n.Hints.DisabledDatacenters {
		warn("Hinted handoff is disabled for datacenter "+dc+".", "enablehintsfordc "+dc)
	}
	return out
}

func tracing(n *Node) []report.Finding {
	if n.Tracing.Probability <= traceProbabilityMax {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  fmt.Sprintf("The node traces %.3g%% of its requests.", 100*n.Tracing.Probability),
		Why:      "Each trace causes additional writes, which take capacity away from clients.",
		Fix:      "On the node: ctl settraceprobability 0",
	}}
}
