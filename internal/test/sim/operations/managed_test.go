package operations

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/security/ca"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/meta"
	"helenus/internal/pki"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// These tests cover clusters with managed certificates, and the attackers of docs/SECURITY.md on the storage port.

// quorumLoad starts clients that use QUORUM through the given nodes.
func quorumLoad(r *harness.Cluster, d time.Duration, nodes ...*sim.Node) {
	r.Workload.Writes = []helenus.Consistency{helenus.Quorum}
	r.Workload.Reads, r.Workload.Nodes = r.Workload.Writes, nodes
	r.StartClients(2, r.Elapsed()+d)
}

func wantNoFailedRequest(r *harness.Cluster) {
	if n := r.Registers.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 || n.Acknowledged == 0 {
		r.Errorf("requests failed: %+v", n)
	}
}

// serverCertificate connects to a node's storage port as a client that trusts ca, and returns the serial number.
func serverCertificate(r *harness.Cluster, n *sim.Node, ca string) (serial string, err error) {
	r.Do("client", func(*sim.Actor) error {
		trusted, parseErr := pki.ParseTrust([]byte(ca))
		socket, dialErr := n.Dial(context.Background(), netip.AddrPortFrom(n.Host().Addr(), 7000).String())
		if dialErr != nil {
			return dialErr
		}
		conn := tls.Client(socket, &tls.Config{RootCAs: trusted.Pool, ServerName: n.Options.Address})
		if err = conn.Handshake(); err == nil {
			serial = conn.ConnectionState().PeerCertificates[0].SerialNumber.String()
		}
		return errors.Join(parseErr, socket.Close())
	})
	return serial, err
}

// Certificates renew, and the CA and the gossip key rotate, while one node is down and no request fails. The node that
// was down comes back by itself, although its certificate has expired and its CA is gone.
func TestRenewalAndRotation(t *testing.T) {
	testenv.Slow(t)
	layout := sim.Layout{Nodes: 5, Racks: 3, Managed: true, Settings: map[string]string{"certificate_lifetime": "20s"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		down, watched := r.Nodes[4], r.Nodes[1]
		r.StopAndWait(down)
		quorumLoad(r, 50*time.Second, r.Nodes[:4]...)
		previous := harness.Admin[report.Certificates](r, r.Nodes[0], "/certificates", "").Trusted
		serials := map[string]bool{}
		trusts := func(ca string) error {
			r.RunFor(11 * time.Second)
			serial, err := serverCertificate(r, watched, ca)
			serials[serial] = true
			return err
		}
		if err := errors.Join(trusts(previous), trusts(previous), trusts(previous)); err != nil || len(serials) != 3 {
			r.Errorf("%d certificates in three half-lives: %v", len(serials), err)
		}
		secrets := string(watched.State().Security.Secrets)
		r.Operate(r.Nodes[2], "/certificates/rotate-gossip-key", "{}")
		r.Operate(r.Nodes[3], "/certificates/rotate-ca", "{}")
		r.AdminContains(r.Nodes[3], "/certificates/rotate-ca", "{}", "a CA rotation is in progress")
		current := string(pki.Encode(r.Nodes[3].State().Security.Chain...))
		if err := errors.Join(trusts(previous), trusts(current)); err != nil {
			r.Errorf("during the rotation: %v", err)
		}
		r.Operate(r.Nodes[0], "/certificates/rotate-ca", `{"finish": true}`)
		r.WantError("the previous CA after the rotation", trusts(previous), "unknown authority")
		if string(watched.State().Security.Secrets) == secrets {
			r.Errorf("the secrets are unchanged")
		}
		r.RestartAndWait(down)
		r.RunFor(5 * time.Second)
		if _, err := serverCertificate(r, down, current); err != nil {
			r.Errorf("the node that missed the rotation: %v", err)
		}
		wantNoFailedRequest(r)
		r.SettleAndCheck(true)
	})
}

// A running open cluster is secured by the two rolling restarts of docs/operations/security.md.
func TestSecureOpenCluster(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 2}, func(r *harness.Cluster) {
		all := r.Nodes
		for _, options := range []string{"{internode_encryption: all, optional: true}", "{internode_encryption: all}"} {
			for i, n := range all {
				r.AdminContains(all[(i+1)%4], "/status", "", "the cluster is not secured")
				quorumLoad(r, 8*time.Second, all[(i+1)%4], all[(i+2)%4])
				r.Do("operator", func(*sim.Actor) error { return n.Stop() })
				harness.Configure(n, t, "certificates", "managed", "server_encryption_options", options)
				r.RestartAndWait(n)
				r.RunFor(6 * time.Second)
			}
		}
		if status := harness.Admin[report.Ring](r, all[0], "/status", ""); status.Security != "" {
			r.Errorf("ctl status: %s", status.Security)
		}
		wantNoFailedRequest(r)
		r.Workload.Nodes = all
		r.AddNode() // with a token
		r.AwaitStable(time.Minute)
		r.SettleAndCheck(true)
	})
}

