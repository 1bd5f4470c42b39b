package jmx

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

const recordingFile = "testdata/conversation.json"

// recording is everything that a client and a real JVM have sent each other.
type recording struct {
	Registry    string
	Connections []*transcript
}

type transcript struct {
	Address        string
	Sent, Received []byte
}

// tape is a connection that either records a real one, or plays a transcript back.
type tape struct {
	net.Conn // nil for playback
	*transcript
	t *testing.T
}

func (c tape) Write(b []byte) (int, error) {
	if c.Conn != nil {
		c.Sent = append(c.Sent, b...)
		return c.Conn.Write(b)
	}
	var ok bool
	if c.Sent, ok = bytes.CutPrefix(c.Sent, b); !ok {
		c.t.Errorf("sent %q, which the JVM was not sent", b)
	}
	return len(b), nil
}

func (c tape) Read(b []byte) (n int, err error) {
	if c.Conn != nil {
		n, err = c.Conn.Read(b)
		c.Received = append(c.Received, b[:n]...)
		return n, err
	}
	n, err = bytes.NewReader(c.Received).Read(b)
	c.Received = c.Received[n:]
	return n, err
}

func (c tape) Close() error {
	if c.Conn != nil {
		return c.Conn.Close()
	}
	return nil
}

// converse uses every feature of the client on testdata/Server.java.
func converse(t *testing.T, address string, dial func(context.Context, string) (net.Conn, error)) {
	const bean = "test:type=Probe"
	ctx := t.Context()
	var thrown *Exception
	_, err := New(address, Options{Dial: dial, Username: "user", Password: "wrong"}).Do(ctx)
	if !errors.As(err, &thrown) || err.Error() != "SecurityException: wrong password" {
		t.Errorf("with a wrong password: %v", err)
	}
	_, err = New(address, Options{Dial: dial, Username: "user", Password: "secret", WithholdPassword: true}).Do(ctx)
	if !errors.Is(err, ErrWithheld) {
		t.Errorf("with a withheld password: %v", err)
	}
	c := New(address, Options{Dial: dial, Username: "user", Password: "secret"})
	c.trusted = 0 // always check idle sessions, so that the conversation does not depend on time
	defer c.Close()
	events, err := c.Subscribe(ctx, bean)
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	if _, err := c.Do(ctx, Call{Set, bean, "Limit", []any{int64(9)}}); err != nil {
		t.Fatal(err)
	}
	results, err := c.Do(ctx,
		Call{Get, bean, "Values", nil},
		Call{Invoke, bean, "fail", nil},
		Call{Get, "test:type=None", "Limit", nil},
		Call{GetAll, bean, "", []any{"Limit", "None"}},
		Call{Query, "test:*", "", nil},
		Call{Invoke, bean, "echo", []any{"é\x00😀", -1, int64(1) << 40, 0.5, true, []string{"a", "b"},
			map[string]string{"k": "v"}}},
		Call{Invoke, bean, "emit", []any{"done"}})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{
		"map[addresses:[200.0.0.1 ::1] array:[1 -2] maps:[map[[x]:1] map[k:DAYS]] " +
			"numbers:[-1 1099511627776 0.5 0.25 true <nil>] sets:[[x] [x] [x]] shared:[[x] [x]] " +
			"table:[map[name:a size:7]]]",
		"threw IllegalStateException: not now",
		"threw InstanceNotFoundException: test:type=None",
		"map[Limit:9]",
		"[test:type=Probe]",
		"é\x00😀 3 [-1, 1099511627776, 0.5, true, [a, b], {k=v}]",
		"<nil>",
	} {
		got := fmt.Sprint(results[i].Value)
		if results[i].Thrown != nil {
			got = "threw " + results[i].Thrown.Error()
		}
		if got != want {
			t.Errorf("call %d: got %q, want %q", i, got, want)
		}
	}
	list, lost, err := events.Next(ctx, time.Minute)
	if got := fmt.Sprint(list); got != "[{repair:1 done map[type:5]}]" || lost || err != nil {
		t.Errorf("notifications: %s, lost %t, %v", got, lost, err)
	}
}

