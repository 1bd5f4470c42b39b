package lab

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
)

// pollTimeout limits one round of requests to the nodes, in case one of them hangs.
const pollTimeout = 5 * time.Second

// stallTimer cancels a context when no progress has been made for a timeout. A fixed deadline would not do: a joining
// node streams its data before it serves clients, which can take hours.
type stallTimer struct {
	timeout time.Duration
	cancel  context.CancelFunc
	timer   *time.Timer
	seen    int64
}

func newStallTimer(ctx context.Context, timeout time.Duration) (context.Context, *stallTimer) {
	ctx, cancel := context.WithCancel(ctx)
	return ctx, &stallTimer{timeout: timeout, cancel: cancel, timer: time.AfterFunc(timeout, cancel)}
}

// observe records the number of bytes streamed so far, and restarts the timer if that number has changed. The number
// also changes when streaming finishes, because it then drops to 0, so the node gets a full timeout to start serving.
func (t *stallTimer) observe(bytes int64) {
	if bytes != t.seen {
		t.seen = bytes
		t.timer.Reset(t.timeout)
	}
}

// awaitUp waits until every node that should run serves the admin API and CQL, and sees all the others as up.
func awaitUp(ctx context.Context, c *cli.Context, stall *stallTimer, nodes []*upNode) error {
	var running []*upNode
	for _, n := range nodes {
		if n.runs() {
			running = append(running, n)
		}
	}

	var who *upNode
	var notReadyErr error
	for {
		n, err := firstUnready(ctx, c, running)
		var left leftError
		if errors.As(err, &left) {
			if err := n.retire(ctx); err != nil {
				return err
			}
			running = slices.DeleteFunc(running, func(r *upNode) bool { return r == n })
			continue
		}

		var wrong foreignNodeError
		if err == nil || errors.As(err, &wrong) {
			return err
		}

		// After a timeout, report why the node was not ready before, instead of "context canceled".
		if who == nil || ctx.Err() == nil {
			who, notReadyErr = n, err
		}
		for _, n := range running {
			if err := n.checkAlive(); err != nil {
				return err
			}
		}

		stall.observe(copiedBytes(ctx, c, running))
		if !pause.For(ctx, upPoll) {
			return fmt.Errorf("node %d, process %d: %w; last lines of %s:\n%s", who.number, who.process.PID,
				notReadyErr, who.logFile(), who.logTail(logTailLines))
		}
	}
}

// firstUnready returns a node that is not ready yet and the reason, or nil if all are ready.
func firstUnready(ctx context.Context, c *cli.Context, nodes []*upNode) (*upNode, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for _, n := range nodes {
		if n.hostID != "" {
			continue
		}
		id, err := serves(ctx, c, n)
		if err != nil {
			return n, err
		}
		n.hostID = id
	}
	for _, n := range nodes {
		if err := seesAll(ctx, c, n, nodes); err != nil {
			return n, err
		}
	}
	return nil, nil
}

// copiedBytes returns the bytes streamed so far by the nodes that do not serve clients yet.
func copiedBytes(ctx context.Context, c *cli.Context, nodes []*upNode) (bytes int64) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for _, n := range nodes {
		if n.hostID != "" {
			continue
		}
		network, err := operation.NetStats.Ask(ctx, c.NodeAt(n.at.admin()), report.Empty{})
		if err != nil {
			continue // still starting
		}
		for _, t := range network.Transfers {
			bytes += t.DoneBytes
		}
	}
	return bytes
}

// foreignNodeError means that something other than the expected node responds at its address, so waiting will not help.
type foreignNodeError struct{ error }

// leftError means that a node has left the cluster.
type leftError struct{ error }

// Unwrap exposes the underlying error, which determines the exit code.
func (e leftError) Unwrap() error { return e.error }

// wasExitingError means that a node was not started because its process still existed, but the process was in fact
// shutting down and has now exited. The caller can retry to start it.
type wasExitingError struct{ error }

// hasLeft reports whether a running node has been decommissioned.
func (n *upNode) hasLeft(ctx context.Context, c *cli.Context) bool {
	network, err := operation.NetStats.Ask(ctx, c.NodeAt(n.at.admin()), report.Empty{})
	return err == nil && network.Mode == report.Decommissioned
}

