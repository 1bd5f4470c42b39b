package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
)

// agentMode makes the test binary act as helenus-agent. The modes are "serve", "die", "die3" (only node 3 exits) and
// "deaf" (ignore SIGTERM).
const agentMode = "CTL_TEST_AGENT"

func TestMain(m *testing.M) {
	if mode := os.Getenv(agentMode); mode != "" {
		os.Exit(playAgent(mode))
	}
	os.Exit(m.Run())
}

// playAgent is a fake agent that serves just enough for ctl up.
func playAgent(mode string) int {
	me := labNode{1, filepath.Dir(os.Args[2])}
	l := lab{filepath.Dir(me.dir)}
	me.number, _ = strconv.Atoi(strings.TrimPrefix(filepath.Base(me.dir), "node"))
	if mode == "die" || (mode == "die3" && me.number == 3) {
		fmt.Println("FATAL: the disk is made of cheese")
		return 3
	}
	if exists(filepath.Join(me.dir, "data", "removed")) {
		return helenus.ExitRemoved
	}
	stop := make(chan os.Signal, 1)
	if mode == "deaf" { // before listening, so that no SIGTERM can arrive first
		signal.Ignore(syscall.SIGTERM)
	} else {
		signal.Notify(stop, syscall.SIGTERM)
	}
	at, err := me.read()
	if err != nil {
		fmt.Println(err)
		return 1
	}
	cql, err := net.Listen("tcp", at.cql())
	if err != nil {
		fmt.Println(err)
		return 1
	}
	go answerOptions(cql)
	go func() {
		_ = http.ListenAndServe(at.admin(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/ready" {
				if os.Remove(filepath.Join(me.dir, "ending")) == nil {
					os.Exit(0)
				}
				_ = json.NewEncoder(w).Encode(report.Ready{PID: os.Getpid(), CQLAddress: at.cql(),
					HostID: fmt.Sprint("host", me.number)})
				return
			}
			if r.URL.Path == "/v1/network" {
				mode := report.Serving
				if exists(filepath.Join(me.dir, "data", "left")) {
					mode = report.Decommissioned
				}
				_ = json.NewEncoder(w).Encode(report.Network{Mode: mode})
				return
			}
			_ = json.NewEncoder(w).Encode(playStatus(l))
		}))
	}()
	<-stop
	return 0
}

// playStatus reports every node with a running process as up.
func playStatus(l lab) report.Ring {
	var ring report.Ring
	nodes, err := l.nodes()
	if err != nil {
		fmt.Println(err)
	}
	for _, n := range nodes {
		m := report.Member{HostID: fmt.Sprint("host", n.number), Liveness: report.Down}
		if _, alive, err := n.running(); err == nil && alive {
			m.Liveness = report.Up
		}
		ring.Members = append(ring.Members, m)
	}
	return ring
}

// answerOptions responds to every frame with SUPPORTED.
func answerOptions(ln net.Listener) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		var header [9]byte
		if _, err := io.ReadFull(conn, header[:]); err == nil {
			header[0], header[4] = 0x84, 0x06
			_, _ = conn.Write(header[:])
		}
		conn.Close()
	}
}

// bench is a lab directory with free ports on one address.
type bench struct {
	t       *testing.T
	agent   string
	dir     string
	host    string
	cql     int
	storage int
	admin   int
}

func newBench(t *testing.T, mode string) *bench { return benchAt(t, mode, "127.0.0.1") }

// benchOfSeveral returns a bench at addresses that nothing else is likely to use.
func benchOfSeveral(t *testing.T, mode string) *bench {
	if _, ok := loopback("127.0.0.1", 1); !ok {
		t.Skip("no second loopback address")
	}
	pid := os.Getpid()
	return benchAt(t, mode, fmt.Sprintf("127.%d.%d.1", 16+pid>>8&127, pid&255))
}

