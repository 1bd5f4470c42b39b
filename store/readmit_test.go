package store

import (
	"errors"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// newAbsenceTrial returns a trial with one SSTable that has all keys.
func newAbsenceTrial(t *testing.T) *lossTrial {
	x := &lossTrial{replicaPair: newReplicaPair(t, 0), epoch: 1}
	for key := range pairKeys {
		x.writeKey(key, false)
	}
	must(t, x.store.Flush(t.Context(), x.def.ID))
	return x
}

// restartWithout restarts the store without some SSTables.
func (x *lossTrial) restartWithout(files ...*sstable.Table) {
	must(x.t, x.store.Close())
	for _, f := range files {
		at := transfer.Location{Dir: f.Dir(), Descriptor: f.Descriptor()}
		x.moveFiles(at, "away")
		x.away = append(x.away, at)
	}
	x.replicaPair.start()
}

// wantServed fails unless an examination leaves no loss, and all rows are right.
func (x *lossTrial) wantServed() {
	x.t.Helper()
	missingRanges(x.t, x.store, x.def)
	must(x.t, checkNothingLost(x.store))
	if refused := x.check(x.store, "at the end"); refused > 0 {
		x.t.Fatalf("%d reads fail", refused)
	}
}

// Whatever happens while an SSTable is absent, it brings back its live rows and no deleted one.
func TestAbsentSSTableReturns(t *testing.T) {
	deleteAndPurge := func(x *lossTrial) {
		for key := range pairKeys / 2 {
			x.writeKey(2*key, true)
		}
		must(x.t, x.healthy.Compact(x.t.Context(), x.def.ID))
		must(x.t, x.store.Compact(x.t.Context(), x.def.ID))
	}
	half := []token.Range{{Right: token.Token{Prefix: 1 << 63}}}
	meanwhile := map[string]func(*lossTrial){
		"nothing": func(*lossTrial) {},
		"purge":   deleteAndPurge,
		"refetch of a part": func(x *lossTrial) {
			deleteAndPurge(x)
			x.beginRefetch(half)
			x.finishRefetch(0)
			must(x.t, x.store.Compact(x.t.Context(), x.def.ID))
		},
		"cleanup": func(x *lossTrial) {
			deleteAndPurge(x)
			_, err := x.store.Cleanup(x.t.Context(), x.def.ID, token.Complement(half), nil)
			must(x.t, err)
			x.fetch(half)
		},
	}

	for name, do := range meanwhile {
		for _, when := range []string{"running", "stopped"} {
			t.Run(name+"/"+when, func(t *testing.T) {
				x := newAbsenceTrial(t)
				first := x.files()[0]
				x.flushRow()
				x.restartWithout(first)
				wantUnserved(t, x.store, x.def)

				do(x)
				x.putBack()
				if when == "stopped" {
					x.restartWithout()
				}
				x.wantServed()

				// Purging resumes.
				must(t, x.store.Compact(t.Context(), x.def.ID))
				if keys := x.files()[0].Keys(); keys != int64(len(x.rows)) {
					t.Errorf("%d partitions are left for %d rows", keys, len(x.rows))
				}
			})
		}
	}
}

// An SSTable that can return nowhere is an operator's file.
func TestSSTableDoesNotReturnAfterItsLossHasEnded(t *testing.T) {
	for name, end := range map[string]func(*lossTrial){
		"accept":   func(x *lossTrial) { must(x.t, x.store.AcceptLoss(x.t.Context(), x.def.ID)) },
		"truncate": func(x *lossTrial) { must(x.t, x.store.Truncate(x.t.Context(), x.def.ID)) },
	} {
		t.Run(name, func(t *testing.T) {
			x := newAbsenceTrial(t)
			x.restartWithout(x.files()...)
			end(x)
			clear(x.rows)
			x.flushRow()

			x.putBack()
			missingRanges(t, x.store, x.def)
			x.check(x.store, "while it runs")
			x.restartWithout()
			if x.check(x.store, "after a restart") > 0 || len(x.store.UnlistedSSTables(x.def.ID)) != 1 {
				t.Errorf("the loss is %+v, and %v are unlisted", x.store.Losses(), x.store.UnlistedSSTables(x.def.ID))
			}
		})
	}
}

// A late mount would hide an SSTable that is written before it.
func TestNothingIsWrittenToAnEmptyDirectory(t *testing.T) {
	x := newAbsenceTrial(t)
	ctx, dirs := t.Context(), x.store.DataDirs(x.def.ID)
	x.writeKey(0, false)
	files, image := x.files(), x.mem.Kill() // the last write is only in the commit log
	must(t, x.store.Close())
	x.mem = image
	at := transfer.Location{Dir: files[0].Dir(), Descriptor: files[0].Descriptor()}
	x.moveFiles(at, "away")
	x.away = append(x.away, at)

	for range 2 {
		x.replicaPair.start()
		_, errIncoming := x.store.NewIncoming(x.def.ID, wholeRing)
		for i, err := range []error{put(t, x.store, x.def, 1, 1), x.store.Flush(ctx, x.def.ID), errIncoming} {
			if !isUnflushable(err) || !strings.Contains(err.Error(), "mount the volume") {
				t.Errorf("step %d returns %v", i, err)
			}
		}
		_ = x.store.Close() // it cannot flush
		if written := x.sstables(dirs...); len(written) > 0 {
			t.Fatalf("%v were written", written)
		}
	}

	x.replicaPair.start()
	x.putBack()
	x.wantServed()
	x.flushRow()
}

// A copy that is still incomplete is neither taken nor changed, and the files that "mv *.db" leaves are kept for it.
func TestSSTableReturnsFileByFile(t *testing.T) {
	x := newAbsenceTrial(t)
	at := transfer.Location{Dir: x.files()[0].Dir(), Descriptor: x.files()[0].Descriptor()}
	must(t, x.store.Close())
	contents := map[string][]byte{}
	var names []string
	for _, name := range x.filesOf(at) {
		if path.Ext(name) == ".db" {
			content, err := vfs.ReadFile(x.mem, name, 1<<20)
			must(t, err)
			contents[name] = content
			names = append(names, name)
			x.remove(name)
		}
	}
	left := x.filesOf(at)
	x.replicaPair.start()

	data := at.Dir + "/" + at.Descriptor.File(sstable.Data)
	for _, name := range names {
		content := contents[name]
		if name == data {
			content = make([]byte, len(content)) // the copy has only allocated it
		}
		must(t, vfs.WriteFile(x.mem, name, content))
		if len(missingRanges(t, x.store, x.def)) == 0 || len(x.store.Loss(x.def.ID).Corrupt) > 0 {
			t.Fatalf("with %s, the loss is %+v", name, x.store.Loss(x.def.ID))
		}
	}
	absent, _ := x.store.AbsentFiles(x.def.ID)
	if len(absent) != 1 || !errors.Is(absent[0].Obstacle, sstable.ErrCorrupt) {
		t.Errorf("the absent files are %+v", absent)
	}
	if err := x.store.Refresh(t.Context(), x.def.ID, transfer.ImportOptions{}); err == nil {
		t.Error("a refresh has taken the incomplete copy")
	}

	must(t, vfs.WriteFile(x.mem, data, contents[data]))
	x.wantServed()
	if now := x.filesOf(at); len(now) != len(left)+len(names) {
		t.Errorf("the files are %v", now)
	}
}

// failingDisk is a store with one row in an SSTable, whose reads fail on demand.
type failingDisk struct {
	*replicaPair
	isFailing atomic.Bool
	elapsed   atomic.Int64
}

func newFailingDisk(t *testing.T) *failingDisk {
	d := &failingDisk{replicaPair: newAbsenceTrial(t).replicaPair}
	d.restart()
	return d
}

func (d *failingDisk) restart() {
	o := d.store.opts
	must(d.t, d.store.Close())

	o.FS = vfstest.NewFaulty(d.mem, func(op vfstest.Op) (fault vfstest.Fault) {
		if d.isFailing.Load() && op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, ".db") {
			fault.Err = syscall.EIO
		}
		return fault
	})
	o.Now = func() time.Time { return time.Unix(storeSecond, d.elapsed.Load()) }
	var err error
	d.store, err = Open(o, schemaOf(d.def), 1)
	must(d.t, err)
}

