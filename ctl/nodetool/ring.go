package nodetool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/netip"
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

// withCause adds why queued data movements cannot begin, if the node's status has left that out. Some causes, such as a
// lack of disk space, take requests to other nodes to find.
func withCause(ctx context.Context, c *cli.Context, waits []string) []string {
	m, err := operation.Movement.Ask(ctx, c.Node(), report.Empty{})
	if err != nil || m.Began != 0 {
		return waits
	}
	isNew := func(cause string) bool {
		return cause != "" &&
			!slices.ContainsFunc(waits, func(line string) bool { return strings.Contains(line, cause) })
	}
	for _, k := range m.BlockedKeyspaces {
		if isNew(k.Reason) {
			waits = append(waits, fmt.Sprintf("the change of keyspace %s is blocked: %s", k.Keyspace, k.Reason))
		}
	}
	if isNew(m.Blocked) {
		waits = append(waits, "the data movement cannot begin: "+m.Blocked)
	}
	return waits
}

func statusCmd(c *cli.Context) *cobra.Command {
	cmd := &cobra.Command{
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ring, err := operation.Status.Ask(cmd.Context(), c.Node(), report.KeyspaceRequest{Keyspace: first(args)})
			if err != nil {
				return noKeyspace(c, first(args), err)
			}
			if len(ring.Waits) > 0 {
				ring.Waits = withCause(cmd.Context(), c, ring.Waits)
			}
			c.ShowPortsIfShared(ring.Members)
			return c.Print(ring, func(w io.Writer) { printStatus(c, w, ring) })
		},
	}
	c.AddResolveFlag(cmd)
	return cmd
}

func ringCmd(c *cli.Context) *cobra.Command {
	cmd := &cobra.Command{
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ring, err := operation.Ring.Ask(cmd.Context(), c.Node(), report.KeyspaceRequest{Keyspace: first(args)})
			if err != nil {
				return noKeyspace(c, first(args), err)
			}
			c.ShowPortsIfShared(ring.Members)
			return c.Print(ring, func(w io.Writer) { printRing(c, w, ring) })
		},
	}
	c.AddResolveFlag(cmd)
	return cmd
}

// noKeyspace reports an unknown keyspace on standard output, as nodetool status and ring do. Other errors are returned
// unchanged.
func noKeyspace(c *cli.Context, keyspace string, err error) error {
	var reported *report.Error
	if keyspace == "" || c.Output != "text" || !errors.As(err, &reported) || reported.Kind != report.NotFound {
		return err
	}
	fmt.Fprintf(c.Out, "\nError: The keyspace %s, does not exist\n", keyspace)
	return cli.ErrReported
}

