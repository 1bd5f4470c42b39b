package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// none is the flag value that switches a setting off.
const none = "none"

func enableCmd(c *cli.Context) *cobra.Command {
	var change report.BackupChange
	var recipients, datacenters []string
	cmd := &cobra.Command{
		Long: `URL is s3://BUCKET/PREFIX, optionally with ?endpoint=URL&region=NAME, or file:///DIRECTORY,
which all nodes must share. The nodes use their own AWS credentials. Nothing changes unless
every live node can write there.

Settings that are not given keep their value. The defaults apply the first time.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				change.URL = &args[0]
			}
			if cmd.Flags().Changed("encrypt-to") {
				keys, err := readRecipients(c, recipients)
				if err != nil {
					return err
				}
				change.Recipients = &keys
			}
			if cmd.Flags().Changed("datacenters") {
				if len(datacenters) == 1 && datacenters[0] == "all" {
					datacenters = []string{}
				}
				change.Datacenters = &datacenters
			}
			settings, err := operation.BackupEnable.Ask(cmd.Context(), c.Node(), change)
			if err != nil {
				return err
			}
			return c.Print(settings, func(w io.Writer) {
				printSettings(w, settings)
				fmt.Fprintf(w, "\nBackup is enabled. To see what can be restored: %s backup status\n", c.Name)
			})
		},
	}
	f := cmd.Flags()
	number := func(name string, field **int64, parse func(string) (int64, error), usage string) {
		f.Func(name, usage, func(text string) error {
			n, err := parse(text)
			*field = &n
			return err
		})
	}
	number("retention", &change.RetentionSeconds, parseSeconds,
		"Keep the restore window reaching back this `duration` (default 7d)")
	number("base-interval", &change.BaseSeconds, parseSeconds, "Longest `duration` between base backups (default 1d)")
	number("archive-interval", &change.ArchiveSeconds, parseSeconds,
		"Upload the commit log once per `duration`; a lost cluster loses about this much (default 10s)")
	number("drill-interval", &change.DrillSeconds, orNone(parseSeconds),
		"Run a drill once per `duration`, or none (default none)")
	number("rate-limit", &change.BytesPerSecond, orNone(parseRate),
		"Limit each node's upload of SSTables to this `size` per second, or none (default 64MiB)")
	number("log-limit", &change.LogBytes, parseSize,
		"Keep up to this `size` of commit log on a node that cannot upload it (default 16GiB)")
	f.StringArrayVar(&recipients, "encrypt-to", nil,
		"Encrypt to this age public `key` or to those in this file, or none; repeat for several keys")
	f.StringSliceVar(&datacenters, "datacenters", nil,
		"Back up only the datacenters with these `names`, or all (default all)")
	f.BoolVar(&change.NewHistory, "new-history", false,
		"Continue in a new history after the cluster was rolled back; the old one stays restorable")
	return cmd
}

func parseSeconds(text string) (int64, error) {
	d, err := cli.ParseDuration(text, "d, h, m, s")
	if err == nil && d%time.Second != 0 {
		err = cli.Usagef("use whole seconds")
	}
	return int64(d / time.Second), err
}

func parseSize(text string) (int64, error) {
	n, ok := bytesize.Parse(text)
	if !ok {
		return 0, cli.Usagef("use a whole number with B, KiB, MiB, GiB or TiB")
	}
	return n, nil
}

func parseRate(text string) (int64, error) { return parseSize(strings.TrimSuffix(text, "/s")) }

// orNone extends a parser to accept none for 0.
func orNone(parse func(string) (int64, error)) func(string) (int64, error) {
	return func(text string) (int64, error) {
		if text == none {
			return 0, nil
		}
		return parse(text)
	}
}

func disableCmd(c *cli.Context) *cobra.Command {
	return cli.Query(c, func(ctx context.Context) (report.BackupSettings, error) {
		return operation.BackupDisable.Ask(ctx, c.Node(), report.Empty{})
	}, func(w io.Writer, s report.BackupSettings) {
		fmt.Fprintln(w, "Backup is disabled.")
		if s.Diverged != nil {
			fmt.Fprintf(w, "%s is left to the original cluster. To back up this copy: %s backup enable OTHER-URL\n",
				s.URL, c.Name)
		} else if s.URL != "" {
			fmt.Fprintf(w, "%s can still be restored, and is no longer pruned. To resume: %s backup enable\n", s.URL,
				c.Name)
		}
	})
}

func printField(w io.Writer, name, value string) { fmt.Fprintf(w, "%-13s: %s\n", name, value) }

// inHistory returns what follows the URL of a backup. The first history is not worth mentioning.
func inHistory(number int) string {
	if number <= 1 {
		return ""
	}
	return fmt.Sprintf(" (history %d)", number)
}

func printSettings(w io.Writer, s report.BackupSettings) {
	rate, drills := "no rate limit", none
	if s.BytesPerSecond > 0 {
		rate = "at most " + bytesize.Format(s.BytesPerSecond) + "/s per node"
	}
	if s.DrillSeconds > 0 {
		drills = "every " + cli.FormatSeconds(s.DrillSeconds)
	}
	printField(w, "URL", s.URL+inHistory(s.History))
	printField(w, "Retention", cli.FormatSeconds(s.RetentionSeconds))
	printField(w, "Base backups", "every "+cli.FormatSeconds(s.BaseSeconds)+", "+rate)
	printField(w, "Commit log", fmt.Sprintf("archived every %s; up to %s per node can wait for its upload",
		cli.FormatSeconds(s.ArchiveSeconds), bytesize.Format(s.LogBytes)))
	printField(w, "Encryption", cmp.Or(strings.Join(s.Recipients, ", "), none))
	printField(w, "Datacenters", cmp.Or(strings.Join(s.Datacenters, ", "), "all"))
	printField(w, "Drills", drills)
}
