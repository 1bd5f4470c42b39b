package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

// This file has the rules that compare nodes, and those on cluster-wide state.

func incomplete(c *Cluster) (out []report.Finding) {
	for _, failure := range c.Failures {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  "Cannot read " + failure,
			Why:      "The rules that need this report have not run.",
			Fix:      "Try another node: ctl doctor -h ADDRESS",
		})
	}
	return out
}

func (c *Cluster) lacksMajority() bool { return c.Metadata != nil && !c.Metadata.Available }

func metadataQuorum(c *Cluster) []report.Finding {
	awaitsRecovery := c.Metadata != nil && c.Metadata.Member && c.Metadata.Waiting != ""
	if !c.lacksMajority() && !awaitsRecovery {
		return nil
	}
	f := report.Finding{
		Severity: report.Critical,
		Problem:  "A majority of the metadata voters is not up.",
		Why: "Schema, roles and the ring cannot change, so failed nodes cannot be replaced. Automatic repair " +
			"has stopped, and with it the purging of tombstones.",
		Fix: "Start these nodes. If they are lost for good, follow docs/operations/runbook.md.",
	}
	if awaitsRecovery {
		f.Problem = fmt.Sprintf("The metadata has not recovered yet: %s.", c.Metadata.Waiting)
		f.Fix = "Follow that advice, or docs/operations/runbook.md."
	}
	for _, v := range c.Metadata.Voters {
		if v.Liveness != report.Up {
			f.Nodes = append(f.Nodes, c.nameOf(v.HostID, v.Address))
		}
	}
	return []report.Finding{f}
}

func movementBlocked(c *Cluster) (out []report.Finding) {
	const fix = "Follow that advice; the change then continues by itself."
	isAboutKeyspace := func(k report.BlockedKeyspace) bool { return k.Reason == c.Movement.Blocked }
	if c.Movement.Blocked != "" && !slices.ContainsFunc(c.Movement.BlockedKeyspaces, isAboutKeyspace) {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  fmt.Sprintf("The data movement is blocked: %s.", c.Movement.Blocked),
			Why:      "Until it ends, no other node can join or leave, and the ranges that move are not repaired.",
			Fix:      fix,
		})
	}
	for _, k := range c.Movement.BlockedKeyspaces {
		f := report.Finding{
			Severity: report.Warning,
			Problem:  fmt.Sprintf("The change of the replication of keyspace %s is blocked: %s.", k.Keyspace, k.Reason),
			Why:      "The schema shows the new replication, but reads and writes still depend on the old replicas.",
			Fix:      fix,
		}
		if k.Revert != "" {
			f.Fix += " To take it back instead: " + k.Revert
		}
		out = append(out, f)
	}
	return out
}

func connectivity(c *Cluster) (out []report.Finding) {
	// A node that is halted or has just started disagrees with its peers about who is up, without a network fault.
	// One that stalls or has a hung disk does not respond to their probes, and its own probes time out too.
	nodes := slices.DeleteFunc(c.responding(), func(n *Node) bool {
		missesProbes := n.diskHung() || n.stalls() || n.resuming()
		return n.halted() || settling(&n.Host) || missesProbes
	})
	observers := map[string][]string{}
	for _, n := range nodes {
		for _, id := range slices.Concat(n.SeesDown, n.Host.Blocked) {
			observers[id] = append(observers[id], n.Name())
		}
	}
	for _, n := range nodes {
		if by := observers[n.HostID]; len(by) > 0 {
			out = append(out, report.Finding{
				Severity: report.Critical,
				Nodes:    []string{n.Name()},
				Problem:  "The node is running, but cannot be reached from " + list(by) + ".",
				Why: "Requests that those nodes coordinate have one replica fewer, and the node misses " +
					"their writes.",
				Fix: fmt.Sprintf("Allow %s port %d between all nodes, and check: ctl statusgossip --all",
					c.either("TCP and UDP", "TCP"), n.Port),
			})
		}
	}
	return out
}

// disagreement describes the values that the nodes have, the most common one first. odd lists the nodes with the other
// values, and is empty if all agree.
func disagreement(nodes []*Node, value func(*Node) string) (text string, odd []string) {
	groups := group(nodes, value)
	values := slices.SortedFunc(maps.Keys(groups), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(groups[b]), len(groups[a])), cmp.Compare(a, b))
	})
	var parts []string
	for i, v := range values {
		parts = append(parts, cmp.Or(v, "unset")+" on "+count(len(groups[v]), "node"))
		for _, n := range groups[v] {
			if i > 0 {
				odd = append(odd, n.Name())
			}
		}
	}
	return list(parts), odd
}

