package nodetool

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
)

// bytesPerMegabit converts from megabits, which is nodetool's default unit for stream throughput.
const bytesPerMegabit = 125_000

// rateForm holds the flags that choose how a throughput limit is printed.
type rateForm struct{ whole, mebibytes, exact bool }

// text formats a throughput limit as nodetool does, with one difference. If the limit is not a whole number of
// megabits, nodetool fails and tells the user to pass -d, whereas text prints the fraction.
func (f rateForm) text(what string, bytes int64) string {
	if f.whole {
		what = "entire SSTable " + what
	}
	rate := "unlimited"
	switch {
	case bytes == 0:
	case f.whole || f.mebibytes:
		rate = javaDouble(float64(bytes)/(1<<20)) + " MiB/s"
	case f.exact || bytes%bytesPerMegabit != 0:
		rate = javaDouble(float64(bytes)/bytesPerMegabit) + " Mb/s"
	default:
		rate = fmt.Sprintf("%d Mb/s", bytes/bytesPerMegabit)
	}
	return fmt.Sprintf("Current %s throughput: %s", what, rate)
}

func getStreamingCmd(c *cli.Context, setting, what string) *cobra.Command {
	var f rateForm
	cmd := cli.Query(c, func(ctx context.Context) (int64, error) {
		if f.whole { // Cassandra has a separate limit from 4.1 on
			if bytes, err := settingAmount(ctx, c,
				"entire_sstable_"+setting); report.KindOf(err) != report.Unsupported {
				return bytes, err
			}
		}
		return settingAmount(ctx, c, setting)
	}, func(w io.Writer, bytes int64) { fmt.Fprintln(w, f.text(what, bytes)) })
	cmd.Flags().BoolVarP(&f.whole, "entire-sstable-throughput", "e", false,
		"Print the limit for entire SSTables (Helenus has one limit for both)")
	cmd.Flags().BoolVarP(&f.mebibytes, "mib", "m", false, "Print the limit in MiB/s")
	cmd.Flags().BoolVarP(&f.exact, "precise-mbit", "d", false, "Print the exact value in megabits/s, with decimals")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		wholeAndAnother := f.whole && (f.mebibytes || f.exact)
		if wholeAndAnother || (f.mebibytes && f.exact) {
			return cli.Usagef("You cannot use more than one flag with this command")
		}
		return nil
	}
	return cmd
}

func setStreamingCmd(c *cli.Context, setting string) *cobra.Command {
	var mebibytes bool
	cmd := setNumberCmd(c, setting, func(n int64) string {
		if mebibytes {
			return fmt.Sprintf("%dMiB/s", n)
		}
		return fmt.Sprintf("%dB/s", n*bytesPerMegabit)
	})
	cmd.Flags().BoolVarP(&mebibytes, "mib", "m", false, "Interpret the value as MiB/s")
	reject(cmd, "entire-sstable-throughput", "e",
		"entire SSTables have no separate limit; omit -e, and the value applies to them too")
	return cmd
}
