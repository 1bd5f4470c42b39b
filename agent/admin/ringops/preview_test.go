package ringops

import (
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// A movement that would fill a disk is rejected with the sizes. A node with unknown free space does not block it.
func TestMovementMustFitOnDisk(t *testing.T) {
	free := func(n int64) *int64 { return &n }
	fits := []report.Receiver{{Address: "10.0.0.1", Bytes: 5 << 30, FreeBytes: free(5 << 30)},
		{Address: "10.0.0.2", Bytes: 5 << 30}}
	remedy := remedyFor(&meta.State{}, false)
	if err := checkReceivers(fits, remedy); err != nil {
		t.Error(err)
	}
	const want = "the data would not fit: 10.0.0.3 would receive about 12 GiB and has 12.5 GiB free, but reserves 1 " +
		"GiB for flushes and compactions. Free some space there, give it data volumes of at least 20 GiB, or add " +
		"nodes first. The sources send their garbage too, so ctl garbagecollect -g CELL on them may be enough"
	if err := checkReceivers(append(fits,
		report.Receiver{Address: "10.0.0.3", Bytes: 12 << 30, ReserveBytes: 1 << 30,
			FreeBytes: free(25 << 29), NeededDiskBytes: 20 << 30}), remedy); err == nil || err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}
