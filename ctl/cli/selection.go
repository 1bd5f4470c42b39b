package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Selection is a set of nodes chosen with --all, --dc and --rack. When Context.Selection is given, the command line is
// run once for each of them, relayed through the node at --host.
type Selection struct {
	All         bool
	Datacenters []string
	Racks       []string
	// Force and ParallelRacks lift the rules for disruptive and heavy operations; see gate.
	Force, ParallelRacks bool
	// Sequential, if set, reports whether the nodes must run a command one at a time.
	Sequential func(*cobra.Command) bool
	// Once, if set, reports whether a command covers the selected nodes by itself, and so runs only once.
	Once func(*cobra.Command) (bool, error)
}

// Given reports whether any selection flag was used.
func (s *Selection) Given() bool { return s.All || len(s.Datacenters)+len(s.Racks) > 0 }

// AddFlags adds the selection flags to cmd and its subcommands. If cmd already has an --all flag from nodetool, only
// --all-nodes selects every node.
func (s *Selection) AddFlags(cmd *cobra.Command) {
	f := cmd.PersistentFlags()
	if cmd.Flags().Lookup("all") == nil {
		f.BoolVar(&s.All, "all", false, "Run on every node in the cluster (alias: --all-nodes)")
	}
	f.BoolVar(&s.All, "all-nodes", false, "Run on every node in the cluster")
	f.Lookup("all-nodes").Hidden = cmd.Flags().Lookup("all") == nil
	f.StringSliceVar(&s.Datacenters, "dc", nil, "Run on every node in these datacenters")
	f.StringSliceVar(&s.Racks, "rack", nil, "Run on every node in these racks")
}

// AddForceFlag adds --force to a command whose operation is operation.Disruptive.
func (s *Selection) AddForceFlag(cmd *cobra.Command) {
	cmd.PersistentFlags().BoolVarP(&s.Force, "force", "f", false,
		"Run on several nodes even if a token range or the metadata loses its quorum")
}

// AddParallelFlag adds --parallel-racks to a command whose operation is operation.Heavy.
func (s *Selection) AddParallelFlag(cmd *cobra.Command) {
	cmd.PersistentFlags().BoolVar(&s.ParallelRacks, "parallel-racks", false,
		"Run on the selected nodes of all racks at once, instead of rack by rack")
}

// AddOwnFlags adds the selection flags to a command that goes through the selected nodes by itself.
func (s *Selection) AddOwnFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&s.All, "all", false, "Select every node in the cluster")
	f.StringSliceVar(&s.Datacenters, "dc", nil, "Select every node in these datacenters")
	f.StringSliceVar(&s.Racks, "rack", nil, "Select every node in these racks")
}

// Members asks n for the ring and returns the selected members, sorted by datacenter, rack and address. It is an error
// if a datacenter or rack matches none of them, so that a mistyped name cannot silently leave nodes out.
func (s *Selection) Members(ctx context.Context, n operation.Node) ([]report.Member, error) {
	ring, err := operation.Status.Ask(ctx, n, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}
	out := slices.DeleteFunc(slices.Clone(ring.Members), func(m report.Member) bool {
		otherDatacenter := len(s.Datacenters) > 0 && !slices.Contains(s.Datacenters, m.Datacenter)
		otherRack := len(s.Racks) > 0 && !slices.Contains(s.Racks, m.Rack)
		return otherDatacenter || otherRack
	})
	if len(out) == 0 {
		return nil, noMatch(s.Datacenters, s.Racks)
	}
	for _, name := range s.Datacenters {
		if !slices.ContainsFunc(out, func(m report.Member) bool { return m.Datacenter == name }) {
			return nil, noMatch([]string{name}, s.Racks)
		}
	}
	for _, name := range s.Racks {
		if !slices.ContainsFunc(out, func(m report.Member) bool { return m.Rack == name }) {
			return nil, noMatch(s.Datacenters, []string{name})
		}
	}
	slices.SortFunc(out, func(a, b report.Member) int {
		return cmp.Or(cmp.Compare(a.Datacenter, b.Datacenter), cmp.Compare(a.Rack, b.Rack),
			report.CompareAddresses(a.Address, b.Address), cmp.Compare(a.Port, b.Port))
	})
	return out, nil
}

