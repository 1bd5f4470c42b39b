package coord

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// copyRows stands for streaming one partition.
func (c *nodes) copyRows(to, from, k int) {
	t := c.table("ks")
	ps, err := c.all[from].store.Read(&row.Command{Table: t, Keys: []row.Key{keyOf(k)},
		Filter: row.Filter{Slices: row.AllRows()}}, store.Blocking)
	if err != nil {
		c.Fatal(err)
	}
	var update []byte
	if p, _ := ps.Next(); p != nil {
		update, _ = row.AppendUpdate(nil, t, p)
	}
	_ = ps.Close()
	if len(update) > 0 {
		done := make(appliedTo, 1)
		c.all[to].store.Apply(&store.PendingWrite{Mutation: row.AppendMutation(nil, update), Owner: done})
		if err := <-done; err != nil {
			c.Fatal(err)
		}
	}
}

// insertRow writes one row. Its condition reads no other row.
func (c *nodes) insertRow(by, k, n, size int, level helenus.Consistency) error {
	a, command := c.newAdding(k), c.command("ks", k)
	command.Filter.Slices = nil
	c.all[by].coord.CAS(&CAS{Command: command, State: c.state, Serial: helenus.Serial, Consistency: level,
		Done: largeRow{a, n, size}})
	return <-a.done
}

func (c *nodes) wholeTable() map[schema.TableID][]token.Range {
	return map[schema.TableID][]token.Range{c.table("ks").ID: {token.Whole()}}
}

// Node 3 takes the place of node 2. A round omits its predecessor, which node 3 has only from a source whose rows
// never arrive.
func TestRoundsOfFailedSource(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k := c.key(0)
		must := func(err error) {
			if err != nil {
				c.Helper()
				c.Fatal(err)
			}
		}
		c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
		c.publish(0, 1, 2, 3)
		c.fetchRounds(3, 2) // attempt 1 gets the unit with k, and fails in a later one
		c.copyRows(3, 2, k)
		c.all[1].coord.opts.Wire = missingCommits{missingCommits{c.all[1].wire, hostID(0)}, hostID(3)}
		must(c.insertRow(1, k, 1, 1, helenus.Any)) // acknowledged; applied by 1 and 2
		c.all[1].coord.opts.Wire = c.all[1].wire
		time.Sleep(soon)
		c.fetchRounds(3, 0) // attempt 2, while node 2 is down, fails before the rows of k
		c.fetchRounds(3, 1)
		time.Sleep(soon)
		c.setDead(0, true)
		must(c.insertRow(1, k, 2, 1, helenus.Quorum))
		c.setDead(0, false)
		time.Sleep(soon)
		c.fetchRounds(3, 2) // attempt 3 starts again
		c.copyRows(3, 2, k)
		c.copied()
		c.state = c.apply(c.state, meta.EndMovement{Movement: c.state.ReadersEpoch})
		c.publish(0, 1, 2, 3)
		c.setDead(1, true)
		if text, err := c.read(3, helenus.Serial, c.command("ks", k)); rowsOf(text) != "1=x 2=x" || err != nil {
			c.Errorf("the serial read returned %q, %v; want both rows", rowsOf(text), err)
		}
	})
}

// Each round fits into a mutation, but a page of them does not.
func TestPageOfRoundsExceedsMutation(t *testing.T) {
	for _, x := range []struct{ segment, rounds, size, last int }{
		{2 << 20, 9, 100 << 10, 600 << 10}, {1 << 20, 40, 30 << 10, 1}} {
		s := fourNodes
		s.segmentBytes = map[int]int{0: x.segment, 1: x.segment, 2: x.segment, 3: x.segment}
		run(t, s, func(c *nodes) {
			var keys []int
			p := c.state.Placement("ks")
			at := func(k int) token.Token { return c.state.Partitioner.Token(keyBytes(k)) }
			for k := 0; len(keys) <= x.rounds; k++ {
				if p.Replicas(at(k))[0].HostID == hostID(1) {
					keys = append(keys, k)
				}
			}
			slices.SortFunc(keys, func(a, b int) int { return at(a).Compare(at(b)) })
			for i, k := range keys {
				size := x.size
				if i == x.rounds {
					size = x.last
				}
				if err := c.insertRow(1, k, 1, size, helenus.All); err != nil {
					c.Fatal(err)
				}
			}
			c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(1)}})
			c.publish(0, 1, 2, 3)
			err := c.all[0].acceptor.Load().Fetch(c.Context(), c.all[1].target, c.state.Epoch, c.wholeTable(),
				store.AddsData)
			if err != nil {
				c.Errorf("%+v, limit %d: %v", x, c.all[0].store.MutationBytesMax(), err)
			}
		})
	}
}

