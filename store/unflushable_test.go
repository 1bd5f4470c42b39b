package store

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
)

// TestFlushWithDefaultOptions flushes a table whose compression options the writer rejects.
func TestFlushWithDefaultOptions(t *testing.T) {
	def := definition(t, 0, 864000)
	def.Options.Compression = map[string]string{"class": "LZ4Compressor", "min_compress_ratio": "much"}
	s, err := Open(tiny(vfstest.NewMem(), commitlog.Group, rand.New(rand.NewPCG(1, 1))), schemaOf(def), 1)
	must(t, err)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	must(t, put(t, s, def, 2, 2))
	if got := fmt.Sprint(values(t, s, def)); got != "map[1:1 2:2]" {
		t.Errorf("got rows %s", got)
	}
}

// Format version oa, which the late deletion time needs, stores negative timestamps too.
func TestFlushNegativeTimestampsInVersionOA(t *testing.T) {
	for _, timestamp := range []int64{-1, row.WideDeletionTimestampMin} {
		mem := vfstest.NewMem()
		s, def := openTiny(t, mem, func(o *Options) { o.ColumnIndexBytes = 1 })
		text := fmt.Sprintf("partition 1 del=%[1]d/3000000000\nrow a,1 v=1@1\n"+
			"partition 2\nrange >=a <=d del=%[1]d/3000000000\nrow b,1 v=2@2\nrow c,1 v=3@3\n", timestamp)
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
		want := showStore(t, s, schemaOf(def))
		must(t, s.Flush(t.Context(), def.ID))
		must(t, s.Compact(t.Context(), def.ID))
		must(t, s.Verify(t.Context(), def.ID, VerifyOptions{Rows: true}, func(int64) {}))
		if got := showStore(t, s, schemaOf(def)); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		must(t, s.Close())
	}
}

// The promoted index repeats an open range deletion, and would be unreadable with this one.
func TestFlushRefusesAmbiguousRangeDeletion(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.ColumnIndexBytes = 1 })
	defer s.Close()
	text := fmt.Sprintf("partition 1\nrange >=a <=d del=%d/3000000000\nrow b,1 v=2@2\nrow c,1 v=3@3\n",
		int64(row.WideDeletionTimestampMin-1))
	must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
	if err := s.Flush(t.Context(), def.ID); !isUnflushable(err) {
		t.Errorf("got %v, want a refusal", err)
	}
}

// poisoned is a store with a table that cannot be flushed, and a healthy one.
type poisoned struct {
	t         *testing.T
	mem       *vfstest.Mem
	s         *Store
	bad, good *schema.Table
	rows      string // of bad
	memoryMax int64
}

// poisonText has an expiry that needs format version oa, and a deletion that only version nb can store. The rest
// exercises the rewrite to the commit log.
const poisonText = `partition 100000 del=-9223372036854775807/1000
static s=1@3
row a,1 live=1 v=1@1 m[1]=x@1 m[2]=y@2
row b,1 del=7/3000000000
partition 100001
range >=c <=d del=9/1000
row c,1 v=2@10
`

func newPoisoned(t *testing.T, rows int) *poisoned {
	p := &poisoned{t: t, mem: vfstest.NewMem(), bad: definition(t, 0, 864000), good: definition(t, 1, 864000),
		memoryMax: 8 << 20}
	p.open()
	for key := range rows {
		must(t, put(t, p.s, p.bad, key, key+1))
		if key == 0 {
			must(t, <-apply(p.s, mutate(t, []*schema.Table{p.bad}, poisonText)).done)
		}
	}
	p.rows = showStore(t, p.s, schemaOf(p.bad))
	return p
}

func (p *poisoned) open() {
	o := tiny(p.mem, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.MemtableBytes = p.memoryMax
	o.AutoSnapshot = true
	if p.s == nil {
		o.LogBytesMax = 1 << 30 // no flush before all rows are in
	}
	var err error
	p.s, err = Open(o, schemaOf(p.bad, p.good), 1)
	must(p.t, err)
}

func (p *poisoned) crash() {
	image := p.mem.CrashNone()
	must(p.t, p.s.Close())
	p.mem = image
	p.open()
}

// checkIsolated writes many times the limits of the memtables and the commit log to the healthy table.
func (p *poisoned) checkIsolated() {
	t, s := p.t, p.s
	t.Helper()
	for range 5 {
		for key := range 40 {
			text := fmt.Sprintf("partition %d\nrow a,1 w=%s@1", key, strings.Repeat("w", 3000))
			must(t, <-apply(s, mutate(t, []*schema.Table{p.good}, text)).done)
		}
		time.Sleep(2 * time.Second)
	}
	must(t, s.Failure())
	if size, most := s.log.TotalSize(), s.opts.LogBytesMax+2*s.memory.pinned.Load()+32<<10; size > most {
		t.Errorf("the commit log has %d bytes, want at most %d", size, most)
	}
	if err := put(t, s, p.bad, 1, 5000); !isUnflushable(err) || !strings.Contains(err.Error(), "ks.t0") {
		t.Errorf("a write to the unflushable table returned %v", err)
	}
	if len(s.UnflushableTables()) != 1 || len(s.FlushErrors()) != 0 {
		t.Errorf("unflushable tables %v, flush errors %v", s.UnflushableTables(), s.FlushErrors())
	}
	if got := showStore(t, s, schemaOf(p.bad)); got != p.rows {
		t.Errorf("the unflushable table has\n%s\nwant\n%s", got, p.rows)
	}
}

// TestUnflushableTable checks that the other tables keep working, that a restart works and has all rows, and that each
// remedy ends the fault.
func TestUnflushableTable(t *testing.T) {
	remedies := map[string]func(p *poisoned){
		"truncate": func(p *poisoned) {
			must(p.t, p.s.Truncate(p.t.Context(), p.bad.ID))
			must(p.t, put(p.t, p.s, p.bad, 1, 1))
		},
		"drop": func(p *poisoned) {
			must(p.t, p.s.SetSchema(schemaOf(p.good), 2))
			must(p.t, p.s.AwaitDrops(p.t.Context()))
		},
	}
	for name, remedy := range remedies {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPoisoned(t, 100)
				defer func() { must(t, p.s.Close()) }()
				p.crash()
				p.checkIsolated()
				// The table alone is now above the limit at which replay flushes and writers wait.
				p.memoryMax = p.s.memory.pinned.Load() / 3
				p.crash()
				p.checkIsolated()
				p.crash()
				p.checkIsolated()

				remedy(p)
				must(t, p.s.FlushAll(t.Context()))
				time.Sleep(2 * time.Second)
				if len(p.s.UnflushableTables()) > 0 || p.s.memory.pinned.Load() > 0 {
					t.Errorf("after the remedy: %v", p.s.UnflushableTables())
				}
			})
		})
	}
}

// TestUnflushableTableRecovers follows the first remedy, a flush, after a fault that was not permanent.
func TestUnflushableTableRecovers(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	s.table(def.ID).markUnflushable(&unflushableError{cause: fmt.Errorf("some fault")})
	if err := put(t, s, def, 2, 2); !isUnflushable(err) {
		t.Fatalf("a write returned %v", err)
	}
	must(t, s.Flush(t.Context(), def.ID))
	must(t, put(t, s, def, 2, 2))
}
