//go:build linux

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// tinyMemory makes writes wait for flushes, and connections wait for the responses to their earlier requests.
const tinyMemory = `memtable_heap_space: 256KiB
native_transport_max_request_data_in_flight: 256KiB
native_transport_max_request_data_in_flight_per_ip: 256KiB
commitlog_segment_size: 1MiB
commitlog_total_space: 8MiB
`

// TestPipelinedWrites looks for wake-ups that a workers.Cork loses on real threads. Later requests would hide such a
// loss, so a burst starts only when all requests of the previous one have been answered.
func TestPipelinedWrites(t *testing.T) {
	testenv.NeedLong(t)
	withAndWithoutRaceDetector(t, func(t *testing.T, buildFlags ...string) {
		binary := testagent.Build(t, append(buildFlags, "-tags=invariants")...)
		// With two cores, the reader starts all requests itself.
		for _, node := range []struct {
			sync  string
			cores int
		}{{"group", 16}, {"batch", 2}, {"periodic", 16}} {
			t.Run(node.sync, func(t *testing.T) {
				p := newProcess(t, testagent.LongTimeouts+tinyMemory+"commitlog_sync_decided: true\ncommitlog_sync: "+
					node.sync+"\n")
				p.binary = binary
				p.env = []string{fmt.Sprint("GOMAXPROCS=", node.cores)}
				p.start()
				p.sendBursts(*concurrencyFlag / 10)
				checkLog(p)
			})
		}
	})
}

// sendBursts runs for at least the given time, and until the node has run out of both kinds of memory.
func (p *process) sendBursts(length time.Duration) {
	t, c := p.t, p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	p.query(c, "CREATE TABLE k.t (k int PRIMARY KEY, v blob)")
	p.query(c, "CREATE TABLE k.other (k int PRIMARY KEY, v int)")
	var pipelines []*pipeline
	for i := range int32(3) {
		x := &pipeline{conn: p.session(), first: i * burstMax}
		defer x.conn.Close()
		x.insert = p.prepare(x.conn, "INSERT INTO k.t (k, v) VALUES (?, ?)")
		x.read = p.prepare(x.conn, "SELECT v FROM k.t WHERE k = ?")
		pipelines = append(pipelines, x)
	}
	var number int64
	for end := time.Now().Add(length); time.Now().Before(end) || !p.hasBlocked(); {
		number++
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		var burst errgroup.Group
		for _, x := range pipelines[:1+rand.IntN(len(pipelines))] {
			x.send(ctx, &burst, number)
		}
		err := burst.Wait()
		cancel()
		if err != nil {
			t.Fatalf("burst %d: %v", number, err)
		}
	}
	t.Logf("%d bursts", number)
}

func (p *process) prepare(c *client.Conn, text string) *client.Prepared {
	prepared, err := c.Prepare(p.t.Context(), text, "")
	if err != nil {
		p.t.Fatal(err)
	}
	return prepared
}

// hasBlocked reports whether a write has waited for a flush, and a connection for memory.
func (p *process) hasBlocked() bool {
	var stats report.Pools
	if err := p.call("/pools", nil, &stats); err != nil {
		p.t.Fatal(err)
	}
	blocked := map[string]int64{}
	for _, pool := range stats.Pools {
		blocked[pool.Name] = pool.BlockedAllTime
	}
	return blocked["MutationStage"] > 0 && blocked["Native-Transport-Requests"] > 0
}

// burstMax is the most writes that a connection sends at once.
const burstMax = 128

// pipeline is a connection that is the only writer of burstMax keys.
type pipeline struct {
	conn         *client.Conn
	insert, read *client.Prepared
	first        int32
}

// send starts some writes, and some statements that must not run under a cork.
func (x *pipeline) send(ctx context.Context, burst *errgroup.Group, number int64) {
	value := bytes.Repeat(int64Value(number).Bytes, oneOf(1, 1, 1, 1<<10))
	for i := range oneOf[int32](1, 2, 2, 4, 8, 8, 40, burstMax) {
		burst.Go(func() error { return unlessOverloaded(x.write(ctx, x.first+i, value)) })
		if rand.IntN(32) > 0 {
			continue
		}
		text := oneOf("SELECT count(*) FROM k.t",
			fmt.Sprintf("UPDATE k.other SET v = 1 WHERE k = %d IF v = null", x.first+i),
			"BEGIN BATCH DELETE FROM k.other WHERE k = -1; DELETE FROM k.t WHERE k = -2; APPLY BATCH")
		burst.Go(func() error {
			_, err := x.conn.Query(ctx, text)
			return unlessOverloaded(err)
		})
	}
}

// write writes a row, and sometimes reads it back.
func (x *pipeline) write(ctx context.Context, key int32, value []byte) error {
	if _, err := x.conn.Execute(ctx, x.insert, int32Value(key), client.Bytes(value)); err != nil || rand.IntN(8) > 0 {
		return err
	}
	result, err := x.conn.Execute(ctx, x.read, int32Value(key))
	if err != nil {
		return err
	}
	rows, err := result.All()
	if err == nil && (len(rows) != 1 || !bytes.Equal(rows[0][0], value)) {
		return fmt.Errorf("key %d has %.8x after an acknowledged write", key, rows)
	}
	return err
}

// unlessOverloaded ignores the error of a request that the node has shed, as it does on a busy machine.
func unlessOverloaded(err error) error {
	if coded, ok := errors.AsType[*helenus.Error](err); ok && coded.Code == helenus.CodeOverloaded {
		return nil
	}
	return err
}
