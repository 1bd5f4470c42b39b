package replication

import (
	"fmt"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestConsistencyLevels combines every write level, read level and number of dead replicas. A request must succeed if
// enough replicas are up, and otherwise fail as Unavailable with the right numbers. If the two levels overlap, the read
// must return the last insert, update or delete, even though different replicas are down for the read.
func TestConsistencyLevels(t *testing.T) {
	testenv.NeedLong(t)
	for _, s := range []struct {
		layout sim.Layout
		few    [][]int // dead replicas in each datacenter
	}{
		// The last node holds no replica, so it can always be the coordinator.
		{sim.Layout{Nodes: 4, Racks: 3}, [][]int{{0}, {1}, {2}, {3}}},
		{sim.Layout{Nodes: 7, Racks: 3, Datacenters: 2}, [][]int{{1, 1}, {2, 0}, {0, 3}}},
	} {
		dead := s.few
		if s.layout.Datacenters == 2 && harness.IsLong() {
			dead = nil
			for i := range 16 {
				dead = append(dead, []int{i / 4, i % 4})
			}
		}
		for _, seed := range testenv.SeedList(1) {
			t.Run(fmt.Sprintf("%d nodes, seed %d", s.layout.Nodes, seed), func(t *testing.T) {
				harness.Run(t, seed, s.layout, func(r *harness.Cluster) {
					m := newMatrix(r, max(s.layout.Datacenters, 1))
					for _, d := range dead {
						m.round(d)
					}
				})
			})
		}
	}
}

// matrix is one run of TestConsistencyLevels.
type matrix struct {
	*harness.Cluster
	by          map[helenus.Datacenter]int // replication factors
	replicas    [][]*sim.Node              // by datacenter
	coordinator *sim.Node
	keys        []string
	used        int
}

var (
	matrixWrites = []helenus.Consistency{helenus.Any, helenus.One, helenus.Two, helenus.Three, helenus.Quorum,
		helenus.All, helenus.LocalOne, helenus.LocalQuorum, helenus.EachQuorum}
	matrixReads = []helenus.Consistency{helenus.One, helenus.Two, helenus.Three, helenus.Quorum, helenus.All,
		helenus.LocalOne, helenus.LocalQuorum, helenus.EachQuorum}
)

func newMatrix(r *harness.Cluster, dcs int) *matrix {
	m := &matrix{Cluster: r, by: r.Registers.Replicas(), replicas: make([][]*sim.Node, dcs),
		coordinator: r.Nodes[len(r.Nodes)-1]}
	all := r.Nodes[:len(r.Nodes)-1]
	for i, n := range all {
		m.replicas[i%dcs] = append(m.replicas[i%dcs], n)
	}
	m.keys = r.KeysOf(16*3*len(matrixWrites)*len(matrixReads), all...)
	r.Define("CREATE TABLE ks.m (k text PRIMARY KEY, v text)")
	r.Operate(m.coordinator, "/hints/settings", `{"paused": true}`) // replicas that miss a write stay stale
	return m
}

// chosen returns dead[dc] replicas of each datacenter, starting at index shift.
func (m *matrix) chosen(dead []int, shift int) (out []*sim.Node) {
	for dc, count := range dead {
		for i := range count {
			out = append(out, m.replicas[dc][(i+shift)%len(m.replicas[dc])])
		}
	}
	return out
}

// matrixCell is one write at one level that will be read at another.
type matrixCell struct {
	key         string
	write, read helenus.Consistency
	does        string // insert, update or delete
	done        bool
}

func (m *matrix) round(dead []int) {
	if m.T.Failed() {
		return
	}
	live := map[helenus.Datacenter]int{}
	for i, d := range dead {
		dc := helenus.Datacenter(fmt.Sprint("dc", i+1))
		live[dc] = m.by[dc] - d
	}
	var cells []*matrixCell
	for _, w := range matrixWrites {
		for _, r := range matrixReads {
			for _, does := range []string{"insert", "update", "delete"} {
				cells = append(cells, &matrixCell{m.keys[m.used], w, r, does, false})
				m.used++
			}
		}
	}
	m.Do("first", func(a *sim.Actor) error {
		for _, c := range cells {
			if c.does == "insert" {
				continue
			}
			if _, err := m.QueryAs(a, m.coordinator, helenus.All,
				fmt.Sprintf("INSERT INTO ks.m (k, v) VALUES ('%s', 'old')", c.key)); err != nil {
				return err
			}
		}
		return nil
	})
	first, then := m.chosen(dead, 0), m.chosen(dead, 1)
	m.StopAndWait(first...)
	m.Do("writer", func(a *sim.Actor) error {
		for _, c := range cells {
			if err := m.write(a, c, live); err != nil {
				return fmt.Errorf("%v dead: %w", dead, err)
			}
		}
		return nil
	})
	both := func(n *sim.Node) bool { return slices.Contains(first, n) && slices.Contains(then, n) }
	m.RestartAndWait(slices.DeleteFunc(slices.Clone(first), both)...)
	m.StopAndWait(slices.DeleteFunc(slices.Clone(then), both)...)
	m.Do("reader", func(a *sim.Actor) error {
		for _, c := range cells {
			if err := m.read(a, c, live); err != nil {
				return fmt.Errorf("%v dead: %w", dead, err)
			}
		}
		return nil
	})
	m.RestartAndWait(then...)
}

func (m *matrix) write(a *sim.Actor, c *matrixCell, live map[helenus.Datacenter]int) error {
	text := fmt.Sprintf("INSERT INTO ks.m (k, v) VALUES ('%s', 'new')", c.key)
	switch c.does {
	case "update":
		text = fmt.Sprintf("UPDATE ks.m SET v = 'new' WHERE k = '%s'", c.key)
	case "delete":
		text = fmt.Sprintf("DELETE FROM ks.m WHERE k = '%s'", c.key)
	}
	_, err := m.QueryAs(a, m.coordinator, c.write, text)
	c.done = err == nil
	if ok, required, alive := m.enough(c.write, live); ok != (err == nil) ||
		(!ok && !harness.IsUnavailable(err, c.write, required, alive)) {
		return fmt.Errorf("%s at %s with %v alive: %w; want %v, %d required, %d alive", c.does, c.write, live, err, ok,
			required, alive)
	}
	return nil
}

func (m *matrix) read(a *sim.Actor, c *matrixCell, live map[helenus.Datacenter]int) error {
	got, err := m.QueryAs(a, m.coordinator, c.read, fmt.Sprintf("SELECT v FROM ks.m WHERE k = '%s'", c.key))
	ok, required, alive := m.enough(c.read, live)
	if ok != (err == nil) || (!ok && !harness.IsUnavailable(err, c.read, required, alive)) {
		return fmt.Errorf("read at %s with %v alive: %w; want %v, %d required, %d alive", c.read, live, err, ok,
			required, alive)
	}
	before, after := "'old'", "'new'"
	switch c.does {
	case "insert":
		before = ""
	case "delete":
		after = ""
	}
	dc := m.coordinator.Options.Datacenter
	certain := sim.Overlap(m.by, sim.Level{Consistency: c.write, Datacenter: dc},
		sim.Level{Consistency: c.read, Datacenter: dc})
	if !ok || (c.done && got == after) || ((!c.done || !certain) && got == before) {
		return nil
	}
	return fmt.Errorf("%s at %s (done: %v), read at %s with %v alive: %q", c.does, c.write, c.done, c.read, live, got)
}

// enough reports whether a level can be met, and how many replicas are required and alive.
func (m *matrix) enough(cl helenus.Consistency, live map[helenus.Datacenter]int) (ok bool, required, alive int) {
	total, local := 0, m.coordinator.Options.Datacenter
	for dc, n := range m.by {
		total += n
		alive += live[dc]
	}
	switch cl {
	case helenus.Any:
		return true, 0, 0
	case helenus.One, helenus.Two, helenus.Three:
		required = map[helenus.Consistency]int{helenus.One: 1, helenus.Two: 2, helenus.Three: 3}[cl]
	case helenus.Quorum:
		required = total/2 + 1
	case helenus.All:
		required = total
	case helenus.LocalOne:
		required, alive = 1, live[local]
	case helenus.LocalQuorum:
		required, alive = m.by[local]/2+1, live[local]
	case helenus.EachQuorum:
		for i := range m.replicas { // the error names the first datacenter without a quorum
			dc := helenus.Datacenter(fmt.Sprint("dc", i+1))
			if required, alive = m.by[dc]/2+1, live[dc]; alive < required {
				return false, required, alive
			}
		}
	}
	return alive >= required, required, alive
}

// TestAnyWithoutReplicas checks that a write at ANY succeeds with all replicas down, that a read does not, and that the
// replicas get the row when they return.
func TestAnyWithoutReplicas(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 3}, func(r *harness.Cluster) {
			replicas, coordinator := r.Nodes[:3], r.Nodes[3]
			key := r.KeysOf(1, replicas...)[0]
			r.Define("CREATE TABLE ks.m (k text PRIMARY KEY, v text)")
			read := fmt.Sprintf("SELECT v FROM ks.m WHERE k = '%s'", key)
			r.KillAndWait(replicas...)
			r.Must(coordinator, helenus.Any, fmt.Sprintf("INSERT INTO ks.m (k, v) VALUES ('%s', 'kept')", key))
			if _, err := r.Query(coordinator, helenus.One, read); !harness.IsUnavailable(err, helenus.One, 1, 0) {
				r.Errorf("read without replicas: %v", err)
			}
			r.RestartAndWait(replicas...)
			r.RunFor(harness.ConvergenceMax)
			for _, n := range replicas {
				r.Want(n, helenus.One, read, "'kept'")
			}
		})
	}
}