func noMatch(datacenters, racks []string) error {
	list := func(names []string) string {
		if len(names) == 0 {
			return "*"
		}
		return cmp.Or(strings.Join(names, ","), `""`)
	}
	return Usagef("no node matches datacenter %s, rack %s; ctl status lists the nodes", list(datacenters), list(racks))
}

// concurrentMembersMax limits how many nodes run a command at the same time.
const concurrentMembersMax = 16

// outcome is the output of the command on one member.
type outcome struct {
	member   report.Member
	out, err bytes.Buffer
}

// onMembers runs the command line once per selected member and prints the results. A failure on one member does not
// stop the others. It returns an Exit error with the highest exit code, which keeps cobra from also running the command
// here. It returns nil only for a command that runs Once.
func (c *Context) onMembers(cmd *cobra.Command) error {
	if c.Selection.Once != nil {
		if once, err := c.Selection.Once(cmd); once || err != nil {
			return err
		}
	}

	ctx := cmd.Context()
	gateway := c.Node()
	members, err := c.Selection.Members(ctx, gateway)
	if err != nil {
		return err
	}
	c.ShowPortsIfShared(members)

	gate := newGate(c, cmd, gateway, members)
	var g errgroup.Group
	g.SetLimit(concurrentMembersMax)
	if c.Selection.Sequential != nil && c.Selection.Sequential(cmd) {
		g.SetLimit(1)
	}

	var mu sync.Mutex // guards all, printed, worst and the output
	all := make([]*outcome, len(members))
	printed := 0
	worst := ExitOK

	for i, m := range members {
		env := c.Env
		g.Go(func() error {
			o := &outcome{member: m}
			env.Out = &o.out
			env.Err = &o.err
			env.Terminal = false
			env.member = m.HostID
			env.forceJSON = c.Output != "text"
			env.gateway = gatedNode{gate, i, gateway}

			code := Run(ctx, env, c.modules...)
			close(gate.finished[i])
			if gate.refused() != nil {
				return nil // it is printed once, and not for each member
			}

			mu.Lock()
			defer mu.Unlock()
			all[i], worst = o, max(worst, code)
			// Print in member order, as soon as all earlier members have finished.
			for ; c.Output == "text" && printed < len(all) && all[printed] != nil; printed++ {
				c.showOutcome(all[printed])
			}
			return nil
		})
	}

	_ = g.Wait() // failures are recorded in the outcomes
	gate.close(ctx)
	if err := gate.refused(); err != nil {
		return err
	}

	if c.Output != "text" {
		if err := c.showOutcomes(all); err != nil {
			return err
		}
	}
	return Exit(worst, nil)
}

// showOutcome prints a member's output under a heading, and its errors with its address as a prefix.
func (c *Context) showOutcome(o *outcome) {
	if o.out.Len() > 0 {
		fmt.Fprintf(c.Out, "== %s (%s, %s)\n%s", c.Endpoint(o.member.Address, o.member.Port), o.member.Datacenter,
			o.member.Rack, o.out.String())
	}
	for line := range strings.Lines(o.err.String()) {
		fmt.Fprintf(c.Err, "%s: %s", o.member.Name(), line)
	}
}

// memberResult is one member's entry in JSON or YAML output.
type memberResult struct {
	Address    string `json:"address"`
	HostID     string `json:"host_id"`
	Datacenter string `json:"datacenter"`
	Rack       string `json:"rack"`
	Answer     any    `json:"answer,omitempty"`
	Error      string `json:"error,omitempty"`
}

func (c *Context) showOutcomes(all []*outcome) error {
	answers := []memberResult{}
	for _, o := range all {
		a := memberResult{
			Address:    o.member.Address,
			HostID:     o.member.HostID,
			Datacenter: o.member.Datacenter,
			Rack:       o.member.Rack,
			Error:      strings.TrimSpace(o.err.String()),
		}
		if o.out.Len() > 0 {
			if err := json.Unmarshal(o.out.Bytes(), &a.Answer); err != nil {
				a.Answer = o.out.String()
			}
		}
		answers = append(answers, a)
	}
	return c.Print(answers, nil)
}
