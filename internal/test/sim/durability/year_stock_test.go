package durability

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/schema"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// stock is the table that fills the disks of TestYear, and its *customers*. Each datacenter has one, who reads and
// writes its own half of the rows at LOCAL_QUORUM. As a driver would, it repeats a failed request on another node.
// Unlike the application, it gets no time off while a fault begins or ends.
type stock struct {
	*trial
	// mayBeFull is set while the cluster may refuse writes for lack of space.
	mayBeFull atomic.Bool

	mu sync.Mutex // guards the fields below
	// acknowledged has the last version of each row whose write has succeeded, and sent the last one that was sent.
	acknowledged, sent []int64
	counts             customerCounts
}

// customerCounts describes the requests of the customers.
type customerCounts struct {
	requests, writes int
	// failed counts the requests whose first attempt has failed, and withoutQuorum those that were given up because an
	// outage had left them no quorum.
	failed, withoutQuorum int
	// withoutSpace counts the requests that were given up because the cluster was full.
	withoutSpace int
	// longestFailure is the longest time from the first attempt of a request with a quorum to its success.
	longestFailure time.Duration
}

const (
	stockTable    = "stock"
	stockRowBytes = 24 << 10
	stockRows     = 1500
	// stockWritePercent is the share of the customers' requests that overwrite a row. Within the year, they write each
	// row about five times, as TestSteadyState does.
	stockWritePercent = 25
)

func isStock(t *schema.Table) bool { return t.Name == stockTable }

// newStock creates the table and writes its rows.
func (x *trial) newStock() *stock {
	// By default, all SSTables of under 50 MiB are in one tier. That size is scaled like the shards.
	x.Define(fmt.Sprintf("CREATE TABLE ks.stock (k bigint PRIMARY KEY, v blob) WITH compaction = "+
		"{'class': 'SizeTieredCompactionStrategy', 'min_sstable_size': %d}", yearScale.shardBytes/16))

	s := &stock{trial: x}
	for k := range stockRows {
		x.Must(x.anyNode(), helenus.All, stockWrite(k, 1))
		s.sent = append(s.sent, 1)
		s.acknowledged = append(s.acknowledged, 1)
	}

	x.FlushAll()
	for _, n := range x.Nodes {
		x.MustCtl(n, "compact ks stock")
	}
	return s
}

// rowsOn returns the number of rows that a node replicates.
func (*stock) rowsOn(n *sim.Node) int { return replicatedKeys(n, stockRows) }

// stockValue returns a version of a row. It starts with the version, and cannot be compressed.
func stockValue(k int, version int64) []byte {
	value := binary.BigEndian.AppendUint64(nil, uint64(version))
	for r := rand.NewPCG(uint64(k), uint64(version)); len(value) < stockRowBytes; {
		value = binary.BigEndian.AppendUint64(value, r.Uint64())
	}
	return value
}

func stockWrite(k int, version int64) string {
	return fmt.Sprintf("INSERT INTO ks.stock (k, v) VALUES (%d, 0x%x) USING TIMESTAMP %d", k, stockValue(k, version),
		version)
}

// fillPercent returns how full a node's disk is.
func fillPercent(n *sim.Node) int {
	u, _ := n.Disk().DiskUsage("/") // the root exists
	return int(100 * (u.Total - u.Free) / u.Total)
}

func (s *stock) startCustomers() {
	for half, dc := range datacentersOfYear {
		s.Go("customer in "+string(dc), func(a *sim.Actor) {
			c := &customer{stock: s, actor: a, datacenter: dc, conns: map[*sim.Node]*client.Conn{}}
			defer a.CloseAll(c.conns)
			for !s.over.Load() {
				k := half + 2*a.Rand.IntN(stockRows/2)
				if a.Rand.IntN(100) < stockWritePercent {
					c.overwrite(k)
				} else {
					c.read(k)
				}

				a.Pause = time.Second
				a.Turn()
			}
		})
	}
}

type customer struct {
	*stock
	actor      *sim.Actor
	datacenter helenus.Datacenter
	conns      map[*sim.Node]*client.Conn
}

func (c *customer) read(k int) {
	if res := c.persist(k, fmt.Sprint("SELECT v FROM ks.stock WHERE k = ", k)); res != nil {
		c.checkRow(k, res)
	}
}

func (c *customer) overwrite(k int) {
	c.mu.Lock()
	c.sent[k]++
	version := c.sent[k]
	c.mu.Unlock()
	if c.persist(k, stockWrite(k, version)) != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.acknowledged[k] = version
		c.counts.writes++
	}
}

