package replication

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/pause"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// The simulation has no model of the CPU. These tests give a cluster a capacity by limiting the bandwidth between its
// nodes, and assert the counts that make an overload collapse: timeouts, and the hints that follow from them.

// overloadSettings leave enough memory for the requests, so that they are not limited by that.
var overloadSettings = sim.WithSettings(harness.RoomyLog, "memory_limit", "1GiB", "memtable_heap_space", "8MiB")

// traffic is a load whose statements have one number each, which differs for each of them.
type traffic struct {
	statement string
	level     helenus.Consistency
	through   []*sim.Node

	mu                          sync.Mutex
	next                        int
	succeeded, rejected, failed []int // the numbers
	failure                     error
	slowest                     time.Duration
}

// trafficCounts are the outcomes of some statements.
type trafficCounts struct{ succeeded, rejected, failed int }

func (t *traffic) counts() trafficCounts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return trafficCounts{len(t.succeeded), len(t.rejected), len(t.failed)}
}

func (t *traffic) send(conns []*client.Conn) {
	t.mu.Lock()
	number := t.next
	t.next++
	t.mu.Unlock()

	c := conns[number%len(conns)]
	req := c.QueryRequest(fmt.Sprintf(t.statement, number))
	req.Params.Consistency = t.level
	req.Params.Flags |= proto.ParamTimestamp // as drivers do; the node's own timestamps wait for a slow disk
	req.Params.Timestamp = helenus.Timestamp(time.Now().UnixMicro())
	began := time.Now()
	_, err := c.Do(context.Background(), req)

	t.mu.Lock()
	defer t.mu.Unlock()
	t.slowest = max(t.slowest, time.Since(began))
	switch {
	case err == nil:
		t.succeeded = append(t.succeeded, number)
	case harness.HasCode(err, helenus.CodeOverloaded):
		t.rejected = append(t.rejected, number)
	default:
		t.failed = append(t.failed, number)
		t.failure = err
	}
}

// runTraffic connects, calls load, and waits for what that has started. It returns the outcomes until load has
// returned, and those of all statements.
func runTraffic(r *harness.Cluster,
	t *traffic,
	load func(send func(), all *sync.WaitGroup),
) (inTime, total trafficCounts) {
	since := func(before trafficCounts) trafficCounts {
		c := t.counts()
		return trafficCounts{c.succeeded - before.succeeded, c.rejected - before.rejected, c.failed - before.failed}
	}
	before := t.counts()
	r.Do("traffic", func(*sim.Actor) error {
		var conns []*client.Conn
		for _, n := range t.through {
			c, err := client.Connect(
				context.Background(),
				n.Address(),
				client.Config{Dial: n.Dial, InFlightMax: 1 << 14},
			)
			if err != nil {
				return err
			}
			defer c.Close()
			conns = append(conns, c)
		}

		var all sync.WaitGroup
		load(func() { t.send(conns) }, &all)
		inTime = since(before)
		all.Wait()
		return nil
	})
	return inTime, since(before)
}

// offer sends statements at a fixed rate.
func offer(r *harness.Cluster, t *traffic, perSecond int, lasts time.Duration) (inTime, total trafficCounts) {
	return runTraffic(r, t, func(send func(), all *sync.WaitGroup) {
		for range perSecond * int(lasts/time.Second) {
			all.Go(send)
			pause.For(context.Background(), time.Second/time.Duration(perSecond))
		}
	})
}

// saturate keeps a number of statements in flight.
func saturate(r *harness.Cluster, t *traffic, inFlight int, lasts time.Duration) (inTime, total trafficCounts) {
	return runTraffic(r, t, func(send func(), all *sync.WaitGroup) {
		end := time.Now().Add(lasts)
		for range inFlight {
			all.Go(func() {
				for time.Now().Before(end) {
					send()
				}
			})
		}
		pause.For(context.Background(), lasts)
	})
}

// wantsLedger checks that the table ks.b has the key of each write that succeeded, and of none that was rejected.
func wantsLedger(r *harness.Cluster, t *traffic) {
	stored := map[string]bool{}
	for _, k := range r.SortedRows("SELECT k FROM ks.b") {
		stored[k] = true
	}
	isStored := func(number int) bool { return stored[fmt.Sprint(number)] }
	if i := slices.IndexFunc(t.succeeded, func(n int) bool { return !isStored(n) }); i >= 0 {
		r.Errorf("write %d was acknowledged, and is lost", t.succeeded[i])
	}
	if i := slices.IndexFunc(t.rejected, isStored); i >= 0 {
		r.Errorf("write %d was rejected, and is stored", t.rejected[i])
	}
}

