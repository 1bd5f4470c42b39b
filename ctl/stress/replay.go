package stress

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/stress"
	"helenus/stress/campaign"
	"helenus/stress/classic"
	"helenus/stress/fql"
	"helenus/stress/replay"
)

// replayFlags holds the flags of ctl stress replay.
type replayFlags struct {
	options  replay.Options
	nodes    []string
	duration time.Duration

	speedText       string
	speed           float64 // 0 for max
	inFlight        int
	interval        time.Duration
	html, json, csv string
	write, admin    string

	compare                          []string
	rate                             float64
	username, passwordFile, certFile string
}

// The flags that apply only to a load, and only to a comparison.
var (
	replayLoadFlags    = []string{"speed", "in-flight", "interval", "html", "json", "csv", "write", "admin"}
	replayCompareFlags = []string{"rate", "compare-username", "compare-password-file", "compare-certfile"}
)

func replayCmd(c *cli.Context) *cobra.Command {
	f := &replayFlags{}
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		if err := f.check(cmd, args); err != nil {
			return err
		}
		return f.run(cmd.Context(), c, args)
	}}
	flags := cmd.Flags()
	flags.StringSliceVar(&f.nodes, "node", nil,
		"Contact points of the target, as host or host:port (default: the node that ctl manages, or 127.0.0.1)")
	flags.StringVar(&f.options.Keyspace, "keyspace", "", "Keyspace of the statements that were logged without one")
	flags.BoolVar(&f.options.ShowValues, "show-values", false, "Show values and error messages (may contain data)")
	flags.DurationVarP(&f.duration, "duration", "d", 0, "Stop after this long (default: at the end of the log)")

	flags.StringVar(&f.speedText, "speed", "1", "Multiple of the recorded pace, or max for unthrottled")
	flags.IntVar(&f.inFlight, "in-flight", 128, "Requests in flight with --speed max")
	flags.DurationVar(&f.interval, "interval", 5*time.Second, "Time between progress lines (0 for none)")
	flags.StringVar(&f.html, "html", "", "Write a self-contained HTML report to this file")
	flags.StringVar(&f.json, "json", "", "Write the results to this JSON file")
	flags.StringVar(&f.csv, "csv", "", "Write the intervals to this CSV file")
	flags.StringVar(&f.write, "write", "",
		"Also send the writes; give the `name` of a cluster to be discarded")
	flags.StringVar(&f.admin, "admin", "",
		"Admin API of a target node for --write, as host:port (default: port 7199 of the first contact point)")

	flags.StringSliceVar(&f.compare, "compare", nil, "Compare the reads with the cluster of these contact points")
	flags.Float64Var(&f.rate, "rate", 200, "Most reads per second that --compare sends to each cluster")
	flags.StringVar(&f.username, "compare-username", "", "Role to log in to the cluster of --compare as")
	flags.StringVar(&f.passwordFile, "compare-password-file", "", "File with the password of --compare-username")
	flags.StringVar(&f.certFile, "compare-certfile", "", "PEM file of CA certificates, if --compare needs TLS")
	return cmd
}

func (f *replayFlags) check(cmd *cobra.Command, args []string) error {
	given := cmd.Flags().Changed
	misplaced, why := replayCompareFlags, "requires --compare"
	if len(f.compare) > 0 {
		misplaced, why = replayLoadFlags, "cannot be used with --compare, which only reads and measures no latency"
	}
	for _, name := range misplaced {
		if given(name) {
			return cli.Usagef("--%s %s", name, why)
		}
	}

	if f.speedText != "max" {
		var err error
		f.speed, err = strconv.ParseFloat(f.speedText, 64)
		if isInRange := f.speed >= 0.01 && f.speed <= 1000; err != nil || !isInRange {
			return cli.Usagef("--speed %q: use a number from 0.01 to 1000, or max", f.speedText)
		}
	}

	switch isRate := f.rate >= 1 && f.rate <= 1e6; {
	case len(args) == 0:
		return cli.Usagef("replay requires the directory of each node's full query log, or its files")
	case !isRate:
		return cli.Usagef("--rate must be from 1 to 1000000")
	case f.duration < 0 || f.interval < 0:
		return cli.Usagef("--duration and --interval must not be negative")
	case f.inFlight < 1 || f.inFlight > 1<<15:
		return cli.Usagef("--in-flight must be from 1 to 32768")
	case given("in-flight") && f.speed > 0:
		return cli.Usagef("--in-flight requires --speed max")
	case given("compare") && len(f.compare) == 0:
		return cli.Usagef("--compare requires a contact point")
	case given("write") && f.write == "":
		return cli.Usagef("--write requires the name of the cluster")
	case given("admin") && f.write == "":
		return cli.Usagef("--admin requires --write")
	case (f.username == "") != (f.passwordFile == ""):
		return cli.Usagef("give both --compare-username and --compare-password-file, or neither")
	}
	// An environment variable or ctl.yaml must not turn writes on.
	f.options.Writes = given("write")
	return nil
}

