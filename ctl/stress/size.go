package stress

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/stress/classic"
	"helenus/stress/profile"
	"helenus/stress/sizing"
)

func sizeCmd(c *cli.Context) *cobra.Command {
	f := &sizeFlags{}
	cmd := &cobra.Command{
		Long: `With a stress profile, this first measures the cost of an operation and of a row on the cluster
at --host, which may be a local one. That takes about a minute at full load, in a temporary
keyspace. The measurement is saved; give its file instead of the profile to try other needs.

With --live, it sends no load, and reports the headroom of the cluster from its own history.

-o also accepts tfvars, for the Terraform module.`,
		Args:              cli.MaxArgs(1),
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return f.from.applyConfig(cmd, c) },
		RunE: func(cmd *cobra.Command, args []string) error {
			if f.from.given() {
				return f.from.run(cmd, c, args)
			}
			switch err := f.check(c, cmd, args); {
			case err != nil:
				return err
			case f.printMachines:
				_, err = io.WriteString(c.Out, sizing.BuiltInMachines)
				return err
			case f.live:
				return f.assess(cmd.Context(), c)
			}
			return f.size(cmd, c, args[0])
		},
	}
	f.register(cmd.Flags())
	f.from.register(cmd.Flags())
	return cli.Define("size PROFILE | MEASUREMENT | --live", "Find the cheapest clusters for a workload, or the "+
		"headroom of a running one",
		"ctl size orders.yaml --ops insert=1,recent=4 --rate 50k --slo 'p99<20ms' --data 2b\n"+
			"ctl size orders.size.json --rate 200k --data 3TiB --growth 5GiB -o tfvars\nctl size --live", cmd)
}

func (f *sizeFlags) size(cmd *cobra.Command, c *cli.Context, file string) error {
	catalog, err := f.catalog()
	if err != nil {
		return err
	}
	m, err := f.measurement(cmd, c, file)
	if err != nil {
		return err
	}
	plan, err := sizing.Solve(m, &f.need, catalog, f.perZone, f.top)
	if err != nil {
		return cli.Error(err)
	}
	if f.html != "" {
		if err := writeFile(f.html, plan.WriteHTML); err != nil {
			return cli.Errorf("--html: %v", err)
		}
	}
	if c.Output == "tfvars" {
		return c.Print(plan, plan.WriteTFVars)
	}
	return c.Print(plan, plan.WriteText)
}

func writeFile(name string, write func(io.Writer) error) error {
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return err
	}
	return os.WriteFile(name, b.Bytes(), 0o644) //nolint:gosec // a report has no secrets
}

// catalog returns the machines that --machines and --type select.
func (f *sizeFlags) catalog() (catalog *sizing.Catalog, err error) {
	data := []byte(sizing.BuiltInMachines)
	if f.machines != "" {
		data, err = os.ReadFile(f.machines)
	}
	if err == nil {
		catalog, err = sizing.ParseCatalog(data)
	}
	if err != nil {
		return nil, cli.Errorf("--machines %s: %v; ctl size --print-machines shows the format", f.machines, err)
	}
	catalog.Machines = slices.DeleteFunc(catalog.Machines, func(m sizing.Machine) bool {
		return len(f.types) > 0 && !slices.ContainsFunc(f.types, func(pattern string) bool {
			matches, _ := path.Match(pattern, m.Name) // a malformed pattern matches nothing
			return matches
		})
	})
	if len(catalog.Machines) == 0 {
		return nil, cli.Usagef("--type %s matches no machine; see --print-machines", strings.Join(f.types, ","))
	}
	return catalog, nil
}

// measurement reads a saved measurement, or else measures a profile and saves the result.
func (f *sizeFlags) measurement(cmd *cobra.Command, c *cli.Context, file string) (*sizing.Measurement, error) {
	data, err := readFileOrURL(file)
	if err != nil {
		return nil, cli.Error(err)
	}
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) {
		m, err := sizing.ParseMeasurement(data)
		if err != nil {
			return nil, cli.Errorf("%s is not a measurement of ctl size: %v", file, err)
		}
		return m, allowOnly(
			cmd,
			"a saved measurement",
			func(name string) bool { return f.measuring.Lookup(name) == nil },
		)
	}
	f.save = cmp.Or(f.save, strings.TrimSuffix(path.Base(file), path.Ext(file))+".size.json")
	_, noDirectory := os.Stat(path.Dir(f.save))
	f.experiment.Profile, err = profile.Parse(file, data)
	if err = cmp.Or(err, noDirectory, f.need.CheckAvailability(f.experiment.Consistency)); err != nil {
		return nil, cli.Error(err)
	}
	m, err := f.measure(cmd.Context(), c)
	if err != nil {
		return nil, err
	}
	if err := writeFile(f.save, func(w io.Writer) error { return cli.Encode(w, "json", m) }); err != nil {
		return nil, cli.Errorf("--save: %v", err)
	}
	fmt.Fprintf(c.Err, "Saved the measurement. To try other needs: ctl size %s --rate ...\n\n", f.save)
	return m, nil
}

func membersOf(n operation.Node) func(id string) operation.Node {
	return func(id string) operation.Node { return cli.Member(n, id) }
}

func (f *sizeFlags) measure(ctx context.Context, c *cli.Context) (*sizing.Measurement, error) {
	x, node := f.experiment, c.Node()
	address, err := c.CQLAddress(ctx)
	if err != nil {
		return nil, err
	}
	cluster, err := sizing.Inspect(ctx, node, membersOf(node))
	if err != nil {
		return nil, cli.Error(err)
	}
	if len(cluster.InUse) > 0 && !f.yes {
		fmt.Fprintf(c.Err, "This cluster has data or traffic in %s. Measuring saturates it and evicts its caches.\n"+
			"Measure anyway? [y/N] ", strings.Join(cluster.InUse, ", "))
		if err := c.Confirm(ctx, "nothing was measured"); err != nil {
			return nil, err
		}
	}
	var login classic.Settings
	if x.Env, err = campaignEnv(ctx, c, &login); err != nil {
		return nil, err
	}
	x.Contact = cmp.Or(x.Contact, address)
	x.Username = login.Mode.User
	x.Password = login.Mode.Password
	x.Replicas = f.need.Replicas
	x.Goals = f.need.Goals
	x.Consistency = strings.ToUpper(x.Consistency)
	m, err := sizing.Measure(ctx, cluster, x)
	if err != nil {
		return nil, cli.Errorf("measure %s: %v", x.Profile.File, err)
	}
	return m, nil
}

func (f *sizeFlags) assess(ctx context.Context, c *cli.Context) error {
	node := c.Node()
	seen, err := sizing.Observe(ctx, node, membersOf(node))
	if err != nil {
		return err
	}
	all, err := sizing.Assess(seen, &f.need)
	if err != nil {
		return cli.Error(err)
	}
	return c.Print(all, func(w io.Writer) {
		for i, a := range all {
			if i > 0 {
				fmt.Fprintln(w)
			}
			a.WriteText(w)
		}
	})
}
