package store

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
)

// Only an error that means a corrupt disk or file system loses data, whether an examination or a scrub meets it.
func TestWhichReadErrorsAreLosses(t *testing.T) {
	for errno, isLoss := range map[syscall.Errno]bool{
		syscall.EIO: true, syscall.EBADMSG: true, syscall.EUCLEAN: true, syscall.EMFILE: false, syscall.ENOMEM: false,
	} {
		t.Run(errno.Error(), func(t *testing.T) {
			var isBad atomic.Bool
			s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
				if isBad.Load() && op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, "Data.db") {
					fault.Err = errno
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
			if missing := missingRanges(t, s, def); (len(missing) > 0) != isLoss {
				t.Errorf("after the examination, the loss is %v", missing)
			}
			result, err := s.Scrub(t.Context(), def.ID, ScrubOptions{}, func(int64) {})
			if (result.Lost > 0) != isLoss || (err == nil) != isLoss {
				t.Errorf("the scrub returns %q and the error %v", result, err)
			}
		})
	}
}

func TestScrubSnapshotStaysUntilHealed(t *testing.T) {
	var isBad atomic.Bool
	var days atomic.Int64
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
		if isBad.Load() && op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, "Data.db") {
			fault.Err = syscall.EIO
		}
		return fault
	}), func(o *Options) {
		o.AutoSnapshotTTL = 7 * 24 * time.Hour
		o.Now = func() time.Time { return time.Unix(storeSecond, 0).AddDate(0, 0, int(days.Load())) }
	})
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Snapshots.Take(t.Context(), "named", []schema.TableID{def.ID}, SnapshotOptions{}))

	isBad.Store(true)
	_, err := s.Scrub(t.Context(), def.ID, ScrubOptions{}, func(int64) {})
	must(t, err)
	isBad.Store(false)

	days.Store(8)
	must(t, s.Snapshots.catalog.Expire())
	if got := snapshotsOf(t, s); !strings.Contains(got, "scrub-") {
		t.Errorf("before the table has healed, the snapshots are %q", got)
	}

	refetch, err := s.BeginRefetch(t.Context(), def.ID, wholeRing)
	must(t, err)
	must(t, refetch.Finish(t.Context()))
	refetch.Close()

	must(t, s.Snapshots.catalog.Expire())
	if got := snapshotsOf(t, s); strings.Contains(got, "scrub-") || !strings.Contains(got, "named") {
		t.Errorf("after the table has healed, the snapshots are %q", got)
	}
}
