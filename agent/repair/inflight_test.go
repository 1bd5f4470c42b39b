package repair

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

// Each hash request meets appends to a third of the partitions that still differed, which reach one replica only after
// it has hashed them. One partition really lacks a row.
func TestAppendsInFlightAreNotFetched(t *testing.T) {
	const partitions, partitionBytes = 90, 40_000
	run(t, 3, func(c *nodes) {
		for i := range c.all {
			for k := range partitions {
				c.put(i, fmt.Sprintf("partition %d\nrow 0 v=%s@5", k, strings.Repeat("x", partitionBytes)))
			}
		}
		c.put(0, fmt.Sprintf("partition %d\nrow 1 v=missed@6", partitions-1))

		// The replicas hash in turn. The appends arrive everywhere when the last one begins.
		var mu sync.Mutex
		appended := partitions
		c.all[2].repairs.opts.CheckLoad = func() error {
			mu.Lock()
			defer mu.Unlock()

			appended /= 3
			for k := range appended {
				for i := range c.all {
					c.put(i, fmt.Sprintf("partition %d\nrow %d v=new@7", k, 1+appended))
				}
			}
			return nil
		}

		s := c.session()
		s.Parallel = OneByOne
		got := c.repair(0, s)
		if got.SentRows != 2 || got.ReadBytes > 3*3*partitionBytes {
			t.Errorf("%+v; want 2 rows sent, and at most 3 partitions read from each replica", got)
		}
		c.mustBeEqual("after the repair")
	})
}

func TestRealDifferencesAreHashedOnlyTwice(t *testing.T) {
	const partitions, partitionBytes = 60, 40_000
	run(t, 2, func(c *nodes) {
		for k := range partitions {
			for i := range c.all {
				c.put(i, fmt.Sprintf("partition %d\nrow 0 v=%s@5", k, strings.Repeat("x", partitionBytes)))
			}
			c.put(0, fmt.Sprintf("partition %d\nrow 1 v=missed@6", k))
		}

		got := c.repair(0, c.session())
		if passes := got.HashedBytes / (2 * partitions * partitionBytes); got.SentRows != partitions || passes != 2 {
			t.Errorf("%+v; want %d rows sent after 2 passes, and not %d", got, partitions, passes)
		}
	})
}
