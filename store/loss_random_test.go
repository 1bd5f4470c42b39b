package store

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// purgingCluster has other replicas, which may have purged any tombstone.
type purgingCluster struct{ Standalone }

// lossTrial does random things to a replicaPair. Unlike TestLostSSTablesAreRefetched, it lets damage accumulate, leaves
// corruption undetected, and interrupts refetches.
type lossTrial struct {
	*replicaPair
	running *Refetch
	failIn  atomic.Int64 // the file system operation that fails, counted from now; 0 for none
	failLog atomic.Bool  // nothing can be written to the commit log
	// failReads makes all reads of SSTables fail.
	failReads atomic.Bool
	away      []transfer.Location // where the SSTables in the directory "away" belong
	steps     []string
	earlier   *vfstest.Mem // the disk at the last save
	epoch     uint64
	starts    int
}

func (x *lossTrial) note(format string, args ...any) {
	x.steps = append(x.steps, fmt.Sprintf(format, args...))
}

// start opens the store. If it refuses a restore or an old commit log, start follows the advice of the error. The
// first attempt may fail halfway.
func (x *lossTrial) start() {
	o := tiny(vfstest.NewFaulty(x.mem, func(op vfstest.Op) vfstest.Fault {
		if !strings.HasPrefix(op.Name, "log") && x.failIn.Add(-1) == 0 {
			return vfstest.Fault{Err: syscall.EMFILE}
		}
		if x.failReads.Load() && op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, ".db") {
			return vfstest.Fault{Err: syscall.EIO}
		}
		if x.failLog.Load() && op.Kind == vfstest.OpWrite && strings.HasPrefix(op.Name, "log/") {
			return vfstest.Fault{Err: syscall.EIO}
		}
		return vfstest.Fault{}
	}), commitlog.Group, rand.New(rand.NewPCG(x.r.Uint64(), 1)))
	o.MoreDataDirs = []string{"second"}
	o.Partitioner = x.partitioner
	o.ManualCompaction = true
	o.Cluster = purgingCluster{}
	o.AutoSnapshot = true
	x.starts++
	now := o.Now().Add(time.Duration(x.starts) * time.Millisecond)
	o.Now = func() time.Time { return now }
	x.failLog.Store(x.r.IntN(2) == 0)
	for {
		s, err := Open(o, schemaOf(x.def), x.epoch)
		if x.failLog.Swap(false) && errors.Is(err, syscall.EIO) {
			x.note("the start fails")
			continue
		}
		if errors.Is(err, commitlog.ErrRolledBack) {
			x.note("discard the commit log, as helenus-agent recover does")
			if err := CheckCommitLog(o); !errors.Is(err, commitlog.ErrRolledBack) {
				x.t.Fatalf("the diagnosis finds: %v", err)
			}
			must(x.t, commitlog.Discard(x.mem, "log"))
			continue
		}
		must(x.t, err)
		x.store = s
		must(x.t, s.AwaitDrops(x.t.Context()))
		x.endWaitForMount()
		return
	}
}

// endWaitForMount makes a table that has found none of its SSTables accept writes again, in one of the advised ways.
func (x *lossTrial) endWaitForMount() {
	for x.store.table(x.def.ID).health.isUnflushable() && len(x.away) > 0 {
		x.putBack()
		missingRanges(x.t, x.store, x.def)
	}
	must(x.t, x.store.StopAwaitingDirs(x.t.Context(), x.def.ID))
}

// moveAway restarts the store without some of its SSTables.
func (x *lossTrial) moveAway() {
	dirs := x.store.DataDirs(x.def.ID)
	x.stop()
	for _, at := range x.sstables(dirs...) {
		if x.r.IntN(2) == 0 {
			continue
		}
		x.note("move %v away", at)
		x.moveFiles(at, "away")
		x.away = append(x.away, at)
	}
	x.start()
}

