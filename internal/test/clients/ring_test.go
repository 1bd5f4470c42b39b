package clients

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/testagent"
)

// requestTimeout limits every request to another process.
const requestTimeout = time.Minute

// ring is a cluster of real agents, each with its own address.
type ring struct {
	t                   *testing.T
	dir, binary         string
	datacenter          string
	cql, storage, admin int // the same at every address, as drivers expect
	members             []*member
	settings            string // more lines of helenus.yaml
	oneAddress          bool   // each member serves clients on its internode address
}

// member is one node of a ring. Numbers start at 1.
type member struct {
	r           *ring
	number      int
	host        string // internode and admin address
	native      string // CQL address
	cmd         *exec.Cmd
	ended       chan struct{}
	config, log string
}

func newRing(t *testing.T, nodes int, datacenter string) *ring {
	t.Helper()
	r := &ring{t: t, dir: t.TempDir(), binary: testagent.Build(t), datacenter: datacenter}
	testagent.PortsAt(t, address(1), &r.cql, &r.storage, &r.admin)
	t.Cleanup(r.end)
	for range nodes {
		r.add()
	}
	return r
}

// address returns a loopback address derived from the process ID, so that concurrent tests are unlikely to collide.
func address(number int) string {
	return fmt.Sprintf("127.%d.%d.%d", 80+os.Getpid()>>8&63, os.Getpid()&255, number)
}

// add writes the configuration of one more agent; the first three are the seeds.
func (r *ring) add() *member {
	r.t.Helper()
	m := &member{r: r, number: len(r.members) + 1}
	m.host = address(m.number)
	m.native = m.host
	if m.number > 3 && !r.oneAddress {
		m.native = address(100 + m.number) // a CQL address that differs from the internode address
	}
	dir := filepath.Join(r.dir, strconv.Itoa(m.number))
	m.config, m.log = filepath.Join(dir, "helenus.yaml"), filepath.Join(dir, "log")
	var seeds []string
	for i := range 3 {
		seeds = append(seeds, net.JoinHostPort(address(i+1), strconv.Itoa(r.storage)))
	}
	text := fmt.Sprintf("cluster_name: clients\nnum_tokens: 16\nlisten_address: %[1]s\nrpc_address: "+
		"%[2]s\nadmin_address: %[1]s\nnative_transport_port: %[3]d\n"+
		"storage_port: %[4]d\nadmin_port: %[5]d\ndata_file_directories: [%[6]s/data]\ncommitlog_directory: "+
		"%[6]s/commitlog\nhints_directory: %[6]s/hints\n"+
		"endpoint_snitch: GossipingPropertyFileSnitch\nmemory_limit: 256MiB\nseed_provider: %[7]q\n%[8]s",
		m.host, m.native, r.cql, r.storage, r.admin, dir, strings.Join(seeds, ","), testagent.LongTimeouts)
	if err := os.Mkdir(dir, 0o700); err != nil {
		r.t.Fatal(err)
	}
	for name, text := range map[string]string{m.config: text + r.settings,
		filepath.Join(dir, "cassandra-rackdc.properties"): fmt.Sprintf("dc=%s\nrack=rack%d\n", r.datacenter,
			(m.number-1)%3+1)} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			r.t.Fatal(err)
		}
	}
	r.members = append(r.members, m)
	return m
}

// end kills all agents, and prints their logs if the test failed.
func (r *ring) end() {
	for _, m := range r.members {
		m.kill()
		if r.t.Failed() {
			text, err := os.ReadFile(m.log)
			r.t.Logf("log of node %d (%v):\n%s", m.number, err, text[max(0, len(text)-10_000):])
		}
	}
}

// start starts agents concurrently, because no seed may found a cluster alone, and waits until they are ready.
func (r *ring) start(members ...*member) {
	r.t.Helper()
	for _, m := range members {
		m.run()
	}
	for _, m := range members {
		testagent.Eventually(r.t, fmt.Sprintf("node %d to be ready", m.number), func() string {
			select {
			case <-m.ended:
				r.t.Fatalf("node %d exited", m.number)
			default:
			}
			return m.unready(r.t.Context())
		})
	}
}

