package durability

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
	"helenus/internal/metrics"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestTimedOutWritesStaySettled lets lightweight transactions time out after only their coordinator has accepted them.
// Clients check the outcomes, some before an event and some after it. The results must stay true, also after
// the repairs that finish and purge all rounds.
func TestTimedOutWritesStaySettled(t *testing.T) {
	testenv.NeedLong(t)
	three, four := sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, sim.Layout{Nodes: 4, Settings: harness.RoomyLog}
	for _, test := range []struct {
		name   string
		layout sim.Layout
		before func(x *timedOut) // runs between the earlier rounds and the writes; may be nil
		event  func(x *timedOut)
	}{
		{"power cut", four, nil, func(x *timedOut) {
			for _, n := range x.Nodes {
				x.CutPower(n)
			}
			clear(x.Conns)
			x.RestartAndWait(x.Nodes...)
		}},
		{"repair", three, nil, (*timedOut).repair},
		{"earlier rounds are purged", three, (*timedOut).purgeRounds, (*timedOut).purgeRounds},
		{"join", three, nil, func(x *timedOut) {
			x.AddNode()
			x.AwaitStable(time.Minute)
		}},
		{"decommission", four, nil, func(x *timedOut) {
			leaves := x.Nodes[3]
			x.TryJob(leaves, "/decommission", "{}")
			x.RunUntil(time.Minute, func() bool { return len(x.via.State().Nodes) == 3 })
			x.StopRemoved(leaves)
			x.AwaitStable(time.Minute)
		}},
		{"replacement", three, nil, func(x *timedOut) {
			lost := x.Nodes[2]
			x.LoseAll(lost)
			x.Replace(lost, false)
			x.AwaitStable(time.Minute)
		}},
		{"more replicas", sim.Layout{Nodes: 5, Settings: harness.RoomyLog}, nil, func(x *timedOut) { x.setFactor(5) }},
		{"fewer replicas", three, nil, func(x *timedOut) { x.setFactor(2) }},
		{"one replica and three again", three, nil, func(x *timedOut) {
			x.setFactor(1)
			x.setFactor(3)
		}},
		{"LOCAL_SERIAL", sim.Layout{Nodes: 6, Datacenters: 2, Settings: harness.RoomyLog},
			nil, (*timedOut).repair},
		{"restore", three, (*timedOut).enableBackup, (*timedOut).checkRestores},
	} {
		t.Run(test.name, func(t *testing.T) {
			harness.Run(t, testenv.Seed(1), test.layout, func(r *harness.Cluster) {
				x := newTimedOut(r, test.layout.Datacenters > 1)
				if test.before != nil {
					test.before(x)
				}
				x.timeOut()
				x.check(x.keys[:len(x.keys)/2])
				test.event(x)
				x.check(x.keys[len(x.keys)/2:])
				x.wantReported("after the event")
				x.wantQuietReads()
				x.repair()
				x.wantReported("after a repair")
				x.purgeRounds()
				x.wantReported("after the rounds were purged")
			})
		})
	}
}

// timedOut is one case of TestTimedOutWritesStaySettled.
type timedOut struct {
	*harness.Cluster
	serial   helenus.Consistency
	via      *sim.Node         // coordinates the writes, and is a replica of all keys
	checker  *sim.Node         // coordinates the checks
	keys     []string          // every other one has an earlier round
	reported map[string]string // by key, the value that its check has found
	skew     time.Duration     // of all clocks
}

// The values of a key.
const (
	noValue       = "null"
	earlierValue  = "1"
	timedOutValue = "2"
)

