package durability

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// This file has the faults of TestSchemaChangesUnderFaults.

// hold keeps a node from writing to some files for a while, unless it is held already.
func (d *ddlLoad) hold(n *sim.Node, files string, lasts time.Duration) {
	if d.held[n] {
		return
	}
	d.Note("%s cannot write to %s for %v", n.Name(), files, lasts)
	d.held[n] = true
	d.faultsEnd = max(d.faultsEnd, d.Elapsed()+lasts)
	n.Hold(files)
	d.At(lasts, "release of "+n.Name(), func() {
		delete(d.held, n)
		n.Hold()
	})
}

// invite starts a short fault just before one in rarity schema changes, so that some writes still use the old
// definition after it: a node lags, or its writes wait for the commit log.
func (d *ddlLoad) invite(a *sim.Actor, rarity int) {
	if a.Rand.IntN(rarity) > 0 {
		return
	}
	d.At(0, "fault beside a schema change", func() {
		if d.calm {
			return
		}
		n := d.anyNode()
		d.hold(n, harness.Pick(d.Rand(), harness.MetadataLogFiles, harness.CommitLogFiles, harness.CommitLogFiles),
			d.upTo(1500*time.Millisecond))
		for i, step := range []ddlStep{d.writeWide, d.writeWide, d.moveViewRows} {
			d.once(fmt.Sprint("late writer ", i), d.anyNode(), step)
		}
	})
	d.wait(a, 200*time.Millisecond)
}

// lag keeps a node from learning of schema changes.
func (x *trial) lag(lasts time.Duration) { x.ddl.hold(x.anyNode(), harness.MetadataLogFiles, lasts) }

// once starts a client that sends one request through a node.
func (d *ddlLoad) once(name string, n *sim.Node, step ddlStep) {
	d.busy.Add(1)
	d.Go(fmt.Sprintf("%s at %v", name, d.Elapsed()), func(a *sim.Actor) {
		defer d.busy.Add(-1)
		ctx, cancel := context.WithTimeout(context.Background(), sim.DialTimeout)
		defer cancel()
		c, err := a.Connect(ctx, n)
		if err != nil {
			return
		}
		defer c.Close()
		if n.State() != nil && !d.paused.Load() {
			step(a, c, n)
		}
	})
}

// slowDown gives a node a slow disk.
func (x *trial) slowDown(n *sim.Node, lasts time.Duration) {
	x.inject(slices.Clone(x.Nodes), sim.Fault{Kind: sim.SlowDisk, A: slices.Index(x.Nodes, n), At: x.Elapsed(),
		For: lasts})
}

// heatPartition sends writes to one partition faster than a replica with a slow disk can apply them to a view.
func (x *trial) heatPartition(lasts time.Duration) {
	x.slowDown(x.anyNode(), lasts)
	for i := range 15 {
		x.ddl.once(fmt.Sprint("hot writer ", i), x.anyNode(), x.ddl.writeHot)
	}
}

// congestLeader gives the metadata leader a slow disk, and a queue of changes.
func (x *trial) congestLeader(lasts time.Duration) {
	asked := x.anyNode()
	x.Go(fmt.Sprint("search for the leader at ", x.Elapsed()), func(*sim.Actor) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		var m report.Metadata
		if text, err := asked.Operate(ctx, "/metadata", ""); err != nil || json.Unmarshal([]byte(text), &m) != nil {
			return
		}
		x.At(0, "congestion", func() {
			i := slices.IndexFunc(x.Nodes, func(n *sim.Node) bool { return n.Up() && n.HostID().String() == m.Leader })
			if i < 0 || x.calm {
				return
			}
			x.slowDown(x.Nodes[i], lasts)
			for i := range 8 {
				x.ddl.once(fmt.Sprint("commenter ", i), x.anyNode(), x.ddl.comment)
			}
		})
	})
}

