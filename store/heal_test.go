package store

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/loss"
	"helenus/store/row"
	"helenus/store/sstable"
)

// newLayeredPair returns a replicaPair whose store has three SSTables with small chunks. The newer ones overwrite and
// delete rows of the older ones, and the healthy store has purged the tombstones.
func newLayeredPair(t *testing.T, seed uint64, compressed bool) *replicaPair {
	p := newReplicaPair(t, seed)
	p.def.Options.Compression = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1"}
	if !compressed {
		p.def.Options.Compression = map[string]string{"enabled": "false"}
	}
	for layer := range 3 {
		for key := range pairKeys {
			if key%(layer+1) == 0 {
				p.writeKey(key, layer > 0 && key%4 == 0)
			}
		}
		must(t, p.store.Flush(t.Context(), p.def.ID))
	}
	must(t, p.healthy.Flush(t.Context(), p.def.ID))
	must(t, p.healthy.Compact(t.Context(), p.def.ID))
	return p
}

// restartFrom restarts the store with a copy of a disk.
func (p *replicaPair) restartFrom(disk *vfstest.Mem) {
	must(p.t, p.store.Close())
	p.mem = disk.Kill()
	p.start()
}

func (p *replicaPair) files() []*sstable.Table { return p.store.table(p.def.ID).version.Load().files }

// flip changes a bit in place, so that an open file sees it.
func (p *replicaPair) flip(name string, bit int) {
	content, err := vfs.ReadFile(p.mem, name, 1<<20)
	must(p.t, err)
	overwriteAt(p.t, p.mem, name, int64(bit/8), []byte{content[bit/8] ^ 1<<(bit%8)})
}

func (p *replicaPair) keyOf(key int) row.Key {
	return row.Key{Prefix: p.partitioner.Prefix(number(key)), Bytes: number(key)}
}

