package sim

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/test/randcql"
	"helenus/internal/test/testenv"
)

// TestQueriesOnDivergentReplicas runs random queries on random tables whose replicas have missed different writes, with
// random thresholds. The oracle is a separate node that has all writes, no indexes and the default thresholds. Each
// query reads enough replicas to meet every write, so it must return what the oracle returns.
//
// The queries and their read repairs must also leave the data as it is, and a repair must bring it to every replica.
func TestQueriesOnDivergentReplicas(t *testing.T) {
	for _, seed := range testenv.SeedList(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 71))
			layout := Layout{Nodes: 4, Thresholds: RandomThresholds(rnd), Settings: map[string]string{
				"hinted_handoff_enabled": "false",
				"column_index_size":      []string{"0KiB", "1KiB", "64KiB"}[rnd.IntN(3)],
			}}
			t.Logf("thresholds: %+v", layout.Thresholds)
			inCluster(t, seed, layout, func(r *testCluster) { newDivergence(r, rnd).run() })
		})
	}
}

const (
	divergentTables = 5
	divergentRounds = 2 // of writes and then queries
	outagesPerRound = 3
	writesPerOutage = 14  // per table
	queriesPerRound = 150 // per table
)

// divergence is the state of TestQueriesOnDivergentReplicas.
type divergence struct {
	*testCluster
	rand   *rand.Rand
	oracle *Node
	tables []*randomTable
	// downMax is how many of the three replicas may miss a write.
	downMax int
	// now is the time of all statements in Unix seconds. If the nodes used their clocks, cells would expire at other
	// times on the oracle.
	now int32

	compared, withRows int // counts of the valid queries
}

// randomTable is a table of a divergence.
type randomTable struct {
	*randcql.Generator
	history []string // its definition and writes, and which nodes missed them
}

