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
	"helenus/internal/textfile"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/replay"
	"helenus/stress/sizing"
)

func sizeCmd(c *cli.Context) *cobra.Command {
	f := &sizeFlags{}
	cmd := &cobra.Command{
		Long: `With a stress profile, this first measures a scale model of the table on the cluster at --host,
which may be a local one. That takes about three minutes at full load, in a temporary keyspace.
The measurement is saved; give its file instead of the profile to try other needs.

The result is a list of candidates, whose latency is not predicted. With --verify, it tries the
first on the cluster at --host, which should have three nodes of that type and no other data. It
loads them like the candidate's nodes, and reports whether they meet --slo. The exit code is 0
for a pass, 2 for a failure, and 3 if the result is inconclusive.

For several tables, give a need file: a list named tables, in which each has a profile and the
flags from --rate to --pop as keys. A table is measured again only if its workload has changed.

Further arguments are the directories of a full query log. Its reads then run on the cluster at
--host, which must have a copy of the data, and the plan has the log's skew and at least its rates.

With --from, it writes a need file and its profiles for a running Cassandra or Helenus cluster,
from that cluster's schema and statistics. It sends no load, and reads no rows.

With --live, it sends no load, and reports the headroom of the cluster from its own history.

-o also accepts tfvars, for the Terraform module.`,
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
			return f.size(cmd, c, args[0], args[1:])
		},
	}
	f.register(cmd.Flags())
	f.from.register(cmd.Flags())
	return cli.Define("size (PROFILE | MEASUREMENT | NEED) [LOG...] | --from HOST | --live",
		"Find and verify a cluster for a workload, or report the headroom of a running one",
		"ctl size orders.yaml --ops insert=1,recent=4 --rate 50k --slo 'p99<20ms' --data 2b\n"+
			"ctl size orders.size.json --rate 200k --data 3TiB --growth 5GiB -o tfvars\n"+
			"ctl size orders.size.json --rate 50k --data 2b --type m7i.2xlarge --nodes-per-zone 3 --verify\n"+
			"ctl size --from 10.0.0.1\nctl size sizing/need.yaml\nctl size sizing/need.yaml logs/* -h 10.1.0.1\n"+
			"ctl size --live", cmd)
}