// unreadableKeys returns the keys that a new reader of some SSTable cannot read.
func (p *replicaPair) unreadableKeys() (keys []int) {
	p.store.Caches.Clear(BlockCache)
	for key := range pairKeys {
		for _, f := range p.files() {
			found, err := f.Get(p.keyOf(key), &row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{})
			if found != nil {
				_, err = rejectsRow(found, func([]byte, *row.Row) (bool, error) { return true, nil })
				err = errors.Join(err, found.Close())
			}
			if err != nil {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

func (p *replicaPair) refusedKeys() (keys []int) {
	for key := range pairKeys {
		if p.store.CheckKeyComplete(p.def.ID, number(key)) != nil {
			keys = append(keys, key)
		}
	}
	return keys
}

// scanAll runs the background scan as if all SSTables were due.
func (p *replicaPair) scanAll() {
	table := p.store.table(p.def.ID)
	must(p.t, table.manifest.update(func(file *manifestFile) {
		for name, e := range file.SSTables {
			e.Verified = 0
			file.SSTables[name] = e
		}
	}))
	must(p.t, p.store.VerifyDue(p.t.Context(), func() time.Duration { return time.Microsecond }))
}

// Whichever byte of whichever component is corrupt, the loss is exactly the partitions that cannot be read, and only
// Data.db causes one. Everything else can still be exported, and healing leaves the right rows in intact SSTables.
func TestEveryFlippedBitHeals(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(2, 6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := newLayeredPair(t, seed, seed%2 == 0)
			intact, r := p.mem.Kill(), rand.New(rand.NewPCG(seed, 1))
			victim := p.files()[1]
			cases, losses := 0, 0
			for _, name := range everyFile(t, intact, victim.Dir()) {
				info, err := intact.Stat(name)
				must(t, err)
				if !strings.Contains(name, "/"+victim.Descriptor().String()) {
					continue
				}
				stride := 1
				if testenv.Soak() == 0 {
					stride += int(info.Size) / 6
				}
				for at := r.IntN(stride); at < int(info.Size); at += stride {
					p.restartFrom(intact)
					if p.flipAndHeal(name, 8*at+r.IntN(8), r) {
						losses++
					}
					cases++
				}
			}
			t.Logf("%d of %d flipped bits have lost partitions", losses, cases)
			if losses == 0 {
				t.Error("no partition was ever lost")
			}
		})
	}
}

// flipAndHeal reports whether the bit has caused a loss.
func (p *replicaPair) flipAndHeal(name string, bit int, r *rand.Rand) bool {
	t, id := p.t, p.def.ID
	ctx := t.Context()
	what := fmt.Sprintf("bit %d of %s", bit, name)
	p.flip(name, bit)
	if r.IntN(2) == 0 {
		p.restartFrom(p.mem)
	}
	p.scanAll()
	missing := missingRanges(t, p.store, p.def)
	var want []int
	if strings.HasSuffix(name, "Data.db") {
		want = p.unreadableKeys()
	}
	if got := p.refusedKeys(); !slices.Equal(got, want) || !slices.Equal(p.store.Loss(id).Corrupt, missing) {
		t.Fatalf("%s: keys %v are refused, want %v; the loss is %+v", what, got, want, p.store.Loss(id))
	}
	if len(missing) > 0 {
		if r.IntN(2) == 0 {
			p.restartFrom(p.mem)
		}
		if refused := p.check(p.store, what); refused != len(want) {
			t.Fatalf("%s: %d reads fail, want %d", what, refused, len(want))
		}
		p.exportRest()
		x, err := p.store.BeginRefetch(ctx, id, wholeRing)
		must(t, err)
		p.fetch(x.Ranges)
		must(t, x.Finish(ctx))
		x.Close()
	}
	must(t, rebuildCorrupt(t, p.store, p.def))
	must(t, p.store.Verify(ctx, id, VerifyOptions{Rows: true}, func(int64) {}))
	must(t, checkNothingLost(p.store))
	if refused := p.check(p.store, what+", healed"); refused > 0 || len(p.store.CorruptFiles()) > 0 {
		t.Fatalf("%s: %d reads still fail; corrupt: %v", what, refused, p.store.CorruptFiles())
	}
	return len(missing) > 0
}

// exportRest streams and reads all that the store does not refuse, and drops it.
func (p *replicaPair) exportRest() {
	refused := p.store.Refused(p.def.ID)
	p.exportAndRead(token.Complement(token.Normalize(slices.Concat(refused.Missing, refused.Stale))))
}

// exportAndRead does what a movement asks of a source in some normalized ranges.
func (p *replicaPair) exportAndRead(ranges []token.Range) {
	if len(ranges) == 0 {
		return
	}
	all, err := p.store.ReadRanges(p.def, ranges, nil, storeSecond)
	must(p.t, err)
	for {
		partition, err := all.Next()
		must(p.t, err)
		if partition == nil {
			break
		}
	}
	must(p.t, all.Close())
	export, err := p.store.Export(p.t.Context(), p.def.ID, ranges)
	must(p.t, err)
	defer export.Close()
	in, err := p.healthy.NewIncoming(p.def.ID, ranges)
	must(p.t, err)
	receive(p.t, export, in)
	must(p.t, in.Discard())
}

// flushNarrow returns a new SSTable that has the keys in the middle of the ring.
func (p *replicaPair) flushNarrow() *sstable.Table {
	keys := p.r.Perm(pairKeys)
	slices.SortFunc(keys, func(a, b int) int { return cmp.Compare(p.keyOf(a).Prefix, p.keyOf(b).Prefix) })
	before := p.files()
	for _, key := range keys[pairKeys/4 : 3*pairKeys/4] {
		p.writeKey(key, false)
	}
	must(p.t, p.store.Flush(p.t.Context(), p.def.ID))
	return withoutFiles(p.files(), before)[0]
}

// A movement does without a source where that reports missing data. Whichever two components of an SSTable are damaged,
// those must be only the ranges that the source will discard, and nothing outside the SSTable's span may be refused.
func TestSourceRefusesOnlyWhatIsDamaged(t *testing.T) {
	components := []sstable.Component{sstable.Data, sstable.Index, sstable.Statistics, sstable.Checksums}
	for seed := range uint64(3) { // one for each partitioner
		p := newLayeredPair(t, seed, true)
		victim := p.flushNarrow()
		span := loss.Widened([]token.Range{p.store.table(p.def.ID).manifest.spanOf(victim)})
		pathOf := func(c sstable.Component) string { return victim.Dir() + "/" + victim.Descriptor().File(c) }
		intact := p.mem.Kill()
		for _, flipped := range components {
			for _, removed := range components {
				what := fmt.Sprintf("seed %d, %s flipped and %s removed", seed, flipped, removed)
				p.restartFrom(intact)
				p.flip(pathOf(flipped), 0)
				must(t, p.mem.Remove(pathOf(removed)))
				p.restartFrom(p.mem)
				p.scanAll()
				lost := loss.Widened(missingRanges(t, p.store, p.def))
				refused := p.store.Refused(p.def.ID)
				if !slices.Equal(refused.Missing, lost) || len(token.Subtract(refused.Stale, span)) > 0 {
					t.Fatalf("%s: %+v is refused, but the loss is %v and the span %v", what, refused, lost, span)
				}
				p.check(p.store, what)
				p.exportRest()
				// These steps need no refetch, so a movement does not hold them up.
				must(t, rebuildCorrupt(t, p.store, p.def))
				must(t, p.store.ScrubLost(t.Context(), p.def.ID, nil))
				if stale := p.store.Refused(p.def.ID).Stale; len(token.Subtract(stale, lost)) > 0 {
					t.Fatalf("%s: a movement would wait for %v, but the loss is %v", what, stale, lost)
				}
				p.check(p.store, what+", rewritten")
				p.exportRest()
			}
		}
	}
}

// An SSTable that has lost partitions is not rebuilt, and its refetch waits for a movement. That movement must not
// wait in turn for the partitions of a bad index block.
func TestBadDataAndIndexBlocksDoNotStopStreams(t *testing.T) {
	p := newLayeredPair(t, 0, true)
	ctx, id := t.Context(), p.def.ID
	for key := range 1000 { // enough for several blocks of Index.db
		must(t, put(t, p.store, p.def, pairKeys+key, 1))
	}
	must(t, p.store.Flush(ctx, id))
	must(t, p.store.Compact(ctx, id))
	f := p.files()[0]
	p.flip(f.Path(), 0)
	p.scanAll()
	lost := missingRanges(t, p.store, p.def)

	index := f.Dir() + "/" + f.Descriptor().File(sstable.Index)
	info, err := p.mem.Stat(index)
	must(t, err)
	p.flip(index, int(8*info.Size-1))
	p.store.Caches.Clear(BlockCache)
	p.store.Caches.Clear(KeyCache)
	behind := []token.Range{{Left: token.Token{Prefix: f.LastKey().Prefix - 1}}}
	if _, err := p.store.Export(ctx, id, behind); !errors.Is(err, sstable.ErrCorrupt) {
		t.Fatalf("an export that needs the bad index block returns %v", err)
	}
	must(t, rebuildCorrupt(t, p.store, p.def))
	must(t, p.store.ScrubLost(ctx, id, nil))
	if now := p.store.Loss(id).Missing; !slices.Equal(now, lost) {
		t.Errorf("the loss has changed from %v to %v", lost, now)
	}
	p.exportAndRead(behind)
	p.exportRest()
	if kept, err := p.store.Snapshots.List(); err != nil || len(kept) != 1 {
		t.Errorf("the snapshots are %+v, want the original SSTable: %v", kept, err)
	}
}

// loseChunk corrupts the first or the last chunk of an SSTable, and has the loss recorded.
func (p *replicaPair) loseChunk(f *sstable.Table, isLast bool) {
	bit := 0
	if isLast {
		bit = int(8*f.StoredBytes() - 1)
	}
	p.flip(f.Path(), bit)
	p.unreadableKeys()
	missingRanges(p.t, p.store, p.def)
}

// A further bad block in an SSTable that is known to be corrupt is a loss too. Healing one of the two must not make the
// other's older versions readable, and keeps only the replaced partitions and the corrupt SSTable.
func TestSecondBadBlockOutlastsHealing(t *testing.T) {
	p := newLayeredPair(t, 0, true)
	f := p.files()[1]
	p.loseChunk(f, false)
	first, firstKeys := p.store.Loss(p.def.ID).Missing, p.refusedKeys()
	p.loseChunk(f, true)
	left := len(p.refusedKeys()) - len(firstKeys)
	if left == 0 {
		t.Fatal("the second block is no loss")
	}
	x, err := p.store.BeginRefetch(t.Context(), p.def.ID, first)
	must(t, err)
	defer x.Close()
	if p.store.AcceptLoss(t.Context(), p.def.ID) == nil {
		t.Error("the loss has ended during its refetch")
	}
	p.fetch(x.Ranges)
	must(t, x.Finish(t.Context()))
	if refused := p.check(p.store, "after the first refetch"); refused != left {
		t.Errorf("%d reads fail, want %d", refused, left)
	}
	kept, err := p.store.Snapshots.List()
	must(t, err)
	if len(kept) != 2 || kept[0].Expires.IsZero() || kept[1].Expires.IsZero() {
		t.Errorf("the snapshots are %+v, want two that expire", kept)
	}
}

// The end of a refetch must not end the loss of what it has fetched.
func TestCorruptFetchedDataFailsRefetch(t *testing.T) {
	p := newLayeredPair(t, 0, true)
	p.loseChunk(p.files()[2], false)
	before := p.files()
	x, err := p.store.BeginRefetch(t.Context(), p.def.ID, wholeRing)
	must(t, err)
	defer x.Close()
	p.fetch(x.Ranges)
	p.loseChunk(withoutFiles(p.files(), before)[0], false)
	if err := x.Finish(t.Context()); !errors.Is(err, errRefetchOvertaken) {
		t.Errorf("Finish returns %v", err)
	}
}

// An error that goes away, or says nothing about the disk, loses nothing.
func TestPassingReadErrorIsNoLoss(t *testing.T) {
	var failure atomic.Pointer[error]
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
		if err := failure.Load(); err != nil && op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, "Data.db") {
			fault.Err = *err
		}
		return fault
	}), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	failure.Store(new(error(syscall.EIO)))
	if _, err := readShown(s, everything(def)); err == nil {
		t.Fatal("the read has succeeded")
	}
	failure.Store(new(error(syscall.ENOMEM)))
	if err := s.Examine(t.Context(), def.ID, OnDemand); !errors.Is(err, syscall.ENOMEM) {
		t.Errorf("the examination returns %v", err)
	}
	failure.Store(nil)
	must(t, rebuildCorrupt(t, s, def))
	must(t, checkNothingLost(s))
	if n := s.Stats().RebuiltSSTables.Load(); n != 0 || s.DiskFaults()["data"] != 1 || len(s.CorruptFiles()) > 0 {
		t.Errorf("%d SSTables were rebuilt, %v are corrupt, and the faults are %v", n, s.CorruptFiles(), s.DiskFaults())
	}
}