// intruder is a process that sends raw requests to storage ports.
type intruder struct {
	r    *harness.Cluster
	wire *wire.Wire
	stop func()
}

// intrude starts an intruder that knows the cluster id and claims to be host. It uses TLS unless certs is nil.
func intrude(r *harness.Cluster, host helenus.HostID, certs []tls.Certificate) *intruder {
	name := fmt.Sprint("intruder at ", r.Elapsed())
	var verbs []wire.Verb
	for id := range wire.VerbID(verbIDs) {
		verbs = append(verbs, wire.Verb{ID: id, Name: fmt.Sprint(id), Lane: wire.Urgent, Timeout: time.Second})
	}
	identity := wire.Identity{Cluster: wire.ClusterID(r.Nodes[0].State().ClusterID), Feature: uint32(meta.CurrentLevel)}
	w, err := wire.New(wire.Options{Self: wire.Target{ID: host}, Verbs: verbs, Rand: func([]byte) {},
		Identity: func() wire.Identity { return identity }, Log: slog.New(slog.DiscardHandler),
		Budget: budget.New(name, 1<<30), Net: intruderNet{r.Network().Host(name), certs},
		LineageCheck: blindLineageCheck{}})
	if err != nil {
		r.T.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() { _ = w.Run(ctx, idleListener{ctx}) }()
	<-w.Started()
	return &intruder{r, w, cancel}
}

// verbIDs is above the id of every verb.
const verbIDs = 200

// reached returns the ids of the verbs that get past the node's access check, and the error of the last one that does
// not.
func (x *intruder) reached(n *sim.Node) (ids []wire.VerbID, refusal error) {
	x.r.Do("intruder", func(a *sim.Actor) error {
		for id := range wire.VerbID(verbIDs) {
			done := make(callDone, 1)
			x.wire.Call(wire.Target{Addr: netip.AddrPortFrom(n.Host().Addr(), 7000)}, &wire.Call{Verb: id, Owner: done})
			var e *wire.Error
			switch err := <-done; {
			case !errors.As(err, &e):
				ids = append(ids, id)
			case e.Kind != wire.Failed || e.Code == helenus.CodeUnauthorized:
				refusal = err
			case !strings.Contains(e.Reason, "does not know verb"):
				ids = append(ids, id)
			}
		}
		return nil
	})
	return ids, refusal
}

// wantRefused checks that no verb is served, and that the refusal has the given words but none of the cluster's ids.
func (x *intruder) wantRefused(what string, n *sim.Node, words string) {
	defer x.stop()
	ids, refusal := x.reached(n)
	x.r.WantError(what, refusal, words)
	if len(ids) > 0 {
		x.r.Errorf("%s: verbs %v are served", what, ids)
	}
	if text := fmt.Sprint(refusal); strings.Contains(text, n.HostID().String()) ||
		strings.Contains(text, helenus.HostID(n.State().ClusterID).String()) {
		x.r.Errorf("%s: the refusal reveals an id: %s", what, text)
	}
}

type callDone chan error

func (d callDone) CallDone(c *wire.Call) { d <- c.Err }

// blindLineageCheck sends the claim of a process that is still starting, and accepts any.
type blindLineageCheck struct{}

// a zero mark and no history
func (blindLineageCheck) Claim(helenus.HostID) []byte                  { return make([]byte, 11) }
func (blindLineageCheck) Check(helenus.HostID, []byte) (uint64, error) { return 1, nil }
func (blindLineageCheck) Generation(helenus.HostID) uint64             { return 1 }

type intruderNet struct {
	host  *sim.Host
	certs []tls.Certificate
}

func (n intruderNet) Dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := n.host.Dial(ctx, address)
	if err != nil || n.certs == nil {
		return conn, err
	}
	secured := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, Certificates: n.certs})
	return wire.Secured{Conn: secured}, secured.HandshakeContext(ctx)
}

// idleListener accepts nothing.
type idleListener struct{ ctx context.Context }

func (l idleListener) Accept() (net.Conn, error) { <-l.ctx.Done(); return nil, net.ErrClosed }
func (idleListener) Close() error                { return nil }
func (idleListener) Addr() net.Addr              { return &net.TCPAddr{} }

