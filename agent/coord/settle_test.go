package coord

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/coord/lwt"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// appending appends its id to the list in row 1, if holds accepts the list.
type appending struct {
	*adding
	id    string
	holds func([]string) bool
	list  []string
	held  bool
	empty bool // it writes a row without cells, like an UPDATE whose values are all unset
}

func listIn(text string) []string {
	_, v, _ := strings.Cut(rowsOf(text), "=")
	return strings.FieldsFunc(v, func(r rune) bool { return r == '_' })
}

func (a *appending) Decide(ps row.Partitions) (bool, error) {
	text, err := rowtest.PrintAll(nil, a.table, ps)
	a.list = listIn(string(text))
	a.held = a.holds(a.list)
	return a.held, err
}

func (a *appending) Mutation(micros int64) ([]byte, error) {
	if a.empty {
		var b row.Builder
		b.Reset()
		b.Begin(a.table, keyBytes(a.k))
		b.BeginRow(keyBytes(1))
		b.EndRow()
		return b.Finish(nil), nil
	}
	return a.mutation(rowText(a.k, micros, strings.Join(append(slices.Clone(a.list), a.id), "_")))
}

func always([]string) bool { return true }
func never([]string) bool  { return false }

func (c *nodes) appendBy(i int, serial, level helenus.Consistency, a *appending) error {
	c.all[i].coord.CAS(&CAS{Command: c.command("ks", a.k), State: c.state, Serial: serial, Consistency: level, Done: a})
	return <-a.done
}

func TestEmptyWriteAtLocalSerial(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc2/r1 dc2/r2 dc2/r3", keyspaces: map[string]string{"ks": "dc1:3 dc2:3"},
		latency: time.Millisecond}
	run(t, s, func(c *nodes) {
		for k, level := range []helenus.Consistency{helenus.LocalQuorum, helenus.Quorum, helenus.EachQuorum, helenus.All} {
			a := &appending{adding: c.newAdding(k), holds: always, empty: true}
			if err := c.appendBy(0, helenus.LocalSerial, level, a); err != nil {
				t.Errorf("%s: %v", level, err)
			}
		}
	})
}

// Reads that waited for each other in the partition's queue would make statements time out without any fault.
func TestSerialReadsBesideWrites(t *testing.T) {
	for _, x := range []struct {
		latency time.Duration
		readers int
	}{{time.Millisecond, 50}, {30 * time.Millisecond, 100}} {
		s := fourNodes
		s.latency = x.latency
		run(t, s, func(c *nodes) {
			k := c.key(0)
			var stop atomic.Bool
			var reads, failedReads atomic.Int64
			var wg sync.WaitGroup
			for i := range x.readers {
				wg.Go(func() {
					time.Sleep(2 * x.latency * time.Duration(i) / time.Duration(x.readers))
					for !stop.Load() {
						reads.Add(1)
						if _, err := c.read(3, helenus.Serial, c.command("ks", k)); err != nil {
							failedReads.Add(1)
						}
					}
				})
			}
			time.Sleep(10 * x.latency)
			failed := 0
			for range 10 {
				if err := <-c.startAdding(3, k, helenus.Quorum, func() {}); err != nil {
					failed++
				}
			}
			stop.Store(true)
			wg.Wait()
			if failed > 0 || failedReads.Load() > 0 {
				t.Errorf("%+v: %d of 10 writes and %d of %d reads failed", x, failed, failedReads.Load(), reads.Load())
			}
		})
	}
}

// A false condition leaves a promise, which all of the reads find.
func TestOneRoundServesWaitingReads(t *testing.T) {
	s := fourNodes
	s.latency = 30 * time.Millisecond
	run(t, s, func(c *nodes) {
		k := c.key(0)
		if err := c.appendBy(
			3,
			helenus.Serial,
			helenus.One,
			&appending{adding: c.newAdding(k), holds: never},
		); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		var failed atomic.Int64
		var wg sync.WaitGroup
		for range 200 {
			wg.Go(func() {
				if _, err := c.read(3, helenus.Serial, c.command("ks", k)); err != nil {
					failed.Add(1)
				}
			})
		}
		wg.Wait()
		if n := failed.Load(); n > 0 {
			t.Errorf("%d of 200 reads failed", n)
		}
	})
}

