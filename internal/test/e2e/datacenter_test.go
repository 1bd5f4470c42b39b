//go:build linux

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
)

// TestDatacenterLost partitions or kills one of two datacenters and then restores it. LOCAL_QUORUM must keep working,
// on both sides of a partition, and levels that need both datacenters must fail immediately. Afterwards all
// acknowledged writes must reach both sides without operator action.
func TestDatacenterLost(t *testing.T) {
	rounds := max(1, ringRounds(t)/4)
	l := registers(t, "'dc1': 3, 'dc2': 3", append(racks("dc1", 3), racks("dc2", 3)...)...)
	west, east := l.nodes[:3], l.nodes[3:]
	faults := []string{"cut off", "killed"}
	if l.net == nil {
		faults = faults[1:]
	} else {
		for _, p := range east { // each datacenter's clients are on its side of the partition
			p.dial = l.guest(0).Dial
		}
	}
	here, there := newLoad(t, helenus.LocalQuorum, 0, west...), newLoad(t, helenus.LocalQuorum, 100000, east...)
	for round := range rounds {
		fault := faults[round%len(faults)]
		here.begin()
		if fault == "cut off" {
			there.begin()
			if err := l.net.Cut(append(l.hosts(east), l.guest(0))...); err != nil {
				t.Fatal(err)
			}
		} else {
			killAll(east)
		}
		began := time.Now()
		awaitLiveness(t, west, east, false)
		t.Logf("round %d: %s, detected after %s", round, fault, time.Since(began).Round(100*time.Millisecond))
		for _, p := range west {
			localOnly(t, p)
		}
		if fault == "cut off" {
			awaitLiveness(t, east, west, false)
			localOnly(t, east[0])
			if err := l.net.Join(append(l.hosts(east), l.guest(0))...); err != nil {
				t.Fatal(err)
			}
		} else {
			startAll(east)
		}
		awaitLiveness(t, west, east, true)
		awaitLiveness(t, east, west, true)
		here.end()
		t.Logf("round %d: clients of dc1: %s", round, here)
		checkAvailability(t, here)
		sides := []struct {
			load *ringLoad
			at   *process
		}{{here, east[round%3]}}
		if fault == "cut off" {
			there.end()
			t.Logf("round %d: clients of dc2: %s", round, there)
			checkAvailability(t, there)
			sides = append(sides, struct {
				load *ringLoad
				at   *process
			}{there, west[round%3]})
		}
		for _, s := range sides {
			s.load.check(s.load.nodes[0], fmt.Sprintf("round %d", round))
			eventually(t, "all writes to reach the other datacenter",
				func() bool { return len(s.load.wrong(s.at)) == 0 })
		}
		delivered(t, l.nodes)
		for _, level := range []helenus.Consistency{helenus.Quorum, helenus.EachQuorum, helenus.All} {
			if err := insertAt(west[0], level); err != nil {
				t.Errorf("%s after recovery: %v", level, err)
			}
		}
	}
	t.Logf("%d rounds, %d writes were acknowledged, none lost", rounds, here.acked.Load()+there.acked.Load())
}

// TestApplicationStartsWithoutVoters kills the datacenter that has most voters. An application that creates its schema
// if needed must then start and serve in the other one: at once, when gossip shows the outage, and on a restarted node.
func TestApplicationStartsWithoutVoters(t *testing.T) {
	l := &lab{t: t, more: faultTimeouts}
	l.begin(append(racks("dc1", 3), racks("dc2", 3)...)...)
	var status report.Metadata
	eventually(t, "five voters with a leader", func() bool {
		status = report.Metadata{}
		return l.nodes[0].call("/metadata", nil, &status) == nil && len(status.Voters) == 5 && status.Leader != ""
	})
	lost, left := l.nodes[:3], l.nodes[3:]
	if len(slices.DeleteFunc(status.Voters, func(v report.Voter) bool { return v.Datacenter != "dc1" })) < 3 {
		lost, left = left, lost
	}
	runApplication(t, l.nodes[0], 0, l.awaitSchema)

	killAll(lost)
	runApplication(t, left[0], 1, nil)
	awaitLiveness(t, left, lost, false)
	runApplication(t, left[1], 2, nil)
	left[2].kill()
	left[2].start()
	awaitLiveness(t, left[2:], left[:2], true)
	runApplication(t, left[2], 3, nil)

	c := left[0].session()
	defer c.Close()
	_, err := c.Query(t.Context(), "CREATE TABLE IF NOT EXISTS app.fresh (k int PRIMARY KEY)")
	if err == nil || !strings.Contains(err.Error(), "nothing was changed") {
		t.Errorf("a real schema change: %v", err)
	}
}

