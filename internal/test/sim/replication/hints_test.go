package replication

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// hinting is a cluster of three nodes in which coordinator takes writes while absent is down.
type hinting struct {
	*harness.Cluster
	keys                       []string
	coordinator, other, absent *sim.Node
}

func inHinting(t *testing.T, settings map[string]string, test func(h *hinting)) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3, Settings: settings}, func(r *harness.Cluster) {
			h := &hinting{Cluster: r, keys: r.KeysOf(1000, r.Nodes...), coordinator: r.Nodes[0], other: r.Nodes[1],
				absent: r.Nodes[2]}
			h.Define("CREATE TABLE ks.h (k text PRIMARY KEY, v text)",
				"CREATE TABLE ks.short (k text PRIMARY KEY, v text) WITH gc_grace_seconds = 60 AND tombstone_gc = "+
					"{'mode': 'timeout'}")
			test(h)
		})
	}
}

// write writes h.keys[from:to] at ONE.
func (h *hinting) write(table string, from, to int) {
	h.Do("writer", func(a *sim.Actor) error {
		for _, key := range h.keys[from:to] {
			if _, err := h.QueryAs(a, h.coordinator, helenus.One,
				fmt.Sprintf("INSERT INTO ks.%s (k, v) VALUES ('%s', 'x')", table, key)); err != nil {
				return err
			}
		}
		return nil
	})
}

// has counts the rows on h.absent while all other nodes are down.
func (h *hinting) has(table string) (count int) {
	h.KillAndWait(h.coordinator, h.other)
	count = h.Count(h.absent, helenus.One, "SELECT k FROM ks."+table)
	h.RestartAndWait(h.coordinator, h.other)
	return count
}

func (h *hinting) wantHas(table string, want int) {
	if got := h.has(table); got != want && !h.T.Failed() {
		h.Errorf("the node that was down has %d rows of %s, want %d", got, table, want)
	}
}

// TestHintedHandoff checks that a node receives the writes that it missed, unless hints are disabled globally or for
// its datacenter.
func TestHintedHandoff(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		at := 0
		for _, s := range []struct {
			change string
			want   int
		}{
			{"", 100},
			{`{"enabled": false}`, 100},
			{`{"enabled": true}`, 200},
			{`{"datacenter": {"name": "dc1", "enabled": false}}`, 200},
			{`{"datacenter": {"name": "dc1", "enabled": true}}`, 300},
		} {
			h.KillAndWait(h.absent)
			if s.change != "" {
				h.Operate(h.coordinator, "/hints/settings", s.change)
			}
			h.write("h", at, at+100)
			at += 100
			if s.change == "" {
				h.RunFor(2 * time.Second) // let the hints reach the disk
				h.Want(h.coordinator, helenus.One, "SELECT dc, rack, status, files FROM system_views.pending_hints",
					"'dc1' 'rack3' 'DOWN' 1")
			}
			h.RestartAndWait(h.absent)
			h.RunFor(harness.HintDeliveryTime)
			if got := h.Count(h.absent, helenus.One, "SELECT k FROM ks.h"); got != s.want && !h.T.Failed() {
				h.Errorf("%s: the node that was down has %d rows, want %d", s.change, got, s.want)
			}
		}
		for _, name := range []string{"hints_stored", "hints_delivered", "messages_sent", "messages_handled"} {
			if n, err := h.coordinator.Metrics().Number(name); (err != nil || n < 300) && !h.T.Failed() {
				h.Errorf("%s is %v, %v", name, n, err)
			}
		}
	})
}

// TestHintWindow checks that no hints are stored after max_hint_window, even across a restart of the coordinator. The
// window also runs from the oldest pending hint, so a node that comes back briefly does not reset it.
func TestHintWindow(t *testing.T) {
	inHinting(t, map[string]string{"max_hint_window": "2m"}, func(h *hinting) {
		h.Operate(h.coordinator, "/hints/settings", `{"paused": true}`)
		h.KillAndWait(h.absent)
		h.write("h", 0, 10)
		h.RunFor(30 * time.Second)
		h.Kill(h.coordinator)
		h.RestartAndWait(h.coordinator) // the window keeps running
		h.Operate(h.coordinator, "/hints/settings", `{"paused": true}`)
		h.write("h", 10, 20)
		h.RestartAndWait(h.absent)
		h.KillAndWait(h.absent)
		h.RunFor(time.Minute)
		h.write("h", 20, 30) // the node itself has been down for less than the window
		h.Kill(h.coordinator)
		h.RestartAndWait(h.coordinator)
		h.write("h", 30, 40)
		h.RestartAndWait(h.absent)
		h.RunFor(harness.HintDeliveryTime)
		h.wantHas("h", 20)
	})
}

