package operations

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/balance"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// balancing sends a balance request to a node's admin API and decodes the response.
func balancing(r *harness.Cluster, n *sim.Node, path, body string) (out report.Balancing) {
	r.Do("operator", func(*sim.Actor) error {
		text, err := n.Operate(context.Background(), path, body)
		if err == nil {
			err = json.Unmarshal([]byte(text), &out)
		}
		return err
	})
	return out
}

// TestBalanceSurvivesLeaderCrash kills the node that leads a balance run. The run must still end with a balanced ring,
// and lose no acknowledged write.
func TestBalanceSurvivesLeaderCrash(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 5, Racks: 1}, func(r *harness.Cluster) {
			r.StartClients(3, r.Elapsed()+40*time.Second)
			r.RunFor(3 * time.Second)
			const run = `{"goal": "{}"}`
			begun := balancing(r, r.Nodes[0], "/balance/run", run)
			if begun.Planned == 0 || begun.State != report.BalanceRunning {
				r.Errorf("%+v", begun)
			}
			var leader *sim.Node
			r.RunUntil(time.Minute, func() bool {
				s := r.Nodes[0].State()
				for _, n := range r.Nodes {
					if step := harness.BalanceRun(n).Step; s.Movement != nil && step != nil &&
						step.By == n.Options.Address {
						leader = n
					}
				}
				return leader != nil
			})
			if leader == nil {
				r.Errorf("no move started")
				return
			}
			leader.Crash(leader.Disk().Kill())
			r.RunFor(5 * time.Second)
			r.Restart(leader)
			var end report.Balancing
			r.RunUntil(3*time.Minute, func() bool {
				end = harness.BalanceRun(r.Nodes[0])
				return end.State == report.BalanceDone || end.State == report.BalanceFailed
			})
			if end.State != report.BalanceDone || end.Moves != begun.Planned {
				r.Errorf("%d moves were planned, but the run ended as %+v", begun.Planned, end)
			}
			if again := balancing(r, r.Nodes[0], "/balance/run", run); again.Planned != 0 {
				r.Errorf("the ring is not balanced: %+v", again)
			}
			r.AwaitStable(time.Minute)
			r.SettleAndCheck(false)
		})
	}
}

// inSkewedCluster runs a test on four nodes with sequential keys, all of which are on the same two nodes.
func inSkewedCluster(t *testing.T, test func(r *harness.Cluster)) {
	settings := sim.WithSettings(harness.RoomyLog, "partitioner", "ByteOrderedPartitioner", "auto_cleanup", "false")
	harness.Run(t, 1, sim.Layout{Nodes: 4, Replicas: 2, Settings: settings}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
		r.InsertBlobs("ks.bulk", 0, 200, 1<<10)
		for _, n := range r.Nodes {
			r.Operate(n, "/flush", "{}")
		}
		r.Operate(r.Nodes[0], "/balance/goal", `{"bytes_min": 1}`)
		test(r)
	})
}

// shares returns each node's measured bytes as a multiple of the mean, by host ID.
func shares(r *harness.Cluster) map[string]float64 {
	nodes := harness.Admin[report.RingLoad](r, r.Nodes[0], "/balance/load", "").Nodes
	mean := 0.0
	out := map[string]float64{}
	for _, n := range nodes {
		mean += float64(n.Bytes) / float64(len(nodes))
	}
	for _, n := range nodes {
		out[n.HostID] = float64(n.Bytes) / mean
	}
	if len(out) != len(r.Nodes) || mean*float64(len(nodes)) > 2*200*1200 {
		r.Errorf("the measurement lacks a node, or includes data that awaits cleanup: %+v", nodes)
	}
	return out
}