func benchAt(t *testing.T, mode, host string) *bench {
	t.Setenv(agentMode, mode)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	b := &bench{t: t, agent: exe, dir: filepath.Join(t.TempDir(), "lab"), host: host}
	testagent.PortsAt(t, host, &b.cql, &b.storage, &b.admin)
	t.Cleanup(func() {
		nodes, _ := lab{b.dir}.nodes()
		for _, n := range nodes {
			if p, alive, err := n.running(); err == nil && alive {
				_ = syscall.Kill(p.PID, syscall.SIGKILL)
			}
		}
	})
	return b
}

// ctl runs a command line in the lab and keeps what it printed.
func (b *bench) ctl(line string, wantCode int) string {
	b.t.Helper()
	args := append(strings.Fields(line), "--dir", b.dir)
	if strings.HasPrefix(line, "up") {
		args = append(args, "-h", b.host, "-p", strconv.Itoa(b.admin), "--cql-port", strconv.Itoa(b.cql),
			"--storage-port", strconv.Itoa(b.storage), "--agent", b.agent)
	}
	var out bytes.Buffer
	code := cli.Run(context.Background(), cli.Env{Args: args, Out: &out, Err: &out, Exe: b.agent}, Module())
	if code != wantCode {
		b.t.Fatalf("ctl %s: code %d, want %d\n%s", line, code, wantCode, out.String())
	}
	return out.String()
}

// process returns the process of a node, which must be running.
func (b *bench) process(number int) process {
	b.t.Helper()
	p, alive, err := lab{b.dir}.node(number).running()
	if err != nil || !alive {
		b.t.Fatalf("node %d: alive %v, error %v", number, alive, err)
	}
	return p
}

func (b *bench) wants(got string, parts ...string) {
	b.t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			b.t.Errorf("no %q in\n%s", part, got)
		}
	}
}

func TestUpAndDown(t *testing.T) {
	b := newBench(t, "serve")
	b.wants(b.ctl("down", 0), "There is no lab")
	b.wants(b.ctl("up --dry-run", 0), "Helenus would be up: 1 node in "+b.dir)
	if exists(b.dir) {
		t.Error("--dry-run left a lab")
	}
	out := b.ctl("up", 0)
	first := b.process(1)
	b.wants(out, "Helenus is up: 1 node in "+b.dir, fmt.Sprint(first.PID), fmt.Sprintf("cqlsh 127.0.0.1 %d", b.cql),
		fmt.Sprintf("ctl -p %d status", b.admin))
	b.wants(out, "Stop it with ctl down --dir "+b.dir)
	key, err := os.ReadFile(lab{b.dir}.keyFile())
	if err != nil {
		t.Fatal(err)
	}
	b.wants(b.ctl("up", 0), "Helenus is already up: 1 node")
	if again, err := os.ReadFile(lab{b.dir}.keyFile()); err != nil || !bytes.Equal(key, again) || len(key) != 45 {
		t.Errorf("the key of gossip was %d bytes, and is %d now, error %v", len(key), len(again), err)
	}
	b.wants(b.ctl("up -o json", 0), `"already": true`, fmt.Sprintf(`"pid": %d`, first.PID),
		fmt.Sprintf(`"cql_address": "127.0.0.1:%d"`, b.cql))
	b.wants(b.ctl("down", 0), "Helenus is down")
	if first.alive() {
		t.Error("the process is still there")
	}
	b.wants(b.ctl("down", 0), "is not running")
	b.wants(b.ctl("down -o yaml", 0), "state: down\nalready: true\n")
	// The configuration persists, and a flag that contradicts it is an error.
	admin := b.admin
	testagent.PortsAt(t, b.host, &b.admin)
	b.wants(b.ctl("up", 1), fmt.Sprintf("has port %d, but --port is %d", admin, b.admin))
}