func versions(c *Cluster) []report.Finding {
	text, odd := disagreement(c.responding(), func(n *Node) string {
		return fmt.Sprintf("%s (%s)", cmp.Or(n.Version.Helenus, n.Version.Release), n.Version.Build)
	})
	if len(odd) == 0 {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Nodes:    odd,
		Problem:  "The nodes run different versions: " + text + ".",
		Why:      "New features stay off until all nodes support them, and the old nodes lack the latest fixes.",
		Fix:      c.either("Finish the upgrade: ctl rolling upgrade --help", "Finish the upgrade."),
	}}
}

// perNodeSettings are expected to differ: they name the node or its files, depend on its hardware, or apply only to its
// first start. The rule "open-port" covers the encryption options.
var perNodeSettings = []string{
	"listen_address", "listen_interface", "broadcast_address", "rpc_address", "rpc_interface", "broadcast_rpc_address",
	"admin_address", "metrics_address", "storage_port", "native_transport_port", "admin_port", "metrics_port",
	"admin_socket", "certificate_names", "ec2_contact_name", "ec2_hosted_zone", "seed_provider",

	"data_file_directories", "commitlog_directory", "hints_directory", "gossip_key_file", "client_encryption_options",
	"server_encryption_options",

	"memory_limit", "memtable_heap_space", "memtable_flush_writers", "file_cache_size", "key_cache_size",
	"prepared_statements_cache_size", "concurrent_compactors", "native_transport_max_concurrent_connections",
	"commitlog_total_space", "concurrent_reads", "compaction_throughput", "stream_throughput_outbound",
	"native_transport_max_request_data_in_flight", "native_transport_max_request_data_in_flight_per_ip",

	"num_tokens", "initial_token", "allocate_tokens_for_local_replication_factor", "auto_bootstrap",
	"allocate_tokens_for_keyspace",
	"replace_address_first_boot",
}

func settings(c *Cluster) (out []report.Finding) {
	// A node of another version may not have a setting at all.
	byName := map[string]map[*Node]report.Setting{}
	nodes := c.responding()
	for _, n := range nodes {
		for _, s := range n.Settings {
			if byName[s.Name] == nil {
				byName[s.Name] = map[*Node]report.Setting{}
			}
			byName[s.Name][n] = s
		}
	}

	for _, name := range slices.Sorted(maps.Keys(byName)) {
		of := byName[name]
		have := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return of[n].Name == "" })
		text, odd := disagreement(have, func(n *Node) string { return ComparableValue(of[n]) })
		if len(odd) == 0 {
			continue
		}

		f := report.Finding{
			Severity: report.Warning,
			Nodes:    odd,
			Problem:  fmt.Sprintf("The setting %s differs: %s.", name, text),
			Why:      "The cluster behaves differently depending on which node serves a request.",
			Fix:      "Use one value in helenus.yaml on all nodes, then: ctl rolling restart --all",
		}
		if of[have[0]].Hot {
			f.Fix = c.either(fmt.Sprintf("Set one value for all nodes: ctl config set --persist %s VALUE", name),
				"Use one value in cassandra.yaml on all nodes.")
		}
		out = append(out, f)
	}
	return out
}

// ComparableValue returns a text that is the same for two nodes unless they disagree on a setting. It is empty for a
// setting that is expected to differ.
func ComparableValue(s report.Setting) string {
	if slices.Contains(perNodeSettings, s.Name) {
		return ""
	}
	return canonical(s.Value)
}

// canonical returns one spelling for the values of a setting that are equal, such as 1d and 24h.
func canonical(value string) string {
	unit := strings.TrimLeftFunc(value, unicode.IsDigit)
	if n, err := strconv.ParseInt(strings.TrimSuffix(value, unit), 10, 32); err == nil {
		if bytes, ok := bytesize.Lookup(unit); ok {
			return bytesize.Exact(n * bytes)
		}
		if unit == "d" {
			return (time.Duration(n) * day).String()
		}
		if d, err := time.ParseDuration(value); err == nil && unit != "" {
			return d.String()
		}
	}
	switch strings.ToLower(value) {
	case "true", "yes", "on":
		return "true"
	case "false", "no", "off":
		return "false"
	}
	return value
}

