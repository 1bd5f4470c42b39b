package server

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/budget"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

// from connects a real client from an address. A thrower requests errors on overload.
func (h *harness) from(host string, throws bool) *client.Conn {
	h.Helper()
	c, err := client.Connect(h.Context(), "mem",
		client.Config{Version: proto.V5, ThrowOnOverload: throws, InFlightMax: 1 << 15,
			Dial: func(context.Context, string) (net.Conn, error) { return h.dialFrom(host), nil }})
	if err != nil {
		h.Fatal(err)
	}
	return c
}

// ask runs a statement in the background and sends its result on the channel.
func (h *harness) ask(c *client.Conn, text string, values ...proto.Value) <-chan string {
	said := make(chan string, 1)
	go func() {
		res, err := c.Query(h.Context(), text, values...)
		if err != nil {
			said <- err.Error()
			return
		}
		said <- strings.Join(res.Warnings, "; ")
	}()
	return said
}

// TestRequestLargerThanMemory: a request that can never be admitted is refused without waiting.
func TestRequestLargerThanMemory(t *testing.T) {
	inBubble(t, func(o *Options) { o.Budget = budget.New("native", 900<<10) }, func(h *harness) {
		c := h.from("10.0.0.1", false)
		defer c.Close()
		// The order matters: the second request does not even fit the read buffer, which ends the connection.
		_, err := c.Query(h.Context(), "void", client.Bytes(make([]byte, 600<<10)))
		wantError(h.T, err, helenus.CodeInvalid, "raise native_transport_max_request_data_in_flight")
		_, err = c.Query(h.Context(), "void", client.Bytes(make([]byte, 1000<<10)))
		wantError(h.T, err, helenus.CodeInvalid, "all requests together may use")
		if held := h.server.stats.Delayed.Load(); held != 0 {
			h.Errorf("%d requests were held", held)
		}
	})
}

// TestLiteralsAreCharged: a statement is charged by its tokens before it is parsed, so a long string costs less than a
// shorter list of numbers.
func TestLiteralsAreCharged(t *testing.T) {
	inBubble(t, func(o *Options) { o.Budget = budget.New("native", 900<<10) }, func(h *harness) {
		c := h.from("10.0.0.1", false)
		defer c.Close()
		_, err := c.Query(h.Context(), "void "+strings.Repeat("1,", 10<<10))
		wantError(h.T, err, helenus.CodeInvalid, "use bind markers")
		if n := h.engine.count(); n != 0 {
			h.Errorf("%d executed", n)
		}
		_, _ = c.Query(h.Context(), "void '"+strings.Repeat("1,", 100<<10)+"'") // the fake engine may not know it
		if n := h.engine.count(); n != 1 {
			h.Errorf("%d executed, want 1", n)
		}
	})
}

// The node's own settings shorten the wait for memory, or turn it off for all clients.
func TestOverloadSettings(t *testing.T) {
	for _, throws := range []bool{false, true} {
		inBubble(t, func(o *Options) {
			o.Budget, o.FrameBytesMax = budget.New("native", 52<<10), 40<<10
			o.WaitMax, o.ThrowOnOverload = time.Second, throws
		}, func(h *harness) {
			a, b := h.from("10.0.0.1", false), h.from("10.0.0.2", false)
			defer a.Close()
			defer b.Close()
			big := client.Bytes(make([]byte, 35<<10))
			first := h.ask(a, "park", big)
			parked := h.engine.takeParked(h.T, 1)
			began := time.Now()
			if got, took := <-h.ask(b, "void", big), time.Since(began); !strings.Contains(got,
				"overloaded state") || took > 2*time.Second || (took < time.Second) != throws {
				h.Errorf("ThrowOnOverload %t, after %v: %s", throws, took, got)
			}
			h.complete(parked)
			<-first
		})
	}
}

