// Package adminsocket is the Unix socket on which a node serves its admin API to users of its own machine.
//
// The agent and ctl both derive the socket's name from the loopback address of the admin port, so ctl finds the socket
// without reading the node's configuration, and nodes that share a machine never collide. Anyone may connect: the
// kernel reports who did (PeerOf), and the node decides by that, which also lets it log those whom it refuses.
package adminsocket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const (
	// Group is the operating system group whose members may administer a node through its socket.
	Group = "helenus"
	// runtimeDir is the RuntimeDirectory of helenus.service.
	runtimeDir = "/run/helenus"
)

// names returns the default socket of the node with the given admin port, and the one that it uses if it does not own
// runtimeDir. On Linux the latter is an abstract socket, which needs no writable directory, disappears with the
// process, and belongs to a network namespace just as the port does.
func names(port netip.AddrPort) (service, other string) {
	name := fmt.Sprintf("admin-%s-%d.sock", port.Addr().Unmap(), port.Port())
	other = "@helenus/" + name
	if runtime.GOOS != "linux" {
		other = filepath.Join(os.TempDir(), "helenus-"+name)
	}
	return filepath.Join(runtimeDir, name), other
}

// Default returns the socket on which this process should listen, given the loopback address of its admin port.
func Default(port netip.AddrPort) string {
	service, other := names(port)
	if info, err := os.Stat(runtimeDir); err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid() {
		return service
	}
	return other
}

// Listen listens on the socket at path, which is abstract if it starts with "@". It replaces a socket that a killed
// process left behind, but neither one that is in use nor any other kind of file.
func Listen(path string) (net.Listener, error) {
	if strings.HasPrefix(path, "@") {
		return net.Listen("unix", path)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if nc, err := net.Dial("unix", path); err == nil {
			_ = nc.Close() // only a probe
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			_ = os.Remove(path) // if this fails, so does net.Listen
		}
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o666); err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	return ln, nil
}

// Dial connects to the default socket of the node whose admin port has the given loopback address.
func Dial(ctx context.Context, port netip.AddrPort) (net.Conn, error) {
	var d net.Dialer
	service, other := names(port)
	if nc, err := d.DialContext(ctx, "unix", service); err == nil {
		return nc, nil
	}
	nc, err := d.DialContext(ctx, "unix", other)
	if err != nil {
		return nil, err
	}
	// Any user can listen on this name while the node does not, and could then pose as the node.
	if server, err := PeerOf(nc.(*net.UnixConn)); err != nil || !server.Privileged {
		return nil, errors.Join(fmt.Errorf("socket %s belongs to %s", other, server.Name), err, nc.Close())
	}
	return nc, nil
}

// Peer is the user at the other end of a socket.
type Peer struct {
	Name string // the user's name, or "uid N" if there is none
	// Privileged is true for root, the user that this process runs as, and the members of Group.
	Privileged bool
}

// PeerOf returns the user at the other end of a connection, according to the kernel.
func PeerOf(nc *net.UnixConn) (Peer, error) {
	raw, err := nc.SyscallConn()
	if err != nil {
		return Peer{}, err
	}
	var uid uint32
	var groups []uint32
	controlErr := raw.Control(func(fd uintptr) { uid, groups, err = credentials(int(fd)) })
	if err = errors.Join(controlErr, err); err != nil {
		return Peer{}, fmt.Errorf("read the credentials of the socket's peer: %w", err)
	}
	return peerOf(uid, groups, Group), nil
}

func peerOf(uid uint32, groups []uint32, privilegedGroup string) Peer {
	id := strconv.FormatUint(uint64(uid), 10)
	p := Peer{Name: "uid " + id, Privileged: uid == 0 || int(uid) == os.Geteuid()}
	if u, err := user.LookupId(id); err == nil {
		p.Name = u.Username
	}
	if g, err := user.LookupGroup(privilegedGroup); err == nil {
		gid, err := strconv.ParseUint(g.Gid, 10, 32)
		p.Privileged = p.Privileged || (err == nil && slices.Contains(groups, uint32(gid)))
	}
	return p
}
