package nodetool

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// notCounted is printed for a statistic that Helenus does not track.
const notCounted = "n/a"

// measured returns text, unless the node has reported that it lacks the named figure.
func measured(missing report.Unmeasured, name, text string) string {
	if missing.Has(name) {
		return notCounted
	}
	return text
}

func orNotCounted(n *int64) string {
	if n == nil {
		return notCounted
	}
	return strconv.FormatInt(*n, 10)
}

func tpStatsCmd(c *cli.Context) *cobra.Command {
	var verbose, backlog bool
	cmd := callWithFormat(c, operation.TPStats, func(w io.Writer, p report.Pools) {
		if backlog {
			printBacklogs(w, p.Backlogs)
		} else {
			printPools(w, p, verbose)
		}
	}, poolsShape)
	cmd.Flags().BoolVar(&backlog, "backlog", false, "Print the size and age of each queue of deferred work instead")
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "Also print each pool's concurrency limit")
	cmd.MarkFlagsMutuallyExclusive("backlog", "format")
	return cmd
}

func printBacklogs(w io.Writer, backlogs []report.Backlog) {
	if len(backlogs) == 0 {
		fmt.Fprintln(w, "This node does not report its queues of deferred work")
		return
	}

	t := &cli.Columns{}
	t.Add("Queue", "Items", "Bytes", "Oldest")
	for _, b := range backlogs {
		age := time.Duration(b.AgeSeconds) * time.Second
		t.Add(b.Queue, strconv.FormatInt(b.Items, 10), orNotCounted(b.SizeBytes), age.String())
	}
	t.Write(w, " ")
}

func printPools(w io.Writer, p report.Pools, verbose bool) {
	t := &cli.Columns{}
	heading := []string{"Pool Name", "Active", "Pending", "Completed", "Blocked", "All time blocked"}
	if verbose {
		heading = append(heading, "Max Pool Size")
	}
	t.Add(heading...)
	for _, one := range p.Pools {
		cells := []string{one.Name, orNotCounted(one.Active), orNotCounted(one.Pending),
			strconv.FormatInt(one.Completed, 10),
			strconv.FormatInt(one.Blocked, 10), strconv.FormatInt(one.BlockedAllTime, 10)}
		if verbose {
			cells = append(cells, orNotCounted(one.Limit))
		}
		t.Add(cells...)
	}
	t.Write(w, " ")

	fmt.Fprint(w, "\nLatencies waiting in queue (micros) per dropped message types\n")
	t = &cli.Columns{}
	t.Add("Message type", "Dropped    ", "50%     ", "95%     ", "99%     ", "Max")
	for _, d := range p.Dropped {
		p50 := "N/A"
		p95 := "N/A"
		p99 := "N/A"
		most := "N/A"
		if h := d.Waited; h != nil {
			p50 = javaDouble(h.P50)
			p95 = javaDouble(h.P95)
			p99 = javaDouble(h.P99)
			most = javaDouble(h.Max)
		}
		t.Add(d.Kind, strconv.FormatInt(d.Count, 10), p50, p95, p99, most)
	}
	t.Write(w, " ")
}

func clientStatsCmd(c *cli.Context) *cobra.Command {
	var all, byProtocol bool
	cmd := call(c, operation.ClientStats, noArgs, func(w io.Writer, r report.Clients) {
		if byProtocol {
			printProtocols(w, r.Clients)
		} else {
			printClients(w, r.Clients, all)
		}
	})
	cmd.Flags().BoolVar(&all, "all", false, "List every connection")
	cmd.Flags().BoolVar(&byProtocol, "by-protocol", false, "List clients by native protocol version")
	reject(cmd, "clear-history", "", "only the clients that are connected now are listed, so there is no history")
	reject(cmd, "client-options", "", "of a client's options, only the driver's name and version are kept; use --all")
	return cmd
}