// A weak sector can be readable for the examination, and then fail for good with the same error as before.
func TestReturningReadErrorIsLoss(t *testing.T) {
	var isBad atomic.Bool
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
		if isBad.Load() && op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, "Data.db") {
			fault.Err = syscall.EIO
		}
		return fault
	}), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	isBad.Store(true)
	if _, err := readShown(s, everything(def)); err == nil {
		t.Fatal("the read has succeeded")
	}
	isBad.Store(false)
	must(t, s.Examine(t.Context(), def.ID, OnDemand))
	isBad.Store(true)
	if _, err := readShown(s, everything(def)); !errors.Is(err, syscall.EIO) {
		t.Fatalf("the second read returns %v", err)
	}
	if len(missingRanges(t, s, def)) == 0 {
		t.Error("the partition is unreadable, and no loss")
	}
}

// weakDiskTrial has bits that flip and flip back, as a weak sector fails some reads and not others.
type weakDiskTrial struct {
	*replicaPair
	weak []weakBit
}

type weakBit struct {
	name string
	bit  int
}

// toggle flips one of the weak bits, or a new one.
func (x *weakDiskTrial) toggle() {
	x.weak = slices.DeleteFunc(x.weak, func(b weakBit) bool {
		_, err := x.mem.Stat(b.name)
		return err != nil
	})
	if len(x.weak) < 4 {
		files := x.files()
		f := files[x.r.IntN(min(2, len(files)))]
		x.weak = append(x.weak, weakBit{f.Path(), x.r.IntN(int(8 * f.StoredBytes()))})
	}
	b := x.weak[x.r.IntN(len(x.weak))]
	x.flip(b.name, b.bit)
}

