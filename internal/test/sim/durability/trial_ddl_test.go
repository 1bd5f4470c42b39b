package durability

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/client"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestSchemaChangesUnderFaults is TestFeaturesUnderFaults with random DDL in every seed, and few other features, so
// that seeds are cheap. Views and indexes must end up equal to their tables, and clients must get no internal errors.
// trial_generations_test.go checks what a TRUNCATE, a DROP or a restore does to the requests around it.
func TestSchemaChangesUnderFaults(t *testing.T) {
	runTrials(t, max(3, 500*testenv.Soak()), schemaChanges)
}

const schemaChanges = "schema changes"

// besideSchemaChanges has the percentages of the features and faults in TestSchemaChangesUnderFaults. The others are
// off.
var besideSchemaChanges = map[string]int{
	"hints": 70, smallLimits: 15, backedUp: 15,
	"partitions": 30, "bad links": 20, "pauses": 60, "crashes": 30,
	"lagging nodes": 70, "hot partition": 50, "congested leader": 40,
	"more schema changes": 100, "sick replica": 20, "cut-off quorum": 30, "restore of contended keys": 100,
	"absent node": 15, "join": 15, "replacement": 5, "decommission": 5, "lower replication": 8,
}

// The tables whose definitions change. Only changingTable is truncated and dropped, which would also remove the
// evidence of a fault in a view or an index.
const (
	lastingTable  = "lasting"
	changingTable = "changing"
)

// ddlLoad changes the schema at random, and sends requests to the tables that it changes.
type ddlLoad struct {
	*trial
	contended *history.Recorder
	renewed   map[string]*renewedTable // by name
	held      map[*sim.Node]bool       // the nodes that have a Node.Hold; only the scheduler uses it

	number atomic.Int64 // the last unique value
	busy   atomic.Int64 // the clients that are in the middle of a step
	paused atomic.Bool  // no client starts a step

	mu     sync.Mutex     // guards the fields below, and those of each renewedTable
	counts map[string]int // of the statements that have succeeded, by leadingKeywords
}

func createWide(name string) string {
	return "CREATE TABLE ks." + name + " (k int, c int, v bigint, w int, u frozen<fields>, s set<int>, t text, " +
		"PRIMARY KEY (k, c))"
}

const sideKeyspace = "KEYSPACE side WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': %d}"

func (x *trial) startDDL() {
	d := &ddlLoad{trial: x, held: map[*sim.Node]bool{}, counts: map[string]int{}}
	x.ddl = d
	x.Define("CREATE TYPE ks.fields (f0 int)", createWide(lastingTable), "CREATE "+fmt.Sprintf(sideKeyspace, 3))
	d.startGenerations()
	d.client("DDL", 500*time.Millisecond, d.changeSchema)
	d.client("wide writer 1", 400*time.Millisecond, d.writeWide)
	d.client("wide writer 2", 400*time.Millisecond, d.writeWide)
	d.client("wide reader", time.Second, d.readWide)
	d.client("operator", 6*time.Second, func(a *sim.Actor, _ *client.Conn, n *sim.Node) {
		ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
		defer cancel()
		table := harness.Pick(a.Rand, lastingTable, changingTable, insertedTable, countedTable, contendedTable)
		path := harness.Pick(a.Rand, "/repair", "/flush", "/flush")
		_, _ = n.Operate(ctx, path, fmt.Sprintf(`{"keyspace": "ks", "tables": [%q]}`, table)) // it may fail
	})
}

// ddlStep is what a client does in one turn, with a connection to a running node.
type ddlStep func(a *sim.Actor, c *client.Conn, n *sim.Node)

// busyUntil is the elapsed time after which the clients slow down, so that a seed with many incidents stays cheap.
const busyUntil = 30 * time.Second

// client is like trial.client, for a client that can be paused.
func (d *ddlLoad) client(name string, pause time.Duration, step ddlStep) {
	d.trial.client(name, pause, func(a *sim.Actor, c *client.Conn, n *sim.Node) {
		d.busy.Add(1)
		defer d.busy.Add(-1)
		skips := d.Elapsed() > busyUntil && a.Rand.IntN(3) > 0
		if !skips && !d.paused.Load() && !d.over.Load() && n.State() != nil {
			step(a, c, n)
		}
	})
}

// stop ends the schema changes and their clients. d may be nil.
func (d *ddlLoad) stop() {
	if d != nil {
		d.paused.Store(true)
	}
}