func printClients(w io.Writer, clients []report.Client, all bool) {
	byUser := map[string]int{}
	t := &cli.Columns{}
	t.Add("Address", "SSL", "Cipher", "Protocol", "Version", "User", "Keyspace", "Requests", "Driver-Name",
		"Driver-Version")
	for _, one := range clients {
		byUser[one.User]++
		t.Add("/"+one.Address, strconv.FormatBool(one.SSL), cmp.Or(one.Cipher, "undefined"),
			cmp.Or(one.Protocol, "undefined"), strconv.Itoa(one.Version), one.User,
			one.Keyspace, strconv.FormatUint(one.Requests, 10), cmp.Or(one.DriverName, "undefined"),
			cmp.Or(one.DriverVersion, "undefined"))
	}
	if all && len(clients) > 0 {
		t.Write(w, " ")
		fmt.Fprintln(w)
	}
	fmt.Fprintf(w, "Total connected clients: %d\n\n", len(clients))
	t = &cli.Columns{}
	t.Add("User", "Connections")
	for _, user := range slices.Sorted(maps.Keys(byUser)) {
		t.Add(user, strconv.Itoa(byUser[user]))
	}
	t.Write(w, " ")
}

func printProtocols(w io.Writer, clients []report.Client) {
	fmt.Fprint(w, "Clients by protocol version\n\n")
	t := &cli.Columns{}
	t.Add("Protocol-Version", "IP-Address", "Last-Seen")
	seen := map[[2]string]bool{}
	for _, one := range clients {
		host := one.Address
		if i := strings.LastIndexByte(host, ':'); i >= 0 {
			host = host[:i]
		}
		seen[[2]string{fmt.Sprintf("%d/v%d", one.Version, one.Version), "/" + host}] = true
	}
	for _, k := range slices.SortedFunc(maps.Keys(seen),
		func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		t.Add(k[0], k[1], time.Now().Format("Jan 02, 2006 15:04:05")) // still connected, so last seen now
	}
	t.Write(w, " ")
	fmt.Fprintln(w)
}

func netStatsCmd(c *cli.Context) *cobra.Command {
	var human bool
	cmd := call(c, operation.NetStats, noArgs, func(w io.Writer, n report.Network) { printNetwork(c, w, n, human) })
	cmd.Flags().BoolVarP(&human, "human-readable", "H", false, "Print sizes in KiB, MiB, GiB or TiB")
	return cmd
}

func printNetwork(c *cli.Context, w io.Writer, n report.Network, human bool) {
	fmt.Fprintf(w, "Mode: %s\n", n.Mode)
	printTransfers(c, w, n, human)
	fmt.Fprintf(w, "Read Repair Statistics:\nAttempted: %d\nMismatch (Blocking): %d\nMismatch (Background): %d\n",
		n.RepairsTried, n.RepairsBlocked, n.RepairsBackground)
	const form = "%-25s%10s%10s%15s%10s\n"
	fmt.Fprintf(w, form, "Pool Name", "Active", "Pending", "Completed", "Dropped")
	for _, l := range n.Lanes {
		fmt.Fprintf(w, form, title(l.Name)+" messages", notCounted, strconv.FormatInt(l.Pending, 10),
			strconv.FormatUint(l.Completed, 10), strconv.FormatUint(l.Dropped, 10))
	}
}

func gcStatsCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.GCStats, noArgs, func(w io.Writer, g report.Collections) {
		fmt.Fprintf(w, "%20s%20s%20s%20s%20s%20s%25s\n", "Interval (ms)", "Max GC Elapsed (ms)",
			"Total GC Elapsed (ms)", "Stdev GC Elapsed (ms)",
			"GC Reclaimed (MB)", "Collections", "Direct Memory Bytes")
		fmt.Fprintf(w, "%20d%20.0f%20.0f%20.0f%20d%20d%25d\n", g.IntervalMillis, g.MaxPauseMillis, g.PauseMillis,
			g.PauseStdDev,
			g.ReclaimedBytes, g.Collections, g.OffHeapBytes)
	})
}

