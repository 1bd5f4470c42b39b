package coord

import (
	"testing"
	"time"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// A scan pins its memtables. If it wrote meanwhile, it could wait for their memory forever, and so would all writers.
func TestDeleteObsoleteRoundsWithFullMemtables(t *testing.T) {
	run(t, spec{places: "dc1/r1", memtableBytes: 64 << 10}, func(c *nodes) {
		n := c.all[0]
		ledger := c.state.Schema.Find("system", "paxos")
		dropped := schema.TableID{9}
		ballot := n.NewID()
		var b row.Builder
		b.Reset()
		for k := range 3000 {
			b.Begin(ledger, keyBytes(k))
			b.BeginRow(dropped[:])
			b.Cell(ledger.Column("in_progress_ballot"),
				row.Cell{Timestamp: 1, LocalTime: row.NoDeletionTime, Value: ballot[:]})
			b.EndRow()
		}
		done, all := make(written, 1), []token.Range{token.Whole()}
		n.replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: b.Finish(nil), Owner: done})
		if err := <-done; err != nil {
			c.Fatal(err)
		}
		go func() { done <- n.acceptor.Load().Unfinished(all, 0, nil) }()
		select {
		case err := <-done:
			if left := c.livePartitions(0, ledger); err != nil || left > 0 {
				c.Errorf("%d records are left: %v", left, err)
			}
		case <-time.After(time.Minute):
			c.Error("the scan is deadlocked")
		}
	})
}
