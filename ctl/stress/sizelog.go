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

// measureWithLog is measure with the full query log at some paths.
func (f *sizeFlags) measureWithLog(ctx context.Context, c *cli.Context, tables []*tableFlags, paths []string) error {
	log, err := fql.Open(paths)
	if err != nil {
		return cli.Error(err)
	}
	plan, err := replay.Scan(ctx, log, replay.Options{Keyspace: f.logKeyspace})
	if err != nil {
		return cli.Error(err)
	}
	defer plan.Close()

	printPlan(c.Err, plan)
	if err := checkLoggedTables(c, plan, tables); err != nil {
		return err
	}
	return f.measure(ctx, c, tables, plan)
}

// checkLoggedTables checks that a log is about the tables, and warns of the other tables in it.
func checkLoggedTables(c *cli.Context, plan *replay.Plan, tables []*tableFlags) (err error) {
	var names []parse.QualifiedName
	for _, t := range tables {
		w := t.workload
		if t.Measurement != nil {
			w, err = t.Workload()
		}
		if err != nil {
			return cli.Error(err)
		}
		names = append(names, sizing.LoggedTable(w.Profile, plan))
	}

	if others := sizing.UnsizedTables(plan, names); len(others) > 0 {
		fmt.Fprintf(c.Err, "WARNING: the plan leaves out the tables and views of the log that have no profile: %s\n",
			escape.Line(strings.Join(others, ", ")))
	}
	traffic := plan.Traffic()
	if !slices.ContainsFunc(names, func(name parse.QualifiedName) bool { return traffic[name] != replay.Traffic{} }) {
		return cli.Errorf("the log has no request for %v; a profile must name the keyspace and table of the "+
			"application", names)
	}
	return nil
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