// checkRecorded fails unless each partition that a read has found unreadable becomes a loss.
func (x *weakDiskTrial) checkRecorded() {
	unreadable := x.unreadableKeys()
	missingRanges(x.t, x.store, x.def)
	refused := x.refusedKeys()
	for _, key := range unreadable {
		if !slices.Contains(refused, key) {
			x.t.Fatalf("keys %v are unreadable, but only %v are lost", unreadable, refused)
		}
	}
}

// refetch replaces what is missing in some ranges. A bit may flip before the old data is removed.
func (x *weakDiskTrial) refetch(ranges []token.Range, toggles bool) {
	r, err := x.store.BeginRefetch(x.t.Context(), x.def.ID, ranges)
	must(x.t, err)
	defer r.Close()
	if len(r.Ranges) == 0 {
		return
	}
	x.fetch(r.Ranges)
	if toggles {
		x.toggle()
	}
	must(x.t, r.Finish(x.t.Context()))
}

func (x *weakDiskTrial) step() {
	switch n := x.r.IntN(20); {
	case n < 9:
		x.toggle()
	case n < 13:
		x.unreadableKeys()
	case n < 16:
		x.checkRecorded()
	case n == 16:
		missingRanges(x.t, x.store, x.def)
	case n == 17:
		x.write()
		must(x.t, x.store.Flush(x.t.Context(), x.def.ID))
		must(x.t, x.healthy.Flush(x.t.Context(), x.def.ID))
		must(x.t, x.healthy.Compact(x.t.Context(), x.def.ID))
	case n == 18:
		x.refetch([]token.Range{{Right: x.partitioner.Token(number(x.r.IntN(pairKeys)))}}, true)
	default:
		if err := rebuildCorrupt(x.t, x.store, x.def); !IsUnreadable(err) {
			must(x.t, err)
		}
	}
}

