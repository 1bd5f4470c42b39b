package durability

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/token"
)

// application is the workload of TestLiveness whose requests must succeed. The ledger checks what they store.
type application struct {
	*trial
	// strict is set while only the lasting outage is in place, and the nodes have had time to notice it.
	strict atomic.Bool
	// head is the first message in the queue that has not been deleted, and number the last value that was written.
	head, number atomic.Int64
	// required counts the requests that had to succeed, and impossible those that the outage may have failed.
	required, impossible atomic.Int64
}

const (
	// The queue gets so many tombstones per hour that reads would fail after three hours, if old ones counted.
	queueTombstonesMax = 1000
	deletedPerHour     = 400

	applicationKeys = 12
	hourOfGrace     = " WITH gc_grace_seconds = 3600"
)

// replication returns the replication of a keyspace with the given factors. That of dc2 counts only if it exists.
func (x *trial) replication(dc1, dc2 int) string {
	text := fmt.Sprint("'dc1': ", dc1)
	if x.has(twoDatacenters) {
		text += fmt.Sprint(", 'dc2': ", dc2)
	}
	return " WITH replication = {'class': 'NetworkTopologyStrategy', " + text + "}"
}

// schema returns the statements that the application sends whenever it starts.
func (p *application) schema() []string {
	return []string{
		"CREATE KEYSPACE IF NOT EXISTS app" + p.replication(3, 3),
		"CREATE TYPE IF NOT EXISTS app.origin (host text)",
		"CREATE TABLE IF NOT EXISTS app.queue (k int, c int, v int, PRIMARY KEY (k, c))" + hourOfGrace,
		"CREATE TABLE IF NOT EXISTS app.events (k int, c int, v int, PRIMARY KEY (k, c))" + hourOfGrace +
			" AND default_time_to_live = 3600 AND compaction = {'class': 'TimeWindowCompactionStrategy', " +
			"'compaction_window_unit': 'HOURS', 'compaction_window_size': 1}",
		"CREATE TABLE IF NOT EXISTS app.locks (k int PRIMARY KEY, v int)" + hourOfGrace,
		"CREATE TABLE IF NOT EXISTS app.hits (k int PRIMARY KEY, v counter)" + hourOfGrace,
		"CREATE TABLE IF NOT EXISTS app.users (k int PRIMARY KEY, v int, o frozen<origin>)" + hourOfGrace,
		"CREATE INDEX IF NOT EXISTS ON app.users (o)",
		"CREATE MATERIALIZED VIEW IF NOT EXISTS app.users_by_value AS SELECT * FROM app.users " +
			"WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)" + hourOfGrace,
		"CREATE TABLE IF NOT EXISTS app.loaded (k int PRIMARY KEY, v int)" + hourOfGrace,
	}
}

func (x *trial) startApplication() {
	p := &application{trial: x}
	x.application = p
	x.Define(p.schema()...)
	x.Go("application", func(a *sim.Actor) {
		conns := map[*sim.Node]*client.Conn{}
		defer a.CloseAll(conns)
		for isStrict := false; !x.over.Load(); {
			a.Pause = 600 * time.Millisecond
			a.Turn()
			if p.strict.Load() &&
				!isStrict { // a driver's heartbeats would have found those that a power cut has broken
				isStrict = true
				a.CloseAll(conns)
			}
			p.send(a, conns, harness.Pick(a.Rand, x.Nodes...), p.anyRequest(a.Rand))
		}
	})
}

// applicationRequest is a statement of the application, with all that decides whether it must succeed.
type applicationRequest struct {
	text   string
	keys   []int // of the partitions that it uses; a scan has none
	level  helenus.Consistency
	serial helenus.Consistency // of a write with a condition
	// isLed is set for a counter update, which a replica sends on to the others.
	isLed bool
}

func (p *application) anyRequest(r *rand.Rand) applicationRequest {
	k, other := r.IntN(applicationKeys), r.IntN(applicationKeys)
	v := p.number.Add(1)
	levels := []helenus.Consistency{helenus.LocalOne, helenus.One, helenus.LocalQuorum, helenus.LocalQuorum,
		helenus.Quorum, helenus.Quorum, helenus.EachQuorum, helenus.All}
	q := applicationRequest{keys: []int{k}, level: harness.Pick(r, levels...)}
	// A partition keeps to one of the serial levels, because they are not linearizable with each other.
	serial, commit := helenus.Serial, helenus.Quorum
	if k%2 == 0 {
		serial, commit = helenus.LocalSerial, helenus.LocalQuorum
	}
	switch r.IntN(13) {
	case 0:
		q.keys = []int{0}
		q.text = "SELECT c FROM app.queue WHERE k = 0 LIMIT 1"
	case 1:
		q.text = fmt.Sprintf("INSERT INTO app.events (k, c, v) VALUES (%d, %d, 1)", k, -v)
	case 2:
		q.text = fmt.Sprintf("SELECT c FROM app.events WHERE k = %d", k)
	case 3, 4:
		q.level, q.serial = commit, serial
		q.text = fmt.Sprintf("UPDATE app.locks SET v = %d WHERE k = %d IF v != %d", v, k, v)
	case 5:
		q.level = serial
		q.text = fmt.Sprintf("SELECT v FROM app.locks WHERE k = %d", k)
	case 6:
		q.isLed = true
		q.text = fmt.Sprintf("UPDATE app.hits SET v = v + 1 WHERE k = %d", k)
	case 7:
		q.text = fmt.Sprintf("UPDATE app.users SET v = %d, o = {host: 'a'} WHERE k = %d", other, k)
	case 8:
		q.text = fmt.Sprintf("SELECT k FROM app.users_by_value WHERE v = %d", k)
	case 9:
		q.keys = []int{k, other}
		q.text = fmt.Sprintf("BEGIN BATCH UPDATE app.events SET v = 2 WHERE k = %d AND c = %d; "+
			"DELETE FROM app.loaded WHERE k = %d; APPLY BATCH", k, -v, other)
	case 10:
		q.text = fmt.Sprintf("SELECT v FROM app.loaded WHERE k = %d", k)
	case 11:
		q.text = fmt.Sprintf("DELETE FROM app.users WHERE k = %d", k)
	default:
		q.keys = nil
		q.text = harness.Pick(r, "SELECT v FROM app.hits", "SELECT k FROM app.users WHERE o = {host: 'a'}")
	}
	return q
}