func first(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

// datacenters groups members by datacenter, and returns the sorted names. Each group is sorted by rack and address.
func datacenters(members []report.Member) ([]string, map[string][]report.Member) {
	groups := map[string][]report.Member{}
	for _, m := range members {
		groups[m.Datacenter] = append(groups[m.Datacenter], m)
	}
	var names []string
	for name, group := range groups {
		names = append(names, name)
		sort.Slice(group, func(i, j int) bool {
			if group[i].Rack != group[j].Rack {
				return group[i].Rack < group[j].Rack
			}
			if group[i].Address == group[j].Address {
				return group[i].Port < group[j].Port
			}
			return addressLess(group[i].Address, group[j].Address)
		})
	}
	sort.Strings(names)
	return names, groups
}

// addressLess orders addresses numerically, with or without ports. For example, 127.0.0.2 sorts before 127.0.0.10.
func addressLess(a, b string) bool {
	if p, err := netip.ParseAddrPort(a); err == nil {
		q, err := netip.ParseAddrPort(b)
		return err == nil && p.Compare(q) < 0
	}
	x, y := net.ParseIP(a), net.ParseIP(b)
	if x == nil || y == nil {
		return a < b
	}
	return string(x.To16()) < string(y.To16())
}

func printStatus(c *cli.Context, w io.Writer, ring report.Ring) {
	names, groups := datacenters(ring.Members)
	tables := make([]*cli.Columns, len(names))

	// The columns that nodetool lacks come last, so that the others keep their positions.
	showsFill := !c.AsNodetool() &&
		slices.ContainsFunc(ring.Members, func(m report.Member) bool { return m.Disk != nil })
	for i, name := range names {
		t := &cli.Columns{}
		heading := "Owns"
		if ring.Effective {
			heading = "Owns (effective)"
		}
		t.Add("--", "Address", "Load", "Tokens", heading, "Host ID", "Rack")
		if showsFill {
			t.Extend("Needed", "Used")
		}
		for _, m := range groups[name] {
			t.Add(m.Letters(), c.Endpoint(m.Address, m.Port), optionalSize(m.LoadBytes), strconv.Itoa(m.TokenCount),
				owns(ring, m, 1), m.HostID, m.Rack)
			if showsFill {
				t.Extend(fillCells(m.Disk)...)
			}
		}
		tables[i] = t
	}
	for i, name := range names {
		if i > 0 {
			fmt.Fprintln(w)
		}
		header := "Datacenter: " + name
		fmt.Fprintf(w, "%s\n%s\nStatus=Up/Down\n|/ State=Normal/Leaving/Joining/Moving\n", header,
			strings.Repeat("=", len(header)))
		tables[i].Write(w, "  ", tables...)
	}
	fmt.Fprintln(w)
	if ring.Note != "" {
		fmt.Fprintf(w, "Note: %s\n", ring.Note)
	}

	w = c.Additions(w)
	if ring.Repair != "" {
		fmt.Fprintf(w, "Repair: %s\n", ring.Repair)
	}
	for _, line := range ring.Waits {
		fmt.Fprintf(w, "Waiting: %s\n", line)
	}
	if ring.Skew != nil {
		fmt.Fprintf(w, "Balance: %s; fix it with ctl balance run\n", ring.Skew)
	}
	if ring.Backup != nil {
		fmt.Fprintf(w, "Backup: %s\n", ring.Backup.Summary())
	}
	for _, h := range ring.Feeds {
		fmt.Fprintf(w, "Feed %s\n", h.Summary())
	}
	if ring.Security != "" {
		fmt.Fprintf(w, "Security: %s\n", ring.Security)
	}
	for _, name := range names {
		for _, m := range groups[name] {
			if m.Trouble != "" {
				fmt.Fprintf(w, "Problem on %s: %s\n", c.Endpoint(m.Address, m.Port), m.Trouble)
			}
			if m.Unreachable {
				fmt.Fprintf(w, "Cannot connect to %s, although it is up: allow TCP and UDP port %d between all nodes; "+
					"ctl doctor lists the broken links\n", c.Endpoint(m.Address, m.Port), m.Port)
			}
			if m.Notice != "" {
				fmt.Fprintf(w, "Notice for %s: %s\n", c.Endpoint(m.Address, m.Port), m.Notice)
			}
			for _, slow := range m.Slow {
				fmt.Fprintf(w, "Notice for %s: its %s is slow: %s; see ctl doctor\n", c.Endpoint(m.Address, m.Port),
					slow.Resource, slow.Evidence)
			}
			if skew := m.ClockSkew(); skew != "" {
				fmt.Fprintf(w, "Clock skew at %s: %s; check its time synchronization\n", c.Endpoint(m.Address, m.Port),
					skew)
			}
		}
	}
}

// owns formats a member's ownership as a percentage. Like nodetool, it returns "?" if the effective ownership, which
// includes replicas, is unknown. In that case m.Owns is the share of the primary ranges, which appears only in JSON and
// YAML output.
func owns(ring report.Ring, m report.Member, decimals int) string {
	if !ring.Effective {
		return "?"
	}
	return percent(m.Owns, decimals)
}

// owned is one token with its owner.
type owned struct {
	token  string
	owner  report.Member
	number *big.Int // the token, if it is an integer
}

func printRing(c *cli.Context, w io.Writer, ring report.Ring) {
	width := 0
	vnodes := false
	for _, m := range ring.Members {
		// As in nodetool, the width includes the port even when it is not printed.
		width = max(width, len(c.HostName(m.Address))+1+len(strconv.Itoa(m.Port)))
		vnodes = vnodes || len(m.Tokens) > 1
	}

	line := func(address, rack, status, state, load, owns, token string) {
		fmt.Fprintf(w, "%-*s  %-12s%-7s%-8s%-16s%-20s%-44s\n", width, address, rack, status, state, load, owns, token)
	}

	fmt.Fprintln(w)
	names, groups := datacenters(ring.Members)
	for _, name := range names {
		fmt.Fprintf(w, "Datacenter: %s\n==========\n", name)
		line("Address", "Rack", "Status", "State", "Load", "Owns", "Token")

		tokens := inRingOrder(groups[name])
		if len(tokens) > 1 {
			line("", "", "", "", "", "", tokens[len(tokens)-1].token)
		} else {
			fmt.Fprintln(w)
		}
		for _, t := range tokens {
			m := t.owner
			line(c.Endpoint(m.Address, m.Port), m.Rack, title(string(m.Liveness)), title(string(m.Movement)),
				optionalSize(m.LoadBytes), owns(ring, m, 2), t.token)
		}
		fmt.Fprintln(w)
	}

	if vnodes {
		fmt.Fprint(w, "  Warning: \"nodetool ring\" is used to output all the tokens of a node.\n"+
			"  To view status related info of a node use \"nodetool status\" instead.\n\n")
	}
	fmt.Fprint(w, "\n  ")
	if ring.Note != "" {
		fmt.Fprintf(w, "Note: %s\n", ring.Note)
	}
}

func title(s string) string {
	if s == "" || s == string(report.Unknown) {
		return "?"
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

// inRingOrder returns the members' tokens in ring order. Tokens sort as numbers, unless one is not decimal: the
// byte-ordered partitioner's tokens are hex strings, which sort as text.
func inRingOrder(members []report.Member) []owned {
	var all []owned
	numeric := true
	for _, m := range members {
		for _, token := range m.Tokens {
			n, ok := new(big.Int).SetString(token, 10)
			numeric = numeric && ok
			all = append(all, owned{token, m, n})
		}
	}
	slices.SortFunc(all, func(a, b owned) int {
		if numeric {
			return a.number.Cmp(b.number)
		}
		return strings.Compare(a.token, b.token)
	})
	return all
}

func optionalSize(n *int64) string {
	if n == nil {
		return "?"
	}
	return bytesize.Format(*n)
}

// percent formats a fraction as a percentage, or "?" if it is nil.
func percent(share *float64, decimals int) string {
	if share == nil {
		return "?"
	}
	return strconv.FormatFloat(*share*100, 'f', decimals, 64) + "%"
}