// TestHintLimit checks that max_hints_size_per_host holds, also after a restart, and that writes still succeed.
func TestHintLimit(t *testing.T) {
	const limit = 64 << 10
	inHinting(t, map[string]string{"max_hints_size_per_host": strconv.Itoa(limit>>10) + "KiB"}, func(h *hinting) {
		h.KillAndWait(h.absent)
		value := strings.Repeat("v", 1000)
		for range 2 {
			h.Do("writer", func(a *sim.Actor) error {
				for _, key := range h.keys[:150] {
					if _, err := h.QueryAs(a, h.coordinator, helenus.Quorum,
						fmt.Sprintf("INSERT INTO ks.h (k, v) VALUES ('%s', '%s')", key, value)); err != nil {
						return err
					}
				}
				return nil
			})
			h.RunFor(5 * time.Second)
			if size := h.hintBytes(); size < limit/2 || size > 2*limit {
				h.Errorf("hints take %d bytes, the limit is %d", size, limit)
			}
			if pending := h.Operate(h.coordinator, "/hints", ""); !strings.Contains(pending, `"ks.h"`) {
				h.Errorf("the table is not reported as needing repair: %s", pending)
			}
			h.Kill(h.coordinator)
			h.RestartAndWait(h.coordinator)
		}
		if got := h.Count(h.coordinator, helenus.Quorum, "SELECT k FROM ks.h"); got != 150 {
			h.Errorf("%d rows of 150", got)
		}
	})
}

// hintBytes returns the size of the coordinator's hint files.
func (h *hinting) hintBytes() (total int64) {
	names, err := h.coordinator.Disk().List("/hints")
	if err != nil {
		h.T.Fatal(err)
	}
	for _, name := range names {
		if strings.HasSuffix(name, ".hints") {
			info, err := h.coordinator.Disk().Stat("/hints/" + name)
			if err != nil {
				h.T.Fatal(err)
			}
			total += info.Size
		}
	}
	return total
}

// TestOldHints checks that a hint whose TTL has expired creates no row, that a later expiry happens at the same time on
// all replicas, and that a hint older than gc_grace_seconds is dropped.
func TestOldHints(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.KillAndWait(h.absent)
		h.Must(h.coordinator, helenus.One,
			fmt.Sprintf("INSERT INTO ks.h (k, v) VALUES ('%s', 'x') USING TTL 5", h.keys[0]),
			fmt.Sprintf("INSERT INTO ks.h (k, v) VALUES ('%s', 'x') USING TTL 1000", h.keys[1]))
		h.RunFor(7 * time.Second)
		h.RestartAndWait(h.absent)
		h.RunFor(harness.HintDeliveryTime)
		var left []int
		for _, n := range h.Nodes {
			h.Want(n, helenus.One, "SELECT v FROM ks.h WHERE k = '"+h.keys[0]+"'", "")
			text, err := h.Query(n, helenus.One, "SELECT ttl(v) FROM ks.h WHERE k = '"+h.keys[1]+"'")
			seconds, bad := strconv.Atoi(text)
			if err != nil || bad != nil {
				h.Errorf("%q, %v", text, err)
			}
			left = append(left, seconds)
		}
		if left[0]-left[2] > 1 || left[2]-left[0] > 1 {
			h.Errorf("remaining TTLs differ between replicas: %v", left)
		}
		h.KillAndWait(h.absent)
		h.write("short", 0, 10)
		h.RunFor(61 * time.Second)
		h.write("short", 10, 15)
		h.RestartAndWait(h.absent)
		h.RunFor(harness.HintDeliveryTime)
		h.wantHas("short", 5)
	})
}

// TestRejectedHintsHoldBackNoOthers: a write to a table with views reads the old row, so a replica with a corrupt
// SSTable rejects it. Its hint must stay, and must not keep the hints of another table from that replica.
func TestRejectedHintsHoldBackNoOthers(t *testing.T) {
	inHinting(t, harness.NoHealing, func(h *hinting) {
		const rows = 20
		h.Define(harness.CreateBase, harness.CreateView)
		h.Must(h.coordinator, helenus.All, "INSERT INTO ks.b (k, c, v) VALUES (0, 0, 0)")
		files := h.FlushedFiles(h.absent, "b")
		h.StopAndWait(h.absent)
		h.absent.Tamper()
		i := slices.IndexFunc(files, func(name string) bool { return strings.HasSuffix(name, "Data.db") })
		harness.Corrupt(t, h.absent.Disk(), files[i], "flipped", h.Rand())
		h.RunFor(harness.ConvictionTime)
		for v := range rows {
			h.Must(h.coordinator, helenus.Quorum, fmt.Sprintf("UPDATE ks.b SET v = %d WHERE k = 0 AND c = 0", v+1))
		}
		h.write("h", 0, rows)
		h.RestartAndWait(h.absent)
		h.RunFor(harness.HintDeliveryTime)
		h.wantHas("h", rows)
		h.RunFor(harness.HintDeliveryTime) // wantHas restarted the coordinator, which learns of the rejection again
		h.WantAdvice(h.MustCtl(h.coordinator, "listpendinghints"), "has rejected hints for ks.b")
		h.MustCtl(h.absent, "recover --lose-writes")
		h.AwaitEmptyQueues(time.Minute)
		if pending := h.Operate(h.coordinator, "/hints", ""); strings.Contains(pending, "ks.") {
			h.Errorf("hints are still reported as rejected or lost: %s", pending)
		}
		h.AwaitSameView()
	})
}
