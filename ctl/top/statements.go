package top

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/escape"
)

// statementFlags are the flags of ctl statements.
type statementFlags struct {
	total                bool
	limit                int
	sort, keyspace, role string
}

func statementsCmd(c *cli.Context) *cobra.Command {
	var f statementFlags
	columns := overview.StatementColumns()
	var keys []string
	for _, column := range columns {
		keys = append(keys, column.Key)
	}

	cmd := &cobra.Command{
		Long: `Each entry is one statement of one role, without its values, in the last four to five minutes.
Time is the sum of the latencies at all coordinators. The columns from ROWS to BYTES are means per call.
ctl doctor says how to fix the statements that cost more than they should.`,
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			sortBy := slices.Index(keys, f.sort)
			if sortBy < 0 {
				return cli.Usagef("cannot sort by %q; use one of: %s", f.sort, strings.Join(keys, ", "))
			}
			if f.limit < 0 {
				return cli.Usagef("--limit %d is negative; use 0 to list all statements", f.limit)
			}

			all, err := operation.Statements.Ask(cmd.Context(), c.Node(), report.StatementsRequest{Total: f.total})
			if err != nil {
				return err
			}
			if all.Withheld && f.role != "" {
				return cli.Errorf("--role needs the access level administer; a role finds its own statements in " +
					"system_views.statements")
			}

			columns[sortBy].Sort(all.Statements)
			f.choose(&all)
			return c.Print(all, func(w io.Writer) { printStatements(w, &all) })
		},
	}

	cmd.Flags().BoolVar(&f.total, "total", false, "Count all calls since the nodes started")
	cmd.Flags().IntVar(&f.limit, "limit", 20, "List at most this many statements; 0 lists all")
	cmd.Flags().StringVar(&f.sort, "sort", keys[0], "Sort by this `column`: "+strings.Join(keys, ", "))
	cmd.Flags().StringVar(&f.keyspace, "keyspace", "", "List only the statements on this keyspace")
	cmd.Flags().StringVar(&f.role, "role", "", "List only the statements of this role")
	return cmd
}

// choose keeps the statements that the flags select, and adds the rest to all.Others.
func (f *statementFlags) choose(all *report.Statements) {
	chosen := all.Statements[:0]
	for _, s := range all.Statements {
		inKeyspace := f.keyspace == "" || f.keyspace == s.Keyspace
		ofRole := f.role == "" || f.role == s.Role
		fits := f.limit == 0 || len(chosen) < f.limit
		if inKeyspace && ofRole && fits {
			chosen = append(chosen, s)
		} else {
			all.Others.Add(&s.StatementCounts)
		}
	}
	all.Statements = chosen
}

// printStatements prints two lines for each statement, because its text can be long.
func printStatements(w io.Writer, all *report.Statements) {
	columns := overview.StatementColumns()
	sum := all.Sum()
	header := []string{"SHARE"}
	for _, c := range columns {
		header = append(header, strings.ToUpper(c.Title))
	}

	rows := cli.Columns{}
	rows.Add(append(header, "ID", "TABLE", "ROLE")...)
	for i := range all.Statements {
		s := &all.Statements[i]
		cells := []string{overview.Percent(overview.TimeShare(s, &sum))}
		for _, c := range columns {
			cells = append(cells, c.Text(s))
		}
		rows.Add(append(cells, s.ShortID(), s.QualifiedTable(), s.Role)...)
	}

	const unlimited = 1 << 20
	for i, line := range lineUp(&rows, unlimited, style{}) {
		fmt.Fprintln(w, line)
		if i > 0 {
			fmt.Fprintf(w, "  %s\n", escape.Line(overview.StatementName(&all.Statements[i-1])))
		}
	}

	if all.Others.Calls > 0 {
		fmt.Fprintf(w, "Calls of other statements: %s.\n", overview.Count(float64(all.Others.Calls)))
	}
	if all.Withheld {
		fmt.Fprintln(w, "The text and the role of a statement need the access level administer.")
	}
	if len(all.Missing) > 0 {
		fmt.Fprintf(w, "No statistics from %s.\n", strings.Join(all.Missing, ", "))
	}
}

// statementLines formats the first statements for ctl top. The text is the last column, so that it is the only one that
// is cut off on a narrow terminal.
func statementLines(all *report.Statements, count, width int, s style) []string {
	rows, sum := cli.Columns{}, all.Sum()
	rows.Add("TIME", "CALLS", "P99", "TABLE", "STATEMENT (LAST 5 MINUTES)")
	for i := range all.Statements[:count] {
		one := &all.Statements[i]
		rows.Add(overview.Percent(overview.TimeShare(one, &sum)), overview.Count(float64(one.Calls)),
			overview.Micros(float32(one.P99Micros)), one.QualifiedTable(), overview.StatementName(one))
	}
	return lineUp(&rows, width, s)
}