func TestAutomaticBalancing(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.RunFor(time.Minute)
		r.AdminContains(n, "/status", "", `"skew"`)
		r.AdminContains(n, "/doctor", "", "times its share of bytes", "ctl balance run")
		r.KillAndWait(r.Nodes[3])
		r.Operate(n, "/balance/goal", `{"automatic": true, "after_seconds": 240, "budget_bytes": 10000000}`)
		r.RunFor(time.Minute)
		r.AdminContains(n, "/balance/goal", "", "the skew must last until")
		r.RestartAndWait(r.Nodes[3])
		r.RunFor(45 * time.Second)
		r.AdminContains(n, "/balance/goal", "", "the skew must last until")
		if !r.RunUntil(10*time.Minute, func() bool { return harness.BalanceRun(n).State == report.BalanceDone }) {
			r.Errorf("the run has not finished: %+v", harness.BalanceRun(n))
		}
		for _, m := range harness.BalanceRun(n).Done {
			if e := m.Effect; e.Actual == nil || math.Abs(*e.Actual-e.Predicted) > 0.05 {
				r.Errorf("move %d: %+v", m.N, e)
			}
		}
		// A run omits the moves in which a node would regain data. On this ring they are left to the next day's.
		first := harness.BalanceRun(n).Started.Unix()
		r.JumpTo(25 * time.Hour)
		hasRunAgain := func() bool {
			return harness.BalanceRun(n).Started.Unix() != first && harness.BalanceRun(n).State.Over()
		}
		r.RunUntil(10*time.Minute, hasRunAgain)
		for host, share := range shares(r) {
			if math.Abs(share-1) > 0.1 {
				r.Errorf("%s has %.2f times its share", host, share)
			}
		}
		r.RunFor(time.Minute)
		if text := harness.JSON(harness.Admin[report.Diagnosis](r, n, "/doctor", "")); strings.Contains(text,
			"ctl balance") {
			r.Errorf("the doctor objects to the balanced ring: %s", text)
		}
	})
}

// TestTopologyChangeWaitsForAutomaticMove decommissions a node while an automatic move is streaming.
func TestTopologyChangeWaitsForAutomaticMove(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[3]
		r.Throttle("8KiB/s")
		r.Operate(n, "/balance/goal", `{"automatic": true, "after_seconds": 1, "budget_bytes": 10000000}`)
		if !r.RunUntil(time.Minute, func() bool { return n.State().Movement != nil }) {
			r.Errorf("no move has started")
		}
		r.RunJob(n, "/decommission", "{}", "")
		r.StopRemoved(n)
		r.RunUntil(5*time.Minute, func() bool { return harness.BalanceRun(r.Nodes[0]).State.Over() })
		if got := r.Count(r.Nodes[0], helenus.All, "SELECT k FROM ks.bulk"); got != 200 {
			r.Errorf("%d of 200 rows remain", got)
		}
	})
}

func TestJoinTakesMeasuredShare(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *harness.Cluster) {
		first := r.Nodes[0].Options // a second rack would get a full copy
		n, err := r.NewNode(sim.Options{Name: "n5", Address: sim.NodeAddress(4), Seeds: first.Seeds,
			Settings:   first.Settings,
			Datacenter: first.Datacenter, Rack: first.Rack})
		if err != nil {
			t.Fatal(err)
		}
		r.Restart(n)
		r.Nodes = append(r.Nodes, n)
		r.RunFor(time.Minute)
		if share := shares(r)[n.HostID().String()]; share < 0.9 || share > 1.5 {
			r.Errorf("the new node has %.2f times its share\n%s", share, harness.QuietLog(n.Log()))
		}
	})
}

var rewrittenBytes = regexp.MustCompile(`cleanup finished.* rewritten_bytes=([1-9]\d{3,})`)

// rewrites returns how many cleanups have rewritten SSTables of some size, and how many bytes they have written.
func rewrites(r *harness.Cluster) (count int, bytes float64) {
	for _, n := range r.Nodes {
		for _, m := range rewrittenBytes.FindAllStringSubmatch(n.Log(), -1) {
			written, _ := strconv.ParseFloat(m[1], 64)
			count++
			bytes += written
		}
	}
	return count, bytes
}

