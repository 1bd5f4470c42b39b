package stress

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"helenus/ctl/cli"
	"helenus/internal/cql/parse"
	"helenus/internal/escape"
	"helenus/stress/fql"
	"helenus/stress/replay"
	"helenus/stress/sizing"
)

// scanLog reads a full query log, and checks that it is about the tables. It returns nil without paths.
func (f *sizeFlags) scanLog(
	ctx context.Context, c *cli.Context, paths []string, tables []*tableFlags,
) (plan *replay.Plan, _ error) {
	if len(paths) == 0 {
		return plan, nil
	}
	log, err := fql.Open(paths)
	if err != nil {
		return nil, cli.Error(err)
	}
	plan, err = replay.Scan(ctx, log, replay.Options{Keyspace: f.logKeyspace})
	if err != nil {
		return nil, cli.Error(err)
	}
	printPlan(c.Err, plan)

	var names []parse.QualifiedName
	for _, t := range tables {
		w := t.workload
		if t.Measurement != nil {
			w, err = t.Workload()
		}
		if err != nil {
			return nil, cli.Error(err)
		}
		names = append(names, sizing.LoggedTable(w.Profile, plan))
	}

	if others := sizing.UnsizedTables(plan, names); len(others) > 0 {
		fmt.Fprintf(c.Err, "WARNING: the plan leaves out these tables and views of the log, which have no profile: %s\n",
			escape.Line(strings.Join(others, ", ")))
	}
	traffic := plan.Traffic()
	if !slices.ContainsFunc(names, func(name parse.QualifiedName) bool { return traffic[name] != replay.Traffic{} }) {
		return nil, cli.Errorf("the log has no request for %v; a profile must name the keyspace and table of the "+
			"application", names)
	}
	return plan, nil
}

// measureLog adds the log's rates and misses to the measurement of each table.
func (f *sizeFlags) measureLog(
	ctx context.Context, c *cli.Context, cluster *sizing.Cluster, tables []*tableFlags, log *replay.Plan,
) (err error) {
	for i, t := range tables {
		fmt.Fprintf(c.Err, "Measuring the logged reads of %s (%d of %d)\n", escape.Line(t.Profile), i+1, len(tables))
		t.Logged, err = sizing.MeasureLog(ctx, cluster, f.experiment, t.Measurement, log)
		if err != nil {
			return cli.Errorf("measure the logged reads of %s: %v", t.Profile, err)
		}
		if err := t.saveMeasurement(c); err != nil {
			return err
		}
	}
	return nil
}