func TestLabOfThree(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	l := lab{b.dir}
	b.ctl("up", 0)
	one := b.process(1)
	b.wants(b.ctl("up --nodes 3", 0), "Helenus is up: 3 nodes", "down --node 3 --dir "+b.dir)
	if b.process(1) != one {
		t.Error("node 1 was started again")
	}
	if info, err := os.Stat(l.keyFile()); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key of gossip: %v, error %v", info, err)
	}
	for number := 1; number <= 3; number++ {
		n := l.node(number)
		config, err := os.ReadFile(n.configFile())
		if err != nil {
			t.Fatal(err)
		}
		host := strings.TrimSuffix(b.host, "1") + fmt.Sprint(number)
		b.wants(string(config), fmt.Sprintf(`- seeds: "%s:%d"`, b.host, b.storage),
			"endpoint_snitch: GossipingPropertyFileSnitch\n",
			"\nlisten_address: "+host+"\n", "\nrpc_address: "+host+"\n", "\nadmin_address: "+host+"\n",
			fmt.Sprintf("data_file_directories: [%q]\n", filepath.Join(n.dir, "data")),
			fmt.Sprintf("gossip_key_file: %q\n", l.keyFile()),
			"internode_encryption: all\n", fmt.Sprintf("truststore: %q\n", l.trustedFile()))
		if info, err := os.Stat(n.certificateFile()); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the certificate of node %d: %v, error %v", number, info, err)
		}
		if p, err := n.readPlace(); err != nil || p != (place{"datacenter1", fmt.Sprint("rack", number)}) {
			t.Errorf("node %d stands in %v, error %v", number, p, err)
		}
	}
	b.wants(b.ctl("up", 0), "is already up: 3 nodes")
	b.wants(b.ctl("up --nodes 2", 1), "has 3 nodes and cannot shrink to 2")

	two, three := b.process(2), b.process(3)
	b.wants(b.ctl("down --node 2", 0),
		"Node 2 was killed; the other nodes will notice within 20 seconds. Restart it with ctl up --node 2 --dir "+
			b.dir+
			".")
	b.wants(b.ctl("down --node 2", 0), "Node 2 is not running.")
	if two.alive() || b.process(1) != one || b.process(3) != three {
		t.Error("down --node 2 did not end node 2 alone")
	}
	b.ctl("down --node 3", 0)
	b.wants(b.ctl("up --node 2 -o yaml", 0), "node: 3\n  state: down\n")
	if b.process(2) == two {
		t.Error("node 2 has its old process")
	}
	b.wants(b.ctl("up", 0), "Helenus is up: 3 nodes")
	b.wants(b.ctl("down", 0), "Helenus is down")
	if one.alive() {
		t.Error("node 1 is still there")
	}
}

// TestDownNodeKills checks that down --node also stops an agent that ignores SIGTERM.
func TestDownNodeKills(t *testing.T) {
	b := newBench(t, "deaf")
	b.ctl("up", 0)
	p := b.process(1)
	b.ctl("down --node 1", 0)
	if p.alive() {
		t.Error("the process is still there")
	}
}

func TestInvalidLabFlags(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	for line, want := range map[string]string{
		"up --nodes 0":          "--nodes 0: must be between 1 and 99",
		"up --nodes 100":        "--nodes 100: must be between 1 and 99",
		"up --racks 0":          "--racks 0: must be between 1 and 99",
		"up --datacenters -1":   "--datacenters -1: must be between 1 and 99",
		"up --node 1":           "there is no lab in",
		"down --node 1":         "there is no lab in",
		"up --node 1 --nodes 2": "--nodes cannot be used with --node",
	} {
		b.wants(b.ctl(line, 1), want)
	}
	if exists(b.dir) {
		t.Error("a mistake left a lab")
	}
	exe := b.agent
	b.agent = "/no/agent"
	b.wants(b.ctl("up", 1), "ctl: --agent /no/agent: ", "no such file or directory")
	b.agent = exe
	admin := b.admin
	b.admin = b.cql + 1
	b.wants(b.ctl("up --nodes 2 --ports", 1),
		fmt.Sprintf("node 1 (admin API) and node 2 (CQL) would both listen on %s:%d", b.host, b.admin))
	b.admin = admin
	host := b.host
	for bad, want := range map[string]string{"192.0.2.1": "192.0.2.1 is not one", "nowhere": "nowhere is not one"} {
		b.host = bad
		b.wants(b.ctl("up", 1), want)
	}
	b.host = host
	b.ctl("up --nodes 3 --racks 1", 0)
	b.wants(b.ctl("up --node 4", 1), "there is no node 4 in "+b.dir+", which has nodes 1 to 3")
	b.wants(b.ctl("down --node 0", 1), "there is no node 0")
	b.wants(b.ctl("up --nodes 4 --racks 3", 1),
		"node 2 is in datacenter1, rack1, but --datacenters 1 --racks 3 would put it in datacenter1, rack2")
	b.ctl("up --nodes 4 --racks 1 --dry-run", 0)
	b.ctl("down", 0)
	if err := os.Remove(lab{b.dir}.node(2).configFile()); err != nil {
		t.Fatal(err)
	}
	b.wants(b.ctl("up", 1), "incomplete lab: ", "node2/helenus.yaml is missing")
}

