package campaign

import (
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestClients(t *testing.T) {
	withNode(t, func(b *bench) {
		var workers sync.WaitGroup
		b.env.Worker = func(_ context.Context, host string) (io.ReadWriteCloser, error) {
			here, there := net.Pipe()
			workers.Go(func() { _ = Work(context.Background(), b.env, there, there) })
			if host == "dies" {
				time.AfterFunc(1500*time.Millisecond, func() { there.Close() })
			}
			return here, nil
		}
		b.good("write n=100 -rate threads=8 --clients a,b,c", "[WRITE: 100]")
		b.good("read n=100 -pop seq=1..100 -rate threads=8", "[READ: 100]")
		b.bad("read n=1 -pop seq=101..101 -rate threads=1 --clients a,b", "lost, READ")
		b.good("read n=500 -pop seq=1..100 no-wrap -rate threads=2 --clients a,b,c", "[READ: 100]")
		b.good("mixed n=200 -pop seq=1000..2000 read-lookback=uniform(1..20) -rate threads=4 --clients a,b")
		b.good("write duration=3s -rate threads=4 fixed=20/s --clients a,b,c", "kept: 60 due")
		b.good("write --shape ramp(0..60,2s) -rate threads=4 --clients a,b,c", "kept: 60 due")
		b.bad("write duration=3s -rate threads=4 fixed=1/s --clients a,b", "cannot divide")
		b.bad("write duration=9s -rate threads=4 fixed=20/s --clients a,dies", "lost the worker on dies")
		if strings.Contains(b.out.String(), "Results") {
			t.Errorf("a result without one of the workers:\n%s", &b.out)
		}
		workers.Wait()
	})
}
