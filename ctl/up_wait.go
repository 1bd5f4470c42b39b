package ctl

import (
	"cmp"
	"context"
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
	"helenus/internal/operation"
	"helenus/internal/pause"
	"helenus/internal/report"
)

// askTimeout bounds one look at the nodes: one of them may be stuck.
const askTimeout = 5 * time.Second

// patience ends a wait when nothing has moved for a time: a node that joins copies its
// data before it serves, and that may take hours.
type patience struct {
	timeout time.Duration
	end     context.CancelFunc
	timer   *time.Timer
	seen    int64
}

func newPatience(ctx context.Context, timeout time.Duration) (context.Context, *patience) {
	ctx, end := context.WithCancel(ctx)
	return ctx, &patience{timeout: timeout, end: end, timer: time.AfterFunc(timeout, end)}
}

// copied is told how many bytes have come so far. When there is nothing to copy any
// more they are 0 again, and the time begins anew once more.
func (p *patience) copied(bytes int64) {
	if bytes != p.seen {
		p.seen = bytes
		p.timer.Reset(p.timeout)
	}
}

// awaitUp waits until all nodes that shall run answer operators and clients,
// and see each other.
func (c *command) awaitUp(ctx context.Context, patience *patience, nodes []*upNode) error {
	var running []*upNode
	for _, n := range nodes {
		if n.runs() {
			running = append(running, n)
		}
	}
	ticker := time.NewTicker(upPoll)
	defer ticker.Stop()
	var who *upNode
	var lack error
	for {
		n, err := c.lacking(ctx, running)
		var left leftError
		if errors.As(err, &left) {
			if err := n.retire(ctx); err != nil {
				return err
			}
			running = slices.DeleteFunc(running, func(r *upNode) bool { return r == n })
			continue
		}
		var wrong strangerError
		if err == nil || errors.As(err, &wrong) {
			return err
		}
		if who == nil || ctx.Err() == nil { // an error of a wait that is over says nothing
			who, lack = n, err
		}
		for _, n := range running {
			if err := n.gone(); err != nil {
				return err
			}
		}
		patience.copied(c.copied(ctx, running))
		select {
		case <-ctx.Done():
			return fmt.Errorf("node %d, process %d: %w; the end of %s:\n%s", who.number, who.process.PID, lack, who.logFile(), who.logTail(logTailLines))
		case <-ticker.C:
		}
	}
}

// lacking is a node that is not there yet, and what it lacks.
func (c *command) lacking(ctx context.Context, nodes []*upNode) (*upNode, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for _, n := range nodes {
		if n.hostID != "" {
			continue
		}
		id, err := c.serves(ctx, n)
		if err != nil {
			return n, err
		}
		n.hostID = id
	}
	for _, n := range nodes {
		if err := c.seesAll(ctx, n, nodes); err != nil {
			return n, err
		}
	}
	return nil, nil
}

// copied is how many bytes the nodes that do not serve yet have got from others.
func (c *command) copied(ctx context.Context, nodes []*upNode) (bytes int64) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for _, n := range nodes {
		if n.hostID != "" {
			continue
		}
		network, err := operation.NetStats.Ask(ctx, c.env.Dial(n.at.admin()), report.Empty{})
		if err != nil {
			continue // it has hardly begun
		}
		for _, t := range network.Transfers {
			bytes += t.DoneBytes
		}
	}
	return bytes
}

// strangerError says that somebody else is where a node of the lab should be:
// waiting does not help.
type strangerError struct{ error }

// leftError says that a node has left the cluster.
type leftError struct{ error }

// Unwrap is the error as operators get it.
func (e leftError) Unwrap() error { return e.error }

// wasEndingError says that a node which seemed to run was about to end. A node stops
// answering some time before its process is gone.
type wasEndingError struct{ error }

// hasLeft asks a running node whether it still belongs to the cluster.
func (n *upNode) hasLeft(ctx context.Context, c *command) bool {
	network, err := operation.NetStats.Ask(ctx, c.env.Dial(n.at.admin()), report.Empty{})
	return err == nil && network.Mode == report.Decommissioned
}