// persist repeats a request for as long as its datacenter has a quorum, and returns nil if it has none. The test fails
// if the request does not succeed within noticeMax, unless a full cluster may refuse it.
func (c *customer) persist(k int, text string) *client.Result {
	began := c.Elapsed()
	c.count(func(n *customerCounts) { n.requests++ })
	for attempt := 1; c.hasQuorum(); attempt++ {
		res, err := c.attempt(text)
		took := c.Elapsed() - began
		switch {
		case err == nil && attempt > 1:
			c.count(func(n *customerCounts) {
				n.failed++
				n.longestFailure = max(n.longestFailure, took)
			})
			return res
		case err == nil:
			return res
		case c.mayLackSpaceFor(k):
			c.count(func(n *customerCounts) { n.withoutSpace++ })
			return nil
		case took > noticeMax && c.hasQuorum():
			c.Errorf("row %d of the stock has a quorum in %s, but %.60s has failed %d times in %v: %v", k, c.datacenter,
				text, attempt, took, err)
			return nil
		}
		c.T.Logf("at %v: %s: %.40s: %.200v", c.Elapsed().Round(time.Millisecond), c.actor.Name, text, err)
		c.actor.Pause = 500 * time.Millisecond
		c.actor.Turn()
	}
	c.count(func(n *customerCounts) { n.withoutQuorum++ })
	return nil
}

// mayLackSpaceFor reports whether the cluster may be full, and the last write of a row has not succeeded. Such a write
// may have reached a minority, so a read of that row can need space too.
func (s *stock) mayLackSpaceFor(k int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mayBeFull.Load() && s.sent[k] > s.acknowledged[k]
}

// hasQuorum reports whether the outage leaves two of the three zones of the datacenter. The other faults do.
func (c *customer) hasQuorum() bool {
	zonesDown := map[helenus.Rack]bool{}
	for _, n := range c.outage.Load().down {
		if n.Options.Datacenter == c.datacenter {
			zonesDown[n.Options.Rack] = true
		}
	}
	return len(zonesDown) < 2
}

// attempt sends a request through a random node. It leaves out those that accept no clients, as a driver would.
func (c *customer) attempt(text string) (*client.Result, error) {
	serving := slices.DeleteFunc(c.nodesIn(c.datacenter), func(n *sim.Node) bool { return !isServing(n) })
	if len(serving) == 0 {
		return nil, errors.New("no node accepts clients")
	}
	n := harness.Pick(c.actor.Rand, serving...)
	conn := c.Workload.Connection(c.actor, c.conns, n)
	if conn == nil {
		return nil, fmt.Errorf("%s accepts no connection", n.Name())
	}
	ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
	defer cancel()
	req := conn.QueryRequest(text)
	req.Params.Consistency = helenus.LocalQuorum
	res, err := conn.Do(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", n.Name(), err)
	}
	return res, nil
}

func (s *stock) count(change func(*customerCounts)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.counts)
}

// checkRow fails the test unless a result has an intact version of a row, and none older than the acknowledged one.
func (s *stock) checkRow(k int, res *client.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows, err := res.All()
	if err != nil || len(rows) != 1 || len(rows[0][0]) != stockRowBytes {
		s.Errorf("row %d of the stock is lost: %d rows, %v", k, len(rows), err)
		return
	}
	value := rows[0][0]
	version := sim.DecodeBigint(value)
	if version < s.acknowledged[k] || version > s.sent[k] || !bytes.Equal(value, stockValue(k, version)) {
		s.Errorf("row %d of the stock has version %d or is corrupt; version %d was acknowledged, and %d sent", k,
			version, s.acknowledged[k], s.sent[k])
	}
}

// checkAll reads every row. The customers must have stopped.
func (s *stock) checkAll() {
	s.Do("reader of the stock", func(a *sim.Actor) error {
		c, err := a.Connect(context.Background(), s.Nodes[0])
		if err != nil {
			return err
		}
		defer c.Close()
		for k := range s.sent {
			req := c.QueryRequest(fmt.Sprint("SELECT v FROM ks.stock WHERE k = ", k))
			req.Params.Consistency = helenus.All
			res, err := c.Do(context.Background(), req)
			if err != nil {
				return err
			}
			s.checkRow(k, res)
			a.Turn()
		}
		return nil
	})
}
