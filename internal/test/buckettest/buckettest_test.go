package buckettest

import (
	"testing"

	"helenus/internal/bucket"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func TestDir(t *testing.T) { Run(t, bucket.NewDir(vfs.NewReal(), t.TempDir()), 128<<10) }

func TestWrappers(t *testing.T) {
	Run(t, bucket.Checked(bucket.Counted(bucket.NewDir(vfstest.NewMem(), "/"), new(bucket.Counters))), 64<<10)
}
