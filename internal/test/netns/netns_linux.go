package netns

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// HostsMax is how many hosts a network may have.
const HostsMax = 250

// Network is a bridge with hosts. Its methods are not safe for concurrent use, but those of its Hosts, except
// Bind, are.
type Network struct {
	Hosts  []*Host
	bridge *os.File
}

// Host is a network namespace that acts as one machine. It has a loopback interface, and an interface with Address that
// the other hosts can reach.
type Host struct {
	Address netip.Addr
	// Name, if set, is the host name that its processes see. Like Bind, it must not change concurrently with Start.
	Name  string
	ns    *os.File
	mac   net.HardwareAddr
	port  int      // interface index
	binds []string // pairs of a source and a mount point; see Bind
}

// void is an unassigned MAC address. Packets sent to it are dropped silently.
var void = net.HardwareAddr{2, 0, 0, 0, 0xff, 0xff}

// New creates a network of n hosts. It fails without the necessary privileges.
func New(n int) (*Network, error) {
	if n > HostsMax {
		return nil, fmt.Errorf("netns: %d hosts exceed the limit of %d", n, HostsMax)
	}
	net := &Network{}
	if err := net.build(n); err != nil {
		net.Close()
		return nil, fmt.Errorf("netns: %w", err)
	}
	return net, nil
}

func (n *Network) build(hosts int) error {
	var err error
	n.bridge, err = newNamespace()
	if err != nil {
		return err
	}
	var bridge int
	err = enter(n.bridge, func() error {
		bridge, err = addBridge("bridge")
		return err
	})
	if err != nil {
		return err
	}
	for i := range hosts {
		h := &Host{
			Address: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}),
			mac:     net.HardwareAddr{2, 0, 0, 0, 0, byte(i + 1)},
		}
		h.ns, err = newNamespace()
		if err != nil {
			return err
		}
		n.Hosts = append(n.Hosts, h)
		if err := enter(n.bridge, func() error { return addVeth(fmt.Sprintf("host%d", i+1), bridge, h) }); err != nil {
			return err
		}
		if err := enter(h.ns, h.configure); err != nil {
			return err
		}
	}
	for _, a := range n.Hosts {
		for _, b := range n.Hosts {
			if err := n.Pass(a, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// newNamespace creates a namespace that exists while the returned file is open or a process runs in it.
func newNamespace() (ns *os.File, err error) {
	err = onLockedThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create network namespace (requires root): %w", err)
		}
		ns, err = os.Open("/proc/thread-self/ns/net")
		return err
	})
	return ns, err
}

// enter runs f on a thread in the namespace. Sockets and processes that f creates belong to it.
func enter(ns *os.File, f func() error) error {
	return onLockedThread(func() error {
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter a network namespace: %w", err)
		}
		return f()
	})
}

// onLockedThread runs f on a dedicated OS thread, and afterwards moves the thread back to its original network
// namespace.
//
// The usual approach of letting the thread exit does not work here. Processes that f started would be killed with the
// thread, because they use Pdeathsig. And if f happened to run on the main thread, which never exits, /proc/net would
// show the wrong namespace from then on.
func onLockedThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		home, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			done <- err
			return
		}
		defer home.Close()
		err = f()
		if unix.Setns(int(home.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread() // otherwise the thread exits with the goroutine
		}
		done <- err
	}()
	return <-done
}

// configure brings up the host's interfaces and assigns its address.
func (h *Host) configure() error {
	i, err := net.InterfaceByName(portName)
	if err != nil {
		return err
	}
	h.port = i.Index
	nl, err := openNetlink()
	if err != nil {
		return err
	}
	defer nl.close()
	if err := nl.setUp(loopback); err != nil {
		return err
	}
	if err := nl.setUp(h.port); err != nil {
		return err
	}
	return nl.addAddress(h.port, h.Address)
}

// NarrowLoopback leaves the host with 127.0.0.1 as its only loopback address, as on macOS.
func (h *Host) NarrowLoopback() error {
	return enter(h.ns, func() error {
		nl, err := openNetlink()
		if err != nil {
			return err
		}
		defer nl.close()

		wide, narrow := netip.MustParsePrefix("127.0.0.1/8"), netip.MustParsePrefix("127.0.0.1/32")
		if err := nl.changeAddress("delete address", unix.RTM_DELADDR, 0, loopback, wide); err != nil {
			return err
		}
		return nl.changeAddress("add address", unix.RTM_NEWADDR, create, loopback, narrow)
	})
}

