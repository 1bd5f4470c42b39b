package sstable

import (
	"io"
	"strings"
	"testing"

	"helenus/internal/vfs/vfstest"
)

// TestTxnClosesLogOnWriteError checks that a transaction closes its log even if writing the final record fails.
func TestTxnClosesLogOnWriteError(t *testing.T) {
	var trace strings.Builder
	bad := false
	disk := vfstest.NewTraced(vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (f vfstest.Fault) {
		if bad && op.Kind == vfstest.OpWrite {
			f.Err = io.ErrUnexpectedEOF
		}
		return f
	}), &trace, nil)
	if err := disk.MkdirAll("/t"); err != nil {
		t.Fatal(err)
	}
	x, err := Begin(disk, "/t", OpFlush, [16]byte{})
	if err != nil {
		t.Fatal(err)
	}
	bad = true
	if err := x.Commit(); err == nil {
		t.Error("no error")
	}
	if !strings.Contains(trace.String(), "close ") {
		t.Errorf("the log is open:\n%s", &trace)
	}
}
