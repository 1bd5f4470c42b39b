package agent

import (
	"bufio"
	"context"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/internal/metrics"
	"helenus/internal/vfs/vfstest"
)

// located is a network that reports the address of the storage port and emulates the EC2 metadata service.
type located struct {
	portZero
	storage chan net.Addr
	zone    string
}

func (l *located) Listen(ctx context.Context, address string) (net.Listener, error) {
	ln, err := l.portZero.Listen(ctx, address)
	if _, port, _ := net.SplitHostPort(address); err == nil && port == "7000" {
		l.storage <- ln.Addr()
	}
	return ln, err
}

func (l *located) Dial(ctx context.Context, address string) (net.Conn, error) {
	if !strings.HasPrefix(address, "169.254.169.254:") {
		return l.portZero.Dial(ctx, address)
	}
	here, there := net.Pipe()
	go func() {
		defer there.Close()
		r, err := http.ReadRequest(bufio.NewReader(there))
		if err != nil {
			return
		}
		w := httptest.NewRecorder()
		switch r.URL.Path {
		case "/latest/api/token":
			w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
			_, _ = io.WriteString(w, "token")
		case "/latest/meta-data/placement/availability-zone":
			_, _ = io.WriteString(w, l.zone)
		default:
			http.Error(w, "", http.StatusNotFound)
		}
		_ = w.Result().Write(there) // the client may have gone
	}()
	return here, nil
}

// onLocated creates an agent on such a network, with a cassandra-rackdc.properties file.
func onLocated(t *testing.T, n *located, rackDC string, settings map[string]string) *Agent {
	t.Helper()
	return onNet(t, n, n, rackDC, settings)
}

// onNet is like onLocated, with a network that wraps n.
func onNet(t *testing.T, around platform.Net, n *located, rackDC string, settings map[string]string) *Agent {
	t.Helper()
	flags := map[string]string{"cluster_name": "zones", "listen_address": "127.0.0.1", "rpc_address": "127.0.0.1",
		"data_file_directories": "/data", "commitlog_directory": "/log", "memory_limit": "256MiB"}
	maps.Copy(flags, settings)
	loaded, err := config.Load(config.Sources{Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	n.portZero, n.storage = make(portZero, 2), make(chan net.Addr, 1)
	random := deterministicRand()
	if n.zone != "" {
		random(make([]byte, 1)) // another node has other ids
	}
	a, err := New(loaded.Config,
		platform.Env{FS: vfstest.NewMem(), Net: around, Now: time.Now, Rand: random, Log: slog.New(slog.DiscardHandler),
			Metrics: metrics.New(),
			ReadFile: func(name string) ([]byte, error) {
				if name != "cassandra-rackdc.properties" || rackDC == "" {
					return nil, fs.ErrNotExist
				}
				return []byte(rackDC), nil
			}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := a.Close(); err != nil {
			t.Error(err)
		}
	})
	return a
}

// A node in EC2 does not join a cluster that uses the other ec2_naming_scheme, and is never announced to it.
func TestMixedEC2NamingSchemesAreRejected(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var founder located
	first := onLocated(t, &founder, "dc=us-east\nrack=1b\n",
		map[string]string{"endpoint_snitch": "GossipingPropertyFileSnitch"})
	ended := make(chan error, 1)
	go func() { ended <- first.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	seed := (<-founder.storage).String()
	joins := onLocated(t, &located{zone: "us-east-1a"}, "",
		map[string]string{"endpoint_snitch": "Ec2Snitch", "seed_provider": seed, "listen_address": "127.0.0.2"})
	err := joins.Run(ctx)
	if err == nil || !strings.Contains(err.Error(), "set ec2_naming_scheme in cassandra-rackdc.properties to legacy") {
		t.Errorf("Run: %v", err)
	}
	if n := len(first.State().Nodes); n != 1 || joins.State().Founded() {
		t.Errorf("%d members", n)
	}
}
