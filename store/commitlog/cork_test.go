package commitlog_test

import (
	"testing"
	"testing/synctest"

	"helenus/internal/vfs/vfstest"
	"helenus/internal/workers"
	"helenus/store/commitlog"
)

func TestBatchSharesOneSync(t *testing.T) {
	for _, mode := range []commitlog.Mode{commitlog.Group, commitlog.Periodic} {
		for _, ends := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				opts := tiny(mode)
				opts.Cork = new(workers.Cork)
				l := open(t, vfstest.NewMem(), opts)
				synctest.Wait()
				before := l.Stats().Syncs
				opts.Cork.Begin(3)
				var w *waiter
				for range 3 {
					w = newWaiter()
					_, err := l.AppendDurable([]commitlog.TableID{table(1)}, w, []byte("row"))
					must(t, err)
					synctest.Wait()
				}
				if ends {
					opts.Cork.End()
				}
				must(t, w.wait())
				if syncs := l.Stats().Syncs - before; syncs != 1 {
					t.Errorf("%s: %d syncs", mode, syncs)
				}
				must(t, l.Close())
			})
		}
	}
}