// wantAudited checks that a node's audit log has a record with the given words.
func wantAudited(r *harness.Cluster, n *sim.Node, words string) {
	r.RunFor(time.Minute) // until repeated refusals are summarized
	names, _ := n.Disk().List("/data/audit.logs")
	for _, name := range names {
		if text, _ := vfs.ReadFile(n.Disk(), "/data/audit.logs/"+name, 1<<20); strings.Contains(string(text), words) {
			return
		}
	}
	r.Errorf("no audit record of %s in %v contains %q", n.Name(), names, words)
}

// stolenCertificate returns the node certificate that whoever has a copy of the node's disk can present.
func stolenCertificate(r *harness.Cluster, n *sim.Node) []tls.Certificate {
	id, err := ca.Open(ca.Options{Store: ca.Store{FS: n.Disk().Kill(), DataDir: "/data"}, Now: time.Now,
		Hosts: []string{n.Options.Address}, Lifetime: time.Hour, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		r.T.Fatal(err)
	}
	cert, err := id.Certificate()
	if err != nil {
		r.T.Fatal(err)
	}
	return []tls.Certificate{*cert}
}

func TestAttackerOnTheNetwork(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Managed: true}, func(r *harness.Cluster) {
		target, member := r.Nodes[0], r.Nodes[1].HostID()
		other, _ := pki.New("other", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
		text, _ := other.Issue("node", r.Nodes[1].Options.Address)
		forged, err := tls.X509KeyPair(text, text)
		if err != nil {
			t.Fatal(err)
		}
		intrude(r, member, nil).wantRefused("plaintext", target, "encrypted connections only")
		intrude(r, member, []tls.Certificate{}).wantRefused("no certificate", target, "not belong to a node")
		intrude(r, member, []tls.Certificate{forged}).wantRefused("another CA", target, "not belong to a node")
		wantAudited(r, target, `"type":"PEER_REFUSED"`)
		if !strings.Contains(target.Log(), "refused inbound connection") {
			r.Errorf("the attempts are not logged:\n%s", sim.Tail(target.Log()))
		}
	})
}

// In an open cluster a stranger may use the verbs for joining and no others. Claiming a member's host id gets it
// further, but not to admin operations.
func TestAttackerOnTheNetworkOfAnOpenCluster(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		stranger := intrude(r, helenus.HostID{7}, nil)
		if ids, _ := stranger.reached(r.Nodes[0]); fmt.Sprint(ids) != "[1 2 3 85 121]" {
			r.Errorf("a stranger is served the verbs %v", ids)
		}
		stranger.stop()
		impostor := intrude(r, r.Nodes[1].HostID(), nil)
		_, refusal := impostor.reached(r.Nodes[0])
		r.WantError("an impostor", refusal, "OPERATE is accepted only from members that connect from their own address")
		impostor.stop()
		if !strings.Contains(r.Nodes[0].Log(), "this node is not secured") {
			r.Errorf("no warning at startup")
		}
	})
}

// A signature by the cluster's own CA does not make a node, neither on an application's certificate nor on one that was
// forged with the CA's key.
func TestAttackerWithClientCertificate(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Managed: true}, func(r *harness.Cluster) {
		for refusal, hosts := range map[string][]string{"not a node certificate": nil,
			"not belong to a node": {r.Nodes[1].Options.Address}} {
			text, _ := r.Authority.Issue("app", hosts...)
			cert, err := tls.X509KeyPair(text, text)
			if err != nil {
				t.Fatal(err)
			}
			for _, claimed := range []helenus.HostID{{7}, r.Nodes[1].HostID()} {
				intrude(r, claimed, []tls.Certificate{cert}).wantRefused("application", r.Nodes[0], refusal)
			}
		}
		wantAudited(r, r.Nodes[0], `"type":"PEER_REFUSED"`)
	})
}

