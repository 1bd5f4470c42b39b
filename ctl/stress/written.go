package stress

import (
	"context"
	"fmt"
	"io"
	"time"

	"helenus/ctl/cli"
	"helenus/stress"
	"helenus/stress/preset"
)

// loadWritten configures a read load from the record that the last write load saved in the cluster, so that it reads
// only rows that exist and knows their contents. The record is not used with --partitions or --missing.
func (f *stressFlags) loadWritten(ctx context.Context) error {
	w := &f.cfg.Workload
	if f.given.Changed("partitions") || f.missing {
		return nil
	}

	written, err := preset.LoadWritten(ctx, f.cfg)
	switch {
	case err != nil:
		return cli.Error(err)
	case written == nil && f.cfg.NoVerify:
		return nil
	case written == nil:
		return cli.Errorf("no writes to %s.%s are recorded; run `ctl stress builtin write -n 100k` first or, "+
			"if the rows exist, specify --partitions",
			w.Table.Keyspace, w.Table.Name)
	}

	recorded := &written.Table
	for _, flag := range []struct {
		name            string
		given, recorded any
	}{
		{"rows", w.Table.Rows, recorded.Rows}, {"columns", w.Table.Columns, recorded.Columns},
		{"column-size", w.Table.ColumnBytes, recorded.ColumnBytes}, {"seed", w.Table.Seed, recorded.Seed},
	} {
		if f.given.Changed(flag.name) && flag.given != flag.recorded {
			return cli.Errorf("%s.%s was last written with --%s %v; to read older rows, specify --partitions",
				recorded.Keyspace, recorded.Name, flag.name, flag.recorded)
		}
	}

	w.Table = *recorded
	if !f.given.Changed("revision") {
		w.Revision = written.Revision
	}

	if written.All() {
		return nil
	}
	if w.SliceRows > 0 {
		return cli.Errorf("--slice requires complete partitions, but %s.%s was only partly written; "+
			"run `ctl stress builtin write` without -n, or specify --partitions", w.Table.Keyspace, w.Table.Name)
	}
	w.Written = written.Span
	return nil
}

// saveWritten saves a record of what the load has written, for loadWritten. It does so even if ctx has been canceled,
// because an interrupted run has still written rows.
func (f *stressFlags) saveWritten(ctx context.Context, warnings io.Writer, res *stress.Result) {
	if len(f.clients) > 1 && uint64(res.Operations+res.ErrorCount()) != f.cfg.Operations {
		fmt.Fprintln(warnings, "The clients stopped at different rows, so what they wrote is not recorded for reads.")
		return
	}
	timeout := 10 * time.Second
	if ctx.Err() != nil {
		timeout = time.Second // the user is waiting for the command to stop
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	if err := preset.SaveWritten(ctx, f.cfg, res); err != nil {
		fmt.Fprintf(warnings, "Cannot record what was written, so reads will need --partitions: %v\n", err)
	}
}
