package nodetool

import (
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

func infoCmd(c *cli.Context) *cobra.Command {
	var tokens bool
	cmd := call(c, operation.Info, noArgs, func(w io.Writer, i report.Info) { printInfo(w, i, tokens) })
	cmd.Flags().BoolVarP(&tokens, "tokens", "T", false, "Print all tokens")
	reject(cmd, "out-of-range-ops", "O", "a replica rejects every request that was routed by an outdated ring, "+
		"and ctl verify finds partitions outside its ranges")
	return cmd
}

func printInfo(w io.Writer, i report.Info, allTokens bool) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-23s: %s\n", name, fmt.Sprintf(format, args...))
	}

	const mb = 1 << 20
	line("ID", "%s", i.HostID)
	line("Gossip active", "%t", i.GossipActive)
	line("Native Transport active", "%t", i.NativeActive)
	line("Load", "%s", bytesize.Format(i.LoadBytes))
	line("Uncompressed load", "%s",
		measured(i.Unmeasured, "uncompressed_load_bytes", bytesize.Format(i.UncompressedLoadBytes)))
	line("Generation No", "%d", i.Generation)
	line("Uptime (seconds)", "%d", i.UptimeSeconds)
	line("Heap Memory (MB)", "%.2f / %.2f", float64(i.HeapUsedBytes)/mb, float64(i.HeapMaxBytes)/mb)
	line("Off Heap Memory (MB)", "%.2f", float64(i.OffHeapBytes)/mb)
	line("Data Center", "%s", i.Datacenter)
	line("Rack", "%s", i.Rack)
	line("Exceptions", "%d", i.Exceptions)

	for _, cache := range i.Caches {
		line(title(cache.Name)+" Cache", "%s", formatCache(cache))
	}
	line("Percent Repaired", "%s%%", javaDouble(math.Round(i.Repaired*10000)/100))

	switch {
	case len(i.Tokens) == 1:
		line("Token", "%s", i.Tokens[0])
	case allTokens:
		for _, t := range i.Tokens {
			line("Token", "%s", t)
		}
	default:
		line("Token", "(invoke with -T/--tokens to see all %d tokens)", len(i.Tokens))
	}

	line("Bootstrap state", "%s", measured(i.Unmeasured, "bootstrap_state", i.BootstrapState))
	if i.BootstrapFailed != nil {
		line("Bootstrap failed", "%t", *i.BootstrapFailed)
	}
	line("Decommissioning", "%t", i.Decommissioning)
	if i.DecommissionFailed != nil {
		line("Decommission failed", "%t", *i.DecommissionFailed)
	}
}

func formatCache(c report.Cache) string {
	rate := "NaN"
	if c.Requests > 0 {
		rate = fmt.Sprintf("%.3f", float64(c.Hits)/float64(c.Requests))
	}
	size := "size " + bytesize.Format(c.SizeBytes)
	capacity := "capacity " + bytesize.Format(c.CapacityBytes)
	if c.Name == "network" {
		if c.OverflowBytes != nil {
			size += ", overflow size: " + bytesize.Format(*c.OverflowBytes)
		}
		return size + ", " + capacity
	}
	found := fmt.Sprintf("%d hits", c.Hits)
	if c.Name == "chunk" {
		found = fmt.Sprintf("%d misses", c.Requests-c.Hits)
	}
	text := fmt.Sprintf("entries %d, %s, %s, %s, %d requests, %s recent hit rate", c.Entries, size, capacity, found,
		c.Requests, rate)
	if c.MissLatencyMicros != nil {
		text += fmt.Sprintf(", %.3f microseconds miss latency", *c.MissLatencyMicros)
	}
	if c.SavePeriodSeconds != nil {
		text += fmt.Sprintf(", %d save period in seconds", *c.SavePeriodSeconds)
	}
	return text
}

// javaDouble formats v with at least one decimal, as Java does: 100 becomes "100.0".
func javaDouble(v float64) string {
	s := strconv.FormatFloat(v, 'f', -1, 64)
	if !strings.Contains(s, ".") && !math.IsNaN(v) {
		s += ".0"
	}
	return s
}

func printCluster(c *cli.Context, w io.Writer, r report.Cluster) {
	dynamic := "disabled"
	if r.DynamicSnitch {
		dynamic = "enabled"
	}
	fmt.Fprintf(w, "Cluster Information:\n\tName: %s\n\tSnitch: %s\n\tDynamicEndPointSnitch: %s\n\tPartitioner: %s\n"+
		"\tSchema versions:\n",
		r.Name, r.Snitch, dynamic, r.Partitioner)

	for _, s := range r.Schemas {
		who := s.Addresses
		if c.PrintPort && len(s.Endpoints) > 0 {
			who = s.Endpoints
		}
		fmt.Fprintf(w, "\t\t%s: [%s]\n\n", s.Version, strings.Join(sortedAddresses(who), ", "))
	}

	fmt.Fprintf(w, "Stats for all nodes:\n\tLive: %d\n\tJoining: %d\n\tMoving: %d\n\tLeaving: %d\n\tUnreachable: %d\n",
		r.Live, r.Joining, r.Moving, r.Leaving, r.Unreachable)

	fmt.Fprint(w, "\nData Centers: \n")
	for _, d := range r.Datacenters {
		fmt.Fprintf(w, "\t%s #Nodes: %d #Down: %d\n", d.Name, d.Nodes, d.Down)
	}

	fmt.Fprint(w, "\nDatabase versions:\n")
	for _, one := range r.Releases {
		fmt.Fprintf(w, "\t%s: [%s]\n", one.Release, strings.Join(sortedAddresses(one.Endpoints), ", "))
	}

	fmt.Fprint(w, "\nKeyspaces:\n")
	for _, k := range r.Keyspaces {
		var options []string
		for name, value := range k.Options {
			options = append(options, name+"="+value)
		}
		sort.Strings(options)
		fmt.Fprintf(w, "\t%s -> Replication class: %s {%s}\n", k.Name, k.Class, strings.Join(options, ", "))
	}

	if r.Note != "" {
		fmt.Fprintf(w, "\nNote: %s\n", r.Note)
	}
}

// sortedAddresses returns a sorted copy of addresses, which may have ports.
func sortedAddresses(addresses []string) []string {
	out := slices.Clone(addresses)
	sort.Slice(out, func(i, j int) bool { return addressLess(out[i], out[j]) })
	return out
}

func versionCmd(c *cli.Context) *cobra.Command {
	var verbose bool
	cmd := call(c, operation.Version, noArgs, func(w io.Writer, v report.Version) {
		// ReleaseVersion is the compatible Cassandra version, because that is what scripts expect on this line.
		fmt.Fprintf(w, "ReleaseVersion: %s\n", v.Release)
		if v.Helenus != "" {
			fmt.Fprintf(c.Additions(w), "Helenus: %s\n", v.Helenus)
		}
		if verbose {
			fmt.Fprintf(w, "GitSHA: %s\n", v.Build)
		}
	})
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "Also print the build (Git commit)")
	return cmd
}
