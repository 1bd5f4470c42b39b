package tableops

import (
	"log/slog"
	"syscall"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/vfs/vfstest"
)

func TestFailedSaveOfHistoryIsRetried(t *testing.T) {
	var fault vfstest.Fault
	disk := vfstest.NewFaulty(vfstest.NewMem(), func(vfstest.Op) vfstest.Fault { return fault })
	log := slog.New(slog.DiscardHandler)
	h := OpenHistory(disk, "/history", log)
	h.done, h.dirty = make([]report.Compacted, 1), true

	fault.Err = syscall.ENOSPC
	if h.Save() == nil {
		t.Fatal("saved to a full disk")
	}
	fault.Err = nil
	if err := h.Save(); err != nil {
		t.Fatal(err)
	}
	if got := len(OpenHistory(disk, "/history", log).done); got != 1 {
		t.Errorf("%d compactions after a restart, want 1", got)
	}
}
