package clients

import (
	"encoding/xml"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/agent/thrift"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/test/thrifttest"
)

// TestThriftUpstream runs the Thrift tests of other projects. All must pass, except those in thrift/refused.txt.
func TestThriftUpstream(t *testing.T) {
	testenv.Need(t, testenv.Clients, "unshare", "python3")
	t.Run("pycassa", func(t *testing.T) { upstream(t, "pycassa", testenv.Pycassa(t), peer.Pycassa(t)) })
	t.Run("dtest", func(t *testing.T) { upstream(t, "dtest", testenv.Dtest(t), peer.ThriftPytest(t)) })
}

func upstream(t *testing.T, suite, checkout, python string) {
	dir := t.TempDir()
	settings := fmt.Sprintf("cluster_name: test\nlisten_address: 127.0.0.1\nrpc_address: 127.0.0.1\nstart_rpc: true\n"+
		"partitioner: ByteOrderedPartitioner\nnum_tokens: 1\ninitial_token: abcd\nendpoint_snitch: SimpleSnitch\n"+
		"expiration_date_overflow_policy: cap\nauto_snapshot: false\ncommitlog_sync: periodic\nmemory_limit: 512MiB\n"+
		"data_file_directories: [%s/data]\ncommitlog_directory: %[1]s/commitlog\n%s", dir, testagent.LongTimeouts)
	if err := os.WriteFile(filepath.Join(dir, "helenus.yaml"), []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	script, _ := filepath.Abs("thrift/run_" + suite + ".py")
	out, err := exec.Command("unshare", "--map-root-user", "--pid", "--net", "--mount-proc", "--kill-child",
		"python3", "thrift/isolated.py", testagent.Build(t), dir, python, "-B", script, checkout).CombinedOutput()
	report, errReport := os.ReadFile(filepath.Join(dir, "report.xml"))
	if err != nil || errReport != nil {
		t.Fatalf("running the %s suite: %v; reading its report: %v\n%s", suite, err, errReport, out)
	}
	checkReport(t, report, refusedTests(t, suite))
}

// refusedTests returns a part of the expected error for each test of a suite that must fail.
func refusedTests(t *testing.T, suite string) map[string]string {
	text, err := os.ReadFile("thrift/refused.txt")
	if err != nil {
		t.Fatal(err)
	}
	refused := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) > 2 && f[0] == suite {
			refused[f[1]] = strings.Join(f[2:], " ")
		}
	}
	return refused
}

// checkReport checks a report in JUnit's format.
func checkReport(t *testing.T, text []byte, refused map[string]string) {
	type result struct {
		Class   string    `xml:"classname,attr"`
		Name    string    `xml:"name,attr"`
		Failure string    `xml:"failure"`
		Error   string    `xml:"error"`
		Skipped *struct{} `xml:"skipped"`
	}
	var report struct {
		Nose   []result `xml:"testcase"`
		Pytest []result `xml:"testsuite>testcase"`
	}
	if err := xml.Unmarshal(text, &report); err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for _, r := range append(report.Nose, report.Pytest...) {
		name := r.Class[strings.LastIndex(r.Class, ".")+1:] + "." + r.Name
		if _, fixture, ok := strings.Cut(name, "context="); ok { // the setup of a class has failed in nose
			name, _, _ = strings.Cut(fixture, ">")
		}
		switch problem, want := r.Failure+r.Error, refused[name]; {
		case r.Skipped != nil:
			counts["skipped"]++
		case problem == "" && want == "":
			counts["passed"]++
		case want != "" && strings.Contains(problem, want):
			counts["refused"]++
		default:
			t.Errorf("%s: want the error %q, got: %s", name, want, problem[max(0, len(problem)-700):])
		}
	}
	t.Log(counts)
	if counts["passed"] < 100 || counts["refused"] != len(refused) {
		t.Error("some tests did not run")
	}
}

// thriftRing starts five nodes, and returns their Thrift addresses. Astyanax finds nodes by their internode address.
func thriftRing(t *testing.T) (r *ring, addresses []string) {
	r = newRing(t, 0, "datacenter1")
	var port int
	testagent.PortsAt(t, address(1), &port)
	r.oneAddress, r.settings = true, fmt.Sprintf("start_rpc: true\nrpc_port: %d\ncommitlog_sync: periodic\n", port)
	for range 5 {
		addresses = append(addresses, net.JoinHostPort(r.add().native, fmt.Sprint(port)))
	}
	r.start(r.members...)
	r.awaitAllUp()
	return r, addresses
}

