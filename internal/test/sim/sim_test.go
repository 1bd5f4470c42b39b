package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// world is a single node with writers, for crash tests.
type world struct {
	*Sim
	t       *testing.T
	ctx     context.Context
	node    *Node
	writers []*writer
	images  *rand.Rand
	// checked counts the crash images verified. An image is taken after one in oneIn disk writes.
	checked, oneIn int
}

func newWorld(t *testing.T, seed uint64, o Options) *world {
	s := New(t, seed)
	n, err := s.NewNode(o)
	if err != nil {
		t.Fatal(err)
	}
	w := &world{Sim: s, t: t, ctx: context.Background(), node: n, images: rand.New(rand.NewPCG(seed, 5))}
	for id := range 3 {
		w.writers = append(w.writers, newWriter(t, n, id))
	}
	return w
}

// start starts the node and then the writers, each with count operations.
func (w *world) start(count int) {
	w.Go("starter", func(a *Actor) {
		if err := w.node.Start(); errors.Is(err, ErrCrashed) {
			return
		} else if err != nil {
			w.t.Errorf("seed %d: start: %v", w.seed, err)
			return
		}
		a.Turn()
		c, err := connectAfterStart(w.ctx, w.node, a.Turn)
		if err != nil {
			w.report("connect", err)
			return
		}
		defer c.Close()
		if _, err := c.Query(w.ctx,
			"CREATE KEYSPACE IF NOT EXISTS ks WITH replication = {'class': 'SimpleStrategy', "+
				"'replication_factor': 1}"); err != nil {
			w.report("create the keyspace", err)
			return
		}
		for _, x := range w.writers {
			w.Go(fmt.Sprintf("writer%d", x.id), x.script(w.ctx, count))
		}
	})
}

// connectAfterStart connects to a node that has just been started, and refuses connections until it serves. It calls
// wait between attempts.
func connectAfterStart(ctx context.Context, n *Node, wait func()) (*client.Conn, error) {
	for {
		if c, err := n.Client(ctx); !errors.Is(err, syscall.ECONNREFUSED) || !n.Up() || n.Exited() {
			return c, err
		}
		wait()
	}
}

// report fails the test unless the node has crashed.
func (w *world) report(what string, err error) {
	if !w.node.life.dead.Load() {
		w.t.Errorf("seed %d: %s: %v", w.seed, what, err)
	}
}

// read compares the node's data with the writers' expectations.
func (w *world) read(n *Node, settle bool) error {
	c, err := connectAfterStart(w.ctx, n, func() { time.Sleep(time.Millisecond) })
	if err != nil {
		return err
	}
	defer c.Close()
	for _, x := range w.writers {
		if err := x.check(w.ctx, c, settle); err != nil {
			return err
		}
	}
	return nil
}

// checkCrashImage is the After hook. After a disk write it may take a crash image, start an agent on it, and check the
// data.
func (w *world) checkCrashImage(event string) {
	verb := strings.SplitN(event, " ", 3)
	if verb[0] != "n" || !(vfstest.Op{Kind: vfstest.OpKind(verb[1])}).Mutates() || w.images.IntN(w.oneIn) != 0 ||
		w.t.Failed() {
		return
	}
	w.checked++
	seed := w.images.Uint64()
	image := w.node.Disk().Crash(rand.New(rand.NewPCG(seed, 0)))
	if seed%8 == 0 {
		image = w.node.Disk().Kill()
	}
	if err := w.recovered(image); err != nil {
		w.t.Errorf("seed %d, event %d (%s), image %d: %v", w.seed, w.Events, event, seed, err)
	}
}

func (w *world) recovered(image *vfstest.Mem) error {
	n, err := w.NewNode(Options{Name: "copy", Address: w.node.cfg.ListenAddress, Unscheduled: true, Disk: image,
		Settings: map[string]string{"commitlog_sync_group_window": "0ms"}})
	if err != nil {
		return err
	}
	if err := n.Start(); err != nil {
		return err
	}
	synctest.Wait()
	err = w.read(n, false)
	stopErr := n.Stop()
	if err == nil {
		err = stopErr
	}
	return err
}

// TestSameSeedSameTrace checks that a node's trace depends only on the seed.
func TestSameSeedSameTrace(t *testing.T) {
	NeedDeterminism(t)
	for _, seed := range testenv.SeedList(2) {
		first := traceOf(t, seed)
		second := traceOf(t, seed)
		if first != second {
			t.Fatalf("seed %d: %s", seed, TraceDifference(first, second))
		}
	}
}

func traceOf(t *testing.T, seed uint64) (trace string) {
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		cryptotest.SetGlobalRandom(t, seed)
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed, Options{})
			w.start(120)
			w.Run(1<<20, nil)
			w.Go("reader", func(*Actor) {
				if err := w.read(w.node, false); err != nil {
					t.Errorf("seed %d: %v", seed, err)
				}
			})
			w.Run(1<<20, nil)
			trace = w.Trace()
			w.node.Crash(w.node.Disk().Kill())
			for _, part := range []string{"turn 100", "txn_flush", "txn_compaction", "rename"} {
				if !strings.Contains(trace, part) {
					t.Errorf("seed %d: the trace lacks %q, so the test covers too little", seed, part)
				}
			}
			t.Logf("%d events, %d bytes of trace", w.Events, len(trace))
		})
	})
	return trace
}

// TestCrashAnywhere simulates a power failure after every disk write, or one in forty with -short, and checks that an
// agent recovers from the image. Now and then the run continues from such an image.
func TestCrashAnywhere(t *testing.T) {
	testenv.Slow(t)
	for _, mode := range []string{"group", "batch"} {
		for _, seed := range testenv.SeedList(1) {
			t.Run(fmt.Sprintf("%s/%d", mode, seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { crashAnywhere(t, mode, seed) })
			})
		}
	}
}

func crashAnywhere(t *testing.T, mode string, seed uint64) {
	// Virtual time passes while an image is checked, and statements must not time out because of that.
	w := newWorld(t, seed, Options{Settings: map[string]string{"commitlog_sync": mode,
		"write_request_timeout": "1h", "cas_contention_timeout": "1h", "read_request_timeout": "1h"}})
	w.oneIn = 1
	if testing.Short() {
		w.oneIn = 40
	}
	w.After = w.checkCrashImage
	crashes := 0
	for crashes < 4 && !t.Failed() {
		w.start(60)
		left := 300 + w.Rand().IntN(1500)
		w.Run(left, nil)
		crashes++
		w.node.Crash(w.node.Disk().Crash(w.Rand()))
		w.Run(1<<20, nil) // the writers notice the crash and return
		if err := w.settle(); err != nil && !t.Failed() {
			t.Errorf("seed %d, crash %d: %v", seed, crashes, err)
		}
	}
	t.Logf("%d events, %d images, %d crashes", w.Events, w.checked, crashes)
}

// settle determines, on a copy of the disk, which unacknowledged operations survived the crash.
func (w *world) settle() error {
	n, err := w.NewNode(Options{Name: "copy", Address: w.node.cfg.ListenAddress, Unscheduled: true,
		Disk: w.node.Disk().Kill(), Settings: map[string]string{"commitlog_sync_group_window": "0ms"}})
	if err != nil {
		return err
	}
	if err := n.Start(); err != nil {
		return err
	}
	synctest.Wait()
	err = w.read(n, true)
	stopErr := n.Stop()
	if err == nil {
		err = stopErr
	}
	return err
}
