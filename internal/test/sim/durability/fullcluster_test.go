package durability

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// wholeUnitBytes keeps the streams of a replacement from cutting SSTables into fragments. Each fragment has some KiB of
// overhead, which would add several percent to a disk of this size, and nothing to a real one.
const wholeUnitBytes = 256 << 20

// fullCluster has equal disks in the first datacenter, which inserts into a ballast table fill.
type fullCluster struct {
	*harness.Cluster
	table     string
	diskBytes int64

	nextKey      int
	acknowledged []int
}

func newFullCluster(r *harness.Cluster, table string) *fullCluster {
	return &fullCluster{Cluster: r, table: table, nextKey: 1_000_000}
}

// fillEqualDisks gives the nodes disks that leave the fullest of them some spare bytes, and inserts rows until all
// refuse them.
func fillEqualDisks(r *harness.Cluster, table string, nodes []*sim.Node, spareBytes int64) *fullCluster {
	c := newFullCluster(r, table)
	for _, n := range nodes {
		volume := harness.Admin[report.Volumes](r, n, "/volumes", "").Volumes[0]
		c.diskBytes = max(c.diskBytes, n.UsedBytes()+volume.HeadroomBytes+spareBytes)
	}
	for _, n := range nodes {
		n.Disk().SetCapacity(c.diskBytes)
	}

	for err := error(nil); err == nil && !r.T.Failed(); r.RunFor(time.Second) {
		err = c.insert(helenus.LocalQuorum, 40)
	}

	// A node resumes for a moment whenever it has freed something.
	const roundsFull = 4
	for rounds, left := 0, 200; rounds < roundsFull && !r.T.Failed(); rounds++ {
		c.insert(helenus.LocalQuorum, 40)
		r.RunFor(3 * time.Second)

		findings := fullDiskFindings(r)
		if slices.ContainsFunc(nodes, func(n *sim.Node) bool { return findingOf(findings, n) == nil }) {
			rounds = -1
		}
		left--
		if left == 0 {
			r.Errorf("the disks do not all fill: %+v", findings)
		}
	}
	return c
}

// insert sends some new rows, and returns the last error.
func (c *fullCluster) insert(level helenus.Consistency, rows int) (failure error) {
	random := rand.NewChaCha8([32]byte{byte(c.nextKey), byte(c.nextKey >> 8)})
	c.Do("inserts", func(a *sim.Actor) error {
		value := make([]byte, ballastRowBytes)
		for range rows {
			_, _ = random.Read(value) // it cannot fail
			c.nextKey++
			text := fmt.Sprintf("INSERT INTO %s (k, v) VALUES (%d, 0x%x)", c.table, c.nextKey, value)
			if _, err := c.QueryAs(a, c.coordinator(), level, text); err != nil {
				failure = err
			} else {
				c.acknowledged = append(c.acknowledged, c.nextKey)
			}
		}
		return nil
	})
	return failure
}

func (c *fullCluster) coordinator() *sim.Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(n *sim.Node) bool { return n.Options.Datacenter == "dc1" })]
}

// awaitReplacement keeps sending rows, as clients would, until a replacement has taken its place.
func (c *fullCluster) awaitReplacement(n *sim.Node) {
	isReplacing := func() bool {
		s := c.coordinator().State()
		return s.Node(n.HostID()) == nil || s.IsReplacing(n.HostID())
	}
	for deadline := c.Elapsed() + 5*time.Minute; isReplacing() && c.Elapsed() < deadline && !c.T.Failed(); {
		_ = c.insert(helenus.LocalQuorum, 4) // the cluster is full
		c.RunFor(time.Second)
	}
	if isReplacing() {
		c.logDisks()
		c.T.Fatalf(
			"the replacement does not end:\n%s%s",
			c.MustCtl(c.coordinator(), "status"),
			harness.QuietLog(n.Log()),
		)
	}
	c.AwaitStable(time.Minute)
}

func (c *fullCluster) logDisks() {
	for _, n := range c.Nodes {
		c.T.Log(n.Name(), c.MustCtl(n, "diskusage"))
		c.T.Log(c.Operate(n, "/volumes", ""))
		c.T.Log(sim.Tail(n.Log()))
	}
}