func (f *sizeFlags) size(cmd *cobra.Command, c *cli.Context, file string, logs []string) error {
	catalog, err := f.catalog()
	if err != nil {
		return err
	}
	tables, err := f.readTables(cmd, file, len(logs) > 0)
	if err != nil {
		return err
	}
	for _, t := range tables {
		t.RaiseToLog = !cmd.Flags().Changed("rate")
		f.need.Tables = append(f.need.Tables, &t.Table)
	}

	if len(logs) > 0 {
		err = f.measureWithLog(cmd.Context(), c, tables, logs)
	} else {
		err = f.measure(cmd.Context(), c, tables, nil /* log */)
	}
	if err != nil {
		return err
	}
	if f.verify {
		return f.runVerification(cmd.Context(), c, catalog)
	}

	plan, err := sizing.Solve(&f.need, catalog, f.choice)
	if err != nil {
		return cli.Error(err)
	}
	for _, a := range plan.Best() {
		if hasClients := a.PerOperation != nil; hasClients {
			plan.Verify = append(plan.Verify, f.verifyCommand(cmd, &a))
		}
	}

	if c.Output == "tfvars" && len(plan.Best()) > 1 {
		return cli.Usagef("-o tfvars describes one datacenter; choose it with --datacenter")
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
		data, err = textfile.Read(f.machines)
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

func membersOf(n operation.Node) func(id string) operation.Node {
	return func(id string) operation.Node { return cli.Member(n, id) }
}

// measure measures the tables that have no measurement yet, and the reads of the log if there is one. It saves the
// results.
func (f *sizeFlags) measure(ctx context.Context, c *cli.Context, tables []*tableFlags, log *replay.Plan) error {
	missing := slices.DeleteFunc(slices.Clone(tables), func(t *tableFlags) bool { return t.Measurement != nil })
	if len(missing) == 0 && log == nil {
		return nil
	}

	for _, t := range missing {
		if err := f.need.CheckAvailability(&t.Table, &t.workload); err != nil {
			return cli.Error(err)
		}
	}

	cluster, err := f.prepareExperiment(ctx, c)
	if err != nil {
		return err
	}
	if err := f.confirm(ctx, c, cluster); err != nil {
		return err
	}
	if err := f.checkWorkloads(ctx, cluster, tables); err != nil {
		return err
	}

	for i, t := range missing {
		file := t.workload.Profile.File
		fmt.Fprintf(c.Err, "Measuring %s (%d of %d)\n", file, i+1, len(missing))
		t.Measurement, err = sizing.Measure(ctx, cluster, f.experiment, t.workload)
		if err != nil {
			return cli.Errorf("measure %s: %v", file, err)
		}
		if err := t.saveMeasurement(c); err != nil {
			return err
		}
	}

	if log == nil {
		return nil
	}
	return f.measureLog(ctx, c, cluster, tables, log)
}

func (t *tableFlags) saveMeasurement(c *cli.Context) error {
	if err := writeFile(t.save, func(w io.Writer) error { return cli.Encode(w, "json", t.Measurement) }); err != nil {
		return cli.Errorf("save the measurement: %v", err)
	}
	fmt.Fprintf(c.Err, "Saved the measurement as %s\n\n", t.save)
	return nil
}

// checkWorkloads finds an invalid statement or objective in any table before the first one is loaded.
func (f *sizeFlags) checkWorkloads(ctx context.Context, cluster *sizing.Cluster, tables []*tableFlags) error {
	var all []capacity.Operation
	for _, t := range tables {
		if t.Measurement != nil {
			all = append(all, t.Operations...)
			continue
		}
		operations, err := sizing.Check(ctx, cluster, f.experiment, t.workload)
		if err != nil {
			return cli.Errorf("check %s: %v", t.workload.Profile.File, err)
		}
		all = append(all, operations...)
	}
	if err := f.need.Goals.Fit(all); err != nil {
		return cli.Error(err)
	}
	return nil
}

// confirm asks before a cluster that is in use is disturbed. A verification never runs on one.
func (f *sizeFlags) confirm(ctx context.Context, c *cli.Context, cluster *sizing.Cluster) error {
	if f.verify {
		if err := cluster.CheckUnused(ctx, nil); err != nil {
			return cli.Error(err)
		}
		return nil
	}
	if len(cluster.InUse) == 0 || f.yes {
		return nil
	}
	fmt.Fprintf(c.Err, "This cluster has data or traffic in %s. Measuring saturates it and evicts its caches.\n"+
		"Measure anyway? [y/N] ", strings.Join(cluster.InUse, ", "))
	return c.Confirm(ctx, "nothing was measured")
}

// prepareExperiment inspects the cluster, and sets up the connection to it.
func (f *sizeFlags) prepareExperiment(ctx context.Context, c *cli.Context) (*sizing.Cluster, error) {
	x, node := &f.experiment, c.AnyNode()
	access, err := c.NodeCQL(ctx)
	if err != nil {
		return nil, err
	}
	c.Announce(ctx)
	cluster, err := sizing.Inspect(ctx, node, membersOf(node))
	if err != nil {
		return nil, cli.Error(err)
	}
	contact := cmp.Or(f.node, access.Address)
	login := classic.Settings{Nodes: classic.Nodes{Addresses: []string{contact}, Port: "9042", Listed: f.node != ""}}
	x.Env, err = campaignEnv(ctx, c, &login)
	if err != nil {
		return nil, err
	}
	// A password that ctl has found by itself may only go to the address that was found with it.
	x.Contact = login.Nodes.Addresses[0]
	x.Username = login.Mode.User
	x.Password = login.Mode.Password
	return cluster, nil
}

func (f *sizeFlags) assess(ctx context.Context, c *cli.Context) error {
	node := c.AnyNode()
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