// Pass lets packets from one host reach another, which is the initial state. It undoes Drop.
func (n *Network) Pass(from, to *Host) error { return from.send(to, to.mac) }

// Drop silently drops packets from one host to another, by pointing the sender's static ARP entry at an unused MAC
// address. The sender therefore sees timeouts, as in a real partition, and not "host unreachable" errors.
func (n *Network) Drop(from, to *Host) error { return from.send(to, void) }

func (h *Host) send(to *Host, mac net.HardwareAddr) error {
	if h == to {
		return nil
	}
	return enter(h.ns, func() error {
		nl, err := openNetlink()
		if err != nil {
			return err
		}
		defer nl.close()
		return nl.setNeighbor(h.port, to.Address, mac)
	})
}

// Cut partitions the given hosts from all others, in both directions.
func (n *Network) Cut(hosts ...*Host) error { return n.around(hosts, n.Drop) }

// Join undoes Cut of the same hosts.
func (n *Network) Join(hosts ...*Host) error { return n.around(hosts, n.Pass) }

func (n *Network) around(hosts []*Host, do func(from, to *Host) error) error {
	for _, a := range hosts {
		for _, b := range n.Hosts {
			if slices.Contains(hosts, b) {
				continue
			}
			if err := do(a, b); err != nil {
				return err
			}
			if err := do(b, a); err != nil {
				return err
			}
		}
	}
	return nil
}

// Limit limits a host's incoming bandwidth. It needs tc from iproute2.
func (n *Network) Limit(h *Host, bytesPerSecond int) error {
	port := fmt.Sprintf("host%d", slices.Index(n.Hosts, h)+1)
	return enter(n.bridge, func() error {
		text, err := exec.Command("tc", "qdisc", "replace", "dev", port, "root", "tbf", "rate",
			fmt.Sprint(8*bytesPerSecond), "burst", "256kb", "latency", "100ms").CombinedOutput()
		if err != nil {
			return fmt.Errorf("netns: tc: %w: %s", err, text)
		}
		return nil
	})
}

// Bind makes the host's processes see the file or directory source at the path target, which must exist. The
// machine's own mounts are not changed. Bind must not be called concurrently with Start, and needs mount(8).
func (h *Host) Bind(source, target string) { h.binds = append(h.binds, source, target) }

// mountScript mounts the pairs of arguments before "--", and then runs the command after it.
const mountScript = `while [ "$1" != -- ]; do mount -n --bind "$1" "$2" || exit; shift 2; done; shift; exec "$@"`

// nameScript sets the host name to $0, and then runs its arguments.
const nameScript = `hostname "$0" && exec "$@"`

// Start starts a process in the host. The process is killed when the test process exits.
func (h *Host) Start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if len(h.binds) > 0 {
		// A Go program cannot return from a mount namespace, so each process gets a new one with the same mounts.
		cmd.SysProcAttr.Unshareflags = unix.CLONE_NEWNS
		cmd.Args = slices.Concat([]string{"sh", "-c", mountScript, "sh"}, h.binds, []string{"--", cmd.Path},
			cmd.Args[1:])
		cmd.Path = "/bin/sh"
	}
	if h.Name != "" {
		cmd.SysProcAttr.Unshareflags |= unix.CLONE_NEWUTS
		cmd.Args = slices.Concat([]string{"sh", "-c", nameScript, h.Name, cmd.Path}, cmd.Args[1:])
		cmd.Path = "/bin/sh"
	}
	return enter(h.ns, cmd.Start)
}

// Dial connects from the host to a numeric address.
func (h *Host) Dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = enter(h.ns, func() (err error) {
		var d net.Dialer
		conn, err = d.DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// Listen listens on an address of the host.
func (h *Host) Listen(network, address string) (ln net.Listener, err error) {
	err = enter(h.ns, func() (err error) {
		ln, err = net.Listen(network, address)
		return err
	})
	return ln, err
}

// Close releases the namespaces. They disappear once no process runs in them.
func (n *Network) Close() {
	for _, h := range n.Hosts {
		_ = h.ns.Close() // read-only
	}
	if n.bridge != nil {
		_ = n.bridge.Close() // read-only
	}
}