const overloadInsert = "INSERT INTO ks.b (k, c, v) VALUES (%d, 0, 1)"

// TestOverloadDoesNotCollapse offers three times the capacity, and then less than the capacity.
func TestOverloadDoesNotCollapse(t *testing.T) {
	const (
		lasts = 20 * time.Second
		// A flood begins with the three idle windows of 64 places. These nodes are so small that those writes alone
		// can take longer than the timeout.
		onset          = 5 * time.Second
		onsetErrorsMax = 3 * 64
		// The view updates of those writes take up to another write timeout, and their hints a second to be stored.
		viewsLag = 3 * time.Second
	)
	// The rows do not compress, and are large enough for links that pass the nodes' periodic messages of about 20 KB
	// within an eighth of the write timeout. Otherwise each of those would make a replica slow, and cause hints.
	pad := make([]byte, 1500)
	_, _ = rand.NewChaCha8([32]byte{}).Read(pad) // never fails
	insert := fmt.Sprintf("INSERT INTO ks.b (k, c, v, pad) VALUES (%%d, 0, 1, %#x)", pad)

	for _, kind := range []struct {
		name, statement string
		level           helenus.Consistency
		hasView, kills  bool
	}{
		{name: "plain", statement: insert, level: helenus.Quorum},
		{name: "one", statement: insert, level: helenus.One},
		{name: "view", statement: insert, level: helenus.Quorum, hasView: true},
		{name: "view and kill", statement: insert, level: helenus.Quorum, hasView: true, kills: true},
		{name: "batch", level: helenus.Quorum,
			statement: "BEGIN BATCH " + insert + "; UPDATE ks.r SET v = 1 WHERE k = '%[1]d'; APPLY BATCH"},
		{name: "lwt", statement: insert + " IF NOT EXISTS", level: helenus.Quorum},
	} {
		t.Run(kind.name, func(t *testing.T) {
			if kind.name != "batch" {
				testenv.NeedLong(t)
			}
			layout := sim.Layout{Nodes: 3, Settings: overloadSettings}
			if kind.kills {
				layout.Nodes++
			}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				r.Define(harness.CreateBase, "ALTER TABLE ks.b ADD pad blob")
				if kind.hasView {
					r.Define(harness.CreateView)
					r.AwaitSameView()
				}
				r.SetAllLinks(&sim.Link{Delay: time.Millisecond, BytesPerSecond: 160 << 10})
				load := &traffic{statement: kind.statement, level: kind.level, through: r.Nodes[:3]}

				const measures = 5 * time.Second
				saturate(r, load, 24, measures) // at first, views and the replicas beyond the level may fall behind
				measured, _ := saturate(r, load, 24, measures)
				capacity := measured.succeeded / int(measures/time.Second)

				victim := r.Nodes[len(r.Nodes)-1]
				if kind.kills {
					r.At(lasts/2, "kill", func() { r.Kill(victim) })
				}
				var atOnset, hints int
				hintsFrom := onset
				if kind.hasView {
					hintsFrom += viewsLag
				}
				r.At(onset, "onset", func() { atOnset = load.counts().failed })
				r.At(hintsFrom, "hints", func() { hints = r.SumMetric("hints_stored") })
				inTime, total := offer(r, load, 3*capacity, lasts)
				hints = r.SumMetric("hints_stored") - hints
				t.Logf("capacity %d per second: %+v, %d errors at the onset, %d hints later", capacity, total, atOnset,
					hints)

				if kind.kills {
					r.RestartAndWait(victim)
				} else if atOnset > onsetErrorsMax || total.failed > atOnset || hints > total.succeeded/200 {
					r.Errorf("the overload has caused %d errors at its onset, and then %d errors and %d hints: %v",
						atOnset, total.failed-atOnset, hints, load.failure)
				}
				if want := capacity * int(lasts/time.Second) * 7 / 10; inTime.succeeded < want || total.rejected == 0 {
					r.Errorf("%d writes have succeeded and %d were rejected; want at least %d successes",
						inTime.succeeded, total.rejected, want)
				}

				offer(r, load, capacity*6/10, 10*time.Second)
				if _, after := offer(r, load, capacity*6/10, 5*time.Second); after.rejected+after.failed > 0 {
					r.Errorf("10 s after the overload: %+v: %v", after, load.failure)
				}

				r.SetAllLinks(nil)
				r.AwaitEmptyQueues(2 * time.Minute)
				wantsLedger(r, load)
				if kind.hasView {
					r.AwaitSameView()
				}
			})
		})
	}
}

