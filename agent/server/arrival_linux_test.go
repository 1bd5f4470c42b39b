package server

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"helenus/internal/pause"
)

func TestTimeArrivals(t *testing.T) {
	client, accepted := connected(t)
	nc, timer := timeArrivals(accepted)
	if timer == nil {
		t.Skip("the kernel does not report packet arrival times")
	}
	buf := make([]byte, 4)
	// Data that was already buffered has waited anywhere from zero to the whole interval.
	if _, err := client.Write([]byte("abcdefgh")); err != nil {
		t.Fatal(err)
	}
	socket := nc.(*timedConn)
	// Retry until the data arrives before the read and has a kernel timestamp. The kernel enables timestamps
	// asynchronously.
	socket.blocked = true
	for rounds := 0; socket.blocked || socket.stamp.IsZero(); rounds++ {
		if rounds == 1_000_000 {
			t.Fatal("no timestamp")
		}
		socket.emptied = time.Now().Add(-time.Hour) // the last read was long ago
		socket.last = socket.emptied
		if _, err := io.ReadFull(nc, buf); err != nil {
			t.Fatal(err)
		}
		if _, err := client.Write(buf); err != nil {
			t.Fatal(err)
		}
	}
	if first, last := timer.waited(time.Now()); first < time.Hour || last > time.Hour/2 {
		t.Errorf("it waited between %v and %v of an hour", last, first)
	}
	// No timestamps are needed shortly after the socket was empty.
	socket.emptied = time.Now().Add(time.Hour) // recent, however slow this machine is
	if _, err := io.ReadFull(nc, buf); err != nil {
		t.Fatal(err)
	}
	if w, _ := timer.waited(socket.last); w != 0 || !socket.stamp.IsZero() {
		t.Errorf("it waited %v, and the reader was not away", w)
	}
	socket.emptied = time.Time{}
	if err := client.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if err := nc.SetReadDeadline(time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	if _, err := nc.Read(buf); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after the deadline: %v", err)
	}
	if err := nc.SetReadDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, nc); err != nil {
		t.Errorf("at the end: %v", err)
	}
}

func TestKernelDatesLastData(t *testing.T) {
	const idle, tick = 200 * time.Millisecond, 20 * time.Millisecond // the kernel counts in ticks
	client, accepted := connected(t)
	nc, _ := timeArrivals(accepted)
	pause.For(t.Context(), idle)

	sent := time.Now()
	if _, err := client.Write([]byte("a")); err != nil {
		t.Fatal(err)
	}
	if _, err := nc.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	pause.For(t.Context(), idle)

	if got := nc.(dataTimer).SinceLastData(); got < idle-tick || got > time.Since(sent)+tick {
		t.Errorf("got %v for data that was sent %v ago", got, time.Since(sent))
	}
}

// TestWaitInFullSocket reads from a socket that is never empty, in which every byte waits for three seconds.
func TestWaitInFullSocket(t *testing.T) {
	const wait, step = 3 * time.Second, 10 * time.Millisecond
	for blocked, want := range map[time.Duration]time.Duration{0: wait, step * 9 / 10: wait / 10} {
		now := time.Unix(1e9, 0)
		socket := &timedConn{emptied: now}
		for range 1000 {
			now = now.Add(step)
			socket.discount(blocked)
			socket.stamp = now.Add(-wait)
			socket.noteRead(now, false)
		}
		if _, got := socket.waited(now); (got - want).Abs() > step {
			t.Errorf("with backpressure for %v of every %v, the wait is %v, want %v", blocked, step, got, want)
		}
	}
}

// TestBackpressureOnOldConnection holds back a reader whose socket was last seen empty long ago, because the connection
// was idle before a burst, or has been busy ever since.
func TestBackpressureOnOldConnection(t *testing.T) {
	const held, step = 5 * time.Second, 10 * time.Millisecond
	for name, wait := range map[string]time.Duration{"idle": 0, "busy": 500 * time.Millisecond} {
		now := time.Unix(1e9, 0)
		socket := &timedConn{emptied: now}
		read := func(after, age time.Duration) time.Duration {
			now = now.Add(after)
			socket.stamp = now.Add(-age)
			socket.blocked = age == 0
			socket.noteRead(now, false)
			first, _ := socket.waited(now)
			return first
		}
		read(time.Hour, wait)
		for range 1000 {
			read(step, wait)
		}
		now = now.Add(held)
		socket.discount(held)
		for range 1 + wait/step { // the requests that had arrived before
			if got := read(step, wait+held); got > 2*(wait+step) {
				t.Fatalf("%s: a wait of %v and %v of backpressure count as %v", name, wait, held, got)
			}
		}
	}
}

// connected returns the two ends of a TCP connection.
func connected(t *testing.T) (client, accepted net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if client, err = net.Dial("tcp", ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	if accepted, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = accepted.Close() })
	return client, accepted
}

// One read returns all TLS records that have arrived, without waiting for further ones.
func TestReadCollectsRecords(t *testing.T) {
	const records = 200
	dialed, accepted := connected(t)
	pair, pool := certificate(t)
	nc, timer := timeArrivals(accepted)
	c := newConn(New(Options{Budget: unlimited()}), tls.Server(nc, &tls.Config{Certificates: []tls.Certificate{pair}}))
	c.socket = timer

	client := tls.Client(dialed, &tls.Config{ServerName: "mem", RootCAs: pool})
	handshake := make(chan error, 1)
	go func() { handshake <- client.Handshake() }()
	if err := errors.Join(c.nc.(*tls.Conn).Handshake(), <-handshake); err != nil {
		t.Fatal(err)
	}

	for range 2 { // TLS must survive the end of the first read
		for range records {
			if _, err := client.Write([]byte("x")); err != nil {
				t.Fatal(err)
			}
		}
		reads := 0
		for left := records; left > 0; reads++ {
			n, err := c.read(make([]byte, 4<<10))
			if err != nil {
				t.Fatal(err)
			}
			left -= n
		}
		if reads > records/2 {
			t.Errorf("%d records took %d reads", records, reads)
		}
	}
}
