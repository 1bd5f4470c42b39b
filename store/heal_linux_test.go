package store

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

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
