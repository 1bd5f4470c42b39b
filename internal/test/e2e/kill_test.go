package e2e

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// register is a row that one writer increments. acked is the last acknowledged value, and tried is the last one sent.
type register struct {
	key, row     int32
	acked, tried int64
	checked      int64 // the value of tried at the last read by a ringLoad
	deleted      bool  // the last acknowledged write was a DELETE
	removing     bool  // the last write sent was a DELETE
	mixed        bool  // see ringLoad
}

const (
	killWriters   = 8
	killRegisters = 50 // per writer
)

// killRounds skips the test in make test, and returns how often it kills the process.
func killRounds(t *testing.T) int {
	testenv.NeedLong(t)
	return testenv.Scale(10)
}

// TestKillLosesNothing checks that no acknowledged write is lost when the agent gets SIGKILL.
func TestKillLosesNothing(t *testing.T) {
	rounds := killRounds(t)
	p := newProcess(t, testagent.LongTimeouts+"memtable_heap_space: 1MiB\ncommitlog_segment_size: "+
		"1MiB\ncommitlog_total_space: 8MiB\n")
	p.losesNothing(rounds, p.kill)
}

// losesNothing repeatedly crashes the agent under load by calling end, restarts it, and checks every acknowledged
// write.
func (p *process) losesNothing(rounds int, end func()) {
	p.t.Helper()
	p.start()
	c := p.session()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	p.query(c, "CREATE TABLE k.registers (key int, row int, value bigint, filler text, PRIMARY KEY (key, row))")
	registers := make([][]*register, killWriters)
	for w := range registers {
		for i := range killRegisters {
			registers[w] = append(registers[w], &register{key: int32(w*1000 + i%7), row: int32(i)})
		}
	}
	seed := time.Now().UnixNano()
	p.t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(uint64(seed), 1))
	for round := range rounds {
		p.loadAndEnd(registers, time.Duration(200+rng.IntN(800))*time.Millisecond, round, end)
		p.start()
		p.check(registers, round)
	}
}

// loadAndEnd runs all writers and calls end after a delay.
func (p *process) loadAndEnd(registers [][]*register, after time.Duration, round int, end func()) {
	p.t.Helper()
	var writers sync.WaitGroup
	for w := range registers {
		c := p.session()
		writers.Add(1)
		go func() {
			defer writers.Done()
			defer c.Close()
			write(c, registers[w], rand.New(rand.NewPCG(uint64(round), uint64(w))))
		}()
	}
	wait(after)
	end()
	writers.Wait()
}

// write increments and occasionally deletes registers until a request fails.
func write(c *client.Conn, registers []*register, rng *rand.Rand) {
	ctx := context.Background()
	insert, err := c.Prepare(ctx, "INSERT INTO k.registers (key, row, value, filler) VALUES (?, ?, ?, ?)", "")
	if err != nil {
		return
	}
	remove, err := c.Prepare(ctx, "DELETE FROM k.registers WHERE key = ? AND row = ?", "")
	if err != nil {
		return
	}
	filler := client.Bytes([]byte(string(make([]byte, 500))))
	for {
		r := registers[rng.IntN(len(registers))]
		if r.acked > 0 && rng.IntN(10) == 0 {
			r.tried++
			r.removing = true
			if _, err := c.Execute(ctx, remove, int32Value(r.key), int32Value(r.row)); err != nil {
				return
			}
			r.acked, r.deleted = r.tried, true
			continue
		}
		r.tried++
		r.removing = false
		if _, err := c.Execute(ctx, insert, int32Value(r.key), int32Value(r.row), int64Value(r.tried),
			filler); err != nil {
			return
		}
		r.acked, r.deleted = r.tried, false
	}
}

func int32Value(v int32) proto.Value {
	return proto.Value{Bytes: binary.BigEndian.AppendUint32(nil, uint32(v))}
}

func int64Value(v int64) proto.Value {
	return proto.Value{Bytes: binary.BigEndian.AppendUint64(nil, uint64(v))}
}

// check reads every register. A value may be newer than the last acknowledged one only if it is from the write that was
// in flight during the crash.
func (p *process) check(registers [][]*register, round int) {
	p.t.Helper()
	c := p.session()
	defer c.Close()
	total := int64(0)
	for _, each := range registers {
		for _, r := range each {
			rows := p.query(c, fmt.Sprintf("SELECT value FROM k.registers WHERE key = %d AND row = %d", r.key, r.row))
			var got int64
			if len(rows) == 1 {
				got = int64(binary.BigEndian.Uint64(rows[0][0]))
			}
			total += r.acked
			switch {
			case got == r.tried && got > 0: // acknowledged, or the response was lost
			case len(rows) == 0 && (r.acked == 0 || r.deleted || (r.tried > r.acked && r.removing)):
			case got == r.acked && !r.deleted:
			default:
				p.t.Fatalf("round %d: register %d/%d: read %d (rows %d), acknowledged %d (deleted %v), tried %d",
					round, r.key, r.row, got, len(rows), r.acked, r.deleted, r.tried)
			}
			// From here on the value is known again.
			r.acked = max(got, r.acked)
			r.tried = max(r.tried, got)
			r.deleted = len(rows) == 0
		}
	}
	p.t.Logf("round %d: all %d acknowledged writes are present", round, total)
}
