package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/ctl/adminclient"
	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

const (
	// probeStagger is how long a member may take to respond before the next one is tried as well.
	probeStagger = time.Second
	// secondBestWait is how long the search goes on after a response from a member that is out of touch.
	secondBestWait = 3 * time.Second
	// refusalsMax is how many members may refuse the credentials. One could be a removed node with outdated roles, but
	// a wrong password must not be tried on the whole cluster.
	refusalsMax = 2
)

// link is a node that a route can send requests to.
type link struct {
	address string // host:port of its admin API
	node    operation.Node
	// identity is empty if the node was not asked.
	identity report.Identity
}

// probe asks a node who it is, and fails unless it belongs to the cluster of the stored login.
func (r *route) probe(ctx context.Context, l link) (*link, error) {
	var err error
	l.identity, err = operation.Identity.Ask(ctx, l.node, report.Empty{})
	if errors.Is(err, adminclient.ErrOtherCluster) {
		return nil, r.errOtherCluster(l.address)
	}
	if err != nil {
		return nil, err
	}

	want := r.login.currentRoster().ClusterID
	got := l.identity.ClusterID
	if want != "" && got != "" && got != want {
		return nil, r.errOtherCluster(l.address)
	}
	return &l, nil
}

func (r *route) errOtherCluster(address string) error {
	return Errorf("the node at %s belongs to another cluster than %s; if %[2]s is gone, run ctl logout %[2]s",
		address, r.cluster.Name)
}

func (r *route) linkTo(address string) link {
	return link{address: address, node: r.cli.exactNodeAt(address)}
}

// probed is the outcome of a probe.
type probed struct {
	address string
	link    *link
	err     error
}

// search returns the first of the addresses whose node can speak for the cluster, or is the one that --host names. It
// does not wait for a member that is unreachable or hung before it tries the next.
func (r *route) search(ctx context.Context, addresses []string) (*link, error) {
	// The first link may prompt for a password, which must not count against the timeout.
	_ = r.linkTo(addresses[0])

	probing, cancel := context.WithTimeout(ctx, operation.Identity.Spec.Deadline)
	defer cancel()
	results := make(chan probed, len(addresses))
	stagger := time.NewTimer(0)
	defer stagger.Stop()

	var secondBest *link
	var settle <-chan time.Time
	var failure, refusal error
	refusals := 0
	for started, ended := 0, 0; ended < len(addresses); {
		var result probed
		select {
		case <-stagger.C:
			if started < len(addresses) {
				go func(l link) {
					found, err := r.probe(probing, l)
					results <- probed{l.address, found, err}
				}(r.linkTo(addresses[started]))
				started++
				stagger.Reset(probeStagger)
			}
			continue
		case <-settle:
			return secondBest, nil
		case result = <-results:
		}
		ended++
		stagger.Reset(0)

		switch l := result.link; {
		case l == nil:
		case l.identity.InTouch, r.named.isAt(l):
			return l, nil
		case len(l.identity.Members) == 0:
			result.err = report.Errorf(report.Conflict, "the node at %s is not a member of the cluster", l.address)
		case secondBest == nil:
			secondBest = l
			settle = time.After(secondBestWait)
		}
		if result.address == addresses[0] {
			failure = result.err
		}
		if report.KindOf(result.err) == report.Unauthenticated {
			refusal = result.err
			refusals++
		}
		if refusals == refusalsMax && secondBest == nil {
			return nil, refusal
		}
	}

	switch {
	case secondBest != nil:
		return secondBest, nil
	case ctx.Err() != nil || refusal != nil:
		return nil, cmp.Or(ctx.Err(), refusal)
	case errors.Is(failure, context.DeadlineExceeded):
		failure = &operation.Unreachable{Address: addresses[0], Cause: errors.New("the node did not respond in time")}
	}
	if len(addresses) == 1 {
		return nil, failure
	}
	return nil, fmt.Errorf("no member of cluster %s can be used: %w", r.cluster.Name, failure)
}

