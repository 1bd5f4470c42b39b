package query

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/proto"
	"helenus/internal/test/testagent"
)

// process is a real helenus-agent, so that TestRandomStatements runs through the protocol,
// the commit log and SSTables.
type process struct {
	t          *testing.T
	binary     string
	dir        string
	cql, admin string
	cmd        *exec.Cmd
}

// startProcesses starts the nodes of one cluster, one at a time.
func startProcesses(t *testing.T, binary string, count int) (all []*process) {
	t.Helper()
	seed := ""
	for range count {
		var cql, storage, admin int
		testagent.Ports(t, &cql, &storage, &admin)
		p := &process{t: t, binary: binary, dir: t.TempDir(), cql: fmt.Sprint("127.0.0.1:", cql),
			admin: fmt.Sprint("127.0.0.1:", admin)}
		seed = cmp.Or(seed, fmt.Sprint("127.0.0.1:", storage))
		text := fmt.Sprintf("cluster_name: chance\nlisten_address: 127.0.0.1\nrpc_address: "+
			"127.0.0.1\nnative_transport_port: %d\nstorage_port: %d\n"+
			"admin_address: 127.0.0.1\nadmin_port: %d\ndata_file_directories: [%s/data]\ncommitlog_directory: "+
			"%s/commitlog\nauto_snapshot: false\nuser_defined_functions_enabled: true\n"+testagent.LongTimeouts+
			"commitlog_segment_size: 1MiB\n"+ // each start fills a segment with zeros
			"seed_provider: [{class_name: org.apache.cassandra.locator.SimpleSeedProvider, parameters: [{seeds: "+
			"\"%s\"}]}]\n",
			cql, storage, admin, p.dir, p.dir, seed)
		if err := os.WriteFile(p.dir+"/helenus.yaml", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		p.start()
		t.Cleanup(p.kill)
		all = append(all, p)
	}
	return all
}

func (p *process) start() {
	p.t.Helper()
	log, err := os.OpenFile(p.dir+"/log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer log.Close()
	p.cmd = exec.Command(p.binary, "--config", p.dir+"/helenus.yaml")
	p.cmd.Stdout, p.cmd.Stderr = log, log
	if err := p.cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	poll := time.NewTicker(20 * time.Millisecond)
	defer poll.Stop()
	for deadline := time.Now().Add(time.Minute); ; <-poll.C {
		if res, err := http.Get("http://" + p.admin + "/v1/ready"); err == nil {
			res.Body.Close()
			if res.StatusCode == http.StatusOK {
				return
			}
		}
		if time.Now().After(deadline) {
			p.t.Fatalf("the agent does not serve after a minute:\n%s", p.log())
		}
	}
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill() // it may have ended by itself
	_ = p.cmd.Wait()         // killed: never nil
}

// log is the end of what the agent said.
func (p *process) log() string {
	b, err := os.ReadFile(p.dir + "/log")
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-5000):])
}

// tell asks the admin API to flush or compact a keyspace.
func (p *process) tell(path, keyspace string) {
	p.t.Helper()
	res, err := http.Post("http://"+p.admin+"/v1"+path, "application/json",
		strings.NewReader(`{"keyspace": "`+keyspace+`"}`))
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", path, err, p.log())
	}
	defer res.Body.Close()
	if res.StatusCode/100 != 2 {
		p.t.Fatalf("%s: %s\n%s", path, res.Status, p.log())
	}
}

// versions is a target that speaks every version of the protocol with one server.
type versions struct {
	t        *testing.T
	addr     string
	keyspace string
	by       map[proto.Version]*peerTarget
}

func newVersions(t *testing.T, addr, keyspace string) *versions {
	v := &versions{t: t, addr: addr, by: make(map[proto.Version]*peerTarget)}
	open(t, v, keyspace)
	v.keyspace = keyspace
	return v
}

func (v *versions) do(a ask) answer {
	if a.version == 0 {
		a.version = proto.V5
	}
	to := v.by[a.version]
	if to == nil {
		to = newVersionTarget(v.t, v.addr, a.version)
		if v.keyspace != "" {
			if got := to.do(ask{text: "USE " + v.keyspace, cl: a.cl}); got.err != nil {
				v.t.Fatal(got.err)
			}
		}
		v.by[a.version] = to
	}
	return to.do(a)
}

// forget drops the connections after the server was started again.
func (v *versions) forget() { clear(v.by) }
