// Package testagent supports tests that run nodes as real processes. It builds helenus-agent and ctl, reserves ports,
// and polls for conditions.
package testagent

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"helenus/internal/test/testenv"
)

// Build builds helenus-agent in a temporary directory and returns its path. flags go to the go command.
func Build(t testing.TB, flags ...string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "helenus-agent")
	BuildAs(t, binary, flags...)
	return binary
}

// BuildAs builds the program at the given path, whose base name must be helenus-agent or ctl.
func BuildAs(t testing.TB, binary string, flags ...string) {
	t.Helper()
	testenv.Uncached()
	// Use go run with -exec cp instead of go build. go build would link the program every time, whereas go run caches
	// the linked binary. With -exec cp it copies that binary instead of running it.
	build := exec.Command("go", slices.Concat([]string{"run", "-exec", "cp"}, flags,
		[]string{"helenus/cmd/" + filepath.Base(binary), binary})...)
	if slices.Contains(flags, "-race") {
		build.Env = append(os.Environ(), "CGO_ENABLED=1")
	}
	out, err := build.CombinedOutput()
	if err != nil {
		t.Fatalf("build %s: %v\n%s", filepath.Base(binary), err, out)
	}
}

// LongTimeouts is a YAML fragment for Helenus or Cassandra that keeps requests from timing out on a busy machine.
const LongTimeouts = `read_request_timeout: 60s
range_request_timeout: 60s
write_request_timeout: 60s
counter_write_request_timeout: 60s
cas_contention_timeout: 60s
request_timeout: 60s
`

const pollPeriod = 20 * time.Millisecond

// Eventually calls lacking repeatedly until it returns "". Any other result describes what the test is still waiting
// for.
//
// The time needed depends on the machine and on the size of the test, so the limit follows the -timeout of go test: a
// wait may take a quarter of the time that is left. All tests of a package share that timeout, so a wait that used it
// up would fail the later tests too.
func Eventually(t *testing.T, what string, lacking func() string) {
	t.Helper()
	began := time.Now()
	end, hasTimeout := t.Deadline()
	limit := end.Sub(began) / 4

	for why := lacking(); why != ""; why = lacking() {
		if waited := time.Since(began); hasTimeout && waited > limit {
			t.Fatalf("timed out after %v waiting for %s: %s", waited.Round(time.Second), what, why)
		}
		<-time.After(pollPeriod)
	}
}

// Nodes get ports from firstPort up to firstPort+ports. These are below the ephemeral range, which starts at 32768, so
// a restarted node cannot find its port taken by some outgoing connection. The next range of the same size is used for
// reservations; see reserve.
const firstPort, ports = 12000, 10000

// Ports reserves distinct free ports on 127.0.0.1. No other test gets them until this one ends, even while its nodes
// are down.
func Ports(t testing.TB, into ...*int) {
	t.Helper()
	PortsAt(t, "127.0.0.1", into...)
}

// PortsAt is like Ports for another local address. It skips the test if the address is not available.
func PortsAt(t testing.TB, host string, into ...*int) {
	t.Helper()
	for _, port := range into {
		for tries := 0; ; tries++ {
			*port = firstPort + rand.IntN(ports)
			err := reserve(t, host, *port)
			if err == nil {
				break
			}
			if errors.Is(err, syscall.EADDRNOTAVAIL) {
				t.Skipf("this machine has no address %s: %v", host, err)
			}
			if tries == 100 {
				t.Fatal(err)
			}
		}
	}
}

// reserve claims a free port until the test ends. The port itself must stay free for the node, so reserve listens on
// port+ports instead. That makes reserve fail for the same port in every other test process.
func reserve(t testing.TB, host string, port int) error {
	marker, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port+ports)))
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
	if err != nil {
		return errors.Join(err, marker.Close())
	}
	t.Cleanup(func() { marker.Close() })
	return ln.Close()
}