// refresh adopts the members and the CA that a link has reported. It stores them only if the link was verified with the
// stored CA, because they decide where the password goes next time.
func (r *route) refresh(ctx context.Context, from *link) {
	l := r.login
	known := l.currentRoster()
	// A member that is cut off from the others could undo an earlier refresh.
	if len(from.identity.Members) == 0 || (!from.identity.InTouch && known.ClusterID != "") {
		return
	}
	updated := l.stored
	updated.Roster = RosterOf(from.identity, from.address, known)
	l.mu.Lock()
	l.roster = updated.Roster
	l.mu.Unlock()
	if !l.stored.TLS || !r.cli.keepsTrust() {
		return
	}

	if authority := []byte(from.identity.CA); r.isSuccessor(ctx, authority, from) {
		updated.CA = authority
	}
	isSame := slices.Equal(updated.Roster.Members, known.Members) && bytes.Equal(updated.CA, l.stored.CA) &&
		updated.Roster.ShowsClusterID == known.ShowsClusterID
	if !isSame {
		_ = updated.Refresh() // the command works without it, for example with a read-only home directory
	}
}

// isSuccessor reports whether the CA that a member has reported should replace the stored one. It must not if the admin
// port has a certificate from elsewhere, which only a connection shows.
func (r *route) isSuccessor(ctx context.Context, authority []byte, from *link) bool {
	stored := r.login.stored.CA
	if len(authority) == 0 || len(stored) == 0 || bytes.Equal(authority, stored) {
		return false
	}
	cr, err := r.cli.credentials(true)
	if err != nil {
		return false
	}

	// The request has no credentials, so any response of the node, even a refusal, shows that TLS has worked.
	anonymous := Credentials{TLS: TLSOptions{Enabled: true, CA: authority, ServerName: cr.TLS.ServerName}}
	client, err := r.cli.clientWith(from.address, anonymous)
	if err != nil {
		return false
	}
	_, err = operation.WhoAmI.Ask(ctx, client, report.Empty{})
	return err == nil || report.KindOf(err) == report.Unauthenticated
}

// findMember returns the member at a host:port, or with the given host ID. If the roster lacks it, findMember asks the
// cluster, which the node may have joined since the last command.
func (r *route) findMember(
	ctx context.Context, address, hostID string, kind addressKind,
) (_ ctlconfig.Member, isMember bool, _ error) {
	find := func() (ctlconfig.Member, bool) {
		for _, m := range r.login.currentRoster().Members {
			if hostID != "" && m.HostID == hostID {
				return m, true
			}
		}
		return r.login.find(ctx, address, kind)
	}
	// Other credentials may be meant for another cluster, and must not be sent to this one.
	if m, ok := find(); ok || !r.cli.usesWholeLogin() {
		return m, ok, nil
	}

	err := r.refreshRoster(ctx)
	m, ok := find()
	return m, ok, err
}

// refreshRoster asks the cluster for its members. Any member can tell, so the search has no target.
func (r *route) refreshRoster(ctx context.Context) error {
	untargeted := newRoute(r.cli, r.cluster, r.isSelected)
	untargeted.login = r.login
	_, err := untargeted.connect(ctx)
	return err
}

// checkNoOtherCluster returns an error if the admin port beside one of some CQL addresses shows that another cluster
// has that address. The cluster still lists a member that is down, so its word is not enough.
func (r *route) checkNoOtherCluster(ctx context.Context, contacts []string) error {
	const probesMax = 32
	ctx, cancel := context.WithTimeout(ctx, secondBestWait)
	defer cancel()
	var probes errgroup.Group
	probes.SetLimit(probesMax)
	for _, contact := range contacts {
		m, _ := r.login.find(ctx, contact, cqlAddresses)
		if m.Admin == "" || !r.isDirect() {
			continue
		}
		probes.Go(func() error {
			_, err := operation.WhoAmI.Ask(ctx, r.cli.exactNodeAt(m.Admin), report.Empty{})
			if errors.Is(err, adminclient.ErrOtherCluster) || errors.Is(err, adminclient.ErrNoClusterID) {
				return r.errOtherCluster(m.Admin)
			}
			return nil // clients do without a member that is down
		})
	}
	return probes.Wait()
}