// TestBalanceRewritesAsPlanned lowers the share of a node, which therefore gives up a range in each move.
func TestBalanceRewritesAsPlanned(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []struct {
		name, flags string
		once        bool // the node cleans up only once
	}{
		{name: "deferred", once: true},
		{name: "needed", flags: "--cleanup needed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			settings := sim.WithSettings(harness.RoomyLog, "num_tokens", "8", "auto_cleanup", "false")
			harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 2, Replicas: 2, Settings: settings},
				func(r *harness.Cluster) {
					n := r.Nodes[0]
					r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
					// The plan assumes that an SSTable has partitions in every range that it spans, which needs many
					// rows. They are large, so that the fixed size of an SSTable does not matter.
					r.InsertBlobs("ks.bulk", 0, 1600, 2<<10)
					r.Flush(r.Nodes...)
					r.MustCtl(n, "balance goal --min-size 1 --weight "+n.Options.Address+"=0.3")
					var plan balance.Plan
					text := r.MustCtl(n, "balance plan -o json "+c.flags)
					if err := json.Unmarshal([]byte(text), &plan); err != nil {
						t.Fatal(err)
					}
					r.WantMatch(
						r.MustCtl(n, "balance run --background "+c.flags),
						`streamed.* rewritten by \d+ cleanup`,
						true,
					)
					r.RunUntil(5*time.Minute, func() bool { return harness.BalanceRun(n).State.Over() })
					run := harness.BalanceRun(n)
					if run.State != report.BalanceDone || run.Moves < 2 || len(n.State().Leftovers) > 0 {
						r.Errorf("the run has ended as %+v, with the leftovers %v", run, n.State().Leftovers)
					}
					r.WantMatch(r.MustCtl(n, "balance status"), `Result +: all nodes are within`, true)
					count, bytes := rewrites(r)
					t.Logf("%d moves; %d cleanups rewrote %.0f bytes; the plan had %d, %d and %s", run.Moves, count,
						bytes,
						len(plan.Steps), plan.Summary.Cleanups, plan.Summary.Rewritten)

					// A run plans for itself, so the two may differ in their last moves, which have only a few rows.
					if math.Abs(plan.Summary.Rewritten.Float()/bytes-1) > 0.25 {
						r.Errorf("%.0f bytes were rewritten, and %s were planned", bytes, plan.Summary.Rewritten)
					}
					if own := len(rewrittenBytes.FindAllString(n.Log(), -1)); (own == 1) != c.once {
						r.Errorf("the node has cleaned up %d times in %d moves", own, run.Moves)
					}
				})
		})
	}
}

// whileCleanupIsDeferred runs a test between the first two moves of a run. The donor has leftovers of the first.
func whileCleanupIsDeferred(t *testing.T, test func(r *harness.Cluster, donor *sim.Node)) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.MustCtl(n, "balance run --delay 24h --background")
		r.RunUntil(time.Minute, func() bool { return harness.BalanceRun(n).Moves == 1 })
		r.RunFor(10 * time.Second)
		for _, l := range n.State().Leftovers {
			donor := r.Nodes[slices.IndexFunc(r.Nodes, func(x *sim.Node) bool { return x.HostID() == l.Host })]
			if files := r.TableStats(donor, "ks", "bulk"); files.LiveBytes > 200<<10 {
				test(r, donor)
				return
			}
		}
		r.Errorf("no node has put off its cleanup: %+v", harness.BalanceRun(n))
	})
}

// TestDeferredCleanupKeepsRowsDeleted gives a range back to a node that has put off its cleanup, after the rows in it
// were deleted and their tombstones purged.
func TestDeferredCleanupKeepsRowsDeleted(t *testing.T) {
	whileCleanupIsDeferred(t, func(r *harness.Cluster, donor *sim.Node) {
		r.Define("ALTER TABLE ks.bulk WITH tombstone_gc = {'mode': 'timeout'} AND gc_grace_seconds = 0")
		for k := range 200 {
			r.Must(donor, helenus.All, fmt.Sprint("DELETE FROM ks.bulk WHERE k = ", k))
		}
		r.RunFor(2 * time.Second)
		r.Flush(r.Nodes...)
		for _, n := range r.Nodes {
			r.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
		}
		if r.TableStats(donor, "ks", "bulk").LiveBytes < 10<<10 {
			r.Errorf("the donor has no stale rows")
		}
		// The two nodes that stay replicate everything.
		for _, n := range slices.DeleteFunc(slices.Clone(r.Nodes), func(x *sim.Node) bool { return x == donor })[:2] {
			r.RunJob(n, "/decommission", "{}", "")
			r.StopRemoved(n)
		}
		if got := r.Count(donor, helenus.All, "SELECT k FROM ks.bulk"); got != 0 {
			r.Errorf("%d deleted rows are back", got)
		}
	})
}