// A repair scans for old rounds until it finds no new one. That must end beside statements on ever new partitions.
func TestRepairOutrunsEmptyRounds(t *testing.T) {
	for _, load := range []string{"writes", "reads"} {
		run(t, fourNodes, func(c *nodes) {
			for _, n := range c.all {
				n.coord.opts.Clock.Promise(time.Now().UnixMicro())
				n.restart()
			}
			time.Sleep(time.Second)
			var stop atomic.Bool
			var next atomic.Int64
			var wg sync.WaitGroup
			for i := range 6 {
				wg.Go(func() {
					time.Sleep(time.Duration(i) * 1300 * time.Microsecond)
					for !stop.Load() {
						k := int(next.Add(1))
						if load == "reads" {
							_, _ = c.read(3, helenus.Serial, c.command("ks", k))
						} else {
							<-c.startAdding(3, k, helenus.Quorum, func() {})
						}
					}
				})
			}
			time.Sleep(50 * time.Millisecond)
			before := time.Now().Add(-10 * time.Second).UnixMicro()
			seen, passes := map[string]bool{}, 0
			for ; passes < 100; passes++ {
				var found []string
				for _, n := range c.all {
					err := scanAll(n.acceptor.Load(), before,
						func(_ schema.TableID, key []byte) bool {
							if !seen[string(key)] {
								seen[string(key)] = true
								found = append(found, string(key))
							}
							return true
						})
					if err != nil {
						t.Error(err)
					}
				}
				if len(found) == 0 {
					break
				}
				var all sync.WaitGroup
				for _, key := range found {
					all.Go(func() { _ = c.all[0].coord.Finish(c.table("ks"), []byte(key)) })
				}
				all.Wait()
			}
			stop.Store(true)
			wg.Wait()
			t.Logf("%s: %d passes, %d rounds finished", load, passes, len(seen))
			if passes == 100 {
				t.Error("the repair's first step does not end")
			}
		})
	}
}

type callDoneFunc func(*wire.Call)

func (f callDoneFunc) CallDone(c *wire.Call) { f(c) }

// withoutVote delivers a call, and reports that its response was lost.
func withoutVote(by wire.Caller, to wire.Target, call *wire.Call) {
	by.Call(to, &wire.Call{Verb: call.Verb, Request: call.Request, Timeout: call.Timeout,
		Owner: callDoneFunc(func(*wire.Call) {
			call.Err = errNoResponse
			call.Owner.CallDone(call)
		})})
}

func TestEmptyRoundsOfOtherTables(t *testing.T) {
	s := fourNodes
	s.hinted = true
	run(t, s, func(c *nodes) {
		for _, n := range c.all {
			n.coord.opts.Clock.Promise(time.Now().UnixMicro())
			n.restart()
		}
		time.Sleep(time.Second)
		k := c.key(0)
		c.setDead(2, true)
		for _, table := range []*schema.Table{c.table("ks"), c.state.Schema.Find("ks", "n"),
			c.state.Schema.Find("system", "paxos")} {
			for _, i := range []int{0, 1, 3} {
				cmd := c.command("ks", k)
				cmd.Table = table
				if _, err := c.read(i, helenus.Serial, cmd); err != nil {
					t.Errorf("%s by %d: %v", table.Name, i, err)
				}
			}
		}
		time.Sleep(time.Second)
		c.setDead(2, false)
		time.Sleep(time.Minute)
		if got := c.roundAt(2, k); got.Ballot != c.roundAt(0, k).Ballot || got.Open || c.holders("ks", k) != "" {
			t.Errorf("after the hint: %+v, holders %q", got, c.holders("ks", k))
		}
	})
}

// lossyCalls loses and delays requests and responses.
type lossyCalls struct {
	wire.Caller
	mu   sync.Mutex
	r    *rand.Rand
	rate int
	off  *atomic.Bool
}

func (h *lossyCalls) Call(to wire.Target, call *wire.Call) {
	h.mu.Lock()
	hit, kind := h.r.IntN(100) < h.rate, h.r.IntN(5)
	delay := time.Duration(h.r.IntN([]int{20, 300, 6000}[h.r.IntN(3)])) * time.Millisecond
	h.mu.Unlock()
	isPaxos := call.Verb == paxos.VerbPrepare || call.Verb == paxos.VerbProposal || call.Verb == lwt.VerbLease
	lose := func() {
		call.Err = errNoResponse
		call.Owner.CallDone(call)
	}
	switch {
	case !hit || h.off.Load() || (!isPaxos && call.Verb != replica.VerbMutation):
		h.Caller.Call(to, call)
	case !isPaxos || kind == 0:
		lose()
	case kind == 1:
		withoutVote(h.Caller, to, call)
	case kind == 2: // fails now, and arrives later
		late := &wire.Call{Verb: call.Verb, Request: call.Request, Timeout: time.Second,
			Owner: callDoneFunc(func(*wire.Call) {})}
		time.AfterFunc(delay, func() { h.Caller.Call(to, late) })
		lose()
	default:
		time.AfterFunc(delay, func() { h.Caller.Call(to, call) })
	}
}

type listOp struct {
	began, ended time.Time
	id           string // of a write
	list         []string
	applied      bool
	err          error
}