// TestLabRemembersLayout grows a lab whose first node does not show the layout.
func TestLabRemembersLayout(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	b.ctl("up --datacenters 2 --racks 2", 0)
	var planned labReport
	if err := json.Unmarshal([]byte(b.ctl("up --nodes 6 --dry-run -o json", 0)), &planned); err != nil {
		t.Fatal(err)
	}
	if len(planned.Nodes) != 6 {
		t.Fatalf("planned %d nodes, want 6", len(planned.Nodes))
	}
	for _, n := range planned.Nodes {
		if got, want := (place{n.Datacenter, n.Rack}), placeOf(n.Node, 2, 2); got != want {
			t.Errorf("node %d is in %v, want %v", n.Node, got, want)
		}
	}

	file := lab{b.dir}.layoutFile()
	if err := os.WriteFile(file, []byte(`{"racks": 0}`), 0o644); err != nil {
		t.Fatal(err)
	}
	b.wants(b.ctl("up --nodes 2", 1), file, "delete it, and pass --datacenters and --racks")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	b.ctl("up --nodes 2 --datacenters 2 --racks 2", 0)
	b.wants(b.ctl("up --nodes 4 --dry-run", 0), "datacenter2", "rack2")
	b.ctl("down", 0)
}

// TestNothingStartsOnTakenPorts checks that no node is started if the third node's port is in use.
func TestNothingStartsOnTakenPorts(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	taken := net.JoinHostPort(strings.TrimSuffix(b.host, "1")+"3", strconv.Itoa(b.storage))
	ln, err := net.Listen("tcp", taken)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	b.wants(b.ctl("up --nodes 3", 1), "internode: "+taken+" is already in use")
	if nodes, err := (lab{b.dir}).nodes(); err != nil || len(nodes) != 0 {
		t.Errorf("%d nodes, error %v", len(nodes), err)
	}
}

func TestOneOfSeveralDies(t *testing.T) {
	b := benchOfSeveral(t, "die3")
	b.wants(b.ctl("up --nodes 3", 2), "node 3 exited", "the disk is made of cheese",
		"Still running: node 1, 2. Run ctl up --dir "+b.dir+" to continue")
	t.Setenv(agentMode, "serve")
	b.wants(b.ctl("up", 0), "Helenus is up: 3 nodes")
	b.ctl("down", 0)
}

// TestRejectedNodeIsRemoved checks that a node which fails to join does not break later starts.
func TestRejectedNodeIsRemoved(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	b.ctl("up --nodes 2", 0)
	t.Setenv(agentMode, "die3")
	b.wants(b.ctl("up --nodes 3", 2), "the disk is made of cheese",
		"Node 3 did not join the cluster and was removed from the lab")
	b.wants(b.ctl("up", 0), "is already up: 2 nodes")
	b.ctl("down", 0)
}

// TestDecommissionedNode checks that a node which has left is stopped, and rejoins as a new node only on request.
func TestDecommissionedNode(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	b.ctl("up --nodes 3", 0)
	three := b.process(3)
	mark := filepath.Join(lab{b.dir}.node(3).dir, "data", "left")
	if err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o755), os.WriteFile(mark, nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	b.wants(b.ctl("up", 0), "is already up: 2 nodes", "left")
	if three.alive() {
		t.Error("node 3 still runs")
	}
	b.ctl("down", 0)
	b.wants(b.ctl("up", 0), "is up: 2 nodes")
	b.wants(b.ctl("up --node 3", 0), "is up: 3 nodes")
	if exists(mark) {
		t.Error("node 3 has kept what it was")
	}
	b.ctl("down", 0)
}