// TestRandomHandovers runs one statement at a time, so the set of rows that a serial read must return is exact.
func TestRandomHandovers(t *testing.T) {
	counts := map[string]int{}
	for seed := range int(testenv.Seeds(6)) {
		s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4 dc1/r5", latency: time.Millisecond,
			keyspaces: map[string]string{"ks": []string{"3", "3", "1", "3", "3", "2"}[seed%6]}}
		run(t, s, func(c *nodes) {
			r := rand.New(rand.NewPCG(uint64(seed), 9))
			var off atomic.Bool
			rate := r.IntN(3) * 15
			for _, n := range c.all {
				n.coord.opts.Wire = &lossyCalls{
					Caller: n.wire,
					r:      rand.New(rand.NewPCG(r.Uint64(), 1)),
					rate:   rate,
					off:    &off,
				}
			}
			k := c.key(0)
			next, bad := 0, false
			at := c.state.Partitioner.Token(keyBytes(k))
			known, unknown := map[int]bool{}, map[int]bool{}
			var log []string
			note := func(f string, a ...any) { log = append(log, fmt.Sprintf(f, a...)) }
			set := func(change meta.Change) { c.state = c.apply(c.state, change); c.publish(0, 1, 2, 3, 4) }
			read := func(by int) {
				text, err := c.read(by, helenus.Serial, c.command("ks", k))
				note("read %q %v", rowsOf(text), err)
				if err != nil {
					return
				}
				counts["reads"]++
				got := strings.Fields(rowsOf(text))
				for n := 1; n <= next; n++ {
					has := slices.Contains(got, fmt.Sprintf("%d=x", n))
					if unknown[n] {
						counts[fmt.Sprint("settled ", has)]++
						known[n], unknown[n] = has, false
					} else if has != known[n] && !bad {
						bad = true
						t.Errorf(
							"seed %d: row %d present=%t\n%s",
							seed,
							n,
							has,
							strings.Join(log[max(0, len(log)-22):], "\n"),
						)
					}
				}
			}
			traffic := func(readOdds int) {
				for range r.IntN(4) {
					by, dead := r.IntN(5), r.IntN(7)
					if dead < 5 && dead != by {
						c.setDead(dead, true)
					}
					switch {
					case r.IntN(20) == 0:
						c.all[by].restart()
					case r.IntN(readOdds) == 0:
						read(by)
					default:
						next++
						lossy := c.all[by].coord.opts.Wire
						c.all[by].coord.opts.Wire = missingCommits{
							missingCommits{lossy, hostID(r.IntN(5))},
							hostID(r.IntN(5)),
						}
						err := c.insertRow(by, k, next, 1, helenus.Any)
						time.Sleep(soon)
						c.all[by].coord.opts.Wire = lossy
						code, _ := codeOf(err)
						note("write %d without %d: %v", next, dead, err)
						known[next], unknown[next] = err == nil, code == helenus.CodeCASUnknown
						counts["writes"]++
					}
					time.Sleep(soon)
					if dead < 5 {
						c.setDead(dead, false)
					}
				}
			}
			index := func(n *ring.Node) int { return int(n.HostID[15]) - 1 }
			for range 8 {
				traffic(3)
				set(meta.BeginMovement{Moving: []meta.Relocation{{Host: hostID(r.IntN(5)),
					Tokens: []token.Token{token.FromInt64(int64(r.Uint64()))}}}})
				for _, ks := range c.state.Copies() {
					for _, f := range ks.Copies {
						if !f.Range.Contains(at) {
							continue
						}
						counts["handovers"]++
						to := index(f.To)
						for done := false; !done; {
							var sources []int
							if f.Predecessor != nil && (r.IntN(2) == 0 || len(f.From[0].Nodes) < 3) {
								sources = []int{index(f.Predecessor)}
							} else {
								for _, n := range f.From[0].Nodes {
									if n != f.Predecessor {
										sources = append(sources, index(n))
									}
								}
							}
							note("attempt of %d from %v", to, sources)
							for _, from := range sources {
								c.fetchRounds(to, from)
								traffic(10)
							}
							done = r.IntN(3) == 0
							for _, from := range sources {
								if done || r.IntN(3) == 0 {
									note("rows from %d", from)
									c.copyRows(to, from, k)
								}
							}
							traffic(10)
						}
					}
				}
				if r.IntN(2) == 0 || c.state.Movement.Phase != meta.Copying {
					c.copied()
					c.publish(0, 1, 2, 3, 4)
					traffic(10)
				}
				if r.IntN(5) == 0 {
					note("abort")
					set(meta.AbortMovement{Movement: c.state.Movement.Began})
					traffic(10)
				} else {
					c.copied()
				}
				if c.state.Movement != nil {
					set(meta.EndMovement{Movement: c.state.ReadersEpoch})
				}
				note("ended")
				traffic(2)
				for i, n := range c.all {
					if !c.state.Placement("ks").Replicates(n.id, at) {
						if _, err := n.store.Cleanup(c.Context(), c.table("ks").ID, nil, nil); err != nil {
							c.Fatal(err)
						}
					}
					if r.IntN(3) > 0 {
						res, err := n.acceptor.Load().Cleanup(c.Context(), c.state)
						if err != nil {
							c.Fatal(err)
						}
						counts["ledger rewrites"] += res.Rewritten
					}
					if slices.ContainsFunc(c.state.Leftovers, func(l meta.Leftover) bool { return l.Host == n.id }) {
						set(meta.Cleaned{Host: hostID(i), Epoch: c.state.Epoch})
					}
				}
			}
			off.Store(true)
			time.Sleep(20 * time.Second) // late messages arrive
			synctest.Wait()
			read(0)
		})
	}
	t.Log(counts)
}
