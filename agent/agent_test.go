package agent

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/agent/recovery/offline"
	"helenus/agent/security/auth"
	"helenus/internal/cql/client"
	"helenus/internal/metrics"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// running is an Agent that serves on ephemeral ports.
type running struct {
	*Agent
	*client.Conn
	t    testing.TB
	stop func()
}

// portZero listens on ephemeral ports, and sends the address of the CQL port each time that it is opened.
type portZero chan net.Addr

func (p portZero) Listen(_ context.Context, address string) (net.Listener, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if _, port, _ := net.SplitHostPort(address); err == nil && port == "9042" {
		p <- ln.Addr()
	}
	return ln, err
}

func (portZero) ListenPacket(context.Context, string) (net.PacketConn, error) {
	return net.ListenPacket("udp", "127.0.0.1:0")
}

func (portZero) Dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

func (p portZero) DialFrom(ctx context.Context, _ netip.Addr, address string) (net.Conn, error) {
	return p.Dial(ctx, address)
}

// deterministicRand returns a source of bytes that differ between calls but not between runs.
func deterministicRand() func([]byte) {
	var n atomic.Uint64
	return func(b []byte) {
		for i := 0; i < len(b); i += sha256.Size {
			sum := sha256.Sum256(binary.BigEndian.AppendUint64(nil, n.Add(1)))
			copy(b[i:], sum[:])
		}
	}
}

// start opens an agent on a disk, with settings as name=value.
func start(t testing.TB, disk vfs.FS, settings ...string) *running {
	t.Helper()
	return startLogging(t, disk, slog.New(slog.DiscardHandler), settings...)
}

// startLogging is start with a log.
func startLogging(t testing.TB, disk vfs.FS, log *slog.Logger, settings ...string) *running {
	t.Helper()
	flags := map[string]string{"cluster_name": "assembled", "num_tokens": "4", "listen_address": "127.0.0.1",
		"rpc_address":           "127.0.0.1",
		"data_file_directories": "/data", "commitlog_directory": "/log", "memory_limit": "256MiB",
		"commitlog_segment_size": "1MiB"}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		flags[name] = value
	}
	loaded, err := config.Load(config.Sources{FileName: "patience", File: []byte(testagent.LongTimeouts), Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	addresses := make(portZero, 1)
	a, err := New(
		loaded.Config,
		platform.Env{FS: disk, Net: addresses, Now: time.Now, Rand: deterministicRand(), Log: log,
			Metrics: metrics.New(), Build: "test", PID: 7, Origins: loaded.Origins},
	)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	r := &running{Agent: a, t: t}
	<-addresses // the check that the port is free
	address := (<-addresses).String()
	cfg := client.Config{DriverName: "ours", Dial: func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}}
	r.Conn, err = client.Connect(ctx, address, cfg)
	if told := new(helenus.Error); errors.As(err, &told) && told.Code == helenus.CodeBadCredentials {
		cfg.Username, cfg.Password = auth.InitialSuperuser, firstPassword(t, disk) // there since it serves
		r.Conn, err = client.Connect(ctx, address, cfg)
	}
	if err != nil {
		t.Fatal(err)
	}
	stopped := false
	r.stop = func() {
		if stopped {
			return
		}
		stopped = true
		r.Conn.Close()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if err := a.Close(); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(r.stop)
	return r
}

// firstPassword returns the generated password of the initial superuser.
func firstPassword(t testing.TB, disk vfs.FS) string {
	t.Helper()
	b, err := vfs.ReadFile(disk, "/data/first-superuser-password", 1<<10)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(b))
}

// cql runs statements and returns the rows of the last one as literals.
func (r *running) cql(texts ...string) string {
	r.t.Helper()
	var out strings.Builder
	for _, text := range texts {
		res, err := r.Query(r.t.Context(), text)
		if err != nil {
			r.t.Fatalf("%s: %v", text, err)
		}
		rows, err := res.All()
		if err != nil {
			r.t.Fatalf("%s: %v", text, err)
		}
		out.Reset()
		for _, row := range rows {
			for i, c := range row {
				fmt.Fprint(&out, strings.Repeat(" ", min(i, 1)), res.Rows.Columns[i].Type.FormatLiteral(c))
			}
			out.WriteByte('\n')
		}
	}
	return out.String()
}

func (r *running) wants(text, want string) {
	r.t.Helper()
	if got := r.cql(text); got != want {
		r.t.Errorf("%s:\n%swant\n%s", text, got, want)
	}
}

// ask sends a request to the admin API: a GET of a path, or a POST if there is a body.
func (r *running) ask(path, body string) (int, string) {
	method := "GET"
	if body != "" {
		method = "POST"
	}
	req := httptest.NewRequest(method, "http://127.0.0.1:7199/v1"+path, strings.NewReader(body))
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	if r.clients.auth != nil {
		req.RemoteAddr = "127.0.0.1:1"
		req.SetBasicAuth(auth.InitialSuperuser, firstPassword(r.t, r.resources.Env.FS))
	}
	w := httptest.NewRecorder()
	r.admin.API.ServeHTTP(w, req)
	return w.Code, w.Body.String()
}

const keyspaceKS = "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"