// retireLeft stops the nodes that have left the cluster.
func retireLeft(ctx context.Context, c *cli.Context, l lab) error {
	existing, err := l.nodes()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for _, one := range existing {
		n, err := loadNode(one)
		if err == nil && n.wasRunning && n.hasLeft(ctx, c) {
			err = n.retire(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// retire stops a node that has left the cluster. Its directory stays, because node numbers must have no gaps.
func (n *upNode) retire(ctx context.Context) error {
	if err := stopNodes(ctx, []*upNode{n}, syscall.SIGTERM, time.Minute); err != nil {
		return err
	}
	return n.markLeft()
}

// markLeft records that a stopped node has left the cluster, so that it is not restarted with its old identity.
func (n *upNode) markLeft() error {
	n.left = true
	n.wanted = false
	n.wasRunning = false
	if err := os.WriteFile(n.leftFile(), nil, 0o644); err != nil {
		return fmt.Errorf("record that node %d has left: %w", n.number, err)
	}
	return n.removePID()
}

// serves checks that the node responds on its admin and CQL ports, and returns its host ID.
func serves(ctx context.Context, c *cli.Context, n *upNode) (string, error) {
	ready, err := operation.Ready.Ask(ctx, c.NodeAt(n.at.admin()), report.Empty{})
	var reported *report.Error
	if errors.As(err, &reported) && reported.Kind == report.Conflict {
		if n.hasLeft(ctx, c) {
			return "", leftError{err}
		}
		return "", foreignNodeError{fmt.Errorf("node %d: %w", n.number, err)}
	}
	if err != nil {
		return "", fmt.Errorf("not ready yet: %w", err)
	}
	if ready.PID != n.process.PID {
		return "", foreignNodeError{fmt.Errorf("the node at %s is process %d, not %d", n.at.admin(), ready.PID,
			n.process.PID)}
	}
	if err := probeCQL(ctx, n.at.cql()); err != nil {
		return "", fmt.Errorf("not serving clients yet: %w", err)
	}
	return ready.HostID, nil
}

// seesAll checks that n sees every one of nodes as up and joined.
func seesAll(ctx context.Context, c *cli.Context, n *upNode, nodes []*upNode) error {
	if len(nodes) == 1 {
		return nil
	}
	ring, err := operation.Status.Ask(ctx, c.NodeAt(n.at.admin()), report.KeyspaceRequest{})
	if err != nil {
		return fmt.Errorf("cannot get its view of the cluster: %w", err)
	}
	seen := map[string]report.Member{}
	for _, m := range ring.Members {
		seen[m.HostID] = m
	}
	for _, other := range nodes {
		switch m := seen[other.hostID]; {
		case m.HostID == "":
			return fmt.Errorf("it does not know node %d (%s)", other.number, other.at.storage())
		case m.Liveness != report.Up:
			return fmt.Errorf("it sees node %d (%s) %s", other.number, other.at.storage(), m.Liveness)
		case m.Movement == report.Joining:
			return fmt.Errorf("it does not know yet that node %d (%s) has joined", other.number, other.at.storage())
		}
	}
	return nil
}

// removeRejected cleans up after a start that failed with err. It deletes the directories of newly added nodes that
// exited without joining the cluster, because every later ctl up would otherwise fail on them again. It returns err,
// with a note about any nodes that it deleted.
func removeRejected(ctx context.Context, c *cli.Context, nodes []*upNode, err error) error {
	var member *upNode // an existing, running node that can report the membership
	for _, n := range nodes {
		if n.config == nil && n.process.alive() {
			member = n
		}
	}
	if member == nil {
		return err
	}

	known, whole := awaitSettled(ctx, c, member, nodes)
	if !whole {
		return err
	}

	var out []string
	for i := len(nodes) - 1; i >= 0; i-- { // Delete only from the end, because node numbers must have no gaps.
		n := nodes[i]
		if n.config == nil || known[n.at.storage()] || n.process.alive() {
			break
		}
		if err := os.RemoveAll(n.dir); err != nil {
			return cli.Errorf("remove the directory of node %d: %v", n.number, err)
		}
		out = append(out, fmt.Sprint(n.number))
	}

	if len(out) == 0 {
		return err
	}
	slices.Reverse(out)
	return fmt.Errorf("%w\nNode %s did not join the cluster and was removed from the lab", err, strings.Join(out, ", "))
}

// awaitSettled waits until each new node has either exited or joined, and returns the storage addresses of the
// cluster's members.
func awaitSettled(
	ctx context.Context, c *cli.Context, member *upNode, nodes []*upNode,
) (known map[string]bool, ok bool) {
	for {
		ring, err := operation.Status.Ask(ctx, c.NodeAt(member.at.admin()), report.KeyspaceRequest{})
		if err != nil {
			return nil, false
		}
		known = map[string]bool{}
		for _, m := range ring.Members {
			known[net.JoinHostPort(m.Address, strconv.Itoa(m.Port))] = true
		}
		if !slices.ContainsFunc(nodes, func(n *upNode) bool {
			return n.config != nil && n.process.alive() && !known[n.at.storage()]
		}) {
			return known, true
		}
		if !pause.For(ctx, upPoll) {
			return nil, false
		}
	}
}

// checkAlive returns an error if the node's process has exited.
func (n *upNode) checkAlive() error {
	if n.process.alive() {
		return nil
	}
	how := "status unknown"
	if n.exit == nil {
		if n.wanted {
			return wasExitingError{n.exitError(how)}
		}
	} else if err := <-n.exit; err != nil {
		how = err.Error()
		if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == helenus.ExitRemoved {
			return cmp.Or(n.markLeft(),
				error(leftError{cli.Errorf("node %[1]d is no longer a member of the cluster; run ctl up --node %[1]d "+
					"to add it as a new node", n.number)}))
		}
	}
	return errors.Join(n.exitError(how), n.removePID())
}

// probeCQL checks that the CQL port responds. A port that requires TLS closes other connections, and may also require a
// client certificate, so a handshake is enough there.
func probeCQL(ctx context.Context, address string) error {
	err := probeOptions(ctx, address)
	if err == nil {
		return nil
	}

	// Nothing is sent after the handshake, so the certificate need not be trusted.
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: time.Second}, Config: &tls.Config{InsecureSkipVerify: true}}
	conn, handshakeErr := dialer.DialContext(ctx, "tcp", address)
	if handshakeErr != nil {
		return err
	}
	_ = conn.Close() // the node may have closed it first
	return nil
}

// probeOptions sends OPTIONS and expects SUPPORTED (native protocol v4, sections 2 and 4).
func probeOptions(ctx context.Context, address string) error {
	dialer := net.Dialer{Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Second)); err != nil {
		return err
	}
	const opOptions, opSupported = 0x05, 0x06
	if _, err := conn.Write([]byte{0x04, 0, 0, 0, opOptions, 0, 0, 0, 0}); err != nil {
		return err
	}
	var header [9]byte
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return err
	}
	if header[4] != opSupported {
		return fmt.Errorf("%s responded to OPTIONS with opcode %#x", address, header[4])
	}
	return nil
}