// TestLaggingReplicaHoldsNobodyBack compares a batch job at LOCAL_QUORUM on healthy nodes with the same job beside a
// fault.
func TestLaggingReplicaHoldsNobodyBack(t *testing.T) {
	const (
		inFlight = 300
		lasts    = 4 * time.Second
	)
	local := sim.Link{Delay: 50 * time.Millisecond} // limits the rate, and with it the cost of the test
	for name, fault := range map[string]func(r *harness.Cluster, near, far []*sim.Node){
		"paused, batches": func(_ *harness.Cluster, near, _ []*sim.Node) { near[2].Pause(true) },
		"paused":          func(_ *harness.Cluster, near, _ []*sim.Node) { near[2].Pause(true) },
		"slow": func(r *harness.Cluster, near, _ []*sim.Node) {
			r.SetLinks(near[2], near[:2], &sim.Link{Delay: local.Delay, BytesPerSecond: 16 << 10})
		},
		"distant": func(r *harness.Cluster, near, far []*sim.Node) {
			for _, n := range near {
				r.SetLinks(n, far, &sim.Link{Delay: 300 * time.Millisecond})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "slow" {
				testenv.NeedLong(t)
			}
			layout := sim.Layout{Nodes: 3, Settings: overloadSettings}
			if name == "distant" {
				layout.Nodes, layout.Datacenters = 6, 2
			}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				r.Define(harness.CreateBase)
				isFar := func(n *sim.Node) bool { return slices.Index(r.Nodes, n)%max(layout.Datacenters, 1) != 0 }
				near := slices.DeleteFunc(slices.Clone(r.Nodes), isFar)
				far := slices.DeleteFunc(slices.Clone(r.Nodes), func(n *sim.Node) bool { return !isFar(n) })
				r.SetAllLinks(&local)
				load := &traffic{statement: overloadInsert, level: helenus.LocalQuorum, through: near[:2]}
				keeps := 90 // percent
				if name == "paused, batches" {
					load.statement = "BEGIN BATCH " + overloadInsert + "; UPDATE ks.r SET v = 1 WHERE k = '%[1]d'; APPLY BATCH"
					keeps = 60 // each waits for the second batchlog node for as long as for the first
				}

				healthy, _ := saturate(r, load, inFlight, lasts)
				fault(r, near, far)
				faulty, total := saturate(r, load, inFlight, lasts)
				if faulty.succeeded < healthy.succeeded*keeps/100 || total.rejected+total.failed > 0 {
					r.Errorf("%d writes have succeeded on healthy nodes, and then %+v", healthy.succeeded, total)
				}
				if leftOut := r.SumMetric("slow_replica_hints"); (leftOut > 0) != (name != "distant") {
					r.Errorf("%d writes were not sent to a slow replica", leftOut)
				}

				near[2].Pause(false)
				r.SetAllLinks(nil)
				r.RunFor(10 * time.Second)
				r.AwaitEmptyQueues(2 * time.Minute)
				r.Want(near[2], helenus.LocalOne, "SELECT count(*) FROM ks.b", fmt.Sprint(len(load.succeeded)))
			})
		})
	}
}

// TestSilentReplicaStopsOnlyItsOwnRequests pauses a node whose partitions have no other replica. A client sends
// more requests for those partitions than a window has places, and some for the partitions of a healthy node.
func TestSilentReplicaStopsOnlyItsOwnRequests(t *testing.T) {
	for name, statement := range map[string]string{
		"writes":       "UPDATE ks.r SET v = %%d WHERE k = '%s'",
		"counters":     "UPDATE ks.n SET n = n + %%d WHERE k = '%s'",
		"lwt":          "UPDATE ks.r SET v = %%d WHERE k = '%s' IF EXISTS",
		"reads":        "SELECT v FROM ks.r WHERE k = '%s' LIMIT 1%%d",
		"serial reads": "SELECT v FROM ks.r WHERE k = '%s' LIMIT 1%%d",
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 1, Settings: overloadSettings}, func(r *harness.Cluster) {
				r.Define("CREATE TABLE ks.n (k text PRIMARY KEY, n counter)")
				coordinator := r.Nodes[0]
				other, paused := r.Nodes[1], r.Nodes[2]
				level, burst := helenus.One, 1
				switch name {
				case "serial reads":
					level = helenus.Serial
				case "reads":
					burst = 4 // their window is larger
				}
				toKey := func(key string) *traffic {
					return &traffic{level: level, through: r.Nodes[:1], statement: fmt.Sprintf(statement, key)}
				}
				healthy := toKey(r.KeysOf(1, other)[0])
				var doomed []*traffic // transactions on one key would wait for each other, without places
				for _, key := range r.KeysOf(200, paused) {
					doomed = append(doomed, toKey(key))
				}
				paused.Pause(true)

				r.Do("client", func(*sim.Actor) error {
					config := client.Config{Dial: coordinator.Dial, InFlightMax: 1 << 14}
					c, err := client.Connect(context.Background(), coordinator.Address(), config)
					if err != nil {
						return err
					}
					defer c.Close()

					var all sync.WaitGroup
					defer all.Wait()
					for i := range 2400 {
						for range burst {
							all.Go(func() { doomed[i%len(doomed)].send([]*client.Conn{c}) })
						}
						if i%16 == 0 {
							all.Go(func() { healthy.send([]*client.Conn{c}) })
						}
						pause.For(context.Background(), 1250*time.Microsecond)
					}
					return nil
				})
				paused.Pause(false)

				if got := healthy.counts(); got.rejected+got.failed > 0 || healthy.slowest > time.Second {
					r.Errorf("the requests to the healthy node: %+v, and one took %v: %v", got, healthy.slowest,
						healthy.failure)
				}
				got := doomed[0].counts()
				if got.succeeded > 0 || got.failed == 0 || (name == "writes" && got.rejected == 0) {
					r.Errorf("the requests to the paused node: %+v: %v", got, doomed[0].failure)
				}
			})
		})
	}
}

