package paxos

import (
	"context"
	"encoding/binary"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// correctClocks responds to requests for the time with the true one.
type correctClocks struct{ verb wire.Verb }

func (c correctClocks) Call(_ wire.Target, q *wire.Call) {
	q.Response = c.verb.NewResponse()
	q.Err = q.Response.Decode(binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixMicro())))
	q.Owner.CallDone(q)
}

// keepsPromiseOverJump asks the code of a node whether a promise still holds after this: its clock
// is a month ahead, it promises a ballot of that time, the clock is corrected, its timestamps go
// back, and it crashes.
func keepsPromiseOverJump(t *testing.T) (kept bool) {
	var ahead atomic.Int64
	ahead.Store(int64(30 * 24 * time.Hour))
	disk := vfstest.NewMem()
	open := func(disk vfs.FS) *clock.Clock {
		now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		c, err := clock.Open(disk, "/clock", now, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	c := open(disk)
	promised := NewBallot(c.Micros(), helenus.HostID{})
	c.Promise(promised.Micros())

	ahead.Store(0)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	members := func() []wire.Target { return []wire.Target{{ID: helenus.HostID{1}}, {ID: helenus.HostID{2}}} }
	go func() { ended <- c.Run(ctx, correctClocks{c.Verbs()[0]}, members) }()
	c.Compare(ctx)
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}

	c = open(disk.Kill())
	if c.Micros() >= promised.Micros() {
		t.Fatal("timestamps have not gone back")
	}
	New(Options{Clock: c}).promises.enter(schema.TableID{}, nil, time.Time{}, func(p *partition) {
		_, accepted := p.accepts(NewBallot(promised.Micros()-1, helenus.HostID{}))
		kept = !accepted
	}, nil)
	return kept
}