// TestDryRunsDuringDeferredCleanup previews changes that stream to the donor, and makes one of them.
func TestDryRunsDuringDeferredCleanup(t *testing.T) {
	whileCleanupIsDeferred(t, func(r *harness.Cluster, donor *sim.Node) {
		for _, n := range r.Nodes {
			r.MustCtl(n, "decommission --dry-run")
		}
		r.MustCtl(donor, "replication ks dc1:4 --dry-run")
		if rewrittenBytes.MatchString(donor.Log()) {
			r.Errorf("a dry run has caused a cleanup")
		}
		r.MustCtl(donor, "replication ks dc1:4")
		if !rewrittenBytes.MatchString(donor.Log()) {
			r.Errorf("the donor has received data without a cleanup")
		}
	})
}

// TestDataThatAwaitsCleanup compares the amount of that cause with what its remedy frees.
func TestDataThatAwaitsCleanup(t *testing.T) {
	whileCleanupIsDeferred(t, func(r *harness.Cluster, donor *sim.Node) {
		awaiting := func() float64 {
			for _, c := range loadOf(r, donor).Causes {
				if c.Cause == report.CauseCleanup {
					return c.Amount
				}
			}
			return 0
		}
		shown, before := awaiting(), keyspaceBytes(r, donor)
		r.WantMatch(r.MustCtl(donor, "balance show"), `data that awaits cleanup \+`, true)
		r.MustCtl(donor, "cleanup")
		r.RunFor(time.Second)
		if freed := before - keyspaceBytes(r, donor); math.Abs(shown-freed) > 0.05*before || awaiting() != 0 {
			r.Errorf("%.0f bytes awaited the cleanup, which freed %.0f and left %.0f", shown, freed, awaiting())
		}
	})
}

func TestDeferredCleanupStartsEarly(t *testing.T) {
	for name, cause := range map[string]func(r *harness.Cluster, donor *sim.Node){
		"full disk": func(r *harness.Cluster, donor *sim.Node) {
			donor.SetFreeSpace(1 << 30)
			headroom := harness.Admin[report.Volumes](r, donor, "/volumes", "").Volumes[0].HeadroomBytes
			donor.LimitFreeSpace(headroom + 10<<10)
		},
		"pause": func(r *harness.Cluster, donor *sim.Node) { r.MustCtl(donor, "balance pause") },
		"dead node": func(r *harness.Cluster, donor *sim.Node) {
			r.KillAndWait(r.Nodes[(slices.Index(r.Nodes, donor)+1)%len(r.Nodes)])
		},
	} {
		t.Run(name, func(t *testing.T) {
			whileCleanupIsDeferred(t, func(r *harness.Cluster, donor *sim.Node) {
				cause(r, donor)
				if !r.RunUntil(time.Minute, func() bool { return rewrittenBytes.MatchString(donor.Log()) }) {
					r.Errorf("the donor has not cleaned up\n%s", harness.QuietLog(donor.Log()))
				}
			})
		})
	}
}

// keyspaceBytes returns the size of a node's files in the keyspace ks. Hard links share their contents.
func keyspaceBytes(r *harness.Cluster, n *sim.Node) (bytes float64) {
	seen := map[string]bool{}
	for dirs := []string{"/data/ks"}; len(dirs) > 0; dirs = dirs[1:] {
		names, _ := n.Disk().List(dirs[0])
		for _, name := range names {
			path := dirs[0] + "/" + name
			if vfs.IsDir(n.Disk(), path) {
				dirs = append(dirs, path)
			} else if content, _ := vfs.ReadFile(n.Disk(), path, 1<<30); !seen[name+string(content)] {
				seen[name+string(content)] = true
				bytes += float64(len(content))
			}
		}
	}
	return bytes
}

