package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/semaphore"

	"helenus/ctl/adminclient"
	"helenus/internal/escape"
)

const (
	// tunnelCommand is the hidden command that ctl runs on an ssh host to reach the node's socket there.
	tunnelCommand = "tunnel"
	// tunnelGreeting is what that command prints once it has connected.
	tunnelGreeting = "connected\n"
	// tunnelRefused is the exit code of that command if the node does not listen. It is EX_UNAVAILABLE of sysexits.h,
	// and differs from the codes of a shell that cannot run ctl.
	tunnelRefused = 69
	// sshFailed is the exit code of ssh for its own errors, as opposed to errors of the remote command.
	sshFailed = 255
)

// errSSH is wrapped by the errors of the ssh process.
var errSSH = errors.New("ssh")

// tunnelCmd connects standard input and output to the admin API of a node on this machine.
func (c *Context) tunnelCmd() *cobra.Command {
	return &cobra.Command{Use: tunnelCommand + " ADDRESS", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			nc, err := socketDialer(c.Access.Socket)(cmd.Context(), args[0])
			if err != nil {
				return Exit(tunnelRefused, err)
			}
			defer nc.Close()
			fmt.Fprint(c.Out, tunnelGreeting)
			go func() {
				_, _ = io.Copy(nc, c.In) // the other end notices a failure
				_ = nc.Close()
			}()
			_, _ = io.Copy(escape.Raw(c.Out), nc)
			return nil
		}}
}

// sshSocket returns a dialer that runs ctl on host, so that the node sees the ssh user at its Unix socket. If ctl
// cannot run there, as in an account that only allows forwarding, the dialer forwards to the admin port instead.
func sshSocket(host, socket string) adminclient.Dialer {
	return func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := startSSH(ctx, "-T", "--", host, "ctl", tunnelCommand,
			escape.Shell("--socket="+socket), escape.Shell(address))
		if err != nil {
			return nil, err
		}
		stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
		greeting := make([]byte, len(tunnelGreeting))
		_, err = io.ReadFull(nc, greeting)
		if stop() && err == nil && string(greeting) == tunnelGreeting {
			return nc, nil
		}
		_ = nc.Close()
		// If the node is restarting, a forwarded connection could find it back, and would be asked for a password.
		code := nc.ssh.ProcessState.ExitCode()
		isFinal := code == sshFailed || code == tunnelRefused
		mayForward := !isFinal && socket == "" && ctx.Err() == nil
		if err != nil && !mayForward {
			return nil, err
		}
		return sshForward(host)(ctx, address)
	}
}

// sshForward returns a dialer that tunnels through host with "ssh -W" and any other options.
func sshForward(host string, options ...string) adminclient.Dialer {
	return func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := startSSH(ctx, slices.Concat(options, []string{"-W", address, "--", host})...)
		if err != nil {
			return nil, err
		}
		return nc, nil
	}
}

// keepAlive makes ssh notice a lost host within two minutes. A call such as a move is silent for hours, so it cannot
// have a timeout.
const keepAlive = "-oServerAliveInterval=30"

// sshHost matches IP addresses and host names. ssh passes the host to a shell if it uses a jump host or a ProxyCommand.
var sshHost = regexp.MustCompile(`^[\w:][\w.:%-]*$`)

// sshRoute returns the destination and options with which ssh reaches host through the [USER@]HOST in via, as the same
// user. If via is empty, it connects directly. host may come from a node.
func sshRoute(via, host string) (destination string, options []string, err error) {
	if !sshHost.MatchString(host) {
		return "", nil, fmt.Errorf("cannot connect to %q with ssh: it is not an IP address or host name", host)
	}
	destination = via[:strings.LastIndexByte(via, '@')+1] + host
	if via == "" || via == destination { // ssh refuses to jump through its own destination
		return destination, []string{keepAlive}, nil
	}
	return destination, []string{keepAlive, "-J", via}, nil
}

// SSHOutput runs a command on host, which it reaches through the [USER@]HOST in via unless that is empty, and returns
// the command's standard output. If ssh fails, so do the reads. It is killed when the output is closed or ctx is done.
func SSHOutput(ctx context.Context, via, host, command string) (io.ReadCloser, error) {
	destination, options, err := sshRoute(via, host)
	if err != nil {
		return nil, err
	}
	s, err := startSSH(ctx, append(options, "-T", "--", destination, command)...)
	if err != nil {
		return nil, err
	}
	return sshOutput{s, context.AfterFunc(ctx, func() { _ = s.Close() })}, nil
}

