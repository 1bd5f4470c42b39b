package durability

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// This file has the part of TestSchemaChangesUnderFaults that *renews* tables: it truncates them, or drops and creates
// them. A write from before a renewal must be gone, one from after it must stay, and lightweight transactions must be
// linearizable with it.

// The tables whose rows are checked.
const (
	insertedTable  = "inserted" // each write has a new key
	countedTable   = "tallied"  // each increment has a new key
	contendedTable = "contended"
)

// renewedTable is a table that is renewed. One client does that, so its renewals overlap only after a failure.
type renewedTable struct {
	name, create string

	// ddlLoad.mu guards the fields below. The times are elapsed times.
	rows map[int64]span // by key, the writes that were acknowledged
	// renewal is the last one that has succeeded, and generation the ID that it has left.
	renewal    span
	generation schema.TableID
	// absences counts the operations in progress during which a node may lack the table. One whose outcome is unknown
	// never ends. present is when the last one ended.
	absences int
	present  time.Duration
	dropped  bool // the client still has to create the table
}

type span struct{ began, ended time.Duration }

func (d *ddlLoad) startGenerations() {
	d.renewed = map[string]*renewedTable{}
	var creates []string
	for _, t := range []*renewedTable{
		{name: changingTable, create: createWide(changingTable)},
		{name: insertedTable, create: "CREATE TABLE ks." + insertedTable + " (k bigint PRIMARY KEY, v bigint)"},
		{name: countedTable, create: "CREATE TABLE ks." + countedTable + " (k bigint PRIMARY KEY, v counter)"},
		{name: contendedTable, create: history.Tables("ks." + contendedTable)[0]},
	} {
		t.rows = map[int64]span{}
		d.renewed[t.name] = t
		creates = append(creates, t.create)
	}
	d.Define(creates...)
	if d.T.Failed() {
		return
	}
	for name, t := range d.renewed {
		t.generation = d.latest().Schema.Find("ks", name).ID
	}
	d.contended = history.New("ks."+contendedTable, 0, 2)
	d.contended.HealthyDisks = true
	d.contended.OnlyRegisters = true
	d.client("renewer", 2*time.Second, func(a *sim.Actor, c *client.Conn, _ *sim.Node) {
		name := harness.Pick(a.Rand, insertedTable, countedTable, contendedTable, contendedTable)
		for _, other := range slices.Sorted(maps.Keys(d.renewed)) {
			if other != changingTable && d.renewed[other].dropped {
				name = other
			}
		}
		d.invite(a, 3)
		d.renew(a, c, d.renewed[name])
	})
	d.client("inserter", 300*time.Millisecond, d.insert)
	prepared := map[*client.Conn]map[string]*client.Prepared{}
	d.client("scanner", time.Second, func(a *sim.Actor, c *client.Conn, _ *sim.Node) {
		if prepared[c] == nil {
			prepared[c] = map[string]*client.Prepared{}
		}
		d.scan(c, d.renewed[harness.Pick(a.Rand, insertedTable, countedTable)], prepared[c])
	})
	for i := range 2 {
		d.client(fmt.Sprint("contender ", i+1), 500*time.Millisecond, d.contender())
	}
}

// contender returns the step of a new client that sends lightweight transactions.
func (d *ddlLoad) contender() ddlStep {
	me := d.contended.Client()
	return func(a *sim.Actor, c *client.Conn, n *sim.Node) {
		ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
		defer cancel()
		began := d.Elapsed()
		result, err := me.Do(ctx, c, a.Rand)
		d.Note("%s at %s: %s", a.Name, n.Name(), result)
		if err != nil && !isRefusal(err) {
			d.Errorf("%s: %v", result, err)
		}
		d.checkError(result, err, began, contendedTable)
	}
}