func loadOf(r *harness.Cluster, n *sim.Node) report.NodeLoad {
	loads := harness.Admin[report.NodeLoads](r, r.Nodes[0], "/balance/nodes", "")
	i := slices.IndexFunc(loads.Nodes, func(l report.NodeLoad) bool { return l.Node == n.Options.Address })
	if i < 0 {
		r.T.Fatalf("%s has no load: %+v", n.Name(), loads)
	}
	return loads.Nodes[i]
}

// wantsCause checks why a node is beyond the tolerance although its token ranges are not.
func wantsCause(r *harness.Cluster, n *sim.Node, cause report.Cause) {
	if l := loadOf(r, n); l.MainCause != cause || math.Abs(l.ActualRatio-1) < 0.1 || math.Abs(l.ExpectedRatio-1) > 0.1 {
		r.Errorf("want the cause %s: %+v", cause, l)
	}
}

// inEvenCluster runs a test on five nodes with even shares of 300 rows of 2 KiB.
func inEvenCluster(t *testing.T, test func(r *harness.Cluster)) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 5, Settings: sim.WithSettings(harness.RoomyLog, "num_tokens", "8")},
		func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.bulk (k int PRIMARY KEY, v blob)")
			r.InsertBlobs("ks.bulk", 0, 300, 2<<10)
			r.Flush(r.Nodes...)
			r.MustCtl(r.Nodes[0], "balance goal --min-size 1")
			// With so few keys, even token shares can differ by more than the default tolerance in bytes.
			r.MustCtl(r.Nodes[0], "balance run --by bytes --tolerance 7%")
			test(r)
		})
}

// TestActualBytes has one node that is behind on compaction, and one with snapshots. It follows the remedies.
func TestActualBytes(t *testing.T) {
	inEvenCluster(t, func(r *harness.Cluster) {
		behind, keeper := r.Nodes[1], r.Nodes[2]
		r.MustCtl(behind, "disableautocompaction")
		r.MustCtl(keeper, "snapshot -t a ks")
		r.MustCtl(keeper, "snapshot -t b ks")
		r.InsertBlobs("ks.bulk", 0, 300, 2<<10)
		r.Flush(r.Nodes...)
		for _, n := range r.Nodes {
			if n != behind {
				r.MustCtl(n, "compact ks")
			}
		}
		r.MustCtl(r.Nodes[3], "snapshot -t live ks")
		r.RunFor(time.Minute)
		shown := r.MustCtl(keeper, "balance show")
		t.Log(shown)
		for _, n := range r.Nodes {
			l := loadOf(r, n)
			du := keyspaceBytes(r, n)
			if math.Abs(l.Actual/du-1) > 0.05 || !strings.Contains(shown, bytesize.Format(int64(l.Actual))) {
				r.Errorf("%s has %.0f bytes, and shows %+v", n.Name(), du, l)
			}
		}
		wantsCause(r, behind, report.CauseCompaction)
		wantsCause(r, keeper, report.CauseSnapshots)
		r.WantMatch(r.MustCtl(keeper, "balance run"), `no moves needed.*\nactual load: .* mostly because of`, true)
		r.AdminContains(keeper, "/doctor", "", "does not cure snapshots", "does not cure pending compaction")
		r.MustCtl(keeper, "clearsnapshot --all")
		r.MustCtl(behind, "compact ks")
		r.WantMatch(r.MustCtl(keeper, "balance show"), "actual load: all nodes are within", true)
	})
}

// TestActualBytesOfMissingData has a node that has missed most writes.
func TestActualBytesOfMissingData(t *testing.T) {
	inEvenCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[4]
		for _, other := range r.Nodes {
			r.MustCtl(other, "disablehandoff")
		}
		r.StopAndWait(n)
		for k := 300; k < 900; k++ {
			value := make([]byte, 2<<10)
			for i := range value {
				value[i] = byte(r.Rand().Uint32())
			}
			r.Must(r.Nodes[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.bulk (k, v) VALUES (%d, 0x%x)", k, value))
		}
		r.Flush(r.Nodes[:4]...)
		r.RestartAndWait(n)
		wantsCause(r, n, report.CauseMissing)
		r.WantMatch(r.MustCtl(n, "balance plan"), `no moves needed.*\nactual load: .* missing data.* ctl repair`, true)
		r.MustCtl(n, "repair ks")
		r.Flush(r.Nodes...)
		r.RunFor(5 * time.Second) // the flush starts a compaction, whose output counts while it runs
		if l := loadOf(r, n); math.Abs(l.ActualRatio-1) > 0.15 {
			r.Errorf("after the repair: %+v", l)
		}
	})
}

