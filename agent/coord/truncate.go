package coord

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Truncate truncates a table. It calls decide to commit the truncation to the metadata, and then waits until all live
// members have retired the old generation and removed its files. Members that are down do so when they return.
//
// Every possible quorum must contain a live member. Otherwise the nodes that appear to be down could acknowledge a new
// write among themselves, and later lose it to the truncation.
func (c *Coordinator) Truncate(
	ctx context.Context, state *meta.State, t *schema.Table, decide func(context.Context) (*meta.State, error),
) error {
	p := state.Placement(t.Keyspace)
	if p == nil {
		return helenus.Invalid("keyspace %s does not exist", t.Keyspace)
	}
	if !p.InEveryQuorum(c.alive) {
		nodes := p.Topology.Nodes()
		var down []string
		for _, n := range nodes {
			if !c.alive(n) {
				down = append(down, n.Endpoint.Addr().String())
			}
		}
		err := helenus.Unavailable(helenus.Quorum, len(nodes), len(nodes)-len(down))
		err.Message += ": the nodes that are down could acknowledge writes among themselves. Start some of " +
			strings.Join(down, ", ")
		return err
	}
	decided, err := decide(ctx)
	if err != nil {
		return err
	}
	assert.That(decided.Epoch >= state.Epoch, "coord: TRUNCATE was planned at epoch %d, but committed at epoch %d",
		state.Epoch, decided.Epoch)
	return c.waitUntilTruncated(ctx, decided, t)
}

// truncateCall asks a member to confirm that it has removed the data.
type truncateCall struct {
	node    *ring.Node
	request replica.Confirmation
	call    wire.Call
	ends    chan<- *truncateCall
}

// CallDone implements wire.CallOwner.
func (t *truncateCall) CallDone(*wire.Call) { t.ends <- t }

// waitUntilTruncated waits until all live members have applied the metadata that contains the truncation.
func (c *Coordinator) waitUntilTruncated(ctx context.Context, state *meta.State, t *schema.Table) error {
	p := state.Placement(t.Keyspace)
	if p == nil {
		return nil // it has been dropped meanwhile
	}

	ends := make(chan *truncateCall, len(state.Nodes))
	asked := 0
	for _, n := range p.Topology.Nodes() {
		if !c.alive(n) {
			continue
		}
		asked++
		one := &truncateCall{node: n, request: replica.Confirmation{Epoch: state.Epoch}, ends: ends}
		one.call = wire.Call{
			Verb:    replica.VerbConfirm,
			Request: &one.request,
			Timeout: c.timeouts().Truncate,
			Owner:   one,
		}
		c.opts.Wire.Call(target(n), &one.call)
	}

	done := map[helenus.HostID]bool{}
	for range asked {
		select {
		case one := <-ends:
			// An unreachable node is not an error by itself, because it may be down without gossip having noticed yet.
			// The quorum check below decides.
			if one.call.Err != nil && c.alive(one.node) && wire.KindOf(one.call.Err) != wire.Unreachable {
				return helenus.Errorf(helenus.CodeTruncate, "Truncate failed on replica /%s -> %s (%s); %s",
					one.node.Endpoint, replica.ReasonName(replica.ReasonOf(one.call.Err)), cause(one.call.Err),
					truncateCommitted)
			}
			done[one.node.HostID] = one.call.Err == nil
		case <-ctx.Done():
			return truncateTimeout(p, done)
		}
	}

	if !p.InEveryQuorum(func(n *ring.Node) bool { return done[n.HostID] }) {
		return truncateTimeout(p, done)
	}
	return nil
}

// truncateCommitted ends every error that follows the commit.
const truncateCommitted = "the truncation is committed, and each node completes it as soon as it can. " +
	"Do not repeat it: that would delete the rows that were written since"

// truncateTimeout returns the error of a TRUNCATE that only the nodes in done have confirmed.
func truncateTimeout(p *ring.Placement, done map[helenus.HostID]bool) error {
	nodes := p.Topology.Nodes()
	var missing []string
	for _, n := range nodes {
		if !done[n.HostID] {
			missing = append(missing, n.Endpoint.Addr().String())
		}
	}
	return fmt.Errorf("Truncate timed out - received only %d responses (none from %s); %s", len(nodes)-len(missing),
		strings.Join(missing, ", "), truncateCommitted)
}

// cause returns the text of a call's error without the node's name.
func cause(err error) string {
	var callErr *wire.Error
	if errors.As(err, &callErr) {
		return callErr.Reason
	}
	return err.Error()
}
