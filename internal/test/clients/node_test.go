package clients

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// startTimeout limits the time from starting a process until it serves.
const startTimeout = time.Minute

// node is the target of the suites.
type node struct {
	addr     string
	restart  string   // a shell command that kills the node and waits for its restart
	replicas int      // the replication factor to use on a cluster of five nodes; 0: it is a single node
	others   []string // the other hosts of its cluster
	python   string   // interpreter of an environment with cqlsh, or ""
	protocol string   // protocol version for cqlsh, or "" for its default
	// translate, if set, converts the shell's output to cqlsh's wording.
	translate func(text string) string
}

// environment returns the environment variables that point a suite at the node.
func (n *node) environment() []string {
	env := append(os.Environ(), "HELENUS_CQL="+n.addr, "SUITE_RESTART="+n.restart)
	if n.replicas > 0 {
		env = append(env, fmt.Sprint("SUITE_RF=", n.replicas))
	}
	return env
}

// theNode returns the node that HELENUS_CQL names, or else starts an agent with the additional settings.
func theNode(t *testing.T, settings string) *node {
	t.Helper()
	if addr := testenv.Server(); addr != "" {
		return &node{addr: addr, restart: os.Getenv("SUITE_RESTART")}
	}
	return newAgent(t, settings).serve(t)
}

// serve runs an agent until the test ends.
func (a *agent) serve(t *testing.T) *node {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- a.supervise(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-served; err != nil {
			t.Error(err)
		}
		if t.Failed() {
			text, err := os.ReadFile(a.path("log"))
			t.Logf("agent log (%v):\n%s", err, text[max(0, len(text)-20_000):])
		}
	})
	select {
	case <-a.ready:
	case err := <-served:
		served <- err
		t.FailNow()
	}
	return &node{addr: fmt.Sprintf("127.0.0.1:%d", a.cql), restart: a.restart()}
}

// agent is a helenus-agent process with its own directory.
type agent struct {
	binary     string
	dir        string
	cql, admin int
	ready      chan struct{} // closed when it first serves
}

func newAgent(t *testing.T, settings string) *agent {
	t.Helper()
	a := &agent{binary: testagent.Build(t), dir: t.TempDir(), ready: make(chan struct{})}
	var storage int
	testagent.Ports(t, &a.cql, &a.admin, &storage)
	text := fmt.Sprintf("cluster_name: clients\nlisten_address: 127.0.0.1\nrpc_address: "+
		"127.0.0.1\nnative_transport_port: %d\nstorage_port: %d\n"+
		"admin_address: 127.0.0.1\nadmin_port: %d\ndata_file_directories: [%s]\ncommitlog_directory: %s\n",
		a.cql, storage, a.admin, a.path("data"), a.path("commitlog")) + testagent.LongTimeouts + settings
	if err := os.WriteFile(a.path("helenus.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return a
}

func (a *agent) path(name string) string { return filepath.Join(a.dir, name) }

// restart returns a shell command that kills the agent and waits until supervise has written a new process ID. The file
// "asked" distinguishes this from a crash.
func (a *agent) restart() string {
	return fmt.Sprintf(`cd '%s' && touch asked && old=$(cat pid) && kill -9 "$old" && for i in $(seq 600); do `+
		`test "$(cat pid)" != "$old" && exit 0; sleep 0.1; done; echo "no new agent"; exit 1`, a.dir)
}

// supervise runs the agent until ctx is canceled, and restarts it after a requested kill.
func (a *agent) supervise(ctx context.Context) error {
	log, err := os.Create(a.path("log"))
	if err != nil {
		return err
	}
	defer log.Close()
	for first := true; ; first = false {
		cmd := exec.CommandContext(ctx, a.binary, "--config", a.path("helenus.yaml"))
		cmd.Stdout, cmd.Stderr = log, log
		// the agent would read them as settings
		cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "HELENUS_") })
		if err := cmd.Start(); err != nil {
			return err
		}
		ended, exit := make(chan struct{}), error(nil)
		go func() {
			exit = cmd.Wait()
			close(ended)
		}()
		err := a.awaitReady(ctx, cmd.Process.Pid, ended)
		if err == nil && first {
			close(a.ready)
		} else if err != nil {
			_ = cmd.Process.Kill() // it may have exited
		}
		<-ended
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return fmt.Errorf("%w: %w", err, exit)
		case os.Remove(a.path("asked")) != nil:
			return fmt.Errorf("the agent exited unexpectedly: %w", exit)
		}
	}
}

// awaitReady waits until the agent serves, and then writes its process id.
func (a *agent) awaitReady(ctx context.Context, pid int, ended <-chan struct{}) error {
	late := time.After(startTimeout)
	for {
		resp, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/readyz", a.admin))
		if err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				break
			}
		}
		select {
		case <-ended:
			return errors.New("the agent exited before it was ready")
		case <-late:
			return fmt.Errorf("the agent is not ready after %v", startTimeout)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
	// Write and rename, because the restart command may read the file at any time.
	if err := os.WriteFile(a.path("pid.new"), []byte(strconv.Itoa(pid)), 0o600); err != nil {
		return err
	}
	return os.Rename(a.path("pid.new"), a.path("pid"))
}