// TestActualTraffic has a token-aware client that always reads from one node if that is a replica.
func TestActualTraffic(t *testing.T) {
	inEvenCluster(t, func(r *harness.Cluster) {
		favorite := r.Nodes[0]
		r.MustCtl(favorite, "balance goal --by traffic")
		served := func(n *sim.Node) float64 {
			stats := r.TableStats(n, "ks", "bulk")
			return float64(stats.Reads + stats.Writes)
		}
		read := func() {
			place := favorite.State().Placement("ks")
			r.Do("reader", func(a *sim.Actor) error {
				for i := range 5400 {
					at := token.Murmur3Partitioner{}.Token(binary.BigEndian.AppendUint32(nil, uint32(i%300)))
					replica := func(n *sim.Node) bool { return place.Replicates(n.HostID(), at) }
					n := r.Nodes[slices.IndexFunc(r.Nodes, replica)]
					query := fmt.Sprint("SELECT k FROM ks.bulk WHERE k = ", i%300)
					if _, err := r.QueryAs(a, n, helenus.One, query); err != nil {
						return err
					}
				}
				return nil
			})
		}
		// The rates start again when the ring changes.
		r.MustCtl(
			favorite,
			"balance run --by tokens --tolerance 1% --max-moves 1 --weight "+favorite.Options.Address+"=1.05",
		)
		began := r.Elapsed()
		before := map[*sim.Node]float64{}
		for _, n := range r.Nodes {
			before[n] = served(n)
		}
		read()
		r.RunFor(time.Minute)
		for _, n := range r.Nodes {
			counted := (served(n) - before[n]) / (r.Elapsed() - began).Seconds()
			if l := loadOf(r, n); math.Abs(l.Actual-counted) > 0.05*counted+0.01 {
				r.Errorf("%s has served %.1f requests per second, and shows %+v", n.Name(), counted, l)
			}
		}
		wantsCause(r, favorite, report.CauseClients)
		r.WantMatch(r.MustCtl(favorite, "balance run"), `no moves needed.*\nactual load: .* the choice of replica`,
			true)
	})
}

// TestBalanceRunAgain repeats the command while its run is in progress.
func TestBalanceRunAgain(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		const command = "balance run --tolerance 10% --delay 2s"
		r.Throttle("32KiB/s")
		r.MustCtl(n, command+" --background")
		r.RunUntil(time.Minute, func() bool { return n.State().Movement != nil })
		r.WantMatch(r.FailingCtl(n, "balance run --tolerance 5%"), "other settings.* ctl balance run and no arg", true)
		r.WantMatch(r.MustCtl(n, "balance run --background"), "following the run", true)
		r.WantMatch(r.MustCtl(r.Nodes[1], command), `(?s)following the run.*move 1: .*State +: done`, true)
	})
}

// TestBalanceAbortWithDeadNode aborts a run whose move, or whose cleanup, would wait for a dead node forever.
func TestBalanceAbortWithDeadNode(t *testing.T) {
	abort := func(r *harness.Cluster, dead *sim.Node) {
		r.KillAndWait(dead)
		n := r.Nodes[slices.IndexFunc(r.Nodes, func(x *sim.Node) bool { return x != dead })]
		r.RunFor(30 * time.Second)
		r.MustCtl(n, "balance abort")
		ended := r.RunUntil(time.Minute, func() bool { return harness.BalanceRun(n).State == report.BalanceAborted })
		if !ended || n.State().Movement != nil {
			r.Errorf("the run is %+v, and the movement %+v", harness.BalanceRun(n), n.State().Movement)
		}
		r.RestartAndWait(dead)
		if got := r.Count(n, helenus.All, "SELECT k FROM ks.bulk"); got != 200 {
			r.Errorf("%d of 200 rows remain", got)
		}
	}
	t.Run("cleanup", func(t *testing.T) {
		whileCleanupIsDeferred(t, abort)
	})
	t.Run("move", func(t *testing.T) {
		testenv.Slow(t)
		inSkewedCluster(t, func(r *harness.Cluster) {
			n := r.Nodes[0]
			r.Throttle("8KiB/s")
			r.MustCtl(n, "balance run --background")
			r.RunUntil(time.Minute, func() bool { return n.State().Movement != nil })
			r.RunFor(2 * time.Second)
			receiver := n.State().Movement.Waits[0]
			abort(r, r.Nodes[slices.IndexFunc(r.Nodes, func(x *sim.Node) bool { return x.HostID() == receiver })])
		})
	})
}