func repairOverdue(c *Cluster) []report.Finding {
	var tables []string
	waits := c.Repairs.Waits
	for _, t := range c.Repairs.Tables {
		if t.Late > 0 {
			tables, waits = append(tables,
				fmt.Sprintf("%s.%s (%d of %d ranges)", t.Keyspace, t.Table, t.Late, t.Ranges)), cmp.Or(waits, t.Waits)
		}
	}
	if len(tables) == 0 {
		return nil
	}
	problem := "Repair is overdue for " + list(tables)
	if waits != "" {
		problem += ": " + waits
	}
	fix := "See what holds repair up: ctl repair status. To repair now: ctl repair --all"
	if c.lacksMajority() {
		fix = "Bring back a majority of the metadata voters. Until then, on each node: ctl repair -local"
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  problem + ".",
		Why:      "Until they are repaired, replicas can lack writes, and tombstones are not purged.",
		Fix:      fix,
	}}
}

// jobWaitSeconds is how long a job may wait before it is reported.
const jobWaitSeconds = 60

func waitingJobs(c *Cluster) (out []report.Finding) {
	for _, n := range c.responding() {
		for _, j := range n.Jobs {
			if j.Waiting == nil || j.Waiting.Seconds < jobWaitSeconds {
				continue
			}
			fix := j.Waiting.Remedy
			if c.lacksMajority() {
				fix = "Bring back a majority of the metadata voters"
			}
			out = append(out, report.Finding{
				Severity: report.Warning,
				Nodes:    []string{n.Name()},
				Problem:  fmt.Sprintf("The %s job %s waits for %s.", j.Kind, j.ID, j.Waiting.For),
				Why:      "It cannot finish until then.",
				Fix:      fix + ". To end the job instead, on the node: ctl jobs cancel " + escape.Shell(j.ID),
			})
		}
	}
	return out
}

// A certificate is reported when it expires within these times.
const expiryWarn, expiryCritical = 30 * day, 7 * day

// expiry returns the finding about a certificate, if there is one. The times are shortened for a short-lived
// certificate, which would otherwise be reported from its first day. lifetime is 0 if it is unknown.
func expiry(what string, left, lifetime time.Duration, why, fix string, nodes ...string) []report.Finding {
	warn, critical := expiryWarn, expiryCritical
	if lifetime > 0 {
		warn, critical = min(warn, lifetime/4), min(critical, lifetime/10)
	}
	if left >= warn {
		return nil
	}
	problem := what + " expires in " + span(left) + "."
	if left < 0 {
		problem = what + " expired " + span(-left) + " ago."
	}
	return []report.Finding{{Severity: criticalIf(left < critical), Nodes: nodes, Problem: problem, Why: why, Fix: fix}}
}

func certificates(c *Cluster) (out []report.Finding) {
	const why = "New TLS connections fail once it has expired."
	for _, n := range c.Nodes {
		for _, cert := range n.Host.Certificates {
			fix := "Replace the keystore on the node, then: ctl reloadssl"
			if cert.Managed {
				fix = "The node should have renewed it. Check its clock and log, and the CA: ctl cert list"
			}
			out = append(out, expiry("The node's certificate for "+cert.Use+" connections", cert.Expires.Sub(c.Now),
				cert.Expires.Sub(cert.Issued), why, fix, n.Name())...)
		}
	}

	newest := map[string]report.Certificate{} // a client's older certificates have been replaced
	for _, cert := range c.Certificates.Certificates {
		switch {
		case cert.Kind == "ca":
			out = append(out, expiry("The cluster's CA", cert.Expires.Sub(c.Now), 0, why, "ctl cert rotate-ca")...)
		case cert.Kind == "client" && cert.Expires.After(newest[cert.Name].Expires):
			newest[cert.Name] = cert
		}
	}

	for _, name := range slices.Sorted(maps.Keys(newest)) {
		// The cluster does not know whether a client certificate is still in use, so this is only ever a warning.
		cert := newest[name]
		if left := cert.Expires.Sub(c.Now); left > 0 && left < expiryCritical {
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("The client certificate of %s expires in %s.", name, span(left)),
				Why:      "The application that uses it will be unable to log in.",
				Fix:      "ctl cert issue ROLE FILE. If it is no longer used: ctl cert revoke " + cert.ID,
			})
		}
	}

	if c.Certificates.Rotating {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  "A rotation of the cluster's CA has been started, but not finished.",
			Why:      "The previous CA is still trusted, so anyone who has its key can issue valid certificates.",
			Fix:      "Give all clients the output of ctl cert ca, then: ctl cert rotate-ca --finish",
		})
	}
	if c.Certificates.Exposed {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  "A node that has the key of the cluster's CA was removed without erasing it.",
			Why:      "Anyone who has that node's disk can issue certificates that clients trust.",
			Fix:      "ctl cert rotate-ca",
		})
	}
	return out
}
