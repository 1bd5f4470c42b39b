package ccm

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// install returns a directory that ctl ccm-dir has written.
func install(t *testing.T) string {
	testenv.Need(t, testenv.Clients, "unshare", "ip", "java")
	if os.Geteuid() != 0 {
		t.Skip("needs root for namespaces")
	}
	dir := t.TempDir()
	for _, name := range []string{"ctl", "helenus-agent"} {
		testagent.BuildAs(t, filepath.Join(dir, name))
	}
	if out, err := exec.Command(dir+"/ctl", "ccm-dir", dir+"/install").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return dir + "/install"
}

// isolated returns a command that runs in its own PID and network namespaces, with bin first in its PATH. It can use
// ccm's fixed ports, cannot signal other processes, and leaves none behind. The shell stays to reap stopped nodes.
func isolated(t *testing.T, bin string, command ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "unshare", append([]string{"--pid", "--net", "--mount-proc", "--kill-child",
		"bash", "-c", `ip link set lo up && "$@"; exit`, "bash"}, command...)...)
	cmd.Dir, cmd.SysProcAttr = t.TempDir(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Env = []string{"HOME=" + cmd.Dir, "TMPDIR=" + cmd.Dir, "PATH=" + bin + ":" + os.Getenv("PATH"), "LANG=C.UTF-8"}
	return cmd
}

const commands = `
trap 'tail -n 15 .ccm/test/*/logs/system.log' ERR
up() { test "$(ccm node1 nodetool status | grep -c ^UN)" = $1; }
cql() { echo "$2;" | ccm $1 cqlsh -u cassandra -p cassandra; }

ccm create test -n 3 --install-dir "$0" $1
ccm updateconf 'authenticator: PasswordAuthenticator' 'write_request_timeout: 30s' 'read_request_timeout: 30s'
ccm start
up 3
cql node2 'SELECT tokens FROM system.local' | grep -oE "'-?[0-9]+'" | wc -l | grep -x $2
login='-rate threads=4 -mode native cql3 user=cassandra password=cassandra'
ccm stress write n=500 no-warmup cl=ALL -schema 'replication(factor=2)' $login

python -c '
from ccmlib.cluster_factory import ClusterFactory
node = ClusterFactory.load("'$HOME'/.ccm", "test").nodes["node2"]
node.stop(wait_other_notice=True)
node.start(wait_for_binary_proto=True)
node.drain(block_on_log=True)'
ccm node2 stop
up 2
ccm node2 start --wait-for-binary-proto

ccm add node4 -i 127.0.0.4 -j 7400 -b
ccm node4 start --wait-for-binary-proto
up 4
ccm node3 decommission
ccm node3 stop
ccm node3 remove
up 3

ccm stop
ccm start
ccm node4 stress read n=500 no-warmup $login
cql node4 'SELECT count(*) FROM keyspace1.standard1' | grep -w 500
ccm remove
test -z "$(grep -lx helenus-agent /proc/[0-9]*/comm)"
`

// TestCommands drives a cluster with ccm as PyPI publishes it.
func TestCommands(t *testing.T) {
	dir, bin := install(t), peer.PythonWith(t, "ccm==3.1.5", "setuptools<80")
	for tokens, flag := range map[string]string{"1": "", "256": "--vnodes"} {
		t.Run("tokens="+tokens, func(t *testing.T) {
			t.Parallel()
			out, err := isolated(t, bin, "bash", "-exc", commands, dir, flag, tokens).CombinedOutput()
			t.Logf("%s", out)
			if err != nil {
				t.Error(err)
			}
		})
	}
}
