package balance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/ctl/balance/paste"
	"helenus/ctl/cassandra/cqlring"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
)

// source holds the flags that say where to read the ring from.
type source struct {
	file, paste, contact string
	rf                   string
	sizes                string
	// load is what a Helenus cluster has measured. It is nil for other sources.
	load *report.RingLoad
}

// given reports whether the ring comes from somewhere other than the Helenus node at --host.
func (s *source) given() bool { return s.file+s.paste+s.contact != "" }

// Values of --sizes.
const (
	sizesToken     = "token"
	sizesLoad      = "load"
	sizesEstimates = "estimates"
)

func (s *source) flags(f *pflag.FlagSet) {
	f.StringVar(&s.file, "ring-file", "",
		"Read the ring from this JSON file (schema helenus.ring/1), or - for standard input")
	f.StringVar(&s.paste, "paste", "",
		"Read the ring from saved output of nodetool ring, status, describering or gossipinfo, "+
			"or - for standard input")
	f.StringVar(&s.contact, "contact", "", "Read the ring over CQL from this Cassandra or Helenus node (host:port)")
	f.StringVar(&s.rf, "rf", "", "Replication for --paste, such as 3, dc1=3,dc2=2 or SimpleStrategy=3")
}

// ring validates the source flags and reads the ring. It completes g from the cluster's stored goal.
func (s *source) ring(cmd *cobra.Command, c *cli.Context, g *balance.Goal) (*balance.Ring, error) {
	given := []string{}
	for _, f := range []struct{ flag, value string }{{"--ring-file", s.file}, {"--paste", s.paste},
		{"--contact", s.contact}} {
		if f.value != "" {
			given = append(given, f.flag)
		}
	}
	switch {
	case len(given) > 1:
		return nil, cli.Usagef("%s cannot be used together", strings.Join(given, " and "))
	case s.rf != "" && s.paste == "":
		return nil, cli.Usagef("--rf requires --paste; other sources include the replication")
	case s.sizes != "" && s.sizes != sizesToken && s.sizes != sizesLoad && s.sizes != sizesEstimates:
		return nil, cli.Usagef("invalid --sizes %q; use token, load or estimates", s.sizes)
	case s.sizes == sizesEstimates && s.file+s.paste != "":
		return nil, cli.Usagef("--sizes estimates requires --contact, or a Helenus node at --host")
	case len(given) > 0 && (cmd.Flags().Changed("host") || cmd.Flags().Changed("port")):
		return nil, cli.Usagef("--host and --port select a Helenus node, and cannot be used with %s", given[0])
	}

	if s.sizes == sizesToken || s.sizes == sizesLoad {
		if g.By != "" && g.By != balance.MeasureTokens {
			return nil, cli.Usagef("--sizes %s balances token shares, and cannot be used with --by %s", s.sizes, g.By)
		}
		g.By = balance.MeasureTokens
	}

	r, err := s.read(cmd.Context(), c, g.By)
	if err != nil {
		return nil, err
	}

	if s.load != nil {
		// A command that moves nothing can do without a measurement.
		optional := cmd.Name() == "show" || (g.NodesDown && cmd.Name() != "run")
		if err := applyLoad(r, s.load, g, optional); err != nil {
			return nil, err
		}
	} else if !s.given() {
		if err := measureCassandra(cmd.Context(), c.AnyNode(), r, g, cmd.Name() != "run"); err != nil {
			return nil, err
		}
	}

	if g.By == balance.MeasureTokens {
		r.Loads = nil
		for i := range r.Keyspaces {
			if k := &r.Keyspaces[i]; k.Density != nil {
				k.PerToken, k.Density = "", nil
			}
		}
	}
	return r, s.setSizes(r)
}

func applyLoad(r *balance.Ring, load *report.RingLoad, g *balance.Goal, optional bool) error {
	var missing *balance.Impossible
	err := live.Apply(r, load, g)
	if errors.As(err, &missing) && optional {
		g.By = balance.MeasureTokens
		r.Notes = append(r.Notes, "these are token shares: "+missing.Reason)
		return live.Apply(r, load, g)
	}
	return err
}