// pause waits until the clients have finished their steps, and keeps them from starting more.
func (d *ddlLoad) pause() {
	d.paused.Store(true)
	if !d.RunUntil(2*time.Minute, func() bool { return d.busy.Load() == 0 }) {
		d.Errorf("%d clients do not finish their steps", d.busy.Load())
	}
}

// latest returns the newest metadata of any running node, or nil.
func (d *ddlLoad) latest() (latest *meta.State) {
	for _, n := range d.Nodes {
		if s := n.State(); s != nil && (latest == nil || s.Epoch > latest.Epoch) {
			latest = s
		}
	}
	return latest
}

// send runs a statement, and fails the test if nothing explains its error. It uses the given tables.
func (d *ddlLoad) send(a *sim.Actor, c *client.Conn, level helenus.Consistency, text string, tables ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
	defer cancel()
	began := d.Elapsed()
	req := c.QueryRequest(text)
	req.Params.Consistency = level
	_, err := c.Do(ctx, req)
	d.Note("%s at %s: %s at %s: %v", a.Name, c.Addr(), text, level, err)
	d.checkError(text, err, began, tables...)
	return err
}

// outdated matches the errors for a statement whose column, field, index or view has just been changed.
var outdated = regexp.MustCompile(`Undefined column name|Unknown field|ALLOW FILTERING|not yet available|` +
	`_by_[vc]\b.* (does not exist|has been dropped)`)

var viewName = regexp.MustCompile(`\w+_by_[vc]\b`)

// checkError fails the test unless the faults, or a change of the schema, explain the error of a request.
func (d *ddlLoad) checkError(what string, err error, began time.Duration, tables ...string) {
	var e *helenus.Error
	if !errors.As(err, &e) {
		return
	}
	mayLackTable := slices.ContainsFunc(tables, func(name string) bool { return d.mayHaveLacked(name, began) })
	if view := viewName.FindString(what); view != "" && d.latest() != nil {
		mayLackTable = mayLackTable || d.latest().Schema.Find("ks", view) == nil
	}
	// A coordinator that cannot catch up refuses rows that need a newer definition; see docs/design/metadata.md.
	explained := history.Explained(err, true) || strings.Contains(e.Message, "have applied the latest ALTER")
	if e.Code == helenus.CodeInvalid {
		explained = mayLackTable || outdated.MatchString(e.Message)
	}
	for _, f := range e.Failures {
		if f.Reason >= replica.ReasonOutdated || (f.Reason == replica.ReasonSchema && !mayLackTable) {
			explained = false
		}
	}
	if !explained {
		d.Errorf("%s, sent at %v: %v (code %#x, failures %v)", what, began, err, int(e.Code), e.Failures)
	}
}

// change runs a DDL statement. It may be refused, because it was chosen from metadata that may be out of date.
func (d *ddlLoad) change(a *sim.Actor, c *client.Conn, text string) error {
	ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
	defer cancel()
	_, err := c.Query(ctx, text)
	d.T.Logf("at %v: %s through %s: %.70s: %v", d.Elapsed().Round(time.Millisecond), a.Name, c.Addr(), text, err)
	var e *helenus.Error
	if errors.As(err, &e) && e.Code != helenus.CodeTruncate && !isRefusal(err) && !history.Explained(err, true) {
		d.Errorf("%s: %v (code %#x)", text, err, int(e.Code))
	}
	if err == nil {
		d.mu.Lock()
		d.counts[leadingKeywords.FindString(text)]++
		d.mu.Unlock()
	}
	d.wait(a, time.Millisecond)
	return err
}

var leadingKeywords = regexp.MustCompile(`^[A-Z]+( [A-Z]+)*`)

// isRefusal reports whether an error says that a DDL statement does not fit the schema.
func isRefusal(err error) bool {
	var e *helenus.Error
	codes := []helenus.ErrorCode{helenus.CodeInvalid, helenus.CodeAlreadyExists, helenus.CodeConfig}
	return errors.As(err, &e) && slices.Contains(codes, e.Code)
}

// wait gives up an actor's turn for a random time.
func (d *ddlLoad) wait(a *sim.Actor, upTo time.Duration) {
	usual := a.Pause
	a.Pause = upTo
	a.Turn()
	a.Pause = usual
}

func (d *ddlLoad) comment(a *sim.Actor, c *client.Conn, _ *sim.Node) {
	_ = d.change(a, c, fmt.Sprintf("ALTER TABLE ks.empty WITH comment = '%d'", d.number.Add(1))) // it may fail
}