// contend starts a client on each node that sends lightweight transactions in quick succession, so that some are in
// each phase of Paxos at the moment of a schema change.
func (d *ddlLoad) contend() {
	for _, n := range d.Nodes {
		step := d.contender()
		d.once("contender on "+n.Name(), n, func(a *sim.Actor, c *client.Conn, n *sim.Node) {
			for end := d.Elapsed() + contentionLasts; d.Elapsed() < end && c.Err() == nil; {
				step(a, c, n)
				d.wait(a, 10*time.Millisecond)
			}
		})
	}
}

const contentionLasts = 60 * time.Millisecond

// renew truncates a table, or drops and creates it.
func (d *ddlLoad) renew(a *sim.Actor, c *client.Conn, t *renewedTable) {
	s := d.latest()
	if s == nil {
		return
	}
	old := s.Schema.Find("ks", t.name)
	if old == nil || t.dropped {
		d.create(a, c, t, "")
		return
	}
	truncates := a.Rand.IntN(4) > 0
	if !truncates {
		for _, text := range dropViews(s, old) {
			_ = d.change(a, c, text) // the DROP TABLE may then be refused
		}
	}
	began := d.Elapsed()
	end := func(bool) {}
	if t.name == contendedTable {
		end = d.contended.Replace(nil)
		d.At(0, "contention", d.contend)
		d.wait(a, contentionLasts/2)
	}
	var succeeded bool
	if truncates {
		succeeded = d.change(a, c, "TRUNCATE ks."+t.name) == nil
	} else {
		succeeded = d.recreate(a, c, t, harness.Pick(a.Rand, "", fmt.Sprint(" WITH id = ", old.PublicID())))
	}
	end(succeeded)
	if s := d.latest(); succeeded && s != nil && s.Schema.Find("ks", t.name) != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		t.renewal = span{began, d.Elapsed()}
		t.generation = s.Schema.Find("ks", t.name).ID
	}
}

// recreate drops and creates a table, and reports whether all nodes know of that.
func (d *ddlLoad) recreate(a *sim.Actor, c *client.Conn, t *renewedTable, options string) bool {
	d.beginAbsence(t)
	if err := d.change(a, c, "DROP TABLE ks."+t.name); err != nil {
		if isRefusal(err) {
			d.endAbsence(t)
		}
		return false
	}
	t.dropped = true
	return d.create(a, c, t, options)
}

// create creates a dropped table. Like a driver, it then waits for schema agreement: unlike a TRUNCATE, a DROP does not
// wait for the other nodes, and they serve the old table until they learn of it.
func (d *ddlLoad) create(a *sim.Actor, c *client.Conn, t *renewedTable, options string) bool {
	if err := d.change(a, c, t.create+options); err != nil && !isRefusal(err) {
		return false
	}
	s := d.latest()
	if s == nil || s.Schema.Find("ks", t.name) == nil {
		return false
	}
	for deadline := d.Elapsed() + time.Minute; !d.allHave(s.Epoch); d.wait(a, 100*time.Millisecond) {
		if d.Elapsed() > deadline {
			return false
		}
	}
	if t.dropped {
		t.dropped = false
		d.endAbsence(t)
	}
	return true
}

// allHave reports whether the statements of all nodes use epoch e or a later one.
func (d *ddlLoad) allHave(e meta.Epoch) bool {
	return !slices.ContainsFunc(d.Nodes, func(n *sim.Node) bool { return !n.Up() || n.Agent().Published().Epoch < e })
}

func (d *ddlLoad) beginAbsence(t *renewedTable) {
	d.mu.Lock()
	defer d.mu.Unlock()
	t.absences++
}

func (d *ddlLoad) endAbsence(t *renewedTable) {
	d.mu.Lock()
	defer d.mu.Unlock()
	t.absences--
	t.present = d.Elapsed()
}

// mayHaveLacked reports whether some node may have lacked a table at any time since the given one.
func (d *ddlLoad) mayHaveLacked(name string, since time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	t := d.renewed[name]
	return t != nil && (t.absences > 0 || t.present >= since)
}