func (s *source) read(ctx context.Context, c *cli.Context, by string) (_ *balance.Ring, err error) {
	switch {
	case s.file != "":
		data, err := c.ReadInput(s.file)
		if err != nil {
			return nil, err
		}
		return balance.Parse(data)
	case s.paste != "":
		data, err := c.ReadInput(s.paste)
		if err != nil {
			return nil, err
		}
		return paste.Parse(string(data), paste.Options{RF: s.rf})
	case s.contact != "":
		address := s.contact
		if _, _, err := net.SplitHostPort(address); err != nil {
			address = net.JoinHostPort(strings.Trim(address, "[]"), "9042")
		}

		credentials, err := c.GivenCQL(ctx, address)
		if err != nil {
			return nil, err
		}
		login := cqlring.Login{User: credentials.Username, Password: credentials.Password}
		login.Dial, err = c.CQLDialer(credentials)
		if err != nil {
			return nil, err
		}

		s.load, err = cqlring.ReadLoad(ctx, cqlring.Dial(login), address)
		if err != nil {
			return nil, err
		}
		return cqlring.ReadRing(ctx, cqlring.Dial(login), address, s.load == nil && by != balance.MeasureTokens)
	}

	c.Announce(ctx)
	s.load, err = live.Measure(ctx, c.AnyNode(), by)
	if err != nil {
		return nil, err
	}
	return live.Ring(ctx, c.AnyNode())
}

// setSizes applies --sizes to the ring. By default it uses the most accurate sizes available.
func (s *source) setSizes(r *balance.Ring) error {
	loads := true
	for i := range r.Nodes {
		loads = loads && (r.Nodes[i].Load != nil || len(r.Nodes[i].Tokens) == 0)
	}
	switch {
	case s.sizes == sizesToken:
		for i := range r.Keyspaces {
			r.Keyspaces[i].PerToken, r.Keyspaces[i].Density = "", nil
		}
	case s.sizes == sizesLoad && !loads:
		return cli.Usagef("--sizes load: the load of %s is not known", firstWithoutLoad(r))
	case s.sizes == sizesLoad && len(r.Keyspaces) == 0:
		return cli.Usagef("--sizes load: the replication is not known; specify --rf")
	case s.sizes == sizesEstimates && !r.Measured():
		return fmt.Errorf("--sizes estimates: no node has size estimates yet; " +
			"run nodetool flush and refreshsizeestimates, or use --sizes token")
	case s.sizes == sizesLoad || (s.sizes == "" && loads && !r.Measured()):
		r.SpreadLoads()
	}
	return nil
}

func firstWithoutLoad(r *balance.Ring) string {
	for i := range r.Nodes {
		if r.Nodes[i].Load == nil {
			return r.Nodes[i].ID
		}
	}
	return "a node"
}

// planUnambiguously returns the result of plan. If another replication fits the input too, plan must give the same
// result with that one, because a plan for the wrong strategy can make the balance worse.
func planUnambiguously[T any](
	ctx context.Context, r *balance.Ring, g balance.Goal, plan func(*balance.Ring, balance.Goal) (T, error),
	areSame func(a, b T) bool,
) (T, error) {
	return cli.Interruptible(ctx, func() (T, error) {
		result, err := plan(r, g)
		if err != nil || r.OtherReplication == nil || hasOneRack(r, g) {
			return result, err
		}

		other := r.Clone()
		other.Keyspaces = []balance.Keyspace{*r.OtherReplication}
		other.Keyspaces[0].PerToken = r.Keyspaces[0].PerToken
		if otherResult, err := plan(other, g); err == nil && areSame(result, otherResult) {
			return result, nil
		}

		var factors []string
		for _, dc := range slices.Sorted(maps.Keys(r.Keyspaces[0].DCs)) {
			factors = append(factors, fmt.Sprintf("%s=%d", dc, r.Keyspaces[0].DCs[dc]))
		}
		return result, cli.Usagef("the pasted ownership fits both NetworkTopologyStrategy and SimpleStrategy, and "+
			"their plans differ; specify --rf %s or --rf SimpleStrategy=%d, as DESCRIBE KEYSPACE shows",
			strings.Join(factors, ","), r.OtherReplication.RF)
	})
}

// hasOneRack reports whether all nodes, old and new, are in one rack, in which both strategies choose the same replicas.
func hasOneRack(r *balance.Ring, g balance.Goal) bool {
	dc, rack := r.Nodes[0].DC, r.Nodes[0].Rack
	return !slices.ContainsFunc(r.Nodes, func(n balance.Node) bool { return n.DC != dc || n.Rack != rack }) &&
		!slices.ContainsFunc(g.Join, func(j balance.Join) bool { return j.DC != dc || j.Rack != rack })
}

func haveSameSteps(a, b *balance.Plan) bool {
	return slices.EqualFunc(a.Steps, b.Steps, func(x, y balance.Step) bool {
		isSameChange := x.Op == y.Op && x.Node == y.Node
		return isSameChange && x.To == y.To && slices.Equal(x.Tokens, y.Tokens)
	})
}

func haveSameStages(a, b []planner.Growth) bool {
	return slices.EqualFunc(a, b, func(x, y planner.Growth) bool {
		return x.Moves == y.Moves && balance.NearlyEqual(x.MaxOverMean, y.MaxOverMean)
	})
}