func newTimedOut(r *harness.Cluster, local bool) *timedOut {
	x := &timedOut{Cluster: r, serial: helenus.Serial, via: r.Nodes[0], checker: r.Nodes[1],
		reported: map[string]string{}}
	if local {
		x.serial = helenus.LocalSerial
		x.checker = r.Nodes[2]
	}
	x.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
	s := x.via.State()
	for i := 0; len(x.keys) < 32; i++ {
		if key := fmt.Sprint("k", i); s.Placement("ks").Replicates(x.via.HostID(), s.Partitioner.Token([]byte(key))) {
			x.keys = append(x.keys, key)
		}
	}
	for i := 1; i < len(x.keys); i += 2 {
		x.value(x.via, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES ('%s', %s) IF NOT EXISTS", x.keys[i], earlierValue))
	}
	return x
}

// sendAs runs a serial read or a conditional write, and returns the value that it has found.
func (x *timedOut) sendAs(a *sim.Actor, n *sim.Node, text string) (string, error) {
	res, err := x.Request(a, n, func(req *proto.Request) {
		req.Params.Consistency = helenus.LocalQuorum
		req.Params.Serial = x.serial
		req.Params.Flags |= proto.ParamSerial
		if strings.HasPrefix(text, "SELECT") {
			req.Params.Consistency = x.serial
		}
	}, text)
	if err != nil {
		return "", fmt.Errorf("%s through %s: %w", text, n.Name(), err)
	}
	line, err := harness.FormatRows(res)
	if value := strings.TrimSpace(strings.TrimPrefix(line, "false")); value != "" {
		return value, err
	}
	return noValue, err
}

func (x *timedOut) value(n *sim.Node, text string) (value string) {
	x.Do("client", func(a *sim.Actor) (err error) {
		value, err = x.sendAs(a, n, text)
		return err
	})
	return value
}

func selectValue(key string) string { return fmt.Sprintf("SELECT v FROM ks.t WHERE k = '%s'", key) }

func failingCondition(key string) string {
	return fmt.Sprintf("DELETE FROM ks.t WHERE k = '%s' IF v = -1", key)
}

// timeOut sends a write for each key, and loses its proposals to all other nodes. The checker does not even get the
// PREPARE, so that often just one other replica knows of the write.
func (x *timedOut) timeOut() {
	const delay, inFlightMax = 200 * time.Millisecond, 8 // the limit of a connection
	for first := 0; first < len(x.keys); first += inFlightMax {
		for _, key := range x.keys[first : first+inFlightMax] {
			x.Must(x.via, helenus.All, selectValue(key)) // opens the connections
		}
		x.Network().Cut(x.via.Host(), x.checker.Host(), true)
		x.DelayTo(x.via, delay)
		x.At(delay*3/4, "interruption", func() { x.Mute(x.via) })
		var ended atomic.Int32
		for i := first; i < first+inFlightMax; i++ {
			text := fmt.Sprintf("UPDATE ks.t SET v = %s WHERE k = '%s' IF v = %s", timedOutValue, x.keys[i],
				[]string{noValue, earlierValue}[i%2])
			x.Go("writer of "+x.keys[i], func(a *sim.Actor) {
				defer ended.Add(1)
				_, err := x.sendAs(a, x.via, text)
				if e, ok := errors.AsType[*helenus.Error](err); !ok || e.Code != helenus.CodeCASUnknown {
					x.Errorf("%s: got %v, want an unknown outcome", text, err)
				}
			})
		}
		x.RunUntil(time.Minute, func() bool { return ended.Load() == inFlightMax })
		x.DelayTo(x.via, 0)
		x.Unmute(x.via, true)
		x.RunFor(5 * time.Second)
	}
}

// check asks for the outcomes of some writes, by serial reads and by conditions. Their coordinator responds last, so
// that it is in no majority unless one needs it.
func (x *timedOut) check(keys []string) {
	x.Network().SetLink(x.via.Host(), x.checker.Host(), &sim.Link{Delay: 20 * time.Millisecond})
	defer x.Network().SetLink(x.via.Host(), x.checker.Host(), nil)
	absent := 0
	for i, key := range keys {
		x.reported[key] = x.value(x.checker, []func(string) string{selectValue, failingCondition}[i/2%2](key))
		if x.reported[key] != timedOutValue {
			absent++
		}
	}
	x.T.Logf("%d of %d writes were reported absent", absent, len(keys))
	if len(x.reported) == len(keys) && absent < len(keys) {
		x.Errorf("the first checks have found writes that only their coordinator had: %v", x.reported)
	}
}

// wantReported checks that the values are those that were reported, for the node that has accepted the writes.
func (x *timedOut) wantReported(when string) {
	var wrong []string
	for _, key := range x.keys {
		for _, text := range []string{failingCondition(key), selectValue(key)} {
			if got := x.value(x.via, text); got != x.reported[key] {
				wrong = append(wrong, fmt.Sprintf("%s was reported as %s, and is %s", key, x.reported[key], got))
				break
			}
		}
	}
	if len(wrong) > 0 {
		x.Errorf("%s, %d keys have changed: %s", when, len(wrong), strings.Join(wrong, "; "))
	}
}

// wantQuietReads checks that serial reads propose nothing once each key has been read.
func (x *timedOut) wantQuietReads() {
	readAll := func() (proposals int) {
		before := x.proposalsHandled()
		for _, key := range x.keys {
			x.value(x.checker, selectValue(key))
		}
		x.RunFor(time.Second)
		return x.proposalsHandled() - before
	}
	readAll()
	if proposals := readAll(); proposals > 0 {
		x.Errorf("repeated serial reads have sent %d proposals", proposals)
	}
}

func (x *timedOut) proposalsHandled() (count int) {
	for _, n := range x.Nodes {
		all := n.Metrics().Metrics()
		i := slices.IndexFunc(all, func(m metrics.Metric) bool { return m.Name == "messages_handled" })
		all[i].Read(func(v metrics.Value) {
			if v.Labels[0] == "PAXOS_PROPOSAL" {
				count += int(v.Number)
			}
		})
	}
	return count
}

func (x *timedOut) repair() { x.RepairAt(x.skew) }

// purgeRounds runs a repair whose time is after all rounds so far, and another one that deletes them.
func (x *timedOut) purgeRounds() {
	for range 2 {
		x.skew += 2 * time.Hour
		x.repair()
	}
}

func (x *timedOut) setFactor(factor int) {
	x.RunJob(x.via, "/replication", fmt.Sprintf(`{"keyspace": "ks", "factors": "dc1:%d"}`, factor), "")
	x.AwaitStable(time.Minute)
}

func (x *timedOut) enableBackup() {
	x.Operate(x.via, "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
	x.RunJob(x.via, "/backup/now", "{}", "")
}

// checkRestores restores the current time from the backups of each majority that includes the writes' coordinator.
func (x *timedOut) checkRestores() {
	r := restoring{x.Cluster}
	at := r.point()
	x.RunFor(15 * time.Second) // until the logs are archived
	for _, without := range x.Others(x.via) {
		url, table := harness.RestoreURL+"-without-"+without.Name(), "without_"+without.Name()
		x.Objects.Copy(harness.RestoreURL, url, func(name string) bool {
			return !strings.Contains(name, without.HostID().String())
		})
		r.restore(report.RestoreRequest{From: url, Keyspace: "ks", Table: "t", As: table, Time: at})
		for _, key := range x.keys[:len(x.reported)] {
			x.Want(x.via, helenus.All, fmt.Sprintf("SELECT v FROM ks.%s WHERE k = '%s'", table, key),
				strings.TrimPrefix(x.reported[key], noValue))
		}
	}
}