// TestOverloaded checks that a client waits when memory is exhausted, or gets an error if it asked for that.
func TestOverloaded(t *testing.T) {
	inBubble(t, func(o *Options) {
		// enough for one large request, with less than chargeBytes to spare
		o.Budget = budget.New("native", 52<<10)
		o.FrameBytesMax = 40 << 10
	}, func(h *harness) {
		patient, proud := h.from("10.0.0.1", false), h.from("10.0.0.2", true)
		defer patient.Close()
		defer proud.Close()
		big := client.Bytes(make([]byte, 35<<10))
		first := h.ask(patient, "park", big)
		parked := h.engine.takeParked(h.T, 1)
		_, err := proud.Query(h.Context(), "void", big)
		wantError(h.T, err, helenus.CodeOverloaded, "Request breached limit on bytes in flight. (Endpoint: 0/")
		if _, err := proud.Query(h.Context(), "void"); err != nil {
			h.Errorf("a small one: %v", err)
		}
		other := h.from("10.0.0.3", false)
		defer other.Close()
		second := h.ask(other, "void", big)
		time.Sleep(time.Second)
		if n := h.engine.count(); n != 2 {
			h.Errorf("%d executed, want 2", n)
		}
		h.complete(parked)
		if got := <-first; got != "" {
			h.Errorf("the first: %s", got)
		}
		if got := <-second; !strings.HasSuffix(got, "Global: 53248) and triggered backpressure.") {
			h.Errorf("who waited: %s", got)
		}
		synctest.Wait() // memory is released shortly after the response
		// The wait is bounded.
		first = h.ask(patient, "park", big)
		parked = h.engine.takeParked(h.T, 1)
		began := time.Now()
		if got, took := <-h.ask(other, "void", big), time.Since(began); !strings.Contains(got,
			"Request breached limit") || took < waitUseless || took > waitUseless+time.Second {
			h.Errorf("after %v: %s", took, got)
		}
		h.complete(parked)
		<-first
		if held, refused := h.server.stats.Delayed.Load(), h.server.stats.Overloaded.Load(); held != 2 || refused != 2 {
			h.Errorf("%d were held and %d refused, want 2 and 2", held, refused)
		}
	})
}

// TestPerAddressMemoryLimit checks that one address cannot use all the memory.
func TestPerAddressMemoryLimit(t *testing.T) {
	inBubble(t, func(o *Options) { o.InFlightPerHost = 200 << 10 }, func(h *harness) {
		var greedy []net.Conn
		for range 20 {
			nc := h.raw("10.0.0.1")
			defer nc.Close()
			greedy = append(greedy, nc)
			send(nc, queries(5, "park "+strings.Repeat("x", 30<<10)))
		}
		synctest.Wait()
		if n := h.budget.Used(); n < 200<<10 || n > 300<<10 {
			h.Errorf("one address has %d bytes", n)
		}
		good := h.from("10.0.0.2", true)
		defer good.Close()
		if _, err := good.Query(h.Context(), "void", client.Bytes(make([]byte, 300<<10))); err != nil {
			h.Errorf("another address, and more than its share at once: %v", err)
		}
		for _, nc := range greedy {
			nc.Close()
		}
		h.complete(h.engine.takeParked(h.T, int(h.server.stats.InFlight.Load())))
	})
}

// TestRateLimit tests native_transport_max_requests_per_second.
func TestRateLimit(t *testing.T) {
	inBubble(t, func(o *Options) { o.RequestsPerSecond = 50 }, func(h *harness) {
		patient, proud := h.from("10.0.0.1", false), h.from("10.0.0.2", true)
		defer patient.Close()
		defer proud.Close()
		began := time.Now()
		warned := 0
		for range 100 {
			if got := <-h.ask(patient, "void"); got != "" {
				warned++
				if got != "Request breached global limit of 50 requests/second and triggered backpressure." {
					h.Fatalf("warning = %q, want the one about backpressure at 50 requests/second", got)
				}
			}
		}
		if took := time.Since(began); took < 1800*time.Millisecond || took > 2500*time.Millisecond || warned < 20 {
			h.Errorf("100 requests took %v, %d with a warning", took, warned)
		}
		time.Sleep(time.Second)
		var said []string
		for range 10 {
			said = append(said, <-h.ask(proud, "void"))
		}
		if said[0] != "" || !strings.Contains(said[9],
			"Request breached global limit of 50 requests/second. Server is") {
			h.Errorf("responses = %q, want the first to succeed and the last to be rejected by the rate limit", said)
		}
		if _, err := proud.Options(h.Context()); err != nil {
			h.Errorf("a heart-beat: %v", err)
		}
	})
}

