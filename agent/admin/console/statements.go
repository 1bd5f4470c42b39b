package console

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/doctor"
)

// statementsMax limits the rows of the statements page.
const statementsMax = 100

// statementChoices is what the viewer has chosen on the statements page.
type statementChoices struct {
	Sort  string // the key of a column; otherwise the order is by time
	Total bool
}

// Link returns the URL of the page.
func (c statementChoices) Link() string {
	q := url.Values{}
	if c.Sort != "" {
		q.Set("sort", c.Sort)
	}
	if c.Total {
		q.Set("span", "total")
	}
	return (&url.URL{Path: "/statements", RawQuery: q.Encode()}).String()
}

// WithTotal returns the view of the same order for another span.
func (c statementChoices) WithTotal(total bool) statementChoices {
	return statementChoices{c.Sort, total}
}

// statementTable is the data of the "statements" template.
type statementTable struct {
	Now     time.Time
	Columns []statementHeading
	Rows    []statementRow
	// OtherCalls is the number of calls of the statements that are not among the rows.
	OtherCalls string
}

type statementHeading struct {
	Title, Link  string
	Sorted, More bool // More marks a column that a narrow screen omits
}

type statementRow struct {
	*report.Statement
	Name  string
	Share float64 // of the time of all statements
	Cells []statementCell
}

type statementCell struct {
	Text string
	More bool
}

func newStatementTable(all *report.Statements, view statementChoices, now time.Time) statementTable {
	t := statementTable{Now: now}
	columns := overview.StatementColumns()
	statements := slices.Clone(all.Statements)
	sorted := max(slices.IndexFunc(columns, func(c overview.StatementColumn) bool { return c.Key == view.Sort }), 0)
	columns[sorted].SortAsShown(statements)
	for i, c := range columns {
		t.Columns = append(t.Columns, statementHeading{Title: c.Title, Link: statementChoices{c.Key, view.Total}.Link(),
			Sorted: i == sorted, More: c.PerCall || c.Key == "errors"})
	}
	sum := all.Sum()
	otherCalls := sum.Calls
	for i := range statements[:min(len(statements), statementsMax)] {
		s := &statements[i]
		share := overview.TimeShare(s, &sum)
		row := statementRow{Statement: s, Name: overview.StatementName(s), Share: float64(share)}
		for j := range columns {
			row.Cells = append(row.Cells, statementCell{columns[j].Text(s), t.Columns[j].More})
		}
		row.Cells[0].Text += " · " + overview.Percent(share)
		t.Rows = append(t.Rows, row)
		otherCalls -= s.Calls
	}
	if otherCalls > 0 {
		t.OtherCalls = overview.Count(float64(otherCalls))
	}
	return t
}

type statementsPage struct {
	*report.Statements
	Table  statementTable
	View   statementChoices
	Advice []report.Finding
	// IsAdviceUnknown is set if the doctor has not finished in time, as when a node hangs.
	IsAdviceUnknown bool
}

func (c *Console) statements(ctx context.Context, r *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{Only: c.opt.HostID})
	if err != nil {
		return err
	}
	view := statementChoices{Sort: r.URL.Query().Get("sort"), Total: r.URL.Query().Get("span") == "total"}
	all, err := operation.Statements.Ask(ctx, c.opt.Node, report.StatementsRequest{Total: view.Total})
	if err != nil {
		return err
	}
	p := &statementsPage{Statements: &all, Table: newStatementTable(&all, view, out.At), View: view}
	brief, cancel := context.WithTimeout(ctx, diagnosisWait)
	defer cancel()
	found := c.diagnose(brief, cluster, false)
	p.IsAdviceUnknown = found.Err != nil
	for _, f := range found.Findings {
		if doctor.IsAboutStatements(f.Rule) {
			p.Advice = append(p.Advice, f)
		}
	}
	c.show(out, "Statements", cluster, p)
	return nil
}