// indexKinds has an index of each kind, by the end of its name.
var indexKinds = map[string]string{
	"w":     "INDEX %s ON ks.%s (w)",
	"w_sai": "INDEX %s ON ks.%s (w) USING 'sai'",
	"u":     "INDEX %s ON ks.%s (u)",
	"u_sai": "INDEX %s ON ks.%s (u) USING 'sai'",
	"s":     "INDEX %s ON ks.%s (s)",
	"s_sai": "INDEX %s ON ks.%s (s) USING 'sai'",
	"t":     "CUSTOM INDEX %s ON ks.%s (t) USING 'org.apache.cassandra.index.sasi.SASIIndex'",
}

// clustering returns the current name of a wide table's clustering column.
func clustering(t *schema.Table) string {
	if t.Column("c") == nil {
		return "renamed"
	}
	return "c"
}

// anyWide returns one of the wide tables as a node knows it, and the node's metadata. The table may be nil.
func anyWide(a *sim.Actor, n *sim.Node) (*schema.Table, *meta.State) {
	s := n.State()
	return s.Schema.Find("ks", harness.Pick(a.Rand, lastingTable, changingTable)), s
}

func (d *ddlLoad) changeSchema(a *sim.Actor, c *client.Conn, n *sim.Node) {
	t, s := anyWide(a, n)
	if t == nil || d.renewed[changingTable].dropped || (t.Name == changingTable && a.Rand.IntN(6) == 0) {
		d.invite(a, 3)
		d.renew(a, c, d.renewed[changingTable])
		return
	}
	for _, text := range chooseChange(a, s, t) {
		rarity := 4
		if strings.HasPrefix(text, "CREATE MATERIALIZED VIEW") {
			rarity = 1
		}
		d.invite(a, rarity)
		_ = d.change(a, c, text) // it may fail
	}
}

// chooseChange returns the statements of a random change to a wide table, its type, or another keyspace.
func chooseChange(a *sim.Actor, s *meta.State, t *schema.Table) []string {
	alter := "ALTER TABLE ks." + t.Name
	switch a.Rand.IntN(12) {
	case 0, 1:
		if t.Column("extra") == nil {
			return []string{alter + " ADD extra int"}
		}
		return append(dropViews(s, t), alter+" DROP extra")
	case 2:
		other := map[string]string{"c": "renamed", "renamed": "c"}[clustering(t)]
		return []string{fmt.Sprintf("%s RENAME %s TO %s", alter, clustering(t), other)}
	case 3:
		return []string{fmt.Sprintf("ALTER TYPE ks.fields ADD f%d int", len(fieldsOf(s)))}
	case 4:
		return []string{alter + " WITH " + harness.Pick(a.Rand,
			"compaction = {'class': 'LeveledCompactionStrategy'}",
			"compaction = {'class': 'UnifiedCompactionStrategy'}",
			"compression = {'enabled': false}",
			"compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 4}",
			"caching = {'keys': 'ALL', 'rows_per_partition': 'ALL'}",
			"speculative_retry = 'ALWAYS'",
			"gc_grace_seconds = 86400")}
	case 5, 6, 7:
		kind := harness.Pick(a.Rand, slices.Sorted(maps.Keys(indexKinds))...)
		name := t.Name + "_" + kind
		for _, index := range t.Indexes {
			if index.Column == kind[:1] {
				return []string{"DROP INDEX ks." + index.Name}
			}
		}
		return []string{"CREATE " + fmt.Sprintf(indexKinds[kind], name, t.Name)}
	case 8:
		if s.Schema.Keyspaces["side"] == nil {
			return []string{"CREATE " + fmt.Sprintf(sideKeyspace, 3)}
		}
		return []string{harness.Pick(a.Rand, "DROP KEYSPACE side", "ALTER "+fmt.Sprintf(sideKeyspace, 2+a.Rand.IntN(2)),
			fmt.Sprint("ALTER KEYSPACE side WITH durable_writes = ", a.Rand.IntN(2) == 0))}
	}
	// One kind of view has a new key column, and the other has none.
	by := harness.Pick(a.Rand, "v", "v", "c")
	name := t.Name + "_by_" + by
	if s.Schema.Find("ks", name) != nil {
		return []string{"DROP MATERIALIZED VIEW ks." + name}
	}
	key := []string{clustering(t), "k"}
	if by == "v" {
		key = []string{"v", "k", clustering(t)}
	}
	return []string{fmt.Sprintf("CREATE MATERIALIZED VIEW ks.%s AS SELECT * FROM ks.%s WHERE %s IS NOT NULL "+
		"PRIMARY KEY (%s)", name, t.Name, strings.Join(key, " IS NOT NULL AND "), strings.Join(key, ", "))}
}