// A removed node is refused, on new connections and on those that it already has, although its disk has the CA's key.
func TestAttackerRemovedNode(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 5, Racks: 3, Managed: true}, func(r *harness.Cluster) {
		target := r.Nodes[0]
		dead := r.Nodes[3]
		leaving := r.Nodes[4]
		deadID, leavingID := dead.HostID(), leaving.HostID()
		deadCert, leavingCert := stolenCertificate(r, dead), stolenCertificate(r, leaving)

		r.AwaitJob(leaving, harness.Admin[report.Job](r, leaving, "/decommission", "{}"), "")
		r.RunFor(2 * time.Second)
		intrude(r, leavingID, leavingCert).wantRefused("decommissioned", target, "revoked")
		if _, err := leaving.Disk().Stat("/data/node-identity/node.key"); err == nil ||
			target.State().Security.Exposed {
			r.Errorf("the decommissioned node has not erased its key")
		}
		r.StopRemoved(leaving)

		r.KillAndWait(dead)
		connected := intrude(r, deadID, deadCert)
		if ids, err := connected.reached(target); len(ids) < 20 {
			r.Errorf("a member's key reaches only the verbs %v: %v", ids, err)
		}
		secrets := string(target.State().Security.Secrets)
		r.AwaitJob(target, harness.Admin[report.Job](r, target, "/removenode", fmt.Sprintf(`{"host_id": %q}`, deadID)),
			"")
		r.RunFor(5 * time.Second)
		connected.wantRefused("removed, with an open connection", target, "")
		intrude(r, r.Nodes[1].HostID(), deadCert).wantRefused("removed, as a member", target, "revoked")
		if s := target.State().Security; string(s.Secrets) == secrets || s.Rekey || !s.Exposed {
			r.Errorf("after the removal: rekey %t, exposed %t", s.Rekey, s.Exposed)
		}
		wantAudited(r, target, `"type":"PEER_REFUSED"`)

		// It cannot start, and no token brings it back, not even with a new key.
		r.Do("operator", func(*sim.Actor) error {
			r.WantError("start", dead.Start(), "no longer a member")
			return nil
		})
		token := r.JoinToken(target, 1)
		r.WantError("join", r.Join(dead, token, ""), "was removed")
		if err := dead.Disk().Remove("/data/node-identity/node.key"); err != nil {
			t.Fatal(err)
		}
		r.WantError("join with a new key", r.Join(dead, token, ""), "was removed")
	})
}

// A node that is removed during a partition stops when it reaches the cluster again.
func TestRemovedNodeStops(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 3, Managed: true}, func(r *harness.Cluster) {
		target, paused := r.Nodes[0], r.Nodes[3]
		id := paused.HostID()
		paused.Pause(true)
		r.RunFor(harness.ConvictionTime)
		r.AwaitJob(target, harness.Admin[report.Job](r, target, "/removenode", fmt.Sprintf(`{"host_id": %q}`, id)), "")
		paused.Pause(false)
		if !r.RunUntil(30*time.Second, paused.Exited) {
			r.Errorf("the removed node still runs:\n%s", sim.Tail(paused.Log()))
		}
		r.StopRemoved(paused)
	})
}

func TestAttackerWithJoinToken(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Managed: true}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		thief := r.BlankNode()
		late := r.BlankNode()
		used := r.JoinToken(first, 1)
		revoked := r.JoinToken(r.Nodes[1], 1)
		expired := r.JoinToken(first, 1)

		// Refusals do not use the token up.
		mistyped, otherCA := used, used
		mistyped.Token = "helenus1-" + strings.Repeat("0", 32) + used.Token[41:]
		otherCA.Token = used.Token[:42] + strings.Repeat("0", 64)
		r.WantError("mistyped", r.Join(thief, mistyped, ""), "token is unknown")
		r.WantError("another CA", r.Join(thief, otherCA, ""), "not signed by the CA that the token names")
		r.WantError("unknown replacement", r.Join(late, used, "10.9.9.9"), "is not a member")
		for _, skew := range []time.Duration{time.Hour, -400 * 24 * time.Hour} {
			late.SetSkewOutsideCluster(skew)
			r.WantError("skewed clock", r.Join(late, used, ""), "synchronize the clocks")
		}
		late.SetSkewOutsideCluster(0)
		r.MustJoin(late, used)
		r.MustJoin(late, used) // as a provisioning tool would

		r.WantError("used", r.Join(thief, used, ""), "used up")
		r.Operate(r.Nodes[2], "/join-tokens/revoke", fmt.Sprintf(`{"id": %q}`, revoked.ID))
		r.RunFor(2 * time.Second)
		r.WantError("revoked", r.Join(thief, revoked, ""), "token is unknown")
		wantAudited(r, first, "join with token")

		// A node that has joined but not started may only use the verbs for joining, and can be revoked.
		lateID, _ := harness.StoredHostID(late)
		pending := intrude(r, lateID, stolenCertificate(r, late))
		if ids, _ := pending.reached(first); fmt.Sprint(ids) != "[1 2 3 85 121]" {
			r.Errorf("a pending node is served the verbs %v", ids)
		}
		r.Operate(first, "/certificates/revoke", fmt.Sprintf(`{"id": %q}`, lateID))
		pending.wantRefused("revoked pending node", first, "")

		for _, n := range r.Nodes {
			n.SetSkew(11 * time.Minute)
		}
		thief.SetSkew(11 * time.Minute)
		r.WantError("expired", r.Join(thief, expired, ""), "token expired at")
		for _, n := range r.Nodes {
			if strings.Contains(n.Log(), used.Token[9:41]) {
				r.Errorf("the log of %s contains a token", n.Name())
			}
		}
	})
}

