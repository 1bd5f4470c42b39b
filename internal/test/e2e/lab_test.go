//go:build linux

package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus/internal/adminapi/report"
	"helenus/internal/pki"
	"helenus/internal/test/netns"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testlog"
)

// lab is a cluster of real processes. If it is isolated and the machine allows it, each node has its own network
// namespace and the clients have another. Otherwise all use loopback addresses and cannot be partitioned.
type lab struct {
	t          *testing.T
	binary     string         // built by begin if it is empty
	net        *netns.Network // nil: loopback
	nodes      []*process
	clients    *netns.Host
	seeds      []string                // seed addresses
	more       string                  // YAML that extends or overrides the default settings
	isolated   bool                    // use network namespaces if possible
	spareHosts int                     // extra hosts for nodes that join later
	clocks     bool                    // give the nodes settable clocks
	own        func(p *process) string // optional per-node settings
}

// place is a node's datacenter and rack.
type place struct{ datacenter, rack string }

// racks returns n places in one datacenter, each in its own rack.
func racks(datacenter string, n int) []place {
	var places []place
	for i := range n {
		places = append(places, place{datacenter, fmt.Sprintf("rack%d", i+1)})
	}
	return places
}

// faultTimeouts is for labs with faults. The timeouts are long enough for a busy machine, but requests to a node that
// is down still time out.
const faultTimeouts = `read_request_timeout: 10s
range_request_timeout: 10s
write_request_timeout: 10s
counter_write_request_timeout: 10s
cas_contention_timeout: 10s
`

// guests is the number of extra hosts, besides those of nodes and clients.
const guests = 2

// begin creates and starts a cluster with one node at each place.
func (l *lab) begin(places ...place) {
	t := l.t
	t.Helper()
	if !l.clocks && l.binary == "" {
		l.binary = buildAgent(t)
	}
	if l.isolated {
		n, err := netns.New(len(places) + l.spareHosts + 1 + guests)
		if err == nil {
			t.Cleanup(n.Close) // registered first, so it runs after the processes are killed
			l.net, l.clients = n, n.Hosts[len(places)+l.spareHosts]
		} else {
			t.Logf("no network namespaces; using loopback and skipping partitions: %v", err)
		}
	}
	for i := range places {
		p := l.newNode(i)
		l.nodes = append(l.nodes, p)
		l.seeds = append(l.seeds, p.storage())
	}
	for i, p := range l.nodes {
		l.configure(p, places[i], l.more)
	}
	startAll(l.nodes)
}

// guest returns the i-th extra host.
func (l *lab) guest(i int) *netns.Host { return l.net.Hosts[slices.Index(l.net.Hosts, l.clients)+1+i] }

// needNamespaces skips the test if network namespaces are not available.
func needNamespaces(t *testing.T) {
	t.Helper()
	n, err := netns.New(0)
	if err != nil {
		t.Skip(err)
	}
	n.Close()
}

// newNode creates a process on one of the network's hosts, without starting it.
func (l *lab) newNode(host int) *process {
	l.t.Helper()
	p := &process{t: l.t, binary: l.binary, dir: l.t.TempDir(), log: new(testlog.Buffer)}
	if l.net == nil {
		p.host = fmt.Sprintf("127.0.11.%d", host+1)
		testagent.PortsAt(l.t, p.host, &p.cql, &p.admin, &p.messages)
		p.operator = p.host
		p.onMachine()
	} else {
		at := l.net.Hosts[host]
		p.host = at.Address.String()
		p.cql = 9042
		p.admin = 7199
		p.messages = 7000
		p.operator = "127.0.0.1"
		p.run = at.Start
		p.dial = l.clients.Dial
		p.dialAdmin = at.Dial
	}
	if l.clocks {
		p.withClock()
	}
	l.t.Cleanup(func() {
		if p.cmd != nil {
			select {
			case <-p.ended:
				l.t.Logf("%s had already exited: %v", p.host, p.cmd.ProcessState)
			default:
			}
			p.resume() // in case it is paused
			p.kill()
		}
		if l.t.Failed() {
			l.t.Logf("log of %s:\n%s", p.host, p.log)
		}
	})
	return p
}

// storage returns the node's internode address.
func (p *process) storage() string { return net.JoinHostPort(p.host, strconv.Itoa(p.messages)) }