func dropViews(s *meta.State, t *schema.Table) (texts []string) {
	for _, view := range s.Schema.ViewsOf(t) {
		texts = append(texts, "DROP MATERIALIZED VIEW ks."+view.Name)
	}
	return texts
}

func fieldsOf(s *meta.State) []string { return s.Schema.Keyspaces["ks"].Types["fields"].FieldNames }

// wideWrite returns a random write to a partition of a wide table. Only v has unique values.
func (d *ddlLoad) wideWrite(a *sim.Actor, s *meta.State, t *schema.Table, k int) string {
	row := fmt.Sprintf("k = %d AND %s = %d", k, clustering(t), a.Rand.IntN(3))
	fields := fieldsOf(s)
	set := fmt.Sprint("v = ", d.number.Add(1))
	switch a.Rand.IntN(12) {
	case 0:
		return fmt.Sprintf("DELETE FROM ks.%s WHERE %s", t.Name, row)
	case 1:
		return fmt.Sprintf("DELETE FROM ks.%s WHERE k = %d", t.Name, k)
	case 2:
		set = "v = null"
	case 3, 4:
		set = fmt.Sprintf("s = s + {%d}", a.Rand.IntN(3))
	default:
		set += fmt.Sprintf(", w = %d, u = {%s: 1}, t = 't%d'", a.Rand.IntN(3), fields[len(fields)-1], a.Rand.IntN(3))
	}
	if t.Column("extra") != nil && a.Rand.IntN(2) == 0 {
		set += fmt.Sprint(", extra = ", a.Rand.IntN(100))
	}
	return fmt.Sprintf("UPDATE ks.%s SET %s WHERE %s", t.Name, set, row)
}

const widePartitions = 8

func (d *ddlLoad) writeWide(a *sim.Actor, c *client.Conn, n *sim.Node) {
	t, s := anyWide(a, n)
	if t == nil {
		return
	}
	k := a.Rand.IntN(widePartitions)
	text := d.wideWrite(a, s, t, k)
	switch a.Rand.IntN(6) {
	case 0:
		if strings.Contains(text, " AND ") {
			text += " IF EXISTS"
		}
	case 1: // with one key, both tables' updates travel in one mutation
		other := d.wideWrite(a, s, s.Schema.Find("ks", lastingTable), harness.Pick(a.Rand, k, k+1))
		text = fmt.Sprintf("BEGIN BATCH %s; %s; APPLY BATCH", text, other)
	}
	_ = d.send(a, c, harness.Pick(a.Rand, helenus.Quorum, helenus.Quorum, helenus.One), text, t.Name) // it may fail
}

// moveViewRows gives several rows a new v. A view that misses such a write keeps a stale row for good.
func (d *ddlLoad) moveViewRows(a *sim.Actor, c *client.Conn, n *sim.Node) {
	text := fmt.Sprintf("UPDATE ks.%s SET v = %d WHERE k IN (1, 2, 3) AND %s = 0", lastingTable, d.number.Add(1),
		clustering(n.State().Schema.Find("ks", lastingTable)))
	_ = d.send(a, c, helenus.Quorum, text) // it may fail
}

func (d *ddlLoad) writeHot(a *sim.Actor, c *client.Conn, n *sim.Node) {
	s := n.State()
	_ = d.send(a, c, helenus.Quorum, d.wideWrite(a, s, s.Schema.Find("ks", lastingTable), 0)) // it may fail
}

// readWide reads through an index, a view or the table. The rows are changing, so only the error is checked.
func (d *ddlLoad) readWide(a *sim.Actor, c *client.Conn, n *sim.Node) {
	t, s := anyWide(a, n)
	if t == nil {
		return
	}
	from := []string{fmt.Sprintf("%s WHERE k = %d", t.Name, a.Rand.IntN(widePartitions))}
	for _, index := range t.Indexes {
		from = append(from, t.Name+" WHERE "+harness.Pick(a.Rand, restrictionsOf(s, index.Column)...).text)
	}
	for _, view := range s.Schema.ViewsOf(t) {
		from = append(from, view.Name)
	}
	_ = d.send(a, c, helenus.Quorum, "SELECT * FROM ks."+harness.Pick(a.Rand, from...), t.Name) // it may fail
}