// deleteMost deletes three quarters of the rows that were sent.
func (c *fullCluster) deleteMost() {
	isDeleted := func(k int) bool { return k%4 != 0 }
	for k := 1_000_001; k <= c.nextKey && !c.T.Failed(); k++ {
		if !isDeleted(k) {
			continue
		}

		text := fmt.Sprintf("DELETE FROM %s WHERE k = %d", c.table, k)
		if _, err := c.Query(c.coordinator(), helenus.LocalQuorum, text); err != nil {
			c.logDisks()
			c.Errorf("%s: %v", text, err)
		}
	}
	c.acknowledged = slices.DeleteFunc(c.acknowledged, isDeleted)
}

// awaitWritable waits until all replicas accept rows again, and then reads every acknowledged row.
func (c *fullCluster) awaitWritable() {
	err := c.insert(helenus.All, 10)
	for deadline := c.Elapsed() + 5*time.Minute; err != nil && c.Elapsed() < deadline && !c.T.Failed(); {
		c.RunFor(15 * time.Second)
		err = c.insert(helenus.All, 10)
	}
	if err != nil {
		c.Errorf("the cluster does not become writable: %v\n%+v", err, fullDiskFindings(c.Cluster))
	}

	for keys := range slices.Chunk(c.acknowledged, 20) {
		text := fmt.Sprintf("SELECT k FROM %s WHERE k IN (%d", c.table, keys[0])
		for _, k := range keys[1:] {
			text += fmt.Sprint(", ", k)
		}
		if got := c.Count(c.coordinator(), helenus.LocalQuorum, text+")"); got != len(keys) && !c.T.Failed() {
			c.Errorf("%d of the acknowledged rows %v are left", got, keys)
		}
	}
}

// diverge leaves the first two nodes with different versions of a row whose table has a view, and each with a Paxos round
// that the other has missed. A replacement must apply those rows as writes, with the space that it keeps for its copy.
// The rounds are only fetched; TestReapplyMayUseSpaceOfReplacement in agent/paxos covers applying one again.
func (c *fullCluster) diverge() {
	for k, down := range []*sim.Node{c.Nodes[0], c.Nodes[1]} {
		up := c.Nodes[1-k]
		c.MustCtl(up, "pausehandoff")
		c.StopAndWait(down)
		c.Must(up, helenus.Quorum, fmt.Sprintf("DELETE FROM ks.locks WHERE k = %d IF EXISTS", k),
			fmt.Sprintf("DELETE city FROM ks.users WHERE k = %d", k))
		c.RestartAndWait(down)
	}
}

// inFullCluster runs a test on three full nodes, of which the last has died.
func inFullCluster(t *testing.T, seed uint64, test func(c *fullCluster, dead *sim.Node)) {
	layout := sim.Layout{Nodes: 3, Settings: sim.WithSettings(harness.RoomyLog, "commitlog_total_space", "512KiB",
		"stream_throughput_outbound", "192KiB/s", "num_tokens", "8",
		"allocate_tokens_for_local_replication_factor", "3")}
	layout.Thresholds.Store.ShardBytes = 2 * shardBytes
	layout.Thresholds.StreamUnitBytes = wholeUnitBytes

	harness.Run(t, seed, layout, func(r *harness.Cluster) {
		r.SetInstantReads(true)
		r.Define(ballastTable("ks"), "CREATE TABLE ks.locks (k int PRIMARY KEY, v int)",
			"CREATE TABLE ks.users (k int PRIMARY KEY, city int, age int)",
			"CREATE MATERIALIZED VIEW ks.users_by_city AS SELECT * FROM ks.users "+
				"WHERE k IS NOT NULL AND city IS NOT NULL PRIMARY KEY (city, k)")
		r.Must(r.Nodes[0], helenus.All, "UPDATE ks.users SET city = 1, age = 1 WHERE k IN (0, 1, 2)",
			"UPDATE ks.locks SET v = 1 WHERE k IN (0, 1)")
		c := fillEqualDisks(r, "ks.ballast", r.Nodes, 30<<20)
		c.diverge()

		dead := r.Nodes[2]
		r.T.Logf("a disk has %s, and the dead node used %s", bytesize.Format(c.diskBytes),
			bytesize.Format(dead.UsedBytes()))
		r.LoseAll(dead)
		test(c, dead)
		leaveHeadroom(r, r.Nodes...)
	})
}