// retireLeft ends the nodes of a lab that have left the cluster.
func (c *command) retireLeft(ctx context.Context, l lab) error {
	there, err := l.nodes()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for _, one := range there {
		n, err := present(one)
		if err == nil && n.already && n.hasLeft(ctx, c) {
			err = n.retire(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// retire ends a node that has left the cluster. Its folder stays, as the others have their
// numbers.
func (n *upNode) retire(ctx context.Context) error {
	if err := end(ctx, []*upNode{n}, syscall.SIGTERM, time.Minute); err != nil {
		return err
	}
	return n.noteLeft()
}

// noteLeft keeps a node that has ended from being started again as what it was.
func (n *upNode) noteLeft() error {
	n.left, n.wanted, n.already = true, false, false
	if err := os.WriteFile(n.leftFile(), nil, 0o644); err != nil {
		return fmt.Errorf("note that node %d has left: %w", n.number, err)
	}
	return n.forget()
}

// serves asks the node as an operator and as a client, and is told its host id.
func (c *command) serves(ctx context.Context, n *upNode) (string, error) {
	ready, err := operation.Ready.Ask(ctx, c.env.Dial(n.at.admin()), report.Empty{})
	var told *report.Error
	if errors.As(err, &told) && told.Kind == report.Conflict {
		if n.hasLeft(ctx, c) {
			return "", leftError{err}
		}
		return "", strangerError{fmt.Errorf("node %d: %w", n.number, err)}
	}
	if err != nil {
		return "", fmt.Errorf("it does not serve yet: %w", err)
	}
	if ready.PID != n.process.PID {
		return "", strangerError{fmt.Errorf("the node at %s is process %d, not %d", n.at.admin(), ready.PID, n.process.PID)}
	}
	if err := askCQL(ctx, n.at.cql()); err != nil {
		return "", fmt.Errorf("it does not serve clients yet: %w", err)
	}
	return ready.HostID, nil
}

// seesAll asks a node whether it sees the others up, and knows that they have joined.
func (c *command) seesAll(ctx context.Context, n *upNode, nodes []*upNode) error {
	if len(nodes) == 1 {
		return nil
	}
	ring, err := operation.Status.Ask(ctx, c.env.Dial(n.at.admin()), report.KeyspaceRequest{})
	if err != nil {
		return fmt.Errorf("it does not tell whom it sees: %w", err)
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

// takeOut removes new nodes from a lab whose cluster did not take them, and adds to the
// error that it did: no later start must fail for them.
func (c *command) takeOut(ctx context.Context, nodes []*upNode, err error) error {
	var member *upNode // one that was there before and can say who belongs to the cluster
	for _, n := range nodes {
		if n.config == nil && n.process.alive() {
			member = n
		}
	}
	if member == nil {
		return err
	}
	known, whole := c.settled(ctx, member, nodes)
	if !whole {
		return err
	}
	var out []string
	for i := len(nodes) - 1; i >= 0; i-- { // the lab has no gaps
		n := nodes[i]
		if n.config == nil || known[n.at.storage()] || n.process.alive() {
			break
		}
		if err := os.RemoveAll(n.dir); err != nil {
			return blocked("remove the folder of node %d: %v", n.number, err)
		}
		out = append(out, fmt.Sprint(n.number))
	}
	if len(out) == 0 {
		return err
	}
	slices.Reverse(out)
	return fmt.Errorf("%w\nThe cluster did not take node %s: the lab is as it was before", err, strings.Join(out, ", "))
}

// settled waits until each new node has ended or belongs to the cluster, and tells where
// those are that do.
func (c *command) settled(ctx context.Context, member *upNode, nodes []*upNode) (known map[string]bool, ok bool) {
	for {
		ring, err := operation.Status.Ask(ctx, c.env.Dial(member.at.admin()), report.KeyspaceRequest{})
		if err != nil {
			return nil, false
		}
		known = map[string]bool{}
		for _, m := range ring.Members {
			known[net.JoinHostPort(m.Address, strconv.Itoa(m.Port))] = true
		}
		if !slices.ContainsFunc(nodes, func(n *upNode) bool { return n.config != nil && n.process.alive() && !known[n.at.storage()] }) {
			return known, true
		}
		if !pause.For(ctx, upPoll) {
			return nil, false
		}
	}
}

// gone is the error of a node whose process has ended.
func (n *upNode) gone() error {
	if n.process.alive() {
		return nil
	}
	how := "by itself"
	if n.fate == nil {
		if n.wanted {
			return wasEndingError{n.ended(how)}
		}
	} else if err := <-n.fate; err != nil {
		how = err.Error()
		if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == helenus.ExitRemoved {
			return cmp.Or(n.noteLeft(), error(leftError{blocked("node %[1]d is no member of the cluster any more; ctl up --node %[1]d lets it join as a new one", n.number)}))
		}
	}
	return errors.Join(n.ended(how), n.forget())
}

// askCQL sends OPTIONS, which every client begins with, and wants SUPPORTED
// (native protocol v4, sections 2 and 4).
func askCQL(ctx context.Context, address string) error {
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
		return fmt.Errorf("%s answers OPTIONS with opcode %#x", address, header[4])
	}
	return nil
}
