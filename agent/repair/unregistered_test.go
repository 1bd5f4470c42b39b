package repair

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// An unregistered session sends rows to an empty replica instead of SSTables, and leaves the metadata alone.
func TestUnregisteredSendsOnlyRows(t *testing.T) {
	runWith(t, 2, thresholds{repair: Thresholds{CopyBytes: 1}}, func(c *nodes) {
		const rows = 20
		for k := range rows {
			c.put(0, fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", k))
		}
		c.flush(0)
		s, epoch := c.session(), c.State().Epoch
		s.Unregistered = true
		got := c.repair(0, s)
		if got.SentRows != rows || got.CopiedBytes != 0 || got.Complete || c.State().Epoch != epoch {
			t.Errorf("repair = %+v, and the epoch went from %d to %d", got, epoch, c.State().Epoch)
		}
		c.mustBeEqual("after the repair")
	})
}

func TestUnregisteredEndsWithItsEpoch(t *testing.T) {
	run(t, 2, func(c *nodes) {
		c.put(0, "partition 1\nrow 1 live=5 v=x@5")
		// The throttle is called between the read of the row and its write.
		c.all[0].repairs.opts.Throttle = func(ctx context.Context, _ helenus.HostID, _ int64) error {
			_, err := c.commit(ctx, setGrace("1"))
			return err
		}
		s, epoch := c.session(), c.State().Epoch
		s.Unregistered = true
		if _, err := c.all[0].repairs.Run(c.Context(), s); !errors.Is(err, ErrEpochChanged) || c.content(1) != "" {
			t.Errorf("Run = %v, and the replica has %q", err, c.content(1))
		}
		late := about{Epoch: epoch, ID: meta.UnregisteredRepair, Table: c.def.ID}
		if err := ask(c.Context(), c.all[0].repairs, c.all[1].target, verbSize, &sizeRequest{about: late},
			new(sizeResponse)); err == nil {
			t.Error("a replica serves a read of an earlier epoch")
		}
	})
}

// roundsCounter counts the requests for unfinished Paxos rounds.
type roundsCounter struct {
	wire.Caller
	requests atomic.Int64
}

func (r *roundsCounter) Call(to wire.Target, c *wire.Call) {
	if c.Verb == verbRounds {
		r.requests.Add(1)
	}
	r.Caller.Call(to, c)
}

// The write of a finished round would not be bound to the session's epoch.
func TestUnregisteredFinishesNoPaxosRounds(t *testing.T) {
	run(t, 2, func(c *nodes) {
		counter := &roundsCounter{Caller: c.all[0].wire}
		c.all[0].repairs.opts.Wire = counter
		for _, unregistered := range []bool{true, false} {
			s := c.session()
			s.Unregistered = unregistered
			c.repair(0, s)
			if n := counter.requests.Load(); (n == 0) != unregistered {
				t.Errorf("unregistered = %t: %d requests for Paxos rounds", unregistered, n)
			}
		}
	})
}

// Unregistered sessions pause for hours between the read of a row and its write, beside deletes, repairs and purges.
func TestUnregisteredBringsNoDeletedRowBack(t *testing.T) {
	seeds := uint64(20)
	if testing.Short() {
		seeds = 4
	}
	purged := 0
	for seed := range seeds {
		run(t, 3, func(c *nodes) { purged += c.checkPausedSessions(seed) })
	}
	if purged == 0 {
		t.Error("no tombstone was purged")
	}
}

// pauseKey is the context key of the time for which a session pauses before each write.
type pauseKey struct{}

// checkPausedSessions runs one random history, and returns how many tombstones were purged in it.
func (c *nodes) checkPausedSessions(seed uint64) (purged int) {
	r := rand.New(rand.NewPCG(seed, 9))
	c.must(meta.KeepingPurgeHorizon(setGrace("1"), time.Now().Unix()))
	c.def = c.State().Schema.Table(c.def.ID)
	for _, n := range c.all {
		n.repairs.opts.Throttle = func(ctx context.Context, _ helenus.HostID, _ int64) error {
			d, _ := ctx.Value(pauseKey{}).(time.Duration)
			pause.For(ctx, d)
			return nil
		}
	}
	var sessions sync.WaitGroup
	var isDeleted [5]bool
	for k := range isDeleted {
		at := r.IntN(3)
		c.put(at, fmt.Sprintf("partition %d\nrow 1 v=key%[1]d@%d", k, time.Now().UnixMicro()))
		s := c.session()
		s.Unregistered = true
		s.Replicas = []helenus.HostID{hostID(at), hostID((at + 1 + r.IntN(2)) % 3)}
		ctx := context.WithValue(c.Context(), pauseKey{}, time.Duration(r.IntN(4))*70*time.Minute)
		sessions.Go(func() {
			if _, err := c.all[at].repairs.Run(ctx, s); err != nil && !errors.Is(err, ErrEpochChanged) {
				c.Errorf("seed %d: %v", seed, err)
			}
		})
		pause.For(c.Context(), time.Second)
		isDeleted[k] = r.IntN(3) > 0
		if isDeleted[k] {
			now := time.Now()
			c.put(r.IntN(3), fmt.Sprintf("partition %d\nrow 1 del=%d/%d", k, now.UnixMicro(), now.Unix()))
		}
		for range r.IntN(3) {
			pause.For(c.Context(), 62*time.Minute)
			c.repair(r.IntN(3), c.session())
			purged += c.purge()
		}
	}
	sessions.Wait()
	c.repair(0, c.session())
	for i := range c.all {
		text := c.content(i)
		for k, deleted := range isDeleted {
			if strings.Contains(text, fmt.Sprint("key", k)) == deleted {
				c.Errorf("seed %d: key %d has deleted = %t, but node %d has\n%s", seed, k, deleted, i, text)
			}
		}
	}
	return purged
}

// purge compacts the table on all nodes, and returns how many tombstones that has removed.
func (c *nodes) purge() (purged int) {
	c.Helper()
	for i, n := range c.all {
		before := strings.Count(c.content(i), "del=")
		c.flush(i)
		if err := n.store.Compact(c.Context(), c.def.ID); err != nil {
			c.Fatal(err)
		}
		purged += before - strings.Count(c.content(i), "del=")
	}
	return purged
}
