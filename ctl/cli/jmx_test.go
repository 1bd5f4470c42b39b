package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// flush runs a command that sends one operation, and returns its exit code and errors.
func flush(t *testing.T, args ...string) (int, string) {
	var out bytes.Buffer
	code := Run(t.Context(), Env{Args: append(args, "flush"), Out: &out, Err: &out},
		Module{Commands: func(c *Context) []*cobra.Command {
			return []*cobra.Command{{Use: "flush", RunE: func(cmd *cobra.Command, _ []string) error {
				_, err := operation.Flush.Ask(cmd.Context(), c.Node(), report.TablesRequest{})
				return err
			}}}
		}})
	return code, out.String()
}

func portOf(ln net.Listener) string {
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	return port
}

func TestDetectionFindsJMX(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for nc, err := ln.Accept(); err == nil; nc, err = ln.Accept() {
			// A JMX server with TLS answers any plaintext with an alert.
			_, _ = nc.Write([]byte("\x15\x03\x03\x00\x02\x02\x0a\n"))
			_, _ = io.Copy(io.Discard, nc)
			_ = nc.Close()
		}
	}()
	if code, out := flush(t, "-p", portOf(ln)); code != ExitUsage ||
		!strings.Contains(out, "the JMX server requires TLS; add --ssl") {
		t.Errorf("code %d: %s", code, out)
	}
}

// TestDetectionDoesNotRepeat checks that a Helenus node that fails during an operation is not sent it again.
func TestDetectionDoesNotRepeat(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		requests.Add(1)
		panic(http.ErrAbortHandler)
	}))
	defer server.Close()
	if code, out := flush(t, "-p", portOf(server.Listener)); code != ExitUsage || strings.Contains(out, "JMX") ||
		requests.Load() != 1 {
		t.Errorf("code %d after %d requests: %s", code, requests.Load(), out)
	}
}

func TestPasswordIsWithheldFromDetectedHosts(t *testing.T) {
	for _, c := range []struct {
		JMX
		address string
		want    bool
	}{
		{JMX{Username: "u", guarded: true}, "192.0.2.1:7199", true},
		{JMX{Username: "u", guarded: true}, "127.0.0.1:7199", false},
		{JMX{Username: "u", guarded: true, TLS: &tls.Config{}}, "192.0.2.1:7199", false},
		{JMX{Username: "u"}, "192.0.2.1:7199", false},
		{JMX{guarded: true}, "192.0.2.1:7199", false},
	} {
		if got := c.options(c.address, nil).WithholdPassword; got != c.want {
			t.Errorf("%+v: withheld is %t", c, got)
		}
	}
}

func TestJMXThroughSSH(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ssh"),
		[]byte("#!/bin/sh\nhead -c1 >/dev/null\necho \"$@\" >&2\nexit 255\n"),
		0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for address, want := range map[string]string{
		"127.0.0.1:7199": "ssh: " + keepAlive + " -J ops@db1 -W 127.0.0.1:7199 -- ops@10.0.0.2 (",
		"10.0.0.1:7199":  "ssh: " + keepAlive + " -W 10.0.0.2:7199 -- ops@db1 (",
	} {
		member, _ := JMX{Address: address, SSH: "ops@db1"}.member("10.0.0.2")
		if _, err := member.Do(context.Background()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("from %s: %v", address, err)
		}
	}
}

func TestUnreachableMemberHasOneRemedy(t *testing.T) {
	member, _ := JMX{Address: "127.0.0.1:1"}.member("127.0.0.1")
	_, err := member.Do(t.Context())
	if err == nil || !strings.Contains(err.Error(), "set ssh") || errors.As(err, new(*net.OpError)) {
		t.Errorf("got %v", err)
	}
}

func TestSSHRoute(t *testing.T) {
	for via, want := range map[string]string{"": "10.0.0.1", "10.0.0.1": "10.0.0.1", "ops@10.0.0.1": "ops@10.0.0.1",
		"db1": "10.0.0.1 -J db1", "ops@10.0.0.2": "ops@10.0.0.1 -J ops@10.0.0.2"} {
		destination, options, _ := sshRoute(via, "10.0.0.1")
		if got := strings.Join(append([]string{destination}, options[1:]...), " "); got != want {
			t.Errorf("through %q: got %q, want %q", via, got, want)
		}
	}
}

func TestSSHLoginsAreLimited(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\necho\nexec cat\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	var last io.Reader
	for range loginsMax {
		output, err := SSHOutput(t.Context(), "", "db1", "true")
		if err != nil {
			t.Fatal(err)
		}
		defer output.Close()
		last = output
	}
	if logins.TryAcquire(1) {
		t.Fatal("another login may start before any has finished")
	}
	if _, err := last.Read(make([]byte, 1)); err != nil || !logins.TryAcquire(1) {
		t.Fatalf("a session that has logged in still counts: %v", err)
	}
	logins.Release(1)
}
