package coord

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// A receipt is a row that only one statement writes. No statement reads it, so neither a later write nor a read repair
// can hide that a replica lacks it.

// withReceipt is an adding that also writes a receipt.
type withReceipt struct {
	*adding
	receipt int
}

// Mutation implements CASOwner.
func (a withReceipt) Mutation(micros int64) ([]byte, error) {
	text := fmt.Sprintf("%s\nrow %d live=%d", rowText(a.k, micros, fmt.Sprint(a.found+1)), a.receipt, micros)
	return a.mutation(text)
}

// firstReceipt follows the row with the number.
const firstReceipt = 2

// addWithReceipt adds through node i. If that succeeds, enough of the three replicas must have the receipt.
func (c *counters) addWithReceipt(i int, level helenus.Consistency) (ok bool) {
	a := withReceipt{c.newAdding(c.k), firstReceipt + int(c.receipts.Add(1)) - 1}
	began := time.Since(c.start)
	c.all[i].coord.CAS(
		&CAS{Command: c.selectRow(1), State: c.state, Serial: helenus.Serial, Consistency: level, Done: a},
	)
	if !c.awaitAdded(a.adding, began) {
		return false
	}
	want := map[helenus.Consistency]int{helenus.Quorum: 2, helenus.All: 3}[level]
	if got := c.copiesOf(a.receipt); got < want {
		c.Errorf("after a write at %s, %d replicas have its row %d", level, got, a.receipt)
	}
	return true
}

// checkReceipts runs a last statement. A majority must then have the receipt of each statement that was counted, and no
// replica may have any other.
func (c *counters) checkReceipts() {
	if !c.addWithReceipt(0, helenus.All) {
		c.Fatalf("a statement has failed without faults: %v", c.failures)
	}
	found := 0
	for i := range int(c.receipts.Load()) {
		switch c.copiesOf(firstReceipt + i) {
		case 0:
		case 1:
			c.Errorf("only one replica has row %d", firstReceipt+i)
		default:
			found++
		}
	}
	if want := c.told[len(c.told)-1].found + 1; found != want {
		c.Errorf("%d statements have written their rows, and %d were counted", found, want)
	}
}

// copiesOf returns how many nodes have a row in their tables.
func (c *counters) copiesOf(clustering int) (copies int) {
	for _, n := range c.all {
		ps, err := n.store.Read(c.selectRow(clustering), store.Blocking)
		if err != nil {
			c.Error(err)
			continue
		}
		text, err := rowtest.PrintAll(nil, c.table("ks"), ps)
		if err := n.store.Finish(ps, err); err != nil {
			c.Error(err)
		}
		copies += strings.Count(string(text), fmt.Sprintf("row %d ", clustering))
	}
	return copies
}

func (c *counters) selectRow(clustering int) *row.Command {
	cmd := c.command("ks", c.k)
	_, from := row.AppendBound(nil, cmd.Table, [][]byte{keyBytes(clustering)}, false)
	_, to := row.AppendBound(nil, cmd.Table, [][]byte{keyBytes(clustering)}, true)
	cmd.Filter.Slices = []row.Slice{
		{Start: from.Order, StartValues: from.Values, StartSize: 1, End: to.Order, EndValues: to.Values, EndSize: 1},
	}
	return cmd
}

// lossyCommits loses some of a coordinator's mutations, until a time.
type lossyCommits struct {
	wire.Caller
	until time.Time

	mu sync.Mutex // guards r
	r  *rand.Rand
}

func (l *lossyCommits) Call(to wire.Target, call *wire.Call) {
	l.mu.Lock()
	lost := call.Verb == replica.VerbMutation && time.Now().Before(l.until) && l.r.IntN(5) == 0
	l.mu.Unlock()
	if !lost {
		l.Caller.Call(to, call)
		return
	}
	call.Err = errNoResponse
	call.Owner.CallDone(call)
}
