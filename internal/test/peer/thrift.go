package peer

import (
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// AwaitThrift waits for the Thrift port of a Cassandra 3 with start_rpc, which opens last, and returns its address.
func AwaitThrift(t *testing.T, host string) string {
	t.Helper()
	address := net.JoinHostPort(host, "9160")
	testagent.Eventually(t, "Cassandra's Thrift port", func() string {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err.Error()
		}
		conn.Close()
		return ""
	})
	return address
}

// Pycassa returns the path of a Python 2 with pycassa and nose, installing it on first use.
func Pycassa(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Clients, "micromamba")
	python := filepath.Join(conda(t, "python-2", "python=2.7", "pip"), "bin", "python")
	once(t, cacheDir(t, "python-2/pycassa"), func() {
		output(t, exec.Command(python, "-m", "pip", "install", "-q", "thrift==0.9.3", "nose==1.3.7", "pycassa==1.11.2"))
	})
	return python
}

// ThriftPytest returns the path of a Python with what thrift_test.py of cassandra-dtest needs.
func ThriftPytest(t testing.TB) string {
	t.Helper()
	testenv.Need(t, testenv.Clients, "python3")
	return environment(t, slices.Concat(requirements, []byte("thrift==0.16.0\npytest==7.4.4\n"))).program("python")
}
