package feed

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// dropTimeout bounds the attempt to drop the temporary feed. If it fails, the node soon does that itself.
const dropTimeout = 5 * time.Second

func tailCmd(c *cli.Context) *cobra.Command {
	var count uint
	cmd := &cobra.Command{
		Long: `Each line has the arrival time, the operation and the current row. With -o json it is the
whole event. The command uses a temporary feed that never scans, so it does not show existing
rows, TRUNCATE, imports or restores.`,
		Args: oneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			n := c.Node()
			name, err := operation.FeedTail.Ask(ctx, n, report.FeedTail{Table: args[0]})
			if err != nil {
				return err
			}
			fmt.Fprintf(c.Err, "Waiting for changes of %s. Press Ctrl-C to stop.\n", args[0])
			err = follow(ctx, c, n, name, count)
			if ctx.Err() != nil {
				err = nil
			}
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
			defer cancel()
			_, _ = operation.FeedDrop.Ask(ctx, n, name)
			return err
		},
	}
	cmd.Flags().UintVar(&count, "count", 0, "Exit after this `number` of events")
	return cmd
}

// follow prints count events, or all if it is 0.
func follow(ctx context.Context, c *cli.Context, n operation.Node, name report.FeedName, count uint) error {
	for printed, problem := uint(0), ""; ; {
		next, err := operation.FeedEvents.Ask(ctx, n, name)
		if err != nil {
			return err
		}
		if next.Problem != "" && problem == "" {
			fmt.Fprintln(c.Err, "Warning:", next.Problem)
		}
		problem = next.Problem
		for _, text := range next.Events {
			printed++
			if c.Output == "yaml" {
				text = "--- " + text
			} else if c.Output != "json" {
				text = summarize(text)
			}
			if _, err := fmt.Fprintln(c.Out, text); err != nil || printed == count {
				return err
			}
		}
	}
}

// summarize returns the line that a person sees for an event.
func summarize(text string) string {
	var e struct {
		Op                     string
		Key, After, Start, End json.RawMessage
		Millis                 int64 `json:"ts_ms"`
		Source                 struct {
			Millis   int64 `json:"ts_ms"`
			Oversize bool
		}
	}
	if json.Unmarshal([]byte(text), &e) != nil {
		return text
	}
	switch e.Op {
	case "u":
		text = "upsert " + string(e.After)
	case "r":
		text = "keep   " + string(e.After)
	case "d":
		text = "delete " + string(e.Key)
	case "delete_range":
		text = fmt.Sprintf("delete %s from %s to %s", e.Key, cmp.Or(string(e.Start), "the first row"),
			cmp.Or(string(e.End), "the last row"))
	}
	if e.Source.Oversize {
		text += " (too large to show)"
	}
	return time.UnixMilli(cmp.Or(e.Source.Millis, e.Millis)).UTC().Format(time.RFC3339) + " " + text
}
