package coord

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

// scanAll is a repair's scan of the whole ring, in one page.
func scanAll(a *paxos.Acceptor, before int64, visit func(schema.TableID, []byte) bool) error {
	_, err := a.Unfinished(paxos.Scan{Ranges: []token.Range{token.Whole()}, Before: before}, visit)
	return err
}

func soleReplica() spec {
	return spec{places: "dc1/r1", keyspaces: map[string]string{"ks": "1"}, byPolicy: true}
}

func (c *nodes) ledger() *schema.Table { return c.state.Schema.Find("system", "paxos") }

// purgeRounds lets node i purge its obsolete rounds.
func (c *nodes) purgeRounds(i int) {
	c.Helper()
	s, id := c.all[i].store, c.ledger().ID
	if err := cmp.Or(s.Flush(c.Context(), id), s.Compact(c.Context(), id)); err != nil {
		c.Fatal(err)
	}
}

// storeBallots sets a column of the records of the keys from 0 to count at node 0.
func (c *nodes) storeBallots(table schema.TableID, count int, column string, ballot paxos.Ballot) {
	c.Helper()
	var b row.Builder
	b.Reset()
	for k := range count {
		b.Begin(c.ledger(), keyBytes(k))
		b.BeginRow(table[:])
		b.Cell(c.ledger().Column(column),
			row.Cell{Timestamp: ballot.Micros(), LocalTime: row.NoDeletionTime, Value: ballot[:]})
		b.EndRow()
	}

	done := make(written, 1)
	c.all[0].replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: b.Finish(nil), Owner: done})
	if err := <-done; err != nil {
		c.Fatal(err)
	}
}

func TestObsoleteRoundsArePurged(t *testing.T) {
	run(t, soleReplica(), func(c *nodes) {
		floor := time.Now().Unix()
		table, dropped := c.table("ks").ID, schema.TableID{9}
		c.storeBallots(dropped, 40, "proposal_ballot", paxos.NewBallot(floor*1e6, hostID(0)))
		c.storeBallots(table, 30, "proposal_ballot", paxos.NewBallot(floor*1e6-1, hostID(0)))
		c.storeBallots(table, 20, "in_progress_ballot", paxos.NewBallot(floor*1e6+1, hostID(0)))
		c.storeBallots(table, 10, "proposal_ballot", paxos.NewBallot(floor*1e6, hostID(0)))

		c.purgeRounds(0)
		if left := c.livePartitions(0, c.ledger()); left != 30 {
			c.Errorf("%d records are left before a repair, want 30", left)
		}

		c.state.RepairRecords = []meta.RepairRecord{
			{Table: table, Times: new(token.Times).With([]token.Range{token.Whole()}, floor)},
		}
		c.learn(c.state, 0)
		c.purgeRounds(0)
		if left := c.livePartitions(0, c.ledger()); left != 20 {
			c.Errorf("%d records are left after a repair, want the 20 with later ballots", left)
		}
	})
}

// Whatever ends a page, the pages together visit each unfinished round once.
func TestScanOfRoundsInPages(t *testing.T) {
	run(t, soleReplica(), func(c *nodes) {
		const rounds = 100
		ballot := paxos.NewBallot(time.Now().UnixMicro(), hostID(0))
		c.storeBallots(c.table("ks").ID, rounds, "most_recent_commit_at", ballot)

		cut := token.Murmur3Partitioner{}.Token(keyBytes(7))
		ranges := []token.Range{{Right: cut}, {Left: cut, Right: token.Token{Prefix: cut.Prefix + 1<<50}},
			{Left: token.Token{Prefix: cut.Prefix + 1<<51}}}
		for _, limit := range []struct{ partitions, visits int }{{1, rounds}, {7, rounds}, {0, 1}, {9, 4}} {
			var visited []string
			scan := paxos.Scan{Ranges: ranges, Before: ballot.Micros() + 1, PartitionsMax: limit.partitions}
			for len(scan.Ranges) > 0 {
				visits := 0
				page, err := c.all[0].acceptor.Load().Unfinished(scan, func(_ schema.TableID, key []byte) bool {
					visited = append(visited, string(key))
					visits++
					return visits < limit.visits
				})

				isTooLong := visits > limit.visits || (limit.partitions > 0 && page.Partitions > limit.partitions)
				if err != nil || isTooLong {
					c.Fatalf("%+v: a page has %d partitions and %d visits: %v", limit, page.Partitions, visits, err)
				}
				scan.Ranges = page.Rest
			}

			slices.Sort(visited)
			if count := len(visited); count != rounds || len(slices.Compact(visited)) != rounds {
				c.Errorf("%+v: %d visits, want each of %d rounds once", limit, count, rounds)
			}
		}
	})
}
