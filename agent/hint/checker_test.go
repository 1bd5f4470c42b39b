package hint

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// TestQueuesDrain mixes hints with rejections, outages, crashes and truncations. Once the faults end, every durable hint
// of a current generation has arrived, and nothing is left that could hold back a repair or close the hint window.
func TestQueuesDrain(t *testing.T) {
	for seed := range uint64(50) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &drainChecker{story: &story{t: t}, rng: rand.New(rand.NewPCG(seed, 7))}
				c.cluster(3, "")
				defer func() {
					for _, m := range c.all {
						m.end()
					}
				}()
				for range 60 {
					c.randomStep()
				}
				c.check()
			})
		})
	}
}

type drainChecker struct {
	*story
	rng     *rand.Rand
	lastKey int
	durable []durableHint // guarded by story.mu
}

type durableHint struct {
	node  int
	table schema.TableID
	text  string // as in member.received
}

func (c *drainChecker) randomStep() {
	node := c.rng.IntN(len(c.all))
	table := c.State().Schema.Find("ks", []string{"t", "u"}[c.rng.IntN(2)])
	switch n := c.rng.IntN(20); {
	case n < 8:
		for range 1 + c.rng.IntN(8) {
			c.storeOne(node, [][]string{{"t"}, {"u"}, {"t", "u"}}[c.rng.IntN(3)])
		}
	case n < 10:
		c.setFaults(node, c.rng.IntN(3) == 0, c.rng.IntN(2) == 0, table.Name)
	case n < 11:
		c.apply(meta.Truncate{Table: table.FirstID()})
	case n < 12:
		holder := c.all[0]
		synctest.Wait()
		image := holder.fs.Crash(c.rng)
		holder.end()
		holder.fs = image
		holder.start()
	default:
		time.Sleep(time.Millisecond << c.rng.IntN(14))
	}
}

func (c *drainChecker) storeOne(node int, tables []string) {
	c.lastKey++
	var hints []durableHint
	for _, name := range tables {
		hints = append(hints, durableHint{node, c.State().Schema.Find("ks", name).ID, fmt.Sprint(name, c.lastKey)})
	}
	c.all[0].hints.StoreSynced(
		hostID(node),
		c.State(),
		c.mutation(c.lastKey, tables...),
		startAt(c.now()),
		func(kept bool) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if kept {
				c.durable = append(c.durable, hints...)
			}
		},
	)
}

func (c *drainChecker) setFaults(node int, dead, refuses bool, table string) {
	c.mu.Lock()
	c.dead[hostID(node)] = dead
	c.mu.Unlock()
	m := c.all[node]
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refuses = refuses
	m.refused = table
}

// checkReceived lets all nodes reject only the hints of one table, or none, and checks that the others arrive.
func (c *drainChecker) checkReceived(rejected string) {
	for node := range c.all {
		c.setFaults(node, false, rejected != "", rejected)
	}
	time.Sleep(time.Minute)
	synctest.Wait()
	var received []string
	for _, m := range c.all {
		m.mu.Lock()
		received = append(received, " "+strings.ReplaceAll(strings.Join(m.received, " "), "+", " ")+" ")
		m.mu.Unlock()
	}
	for _, hint := range c.durable {
		table := c.State().Schema.Table(hint.table)
		isDue := table != nil && table.Name != rejected
		if isDue && !strings.Contains(received[hint.node], " "+hint.text+" ") {
			c.t.Errorf("node %d has not received %s", hint.node, hint.text)
		}
	}
}

func (c *drainChecker) check() {
	c.checkReceived("u")
	c.checkReceived("")
	for _, q := range c.all[0].hints.queues {
		if q.bytes != 0 || q.keptBytes != 0 || len(q.segments)+len(q.keptTables) > 0 {
			c.t.Errorf("a queue is not empty: %+v", q)
		}
	}
}