// putBack returns one of the SSTables that were moved away.
func (x *lossTrial) putBack() {
	if len(x.away) == 0 {
		return
	}
	i := x.r.IntN(len(x.away))
	at := x.away[i]
	x.away = slices.Delete(x.away, i, i+1)

	x.note("put %v back", at)
	x.moveFiles(transfer.Location{Dir: "away", Descriptor: at.Descriptor}, at.Dir)
}

func (x *lossTrial) moveFiles(from transfer.Location, dir string) {
	must(x.t, x.mem.MkdirAll(dir))
	for _, name := range x.filesOf(from) {
		content, err := vfs.ReadFile(x.mem, name, 1<<20)
		must(x.t, err)
		must(x.t, vfs.WriteFile(x.mem, dir+"/"+path.Base(name), content))
		x.remove(name)
	}
}

// failReadsBriefly has reads fail, and perhaps the end of a refetch too.
func (x *lossTrial) failReadsBriefly() {
	x.note("reads fail")
	x.store.Caches.Clear(BlockCache)
	x.failReads.Store(true)
	x.unreadableKeys()
	missingRanges(x.t, x.store, x.def)
	if x.r.IntN(2) == 0 {
		x.finishRefetch(0)
	}
	x.failReads.Store(false)
}

// giveAwayAndRegain cleans up a part of the ring, and then receives it again from the other replica.
func (x *lossTrial) giveAwayAndRegain() {
	ctx := x.t.Context()
	_ = x.store.Verify(ctx, x.def.ID, VerifyOptions{}, func(int64) {}) // finds all corruption
	if len(x.store.CorruptFiles()) > 0 || x.running != nil {
		return
	}

	given := []token.Range{{Right: x.partitioner.Token(number(x.r.IntN(pairKeys)))}}
	x.note("give %v away, and regain it", given)
	_, err := x.store.Cleanup(ctx, x.def.ID, token.Complement(given), nil)
	must(x.t, err)
	must(x.t, x.healthy.Compact(ctx, x.def.ID))
	x.fetch(given)
}

func (x *lossTrial) filesOf(at transfer.Location) (out []string) {
	names, err := x.mem.List(at.Dir)
	must(x.t, err)
	for _, name := range names {
		if d, _, ok := sstable.ParseFile(name); ok && d == at.Descriptor {
			out = append(out, at.Dir+"/"+name)
		}
	}
	return out
}

func (x *lossTrial) remove(names ...string) {
	for _, name := range names {
		must(x.t, x.mem.Remove(name))
		must(x.t, x.mem.SyncDir(path.Dir(name)))
	}
}

func (x *lossTrial) closeRefetch() {
	if x.running != nil {
		x.running.Close()
		x.running = nil
	}
}

// stop stops the store in one of three ways.
func (x *lossTrial) stop() {
	image := x.mem
	switch x.r.IntN(3) {
	case 0:
		x.note("power cut")
		image = x.mem.Crash(x.r)
	case 1:
		x.note("drain: %v", x.store.Drain(x.t.Context()))
	default:
		x.note("stop")
	}
	x.closeRefetch()
	_ = x.store.Close() // it fails after a disk error
	x.mem = image
}

// restart may damage an SSTable and a manifest while the store is stopped.
func (x *lossTrial) restart(mayDamage bool) {
	dirs := x.store.DataDirs(x.def.ID)
	x.stop()
	if all := x.sstables(dirs...); mayDamage && len(all) > 0 {
		x.damage(all[x.r.IntN(len(all))], all)
	}
	if mayDamage && x.r.IntN(2) == 0 {
		x.damageManifest()
	}
	x.start()
}

// damageManifest deletes, corrupts or rolls back one copy of the manifest.
func (x *lossTrial) damageManifest() {
	names := manifestFiles(x.t, x.mem)
	name := names[x.r.IntN(len(names))]
	switch n := x.r.IntN(4); {
	case n == 0:
		x.flipBit(name)
	case n == 1 || x.earlier == nil:
		x.note("delete %s", path.Dir(name))
		must(x.t, vfs.RemoveAll(x.mem, path.Dir(name)))
	default:
		x.note("roll back %s", name)
		rollBack(x.t, x.mem, x.earlier, path.Dir(name))
	}
}

