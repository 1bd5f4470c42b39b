//go:build linux

package e2e

import (
	"flag"
	"net"
	"os"
	"os/exec"
	"regexp"
	"sync"
	"testing"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/vfs"
)

// The floor is the least that a server with synced writes must do. It frames requests, appends them to a file, syncs
// that, and responds. Like Helenus, it syncs whatever has arrived during the previous sync, in whole blocks of a file
// that is already allocated. It neither decodes nor stores a row.

const (
	floorName       = "floor"
	floorFileBytes  = 32 << 20
	floorBlockBytes = 4096
)

var floorFlag = flag.String("floor", "", "internal: the file of TestBenchFloor")

func newFloor(t *testing.T) *server {
	ln := must(net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer ln.Close()
	socket, dir := must(ln.File()), t.TempDir()
	defer socket.Close()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestBenchFloor$", "-floor", dir+"/log")
	cmd.ExtraFiles, cmd.Stderr = []*os.File{socket}, os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // it is killed
	return &server{t: t, name: floorName,
		nodes: []serverNode{{address: ln.Addr().String(), dir: dir, pid: func() int { return cmd.Process.Pid }}}}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TestBenchFloor is the floor's process.
func TestBenchFloor(t *testing.T) {
	if *floorFlag == "" {
		t.Skip("runs as a child process of TestBenchPeer")
	}
	f := &floor{wake: make(chan struct{}, 1)}
	go f.sync(must(vfs.NewReal().Create(*floorFlag)))
	ln := must(net.FileListener(os.NewFile(3, "listener")))
	for {
		go f.serve(&floorConn{Conn: must(ln.Accept()), out: proto.NewWriter(), wake: make(chan struct{}, 1)})
	}
}

type floor struct {
	mu      sync.Mutex
	filling floorGroup
	wake    chan struct{}
}

type floorGroup struct {
	bytes   []byte
	waiters []floorWaiter
}

type floorWaiter struct {
	conn    *floorConn
	request proto.Header
}

type floorConn struct {
	net.Conn
	mu   sync.Mutex
	out  *proto.Writer
	wake chan struct{}
}

func wakeUp(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (f *floor) sync(file vfs.File) {
	zeros, void := make([]byte, floorBlockBytes), proto.AppendVoid(nil)
	for at := int64(0); at < floorFileBytes; at += floorBlockBytes {
		must(file.WriteAt(zeros, at))
	}
	must(0, file.Sync())
	var g floorGroup
	at := 0
	for range f.wake {
		f.mu.Lock()
		g, f.filling = f.filling, floorGroup{g.bytes[:0], g.waiters[:0]}
		f.mu.Unlock()
		if len(g.waiters) == 0 {
			continue
		}
		if g.bytes = append(g.bytes, zeros[len(g.bytes)%floorBlockBytes:]...); at+len(g.bytes) > floorFileBytes {
			at = 0
		}
		must(0, vfs.WriteDurablyAt(file, g.bytes, int64(at)))
		at += len(g.bytes)
		for _, w := range g.waiters {
			w.conn.respond(w.request, proto.OpResult, void)
		}
	}
}

func (f *floor) serve(c *floorConn) {
	defer c.Close()
	done := make(chan struct{})
	defer close(done)
	go c.write(done)
	decoder := proto.Decoder{FrameSizeMax: 1 << 20}
	for {
		n, err := c.Read(decoder.Buffer())
		if err != nil {
			return
		}
		decoder.Fill(n)
		f.mu.Lock()
		for e, ok, _ := decoder.Next(); ok; e, ok, _ = decoder.Next() {
			if e.Op != proto.OpExecute {
				c.control(e, &decoder)
				continue
			}
			f.filling.bytes = append(f.filling.bytes, e.Body...)
			f.filling.waiters = append(f.filling.waiters, floorWaiter{c, e.Header})
		}
		f.mu.Unlock()
		wakeUp(f.wake)
	}
}

// control responds to what the built-in stress load sends before its writes.
func (c *floorConn) control(e proto.Envelope, decoder *proto.Decoder) {
	switch e.Op {
	case proto.OpOptions:
		c.respond(e.Header, proto.OpSupported, proto.AppendSupported(nil, nil))
	case proto.OpStartup:
		framing := new(proto.Startup).Framing(e.Version)
		c.respond(e.Header, proto.OpReady, nil)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.out.SetFraming(framing)
		decoder.SetVersion(e.Version)
		decoder.SetFraming(framing)
	case proto.OpPrepare:
		var markers []proto.Column
		kinds := map[byte]types.Kind{'k': types.BigInt, 'r': types.Int, 'c': types.Text}
		for _, name := range regexp.MustCompile(`\b(key|row|c\d+)\b`).FindAll(e.Body, -1) {
			markers = append(markers, proto.Column{Name: string(name), Type: types.Native(kinds[name[0]])})
		}
		id := make([]byte, 16)
		c.respond(e.Header, proto.OpResult, proto.AppendPrepared(nil, e.Version,
			&proto.Prepared{ID: id, ResultID: id, Params: proto.EncodeColumns(e.Version, markers)}))
	default:
		panic("unexpected message " + e.Op.String())
	}
}

func (c *floorConn) respond(to proto.Header, op proto.Opcode, body []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := proto.Header{Version: to.Version, Response: true, Stream: to.Stream, Op: op}
	c.out.End(append(c.out.Begin(h), body...), nil)
	wakeUp(c.wake)
}

func (c *floorConn) write(done chan struct{}) {
	var b []byte
	for {
		select {
		case <-done:
			return
		case <-c.wake:
		}
		c.mu.Lock()
		b = c.out.Take(b[:0])
		c.mu.Unlock()
		if len(b) > 0 {
			_, _ = c.Write(b) // the reader notices a closed connection
		}
	}
}