// TestRandomSettling runs statements through lost and late messages and restarts. Each write appends to a list, so the
// final list is the order of all writes, and the oracle is exact.
func TestRandomSettling(t *testing.T) {
	counts := map[string]int{}
	for seed := range int(testenv.Seeds(8)) {
		s, serial := fourNodes, helenus.Serial
		by := 4 // so many nodes coordinate
		switch seed % 4 {
		case 1:
			s.keyspaces = map[string]string{"ks": "1"}
		case 2:
			s.places, s.keyspaces = s.places+" dc2/r1", map[string]string{"ks": "dc1:3 dc2:1"}
			serial = helenus.LocalSerial
		case 3:
			s.places, s.keyspaces = s.places+" dc1/r5 dc1/r6", map[string]string{"ks": "5"}
			by = 6
		}
		s.hinted = seed%8 >= 4
		run(t, s, func(c *nodes) {
			r := rand.New(rand.NewPCG(uint64(seed), 7))
			var off atomic.Bool
			rate := 15 + r.IntN(35)
			for _, n := range c.all {
				n.coord.opts.Wire = &lossyCalls{
					Caller: n.wire,
					r:      rand.New(rand.NewPCG(r.Uint64(), 1)),
					rate:   rate,
					off:    &off,
				}
			}
			const keys = 6
			var ops [keys][]listOp
			var mu sync.Mutex
			var wg sync.WaitGroup
			for client := range 3 * keys {
				r, k := rand.New(rand.NewPCG(r.Uint64(), 2)), client%keys
				wg.Go(func() {
					for n := range 12 {
						time.Sleep(time.Duration(r.IntN([]int{3, 100, 3000}[r.IntN(3)])) * time.Millisecond)
						op, i := listOp{began: time.Now()}, r.IntN(by)
						switch kind := r.IntN(12); {
						case kind == 0:
							_ = c.all[i].coord.Finish(c.table("ks"), keyBytes(k))
							continue
						case kind < 5:
							var text string
							text, op.err = c.read(i, serial, c.command("ks", k))
							op.list = listIn(text)
						default:
							op.id = fmt.Sprintf("c%dn%d", client, n)
							even := func(l []string) bool { return len(l)%2 == n%2 }
							a := &appending{adding: c.newAdding(k), id: op.id,
								holds: []func([]string) bool{always, always, even, never}[r.IntN(4)]}
							op.err = c.appendBy(
								i,
								serial,
								[]helenus.Consistency{helenus.Any, helenus.Quorum}[r.IntN(2)],
								a,
							)
							op.list, op.applied = a.list, a.held
						}
						op.ended = time.Now()
						mu.Lock()
						ops[k] = append(ops[k], op)
						mu.Unlock()
					}
				})
			}
			for range 3 {
				time.Sleep(time.Duration(r.IntN(4000)) * time.Millisecond)
				n := c.all[r.IntN(len(c.all))]
				n.acceptor.Store(nil)
				time.Sleep(50 * time.Millisecond)
				n.restart()
			}
			wg.Wait()
			off.Store(true)
			time.Sleep(20 * time.Second) // late messages arrive
			synctest.Wait()
			for k := range keys {
				if err := c.all[0].coord.Finish(c.table("ks"), keyBytes(k)); err != nil {
					t.Error(err)
				}
				text, err := c.read(0, serial, c.command("ks", k))
				if err != nil {
					t.Fatal(err)
				}
				for _, fault := range judgeSettling(ops[k], listIn(text), counts) {
					t.Errorf("seed %d key %d: %s", seed, k, fault)
				}
			}
		})
	}
	t.Log(counts)
}

func judgeSettling(ops []listOp, final []string, counts map[string]int) (faults []string) {
	fail := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	if len(slices.Compact(slices.Sorted(slices.Values(final)))) != len(final) {
		fail("applied twice: %v", final)
	}
	for _, a := range ops {
		at := slices.Index(final, a.id)
		code, told := codeOf(a.err)
		unknown := a.id != "" && code == helenus.CodeCASUnknown
		decided := a.id != "" && ((a.err == nil && a.applied) ||
			(a.err != nil && !unknown && code != helenus.CodeUnavailable && !told.Consistency.IsSerial()))
		counts["ops"]++
		if unknown {
			counts[fmt.Sprint("unknown, applied ", at >= 0)]++
		} else if decided != (at >= 0) {
			fail("%+v, final %v", a, final)
		}
		least := at + 1
		if a.err == nil && !a.applied {
			counts["observations"]++
			least = len(a.list)
			if len(a.list) > len(final) || !slices.Equal(a.list, final[:len(a.list)]) {
				fail("%+v is no prefix of %v", a, final)
			}
		}
		for _, b := range ops {
			if !a.ended.Before(b.began) {
				continue
			}
			if b.err == nil && !b.applied && len(b.list) < least {
				fail("after %+v there is %+v", a, b)
			}
			if i := slices.Index(final, b.id); i >= 0 && i < least && !unknown {
				fail("%+v is ordered before %+v", b, a)
			}
		}
	}
	return faults
}
