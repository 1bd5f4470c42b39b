package netns

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

func network(t *testing.T, hosts int) *Network {
	t.Helper()
	n, err := New(hosts)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(n.Close)
	return n
}

// listen starts an echo server on a host and returns its address.
func listen(t *testing.T, h *Host) string {
	t.Helper()
	var ln net.Listener
	err := enter(h.ns, func() (err error) {
		ln, err = net.Listen("tcp", net.JoinHostPort(h.Address.String(), "0"))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				b := make([]byte, 100)
				for {
					n, err := c.Read(b)
					if err != nil {
						return
					}
					if _, err := c.Write(b[:n]); err != nil {
						return
					}
				}
			}()
		}
	}()
	return ln.Addr().String()
}

// echo sends a word and reports whether it comes back in time.
func echo(t *testing.T, c net.Conn, word string, patience time.Duration) bool {
	t.Helper()
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte(word)); err != nil {
		t.Fatalf("write failed: %v", err)
	}
	b := make([]byte, len(word))
	_, err := c.Read(b)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read failed: %v", err)
	}
	return err == nil && string(b) == word
}

const (
	soon = 300 * time.Millisecond // how long to wait for something that must not arrive
	late = time.Minute            // how long to wait for something that must arrive
)

// Packets are dropped silently, also in one direction only, and TCP delivers the data once the partition heals.
func TestLostPackets(t *testing.T) {
	n := network(t, 3)
	a := n.Hosts[0]
	b := n.Hosts[1]
	c := n.Hosts[2]
	address := listen(t, b)
	for _, tt := range []struct {
		name      string
		cut, join func() error
	}{
		{"nothing", nil, nil},
		{"requests", func() error { return n.Drop(a, b) }, func() error { return n.Pass(a, b) }},
		{"responses", func() error { return n.Drop(b, a) }, func() error { return n.Pass(b, a) }},
		{"both", func() error { return n.Cut(b) }, func() error { return n.Join(b) }},
	} {
		conn, err := a.Dial(t.Context(), "tcp", address)
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		if !echo(t, conn, "before", late) {
			t.Fatalf("%s: no echo before the partition", tt.name)
		}
		if tt.cut != nil {
			if err := tt.cut(); err != nil {
				t.Fatal(err)
			}
			if echo(t, conn, "during", soon) {
				t.Fatalf("%s: not cut", tt.name)
			}
			ctx, cancel := context.WithTimeout(t.Context(), soon)
			if _, err := a.Dial(ctx, "tcp", address); !errors.Is(err, context.DeadlineExceeded) &&
				!errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s: dial returned %v, want a timeout", tt.name, err)
			}
			cancel()
			if err := tt.join(); err != nil {
				t.Fatal(err)
			}
			b := make([]byte, 100)
			if err := conn.SetDeadline(time.Now().Add(late)); err != nil {
				t.Fatal(err)
			}
			if got, err := conn.Read(b); string(b[:got]) != "during" {
				t.Errorf("%s: after the partition healed, read %q, %v", tt.name, b[:got], err)
			}
		}
		_ = conn.Close()
	}
	if err := n.Cut(a, b); err != nil {
		t.Fatal(err)
	}
	conn, err := a.Dial(t.Context(), "tcp", address)
	if err != nil || !echo(t, conn, "inside", late) {
		t.Errorf("hosts on the same side of a partition cannot communicate: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if _, err := c.Dial(ctx, "tcp", address); err == nil {
		t.Error("dial across the partition succeeded")
	}
}

// No thread may stay in a namespace that it entered, because /proc/net shows the main thread's namespace.
func TestNamespaceIsRestored(t *testing.T) {
	home := func() string {
		name, err := os.Readlink("/proc/self/ns/net")
		if err != nil {
			t.Fatal(err)
		}
		return name
	}
	before := home()
	for range 50 {
		network(t, 2)
	}
	if after := home(); after != before {
		t.Errorf("the process is in %s, and was in %s", after, before)
	}
}

// A process runs in its host's namespace, and the machine's own interfaces are unchanged.
func TestProcess(t *testing.T) {
	before, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	n := network(t, 2)
	var out bytes.Buffer
	cmd := exec.Command("cat", "/proc/net/fib_trie")
	cmd.Stdout = &out
	if err := n.Hosts[1].Start(cmd); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "10.0.0.2") || strings.Contains(out.String(), "10.0.0.1\n") {
		t.Errorf("the process sees\n%s", out.String())
	}
	after, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(before, after, func(a, b net.Interface) bool { return a.Name == b.Name }) {
		t.Errorf("interfaces of the machine: %v, before %v", after, before)
	}
}
