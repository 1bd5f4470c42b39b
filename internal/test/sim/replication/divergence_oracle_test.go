package replication

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/proto"
	"helenus/internal/test/randcql"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// compare runs a query through n with a random page size, and checks the result with two oracles. The first is a
// separate node that has all writes in its memtables, no indexes and the default thresholds, and is asked without
// paging. It can run any query, but shares the code that merges, filters and limits rows. The second is package plain,
// which shares none of that, but knows only the simpler queries.
func (d *divergence) compare(a *sim.Actor, t *randomTable, n *sim.Node, level helenus.Consistency, text string) error {
	text = randcql.Spell(t.Spelling, text)
	pageSize := harness.Pick[int32](d.rand, 0, 1, 2, 3, 5, 100)
	got, err := d.execute(a, n, level, text, pageSize)
	if isClientError(err) {
		return nil
	}
	query := fmt.Sprintf("%s\nat %s through %s, with page size %d", text, level, n.Name(), pageSize)
	if err != nil {
		return fmt.Errorf("%s: %w", query, err)
	}
	want, err := d.execute(a, d.oracle, helenus.One, strings.TrimSuffix(text, " ALLOW FILTERING")+" ALLOW FILTERING", 0)
	if e, ok := errors.AsType[*helenus.Error](err); ok && e.Code == helenus.CodeInvalid {
		return nil // some operands, such as a null in IN, are rejected only without an index
	}
	if err != nil {
		return fmt.Errorf("%s: on the oracle: %w", query, err)
	}
	d.compared++
	if len(want) > 0 {
		d.withRows++
	}
	if err := cmp.Or(differ(got, want, "the oracle"), d.compareWithModel(t, text, got)); err != nil {
		return fmt.Errorf("%s: %w", query, err)
	}
	return nil
}

func differ(got, want []string, source string) error {
	if slices.Equal(got, want) {
		return nil
	}
	return fmt.Errorf("got\n%s\nbut %s has\n%s", strings.Join(got, "\n"), source, strings.Join(want, "\n"))
}

func (d *divergence) compareWithModel(t *randomTable, text string, got []string) error {
	parsed, err := parse.Parse(text)
	if err != nil {
		return err
	}
	s := d.Nodes[0].State()
	want, ok := d.Ledger.Select(s.Schema.Find("ks", t.name), s.Partitioner, parsed.(*parse.Select), int64(d.now))
	if !ok {
		return nil
	}
	d.modeled++
	if want.Unordered {
		slices.Sort(got)
		slices.Sort(want.Rows)
	}
	return differ(got, want.Rows, "the model")
}

// compareNearest runs a vector search, if the table has a vector index. Searches in so few rows are exact, so the
// result must be the most similar of the candidates that the oracle lists. Equally similar rows may come in any order.
func (d *divergence) compareNearest(a *sim.Actor, t *randomTable, n *sim.Node) error {
	limit := 1 + d.rand.IntN(6)
	search, candidates, ok := t.Nearest(limit)
	if !ok {
		return nil
	}
	search = randcql.Spell(t.Spelling, search)
	got, err := d.execute(a, n, helenus.One, search, 0)
	all, errOracle := d.execute(a, d.oracle, helenus.One, randcql.Spell(t.Spelling, candidates), 0)
	if isClientError(err) || isClientError(errOracle) {
		return nil
	}
	if err := errors.Join(err, errOracle); err != nil {
		return fmt.Errorf("%s: %w", search, err)
	}
	similarity := func(line string) float64 {
		s, _ := strconv.ParseFloat(line[strings.LastIndex(line, " ")+1:], 32) // the rows with null are removed
		return s
	}
	all = slices.DeleteFunc(all, func(line string) bool { return strings.HasSuffix(line, " null") })
	// Among equally similar rows, prefer those of the result, in its order.
	rank := func(line string) uint { return uint(slices.Index(got, line)) }
	slices.SortFunc(all, func(a, b string) int {
		return cmp.Or(cmp.Compare(similarity(b), similarity(a)), cmp.Compare(rank(a), rank(b)))
	})
	if err := differ(got, all[:min(limit, len(all))], "the oracle"); err != nil {
		return fmt.Errorf("%s\nthrough %s: %w", search, n.Name(), err)
	}
	return nil
}

// execute runs a statement in the keyspace ks, and returns the rows of all its pages. A page size of 0 disables paging.
func (d *divergence) execute(
	a *sim.Actor, n *sim.Node, level helenus.Consistency, text string, pageSize int32,
) (rows []string, err error) {
	const pagesMax = 10_000
	var state []byte
	for range pagesMax {
		result, err := d.Request(a, n, func(req *proto.Request) {
			req.Params.Consistency = level
			req.Params.Keyspace = []byte("ks")
			req.Params.Flags |= proto.ParamNow
			req.Params.Now = d.now
			req.Params.PageSize = pageSize
			req.Params.PagingState = state
		}, text)
		if err != nil || result.Kind != proto.ResultRows {
			return nil, err
		}
		lines, err := harness.FormatRows(result)
		if err != nil {
			return nil, err
		}
		if lines != "" {
			rows = append(rows, strings.Split(lines, "\n")...)
		}
		if state = bytes.Clone(result.Rows.PagingState); state == nil {
			return rows, nil
		}
	}
	return nil, fmt.Errorf("no last page among %d", pagesMax)
}

// isClientError reports whether a statement has failed by its own fault. The generator makes such statements on
// purpose.
func isClientError(err error) bool {
	e, ok := errors.AsType[*helenus.Error](err)
	return ok &&
		(e.Code == helenus.CodeInvalid || e.Code == helenus.CodeSyntax || e.Code == helenus.CodeFunctionFailure)
}