// TestHintsGiveWayToClients delivers hints over links that they would fill for many seconds, beside a load of half
// their capacity.
func TestHintsGiveWayToClients(t *testing.T) {
	testenv.NeedLong(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: overloadSettings}, func(r *harness.Cluster) {
		r.Define(harness.CreateBase)
		keeper, returning := r.Nodes[0], r.Nodes[2]
		r.Operate(keeper, "/hints/settings", `{"paused": true}`)
		r.KillAndWait(returning)
		load := &traffic{statement: overloadInsert, level: helenus.Quorum, through: r.Nodes[:1]}
		offer(r, load, 1000, 5*time.Second)
		r.RestartAndWait(returning)
		r.RunFor(10 * time.Second)

		r.SetAllLinks(&sim.Link{Delay: time.Millisecond, BytesPerSecond: 24 << 10})
		r.Operate(keeper, "/hints/settings", `{"paused": false}`)
		load.level = helenus.All
		if _, total := offer(r, load, 120, 15*time.Second); total.failed > 0 || load.slowest > time.Second {
			r.Errorf("beside the hints: %+v, and one write took %v: %v", total, load.slowest, load.failure)
		}
		if delivered := r.SumMetric("hints_delivered"); delivered < 500 {
			r.Errorf("%d of %d hints were delivered beside the load", delivered, r.SumMetric("hints_stored"))
		}
		r.AwaitEmptyQueues(2 * time.Minute)
	})
}

// TestSlowDiskHoldsBackNoCachedRead fills the window for writes, on the connection that also sends reads.
func TestSlowDiskHoldsBackNoCachedRead(t *testing.T) {
	// A commit log that is full blocks the connection's reader, whatever the windows do.
	settings := sim.WithSettings(overloadSettings, "commitlog_segment_size", "2MiB", "commitlog_total_space", "16MiB")
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 2, Settings: settings}, func(r *harness.Cluster) {
		r.Define(harness.CreateBase)
		for _, n := range r.Nodes {
			n.SetDiskDelay(time.Second)
		}
		writes := &traffic{statement: overloadInsert, level: helenus.All}
		reads := &traffic{statement: "SELECT v FROM ks.r WHERE k = '%d'", level: helenus.All}

		r.Do("client", func(*sim.Actor) error {
			c, err := client.Connect(context.Background(), r.Nodes[0].Address(), client.Config{Dial: r.Nodes[0].Dial})
			if err != nil {
				return err
			}
			defer c.Close()
			var all sync.WaitGroup
			defer all.Wait()
			for end := time.Now().Add(6 * time.Second); time.Now().Before(end); {
				for range 6 {
					all.Go(func() { writes.send([]*client.Conn{c}) })
				}
				reads.send([]*client.Conn{c})
				pause.For(context.Background(), 20*time.Millisecond)
			}
			return nil
		})

		if got := reads.counts(); got.rejected+got.failed > 0 || reads.slowest > 100*time.Millisecond {
			r.Errorf("the reads: %+v, and one took %v", got, reads.slowest)
		}
		if got := writes.counts(); got.rejected == 0 {
			r.Errorf("the writes were not overloaded: %+v", got)
		}
	})
}
