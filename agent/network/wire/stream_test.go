package wire

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/compress"
)

// streaming gives the nodes with the given numbers memory for one stream. node.end checks that they release it.
func streaming(numbers ...int) func(*Options) {
	return func(o *Options) {
		o.Streamed = func(helenus.HostID) bool { return true }
		o.StreamBudget = o.Budget.Child("streams", 0)
		for _, i := range numbers {
			if o.Self == target(i) {
				o.StreamBudget = o.Budget.Child("streams", StreamBytes)
			}
		}
	}
}

// exchange sends similar messages one at a time, and returns the bytes on the connection.
func exchange(t *testing.T, a, b *node, v VerbID) uint64 {
	before := b.Stats().ServedBytes
	for i := range 100 {
		message := fmt.Appendf(noise(200), "%d", i)
		w := a.ask(b.self, v, message, 0)
		time.Sleep(20 * time.Millisecond)
		synctest.Wait()
		w.want(t, 0)
		if !bytes.Equal(w.body, message) {
			t.Fatalf("message %d came back as %q", i, w.body)
		}
	}
	return b.Stats().ServedBytes - before
}

func TestStreamNeedsBothNodesAndTheSmallLane(t *testing.T) {
	const plainBytes = 100 * 2 * 200
	for _, nodes := range [][]int{{1}, {2}, {1, 2}} {
		two(t, streaming(nodes...), func(a, b *node) {
			if got := exchange(t, a, b, verbGossip); got < plainBytes {
				t.Errorf("%v: the urgent lane was compressed to %d bytes", nodes, got)
			}
			if got := exchange(t, a, b, verbEcho); (got < plainBytes/2) != (len(nodes) == 2) {
				t.Errorf("%v: the small lane took %d bytes", nodes, got)
			}
			// Its memory is taken, so the connection in the other direction does without.
			if got := exchange(t, b, a, verbEcho); got < plainBytes {
				t.Errorf("%v: a second stream took %d bytes", nodes, got)
			}
		})
	}
}

func TestStreamCarriesLargeMessages(t *testing.T) {
	two(t, streaming(1, 2), func(a, b *node) {
		for _, message := range [][]byte{noise(3 << 20), make([]byte, 5<<20), noise(windowBytes - headerBytes)} {
			w := a.ask(b.self, verbEcho, message, 0)
			time.Sleep(time.Second)
			synctest.Wait()
			w.want(t, 0)
			if !bytes.Equal(w.body, message) {
				t.Errorf("a message of %d bytes has changed", len(message))
			}
		}
	})
}

func TestStreamRefusesLargeWindow(t *testing.T) {
	socket := new(bytes.Buffer)
	e, _ := compress.NewStreamWriter(socket, 2*windowBytes)
	_, _ = e.Write(noise(1 << 20))
	_ = e.Flush()
	s, _ := newStream(socket)
	if _, err := s.Read(make([]byte, 10)); !isGarbage(err) {
		t.Errorf("got %v", err)
	}
}

func TestStreamMemory(t *testing.T) {
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // for the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	var streams [4]*stream
	before := live()
	for i := range streams {
		socket := new(bytes.Buffer)
		s, _ := newStream(socket)
		for _, message := range [][]byte{noise(1 << 20), fmt.Append(nil, noise(1<<18))} {
			_, _ = s.Write(message)
			if _, err := io.ReadFull(s, message); err != nil {
				t.Fatal(err)
			}
		}
		*socket, streams[i] = bytes.Buffer{}, s
	}
	each := (live() - before) / int64(len(streams))
	t.Logf("%d KiB", each>>10)
	if each > StreamBytes {
		t.Errorf("a stream holds %d bytes, but is charged %d", each, StreamBytes)
	}
	runtime.KeepAlive(streams)
}

func FuzzStream(f *testing.F) {
	socket := new(bytes.Buffer)
	s, _ := newStream(socket)
	_, _ = s.Write(appendFrame(nil, header{kind: kindPing}, nil))
	_, _ = s.Write(bytes.Repeat([]byte("row"), 100))
	f.Add(socket.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		s, _ := newStream(bytes.NewBuffer(b))
		if _, err := io.CopyN(io.Discard, s, 1<<20); err != nil && !errors.Is(err, io.EOF) && !isGarbage(err) {
			t.Errorf("unexpected error %v", err)
		}
	})
}