// configure writes a node's configuration files. more is additional YAML.
func (l *lab) configure(p *process, at place, more string) {
	l.t.Helper()
	if l.own != nil {
		more += l.own(p)
	}
	text := fmt.Sprintf("listen_address: %[1]s\nrpc_address: %[1]s\nadmin_address: "+
		"%[6]s\nnative_transport_port: %[2]d\n"+
		"storage_port: %[3]d\nadmin_port: %[4]d\ndata_file_directories: [%[5]s/data]\ncommitlog_directory: "+
		"%[5]s/commitlog\n"+
		"endpoint_snitch: GossipingPropertyFileSnitch\n%[7]s", p.host, p.cql, p.messages, p.admin, p.dir, p.operator,
		more)
	for key, value := range map[string]string{"cluster_name": "lab",
		"seed_provider": strconv.Quote(strings.Join(l.seeds, ",")),
		"num_tokens":    "8", "memory_limit": "256MiB"} {
		if !strings.Contains("\n"+more, "\n"+key+":") {
			text += fmt.Sprintf("%s: %s\n", key, value)
		}
	}
	for name, text := range map[string]string{p.config(): text,
		filepath.Join(p.dir, "cassandra-rackdc.properties"): fmt.Sprintf("dc=%s\nrack=%s\n", at.datacenter, at.rack)} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			l.t.Fatal(err)
		}
	}
}

// encrypted returns per-node settings that give each node a certificate and encrypt all internode connections.
func encrypted(t *testing.T) (own func(p *process) string) {
	t.Helper()
	authority, err := pki.New("lab", time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return func(p *process) string {
		store, err := authority.Issue(p.host, p.host)
		if err != nil {
			t.Fatal(err)
		}
		for name, text := range map[string][]byte{"node.pem": store, "trusted.pem": authority.Trusted()} {
			if err := os.WriteFile(filepath.Join(p.dir, name), text, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return fmt.Sprintf("server_encryption_options: {internode_encryption: all, require_endpoint_verification: "+
			"true, keystore: %[1]s/node.pem, truststore: %[1]s/trusted.pem}\n", p.dir)
	}
}

// startAll starts nodes concurrently, because no seed may found a cluster alone.
func startAll(nodes []*process) {
	var started sync.WaitGroup
	for _, p := range nodes {
		started.Go(p.start)
	}
	started.Wait()
}

func killAll(nodes []*process) {
	for _, p := range nodes {
		p.kill()
	}
}

// pause suspends a process and returns once all its threads have stopped. Its connections stay open.
func (p *process) pause() {
	_ = p.cmd.Process.Signal(syscall.SIGSTOP) // it may have exited
	for errors.Is(unix.Waitid(unix.P_PID, p.cmd.Process.Pid, nil, unix.WSTOPPED, nil), unix.EINTR) {
	}
}

func (p *process) resume() { _ = p.cmd.Process.Signal(syscall.SIGCONT) }

// hosts returns the nodes' hosts in the network.
func (l *lab) hosts(nodes []*process) []*netns.Host {
	var hosts []*netns.Host
	for _, p := range nodes {
		hosts = append(hosts,
			l.net.Hosts[slices.IndexFunc(l.net.Hosts,
				func(h *netns.Host) bool { return h.Address.String() == p.host })])
	}
	return hosts
}

// cutOff partitions the nodes from all others, and from the clients.
func (l *lab) cutOff(nodes ...*process) {
	l.t.Helper()
	if err := l.net.Cut(l.hosts(nodes)...); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) bringBack(nodes ...*process) {
	l.t.Helper()
	if err := l.net.Join(l.hosts(nodes)...); err != nil {
		l.t.Fatal(err)
	}
}

// eventually polls until a condition holds.
func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	testagent.Eventually(t, what, func() string {
		if holds() {
			return ""
		}
		return "not yet"
	})
}

// delivered waits until none of the nodes has pending hints.
func delivered(t *testing.T, nodes []*process) {
	t.Helper()
	for _, p := range nodes {
		eventually(t, "all hints of "+p.host+" to be delivered", func() bool { return !p.keepsHints() })
	}
}

func (p *process) keepsHints() bool {
	var l report.HintList
	if err := p.call("/hints", nil, &l); err != nil {
		p.t.Fatal(err)
	}
	return slices.ContainsFunc(l.Hints, func(h report.PendingHints) bool { return h.SizeBytes > 0 })
}

func (p *process) ring() (r report.Ring) {
	if err := p.call("/status", nil, &r); err != nil {
		p.t.Fatal(err)
	}
	return r
}

// sees reports whether p sees another node as up.
func (p *process) sees(other *process) bool {
	for _, m := range p.ring().Members {
		if m.Address == other.host {
			return m.Liveness == report.Up
		}
	}
	return false
}

// awaitUp waits until all nodes see each other as up.
func (l *lab) awaitUp() {
	l.t.Helper()
	for _, p := range l.nodes {
		for _, other := range l.nodes {
			eventually(l.t, other.host+" to be up at "+p.host, func() bool { return p.sees(other) })
		}
	}
}

// awaitSchema waits for schema agreement, as drivers do after a schema change. A node that is partitioned earlier would
// not know the new tables.
func (l *lab) awaitSchema() {
	l.t.Helper()
	var want string
	for _, p := range l.nodes {
		c := p.session()
		eventually(l.t, "the schema of "+l.nodes[0].host+" at "+p.host, func() bool {
			got := string(p.query(c, "SELECT schema_version FROM system.local")[0][0])
			want = cmp.Or(want, got)
			return got == want
		})
		c.Close()
	}
}
