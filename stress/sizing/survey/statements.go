package survey

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress/campaign"
	"helenus/stress/profile"
)

// statement is a normalized statement on Helenus, for all roles and coordinators together. Rates are per second.
type statement struct {
	id, text string // text is empty if it was withheld
	kind     report.StatementKind
	calls    map[string]float64 // by datacenter
	atOne    float64            // calls
	rows     float64
	// partitions is the rate at which it names or writes them.
	partitions float64
}

// addStatements adds what a node has coordinated for a table during the interval.
func (u *usage) addStatements(n *node, table tableName) {
	_, earlier := statementsOf(&n.before.statements, table)
	ids, current := statementsOf(&n.after.statements, table)
	seconds := n.after.statementsAt.Sub(n.before.statementsAt).Seconds()
	for _, id := range ids {
		before, after := earlier[id], current[id]
		calls := rate(before.Calls, after.Calls, seconds)
		if calls == 0 {
			continue
		}
		at := slices.IndexFunc(u.statements, func(other *statement) bool { return other.id == id })
		if at < 0 {
			at = len(u.statements)
			u.statements = append(u.statements, &statement{id: id, text: after.Text, kind: after.Kind,
				calls: map[string]float64{}})
		}
		total := u.statements[at]
		total.calls[n.datacenter] += calls
		total.atOne += rate(before.AtOne, after.AtOne, seconds)
		total.rows += rate(before.Rows, after.Rows, seconds)
		total.partitions += rate(before.Partitions, after.Partitions, seconds)
		if after.Kind.Writes() {
			u.clientWrites[n.datacenter] += calls
		}
	}
}

// statementsOf returns the reads and writes of a table by ID, summed over the roles.
func statementsOf(all *report.Statements, table tableName) (ids []string, byID map[string]report.Statement) {
	byID = map[string]report.Statement{}
	for _, s := range all.Statements {
		if (tableName{s.Keyspace, s.Table}) != table || s.Kind == report.OtherStatement {
			continue
		}
		other, seen := byID[s.ID]
		if !seen {
			ids = append(ids, s.ID)
		}
		s.Add(&other.StatementCounts)
		byID[s.ID] = s
	}
	return ids, byID
}

// statementAssumptions lists what is assumed about the statements of all tables.
func (c *cluster) statementAssumptions() []string {
	all := []string{
		"Reads at ONE and LOCAL_ONE were counted. LOCAL_QUORUM is assumed for all other calls.",
		"Every write other than a lightweight transaction is an insert, one for each partition of a batch.",
	}
	var evicted, calls float64
	withheld := false
	for _, n := range c.nodes {
		withheld = withheld || n.after.statements.Withheld
		evicted += float64(n.after.statements.Others.Calls - n.before.statements.Others.Calls)
		calls += float64(n.after.statements.Sum().Calls - n.before.statements.Sum().Calls)
	}
	if withheld {
		all = append(all, "Every read is a SELECT * from one partition, because the texts of statements need the "+
			"access level administer.")
	}
	if evicted > shareMin*calls {
		all = append(all, "THE READ RATES ARE TOO LOW, because the nodes evicted statistics of statements meanwhile. "+
			"See ctl statements.")
	}
	return all
}

var (
	limitMarker = regexp.MustCompile(`(?i)\bLIMIT \?`)
	conditional = regexp.MustCompile(`(?i)\bIF\b`)
)

// setLoadFromStatements sets the table's rates and mix on Helenus, and adds its statements to the draft. canBind
// reports whether a profile can generate the values of a statement.
func (c *cluster) setLoadFromStatements(
	t *Table, draft *campaign.Draft, u *usage, copies float64, canBind func(cql string) bool,
) {
	slices.SortFunc(u.statements, func(a, b *statement) int {
		return cmp.Or(cmp.Compare(sum(b.calls), sum(a.calls)), cmp.Compare(a.id, b.id))
	})

	// Several statements can have the same query.
	rates := map[campaign.DraftQuery]float64{}
	var order []campaign.DraftQuery
	add := func(cql string, atOne bool, rate float64) {
		q := campaign.DraftQuery{CQL: cql, AtOne: atOne}
		if rate > 0 && rates[q] == 0 {
			order = append(order, q)
		}
		rates[q] += rate
	}

	reads := map[string]float64{}
	var transactions float64
	for _, s := range u.statements {
		calls := sum(s.calls)
		if s.kind.Writes() {
			// A DELETE would remove rows from the sample whose size is measured.
			keepsRows := s.kind == report.InsertStatement || s.kind == report.UpdateStatement
			if keepsRows && conditional.MatchString(s.text) && canBind(s.text) {
				add(s.text, false, calls)
				transactions += calls
			}
			continue
		}

		cql, perCall := readFor(t, s, draft.Schema, canBind)
		atOne := min(s.atOne, calls)
		add(cql, false, (calls-atOne)*perCall)
		add(cql, true, atOne*perCall)
		for datacenter, rate := range s.calls {
			reads[datacenter] += rate * perCall
		}
	}

	// The replicas count the inserts, because the statistics attribute a whole batch to one of its tables.
	inserts := max(u.replicaWrites/copies-transactions, 0)
	c.setRates(t, u, reads, inserts+transactions)
	t.Consistency = "LOCAL_QUORUM"

	t.addOperation("insert", inserts)
	for i, q := range order {
		rate := rates[q]
		q.Name = fmt.Sprint("query", i+1)
		t.addOperation(q.Name, rate)
		draft.Queries = append(draft.Queries, q)
	}
	t.omit(u.viewReads, "reads of its views per second on the replicas")
}

// readFor returns the query that stands for a SELECT, and how many calls of it stand for one call of the SELECT. That
// number is 0 if the profile leaves the SELECT out.
func readFor(t *Table, s *statement, schema *profile.Schema, canBind func(string) bool) (cql string, perCall float64) {
	calls := sum(s.calls)
	limit := func(rows float64) int { return int(math.Round(within(rows, 1, rowsMax))) }
	cql = limitMarker.ReplaceAllString(s.text, fmt.Sprint("LIMIT ", limit(s.rows/calls)))
	// Generated bounds would select other rows than the application's do.
	if !strings.ContainsAny(cql, "<>") && cql != "" && canBind(cql) {
		return cql, 1
	}
	name := "the statement " + (&report.Statement{ID: s.id}).ShortID()
	if s.kind == report.ScanStatement {
		t.omit(calls, "calls per second of "+name+", which scans a range")
		return "", 0
	}
	perCall = max(s.partitions/calls, 1)
	rows := limit(s.rows / calls / perCall)
	if s.text != "" {
		t.assume("A call of %s is taken for %.1f reads of the first %d rows of a partition.", name, perCall, rows)
	}
	return campaign.PartitionQuery(schema, rows), perCall
}

// canBind reports whether a statement is valid, and each of its bind markers takes a value of a column of the table.
func canBind(ctx context.Context, conn *client.Conn, schema *profile.Schema, cql string) bool {
	// A text that was cut off, or whose list of values was abbreviated, might still be valid.
	const textMax = 1000
	if len(cql) >= textMax || strings.Contains(cql, "…") {
		return false
	}
	if _, err := conn.Query(ctx, "USE "+types.QuoteName(schema.Keyspace)); err != nil {
		return false
	}
	prepared, err := conn.Prepare(ctx, cql, "")
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(prepared.Params, func(marker proto.Column) bool {
		return !slices.ContainsFunc(schema.Columns(), func(c profile.Column) bool {
			return c.Name == marker.Name && c.Type.Kind == marker.Type.Kind
		})
	})
}