func (x *lossTrial) damage(at transfer.Location, all []transfer.Location) {
	files := x.filesOf(at)
	name := files[x.r.IntN(len(files))]
	switch x.r.IntN(6) {
	case 0:
		x.note("delete %v", at)
		x.remove(files...)
	case 1:
		x.note("delete %s", name)
		x.remove(name)
	case 2:
		saved := x.sstables("saved")
		if len(saved) == 0 {
			return
		}
		from := saved[x.r.IntN(len(saved))]
		isTaken := slices.ContainsFunc(all, func(l transfer.Location) bool { return l.Descriptor == from.Descriptor })
		if !isTaken && x.r.IntN(2) == 0 {
			at.Descriptor = from.Descriptor
		}
		x.note("copy %v to %v", from, at)
		x.remove(x.filesOf(at)...)
		x.copySSTable(from, at)
	case 3:
		x.flipBit(name)
	default:
		x.flipBit(at.Dir + "/" + at.Descriptor.File(sstable.Data))
	}
}

func (x *lossTrial) flipBit(name string) {
	content, err := vfs.ReadFile(x.mem, name, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	must(x.t, err)
	i := x.r.IntN(len(content))
	x.note("flip a bit of byte %d of %s", i, name)
	content[i] ^= 1
	must(x.t, vfs.WriteFile(x.mem, name, content))
}

// save keeps copies of the SSTables, if they are intact.
func (x *lossTrial) save() {
	x.earlier = x.mem.Kill()
	if x.store.Verify(x.t.Context(), x.def.ID, VerifyOptions{}, func(int64) {}) != nil {
		return
	}
	for f := range x.store.readableFiles(x.def.ID) {
		if len(f.Rebuilt()) == 0 {
			to := transfer.Location{Dir: "saved", Descriptor: f.Descriptor()}
			x.remove(x.filesOf(to)...)
			x.copySSTable(transfer.Location{Dir: f.Dir(), Descriptor: f.Descriptor()}, to)
		}
	}
}

// rollBackLog replaces the commit log with a copy that has a row, which has been deleted and purged since.
func (x *lossTrial) rollBackLog() {
	ctx, key := x.t.Context(), x.r.IntN(pairKeys)
	x.note("roll back the commit log to a write of key %d", key)
	x.writeKey(key, false)
	earlier := x.mem.Kill()
	x.writeKey(key, true)
	must(x.t, x.store.Flush(ctx, x.def.ID))
	x.note("compact: %v", x.store.Compact(ctx, x.def.ID))
	must(x.t, x.healthy.Compact(ctx, x.def.ID))
	if x.r.IntN(2) == 0 {
		must(x.t, x.store.WitnessLog())
	}
	x.closeRefetch()
	must(x.t, x.store.Close())
	rollBack(x.t, x.mem, earlier, "log")
	x.start()
}

// failFlush keeps the commit log from recording the flush of a late write, and then purges that with its tombstone.
func (x *lossTrial) failFlush() {
	ctx, key := x.t.Context(), x.r.IntN(pairKeys)
	x.clock++
	late := x.clock
	x.writeKey(key, true)
	must(x.t, x.store.Flush(ctx, x.def.ID))
	must(x.t, put(x.t, x.store, x.def, key, late))
	x.failLog.Store(true)
	x.note("flush a late write of key %d: %v", key, x.store.Flush(ctx, x.def.ID))
	o := RewriteOptions{All: true, Garbage: compact.GarbageRows}
	x.note("rewrite: %v", x.store.Rewrite(ctx, x.def.ID, o, func(int64) {}))
	x.restart(false)
}

// flushRow makes sure that the table has an SSTable with a live row.
func (x *lossTrial) flushRow() {
	x.writeKey(x.r.IntN(pairKeys), false)
	must(x.t, x.store.Flush(x.t.Context(), x.def.ID))
}

// loseManifest deletes or corrupts both copies. Only a truncated table can tell their deletion from an upgrade.
func (x *lossTrial) loseManifest() {
	x.flushRow()
	x.earlier = x.mem.Kill()
	x.stop()
	if x.def.ID != x.def.PublicID() {
		x.note("delete all manifests")
		removeManifests(x.t, x.mem)
	}
	for _, name := range manifestFiles(x.t, x.mem) {
		x.flipBit(name)
	}
	x.start()
}

// snapshot takes a snapshot by a command or by a TRUNCATE, perhaps just after an SSTable was deleted.
func (x *lossTrial) snapshot(truncates bool) {
	ctx, all := x.t.Context(), func(*snapshot.Info) bool { return true }
	must(x.t, x.store.Snapshots.Clear(all))
	x.flushRow()
	deletes := x.r.IntN(2) == 0
	if deletes {
		files := x.store.table(x.def.ID).version.Load().files
		f := files[x.r.IntN(len(files))]
		x.note("delete %s under the running store", f.Path())
		x.remove(x.filesOf(transfer.Location{Dir: f.Dir(), Descriptor: f.Descriptor()})...)
	}
	if truncates {
		x.note("truncate")
		x.closeRefetch()
		old := x.store.table(x.def.ID)
		held, err := old.acquireFiles(anyFile)
		must(x.t, err)
		x.epoch++
		x.def = x.def.Emptied(schema.TableID{0xEE, byte(x.epoch)}, schema.TableID{})
		must(
			x.t,
			errors.Join(x.store.SetSchema(schemaOf(x.def), x.epoch), x.healthy.SetSchema(schemaOf(x.def), x.epoch)),
		)
		must(x.t, x.store.AwaitDrops(ctx))
		for _, f := range held {
			if left := x.filesOf(transfer.Location{Dir: f.Dir(), Descriptor: f.Descriptor()}); len(left) > 0 {
				x.t.Fatalf("%v have outlasted the TRUNCATE, and keep names that a copy can have", left)
			}
		}
		old.releaseFiles(held)
		defer clear(x.rows)
	} else {
		x.note("snapshot: %v", x.store.Snapshots.Take(ctx, "manual", []schema.TableID{x.def.ID}, SnapshotOptions{}))
	}
	taken, err := x.store.Snapshots.List()
	must(x.t, err)
	for _, one := range taken {
		if strings.HasPrefix(one.Tag, refusedPrefix) {
			continue // it has the SSTables that the table did not accept as its own, such as old copies
		}
		x.checkSnapshot(one)
	}
	if deletes {
		x.restart(false)
	}
}

// checkSnapshot fails if an empty store accepts a snapshot, and then has a wrong row.
func (x *lossTrial) checkSnapshot(of snapshot.Info) {
	disk := vfstest.NewMem()
	for _, dir := range of.Dirs {
		must(x.t, disk.MkdirAll("copy"))
		for _, name := range everyFile(x.t, x.mem, dir) {
			content, err := vfs.ReadFile(x.mem, name, 1<<20)
			must(x.t, err)
			must(x.t, vfs.WriteFile(disk, "copy/"+path.Base(name), content))
		}
	}
	s := x.open(disk)
	defer s.Close()
	err := s.Import(x.t.Context(), x.def.ID, []string{"copy"}, transfer.ImportOptions{})
	x.note("import %s elsewhere: %v", of.Tag, err)
	if err == nil {
		x.check(s, "in the snapshot")
	}
}

func (x *lossTrial) beginRefetch(ranges []token.Range) {
	if len(missingRanges(x.t, x.store, x.def)) == 0 {
		return
	}
	var err error
	x.running, err = x.store.BeginRefetch(x.t.Context(), x.def.ID, ranges)
	must(x.t, err)
	x.note("begin a refetch of %v", x.running.Ranges)
	x.fetch(x.running.Ranges)
}

// finishRefetch finishes the running refetch, if there is one. The file system operation with the number failing fails.
func (x *lossTrial) finishRefetch(failing int) {
	if x.running == nil {
		return
	}
	x.failIn.Store(int64(failing))
	err := x.running.Finish(x.t.Context())
	hasFailed := x.failIn.Swap(0) <= 0 && failing > 0
	x.note("finish the refetch (fault: %t): %v", hasFailed, err)
	x.closeRefetch()
	if hasFailed {
		x.checkRows()
		x.restart(false)
	}
}

// checkRows is like check, and allows a stale range to be out of date.
func (x *lossTrial) checkRows() (refused int) {
	if loss, _ := x.store.lossOf(x.def.ID); len(loss.Stale) > 0 {
		return pairKeys
	}
	return x.check(x.store, "after the last step")
}

func (x *lossTrial) step() {
	ctx, id := x.t.Context(), x.def.ID
	switch n := x.r.IntN(34); {
	case n == 33:
		x.giveAwayAndRegain()
	case n == 32:
		x.failReadsBriefly()
	case n > 29:
		x.moveAway()
	case n > 26:
		x.putBack()
	case n > 24:
		x.note("examine: %v", missingRanges(x.t, x.store, x.def))
	case n > 22:
		x.snapshot(n == 24)
	case n == 22:
		x.loseManifest()
	case n == 21:
		x.failFlush()
	case n == 20:
		x.rollBackLog()
	case n < 6:
		x.note("write and flush")
		x.write()
		must(x.t, x.store.Flush(ctx, id))
	case n < 8:
		x.note("write, and purge on the other replica")
		x.write()
		must(x.t, x.healthy.Compact(ctx, id))
	case n == 8:
		x.note("compact: %v", x.store.Compact(ctx, id))
	case n == 9:
		o := RewriteOptions{All: true, Garbage: compact.Garbage(x.r.IntN(3))}
		x.note("rewrite: %v", x.store.Rewrite(ctx, id, o, func(int64) {}))
	case n == 10:
		x.note("scrub")
		_, err := x.store.Scrub(ctx, id, ScrubOptions{}, func(int64) {})
		must(x.t, err)
	case n == 11:
		x.note("save")
		x.save()
	case n < 15:
		x.restart(true)
	case n == 15 && x.r.IntN(2) == 0:
		x.note("examine and rebuild: %v", rebuildCorrupt(x.t, x.store, x.def))
	case x.running == nil && x.r.IntN(2) == 0:
		x.beginRefetch(wholeRing)
	case x.running == nil:
		x.beginRefetch([]token.Range{{Right: x.partitioner.Token(number(x.r.IntN(pairKeys)))}})
	case n == 15:
		x.note("give up the refetch")
		x.closeRefetch()
	default:
		x.finishRefetch(x.r.IntN(2) * x.r.IntN(150))
	}
}

// recover repeats the remedy until nothing is left to refetch. Each attempt may find another corrupt SSTable.
func (x *lossTrial) recover() {
	const attemptsMax = 8
	x.finishRefetch(0)
	for range attemptsMax {
		x.beginRefetch(wholeRing)
		x.finishRefetch(0)
		x.note("rebuild: %v", rebuildCorrupt(x.t, x.store, x.def))
		if len(missingRanges(x.t, x.store, x.def)) > 0 {
			continue
		}
		if loss, _ := x.store.lossOf(x.def.ID); len(loss.Stale) > 0 {
			x.note("repair")
			x.fetch(loss.Stale)
			must(x.t, x.store.EndStale(x.t.Context(), x.def.ID, loss.Stale))
		}
		if x.checkRows() == 0 {
			return
		}
	}
	x.t.Fatalf("%d refetches have not ended the loss", attemptsMax)
}

// After any sequence of damage and interrupted remedies, no read returns a wrong row, and the remedy still works.
func TestRandomLosses(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range testenv.ShortSeedList(8, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			x := &lossTrial{replicaPair: newReplicaPair(t, seed), epoch: 1}
			defer func() {
				x.closeRefetch()
				if t.Failed() {
					t.Log("\n" + strings.Join(x.steps, "\n"))
				}
			}()
			must(t, x.mem.MkdirAll("saved"))
			x.restart(false)
			for range 2 {
				for range 30 {
					x.step()
					if x.r.IntN(4) == 0 { // reads find corruption, so they must not always come first
						x.checkRows()
					}
				}
				x.recover()
			}
		})
	}
}