// isPossible reports whether the outage leaves a coordinator all that a request needs.
func (p *application) isPossible(n *sim.Node, q applicationRequest) bool {
	if !p.mustServe(n) {
		return false
	}
	addsData := !strings.HasPrefix(q.text, "SELECT") && !strings.HasPrefix(q.text, "DELETE")
	if p.outage.Load().name == fullDisk && !addsData {
		return true
	}

	s := n.State()
	var tokens []token.Token
	for _, k := range q.keys {
		tokens = append(tokens, s.Partitioner.Token(binary.BigEndian.AppendUint32(nil, uint32(k))))
	}
	if q.keys == nil {
		for _, ring := range ringsOf(s.Placement("app")) {
			for _, r := range ring.Ranges() {
				tokens = append(tokens, r.Range.Right)
			}
		}
	}
	return !slices.ContainsFunc(tokens, func(at token.Token) bool {
		senders := []*sim.Node{n}
		if q.isLed {
			replicas := p.nodesOf(s.Placement("app").Replicas(at))
			isUnusable := func(r *sim.Node) bool {
				return !p.outage.Load().canUse(n, r) || r.Options.Datacenter != n.Options.Datacenter
			}
			senders = append(senders, slices.DeleteFunc(replicas, isUnusable)...)
		}
		return slices.ContainsFunc(senders, func(sender *sim.Node) bool {
			return !p.canMeet(sender, "app", at, q.level) || (q.serial != 0 && !p.canMeet(sender, "app", at, q.serial))
		})
	})
}

// send sends a request through a node, and reports whether it has succeeded. It must if it is possible both before and
// afterwards. Few of the other requests are sent, because they may take until their timeout.
func (p *application) send(a *sim.Actor, conns map[*sim.Node]*client.Conn, n *sim.Node, q applicationRequest) bool {
	isRequired := func() bool { return p.strict.Load() && p.isPossible(n, q) }
	wasRequired := isRequired()
	if !n.Up() || (p.strict.Load() && !wasRequired && a.Rand.IntN(4) > 0) {
		return false
	}
	began := p.Elapsed()
	err := fmt.Errorf("%s accepts no connection", n.Name())
	if c := p.Workload.Connection(a, conns, n); c != nil {
		ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
		defer cancel()
		req := c.QueryRequest(q.text)
		req.Params.Consistency = q.level
		if q.serial != 0 {
			req.Params.Flags |= proto.ParamSerial
			req.Params.Serial = q.serial
		}
		_, err = c.Do(ctx, req)
	}
	if !wasRequired || !isRequired() {
		p.impossible.Add(1)
		return err == nil
	}
	p.required.Add(1)
	if err != nil {
		p.Errorf("a request that had enough replicas has failed: %.200s at %s through %s, sent at %v: %v\n%s",
			q.text, q.level, n.Name(), began, err, harness.QuietLog(n.Log()))
	}
	return err == nil
}

// sendEverywhere sends requests through one node of each datacenter that can serve them. Each side of a cut thus goes
// on working.
func (p *application) sendEverywhere(name string, requests ...applicationRequest) {
	for _, dc := range []helenus.Datacenter{"dc1", "dc2"} {
		able := slices.DeleteFunc(p.nodesIn(dc), func(n *sim.Node) bool { return !p.isPossible(n, requests[0]) })
		if len(able) == 0 {
			continue
		}
		n := p.anyOf(able)
		p.Do(name, func(a *sim.Actor) error {
			conns := map[*sim.Node]*client.Conn{}
			defer a.CloseAll(conns)
			for _, q := range requests {
				p.send(a, conns, n, q)
				a.Turn()
			}
			return nil
		})
	}
}

// restart starts the application again: it ensures its schema, which exists already.
func (p *application) restart() {
	var requests []applicationRequest
	for _, text := range p.schema() {
		requests = append(requests, applicationRequest{text: text, keys: []int{}, level: helenus.LocalQuorum})
	}
	p.sendEverywhere("starting application", requests...)
}

// workForAnHour adds an hour's messages to the queue and deletes them again, and writes an hour's events.
func (p *application) workForAnHour() {
	end := int(p.head.Add(deletedPerHour))
	where := func(first, end int) string {
		return " WHERE k = 0 AND c IN (" + harness.Numbers(first, end, ", ") + ")"
	}
	var requests []applicationRequest
	for _, text := range []string{
		"UPDATE app.queue SET v = 1" + where(end-deletedPerHour, end+1),
		"DELETE FROM app.queue" + where(end-deletedPerHour, end),
		"UPDATE app.events SET v = 1" + where(end-deletedPerHour, end),
		"SELECT c FROM app.queue WHERE k = 0 LIMIT 1",
		"SELECT c FROM app.events WHERE k = 0 LIMIT 1",
	} {
		requests = append(requests, applicationRequest{text: text, keys: []int{0}, level: helenus.LocalQuorum})
	}
	p.sendEverywhere("busy application", requests...)
}