// SSHSession runs a command on [USER@]HOST, and returns its standard input and output. Ctrl-C does not reach this ssh,
// so that the caller can still collect results. It therefore cannot prompt either.
func SSHSession(ctx context.Context, destination, command string) (io.ReadWriteCloser, error) {
	ssh := exec.Command("ssh", keepAlive, "-oBatchMode=yes", "-T", "--", destination, command)
	ssh.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	s, err := startSSHCommand(ctx, ssh)
	if err != nil {
		return nil, err
	}
	return s, nil
}

type sshOutput struct {
	*sshConn
	stop func() bool
}

// Close implements io.Closer.
func (o sshOutput) Close() error {
	o.stop()
	return o.sshConn.Close()
}

// pipes joins a reader and a writer.
type pipes struct {
	io.Reader
	io.Writer
}

// sshConn is a connection over the standard input and output of an ssh process. ssh handles authentication itself, and
// prompts on the terminal if it must.
type sshConn struct {
	pipes
	ssh    *exec.Cmd
	stderr bytes.Buffer // complete once wait has returned
	wait   func() error
	// loggedIn frees the process's slot in logins. It may be called more than once.
	loggedIn func()
}

const (
	// loginsMax limits the ssh processes that log in at a time. They may all use one jump host, and by default sshd
	// drops connections at random once 10 are not yet authenticated (MaxStartups).
	loginsMax = 8
	// ssh does not report when it has logged in. That is assumed at its first output, or after loginTimeMax.
	loginTimeMax = 10 * time.Second
)

var logins = semaphore.NewWeighted(loginsMax)

// startSSH starts ssh. ctx limits only the wait for other logins.
func startSSH(ctx context.Context, args ...string) (*sshConn, error) {
	return startSSHCommand(ctx, exec.Command("ssh", args...))
}

func startSSHCommand(ctx context.Context, ssh *exec.Cmd) (*sshConn, error) {
	if err := logins.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	s := &sshConn{ssh: ssh, loggedIn: sync.OnceFunc(func() { logins.Release(1) })}
	time.AfterFunc(loginTimeMax, s.loggedIn)
	// A ControlMaster that ssh leaves in the background may keep standard error open.
	s.ssh.Stderr = &s.stderr
	s.ssh.WaitDelay = 100 * time.Millisecond
	s.wait = sync.OnceValue(s.ssh.Wait)
	in, inErr := s.ssh.StdinPipe()
	out, outErr := s.ssh.StdoutPipe()
	err := errors.Join(inErr, outErr)
	if err == nil {
		err = s.ssh.Start()
	}
	if err != nil {
		s.loggedIn()
		return nil, err
	}
	s.pipes = pipes{out, in}
	return s, nil
}

// Read implements net.Conn. If ssh has failed, the error is what it printed.
func (s *sshConn) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	s.loggedIn()
	if errors.Is(err, io.EOF) && errors.As(s.wait(), new(*exec.ExitError)) {
		err = fmt.Errorf("%w: %s (%s)", errSSH, strings.Join(strings.Fields(s.stderr.String()), " "),
			s.ssh.ProcessState)
	}
	return n, err
}

// Close implements net.Conn.
func (s *sshConn) Close() error {
	_ = s.ssh.Process.Kill() // it may have exited already
	_ = s.wait()             // closes the pipes; the error only says that it was killed
	s.loggedIn()
	return nil
}

// The clients need no real addresses, and enforce timeouts through contexts rather than deadlines.

func (s *sshConn) LocalAddr() net.Addr              { return &net.UnixAddr{Name: "ssh", Net: "pipe"} }
func (s *sshConn) RemoteAddr() net.Addr             { return s.LocalAddr() }
func (s *sshConn) SetDeadline(time.Time) error      { return nil }
func (s *sshConn) SetReadDeadline(time.Time) error  { return nil }
func (s *sshConn) SetWriteDeadline(time.Time) error { return nil }