func (f *replayFlags) run(ctx context.Context, c *cli.Context, paths []string) error {
	log, err := fql.Open(paths)
	if err != nil {
		return cli.Error(err)
	}
	if f.options.Writes {
		fmt.Fprintf(c.Err, "WARNING: --write overwrites and deletes data in the cluster %q. Use it only on a copy, "+
			"and discard that copy afterwards.\n", f.write)
	}

	s := classic.Replay()
	s.Nodes.Addresses = withCQLPort(f.nodes)
	s.Nodes.Listed = len(f.nodes) > 0
	s.Rate.Threads = f.inFlight
	s.Duration = f.duration
	s.Log.Interval = f.interval
	s.Own.HTML = f.html
	s.Own.JSON = f.json
	s.Own.CSV = f.csv
	env, err := campaignEnv(ctx, c, s)
	if err != nil {
		return err
	}
	if f.html+f.json == "" {
		env.Metrics = nil // only those files show them
	}
	if c.Output != "text" {
		env.Out, env.Terminal = c.Err, false
	}

	plan, err := replay.Scan(ctx, log, f.options)
	if err != nil {
		return withExitCode(err)
	}
	defer plan.Close()
	printPlan(env.Out, plan)

	target := stress.Config{Addresses: s.Nodes.Addresses, Dial: env.Dial, Username: s.Mode.User,
		Password: s.Mode.Password}
	switch {
	case len(f.compare) > 0:
		return f.runComparison(ctx, c, plan, target)
	case plan.Requests == 0:
		return cli.Errorf("the log has no request to send")
	case !f.options.Writes:
		return f.runLoad(ctx, c, s, env, plan)
	}

	admin := f.admin
	if admin == "" {
		host, _, _ := net.SplitHostPort(target.Addresses[0]) // it has a port
		admin = net.JoinHostPort(host, "7199")
	}
	guard := &replay.Guard{ClusterName: f.write, Config: target, Admin: c.NodeAt(admin)}
	return guarded(ctx, guard, func(ctx context.Context) error { return f.runLoad(ctx, c, s, env, plan) })
}

// guarded runs a load that writes, for as long as the guard allows it.
func guarded(ctx context.Context, guard *replay.Guard, load func(context.Context) error) error {
	if err := guard.Check(ctx); err != nil {
		return cli.Errorf("--write is refused: %v", err)
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var refusal error
	var watching sync.WaitGroup
	watching.Go(func() {
		refusal = guard.Watch(ctx)
		stop()
	})
	err := load(ctx)
	stop()
	watching.Wait()
	if refusal != nil {
		return cli.Errorf("--write was stopped, and the cluster has some of the writes: %v", refusal)
	}
	return err
}

func (f *replayFlags) runLoad(
	ctx context.Context, c *cli.Context, s *classic.Settings, env campaign.Env, plan *replay.Plan,
) error {
	res, err := campaign.Replay(ctx, s, env, plan, f.speed)
	if res == nil {
		return withExitCode(err)
	}
	summary := summarizeReplay(plan, res)
	if shown := c.Print(summary, summary.print); shown != nil {
		return shown
	}
	if err == nil && res.ErrorCount() > 0 {
		err = campaign.ErrFailed
	}
	return withExitCode(err)
}

func (f *replayFlags) runComparison(
	ctx context.Context, c *cli.Context, plan *replay.Plan, target stress.Config,
) error {
	reference, err := f.reference(c)
	if err != nil {
		return err
	}
	result, err := replay.Compare(ctx, plan, replay.CompareOptions{
		Target: target, Reference: reference, Rate: f.rate, Duration: f.duration,
		Progress: func(reads int64) { fmt.Fprintf(c.Err, "Compared %d of %d reads\n", reads, plan.Requests) },
	})
	if result == nil {
		return withExitCode(err)
	}
	if shown := c.Print(result, func(w io.Writer) { printComparison(w, result) }); shown != nil {
		return shown
	}

	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = errors.New("interrupted: the remaining reads are counted as skipped")
	}
	switch result.Verdict {
	case replay.Equal:
		return nil
	case replay.Different:
		return cli.Exit(cli.ExitFailure, err)
	}
	return cli.Exit(exitInconclusive, err)
}

// reference returns the access to the cluster of --compare. That cluster never gets the password of the target.
func (f *replayFlags) reference(c *cli.Context) (cfg stress.Config, err error) {
	var credentials cli.Credentials
	if f.certFile != "" {
		credentials = credentials.WithTLS(cli.TLSOptions{Enabled: true, CAFile: f.certFile,
			FlagName: "--compare-certfile"})
	}
	if f.username != "" {
		password, err := c.ReadPassword(f.passwordFile, f.username)
		if err != nil {
			return cfg, cli.Usagef("--compare-password-file: %v", err)
		}
		credentials = credentials.WithUser(f.username, password)
	}

	cfg = stress.Config{Addresses: withCQLPort(f.compare), Username: credentials.Username,
		Password: credentials.Password}
	cfg.Dial, err = c.CQLDialer(credentials)
	if err != nil {
		return cfg, cli.Error(err)
	}
	return cfg, nil
}