func (c *fullCluster) start(n *sim.Node, diskBytes int64) {
	n.Disk().SetCapacity(diskBytes)
	c.Restart(n)
	c.Nodes = append(slices.Clone(c.Nodes), n)
}

func TestNodeDiesWhileAllAreFull(t *testing.T) {
	testenv.NeedLong(t)
	waysOut := map[string]func(c *fullCluster){
		"delete": (*fullCluster).deleteMost,
		"join": func(c *fullCluster) {
			o := c.Nodes[0].Options
			o.Name = "joiner"
			o.Address = sim.NodeAddress(len(c.AllNodes()))
			o.Disk = nil
			joiner, err := c.NewNode(o)
			if err != nil {
				c.T.Fatal(err)
			}
			c.start(joiner, c.diskBytes)
			c.AwaitStable(10 * time.Minute)
		},
	}

	for name, getOut := range waysOut {
		for _, seed := range testenv.SeedList(1) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				inFullCluster(t, seed, func(c *fullCluster, dead *sim.Node) {
					fresh := c.NewReplacement(dead, false)
					c.start(fresh, c.diskBytes)
					c.awaitReplacement(fresh)
					c.T.Logf("the replacement uses %s", bytesize.Format(fresh.UsedBytes()))

					c.MustCtl(c.Nodes[0], "resumehandoff")
					getOut(c)
					c.awaitWritable()
					if got := c.Count(c.coordinator(), helenus.All, "SELECT k FROM ks.users_by_city"); got != 1 {
						c.Errorf("the view has %d rows, want 1", got)
					}
				})
			})
		}
	}
}

// TestReplacementWritesInHeadroom gives a replacement a disk on which its copy needs a part of the headroom, so
// that it has no space for ordinary writes from its start.
func TestReplacementWritesInHeadroom(t *testing.T) {
	testenv.NeedLong(t)
	inFullCluster(t, 0, func(c *fullCluster, dead *sim.Node) {
		fresh := c.NewReplacement(dead, false)
		c.start(fresh, c.diskBytes-512<<10)
		c.awaitReplacement(fresh)

		log := fresh.Log()
		if strings.Contains(log, "waiting for disk space") || strings.Contains(log, "streaming for movement failed") {
			c.Errorf("a copy that fits has waited:\n%s", harness.QuietLog(log))
		}
	})
}

var (
	adviceOfDisk = regexp.MustCompile(`replacement needs data volumes of at least ([\d.]+) MiB`)
	adviceOfJoin = regexp.MustCompile(`add nodes`)
)

// TestReplacementNamesDiskThatFits gives a replacement too small a disk, and then the one that it asks for.
func TestReplacementNamesDiskThatFits(t *testing.T) {
	testenv.NeedLong(t)
	inFullCluster(t, 1, func(c *fullCluster, dead *sim.Node) {
		fresh := c.NewReplacement(dead, false)
		c.start(fresh, c.diskBytes*2/3)
		c.RunFor(time.Minute)

		said := c.MustCtl(c.coordinator(), "status") + c.coordinator().Log() + fresh.Log()
		match := adviceOfDisk.FindStringSubmatch(said)
		if match == nil || adviceOfJoin.MatchString(said) {
			c.T.Fatalf("want the size of a disk, and no advice to add nodes:\n%s", sim.Tail(said))
		}
		mib, _ := strconv.ParseFloat(match[1], 64)  // the expression has matched a number
		bytes := int64((mib + 0.01) * bytesize.MiB) // the size is rounded
		if bytes > c.diskBytes*11/10 {
			c.T.Fatalf("%s, but the dead node had %d bytes", match[0], c.diskBytes)
		}

		c.T.Log(match[0])
		fresh.Disk().SetCapacity(bytes)
		c.awaitReplacement(fresh)
	})
}
