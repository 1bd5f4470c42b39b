// Package feed implements ctl feed, which creates and controls changefeeds. The nodes do the work (see agent/feed), so
// ctl needs no access to a sink or its credentials.
package feed

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

// Module returns the commands.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicBackup,
			cli.Define("feed", "Publish the changes of tables to Kafka, a webhook or a bucket",
				"ctl feed create orders --tables shop.orders --to kafka://broker:9092 --consumer upsert\n"+
					"ctl feed status\nctl feed tail shop.orders", feedCmd(c)))
	}}
}

func feedCmd(c *cli.Context) *cobra.Command {
	cmd := cli.Parent(
		cli.Define("create NAME", "Publish the rows of some tables, and then each change with its whole row",
			`ctl feed create orders --tables shop.orders,shop.items --to kafka://b1:9092,b2:9092/cdc --consumer full
ctl feed create search --tables shop.items --to https://example.com/changes --credentials search
ctl feed create lake --tables shop.orders --to s3://acme-lake/changes --no-initial-scan`, createCmd(c)),
		cli.Define("list", "List the changefeeds", "ctl feed list", listCmd(c)),
		cli.Define("status [NAME]", "Print the lag, errors and remaining retention of changefeeds",
			"ctl feed status\nctl feed status orders -o json", statusCmd(c)),
		cli.Define("pause NAME", "Stop publishing a changefeed, and retain its changes", "ctl feed pause orders",
			simpleCmd(c, operation.FeedPause, "Paused feed %s. The nodes retain its changes.")),
		cli.Define("resume NAME", "Continue a paused changefeed, or change the limits of any",
			"ctl feed resume orders\nctl feed resume orders --on-oversize key", resumeCmd(c)),
		cli.Define("update NAME", "Change the tables, the sink or other settings of a changefeed",
			`ctl feed update orders --tables shop.orders,shop.items,shop.totals
ctl feed update orders --to kafka://b3:9092/cdc
ctl feed update search --batch-size 100 --no-change`, updateCmd(c)),
		cli.Define("scan NAME", "Publish all rows of a changefeed again",
			"ctl feed scan orders\nctl feed scan orders --tables shop.items", scanCmd(c)),
		cli.Define("clear NAME", "Clear the failure about changes that a changefeed's consumer could not apply",
			"ctl feed clear orders", simpleCmd(c, operation.FeedClear,
				"Cleared feed %s. If you have emptied the consumer's copy, run ctl feed scan %[1]s.")),
		cli.Define("drop NAME", "Delete a changefeed, and keep what it has published", "ctl feed drop orders",
			simpleCmd(c, operation.FeedDrop, "Dropped feed %s.")),
		cli.Define("tail KEYSPACE.TABLE", "Print the changes of a table until interrupted",
			"ctl feed tail shop.orders\nctl feed tail shop.orders -o json --count 10", tailCmd(c)),
	)
	cmd.Long = "This is change data capture (CDC). Writes never wait for a feed, even while its sink is down."
	return cmd
}

func oneArg(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return cli.Usagef("an argument is missing; use ctl feed %s", cmd.Use)
	}
	return cli.CheckMaxArgs(args, 1)
}

const consumerAdvice = `A consumer that only upserts and deletes rows, like Kafka Connect's sinks, keeps the rows that
a TTL, a range or partition deletion in a table with clustering columns, TRUNCATE or a restore
removes, and those whose tombstones were purged during an outage. To remove them too, it must
follow docs/format/changefeed-events.md, as cmd/feed-to-postgres does
(--consumer full). With --consumer upsert, the feed's status fails at the first such change.`

