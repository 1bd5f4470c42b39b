package agent

import (
	"context"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"helenus/ctl/adminclient"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// dialAsNobody connects from a thread that has dropped root. The thread stays locked, so it ends with its goroutine.
func dialAsNobody(ctx context.Context, address string) (nc net.Conn, err error) {
	const nobody = 65534
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		for _, call := range [][2]uintptr{{unix.SYS_SETGROUPS, 0}, {unix.SYS_SETGID, nobody},
			{unix.SYS_SETUID, nobody}} {
			if _, _, errno := unix.RawSyscall(call[0], call[1], 0, 0); errno != 0 {
				err = errno
				return
			}
		}
		nc, err = adminclient.DialSocketOrPort(ctx, address)
	}()
	<-done
	return nc, err
}

// A user of the node's machine can do nothing through the socket, and nothing through the loopback port.
func TestAttackerLocalUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to become another user")
	}
	s := startSecured(t)
	port := adminclient.New("127.0.0.1:" + s.port)
	socket := port.With(adminclient.Options{Dial: dialAsNobody})
	for want, c := range map[report.ErrorKind]*adminclient.Client{report.Forbidden: socket, report.Unauthenticated: port} {
		for _, n := range []operation.Node{c, c.To("127.0.0.1")} {
			_, stop := operation.SwitchBinary.Ask(t.Context(), n, report.Switch{})
			_, snapshot := operation.Snapshot.Ask(t.Context(), n, report.SnapshotRequest{})
			_, load := operation.Import.Ask(t.Context(), n, report.ImportRequest{})
			_, status := operation.Status.Ask(t.Context(), n, report.KeyspaceRequest{})
			_, metrics := c.Metrics(t.Context())
			for _, err := range []error{stop, snapshot, load, status, metrics} {
				if report.KindOf(err) != want || !strings.Contains(err.Error(), "sudo") {
					t.Errorf("%v, want %s", err, want)
				}
			}
		}
	}
	s.audited([]string{"ADMIN_REFUSED", `"user":"nobody"`, `"via":"socket"`},
		[]string{"ADMIN_REFUSED", `"source":"127.0.0.1"`, "requires a login"})
}