// Whenever read errors come and go, no row is wrong, each unreadable partition becomes a loss, and the table heals.
func TestRandomWeakSectors(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(6, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			x := &weakDiskTrial{replicaPair: newLayeredPair(t, seed, true)}
			for step := range 60 {
				x.step()
				if x.r.IntN(4) == 0 { // reads find corruption, so they must not always come first
					x.check(x.store, fmt.Sprint("after step ", step))
				}
			}
			x.checkRecorded()
			x.refetch(wholeRing, false)
			must(t, rebuildCorrupt(t, x.store, x.def))
			if refused := x.check(x.store, "healed"); refused > 0 || len(x.store.CorruptFiles()) > 0 {
				t.Errorf("%d reads still fail; corrupt: %v", refused, x.store.CorruptFiles())
			}
		})
	}
}

// Reads that keep failing must not keep an examination running all the time, and the periodic ones back off.
func TestExaminationsPause(t *testing.T) {
	var reads, now atomic.Int64
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
		if now.Load() > 0 && op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, "Data.db") {
			reads.Add(1)
			now.Add(1)
			fault.Err = syscall.EIO
		}
		return fault
	}), func(o *Options) { o.Now = func() time.Time { return time.Unix(storeSecond+now.Load(), 0) } })
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	f := s.table(def.ID).version.Load().files[0]

	// Each read takes a second, so the result is the share of the time that the examinations take.
	share := func(u Urgency, readsFail bool) float64 {
		const seconds = 20_000
		before, end := reads.Load(), now.Load()+seconds
		for now.Add(1) < end {
			if readsFail {
				f.ReportCorruption(syscall.EIO)
			}
			must(t, s.Examine(t.Context(), def.ID, u))
		}
		return float64(reads.Load()-before) / seconds
	}
	if got := share(OnDemand, true); got < 0.15 || got > 0.21 {
		t.Errorf("examinations on demand take %.3f of the time, want a fifth", got)
	}
	if got := share(Periodic, false); got < 0.005 || got > 0.01 {
		t.Errorf("periodic examinations take %.3f of the time, want a 129th", got)
	}
}

// New checksums would vouch for Data.db, although nothing shows that it is intact.
func TestChecksumsAreNotRebuiltFromUnverifiedData(t *testing.T) {
	p := newLayeredPair(t, 0, false)
	f := p.files()[2]
	of := func(c sstable.Component) string { return f.Dir() + "/" + f.Descriptor().File(c) }
	content, err := vfs.ReadFile(p.mem, f.Path(), 1<<20)
	must(t, err)
	p.flip(f.Path(), 8*strings.Index(string(content), "www"))
	p.flip(of(sstable.Checksums), 100)
	must(t, errors.Join(p.mem.Remove(of(sstable.CRC)), p.mem.Remove(of(sstable.Digest))))
	p.restartFrom(p.mem)
	if len(missingRanges(t, p.store, p.def)) == 0 {
		t.Error("the SSTable passes for intact")
	}
}

// The scan reads an SSTable once per interval, whatever restarts there are.
func TestScanVerifiesWhatIsDue(t *testing.T) {
	mem, now := vfstest.NewMem(), new(atomic.Int64)
	def := definition(t, 0, 0)
	scannedAt := func(hour int64, write bool) uint64 {
		now.Store(storeSecond + 3600*hour)
		o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(1, uint64(hour))))
		o.Now = func() time.Time { return time.Unix(now.Load(), 0) }
		o.ManualCompaction = true
		s, err := Open(o, schemaOf(def), 1)
		must(t, err)
		defer s.Close()
		if write {
			must(t, put(t, s, def, 1, 1))
			must(t, s.Flush(t.Context(), def.ID))
		}
		must(t, s.VerifyDue(t.Context(), func() time.Duration { return 10 * time.Hour }))
		return s.Stats().ScannedBytes.Load()
	}
	got := []uint64{scannedAt(0, true), scannedAt(5, true), scannedAt(11, false), scannedAt(12, false),
		scannedAt(16, false), scannedAt(30, false)}
	one := got[2]
	if want := []uint64{0, 0, one, 0, one, 2 * one}; one == 0 || !slices.Equal(got, want) {
		t.Errorf("scanned %v bytes, want %v", got, want)
	}
}