// TestBalanceAbortAfterStreaming aborts a run whose move has switched its reads. The move must not be rolled back.
func TestBalanceAbortAfterStreaming(t *testing.T) {
	testenv.Slow(t)
	for name, donorDies := range map[string]bool{"all nodes up": false, "dead donor": true} {
		t.Run(name, func(t *testing.T) {
			inSkewedCluster(t, func(r *harness.Cluster) {
				n := r.Nodes[0]
				// With one replica, the move cannot end without the node that gives up the range.
				r.Define("CREATE KEYSPACE one WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}",
					"CREATE TABLE one.t (k int PRIMARY KEY)")
				r.Throttle("32KiB/s")
				r.MustCtl(n, "balance run --background")
				hasSwitched := func(x *sim.Node) bool {
					return x.State().Movement != nil && x.State().Movement.Phase == meta.Switched
				}
				switched := func() bool { return hasSwitched(n) }
				// Watch all nodes: by the time that a given one has the switch, the donor may have confirmed it.
				if !r.RunUntil(time.Minute, func() bool { return slices.ContainsFunc(r.Nodes, hasSwitched) }) {
					t.Fatalf("no move has switched: %+v", harness.BalanceRun(n))
				}
				n = r.Nodes[slices.IndexFunc(r.Nodes, hasSwitched)]
				moving, copies := n.State().Movement.Nodes[0], n.State().Copies()
				one := slices.IndexFunc(copies, func(c meta.KeyspaceCopies) bool { return c.Keyspace.Name == "one" })
				isDonor := func(x *sim.Node) bool { return x.HostID() == copies[one].Copies[0].Predecessor.HostID }
				i := slices.IndexFunc(r.Nodes, isDonor)
				donor := r.Nodes[i]
				n = r.Nodes[(i+1)%len(r.Nodes)]
				if donorDies {
					r.KillAndWait(donor)
				}
				r.MustCtl(n, "balance abort")
				r.RunUntil(time.Minute, func() bool { return harness.BalanceRun(n).State.Over() })
				if harness.BalanceRun(n).State != report.BalanceAborted || switched() != donorDies {
					r.Errorf("the run is %+v, and the movement %+v", harness.BalanceRun(n), n.State().Movement)
				}
				if donorDies {
					r.WantMatch(r.MustCtl(n, "balance status"), "is down, and data is still moving", true)
					r.RestartAndWait(donor)
					r.RunUntil(time.Minute, func() bool { return !switched() && r.Agreed() })
					for _, x := range r.Nodes {
						r.MustCtl(x, "cleanup")
					}
				}
				r.AwaitStable(time.Minute)
				if got := n.State().Node(moving.Host).Tokens; !slices.Equal(got, moving.Tokens) {
					r.Errorf("the node has the tokens %v, want %v", got, moving.Tokens)
				}
				r.WantKeys("ks.bulk", helenus.One, 200)
				r.VerifyOwnership("ks")
			})
		})
	}
}

// TestBalanceAbortWithFullDisk aborts a run whose cleanup cannot finish, although all nodes are up.
func TestBalanceAbortWithFullDisk(t *testing.T) {
	whileCleanupIsDeferred(t, func(r *harness.Cluster, donor *sim.Node) {
		n := r.Nodes[(slices.Index(r.Nodes, donor)+1)%len(r.Nodes)]
		release := donor.LimitFreeSpace(40 << 10)
		r.MustCtl(n, "balance abort")
		r.RunFor(time.Minute)
		r.WantMatch(r.MustCtl(n, "balance status"), `(?s)State +: aborting.*repeat ctl balance abort`, true)
		r.WantMatch(r.MustCtl(n, "balance abort"), `State +: aborted`, true)
		r.WantMatch(r.MustCtl(n, "movement"), `To clean up.*`+donor.Options.Address, true)
		release()
		r.MustCtl(donor, "cleanup")
		r.AwaitStable(time.Minute)
		r.WantKeys("ks.bulk", helenus.One, 200)
	})
}