// letSchemaChange gives the schema time to change under faults. It then compares the views and indexes, before later
// statements drop them.
func (x *trial) letSchemaChange() {
	x.RunFor(10 * time.Second)
	x.ddl.paused.Store(true)
	x.calmDown()
	x.ddl.pause()
	x.retry("the comparison of views and indexes", x.ddl.compareDerived)
	x.ddl.paused.Store(false)
}

// truncateBesideSickReplica stalls one node's commit log, and perhaps its metadata. Every QUORUM then needs both other
// replicas, so neither may wait for the sick one before it applies a TRUNCATE.
func (x *trial) truncateBesideSickReplica() {
	x.calmDown()
	x.ddl.pause() // a change of replication would need the sick replica
	x.AwaitStable(5 * time.Minute)
	const writes, pause = 50, 300 * time.Millisecond
	sick := x.anyNode()
	healthy := slices.DeleteFunc(slices.Clone(x.Nodes), func(n *sim.Node) bool { return n == sick })
	sick.Hold(harness.Pick(x.Rand(), []string{harness.CommitLogFiles},
		[]string{harness.CommitLogFiles, harness.MetadataLogFiles})...)
	defer sick.Hold()
	for i := 0; i < writes && !x.T.Failed(); i++ {
		if i%3 == 2 { // its confirmation waits for the sick replica
			x.StartQuery(fmt.Sprint("truncater ", i), x.anyOf(healthy), "TRUNCATE ks.empty", func(string, error) {})
		}
		began := x.Elapsed()
		x.Must(x.anyOf(healthy), helenus.Quorum,
			fmt.Sprintf("DELETE FROM ks.%s WHERE k = %d", insertedTable, -1-i))
		if took := x.Elapsed() - began; took > time.Second {
			x.Errorf("beside the sick %s, a write has waited for %v of virtual time", sick.Name(), took)
		}
		x.RunFor(pause)
	}
	x.ddl.paused.Store(false)
}

// renewBesideCutOffQuorum renews a table while two of its replicas reach only each other, and then writes through them.
// If the renewal has succeeded, they must not acknowledge a write to the old table.
func (x *trial) renewBesideCutOffQuorum() {
	d := x.ddl
	x.calmDown()
	d.pause()
	defer d.paused.Store(false)
	x.AwaitStable(5 * time.Minute)
	table := d.renewed[insertedTable]
	pair, others := x.quorumWithoutMajority()
	if pair == nil || d.latest().Schema.Find("ks", table.name) == nil {
		return
	}
	x.Separate(pair, true)
	x.RunFor(5 * time.Second) // the others elect a leader
	run := func(n *sim.Node, text string) error {
		_, err := x.Query(n, helenus.Quorum, text)
		x.T.Logf("at %v: through %s: %.50s: %.70v", x.Elapsed().Round(time.Millisecond), n.Name(), text, err)
		return err
	}
	began := x.Elapsed()
	d.beginAbsence(table)
	renewal := "TRUNCATE ks." + table.name
	if x.Rand().IntN(4) > 0 {
		if x.Rand().IntN(2) == 0 { // the coordinator of the CREATE learns of the DROP late
			d.hold(others[0], harness.MetadataLogFiles, time.Second)
		}
		x.retry("the DROP", func() error { return run(others[1], "DROP TABLE IF EXISTS ks."+table.name) })
		renewal = strings.Replace(table.create, "TABLE", "TABLE IF NOT EXISTS", 1)
	}
	noteRenewal := func() {
		table.renewal = span{began, x.Elapsed()}
		table.generation = d.latest().Schema.Find("ks", table.name).ID
	}
	// Like a driver, the client tries a second node.
	renewed := run(others[0], renewal) == nil || run(others[1], renewal) == nil
	if renewed {
		noteRenewal()
	}
	x.RunFor(time.Millisecond)
	d.insertThrough(pair, table)
	x.Separate(pair, false)
	x.calmDown()
	if !renewed {
		x.retry("the renewal", func() error { return run(others[0], renewal) })
		x.awaitRecovery()
	}
	if x.T.Failed() {
		return
	}
	if !renewed {
		noteRenewal()
	}
	d.endAbsence(table)
	d.scanThroughFirstNode(table)
}