// awaitAllUp waits until every node sees all nodes as up.
func (r *ring) awaitAllUp() {
	for _, m := range r.members {
		testagent.Eventually(r.t, fmt.Sprintf("node %d to see all others", m.number), func() string {
			var status report.Ring
			if err := m.get(r.t.Context(), "status", &status); err != nil {
				return err.Error()
			}
			if up := slices.DeleteFunc(status.Members,
				func(n report.Member) bool { return n.Liveness != report.Up }); len(up) < len(r.members) {
				return fmt.Sprintf("%d nodes are up", len(up))
			}
			return ""
		})
	}
}

func (m *member) run() {
	t := m.r.t
	t.Helper()
	log, err := os.OpenFile(m.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(m.r.binary, "--config", m.config)
	cmd.Stdout, cmd.Stderr = log, log
	// the agent would read them as settings
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "HELENUS_") })
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	m.cmd, m.ended = cmd, make(chan struct{})
	go func(ended chan struct{}) {
		_ = cmd.Wait() // failures show in its log
		close(ended)
	}(m.ended)
}

// kill kills the agent with SIGKILL, if it is running.
func (m *member) kill() { m.signal(syscall.SIGKILL) }

// stop shuts the agent down gracefully.
func (m *member) stop() { m.signal(syscall.SIGTERM) }

func (m *member) signal(s syscall.Signal) {
	if m.cmd == nil {
		return
	}
	_ = m.cmd.Process.Signal(s) // it may have exited
	<-m.ended
	m.cmd = nil
}

// unready returns why the agent is not serving clients, or "" if it is.
func (m *member) unready(ctx context.Context) string {
	var ready report.Ready
	switch err := m.get(ctx, "ready", &ready); {
	case err != nil:
		return err.Error()
	case ready.PID != m.cmd.Process.Pid:
		return fmt.Sprintf("process %d responded instead of %d", ready.PID, m.cmd.Process.Pid)
	}
	return ""
}

// get sends a GET request to the admin API.
func (m *member) get(ctx context.Context, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet,
		fmt.Sprintf("http://%s:%d/v1/%s", m.host, m.r.admin, path), nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// metrics returns the agent's unlabeled metrics by name.
func (m *member) metrics() map[string]float64 {
	m.r.t.Helper()
	var all report.Metrics
	if err := m.get(m.r.t.Context(), "metrics", &all); err != nil {
		m.r.t.Fatal(err)
	}
	out := map[string]float64{}
	for _, f := range all.Metrics {
		for _, v := range f.Values {
			if len(v.Labels) == 0 {
				out[f.Name] = v.Number
			}
		}
	}
	return out
}

// connect opens a connection with internal/cql/client.
func (m *member) connect(ctx context.Context) (*client.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return client.Connect(ctx, net.JoinHostPort(m.native, strconv.Itoa(m.r.cql)), client.Config{
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}})
}

// query runs a statement on a new connection.
func (m *member) query(statement string) [][][]byte {
	m.r.t.Helper()
	c, err := m.connect(m.r.t.Context())
	if err != nil {
		m.r.t.Fatalf("node %d: %v", m.number, err)
	}
	defer c.Close()
	result, err := c.Query(m.r.t.Context(), statement)
	if err != nil {
		m.r.t.Fatalf("%s: %v", statement, err)
	}
	rows, err := result.All()
	if err != nil {
		m.r.t.Fatalf("%s: %v", statement, err)
	}
	return rows
}

// named replaces the addresses of agents by their numbers.
func (r *ring) named(text string) string {
	return anAddress.ReplaceAllStringFunc(text, func(found string) string {
		for _, m := range r.members {
			if found == m.native || found == m.host {
				return strconv.Itoa(m.number)
			}
		}
		return found
	})
}
