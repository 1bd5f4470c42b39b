//go:build linux

package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"helenus/internal/adminapi/adminsocket"
	"helenus/internal/test/testenv"
)

// TestAttackerFloodsPorts floods the storage and admin ports of a secured node with connections that never
// authenticate, and that each make the node hold as much as they can. The node must stay within its memory limit, keep
// most of its file descriptors, write little to its logs, and serve its operator.
func TestAttackerFloodsPorts(t *testing.T) {
	testenv.NeedLong(t)
	const (
		limitBytes  = 256 << 20
		connections = 1000 // for each kind of flood
		logBytesMax = 256 << 10
	)
	p := newProcess(t, "")
	if err := os.Remove(p.config()); err != nil {
		t.Fatal(err)
	}
	args := []string{"init", "--no-start", "--data", p.dir, p.config()}
	for name, value := range map[string]any{"native_transport_port": p.cql, "storage_port": p.messages,
		"admin_port": p.admin, "memory_limit": fmt.Sprint(limitBytes>>20, "MiB"),
		"internode_tcp_connect_timeout": "5s"} { // so that a slow attacker achieves as much as a fast one
		args = append(args, "--set", fmt.Sprint(name, "=", value))
	}
	if out, err := exec.Command(p.binary, args...).CombinedOutput(); err != nil {
		t.Fatalf("init failed: %v\n%s", err, out)
	}
	p.dialAdmin = func(ctx context.Context, _, address string) (net.Conn, error) {
		return adminsocket.Dial(ctx, netip.MustParseAddrPort(address))
	}
	p.start()

	// A TLS handshake that announces a message of the largest size, and lacks its last bytes.
	const recordBytes = 16 << 10
	record := "\x16\x03\x01\x40\x00"
	unfinishedHello := record + "\x01\x01\x00\x00" + strings.Repeat("x", recordBytes-4) +
		strings.Repeat(record+strings.Repeat("x", recordBytes), 3)
	headers := func(sizeBytes int) string {
		var b strings.Builder
		for i := int64(0); b.Len() < sizeBytes; i++ {
			b.WriteString(strconv.FormatInt(i, 36) + ":\n")
		}
		return b.String()
	}
	// The login waits for its turn after the first failures, and the server does not read while the body is missing.
	const login = "POST /v1/flush HTTP/1.1\nHost: localhost\nAuthorization: Basic YTpi\nContent-Length: 1\n"
	for _, flood := range []struct {
		name    string
		port    int
		tls     bool
		payload string
	}{
		{"silence", p.messages, false, ""},
		{"unfinished handshakes", p.messages, false, unfinishedHello},
		{"garbage", p.messages, false, "\xc1\xff\xff"},
		{"no certificate", p.messages, true, "\xc2"},
		{"silence", p.admin, false, ""},
		{"unfinished handshakes", p.admin, false, unfinishedHello},
		{"unfinished headers", p.admin, false, login + headers(60<<10)},
		{"waiting logins", p.admin, false, login + headers(15<<10) + "\n"},
		{"long paths", p.admin, false, "GET /v1/" + strings.Repeat("x", 15<<10) + " HTTP/1.1\nHost: other\n\n"},
	} {
		before := processCPU(t, p.cmd.Process.Pid)
		var open []net.Conn
		for range connections {
			nc, err := net.Dial("tcp", net.JoinHostPort(p.host, strconv.Itoa(flood.port)))
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, nc)
			if flood.tls {
				nc = tls.Client(nc, &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}})
			}
			_, _ = io.WriteString(nc, flood.payload) // the node may have closed it
		}
		// The node accepts in order, so it has taken them all once it has closed one more.
		if err := p.sendAndClose(flood.port, "\x00\n"); err != nil || !p.ready() {
			t.Errorf("during %s on port %d the node does not respond: %v", flood.name, flood.port, err)
		}
		files, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.cmd.Process.Pid))
		peak := peakBytes(t, p.cmd.Process.Pid)
		t.Logf("%s on port %d: at most %d MiB, %d descriptors, %s of CPU per connection", flood.name, flood.port,
			peak>>20, len(files), (processCPU(t, p.cmd.Process.Pid)-before)/connections)
		if peak > limitBytes || len(files) > connections/2 {
			t.Fatalf("%s on port %d take too much memory or too many descriptors", flood.name, flood.port)
		}
		for _, nc := range open {
			nc.Close()
		}
	}
	packets, err := net.Dial("udp", net.JoinHostPort(p.host, strconv.Itoa(p.messages)))
	if err != nil {
		t.Fatal(err)
	}
	defer packets.Close()
	for i := range 10 * connections {
		_, _ = packets.Write(append([]byte{byte(i)}, make([]byte, i%1400)...)) // no response is expected
	}
	if !p.ready() {
		t.Error("the node does not respond after a flood of packets")
	}
	logged, audited := len(p.log.String()), dirBytes(t, filepath.Join(p.dir, "data", "audit.logs"))
	t.Logf("%d bytes in the log, %d in the audit log", logged, audited)
	if logged+int(audited) > logBytesMax {
		t.Errorf("the logs have more than %d bytes", logBytesMax)
	}
}
