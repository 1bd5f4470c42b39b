package store

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/usage"
)

// TestUsageMeterBytes compares the samples with the exact sizes, in an SSTable with one large partition.
func TestUsageMeterBytes(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.MemtableBytes = 64 << 20 })
	defer s.Close()
	for key := range 1000 {
		must(t, put(t, s, def, key, 1))
	}
	for batch := range 100 {
		var text strings.Builder
		for i := range 20 {
			n := uint64(20*batch + i)
			fmt.Fprintf(&text, "\nrow a,%d live=1 w=%x@1", n, n*0x9e3779b97f4a7c15)
		}
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 7"+text.String())).done)
	}
	must(t, s.Flush(t.Context(), def.ID))
	files, _, err := s.UsageMeter.Bytes(t.Context(), def.ID)
	must(t, err)
	samples := slices.Concat(files...)
	total := token.Total(samples)
	if files := float64(s.totalFileBytes.Load()); total > files || total < 2000*8 {
		t.Errorf("the samples have %.0f bytes, and the files %.0f", total, files)
	}
	largest, err := s.LargestPartitions(t.Context(), def.ID, 0, 1)
	must(t, err)
	large := slices.DeleteFunc(token.Condense(samples, total/100, nil),
		func(x token.Sample) bool { return x.Amount < total/5 })
	if len(large) != 1 || large[0].Token != s.opts.Partitioner.Token(largest[0].Key) || large[0].Table != def.Name {
		t.Errorf("the large samples of %.0f bytes are %v", total, large)
	}
}

// interrupted is a context that calls a function when it is first checked.
type interrupted struct {
	context.Context
	once func()
}

func (c interrupted) Err() error {
	c.once()
	return nil
}

func TestUsageMeterBoundsSamplesOfDroppedTable(t *testing.T) {
	const files, partitions = 3, 4 * usage.Samples
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.MemtableBytes = 64 << 20
		o.LogBytesMax = 1 << 30
	})
	defer s.Close()
	for range files {
		var last *writing
		for key := range partitions {
			last = apply(s, mutate(t, []*schema.Table{def}, putText(key, 1)))
		}
		must(t, <-last.done)
		must(t, s.Flush(t.Context(), def.ID))
	}
	drop := sync.OnceFunc(func() {
		must(t, s.SetSchema(schemaOf(), 2))
		s.drops.await(def.ID)
	})
	samples, _, err := s.UsageMeter.Bytes(interrupted{t.Context(), drop}, def.ID)
	must(t, err)
	if count := len(slices.Concat(samples...)); len(samples) != files || count > 2*usage.Samples {
		t.Errorf("%d samples of %d SSTables, want at most %d of %d", count, len(samples), 2*usage.Samples, files)
	}
}

func TestUsageMeterTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, def := openTiny(t, vfstest.NewMem(), nil)
		defer s.Close()
		// A quarter of the requests go to one key.
		request := func(hot string) {
			for i := range 200_000 {
				key := fmt.Sprint(i)
				if i%4 == 0 {
					key = hot
				}
				s.UsageMeter.noteRequest(s.table(def.ID), []byte(key))
			}
		}
		request("old")
		time.Sleep(usage.HalfLife)
		s.Tick()
		request("new")
		samples, requests := s.UsageMeter.Traffic(def.Keyspace)
		if len(samples) > 2*usage.Samples || math.Abs(requests/300_000-1) > 0.1 {
			t.Errorf("%d samples stand for %.0f requests", len(samples), requests)
		}
		for key, want := range map[string]float64{"old": 1.0 / 12, "new": 2.0 / 12} {
			hot := slices.DeleteFunc(slices.Clone(samples),
				func(x token.Sample) bool { return x.Token != s.opts.Partitioner.Token([]byte(key)) })
			if got := token.Total(hot) / token.Total(samples); math.Abs(got/want-1) > 0.15 {
				t.Errorf("key %s has %.3f of the traffic, want %.3f", key, got, want)
			}
		}
	})
}

func BenchmarkNoteRequest(b *testing.B) {
	s, def := openTiny(b, vfstest.NewMem(), nil)
	defer s.Close()
	t, key := s.table(def.ID), []byte("key")
	for b.Loop() {
		key[0]++
		s.UsageMeter.noteRequest(t, key)
	}
}