// TestNodeRemovedWhileDown checks that such a node does not keep the lab from starting.
func TestNodeRemovedWhileDown(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	b.ctl("up --nodes 3", 0)
	remove := func() {
		b.ctl("down --node 3", 0)
		mark := filepath.Join(lab{b.dir}.node(3).dir, "data", "removed")
		if err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o755), os.WriteFile(mark, nil, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	remove()
	b.wants(b.ctl("up", 0), "2 nodes", "left")
	b.wants(b.ctl("up --node 3", 0), "is up: 3 nodes")
	remove()
	b.wants(b.ctl("up --node 3", 1), "to add it as a new node")
	b.wants(b.ctl("up --node 3", 0), "is up: 3 nodes")
	b.ctl("down", 0)
}

// TestUpWhileNodeExits covers ctl rolling, which runs ctl up once a node stops responding, before its process has
// exited.
func TestUpWhileNodeExits(t *testing.T) {
	b := benchOfSeveral(t, "serve")
	b.ctl("up --nodes 2", 0)
	before := b.process(2)
	if err := os.WriteFile(filepath.Join(lab{b.dir}.node(2).dir, "ending"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	b.wants(b.ctl("up", 0), "is up: 2 nodes")
	if b.process(2).PID == before.PID {
		t.Error("node 2 was not started again")
	}
	b.ctl("down", 0)
}

func TestRackAssignment(t *testing.T) {
	for _, tt := range []struct {
		datacenters, racks int
		want               string
	}{
		{1, 3, "[{datacenter1 rack1} {datacenter1 rack2} {datacenter1 rack3} {datacenter1 rack1}]"},
		{1, 1, "[{datacenter1 rack1} {datacenter1 rack1} {datacenter1 rack1} {datacenter1 rack1}]"},
		{2, 3, "[{datacenter1 rack1} {datacenter2 rack1} {datacenter1 rack2} {datacenter2 rack2}]"},
	} {
		var got []place
		for number := 1; number <= 4; number++ {
			got = append(got, placeOf(number, tt.datacenters, tt.racks))
		}
		if fmt.Sprint(got) != tt.want {
			t.Errorf("%d datacenters, %d racks: %v, want %s", tt.datacenters, tt.racks, got, tt.want)
		}
	}
}

func TestPortsInsteadOfAddresses(t *testing.T) {
	first := addresses{"127.0.0.1", 7000, "127.0.0.1", 9042, "127.0.0.1", 7199}
	want := addresses{"127.0.0.1", 7004, "127.0.0.1", 9044, "127.0.0.1", 7201}
	if got := addressesOf(first, 3, true); got != want {
		t.Errorf("%v, want %v", got, want)
	}
	// IPv6 has one loopback address.
	first.Host = "::1"
	if got := addressesOf(first, 2, false); got.Host != "::1" || got.CQLPort != 9043 {
		t.Errorf("addresses of the second IPv6 node = %v, want host ::1 and CQL port 9043", got)
	}
}

// TestUpReportsUnseenNode covers a node that serves clients but does not see another one.
func TestUpReportsUnseenNode(t *testing.T) {
	nodes := []*upNode{{labNode: labNode{number: 1}, hostID: "a"},
		{labNode: labNode{number: 2}, hostID: "b", at: addresses{Host: "127.0.0.2", StoragePort: 7000}}}
	a, b := report.Member{HostID: "a", Liveness: report.Up, Movement: report.Normal}, report.Member{HostID: "b"}
	for _, tt := range []struct {
		liveness report.Liveness
		movement report.Movement
		members  []report.Member
		want     string
	}{
		{report.Up, report.Normal, []report.Member{a, b}, ""},
		{report.Down, report.Normal, []report.Member{a, b}, "it sees node 2 (127.0.0.2:7000) down"},
		{report.Up, report.Joining, []report.Member{a, b},
			"it does not know yet that node 2 (127.0.0.2:7000) has joined"},
		{report.Up, report.Normal, []report.Member{a}, "it does not know node 2 (127.0.0.2:7000)"},
	} {
		if len(tt.members) > 1 {
			tt.members[1].Liveness, tt.members[1].Movement = tt.liveness, tt.movement
		}
		node := operation.Handlers{operation.Status.By(func(context.Context, report.KeyspaceRequest) (report.Ring,
			error) {
			return report.Ring{Members: tt.members}, nil
		})}
		c := &cli.Context{Env: cli.Env{Dial: func(string) operation.Node { return node }}}
		err := seesAll(context.Background(), c, nodes[0], nodes)
		if got := fmt.Sprint(err); (err != nil && got != tt.want) || (err == nil && tt.want != "") {
			t.Errorf("%v, want %q", err, tt.want)
		}
	}
}

// TestDownIgnoresReusedPID checks that an unrelated process with the recorded PID is not signalled.
func TestDownIgnoresReusedPID(t *testing.T) {
	b := newBench(t, "serve")
	b.ctl("up", 0)
	b.ctl("down", 0)
	text := fmt.Sprintf(`{"pid": %d, "started": "long ago"}`, os.Getpid())
	if err := os.WriteFile(lab{b.dir}.node(1).pidFile(), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	b.wants(b.ctl("down", 0), "is not running") // this test would not get here otherwise
}

func TestUpNamesTheOwnerOfAPort(t *testing.T) {
	b := newBench(t, "serve")
	ln, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(b.cql)))
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	out := b.ctl("up", 1)
	b.wants(out, fmt.Sprintf("CQL: 127.0.0.1:%d is already in use", b.cql))
	if _, err := os.Stat("/proc/net/tcp"); err == nil {
		b.wants(out, fmt.Sprintf("by process %d: ", os.Getpid()))
	}
	// An invalid port is not saved, so the next attempt can use another.
	b.cql = 99999
	b.wants(b.ctl("up", 1), "CQL: 99999 is not a port")
	testagent.PortsAt(t, b.host, &b.cql)
	b.wants(b.ctl("up", 0), "Helenus is up")
	b.ctl("down", 0)
}

func TestUpReportsWhyTheAgentExited(t *testing.T) {
	b := newBench(t, "die")
	b.wants(b.ctl("up", 2), "the disk is made of cheese")
	b.wants(b.ctl("down", 0), "is not running")
}

// TestAgentExitsImmediately checks that a process which exits before its PID file is written counts as not running,
// rather than as an error.
func TestAgentExitsImmediately(t *testing.T) {
	cmd := exec.Command("true")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	testagent.Eventually(t, "its end", func() string {
		started, err := processStart(cmd.Process.Pid)
		if err != nil {
			return ""
		}
		return "it runs since " + started
	})
	n := labNode{1, t.TempDir()}
	if p, err := n.writePID(cmd.Process.Pid); err != nil || p.alive() {
		t.Errorf("alive %v, error %v", p.alive(), err)
	}
	if _, alive, err := n.running(); err != nil || alive {
		t.Errorf("written down as alive %v, error %v", alive, err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

func TestDownDoesNotKill(t *testing.T) {
	b := newBench(t, "deaf")
	b.ctl("up", 0)
	b.wants(b.ctl("down --timeout 200ms", 2), "still running after 200ms", "agent.log")
	b.process(1)
}

func TestLabIsLocked(t *testing.T) {
	b := newBench(t, "serve")
	unlock, err := lab{b.dir}.open()
	if err != nil {
		t.Fatal(err)
	}
	b.wants(b.ctl("up", 1), "another ctl command is using")
	unlock()
}

func TestBadConfiguration(t *testing.T) {
	b := newBench(t, "serve")
	for text, want := range map[string]string{"a: [": "line 1", "- x": "expected a mapping",
		"admin_port: many": "helenus.yaml:1: many is not a port"} {
		n := lab{b.dir}.node(1)
		if err := os.MkdirAll(n.dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(n.configFile(), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		b.wants(b.ctl("up", 1), want)
	}
}
