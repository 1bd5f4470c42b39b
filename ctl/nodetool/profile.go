package nodetool

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// sampler is one ranking of partitions in the output of profileload.
type sampler struct {
	name        string // nodetool's name, as given to -a
	key         string // key in report.Profile.Samplers
	description string
	columns     []string
}

// samplers is in output order.
var samplers = []sampler{
	{"READS", "reads", "Frequency of reads by partition", []string{"Table", "Partition", "Count", "+/-"}},
	{"WRITES", "writes", "Frequency of writes by partition", []string{"Table", "Partition", "Count", "+/-"}},
	{"LOCAL_READ_TIME", "read_micros", "Longest read query times", []string{"Table", "Partition", "Microseconds"}},
	{"READ_ROW_COUNT", "read_rows", "Partitions read with the most rows", []string{"Table", "Partition", "Rows"}},
	{"READ_TOMBSTONE_COUNT", "read_tombstones", "Partitions read with the most tombstones",
		[]string{"Table", "Partition", "Tombstones"}},
	{"READ_SSTABLE_COUNT", "read_sstables", "Partitions read with the most sstables",
		[]string{"Table", "Partition", "SSTables"}},
	{"WRITE_SIZE", "write_bytes", "Max mutation size by partition", []string{"Table", "Partition", "Bytes"}},
}

// profileOptions are the flags of profileload.
type profileOptions struct {
	capacity, count int
	samplers        string
}

func profileLoadCmd(c *cli.Context) *cobra.Command {
	var o profileOptions
	cmd := &cobra.Command{
		Aliases: []string{"toppartitions"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.count >= o.capacity {
				return cli.Usagef("TopK count (-k) option must be smaller then the summary capacity (-s)")
			}
			r, err := profileRequest(args, o)
			if err != nil {
				return err
			}
			wanted, err := samplersOf(o.samplers)
			if err != nil {
				return err
			}

			p, err := operation.ProfileLoad.Ask(cmd.Context(), c.Node(), r)
			if err != nil {
				return err
			}
			return c.Print(p, func(w io.Writer) { printProfile(w, p, wanted) })
		},
	}

	cmd.Flags().IntVarP(&o.capacity, "size", "s", 256,
		"Number of partitions each sampler tracks (at most 1024); larger is more accurate")
	cmd.Flags().IntVarP(&o.count, "top", "k", 10, "Number of partitions to print")
	cmd.Flags().StringVarP(&o.samplers, "samplers", "a", "", "Comma-separated samplers to print: "+samplerNames())
	for name, shorthand := range map[string]string{"interval": "i", "stop": "t", "list": "l"} {
		reject(cmd, name, shorthand, "there is no scheduled sampling; run the command periodically instead")
	}
	return cmd
}

func samplerNames() string {
	var names []string
	for _, s := range samplers {
		names = append(names, s.name)
	}
	return strings.Join(names, ",")
}

func samplersOf(text string) ([]sampler, error) {
	if text == "" {
		return samplers, nil
	}
	wanted := strings.Split(strings.ToUpper(strings.ReplaceAll(text, " ", "")), ",")
	var out []sampler
	for _, s := range samplers {
		if slices.Contains(wanted, s.name) {
			out = append(out, s)
		}
	}
	if len(out) != len(wanted) {
		return nil, cli.Usagef("a sampler in %q is not available; use %s", text, samplerNames())
	}
	return out, nil
}

// profileRequest parses [keyspace table] [duration]. "*" stands for all keyspaces or tables.
func profileRequest(args []string, o profileOptions) (report.ProfileRequest, error) {
	r := report.ProfileRequest{Millis: 10000, Capacity: o.capacity, Count: o.count}
	if len(args)%2 == 1 {
		n, err := strconv.ParseInt(args[len(args)-1], 10, 32)
		if err != nil || n < 1 {
			return r, cli.Usagef("%q is not a duration in milliseconds", args[len(args)-1])
		}
		r.Millis = n
		args = args[:len(args)-1]
	}
	if len(args) > 2 {
		return r, cli.Usagef("Invalid arguments, either [keyspace table/* duration] or [keyspace table/*] or " +
			"[duration] or no args.")
	}
	if len(args) == 2 {
		if args[0] != "*" {
			r.Keyspace = args[0]
		}
		if args[1] != "*" {
			r.Tables = args[1:]
		}
	}
	return r, nil
}

func printProfile(w io.Writer, p report.Profile, wanted []sampler) {
	for i, s := range wanted {
		if i > 0 {
			fmt.Fprintln(w)
		}
		fmt.Fprintf(w, "%s:\n", s.description)
		found := p.Samplers[s.key]
		if len(found) == 0 {
			fmt.Fprintln(w, "   Nothing recorded during sampling period...")
			continue
		}
		t := &cli.Columns{}
		t.Add(append([]string{"  "}, s.columns...)...)
		for _, f := range found {
			cells := []string{"  ", f.Table, f.Partition, strconv.FormatInt(f.Count, 10)}
			if len(s.columns) == 4 {
				cells = append(cells, strconv.FormatInt(f.Error, 10))
			}
			t.Add(cells...)
		}
		t.Write(w, " ")
	}
	fmt.Fprintln(w)
}