func newDivergence(r *testCluster, rnd *rand.Rand) *divergence {
	d := &divergence{testCluster: r, rand: rnd, downMax: 1 + rnd.IntN(3)/2, now: int32(time.Now().Unix())}
	var err error
	d.oracle, err = r.NewNode(Options{Name: "oracle", Address: address(100),
		Settings: map[string]string{"cluster_name": "oracle"}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.restart(d.oracle)
	r.must(d.oracle, helenus.One,
		"CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	return d
}

func (d *divergence) run() {
	d.createTables()
	for range divergentRounds {
		for range outagesPerRound {
			d.writeDuringOutage()
			d.flushAndCompact()
		}
		d.eachTable(d.compareRandomQueries)
		d.eachTable(func(a *Actor, t *randomTable) error {
			return d.compare(a, t, d.nodes[0], helenus.All, "SELECT * FROM t")
		})
		d.now += 12_000 // the shorter of the generator's TTLs expires
	}
	if d.t.Failed() {
		return
	}
	for _, n := range d.nodes {
		d.runJob(n, "/repair", `{"keyspace": "ks", "primary": true}`, "")
	}
	// A coordinator that is a replica reads its own copy at ONE, as long as the latencies of the nodes are similar.
	d.eachTable(func(a *Actor, t *randomTable) (err error) {
		for _, n := range d.nodes {
			err = errors.Join(err, d.compare(a, t, n, helenus.One, "SELECT * FROM t"))
		}
		return err
	})
	d.t.Logf("compared %d queries, of which %d returned rows", d.compared, d.withRows)
	if d.withRows < divergentTables*queriesPerRound/10 {
		d.Errorf("only %d of %d queries returned rows", d.withRows, d.compared)
	}
	d.stop(d.oracle)
}

// eachTable calls script for all tables, in one actor.
func (d *divergence) eachTable(script func(a *Actor, t *randomTable) error) {
	if d.t.Failed() {
		return
	}
	d.do("client", func(a *Actor) error {
		for _, t := range d.tables {
			if err := script(a, t); err != nil {
				return fmt.Errorf("%w\n\nafter:\n%s", err, strings.Join(t.history, "\n"))
			}
		}
		return nil
	})
}

func (d *divergence) createTables() {
	var both, indexes []string
	both = append(both, randcql.CreateTypes()...)
	for i := range divergentTables {
		t := &randomTable{Generator: randcql.NewDense(d.rand.Uint64())}
		// Blocking read repair soon makes the replicas equal, so most tables do without it.
		create := t.Table() + " AND read_repair = " + t.Pick("'NONE'", "'NONE'", "'BLOCKING'")
		clear(t.Spelling)
		t.Spelling["t"] = fmt.Sprint("t", i)
		t.history = append(t.history, randcql.Spell(t.Spelling, create))
		both = append(both, t.history[0])
		for _, text := range t.Indexes() {
			text = strings.Replace(randcql.Spell(t.Spelling, text), "INDEX i", fmt.Sprintf("INDEX t%d_i", i), 1)
			t.history = append(t.history, text)
			indexes = append(indexes, text)
		}
		d.tables = append(d.tables, t)
	}
	define := func(n *Node, texts []string) {
		d.do("operator", func(a *Actor) error {
			for _, text := range texts {
				if _, err := d.execute(a, n, helenus.One, text, 0); err != nil {
					return fmt.Errorf("%s: %w", text, err)
				}
			}
			return nil
		})
	}
	define(d.oracle, both)
	define(d.nodes[0], slices.Concat(both, indexes))
	d.RunUntil(10*time.Second, d.agreed)
	d.RunFor(time.Second)
}

// writeDuringOutage stops some nodes, and writes to all tables through the others.
func (d *divergence) writeDuringOutage() {
	nodes := slices.Clone(d.nodes)
	d.rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	down, up := nodes[:d.downMax], nodes[d.downMax:]
	d.stop(down...)
	level := []helenus.Consistency{helenus.Two, helenus.One}[d.downMax-1]
	d.eachTable(func(a *Actor, t *randomTable) error {
		for _, n := range down {
			t.history = append(t.history, "-- "+n.name+" is down")
		}
		for range writesPerOutage {
			// A logged batch would bring its writes to the stopped nodes later.
			text := strings.Replace(randcql.Spell(t.Spelling, t.Write()), "BEGIN BATCH", "BEGIN UNLOGGED BATCH", 1)
			if _, err := d.execute(a, d.oracle, helenus.One, text, 0); isClientError(err) {
				continue
			} else if err != nil {
				return fmt.Errorf("%s on the oracle: %w", text, err)
			}
			t.history = append(t.history, text)
			if _, err := d.execute(a, up[d.rand.IntN(len(up))], level, text, 0); err != nil {
				return fmt.Errorf("%s: %w", text, err)
			}
		}
		return nil
	})
	d.restart(down...)
}

// flushAndCompact gives the same data another layout on each node.
func (d *divergence) flushAndCompact() {
	for _, n := range d.nodes {
		if d.t.Failed() {
			return
		}
		switch d.rand.IntN(5) {
		case 0, 1:
			d.flush(n)
		case 2:
			d.flush(n)
			d.runJob(n, "/compact", `{"keyspace": "ks"}`, "")
		}
	}
}

func (d *divergence) compareRandomQueries(a *Actor, t *randomTable) error {
	levels := []helenus.Consistency{helenus.All, helenus.Three}
	if d.downMax == 1 {
		levels = append(levels, helenus.Two, helenus.Quorum, helenus.Quorum, helenus.LocalQuorum)
	}
	for range queriesPerRound {
		n := d.nodes[d.rand.IntN(len(d.nodes))]
		if err := d.compare(a, t, n, levels[d.rand.IntN(len(levels))], t.Read()); err != nil {
			return err
		}
	}
	return nil
}

// compare runs a query through n with a random page size, and without paging on the oracle.
func (d *divergence) compare(a *Actor, t *randomTable, n *Node, level helenus.Consistency, text string) error {
	text = randcql.Spell(t.Spelling, text)
	pageSize := []int32{0, 1, 2, 3, 5, 100}[d.rand.IntN(6)]
	got, err := d.execute(a, n, level, text, pageSize)
	if isClientError(err) {
		return nil
	}
	query := fmt.Sprintf("%s\nat %s through %s, with page size %d", text, level, n.name, pageSize)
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
	if !slices.Equal(got, want) {
		return fmt.Errorf("%s:\n%s\nwant:\n%s", query, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return nil
}

// execute runs a statement in the keyspace ks, and returns the rows of all its pages. A page size of 0 disables paging.
func (d *divergence) execute(
	a *Actor, n *Node, level helenus.Consistency, text string, pageSize int32,
) (rows []string, err error) {
	const pagesMax = 10_000
	var state []byte
	for range pagesMax {
		result, err := d.request(a, n, func(req *proto.Request) {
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
		lines, err := linesOf(result)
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
