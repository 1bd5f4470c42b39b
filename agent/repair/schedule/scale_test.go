package schedule

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// largeCluster returns 300 nodes with 256 tokens each in three datacenters, and 500 tables and 50 views in 50 keyspaces
// with nine replicas. Neighbouring ranges have different repair times, and all are due.
func largeCluster(t *testing.T) *cluster {
	c := foundRing(t, 0, 0, 0, 0)
	commit := func(change meta.Change) {
		if _, err := c.Commit(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}
	rnd := rand.New(rand.NewPCG(3, 4))
	for i := range 300 {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 7000)
		n := meta.Node{HostID: helenus.HostID{1, byte(i >> 8), byte(i)}, Broadcast: at, Listen: at, Native: at,
			Datacenter: helenus.Datacenter(fmt.Sprint("dc", i%3)), Rack: "r1", Level: meta.CurrentLevel}
		for range 256 {
			n.Tokens = append(n.Tokens, token.Token{Prefix: rnd.Uint64()})
		}
		c.all = append(c.all, &member{id: n.HostID})
		if i == 0 || i == 299 {
			commit(meta.Register{Node: n})
			continue
		}
		// Registering each node would build the ring 300 times. The last one builds it for all.
		n.State = c.state.Nodes[0].State
		c.state.Nodes = append(c.state.Nodes, &n)
	}
	var tables []schema.TableID
	for k := range 50 {
		name := fmt.Sprint("ks", k)
		commit(ddl.CreateKeyspace{Name: name, Properties: []ddl.Property{{Name: "replication", IsMap: true,
			Map: map[string]string{"class": "NetworkTopologyStrategy", "dc0": "3", "dc1": "3", "dc2": "3"}}}})
		for i := range 10 {
			tables = append(tables, schema.TableID{byte(i + 1), byte(k)})
			commit(ddl.CreateTable{ID: tables[len(tables)-1], Keyspace: name, Name: fmt.Sprint("t", i),
				PartitionKey: []string{"k"}, KeyClauses: 1,
				Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
		}
		tables = append(tables, schema.TableID{11, byte(k)})
		commit(ddl.CreateView{ID: tables[len(tables)-1], Keyspace: name, Name: "v", Base: "t0", AllColumns: true,
			PartitionKey: []string{"k"},
			Where:        []schema.Condition{{Column: "k", Operator: schema.IsNotNull, Text: schema.IsNotNull}}})
	}
	var halves [2][]token.Range
	for i, arc := range c.state.Placement("ks0").Ranges() {
		halves[i%2] = append(halves[i%2], arc.Range)
	}
	for i, ranges := range halves {
		r := meta.Repair{ID: meta.RepairID{1}, Host: c.all[0].id, Tables: tables, Ranges: ranges, AllReplicas: true,
			Before: time.Now().Add(time.Duration(i-4) * 24 * time.Hour).Unix()}
		commit(meta.BeginRepair{Repair: r})
		commit(meta.EndRepair{ID: r.ID, Success: true})
	}
	return c
}

// In a large cluster, no step of the scheduler allocates much, including the metadata entry that the step commits.
func TestPlanningOfLargeCluster(t *testing.T) {
	testenv.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := largeCluster(t)
		defer c.end()
		for _, m := range c.all {
			c.join(m)
		}
		s := c.all[0].s
		defer s.work.Wait()
		step := func(name string, f func()) {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			f()
			runtime.ReadMemStats(&after)
			bytes := after.TotalAlloc - before.TotalAlloc
			t.Logf("%s: %.1f MB", name, float64(bytes)/1e6)
			if bytes > 50e6 {
				t.Errorf("%s allocates too much", name)
			}
		}
		lead := func() {
			if err := s.lead(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
		}
		step("the view of a new ring", func() { s.version() })
		step("the first plan", lead)
		if n := len(c.State().Repairs); n < 10 || len(c.State().Repairs[0].Tables) != 550 {
			t.Fatalf("%d repairs have begun, want at least 10 of all tables", n)
		}
		step("planning while repairs run", lead)
		first := c.State().Repairs[0]
		time.Sleep(time.Minute)
		step("recording the results and planning again", func() {
			_ = s.account(t.Context(), nil)
			time.Sleep(time.Minute)
			lead()
		})
		if got := c.State().RepairedSince(first.Tables[499], first.Ranges[0]); got != first.Before {
			t.Errorf("the repair time is %d, want %d", got, first.Before)
		}
		step("the status", func() { c.status() })
		c.mu.Lock()
		c.dead[c.all[299].id] = true
		c.mu.Unlock()
		step("planning while a member is down", lead)
	})
}

// regionalCluster returns nodes of 16 tokens, with 100 tables that have three replicas in each of some datacenters. The
// leader is in another one. Each replica holds so many bytes, and repairs 64 MiB a second.
func regionalCluster(t *testing.T, replicas, datacenters int, bytes int64) *cluster {
	const tables = 100
	c := foundRing(t, 0, 0, 0, 0)
	commit := func(change meta.Change) {
		if _, err := c.Commit(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}
	rnd := rand.New(rand.NewPCG(3, 4))
	replication := map[string]string{"class": "NetworkTopologyStrategy"}
	for i := range 1 + replicas {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 7000)
		n := meta.Node{HostID: helenus.HostID{1, byte(i >> 8), byte(i)}, Broadcast: at, Listen: at, Native: at,
			Datacenter: "leader", Rack: "r1", Level: meta.CurrentLevel}
		if i > 0 {
			n.Datacenter = helenus.Datacenter(fmt.Sprint("dc", i%datacenters))
			replication[string(n.Datacenter)] = "3"
		}
		for range 16 {
			n.Tokens = append(n.Tokens, token.Token{Prefix: rnd.Uint64()})
		}
		c.all = append(c.all, &member{id: n.HostID})
		commit(meta.Register{Node: n})
	}
	commit(ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
		Map: replication}}})
	for i := range tables {
		commit(ddl.CreateTable{ID: schema.TableID{byte(i + 1)}, Keyspace: "ks", Name: fmt.Sprint("t", i),
			PartitionKey: []string{"k"}, KeyClauses: 1,
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	}
	copyBytes := bytes * int64(replicas) / int64(3*datacenters)
	c.length = time.Duration(copyBytes/(64<<20)) * time.Second / tables
	for _, m := range c.all[1:] {
		c.join(m)
	}
	c.start(c.all[0])
	return c
}

// The leader has no data from which to estimate sizes. The sessions of a round grow with the data, and all tables keep
// sharing their repair times.
func TestRoundWithoutReplicaOnLeader(t *testing.T) {
	for _, test := range []struct {
		replicas, datacenters int
		gibibytes             int64
		sessionsMax           int64
		isLong                bool
	}{
		{3, 1, 200, 7, false},
		{3, 1, 2048, 56, false},
		{12, 1, 2048, 330, true},
		{36, 3, 2048, 600, true},
	} {
		t.Run(fmt.Sprintf("%d nodes of %d GiB", test.replicas, test.gibibytes), func(t *testing.T) {
			if test.isLong {
				testenv.NeedLong(t)
			}
			synctest.Test(t, func(t *testing.T) {
				c := regionalCluster(t, test.replicas, test.datacenters, test.gibibytes<<30)
				defer c.end()
				var sessions atomic.Int64
				count := func(Work) error { sessions.Add(1); return nil }
				c.fails.Store(&count)
				began := time.Now()
				for c.State().RepairedSince(schema.TableID{100}, token.Whole()) == 0 {
					if time.Since(began) > 60*time.Hour {
						t.Fatalf(
							"the next round is due, and the first has not ended after %d sessions",
							sessions.Load(),
						)
					}
					time.Sleep(10 * time.Minute)
				}
				s := c.State()
				t.Logf("%d sessions in %v; %d bytes of metadata", sessions.Load(), time.Since(began),
					len(meta.EncodeState(nil, s)))
				if sessions.Load() > test.sessionsMax {
					t.Errorf("want at most %d sessions", test.sessionsMax)
				}
				for _, r := range s.RepairRecords {
					if r.Times.ID() != s.RepairRecords[0].Times.ID() {
						t.Fatalf("table %s has its own repair times", r.Table)
					}
				}
			})
		})
	}
}