// after lets time pass, reads all rows, and returns the loss that an examination then leaves.
func (d *failingDisk) after(wait time.Duration, isFailing bool) Loss {
	d.elapsed.Add(int64(wait))
	d.isFailing.Store(isFailing)
	d.unreadableKeys()
	missingRanges(d.t, d.store, d.def)
	return d.store.Loss(d.def.ID)
}

// I/O errors stop reads at once, but count as a loss to heal, or to do without, only when they have lasted.
func TestIOErrorsAreWaitedOut(t *testing.T) {
	d := newFailingDisk(t)
	for _, wait := range []time.Duration{0, IOErrorWait - time.Second} {
		loss, refused := d.after(wait, true), d.store.Refused(d.def.ID)
		if len(d.refusedKeys()) != pairKeys || len(loss.Corrupt) > 0 || len(refused.Missing) > 0 {
			t.Fatalf("after %v, the loss is %+v, and a movement sees %+v", wait, loss, refused)
		}
		must(t, d.store.ScrubLost(t.Context(), d.def.ID, wholeRing))
	}

	if loss := d.after(time.Second, true); !slices.Equal(loss.Corrupt, loss.Missing) || len(loss.Unreadable) > 0 {
		t.Fatalf("after the wait, the loss is %+v", loss)
	}
	must(t, d.store.ScrubLost(t.Context(), d.def.ID, nil)) // no other replica has enough

	// Even then, a refetch looks once more.
	d.isFailing.Store(false)
	r, err := d.store.BeginRefetch(t.Context(), d.def.ID, wholeRing)
	must(t, err)
	r.Close()
	if len(r.Ranges) > 0 || d.check(d.store, "after the errors") > 0 {
		t.Errorf("%v are refetched, and the loss is %+v", r.Ranges, d.store.Losses())
	}
}