// TestLargeRequestsDoNotDeadlock fills the budget with halves of requests, each of which needs most of it to start.
func TestLargeRequestsDoNotDeadlock(t *testing.T) {
	memory := budget.New("native", 2<<20)
	inBubble(t, func(o *Options) { o.Budget, o.FrameBytesMax = memory, 16<<20 }, func(h *harness) {
		request := queries(1, "void"+strings.Repeat(" ", 900<<10))
		var conns []net.Conn
		for i := range 6 {
			nc := h.raw(fmt.Sprintf("10.0.0.%d", i+1))
			defer nc.Close()
			conns = append(conns, nc)
		}
		rest := make(chan struct{})
		for _, nc := range conns {
			go func() {
				_, _ = nc.Write(request[:400<<10]) // a failure shows as a missing response
				<-rest
				_, _ = nc.Write(request[400<<10:])
			}()
			synctest.Wait()
		}
		if n := memory.Used(); n > 3<<20 {
			h.Errorf("%d bytes are charged", n)
		}
		close(rest)
		var readers sync.WaitGroup
		for _, nc := range conns {
			readers.Go(func() {
				if err := answers(nc, &proto.Decoder{Responses: true}, 1); err != nil {
					h.Errorf("no response: %v", err)
				}
			})
		}
		readers.Wait()
		if n := h.server.stats.Overloaded.Load(); n != 0 {
			h.Errorf("%d requests were refused", n)
		}
	})
}

// TestPartialFrames checks that incomplete frames count against the memory limit, and that a client that stalls in one
// is disconnected.
func TestPartialFrames(t *testing.T) {
	inBubble(t, func(o *Options) { o.FrameBytesMax, o.InFlightPerHost = 16<<20, 20<<20 }, func(h *harness) {
		silent := h.dialFrom("10.0.0.2")
		defer silent.Close()
		for range 40 {
			nc := h.raw("10.0.0.1")
			defer nc.Close()
			send(nc, append([]byte{4, 0, 0, 1, 7, 0, 0x80, 0, 0}, make([]byte, 1500<<10)...))
			synctest.Wait()
		}
		if n := h.budget.Used(); n < 15<<20 || n > 24<<20 {
			h.Errorf("%d bytes are charged", n)
		}
		good := h.from("10.0.0.3", true)
		defer good.Close()
		if _, err := good.Query(h.Context(), "void", client.Bytes(make([]byte, 4<<20))); err != nil {
			h.Errorf("another address: %v", err)
		}
		time.Sleep(writeTimeout*5/4 + time.Second)
		if n := h.server.stats.Connections.Load(); n != 2 {
			h.Errorf("%d connections, want 2: a good one and a silent one", n)
		}
		time.Sleep(startTimeout)
		if n := h.server.stats.Connections.Load(); n != 1 {
			h.Errorf("%d connections, want 1: who never says STARTUP is dropped", n)
		}
		h.wantQuiet()
	})
}

// TestDecompressionBombs checks that memory is reserved before a frame is decompressed.
func TestDecompressionBombs(t *testing.T) {
	for _, d := range dialects {
		if d.compression == proto.CompressNone {
			continue
		}
		t.Run(d.name, func(t *testing.T) {
			inBubble(t, func(o *Options) { o.FrameBytesMax, o.InFlightPerHost = 16<<20, 4<<20 }, func(h *harness) {
				h.engine.always = "park"
				for i := range 30 {
					c := h.connect(d.version, d.compression)
					defer c.Close()
					h.ask(c, fmt.Sprint(i), client.Bytes(make([]byte, 3<<20)))
				}
				synctest.Wait()
				if n := h.budget.Used(); n < 4<<20 || n > 24<<20 {
					h.Errorf("%d bytes are charged", n)
				}
				h.engine.mu.Lock()
				parked := slices.Clone(h.engine.parked)
				h.engine.mu.Unlock()
				if len(parked) == 0 || len(parked) == 30 {
					h.Errorf("%d of 30 requests came in", len(parked))
				}
				h.cancel()
				h.complete(parked)
			})
		})
	}
}
