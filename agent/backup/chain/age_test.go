package chain

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

const (
	requestTime = 150 * time.Millisecond
	// One chunk stands for chunkScale chunks of 10 seconds, and a page has as many times fewer than 1,000 names. That
	// gives the real number of requests for less CPU time.
	chunkScale    = 10
	pageNames     = 1000 / chunkScale
	entriesPerDay = 8640 / chunkScale
	// Each day begins with a chunk, the metadata, and a manifest for each table.
	agedTables = 20
)

// agedBucket generates the chains of a backup that has run for some days. All nodes have the same entries.
type agedBucket struct {
	bucket.Bucket
	layout   layout
	entries  uint64
	requests atomic.Int64
	// outageEvery, if not 0, is the number of pages after which a listing fails.
	outageEvery int
}

func newAgedBucket(nodes, days int) *agedBucket {
	b := &agedBucket{entries: uint64(days * entriesPerDay)}
	b.layout = layout{Paxos: schema.TableID{0}, Batches: schema.TableID{1}, Placements: make([]placement, 1)}
	for i := range nodes {
		b.layout.Nodes = append(b.layout.Nodes, layoutNode{Host: helenus.HostID{byte(i >> 8), byte(i)}})
		b.layout.Placements[0].Ranges = append(b.layout.Placements[0].Ranges, replicaRange{
			token.Range{Left: token.FromInt64(int64(i)), Right: token.FromInt64(int64((i + 1) % nodes))},
			[]uint16{uint16(i), uint16((i + 1) % nodes), uint16((i + 2) % nodes)}})
	}
	for i := 2; i < agedTables; i++ {
		b.layout.Tables = append(b.layout.Tables,
			layoutTable{Table: Table{schema.TableID{byte(i)}, "ks", fmt.Sprint("t", i)}})
	}
	return b
}

func secondOf(number uint64) int64 { return int64(number) * 10 * chunkScale }

func (b *agedBucket) entry(number uint64) entry {
	e := entry{number: number, kind: chunkEntry, end: position(int(number))}
	previous := number - 1
	switch inDay := previous % entriesPerDay; {
	case inDay == 1:
		return entry{number: number, kind: stateEntry, end: e.end, start: secondOf(number), epoch: meta.Epoch(number)}
	case inDay > 1 && inDay < 2+agedTables:
		return entry{number: number, kind: manifestEntry}
	case inDay == 2+agedTables:
		previous -= 1 + agedTables
	}
	e.after = position(int(previous))
	e.start, e.seal = secondOf(previous), secondOf(number)
	return e
}

func (b *agedBucket) request() {
	b.requests.Add(1)
	time.Sleep(requestTime)
}

func (b *agedBucket) Dirs(context.Context, string) (out []string, _ error) {
	b.request()
	for _, n := range b.layout.Nodes {
		out = append(out, n.Host.String())
	}
	return out, nil
}

func (b *agedBucket) List(_ context.Context, prefix, after string, visit func(bucket.Object) error) error {
	b.request()
	if !strings.HasSuffix(prefix, "/sequence/") {
		return nil
	}
	first, _ := strconv.ParseUint(strings.TrimPrefix(after, prefix), 10, 64)
	first = max(first, 1)
	for number := first; number <= b.entries; number++ {
		if listed := int(number - first); listed > 0 && listed%pageNames == 0 {
			b.request()
			if listed/pageNames == b.outageEvery {
				return bucket.ErrUnreachable
			}
		}
		e := b.entry(number)
		if err := visit(bucket.Object{Name: prefix + e.name(), Size: 1}); err != nil {
			return err
		}
	}
	return nil
}

func (b *agedBucket) Get(_ context.Context, name string) (io.ReadCloser, error) {
	b.request()
	e, _ := parseEntry(name[strings.LastIndexByte(name, '/')+1:])
	if e.kind == stateEntry {
		return io.NopCloser(bytes.NewReader(pack(nil, codec.Append(nil, b.layout)))), nil
	}
	at := position(int(e.number))
	table := schema.TableID{byte((e.number-1)%entriesPerDay - 2)}
	m := manifest{Bases: []Base{{Table: table, From: at, At: at, Second: secondOf(e.number)}}}
	return io.NopCloser(bytes.NewReader(m.upload().plain)), nil
}

// TestPlanOfOldBackup measures a plan in virtual time. It lists each chain once, and the chains at the same time.
func TestPlanOfOldBackup(t *testing.T) {
	for _, c := range []struct {
		nodes, days, outageEvery int
		timeMax                  time.Duration
	}{
		{nodes: 12, days: 2, timeMax: 10 * time.Second},
		{nodes: 12, days: 35, timeMax: time.Minute},
		{nodes: 48, days: 2, timeMax: 20 * time.Second},
		{nodes: 3, days: 7, outageEvery: 20, timeMax: 20 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newAgedBucket(c.nodes, c.days)
			b.outageEvery = c.outageEvery
			catalog, began := (&Catalog{root: b}).In(FirstHistory), time.Now()
			if err := catalog.Refresh(t.Context()); err != nil {
				t.Fatalf("%+v: %v", c, err)
			}
			plan, err := catalog.Plan(t.Context(), Query{})
			if err != nil || len(plan.Parts) != c.nodes || plan.Point.Time != secondOf(b.entries) {
				t.Fatalf("%+v: %v", c, err)
			}
			if got, want := len(plan.Parts[0].Chunks), entriesPerDay-2-agedTables; got != want {
				t.Errorf("%+v: the plan has %d chunks of a node, want those of the last day, %d", c, got, want)
			}
			took, requests := time.Since(began), int(b.requests.Load())/c.nodes
			t.Logf("%d nodes, %d days: %v, %d requests per node", c.nodes, c.days, took, requests)
			if requestsMax := c.days*(entriesPerDay/pageNames+1+agedTables) + 35; took > c.timeMax ||
				requests > requestsMax {
				t.Errorf("want at most %v and %d requests", c.timeMax, requestsMax)
			}
		})
	}
}