func dataPathsCmd(c *cli.Context) *cobra.Command {
	cmd := &cobra.Command{}
	getFormat := addFormatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format, err := getFormat()
		if err != nil {
			return err
		}
		list, err := fetchTables(cmd.Context(), c, args)
		if err != nil {
			return err
		}
		if format != "" {
			return cli.Encode(c.Out, format, pathsShape(list.Tables))
		}
		return c.Print(list, func(w io.Writer) { printPaths(w, list.Tables) })
	}
	return cmd
}

// chosenTables fetches the statistics of the named tables, or of all other tables if others is set.
func chosenTables(ctx context.Context, c *cli.Context, args []string, others bool) (report.TableList, error) {
	list, err := fetchTables(ctx, c, args)
	if err != nil || !others {
		return list, err
	}
	all, err := fetchTables(ctx, c, nil)
	all.Tables = slices.DeleteFunc(all.Tables, func(t report.TableStats) bool {
		return slices.ContainsFunc(list.Tables, func(o report.TableStats) bool {
			return o.Keyspace == t.Keyspace && o.Table == t.Table
		})
	})
	return all, err
}

// fetchTables fetches the statistics of the tables named by arguments of the form keyspace or keyspace.table.
func fetchTables(ctx context.Context, c *cli.Context, args []string) (report.TableList, error) {
	if len(args) == 0 {
		return operation.TableStats.Ask(ctx, c.Node(), report.TablesRequest{})
	}
	var all report.TableList
	for _, arg := range args {
		var r report.TablesRequest
		keyspace, table, ok := strings.Cut(arg, ".")
		r.Keyspace = keyspace
		if ok {
			r.Tables = []string{table}
		}
		some, err := operation.TableStats.Ask(ctx, c.Node(), r)
		if err != nil {
			return all, err
		}
		all.Tables = append(all.Tables, some.Tables...)
	}
	return all, nil
}

func printPaths(w io.Writer, tables []report.TableStats) {
	perKeyspace(tables, func(keyspace string, of []report.TableStats) {
		fmt.Fprintf(w, "Keyspace: %s\n", keyspace)
		for _, t := range of {
			fmt.Fprintf(w, "\tTable: %s\n\tPaths:\n", t.Table)
			for _, dir := range t.DataDirectories {
				fmt.Fprintf(w, "\t\t%s\n", dir)
			}
			fmt.Fprintln(w)
		}
	})
}

func getSSTablesCmd(c *cli.Context) *cobra.Command {
	var hex, levels bool
	cmd := call(c, operation.GetSSTables, func(args []string) (report.KeyRequest, error) {
		r, err := parseKey("getsstables requires ks, cf and key args")(args)
		r.Hex = hex
		return r, err
	}, func(w io.Writer, s report.SSTables) {
		for _, f := range s.Files {
			if level, ok := s.Levels[f]; ok && levels {
				fmt.Fprintf(w, "%d: ", level)
			}
			fmt.Fprintln(w, f)
		}
	})
	cmd.Flags().BoolVar(&hex, "hex-format", false, "Take the key as its serialized bytes in hexadecimal (-hf)")
	cmd.Flags().BoolVarP(&levels, "show-levels", "l", false,
		"Print the level of each SSTable if the table has leveled compaction")
	return cmd
}

func disableBinaryCmd(c *cli.Context) *cobra.Command {
	cmd := call(c, operation.SwitchBinary, fixed(report.Switch{On: false}), printNothing)
	// On a single node, --force can only be nodetool's flag of that name.
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if c.Selection.Force && !c.Selection.Given() {
			return report.Errorf(report.Unsupported, "disablebinary --force is not supported: requests in flight are "+
				"never interrupted, but get no longer than their timeout")
		}
		return nil
	}
	return cmd
}

func stopDaemonCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.StopDaemon, fixed(report.StopRequest{}),
		func(w io.Writer, _ report.Empty) { fmt.Fprintln(w, "Cassandra has shutdown.") })
}

// invalidateCmd returns ctl invalidatecache. nodetool has no such command, and no way to invalidate the chunk cache.
func invalidateCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.InvalidateCache, func(args []string) (report.CacheRequest, error) {
		return report.CacheRequest{Name: first(args)}, cli.CheckMaxArgs(args, 1)
	}, printNothing)
}