// quorumWithoutMajority returns two nodes that are a quorum of some range, and the other nodes, which are a majority of
// the voters. It returns nil if there are no such nodes.
func (x *trial) quorumWithoutMajority() (pair, others []*sim.Node) {
	s := x.ddl.latest()
	nodes := slices.Clone(x.Nodes)
	for range 20 {
		x.Rand().Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		pair, others = nodes[:2], nodes[2:]
		isOther := func(n *placement.Node) bool { return n.HostID != pair[0].HostID() && n.HostID != pair[1].HostID() }
		hasPairAsQuorum := func(r placement.RangeReplicas) bool {
			return 2*len(slices.DeleteFunc(slices.Clone(r.Replicas), isOther)) > len(r.Replicas)
		}
		isQuorum := slices.ContainsFunc(s.Placement("ks").Ranges(), hasPairAsQuorum)
		voters := slices.DeleteFunc(slices.Clone(others), func(n *sim.Node) bool { return !s.IsVoter(n.HostID()) })
		if len(others) > 1 && 2*len(voters) > len(s.Voters) && isQuorum {
			return pair, others
		}
	}
	return nil, nil
}

// insertThrough writes a new row of which both nodes are replicas. The clients must be paused.
func (d *ddlLoad) insertThrough(pair []*sim.Node, t *renewedTable) {
	s := pair[0].State()
	for range 1000 {
		k := d.number.Add(1)
		at := s.Partitioner.Token(binary.BigEndian.AppendUint64(nil, uint64(k)))
		if slices.ContainsFunc(pair, func(n *sim.Node) bool { return !s.Placement("ks").Replicates(n.HostID(), at) }) {
			continue
		}
		began := d.Elapsed()
		_, err := d.Query(pair[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.%s (k, v) VALUES (%d, 1)", t.name, k))
		if err == nil {
			t.rows[k] = span{began, d.Elapsed()}
		}
		return
	}
}

// restoreContended restores the table of the lightweight transactions in place, while they go on. The restore point is
// in a pause, so that its rows are known. The table may be truncated or dropped between then and the restore.
func (x *trial) restoreContended() {
	d := x.ddl
	x.calmDown()
	d.pause()
	x.AwaitStable(5 * time.Minute)
	rows, err := d.rowsOf(x.Nodes[0], helenus.All, "SELECT k, v FROM ks."+contendedTable)
	if err != nil { // its CREATE has failed
		d.paused.Store(false)
		return
	}
	values := map[int]string{}
	for _, row := range rows {
		var k int
		var v string
		_, _ = fmt.Sscan(row, &k, &v) // both are numbers
		values[k] = v
	}
	x.stalled = nil
	x.RunJob(x.Nodes[0], "/backup/now", "{}", "")
	r := restoring{x.Cluster}
	at := r.point()
	d.paused.Store(false)
	x.RunFor(archiveSeconds * time.Second)

	table := d.renewed[contendedTable]
	d.beginAbsence(table) // a request that was planned for the replaced table fails, as after a DROP
	end := d.contended.Replace(values)
	d.hold(x.anyOf(x.Nodes[1:]), harness.MetadataLogFiles, x.upTo(4*time.Second))
	r.restore(report.RestoreRequest{Keyspace: "ks", Table: contendedTable, Time: at, Key: x.key})
	restored := x.Nodes[0].State().Epoch
	agreed := x.RunUntil(time.Minute, func() bool { return d.allHave(restored) })
	end(agreed)
	if agreed {
		d.endAbsence(table)
	}
	x.RunFor(2 * time.Second)
}