func TestIOErrorsPassAcrossRestarts(t *testing.T) {
	for _, failsAtStart := range []bool{false, true} {
		d := newFailingDisk(t)
		d.after(0, true)
		d.isFailing.Store(failsAtStart)
		d.restart()
		if len(d.refusedKeys()) != pairKeys {
			t.Error("the restart has ended the loss without an examination")
		}
		if loss := d.after(time.Second, false); !loss.IsZero() || d.check(d.store, "after the errors") > 0 {
			t.Errorf("the loss is %+v", loss)
		}
	}
}

func TestSSTableThatKeepsFailingIsReplaced(t *testing.T) {
	d := newFailingDisk(t)
	for i, c := range []struct {
		after time.Duration
		heals bool
	}{
		{0, false}, {time.Second, false}, {time.Hour, false}, // the first two count as one
		{24 * time.Hour, false}, {time.Hour, false}, {time.Hour, true},
	} {
		if loss := d.after(c.after, true); (len(loss.Corrupt) > 0) != c.heals {
			t.Fatalf("at failure %d, the loss is %+v", i, loss)
		}
		if loss := d.after(time.Second, false); !loss.IsZero() {
			t.Fatalf("after failure %d, the loss is %+v", i, loss)
		}
	}

	must(t, rebuildCorrupt(t, d.store, d.def))
	if n := d.store.Stats().RebuiltSSTables.Load(); n != 1 || d.check(d.store, "rebuilt") > 0 {
		t.Errorf("%d SSTables were rebuilt, and the loss is %+v", n, d.store.Losses())
	}
}

// The refetch of one bad block must not drop the rest of an SSTable that has passing I/O errors.
func TestRefetchDropsNothingAtPassingIOErrors(t *testing.T) {
	d := &failingDisk{replicaPair: newLayeredPair(t, 0, true)}
	d.restart()
	d.loseChunk(d.files()[2], false)
	r, err := d.store.BeginRefetch(t.Context(), d.def.ID, wholeRing)
	must(t, err)
	d.fetch(r.Ranges)

	d.store.Caches.Clear(BlockCache)
	d.isFailing.Store(true)
	err = r.Finish(t.Context())
	r.Close()
	if loss := d.after(time.Second, false); err == nil || !slices.Equal(loss.Missing, r.Ranges) {
		t.Errorf("Finish returns %v; the loss was %v, and is %+v", err, r.Ranges, loss)
	}
}
