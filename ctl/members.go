package ctl

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/internal/operation"
	"helenus/internal/report"
)

// selection says which members of the cluster carry out a command. The node at --host
// passes it on to them.
type selection struct {
	all         bool
	datacenters []string
	racks       []string
	// oneByOne tells whether the members must carry out a command one after the other.
	oneByOne func(*cobra.Command) bool
}

func (s *selection) given() bool { return s.all || len(s.datacenters)+len(s.racks) > 0 }

// ofOneNode are the verbs that no selection goes with: they ask no node, are about the
// whole cluster, or change the ring, which is done for one node after the other.
var ofOneNode = strings.Fields("up down top clusters stress cql balance rolling man help completion metadata decommission removenode assassinate move movement replication datacenter")

// addSelection gives the flags of selections to all verbs that ask one node.
func (c *command) addSelection(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if slices.Contains(ofOneNode, cmd.Name()) || cmd.DisableFlagParsing {
			continue
		}
		f := cmd.PersistentFlags()
		if cmd.Flags().Lookup("all") == nil {
			f.BoolVar(&c.selection.all, "all", false, "on every node of the cluster (--all-nodes)")
		}
		f.BoolVar(&c.selection.all, "all-nodes", false, "on every node of the cluster")
		f.Lookup("all-nodes").Hidden = cmd.Flags().Lookup("all") == nil
		f.StringSliceVar(&c.selection.datacenters, "dc", nil, "on every node of these datacenters")
		f.StringSliceVar(&c.selection.racks, "rack", nil, "on every node of these racks")
	}
}

// members are those that are selected, by datacenter, rack and address.
func (s *selection) members(ctx context.Context, n operation.Node) ([]report.Member, error) {
	ring, err := operation.Status.Ask(ctx, n, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}
	out := slices.DeleteFunc(slices.Clone(ring.Members), func(m report.Member) bool {
		return len(s.datacenters) > 0 && !slices.Contains(s.datacenters, m.Datacenter) || len(s.racks) > 0 && !slices.Contains(s.racks, m.Rack)
	})
	if len(out) == 0 {
		return nil, badUse("no node is in datacenter %s, rack %s; ctl status lists them", cmp.Or(strings.Join(s.datacenters, ","), "*"), cmp.Or(strings.Join(s.racks, ","), "*"))
	}
	slices.SortFunc(out, func(a, b report.Member) int {
		return cmp.Or(cmp.Compare(a.Datacenter, b.Datacenter), cmp.Compare(a.Rack, b.Rack), compareAddresses(a.Address, b.Address), cmp.Compare(a.Port, b.Port))
	})
	return out, nil
}

// compareAddresses puts 10.0.0.9 before 10.0.0.10.
func compareAddresses(a, b string) int {
	x, errX := netip.ParseAddr(a)
	y, errY := netip.ParseAddr(b)
	if errX != nil || errY != nil {
		return cmp.Compare(a, b)
	}
	return x.Compare(y)
}

// membersAtOnce bounds how many nodes carry out a command at the same time.
const membersAtOnce = 16

// atOnce is how many members carry out a command at the same time.
func (s *selection) atOnce(cmd *cobra.Command) int {
	if s.oneByOne(cmd) {
		return 1
	}
	return membersAtOnce
}

// outcome is what one member's command has printed, and its exit code.
type outcome struct {
	member   report.Member
	out, err bytes.Buffer
	code     int
}

// onMembers runs the command line for each selected member, and shows what each says.
// One that fails does not stop the others. The exit code is the worst.
func (c *command) onMembers(cmd *cobra.Command) error {
	ctx := cmd.Context()
	members, err := c.selection.members(ctx, c.node())
	if err != nil {
		return err
	}
	slots := make(chan struct{}, c.selection.atOnce(cmd))
	ends := make([]chan *outcome, len(members))
	for i, m := range members {
		ends[i] = make(chan *outcome, 1)
		go func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			o := &outcome{member: m}
			env := c.env
			env.Out, env.Err, env.Terminal, env.member = &o.out, &o.err, false, m.HostID
			env.forProgram = c.output != "text"
			o.code = Run(ctx, env)
			ends[i] <- o
		}()
	}
	worst, all := exitDone, []*outcome{}
	for _, end := range ends {
		o := <-end
		worst = max(worst, o.code)
		all = append(all, o)
		if c.output == "text" {
			c.showOutcome(o)
		}
	}
	if c.output != "text" {
		if err := c.showOutcomes(all); err != nil {
			return err
		}
	}
	return ending{worst, nil}
}

// showOutcome prints nothing of a member whose command has nothing to say.
func (c *command) showOutcome(o *outcome) {
	if o.out.Len() > 0 {
		fmt.Fprintf(c.env.Out, "== %s (%s, %s)\n%s", c.endpoint(o.member.Address, o.member.Port), o.member.Datacenter, o.member.Rack, o.out.String())
	}
	for line := range strings.Lines(o.err.String()) {
		fmt.Fprintf(c.env.Err, "%s: %s", o.member.Address, line)
	}
}

// memberAnswer is one member's part of the answer for programs.
type memberAnswer struct {
	Address    string `json:"address"`
	HostID     string `json:"host_id"`
	Datacenter string `json:"datacenter"`
	Rack       string `json:"rack"`
	Answer     any    `json:"answer,omitempty"`
	Error      string `json:"error,omitempty"`
}

func (c *command) showOutcomes(all []*outcome) error {
	answers := []memberAnswer{}
	for _, o := range all {
		a := memberAnswer{Address: o.member.Address, HostID: o.member.HostID, Datacenter: o.member.Datacenter, Rack: o.member.Rack, Error: strings.TrimSpace(o.err.String())}
		if o.out.Len() > 0 {
			if err := json.Unmarshal(o.out.Bytes(), &a.Answer); err != nil {
				a.Answer = o.out.String()
			}
		}
		answers = append(answers, a)
	}
	return c.show(answers, nil)
}
