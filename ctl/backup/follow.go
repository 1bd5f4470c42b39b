package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/bytesize"
	"helenus/internal/pause"
)

// follower shows the progress of a restore or a drill.
type follower struct {
	cli        *cli.Context
	job        report.RestoreJob
	keyFiles   []string
	background bool
}

func (f *follower) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.keyFiles, "key", nil,
		"Read the private key of an encrypted backup from this `file` (repeatable)")
	cmd.Flags().BoolVar(&f.background, "background", false, "Return immediately instead of waiting for completion")
}

// followCmds returns the subcommands of parent that control its job, which is named what.
func followCmds(c *cli.Context, parent, what string, job report.RestoreJob) []*cobra.Command {
	query := func(o operation.Operation[report.RestoreJob, report.Restore]) *cobra.Command {
		return cli.Query(c, func(ctx context.Context) (report.Restore, error) { return o.Ask(ctx, c.Node(), job) },
			printRestore)
	}
	f := &follower{cli: c, job: job}
	watch := &cobra.Command{
		Long: `Without an ID, the command fails if nothing is running, so that it never reports the result of
an earlier job. With the ID that --background printed, it also succeeds if that job is done.

Nodes keep a private key only in memory. If they have all restarted, pass it again with --key.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := f.readKey()
			if err != nil {
				return err
			}
			return f.attach(cmd.Context(), c.Node(), strings.Join(args, ""), key)
		},
	}
	f.addFlags(watch)
	return []*cobra.Command{
		cli.Define("status", "Print the progress or result of the latest "+what, parent+" status",
			query(operation.RestoreStatus)),
		cli.Define("watch [ID]", "Follow the running "+what+" until it ends", parent+" watch", watch),
		cli.Define("abort", "Stop the running "+what+" and discard its data", parent+" abort",
			query(operation.RestoreAbort)),
	}
}

// readKey returns the contents of the files of --key, or "". It checks them here, so that no other file is sent by
// mistake.
func (f *follower) readKey() (keys string, _ error) {
	for _, name := range f.keyFiles {
		if strings.Contains(name, privatePrefix) {
			return "", cli.Usagef("--key needs the name of a file, not the key itself")
		}
		text, err := f.cli.ReadInput(name)
		if err == nil {
			_, err = bucket.ParseKeys(string(text))
		}
		if err != nil {
			return "", cli.Usagef("--key: %w", err)
		}
		keys += strings.TrimSuffix(string(text), "\n") + "\n"
	}
	return keys, nil
}

// verifiedIf makes an operation that carries a key refuse a node whose identity ctl has not verified.
func verifiedIf[Request, Response any](
	key string, o operation.Operation[Request, Response],
) operation.Operation[Request, Response] {
	if key != "" {
		return operation.Verified(o)
	}
	return o
}

// command returns the command that controls the job.
func (f *follower) command() string {
	if f.job.Drill {
		return "ctl backup drill"
	}
	return "ctl restore"
}

// attach follows the job with an ID, or the running one if id is empty. It first gives it the key, if there is one.
func (f *follower) attach(ctx context.Context, n operation.Node, id, key string) error {
	if key != "" {
		if _, err := operation.Verified(operation.RestoreKey).Ask(ctx, n, report.RestoreKey{Key: key}); err != nil {
			return err
		}
	}
	now, err := operation.RestoreStatus.Ask(ctx, n, f.job)
	switch {
	case err != nil:
		return err
	case id != "" && now.ID != id:
		return cli.Errorf("job %s is not the latest one; %s status shows that", id, f.command())
	case id == "" && now.State != report.Running:
		return cli.Errorf("nothing is running; %s status shows when the latest job was started, and its result",
			f.command())
	}
	return f.follow(ctx, n, now)
}

// follow prints the progress of a job until it ends, and then its result. It returns an error unless the job succeeds.
func (f *follower) follow(ctx context.Context, n operation.Node, now report.Restore) (err error) {
	watch := f.command() + " watch " + now.ID
	printed := ""
	for id := now.ID; now.State == report.Running && !f.background; {
		line := progressLine(now)
		shown := line
		if !f.cli.Terminal {
			shown = progressState(now)
		}
		if shown != printed && f.cli.Output == "text" {
			printed = shown
			f.cli.ShowProgress(line)
		}

		if !pause.For(ctx, cli.PollInterval) {
			return fmt.Errorf("stopped waiting, but the job continues; see %s: %w", watch, ctx.Err())
		}
		if now, err = operation.RestoreStatus.Ask(ctx, n, f.job); err != nil {
			return fmt.Errorf("%w\nThe job may still be running; use %s on any node", err, watch)
		} else if now.ID != id {
			return cli.Errorf("the job has ended and another has started; the leader's log has its result")
		}
	}
	if f.cli.Terminal && printed != "" {
		fmt.Fprintln(f.cli.Out)
	}
	if err := f.cli.Print(now, func(w io.Writer) { printRestore(w, now) }); err != nil {
		return err
	}
	if now.State == report.Failed || now.State == report.Cancelled {
		return cli.Errorf("%s, and no live table was changed: %s", now.State, now.Error)
	}
	return nil
}

// progressState returns what must change for another line of progress to be printed, where lines are not overwritten. It
// leaves out the time estimate and the figures in the reason of a wait, which change all the time.
func progressState(r report.Restore) string {
	r.ETASeconds = nil
	if len(r.Waiting) > 0 {
		isFigure := func(c rune) bool { return c == '.' || unicode.IsDigit(c) }
		r.Waiting = []string{strings.Join(strings.FieldsFunc(r.Waiting[0], isFigure), "")}
	}
	return progressLine(r)
}

func progressLine(r report.Restore) string {
	line := string(r.Phase)
	if r.Steps > 0 {
		line = fmt.Sprintf("%d%%, step %d of %d (%s)", r.Percent, r.Step, r.Steps, r.Phase)
	}
	if r.ETASeconds != nil {
		line += fmt.Sprintf(", about %s left", time.Duration(*r.ETASeconds)*time.Second)
	}
	if len(r.Waiting) > 0 {
		line += "; waiting: " + r.Waiting[0]
	}
	return line
}

func printRestore(w io.Writer, r report.Restore) {
	if r.State == "" {
		fmt.Fprintln(w, "None has been run yet.")
		return
	}

	printField(w, "State", string(r.State))
	target := cmp.Or(r.Target, "all keyspaces")
	if r.As != "" {
		target += " as " + r.As
	}
	if d := r.Drill; d != nil {
		target = fmt.Sprintf("%.3g%% of the ring in %s", 100*d.Share, strings.Join(d.Tables, ", "))
	}
	if r.ID != "" { // a scheduled drill can fail before it has a plan
		printField(w, "ID", r.ID)
		printField(w, "Data", target)
		printField(w, "Restore point", formatPoint(r.Time))
		printField(w, "Backup", r.From+inHistory(r.History)+", "+bytesize.Format(r.Bytes)+" to download")
	}

	printField(w, "Started", formatTime(&r.Started))
	if r.Ended != nil {
		printField(w, "Took", r.Ended.Sub(r.Started).String())
	} else {
		waiting := r.Waiting
		r.Waiting = nil
		printField(w, "Progress", progressLine(r))
		for _, why := range waiting {
			printField(w, "Waiting", why)
		}
	}

	if d := r.Drill; d != nil && r.State == report.Done {
		printField(w, "Checked", fmt.Sprintf("read %d partitions, which contain all of %s of older live data",
			d.Partitions, bytesize.Format(d.ComparedBytes)))
	}
	if r.Error != "" {
		printField(w, "Reason", r.Error)
	}
	for _, warning := range r.Warnings {
		printField(w, "Warning", warning)
	}
}