func createCmd(c *cli.Context) *cobra.Command {
	var q report.FeedSettings
	var interval time.Duration
	cmd := &cobra.Command{
		Long: consumerAdvice,
		Args: oneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name, q.IntervalMillis = args[0], interval.Milliseconds()
			switch {
			case len(q.Tables) == 0 || q.URL == "":
				return cli.Usagef("a feed needs --tables and --to")
			case q.Lanes == 0:
				return cli.Usagef("--lanes must be at least 1")
			}
			if err := checkZeros(cmd, q); err != nil {
				return err
			}

			s, err := operation.FeedCreate.Ask(cmd.Context(), c.Node(), q)
			if err != nil {
				return err
			}
			return c.Print(s, func(w io.Writer) {
				fmt.Fprintf(w, "Created feed %s. Follow it with ctl feed status %[1]s.\n", s.Name)
				printWarnings(w, s.Warnings)
				if q.Consumer != report.ConsumerFull {
					fmt.Fprintf(w, "\n%s\n", consumerAdvice)
				}
			})
		},
	}

	f := cmd.Flags()
	f.StringVar(&q.Datacenter, "datacenter", "", "Run in the datacenter with this `name` (default: that of the node)")
	f.IntVar(&q.Lanes, "lanes", 16, "Publish this `number` of token ranges in parallel; a power of two")
	f.BoolVar(&q.NoInitialScan, "no-initial-scan", false, "Do not publish the existing rows")
	settingsFlags(cmd, &q, &interval)
	return cmd
}

// settingsFlags adds the flags that create and update share.
func settingsFlags(cmd *cobra.Command, q *report.FeedSettings, interval *time.Duration) {
	f := cmd.Flags()
	f.StringSliceVar(&q.Tables, "tables", nil, "Follow these `tables`, each as KEYSPACE.TABLE")
	f.StringVar(&q.URL, "to", "", "Publish to this `URL`: kafka://, kafka+tls://, https://, http://, s3:// or file://")
	f.StringVar(&q.Consumer, "consumer", "",
		"Declare the `kind` of consumer, as Kafka requires: upsert, or full if it applies control events and expiry")
	f.StringVar(&q.Credentials, "credentials", "", "Use feeds/`NAME`.properties beside each node's configuration file")
	f.DurationVar(interval, "interval", 0, "Collect changes for this `time` (at first 250ms, or 10s for a bucket)")
	f.IntVar(&q.BatchSize, "batch-size", 0, "Send at most this `number` of events in one request (at first 2048)")
	f.BoolVar(&q.NoSchema, "no-schema", false, "Leave Kafka Connect's schema out of Kafka records")
	f.BoolVar(&q.NoChange, "no-change", false, "Leave the write out of events, and send only the row")
	f.BoolVar(&q.ByTable, "by-table", false, "Name a bucket's objects by table and date, instead of by lane")
	limitFlags(cmd, &q.Limits)
}

// checkZeros rejects the values of settingsFlags that a request would take for unset.
func checkZeros(cmd *cobra.Command, q report.FeedSettings) error {
	switch changed := cmd.Flags().Changed; {
	case q.IntervalMillis == 0 && changed("interval"):
		return cli.Usagef("--interval must be at least 50ms")
	case q.BatchSize == 0 && changed("batch-size"):
		return cli.Usagef("--batch-size must be at least 1")
	case len(q.Tables) == 0 && changed("tables"), q.URL == "" && changed("to"):
		return cli.Usagef("--tables and --to cannot be empty")
	}
	return nil
}

// ifChanged returns the value of a flag that was given, and otherwise nil.
func ifChanged[T any](cmd *cobra.Command, flag string, value T) *T {
	if !cmd.Flags().Changed(flag) {
		return nil
	}
	return &value
}