// insert writes a new row with the value 1: by itself, in a logged batch, or as a counter.
func (d *ddlLoad) insert(a *sim.Actor, c *client.Conn, _ *sim.Node) {
	k := d.number.Add(1)
	t := d.renewed[insertedTable]
	text := fmt.Sprintf("INSERT INTO ks.%s (k, v) VALUES (%d, 1)", t.name, k)
	switch a.Rand.IntN(3) {
	case 0:
		text = fmt.Sprintf("BEGIN BATCH %s; DELETE FROM ks.%s WHERE k = %d; APPLY BATCH", text, lastingTable, -k)
	case 1:
		t = d.renewed[countedTable]
		text = fmt.Sprintf("UPDATE ks.%s SET v = v + 1 WHERE k = %d", t.name, k)
	}
	began := d.Elapsed()
	if d.send(a, c, helenus.Quorum, text, t.name) == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		t.rows[k] = span{began, d.Elapsed()}
	}
}

// scan reads and checks a whole table. Its statements stay prepared across renewals.
func (d *ddlLoad) scan(c *client.Conn, t *renewedTable, prepared map[string]*client.Prepared) {
	ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
	defer cancel()
	text := "SELECT k, v FROM ks." + t.name
	began := d.Elapsed()
	d.mu.Lock()
	renewal, generation := t.renewal, t.generation
	d.mu.Unlock()
	if prepared[text] == nil {
		p, err := c.Prepare(ctx, text, "")
		if err != nil {
			d.checkError(text, err, began, t.name)
			return
		}
		prepared[text] = p
	}
	req := c.ExecuteRequest(prepared[text])
	req.Params.Consistency = helenus.Quorum
	res, err := c.DoPrepared(ctx, prepared[text], req)
	if err != nil {
		d.checkError(text, err, began, t.name)
		return
	}
	lines, err := harness.FormatRows(res)
	if err == nil {
		err = d.checkRows(t, lines, began, renewal, generation)
	}
	if err != nil {
		d.Errorf("%s at %s, sent at %v: %v", text, c.Addr(), began, err)
	}
}

// checkRows checks the result of a scan. The other arguments are from the time at which it began.
func (d *ddlLoad) checkRows(
	t *renewedTable, lines string, began time.Duration, renewal span, generation schema.TableID,
) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	found := map[int64]bool{}
	for line := range strings.Lines(lines) {
		var k, v int64
		if _, err := fmt.Sscan(line, &k, &v); err != nil || v != 1 {
			return fmt.Errorf("the row %q was never written", line)
		}
		found[k] = true
		if w, ok := t.rows[k]; ok && w.ended < renewal.began {
			return fmt.Errorf("row %d, written during %v, has survived the renewal during %v", k, w, renewal)
		}
	}
	var current *schema.Table
	if s := d.latest(); s != nil {
		current = s.Schema.Find("ks", t.name)
	}
	if current == nil || current.ID != generation {
		return nil // a later renewal may have removed any row
	}
	for _, k := range slices.Sorted(maps.Keys(t.rows)) {
		if w := t.rows[k]; w.began > renewal.ended && w.ended < began && !found[k] {
			return fmt.Errorf("row %d, written during %v, is missing; the last renewal was during %v", k, w, renewal)
		}
	}
	return nil
}

func (d *ddlLoad) scanThroughFirstNode(t *renewedTable) {
	d.Do("scanner of "+t.name, func(a *sim.Actor) error {
		c, err := d.Conn(context.Background(), a, d.Nodes[0])
		if err == nil {
			d.scan(c, t, map[string]*client.Prepared{})
		}
		return err
	})
}

// checkGenerations runs after the load has ended.
func (d *ddlLoad) checkGenerations() {
	for _, name := range []string{insertedTable, countedTable} {
		d.scanThroughFirstNode(d.renewed[name])
	}
	if d.contended.Count("applied") == 0 {
		d.Errorf("no lightweight transaction was applied: %v", d.contended)
	}
	if err := d.contended.Check(); err != nil {
		d.Errorf("%v", err)
	}
}
