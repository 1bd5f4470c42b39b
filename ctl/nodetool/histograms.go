package nodetool

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// percentiles are the rows of a histogram table.
var percentiles = []struct {
	name string
	of   func(*report.Histogram) float64
}{
	{"50%", func(h *report.Histogram) float64 { return h.P50 }},
	{"75%", func(h *report.Histogram) float64 { return h.P75 }},
	{"95%", func(h *report.Histogram) float64 { return h.P95 }},
	{"98%", func(h *report.Histogram) float64 { return h.P98 }},
	{"99%", func(h *report.Histogram) float64 { return h.P99 }},
	{"Min", func(h *report.Histogram) float64 { return h.Min }},
	{"Max", func(h *report.Histogram) float64 { return h.Max }},
}

// histogramColumn is one column of a histogram table.
type histogramColumn struct {
	name, unit string
	decimals   int
	histogram  *report.Histogram
}

// printHistogram prints a histogram table as nodetool does, with columns of the given width.
func printHistogram(w io.Writer, width int, columns []histogramColumn) {
	names, units := fmt.Sprintf("%-10s", "Percentile"), fmt.Sprintf("%-10s", "")
	for _, c := range columns {
		names += fmt.Sprintf("%*s", width, c.name)
		units += fmt.Sprintf("%*s", width, c.unit)
	}
	fmt.Fprintf(w, "%s\n%s\n", names, units)
	for _, p := range percentiles {
		line := fmt.Sprintf("%-10s", p.name)
		for _, c := range columns {
			line += fmt.Sprintf("%*.*f", width, c.decimals, p.of(c.histogram))
		}
		fmt.Fprintln(w, line)
	}
	fmt.Fprintln(w)
}

func tableHistogramsCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Aliases: []string{"cfhistograms"},
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := oneTable(args)
			if err != nil {
				return err
			}
			list, err := operation.TableStats.Ask(cmd.Context(), c.Node(), r)
			if err != nil {
				return err
			}

			return c.Print(list, func(w io.Writer) {
				for i := range list.Tables {
					t := &list.Tables[i]
					if t.SSTables == 0 {
						fmt.Fprintln(w, "No SSTables exists, unable to calculate 'Partition Size' and 'Cell "+
							"Count' percentiles")
						nan := math.NaN()
						t.PartitionBytes = report.Histogram{
							P50: nan,
							P75: nan,
							P95: nan,
							P98: nan,
							P99: nan,
							Min: nan,
							Max: nan,
						}
						t.PartitionCells = t.PartitionBytes
					}

					fmt.Fprintf(w, "%s/%s histograms\n", t.Keyspace, t.Table)
					printHistogram(w, 18, []histogramColumn{
						{"Read Latency", "(micros)", 2, &t.ReadLatency},
						{"Write Latency", "(micros)", 2, &t.WriteLatency}, {"SSTables", "", 2, &t.SSTablesRead},
						{"Partition Size", "(bytes)", 0, &t.PartitionBytes}, {"Cell Count", "", 0, &t.PartitionCells}})
				}
			})
		},
	}
}

// oneTable parses "keyspace table" or "keyspace.table". No arguments means all tables.
func oneTable(args []string) (report.TablesRequest, error) {
	if len(args) == 1 {
		args = strings.Split(args[0], ".")
	}
	switch len(args) {
	case 0:
		return report.TablesRequest{}, nil
	case 2:
		return report.TablesRequest{Keyspace: args[0], Tables: args[1:]}, nil
	}
	return report.TablesRequest{}, cli.Usagef("tablehistograms requires keyspace and table name arguments")
}

func proxyHistogramsCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.ProxyHistograms, noArgs, func(w io.Writer, l report.Latencies) {
		fmt.Fprintln(w, "proxy histograms")
		const unit = "(micros)"
		printHistogram(w, 19, []histogramColumn{{"Read Latency", unit, 2, &l.Read},
			{"Write Latency", unit, 2, &l.Write}, {"Range Latency", unit, 2, &l.Range},
			{"CAS Read Latency", unit, 2, &l.CASRead}, {"CAS Write Latency", unit, 2, &l.CASWrite},
			{"View Write Latency", unit, 2, &l.ViewWrite}})
	})
}