// A member that has lost its key gets back in with a token. One that has lost its disk never founds a cluster, and is
// replaced at its own address.
func TestRejoin(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 2, Managed: true}, func(r *harness.Cluster) {
		first, keyless := r.Nodes[0], r.Nodes[2]
		quorumLoad(r, 5*time.Second, r.Nodes[1])
		r.RunFor(6 * time.Second)
		startFails := func(n *sim.Node, words string) {
			r.Do("operator", func(*sim.Actor) error { r.WantError("start of "+n.Name(), n.Start(), words); return nil })
		}
		r.StopAndWait(keyless)
		if err := vfs.RemoveAll(keyless.Disk(), "/data/node-identity"); err != nil {
			t.Fatal(err)
		}
		startFails(keyless, "run `helenus-agent join` here")
		r.MustJoin(keyless, r.JoinToken(r.Nodes[1], 1))
		r.RunFor(2 * time.Second)
		r.RestartAndWait(keyless)

		oldID := first.HostID()
		r.KillAndWait(first)
		first.SetDisk(vfstest.NewMem())
		r.Epochs.RolledBack(first.Name())
		startFails(first, "does not belong to a cluster")
		token := r.JoinToken(r.Nodes[1], 1)
		r.WantError("at a member's address", r.Join(first, token, ""), "--replace "+oldID.String())
		if err := r.Join(first, token, oldID.String()); err != nil {
			r.Errorf("%v", err)
		}
		r.Restart(first)
		r.AwaitStable(2 * time.Minute)
		if s := first.State(); s == nil || len(s.Nodes) != 4 || !s.Security.IsRevoked(oldID) {
			r.Errorf("the old node was not replaced and revoked")
		}
		r.SettleAndCheck(false)
	})
}

// If every node has lost its key, the procedure for securing an open cluster creates new keys and a new CA.
func TestAllKeysLost(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Managed: true}, func(r *harness.Cluster) {
		for round, options := range []string{"{internode_encryption: all, optional: true}",
			"{internode_encryption: all}"} {
			r.StopAndWait(r.Nodes...)
			for _, n := range r.Nodes {
				if round == 0 {
					_ = vfs.RemoveAll(n.Disk(), "/data/node-identity")
				}
				harness.Configure(n, t, "server_encryption_options", options)
			}
			r.RestartAndWait(r.Nodes...)
			r.RunFor(30 * time.Second)
		}
		ca := harness.Admin[report.Certificates](r, r.Nodes[0], "/certificates", "").Trusted
		if _, err := serverCertificate(r, r.Nodes[1], ca); err != nil || ca == string(r.Authority.Trusted()) {
			r.Errorf("the nodes do not use a new CA: %v", err)
		}
		r.AddNode()
		r.AwaitStable(time.Minute)
	})
}

// With internode_encryption: dc, peers refuse plaintext from a member's new address. It then uses TLS to announce it.
func TestAddressChangeWithPartialEncryption(t *testing.T) {
	layout := sim.Layout{Nodes: 3, Settings: map[string]string{
		"server_encryption_options": "{internode_encryption: dc, keystore: n1.pem, truststore: trusted.pem}"}}
	synctest.Test(t, func(t *testing.T) { layout.Files = keystores(t, 1) }) // valid at the simulation's time
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		moved := r.Nodes[2]
		id := moved.HostID()
		r.StopAndWait(moved)
		if err := r.Readdress([]*sim.Node{moved}, []string{sim.NodeAddress(9)}, r.Nodes[0].Options.Seeds); err != nil {
			t.Fatal(err)
		}
		r.RestartAndWait(moved)
		if !r.RunUntil(time.Minute, func() bool {
			return r.Nodes[0].State().Node(id).Broadcast.Addr() == moved.Host().Addr()
		}) {
			r.Errorf("the new address is not registered:\n%s", sim.Tail(moved.Log()))
		}
	})
}

// init could not reach the seeds of a wiped host. The node must still not create a second cluster.
func TestInitOnWipedHost(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Managed: true}, func(r *harness.Cluster) {
		wiped := r.BlankNode()
		host, err := harness.StoredHostID(wiped)
		if err = errors.Join(err, ca.Found(harness.TrustStore(wiped), host, nil, wiped.Now())); err != nil {
			t.Fatal(err)
		}
		r.Do("operator", func(*sim.Actor) error {
			r.WantError("start", wiped.Start(), "already belongs to a cluster")
			return nil
		})
	})
}