// TestRunByTrafficIsJudgedByActualRequests balances the ranges, but the client keeps reading from the first replica.
func TestRunByTrafficIsJudgedByActualRequests(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *harness.Cluster) {
		favorite := r.Nodes[0]
		read := func(count int) {
			r.Do("reader", func(a *sim.Actor) error {
				for i := range count {
					at := token.ByteOrderedPartitioner{}.Token(binary.BigEndian.AppendUint32(nil, uint32(i%200)))
					place := favorite.State().Placement("ks")
					replica := func(n *sim.Node) bool { return place.Replicates(n.HostID(), at) }
					n := r.Nodes[slices.IndexFunc(r.Nodes, replica)]
					query := fmt.Sprint("SELECT k FROM ks.bulk WHERE k = ", i%200)
					if _, err := r.QueryAs(a, n, helenus.One, query); err != nil {
						return err
					}
				}
				return nil
			})
		}
		read(4400)
		r.MustCtl(favorite, "balance run --by traffic --background")
		r.RunUntil(5*time.Minute, func() bool {
			return strings.HasPrefix(harness.BalanceRun(favorite).Reason, "counting")
		})
		r.RunUntil(5*time.Second, r.Agreed) // a node starts to count when it learns of the last move
		read(4400)
		r.RunUntil(5*time.Minute, func() bool { return harness.BalanceRun(favorite).State.Over() })
		r.WantMatch(r.MustCtl(favorite, "balance status"), `Result +: .* traffic, mostly because of the choice of`,
			true)
	})
}

// TestRunAsksBeforeMissingItsGoal allows too few moves to reach the tolerance.
func TestRunAsksBeforeMissingItsGoal(t *testing.T) {
	testenv.Slow(t)
	inSkewedCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		const command = "balance run --max-moves 1"
		r.WantAdvice(r.FailingCtl(n, command), "Run the plan anyway?", "nothing was moved", "--yes")
		if run := harness.BalanceRun(n); run.State != "" {
			r.Errorf("a run has started: %+v", run)
		}
		r.WantMatch(r.MustCtl(n, command+" --yes"), `Moves +: 1 done`, true)
	})
}

// TestBalanceNamesHotKey sends nearly all requests to one key, and follows the advice that the plan gives instead of
// moves.
func TestBalanceNamesHotKey(t *testing.T) {
	inEvenCluster(t, func(r *harness.Cluster) {
		n := r.Nodes[0]
		read := func(a *sim.Actor, count int) error {
			for range count {
				if _, err := r.QueryAs(a, n, helenus.All, "SELECT k FROM ks.bulk WHERE k = 277"); err != nil {
					return err
				}
			}
			return nil
		}
		r.Do("reader", func(a *sim.Actor) error { return read(a, 2000) })
		out := r.FailingCtl(n, "balance run --by traffic --yes")
		advice := regexp.MustCompile(`(?s)no move helps.* ctl -h (\S+) (toppartitions .*?)\n`).FindStringSubmatch(out)
		if advice == nil {
			t.Fatalf("the plan has moves, or does not name the partition:\n%s", out)
		}
		replica := r.Nodes[slices.IndexFunc(r.Nodes, func(x *sim.Node) bool { return x.Options.Address == advice[1] })]
		sampler := r.NewCtlSession(context.Background())
		if err := sampler.RunCtl(replica, append(strings.Fields(advice[2]), "&")); err != nil {
			t.Fatal(err)
		}
		r.Do("reader", func(a *sim.Actor) error { return read(a, 10) })
		if err := sampler.Wait(); err != nil {
			t.Fatal(err)
		}
		r.WantMatch(sampler.Out, `ks.bulk\s+277\s`, true)
	})
}
