package stream

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
)

// openStore opens a store with one empty table.
func openStore(t *testing.T, fsys vfs.FS) (*store.Store, *schema.Table) {
	int32s := types.Native(types.Int)
	def := (&schema.Table{ID: schema.TableID{1}, Keyspace: "ks", Name: "t", Options: schema.DefaultOptions(),
		NextColumnID: 1,
		PartitionKey: []*schema.Column{{Name: "k", Kind: schema.PartitionKey, Type: int32s}}}).Finish()
	ks := (&schema.Keyspace{Name: "ks"}).WithTable(def)
	chance := rand.NewChaCha8([32]byte{1})
	random := func(b []byte) { _, _ = chance.Read(b) }
	quiet := slog.New(slog.DiscardHandler)
	data, err := store.Open(store.Options{FS: fsys, DataDir: "/data", LogDir: "/log",
		Partitioner: token.Murmur3Partitioner{}, Log: quiet, Now: time.Now,
		Rand: random, Budget: budget.New("store", 1<<30), MemtableBytes: 1 << 20, CacheBytes: 1 << 20,
		ManualCompaction: true}, (&schema.Schema{}).With(ks), 1)
	if err != nil {
		t.Fatal(err)
	}
	return data, def
}

// A receiver keeps retrying while its source restarts. It must not receive the files of a newer session: they could
// have the same sizes, and rows would go missing unnoticed.
func TestSessionEndsWithItsSource(t *testing.T) {
	data, def := openStore(t, vfstest.NewMem())
	receiver := helenus.HostID{2}
	start := func() (*Stream, uint64) {
		s := New(Options{Store: data, Replica: idleReplica{}, Log: slog.New(slog.DiscardHandler)})
		m, err := s.open(context.Background(),
			&wire.Request{From: receiver, Message: &openRequest{Table: def.ID, Ranges: []token.Range{token.Whole()}}})
		if err != nil {
			t.Fatal(err)
		}
		return s, m.(*openResponse).Session
	}
	before, old := start()
	before.Close()
	after, _ := start()
	_, err := after.read(context.Background(),
		&wire.Request{From: receiver, Message: &readRequest{Session: old, Length: 1}})
	if e := new(helenus.Error); !errors.As(err, &e) || e.Code != codeGone {
		t.Errorf("a session from before the start: %v", err)
	}
	after.Close()
	if err := data.Close(); err != nil {
		t.Fatal(err)
	}
}

// idleReplica has applied every epoch, and has no request in flight.
type idleReplica struct{}

func (idleReplica) Confirm(context.Context, meta.Epoch) error { return nil }