// A restart keeps flushed rows, rows that are only in the commit log, the schema and the node's identity.
func TestRestart(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v text, PRIMARY KEY (k, c))",
		"INSERT INTO ks.t (k, c, v) VALUES (1, 1, 'flushed')",
		"INSERT INTO ks.t (k, c, v) VALUES (1, 2, 'gone')")
	if code, body := r.ask("/flush", `{"keyspace": "ks"}`); code != 200 {
		t.Fatalf("/flush returned %d %s, want 200", code, body)
	}
	r.cql("INSERT INTO ks.t (k, c, v) VALUES (1, 3, 'in the log')", "DELETE FROM ks.t WHERE k = 1 AND c = 2",
		"UPDATE ks.t SET v = 'later' WHERE k = 1 AND c = 3 IF v = 'in the log'", "ALTER TABLE ks.t ADD w int")
	who := r.cql("SELECT host_id, tokens, schema_version FROM system.local")
	const rows = "1 1 'flushed' null\n1 3 'later' null\n"
	r.wants("SELECT * FROM ks.t", rows)
	for range 2 {
		r.stop()
		r = start(t, disk)
		r.wants("SELECT * FROM ks.t", rows)
		r.wants("SELECT host_id, tokens, schema_version FROM system.local", who)
	}
}

// After a restore, the changefeeds must scan the tables, so they must not find the cursors from the snapshot.
func TestConfirmedRestoreForgetsFeedCursors(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.stop()
	file := feedCursorFile(r.resources)
	if err := vfs.WriteFile(disk, file, []byte("cursors")); err != nil {
		t.Fatal(err)
	}
	start(t, disk).stop()
	if _, err := disk.Stat(file); err != nil {
		t.Fatalf("an ordinary start has removed the cursors: %v", err)
	}

	env := r.resources.Env
	env.FS = disk
	if err := Recover(
		t.Context(),
		r.resources.Config,
		env,
		offline.Request{Action: offline.Restored, Out: io.Discard},
	); err != nil {
		t.Fatal(err)
	}
	if _, err := disk.CrashNone().Stat(file); err == nil {
		t.Error("the cursors have survived the confirmation")
	}
}

// Two agents cannot share a data directory, and a failed start does not affect the next one.
func TestOneAgentPerDisk(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	if _, err := New(r.resources.Config, r.resources.Env); err == nil || !strings.Contains(err.Error(), "locked") {
		t.Fatalf("a second agent: %v", err)
	}
	r.cql(keyspaceKS)
	r.stop()
	cfg := r.resources.Config
	cfg.Partitioner = "RandomPartitioner"
	if _, err := New(cfg, r.resources.Env); err == nil || !strings.Contains(err.Error(), "artitioner") {
		t.Fatalf("another partitioner: %v", err)
	}
	start(t, disk).wants("SELECT durable_writes FROM system_schema.keyspaces WHERE keyspace_name = 'ks'", "true\n")
}

// packetsTaken is a network on which the storage port is free for TCP but in use for UDP.
type packetsTaken struct{ portZero }

func (packetsTaken) ListenPacket(_ context.Context, address string) (net.PacketConn, error) {
	return nil, &net.OpError{Op: "listen", Net: "udp", Err: fmt.Errorf("%s: %w", address, syscall.EADDRINUSE)}
}

// clientPortTaken is a network on which another process has the client port.
type clientPortTaken struct{ portZero }

func (n clientPortTaken) Listen(ctx context.Context, address string) (net.Listener, error) {
	if _, port, _ := net.SplitHostPort(address); port == "9042" {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: fmt.Errorf("%s: %w", address, syscall.EADDRINUSE)}
	}
	return n.portZero.Listen(ctx, address)
}

// A node that cannot gossip, or could not serve clients later, exits before it contacts any other node.
func TestNodeDoesNotJoinIfPortIsTaken(t *testing.T) {
	failsToStart(t, packetsTaken{make(portZero, 1)}, "on UDP (listen_address, storage_port)", "127.0.0.1:7000")
	failsToStart(t, clientPortTaken{make(portZero, 1)}, "(rpc_address, native_transport_port)", "9042")
}

func failsToStart(t *testing.T, network platform.Net, settings, address string) {
	loaded, err := config.Load(config.Sources{Flags: map[string]string{"cluster_name": "assembled",
		"listen_address": "127.0.0.1", "rpc_address": "127.0.0.1",
		"data_file_directories": "/data", "commitlog_directory": "/log", "memory_limit": "256MiB",
		"seed_provider": "127.0.0.9"}})
	if err != nil {
		t.Fatal(err)
	}
	logger, log := testlog.New()
	a, err := New(loaded.Config,
		platform.Env{FS: vfstest.NewMem(), Net: network, Now: time.Now, Rand: deterministicRand(),
			Log: logger, Metrics: metrics.New()})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // for a node that does not end by itself
	defer cancel()
	err = a.Run(ctx)
	if err == nil || !errors.Is(err, syscall.EADDRINUSE) ||
		!strings.Contains(err.Error(), settings) ||
		!strings.Contains(err.Error(), address) {
		t.Errorf("Run: %v", err)
	}
	if strings.Contains(log.String(), "waiting to join a cluster") {
		t.Errorf("it has asked for a cluster:\n%s", log.String())
	}
}
