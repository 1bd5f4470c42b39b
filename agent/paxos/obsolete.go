package paxos

import (
	"context"
	"fmt"
	"math"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/compact"
	"helenus/store/row"
)

// RowHorizon returns the function by which compactions purge the obsolete records of system.paxos, which is t. A record
// is obsolete once all its ballots are before the floor of its partition, or its table has been dropped or truncated.
//
// It is not enough that this replica has applied a round: the floor must show that all have. Otherwise a majority could
// take an older round for the newest, although another replica has yet to apply this one.
func RowHorizon(t *schema.Table, states meta.Source) compact.RowHorizon {
	return func(key []byte, c row.Clustering) int64 {
		table, ok := tableOf(t, c)
		if !ok {
			return math.MinInt64
		}

		// The metadata is read after the record. Earlier metadata could lack a table that has been created or truncated
		// since, and its live rounds would be purged as if the table had been dropped.
		s := states.State()
		if s.Retired(table) {
			return math.MaxInt64
		}
		return s.PaxosFloorAt(table, s.Partitioner.Token(key)) * 1e6
	}
}

// RetainedRounds estimates the disk space of those rounds of a table that only a repair can make obsolete.
type RetainedRounds struct {
	Bytes int64
	// ReleasableBytes are the rounds that a repair would release now. Ballots are in the future after a clock jump.
	ReleasableBytes int64
	// OverdueBytes are the rounds that are older than RoundAgeMax.
	OverdueBytes int64
}

// RoundAgeMax is the age by which a repair should have released the rounds of a table that has very many.
const RoundAgeMax = 24 * time.Hour

// recordBytes is about the size of a record without its update.
const recordBytes = 100

// Retained samples the SSTables of system.paxos, and returns the rounds of each table. It reads about a hundred
// partitions, and the same ones for as long as the SSTables stay the same.
func (a *Acceptor) Retained(ctx context.Context) (map[schema.TableID]RetainedRounds, error) {
	c := &census{acceptor: a, now: a.opts.Clock.Now(), byTable: map[schema.TableID]RetainedRounds{}}
	if err := a.opts.Store.SamplePartitions(ctx, a.opts.Ledger.Table.ID, c.addPartition); err != nil {
		return nil, fmt.Errorf("paxos: measure the rounds of each table: %w", err)
	}
	return c.byTable, nil
}

// census is a call of Retained.
type census struct {
	acceptor *Acceptor
	now      time.Time
	byTable  map[schema.TableID]RetainedRounds
}

// addPartition divides the bytes that a partition stands for among its records, by their sizes.
func (c *census) addPartition(p row.Partition, bytes float64) error {
	type sampled struct {
		table  schema.TableID
		newest int64
		size   float64
	}

	var records []sampled
	var total float64
	ledger := c.acceptor.opts.Ledger
	_, err := ledger.eachIn(p, new(record), func(table schema.TableID, _ []byte, r *record) (bool, error) {
		size := float64(recordBytes + len(r.update))
		records = append(records, sampled{table, max(r.ballot().Micros(), r.promised.Micros()), size})
		total += size
		return true, nil
	})
	if err != nil {
		return err
	}

	s := c.acceptor.opts.States.State()
	for _, r := range records {
		if !s.Retired(r.table) && r.newest >= c.acceptor.floor(s, r.table, p.Key().Bytes).Micros() {
			c.add(r.table, c.now.Sub(time.UnixMicro(r.newest)), int64(bytes*r.size/total))
		}
	}
	return nil
}

func (c *census) add(table schema.TableID, age time.Duration, bytes int64) {
	sum := c.byTable[table]
	sum.Bytes += bytes
	if age > 0 {
		sum.ReleasableBytes += bytes
	}
	if age > RoundAgeMax {
		sum.OverdueBytes += bytes
	}
	c.byTable[table] = sum
}