// runApplication connects to a node, ensures its schema, and uses one key at LOCAL_QUORUM and LOCAL_SERIAL. created is
// called once the schema exists. If it is nil, the node must warn that it has used its own copy of the schema.
func runApplication(t *testing.T, p *process, key int32, created func()) {
	t.Helper()
	c := p.session()
	defer c.Close()
	for _, text := range []string{
		"CREATE KEYSPACE IF NOT EXISTS app WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3, 'dc2': 3}",
		"CREATE TYPE IF NOT EXISTS app.address (street text)",
		"CREATE TABLE IF NOT EXISTS app.users (k int PRIMARY KEY, v int, home frozen<address>)",
		"ALTER TABLE app.users ADD IF NOT EXISTS name text",
		"CREATE INDEX IF NOT EXISTS ON app.users (name)",
	} {
		res, err := c.Query(t.Context(), text)
		if err != nil {
			t.Fatalf("start %d: %s: %v", key, text, err)
		}
		if warned := strings.Contains(fmt.Sprint(res.Warnings), "copy of the schema"); warned != (created == nil) {
			t.Errorf("start %d: %s: the warnings are %q", key, text, res.Warnings)
		}
	}
	if created != nil {
		created()
	}
	for _, step := range []struct {
		text  string
		level helenus.Consistency
		want  []byte // the first cell of the result, if there is one
	}{
		{"INSERT INTO app.users (k, v) VALUES (?, 1)", helenus.LocalQuorum, nil},
		{"SELECT v FROM app.users WHERE k = ?", helenus.LocalQuorum, []byte{0, 0, 0, 1}},
		{"UPDATE app.users SET v = 2 WHERE k = ? IF v = 1", helenus.LocalQuorum, []byte{1}},
		{"SELECT v FROM app.users WHERE k = ?", helenus.LocalSerial, []byte{0, 0, 0, 2}},
	} {
		statement, err := c.Prepare(t.Context(), step.text, "")
		if err != nil {
			t.Fatalf("start %d: prepare %s: %v", key, step.text, err)
		}
		req := c.ExecuteRequest(statement, int32Value(key))
		req.Params.Consistency = step.level
		req.Params.Flags |= proto.ParamSerial
		req.Params.Serial = helenus.LocalSerial
		res, err := c.Do(t.Context(), req)
		if err != nil {
			t.Fatalf("start %d: %s: %v", key, step.text, err)
		}
		if step.want == nil {
			continue
		}
		if rows, err := res.All(); err != nil || len(rows) != 1 || !bytes.Equal(rows[0][0], step.want) {
			t.Errorf("start %d: %s returns %v, %v, want %v", key, step.text, rows, err, step.want)
		}
	}
}

// awaitLiveness waits until each of nodes sees all others as up, or all as down.
func awaitLiveness(t *testing.T, nodes, others []*process, alive bool) {
	t.Helper()
	for _, p := range nodes {
		for _, other := range others {
			eventually(t, fmt.Sprintf("the liveness of %s at %s to be %v", other.host, p.host, alive),
				func() bool { return p.sees(other) == alive })
		}
	}
}

func checkAvailability(t *testing.T, l *ringLoad) {
	t.Helper()
	var s tally
	s.add(l)
	s.check(t)
}

// insertAt writes a row that nobody reads.
func insertAt(p *process, level helenus.Consistency) error {
	ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
	defer cancel()
	c, err := p.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	req := c.QueryRequest(insertText, int32Value(-1), int32Value(0), int64Value(1))
	req.Params.Consistency = level
	_, err = c.Do(ctx, req)
	return err
}

// localOnly checks that writes succeed at levels that this datacenter can meet alone, and fail as Unavailable at the
// others.
func localOnly(t *testing.T, p *process) {
	t.Helper()
	for _, tt := range []struct {
		level           helenus.Consistency
		required, alive int
	}{
		{helenus.LocalQuorum, 0, 0},
		{helenus.Three, 0, 0},
		{helenus.Quorum, 4, 3},
		{helenus.EachQuorum, 2, 0},
		{helenus.All, 6, 3},
	} {
		err := insertAt(p, tt.level)
		if tt.required == 0 {
			if err != nil {
				t.Errorf("%s at %s: %v", tt.level, p.host, err)
			}
			continue
		}
		var e *helenus.Error
		if !errors.As(err, &e) || e.Code != helenus.CodeUnavailable || e.Consistency != tt.level ||
			e.Required != tt.required || e.Alive != tt.alive {
			t.Errorf("%s at %s: %#v, want unavailable, %d required, %d alive", tt.level, p.host, err, tt.required,
				tt.alive)
		}
	}
}
