package repair

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/repairhash"
)

// copyToLast copies the table to the last node, with all others as sources. Node 0 is the primary source.
func (c *nodes) copyToLast(unmerged bool) {
	c.Helper()
	to := c.all[len(c.all)-1]
	epoch := c.State().Epoch
	all := []token.Range{token.Whole()}
	var sources []wire.Target
	for _, n := range c.all[:len(c.all)-1] {
		sources = append(sources, n.target)
	}
	keep := func(mutation []byte) error { return to.replica.WriteFetched(epoch, mutation, store.AddsData, true) }
	if err := to.repairs.CompareSources(to.ctx, sources, epoch, c.def.ID, all, unmerged, keep); err != nil {
		c.Fatal(err)
	}
	ignore := func(int64) {}
	stream := Copy{From: sources[0].ID, Table: c.def.ID, Ranges: all, Total: ignore, Done: ignore}
	if err := c.copy(to.ctx, to, stream); err != nil {
		c.Fatal(err)
	}
}

// For any distribution of data and any thresholds, the receiver ends up with every write of every source.
func TestCopiesRandomSources(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(4, 20) {
		r := rand.New(rand.NewPCG(seed, 2))
		const sources = 3
		runWith(t, sources+1, randomThresholds(r), func(c *nodes) {
			var written []string
			for n := range 1 + r.IntN(300) {
				text := change(r, n)
				for _, i := range r.Perm(sources)[:1+r.IntN(sources)] {
					c.put(i, text)
				}
				written = append(written, text)
				if r.IntN(60) == 0 {
					c.flush(r.IntN(sources))
				}
			}
			c.copyToLast(seed%2 == 0)
			got := c.content(sources)
			for _, text := range written {
				c.put(sources, text)
			}
			if want := c.content(sources); got != want {
				c.Errorf("seed %d: the receiver has\n%s\nbut all writes together give\n%s", seed, got, want)
			}
		})
	}
}

// Node 1 alone has overwritten some values. While they are read in pages, it alone gets a delete that hides the rest.
// The receiver must get either those values or that delete. With neither, it would serve the overwritten values.
func TestDeleteBetweenPages(t *testing.T) {
	const rows, cells = "\nrow %d v=%s@%d", " m[%d]=%s@%d"
	for _, test := range []struct{ name, start, each, delete string }{
		{"rows of a partition", "", rows, " del=TIMES"},
		{"rows of a range", "", rows, "\nrange >=0 <=999 del=TIMES"},
		{"cells of a partition", "\nrow 1", cells, " del=TIMES"},
		{"cells of a range", "\nrow 1", cells, "\nrange >=0 <=999 del=TIMES"},
		{"cells of a row", "\nrow 1", cells, "\nrow 1 del=TIMES"},
		{"cells of a collection", "\nrow 1", cells, "\nrow 1 m[]=~@TIMES"},
	} {
		for name, transfer := range map[string]func(*nodes){
			"copy":   func(c *nodes) { c.copyToLast(false) },
			"repair": func(c *nodes) { c.repair(1, c.session()) },
		} {
			t.Run(name+" "+test.name, func(t *testing.T) {
				lowered := thresholds{Thresholds{PageBytes: 200}, store.Thresholds{PieceBytes: 2}}
				runWith(t, 3, lowered, func(c *nodes) {
					for i, value := range []string{"old", "new", "old"} {
						text := "partition 1" + test.start
						for k := range 100 {
							text += fmt.Sprintf(test.each, k, value, 1+i%2)
						}
						c.put(i, text)
					}
					deletion := strings.Replace(test.delete, "TIMES", fmt.Sprint("3/", time.Now().Unix()), 1)
					var once sync.Once
					// Node 1 is throttled after it has read the first page.
					c.all[1].repairs.opts.Throttle = func(context.Context, helenus.HostID, int64) error {
						once.Do(func() { c.put(1, "partition 1"+deletion) })
						return nil
					}
					transfer(c)
					if got := c.content(2); strings.Contains(got, "old") {
						t.Errorf("node 2 has %d overwritten values", strings.Count(got, "old"))
					}
				})
			})
		}
	}
}

// The comparisons of two receivers can make the same requests. The hashes for one must not answer the other, because
// they may be from before it has fetched the Paxos state.
func TestReceiversShareNoHashes(t *testing.T) {
	run(t, 3, func(c *nodes) {
		header := about{Epoch: c.State().Epoch, Now: time.Now().Unix(), ID: sourcesID, Table: c.def.ID}
		partitionsFor := func(receiver int, mode hashMode) int64 {
			q := &hashRequest{about: header, Grids: []repairhash.Grid{{Range: token.Whole(), Leaves: 1}}, Mode: mode}
			var response hashResponse
			if err := ask(c.Context(), c.all[receiver].repairs, c.all[0].target, verbHash, q, &response); err != nil {
				t.Fatal(err)
			}
			return response.Partitions
		}
		partitionsFor(1, sumOnly)
		c.put(0, "partition 1\nrow 1 live=5 v=x@5")
		if got := partitionsFor(2, withLeaves); got != 1 {
			t.Errorf("the hashes cover %d partitions, want 1", got)
		}
	})
}
