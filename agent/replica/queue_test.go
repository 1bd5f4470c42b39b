package replica

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
)

// TestWaitForTheDisk: of reads that come faster than the disk can respond, some are refused at once, and no other waits
// for much longer than waitMax.
func TestWaitForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readers, service = 4, 20 * time.Millisecond
		r := New(Options{States: fixed{meta.New(nil)}, Readers: readers, QueueMax: 4096})
		defer r.Close()
		disk := func(mode store.ReadMode) error {
			if mode == store.NonBlocking {
				return store.ErrWouldBlock
			}
			time.Sleep(service)
			return nil
		}
		type end struct {
			took time.Duration
			err  error
		}
		ends := make(chan end, 10000)
		asked := 0
		// twice what it can do
		for began := time.Now(); time.Since(began) < 10*time.Second; time.Sleep(service / readers / 2) {
			asked++
			came := time.Now()
			r.ReadSeveral(0, schema.TableID{}, nil, disk, func(err error) { ends <- end{time.Since(came), err} })
		}
		refused := 0
		for range asked {
			e := <-ends
			var told *helenus.Error
			switch {
			case e.err == nil && e.took > waitMax*5/4:
				t.Errorf("a read took %v", e.took)
			case errors.As(e.err, &told) && told.Code == helenus.CodeOverloaded && e.took == 0:
				refused++
			case e.err != nil:
				t.Fatalf("after %v: %v", e.took, e.err)
			}
		}
		if refused < asked/4 || refused > asked/2 {
			t.Errorf("%d of %d were refused", refused, asked)
		}
	})
}