// TestThriftJava runs a Hector and an Astyanax program against five nodes at replication factor 3.
func TestThriftJava(t *testing.T) {
	testenv.Need(t, testenv.Clients, "javac", "mvn")
	_, addresses := thriftRing(t)
	for _, name := range []string{"hector", "astyanax"} {
		cmd := exec.Command("sh", "-c", `mvn -q -B dependency:copy-dependencies -DoutputDirectory="$0" &&
			timeout 600 java -XX:TieredStopAtLevel=1 -cp "$0/*" Suite.java "$1"`, t.TempDir(), addresses[0])
		cmd.Dir = filepath.Join("thrift", name)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}

// TestThriftRandomCalls sends the same calls to Cassandra 3.11 and to five nodes at replication factor 3. With
// -rewrite, it records checksums of Cassandra's first responses for agent.TestThriftRecordedCalls.
func TestThriftRandomCalls(t *testing.T) {
	const recordedCalls = 3000
	calls := testenv.Scale(20_000)
	if testenv.Rewrite() {
		calls = recordedCalls
	}
	testenv.Need(t, testenv.Cassandra)
	host, _, _ := net.SplitHostPort(peer.CQL(t, peer.Options{Release: peer.Release3, YAML: "start_rpc: true\n",
		Tokens: []string{"1"}, UnsyncedSchema: true}))
	r, addresses := thriftRing(t)
	keyspace := fmt.Sprint("random", os.Getpid())
	cassandra := useKeyspace(t, keyspace, 1, peer.AwaitThrift(t, host))[0]
	nodes := useKeyspace(t, keyspace, 3, addresses...)
	g := thrifttest.NewGenerator(testenv.Seed(0))
	differences := 0
	exceptions := 0
	var recorded []byte
	for i := 0; i < calls && differences < 40; i++ {
		c := g.Next()
		want, errCassandra := c.Send(cassandra)
		got, err := c.Send(nodes[i%len(nodes)])
		if got != want && c.Name == "get_count" && errCassandra == nil {
			t.Logf("call %d: Cassandra counts %s columns, so its get_slice decides: %s", i, want, c)
			var columns []thrift.ColumnOrSuperColumn
			errCassandra = cassandra.Call(&columns, "get_slice", c.Args...)
			want = fmt.Sprint(len(columns))
		}
		if errors.Is(errCassandra, io.EOF) && strings.Contains(c.Name, "get") {
			t.Logf("call %d is not compared, because Cassandra closed the connection: %s", i, c)
			cassandra = thrifttest.Dial(t, peer.AwaitThrift(t, host))
			want = got
			errCassandra = nil
			cassandra.Must(t, nil, "set_keyspace", keyspace)
			calls++
		}
		if err != nil || errCassandra != nil {
			t.Fatalf("call %d, %s: Helenus: %v; Cassandra: %v", i, c, err, errCassandra)
		}
		if got != want {
			differences++
			t.Errorf("call %d, %s\nHelenus:   %s\nCassandra: %s", i, c, got, want)
		}
		if strings.HasPrefix(want, "exception") {
			exceptions++
		}
		if i < recordedCalls {
			recorded = fmt.Appendf(recorded, "%04x\n", uint16(crc32.ChecksumIEEE([]byte(want))))
		}
		if i%701 == 700 {
			r.members[i%len(nodes)].flush()
		}
	}
	t.Logf("%d responses were exceptions", exceptions)
	if testenv.Rewrite() {
		if err := os.WriteFile("../../../agent/testdata/thrift-responses.txt", recorded, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// useKeyspace creates thrifttest.Keyspace, and returns a client for each node.
func useKeyspace(t *testing.T, name string, factor int, addresses ...string) (clients []thrifttest.Client) {
	for _, address := range addresses {
		clients = append(clients, thrifttest.Dial(t, address))
	}
	clients[0].Must(t, nil, "system_add_keyspace", thrifttest.Keyspace(name, factor))
	testagent.Eventually(t, "schema agreement", func() string {
		var versions map[string][]string
		clients[0].Must(t, &versions, "describe_schema_versions")
		if len(versions) > 1 {
			return fmt.Sprint(versions)
		}
		return ""
	})
	for _, c := range clients {
		c.Must(t, nil, "set_keyspace", name)
	}
	return clients
}

func (m *member) flush() {
	url := fmt.Sprintf("http://%s:%d/v1/flush", m.host, m.r.admin)
	resp, err := http.Post(url, "application/json", strings.NewReader("{}"))
	if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
		m.r.t.Fatalf("flush: %v, %v", resp, err)
	}
}