// TestPeerJVM talks to a real JVM whose registry names a second port, and a host that does not exist. With -rewrite it
// records the conversation.
func TestPeerJVM(t *testing.T) {
	testenv.Need(t, testenv.Cassandra, "java", "javac")
	var registry, server int
	testagent.Ports(t, &registry, &server)
	jvm := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-Djava.rmi.server.hostname=192.0.2.1",
		"testdata/Server.java", strconv.Itoa(registry), strconv.Itoa(server))
	jvm.Stderr = t.Output()
	_, inErr := jvm.StdinPipe()
	out, outErr := jvm.StdoutPipe()
	if err := errors.Join(inErr, outErr, jvm.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = jvm.Wait() })
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	r := recording{Registry: fmt.Sprint("127.0.0.1:", registry)}
	converse(t, r.Registry, func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := dialTCP(ctx, address)
		r.Connections = append(r.Connections, &transcript{Address: address})
		return tape{nc, r.Connections[len(r.Connections)-1], t}, err
	})
	if testenv.Rewrite() {
		text, err := json.MarshalIndent(r, "", " ")
		if err = errors.Join(err, os.WriteFile(recordingFile, append(text, '\n'), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

func dialTCP(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

func recorded(t testing.TB) (r recording) {
	text, err := os.ReadFile(recordingFile)
	if err = errors.Join(err, json.Unmarshal(text, &r)); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *recording) play(t *testing.T) func(context.Context, string) (net.Conn, error) {
	return func(_ context.Context, address string) (net.Conn, error) {
		if len(r.Connections) == 0 || r.Connections[0].Address != address {
			return nil, fmt.Errorf("dial %s: refused", address)
		}
		next := r.Connections[0]
		r.Connections = r.Connections[1:]
		return tape{nil, next, t}, nil
	}
}

func TestRecordedJVM(t *testing.T) {
	r := recorded(t)
	converse(t, r.Registry, r.play(t))
}

func TestSecondPortUnreachable(t *testing.T) {
	r := recorded(t)
	// The client's last resort is to log in on the registry's port, which then hangs up.
	r.Connections[0].Sent = append(r.Connections[0].Sent, r.Connections[1].Sent[len(greeting):]...)
	r.Connections = r.Connections[:1]
	_, err := New(r.Registry, Options{Dial: r.play(t), Username: "user", Password: "wrong"}).Do(t.Context())
	if !errors.Is(err, ErrSecondPort) || !strings.Contains(err.Error(), "refused") {
		t.Errorf("got %v", err)
	}
}

// TestPasswordNeedsTLS checks that a client that was asked for TLS does not log in to a server without it.
func TestPasswordNeedsTLS(t *testing.T) {
	r := recorded(t)
	hello := true
	play := r.play(t)
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		if !hello {
			return play(ctx, address)
		}
		hello = false
		near, far := net.Pipe()
		go func() {
			_, _ = far.Read(make([]byte, 1<<16))
			_ = far.Close()
		}()
		return near, nil
	}
	_, err := New(r.Registry, Options{Dial: dial, TLS: &tls.Config{}, Username: "user", Password: "x"}).Do(t.Context())
	if !errors.Is(err, ErrNoTLS) {
		t.Errorf("got %v", err)
	}
}

func TestHTTPServerIsNotJMX(t *testing.T) {
	server := httptest.NewServer(nil)
	defer server.Close()
	if _, err := New(server.Listener.Addr().String(), Options{Dial: dialTCP}).Do(t.Context()); !errors.Is(err,
		ErrNotJMX) {
		t.Errorf("got %v", err)
	}
}

func TestCancelEndsWait(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	near, far := net.Pipe()
	go func() {
		_, _ = io.ReadFull(far, make([]byte, len(greeting)))
		cancel()
	}()
	_, err := New("host:1", Options{Dial: func(context.Context, string) (net.Conn, error) { return near, nil }}).Do(ctx)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func decode(data []byte) (any, error) {
	d := newDecoder(bufio.NewReader(bytes.NewReader(data)))
	d.budget = 1 << 22
	v := d.value()
	return v, d.err
}

func TestLimits(t *testing.T) {
	var deep, long, doubling encoder
	for range 2 * depthMax {
		deep.array(jObject, 1)
	}
	long.raw(byte(tagLongString), int64(-1))
	// Each array holds the previous one twice. An array and its class take two handles.
	doubling.array(jObject, 64)
	doubling.array(jObject, 0)
	for i := range uint32(63) {
		doubling.array(jObject, 2)
		doubling.raw(byte(tagReference), firstHandle+3+2*i, byte(tagReference), firstHandle+3+2*i)
	}
	for e, want := range map[*encoder]string{&deep: "too deeply", &long: "too large", &doubling: "too large"} {
		if _, err := decode(e.data); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// repeated is an endless stream.
type repeated struct {
	unit []byte
	at   int
}

func (r *repeated) Read(p []byte) (int, error) {
	n := copy(p, r.unit[r.at:])
	r.at = (r.at + n) % len(r.unit)
	return n, nil
}

// TestEndlessResponses checks the memory that the decoder holds when it gives up.
func TestEndlessResponses(t *testing.T) {
	testenv.Slow(t)
	var array, long, text, empty encoder
	array.array(jObject, 1<<30)
	long.raw(byte(tagLongString), int64(costMax-1000))
	text.value(strings.Repeat("x", 60_000))
	empty.value("")
	for name, c := range map[string]struct {
		start, unit []byte
		bytesMax    int64
	}{
		"one string":    {long.data, text.data, 1 << 20},
		"many strings":  {array.data, text.data, 200 << 20},
		"empty strings": {array.data, bytes.Repeat(empty.data, 1000), 200 << 20},
	} {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		d := newDecoder(bufio.NewReader(io.MultiReader(bytes.NewReader(c.start), &repeated{unit: c.unit})))
		v := d.value()
		runtime.GC()
		runtime.ReadMemStats(&after)
		held := int64(after.HeapAlloc - before.HeapAlloc)
		t.Logf("%s: %d MiB", name, held>>20)
		if d.err == nil || held > c.bytesMax {
			t.Errorf("%s: %d bytes are in use: %v", name, held, d.err)
		}
		runtime.KeepAlive(v)
		runtime.KeepAlive(d)
	}
}

func TestLongString(t *testing.T) {
	var e encoder
	want := strings.Repeat("\x00😀a", 20_000)
	e.value(want)
	if got, err := decode(e.data); got != want || err != nil {
		t.Errorf("got %.20q, %v", got, err)
	}
}

func FuzzResponse(f *testing.F) {
	const start = "\x51\xac\xed\x00\x05"
	for _, c := range recorded(f).Connections {
		for _, response := range strings.Split(string(c.Received), start)[1:] {
			f.Add([]byte(start + response))
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		d := newDecoder(bufio.NewReader(bytes.NewReader(data)))
		d.budget = 1 << 22
		r, _ := d.response(false)
		_, _ = parseStub(r.Value)
		if text := fmt.Sprint(r); len(text) > 1<<24 {
			t.Errorf("%d bytes decode to a text of %d", len(data), len(text))
		}
	})
}