// restriction is a WHERE clause. A row matches if the literal of its value contains part.
type restriction struct{ text, part string }

// restrictionsOf returns a restriction for each value that wideWrite may give to a column.
func restrictionsOf(s *meta.State, column string) (all []restriction) {
	if column == "u" {
		for _, field := range fieldsOf(s) {
			all = append(all, restriction{fmt.Sprintf("u = {%s: 1}", field), field + ": 1"})
		}
		return all
	}
	format := map[string]string{"w": "w = %d", "s": "s CONTAINS %d", "t": "t = 't%d'"}[column]
	for value := range 3 {
		all = append(all, restriction{fmt.Sprintf(format, value), fmt.Sprint(value)})
	}
	return all
}

// checkDDL runs after the load has ended.
func (x *trial) checkDDL(map[history.Place]history.Value) error {
	d := x.ddl
	d.pause()
	err := d.compareDerived()
	if err == nil {
		x.T.Logf("DDL %v; contended keys: %v", d.counts, d.contended)
		d.checkGenerations()
	}
	return err
}

// compareDerived compares all views and indexes with their tables. The clients must be paused.
func (d *ddlLoad) compareDerived() error {
	s := d.latest()
	if len(s.ViewBuilds) > 0 {
		return fmt.Errorf("views are still being built: %+v, beside the movement %+v", s.ViewBuilds, s.Movement)
	}
	for _, name := range []string{lastingTable, changingTable} {
		t := s.Schema.Find("ks", name)
		if t == nil {
			continue
		}
		for _, view := range s.Schema.ViewsOf(t) {
			if err := d.compareView(t, view); err != nil {
				return err
			}
		}
		for _, index := range t.Indexes {
			if err := d.compareIndex(s, t, index.Column); err != nil {
				return fmt.Errorf("index %s: %w", index.Name, err)
			}
		}
	}
	return nil
}

func (d *ddlLoad) compareView(t, view *schema.Table) error {
	if d.lostDisks { // see checkView
		return nil
	}
	columns := "v, k, " + clustering(t) + ", w, u, s, t"
	if t.Column("extra") != nil {
		columns += ", extra"
	}
	want, errTable := d.rowsOf(d.Nodes[0], helenus.All, fmt.Sprintf("SELECT %s FROM ks.%s", columns, t.Name))
	got, errView := d.rowsOf(d.Nodes[0], helenus.All, fmt.Sprintf("SELECT %s FROM ks.%s", columns, view.Name))
	if strings.HasSuffix(view.Name, "_by_v") {
		want = slices.DeleteFunc(want, func(row string) bool { return strings.HasPrefix(row, "null") })
	}
	if err := errors.Join(errTable, errView); err != nil {
		return err
	}
	return compareLines("view "+view.Name, got, want)
}

// compareIndex reads at ONE, so that no replica makes up for the index of another. Its scan at ALL has repaired them.
func (d *ddlLoad) compareIndex(s *meta.State, t *schema.Table, column string) error {
	scan := fmt.Sprintf("SELECT k, %s, %s FROM ks.%s", clustering(t), column, t.Name)
	all, err := d.rowsOf(d.Nodes[0], helenus.All, scan)
	if err != nil {
		return err
	}
	for _, r := range restrictionsOf(s, column) {
		want := slices.DeleteFunc(slices.Clone(all),
			func(row string) bool { return !strings.Contains(strings.SplitN(row, " ", 3)[2], r.part) })
		n := d.anyNode()
		got, err := d.rowsOf(n, helenus.One, scan+" WHERE "+r.text)
		if err == nil {
			err = compareLines(r.text+" through "+n.Name(), got, want)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rowsOf returns the rows of a query, sorted.
func (d *ddlLoad) rowsOf(n *sim.Node, level helenus.Consistency, text string) ([]string, error) {
	lines, err := d.Query(n, level, text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", text, err)
	}
	rows := strings.FieldsFunc(lines, func(r rune) bool { return r == '\n' })
	slices.Sort(rows)
	return rows, nil
}

func compareLines(what string, got, want []string) error {
	if slices.Equal(got, want) {
		return nil
	}
	without := func(rows, others []string) []string {
		return slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return slices.Contains(others, row) })
	}
	return fmt.Errorf("%s has %d rows and the table %d; missing: %q; stale: %q", what, len(got), len(want),
		without(want, got), without(got, want))
}