func updateCmd(c *cli.Context) *cobra.Command {
	var given report.FeedSettings
	var interval time.Duration
	cmd := &cobra.Command{
		Long: `The feed continues where it is. --tables replaces the list, and only the added tables are
scanned. Another sink gets the changes from now on; run ctl feed scan if it needs the existing
rows too. With --to, name the credentials again.`,
		Args: oneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			given.IntervalMillis = interval.Milliseconds()
			if err := checkZeros(cmd, given); err != nil {
				return err
			}

			q := report.FeedUpdate{
				Tables:         given.Tables,
				URL:            given.URL,
				Consumer:       given.Consumer,
				Credentials:    ifChanged(cmd, "credentials", given.Credentials),
				NoSchema:       ifChanged(cmd, "no-schema", given.NoSchema),
				NoChange:       ifChanged(cmd, "no-change", given.NoChange),
				ByTable:        ifChanged(cmd, "by-table", given.ByTable),
				BatchSize:      given.BatchSize,
				IntervalMillis: given.IntervalMillis,
				Limits:         given.Limits,
			}
			if reflect.ValueOf(q).IsZero() {
				return cli.Usagef("name a setting to change, such as --tables or --to")
			}

			q.Name = args[0]
			s, err := operation.FeedUpdate.Ask(cmd.Context(), c.Node(), q)
			if err != nil {
				return err
			}
			return c.Print(s, func(w io.Writer) {
				fmt.Fprintf(w, "Updated feed %s.\n", s.Name)
				if q.URL != "" {
					fmt.Fprintf(w, "If its sink lacks the existing rows, run ctl feed scan %s.\n", s.Name)
				}
				printWarnings(w, s.Warnings)
			})
		},
	}

	settingsFlags(cmd, &given, &interval)
	return cmd
}

func scanCmd(c *cli.Context) *cobra.Command {
	var q report.FeedScan
	cmd := &cobra.Command{
		Args: oneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name = args[0]
			if _, err := operation.FeedScan.Ask(cmd.Context(), c.Node(), q); err != nil {
				return err
			}
			return c.Print(q, func(w io.Writer) {
				fmt.Fprintf(w, "Requested a scan of feed %s. Follow it with ctl feed status.\n", q.Name)
			})
		},
	}
	cmd.Flags().StringSliceVar(&q.Tables, "tables", nil, "Scan only these `tables`, each as KEYSPACE.TABLE")
	return cmd
}

func printWarnings(w io.Writer, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintln(w, "Warning:", escape.Line(text))
	}
}

func limitFlags(cmd *cobra.Command, l *report.FeedLimits) {
	size := func(to *int64) func(string) error {
		return func(text string) error {
			n, ok := bytesize.Parse(text)
			*to = n
			if !ok || n <= 0 {
				return errors.New("use a positive size such as 512KiB or 4GiB")
			}
			return nil
		}
	}
	f := cmd.Flags()
	f.Func("retention", "Keep this `size` of unpublished commit log per node (at first 16GiB)", size(&l.RetentionBytes))
	f.Func("max-event-size", "Limit an event to this `size` (at first 1000KiB for Kafka, otherwise 16MiB)",
		size(&l.EventBytesMax))
	f.StringVar(
		&l.OnOversize,
		"on-oversize",
		"",
		"Take this `action` on a larger event: stop (at first), or key to send only its key",
	)
}

// simpleCmd returns a command that runs an operation on one feed. done has a %s for its name.
func simpleCmd(c *cli.Context, o operation.Operation[report.FeedName, report.Empty], done string) *cobra.Command {
	return &cobra.Command{
		Args: oneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			q := report.FeedName{Name: args[0]}
			if _, err := o.Ask(cmd.Context(), c.Node(), q); err != nil {
				return err
			}
			return c.Print(q, func(w io.Writer) { fmt.Fprintf(w, done+"\n", q.Name) })
		},
	}
}

func resumeCmd(c *cli.Context) *cobra.Command {
	var q report.FeedResume
	cmd := &cobra.Command{
		Args: oneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name = args[0]
			if _, err := operation.FeedResume.Ask(cmd.Context(), c.Node(), q); err != nil {
				return err
			}
			return c.Print(q, func(w io.Writer) { fmt.Fprintf(w, "Resumed feed %s.\n", q.Name) })
		},
	}
	limitFlags(cmd, &q.Limits)
	return cmd
}
