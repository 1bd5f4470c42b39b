package sim

import (
	"context"
	crand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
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
	"helenus/agent/cluster/metalog"
	"helenus/agent/network/wire"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/meta"
	"helenus/internal/pki"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// These tests cover clusters with managed certificates, and the attackers of docs/SECURITY.md on the storage port.

func (n *Node) trustStore() ca.Store { return ca.Store{FS: n.disk, DataDir: "/data"} }

func (n *Node) storedHostID() (helenus.HostID, error) {
	return metalog.HostID(n.disk, platform.MetadataDir("/data"), crand.Reader)
}

// initAndJoin does what init does on the first node, starts that node, and does what join does on the others.
func (r *testCluster) initAndJoin(isSecured bool) {
	first := r.nodes[0]
	r.authority, _ = pki.New("sim", time.Now().AddDate(-1, 0, 0), time.Now().AddDate(9, 0, 0))
	text, _ := r.authority.PEM() // Found reports an error of either
	host, err := first.storedHostID()
	if err == nil {
		err = ca.Found(first.trustStore(), host, text, first.Now())
	}
	if err == nil && isSecured {
		r.Restart(first)
		r.RunUntil(time.Minute, func() bool { return first.Up() && first.Agent().Ready() })
		r.readSuperuserPassword()
		r.ClientTrust = x509.NewCertPool()
		r.ClientTrust.AppendCertsFromPEM(text)
	}
	if err == nil {
		err = r.Form(r.nodes[:1], time.Minute)
	}
	if err != nil {
		r.t.Fatalf("founding the cluster on the first node: %v\n%s", err, tail(first.Log()))
	}
	token := r.joinToken(first, len(r.nodes))
	for _, n := range r.nodes[1:] {
		r.mustJoin(n, token)
	}
}

func (r *testCluster) joinToken(at *Node, uses int) report.JoinToken {
	return admin[report.JoinToken](r, at, "/join-tokens", fmt.Sprintf(`{"uses": %d, "ttl_seconds": 600}`, uses))
}

// join does what helenus-agent join does on a stopped node.
func (r *testCluster) join(n *Node, t report.JoinToken, replace string) (err error) {
	r.do("join of "+n.name, func(*Actor) error {
		applicant := ca.Applicant{Store: n.trustStore(), Used: metalog.IsUsed(n.disk, platform.MetadataDir("/data")),
			Address: netip.AddrPortFrom(n.host.addr, 7000), Replace: replace, Now: n.Now, Dial: n.Dial}
		token, parseErr := ca.ParseToken(t.Token)
		if applicant.Host, err = n.storedHostID(); err == nil {
			_, err = ca.Join(context.Background(), applicant, t.Address, token)
		}
		return parseErr
	})
	return err
}

func (r *testCluster) mustJoin(n *Node, t report.JoinToken) {
	if err := r.join(n, t, ""); err != nil {
		r.Errorf("join of %s: %v", n.name, err)
	}
}

// blankNode returns a stopped node with an empty disk and the cluster's settings.
func (r *testCluster) blankNode() *Node {
	i := len(r.Sim.nodes)
	o := r.nodes[0].options
	o.Name = fmt.Sprint("n", i+1)
	o.Address = address(i)
	o.Disk = nil
	n, err := r.NewNode(o)
	if err != nil {
		r.t.Fatal(err)
	}
	return n
}

// quorumLoad starts clients that use QUORUM through the given nodes.
func (r *testCluster) quorumLoad(d time.Duration, nodes ...*Node) {
	r.load.Writes = []helenus.Consistency{helenus.Quorum}
	r.load.Reads, r.load.Nodes = r.load.Writes, nodes
	r.clients(2, r.Elapsed()+d)
}

func (r *testCluster) wantNoFailedRequest() {
	if n := r.regs.Counts(); n.Refused+n.Unknown+n.FailedReads > 0 || n.Acknowledged == 0 {
		r.Errorf("requests failed: %+v", n)
	}
}

// serverCertificate connects to a node's storage port as a client that trusts ca, and returns the serial number.
func (r *testCluster) serverCertificate(n *Node, ca string) (serial string, err error) {
	r.do("client", func(*Actor) error {
		trusted, parseErr := pki.ParseTrust([]byte(ca))
		socket, dialErr := n.Dial(context.Background(), netip.AddrPortFrom(n.host.addr, 7000).String())
		if dialErr != nil {
			return dialErr
		}
		conn := tls.Client(socket, &tls.Config{RootCAs: trusted.Pool, ServerName: n.options.Address})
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
	layout := Layout{Nodes: 5, Racks: 3, Managed: true, Settings: map[string]string{"certificate_lifetime": "20s"}}
	inCluster(t, 1, layout, func(r *testCluster) {
		down, watched := r.nodes[4], r.nodes[1]
		r.stop(down)
		r.quorumLoad(50*time.Second, r.nodes[:4]...)
		previous := admin[report.Certificates](r, r.nodes[0], "/certificates", "").Trusted
		serials := map[string]bool{}
		trusts := func(ca string) error {
			r.RunFor(11 * time.Second)
			serial, err := r.serverCertificate(watched, ca)
			serials[serial] = true
			return err
		}
		if err := errors.Join(trusts(previous), trusts(previous), trusts(previous)); err != nil || len(serials) != 3 {
			r.Errorf("%d certificates in three half-lives: %v", len(serials), err)
		}
		secrets := string(watched.State().Security.Secrets)
		r.operate(r.nodes[2], "/certificates/rotate-gossip-key", "{}")
		r.operate(r.nodes[3], "/certificates/rotate-ca", "{}")
		r.adminContains(r.nodes[3], "/certificates/rotate-ca", "{}", "a CA rotation is in progress")
		current := string(pki.Encode(r.nodes[3].State().Security.Chain...))
		if err := errors.Join(trusts(previous), trusts(current)); err != nil {
			r.Errorf("during the rotation: %v", err)
		}
		r.operate(r.nodes[0], "/certificates/rotate-ca", `{"finish": true}`)
		r.wantError("the previous CA after the rotation", trusts(previous), "unknown authority")
		if string(watched.State().Security.Secrets) == secrets {
			r.Errorf("the secrets are unchanged")
		}
		r.restart(down)
		r.RunFor(5 * time.Second)
		if _, err := r.serverCertificate(down, current); err != nil {
			r.Errorf("the node that missed the rotation: %v", err)
		}
		r.wantNoFailedRequest()
		r.settle(true)
	})
}

// A running open cluster is secured by the two rolling restarts of docs/operations/encryption.md.
func TestSecureOpenCluster(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 4, Racks: 2}, func(r *testCluster) {
		all := r.nodes
		for _, options := range []string{"{internode_encryption: all, optional: true}", "{internode_encryption: all}"} {
			for i, n := range all {
				r.adminContains(all[(i+1)%4], "/status", "", "the cluster is not secured")
				r.quorumLoad(8*time.Second, all[(i+1)%4], all[(i+2)%4])
				r.do("operator", func(*Actor) error { return n.Stop() })
				n.configure(t, "certificates", "managed", "server_encryption_options", options)
				r.restart(n)
				r.RunFor(6 * time.Second)
			}
		}
		if status := admin[report.Ring](r, all[0], "/status", ""); status.Security != "" {
			r.Errorf("ctl status: %s", status.Security)
		}
		r.wantNoFailedRequest()
		r.load.Nodes = all
		r.add() // with a token
		r.awaitStable(time.Minute)
		r.settle(true)
	})
}

// intruder is a process that sends raw requests to storage ports.
type intruder struct {
	r    *testCluster
	wire *wire.Wire
	stop func()
}

// intrude starts an intruder that knows the cluster id and claims to be host. It uses TLS unless certs is nil.
func (r *testCluster) intrude(host helenus.HostID, certs []tls.Certificate) *intruder {
	name := fmt.Sprint("intruder at ", r.Elapsed())
	var verbs []wire.Verb
	for id := range wire.VerbID(verbIDs) {
		verbs = append(verbs, wire.Verb{ID: id, Name: fmt.Sprint(id), Lane: wire.Urgent, Timeout: time.Second})
	}
	identity := wire.Identity{Cluster: wire.ClusterID(r.nodes[0].State().ClusterID), Feature: uint32(meta.CurrentLevel)}
	w, err := wire.New(wire.Options{Self: wire.Target{ID: host}, Verbs: verbs, Rand: func([]byte) {},
		Identity: func() wire.Identity { return identity }, Log: slog.New(slog.DiscardHandler),
		Budget: budget.New(name, 1<<30), Net: intruderNet{r.Network().Host(name), certs},
		LineageCheck: blindLineageCheck{}})
	if err != nil {
		r.t.Fatal(err)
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
func (x *intruder) reached(n *Node) (ids []wire.VerbID, refusal error) {
	x.r.do("intruder", func(a *Actor) error {
		for id := range wire.VerbID(verbIDs) {
			done := make(callDone, 1)
			x.wire.Call(wire.Target{Addr: netip.AddrPortFrom(n.host.addr, 7000)}, &wire.Call{Verb: id, Owner: done})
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
func (x *intruder) wantRefused(what string, n *Node, words string) {
	defer x.stop()
	ids, refusal := x.reached(n)
	x.r.wantError(what, refusal, words)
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
	host  *Host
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
func (r *testCluster) wantAudited(n *Node, words string) {
	r.RunFor(time.Minute) // until repeated refusals are summarized
	names, _ := n.disk.List("/data/audit.logs")
	for _, name := range names {
		if text, _ := vfs.ReadFile(n.disk, "/data/audit.logs/"+name, 1<<20); strings.Contains(string(text), words) {
			return
		}
	}
	r.Errorf("no audit record of %s in %v contains %q", n.name, names, words)
}

// stolenCertificate returns the node certificate that whoever has a copy of the node's disk can present.
func (r *testCluster) stolenCertificate(n *Node) []tls.Certificate {
	id, err := ca.Open(ca.Options{Store: ca.Store{FS: n.disk.Kill(), DataDir: "/data"}, Now: time.Now,
		Hosts: []string{n.options.Address}, Lifetime: time.Hour, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		r.t.Fatal(err)
	}
	cert, err := id.Certificate()
	if err != nil {
		r.t.Fatal(err)
	}
	return []tls.Certificate{*cert}
}

func TestAttackerOnTheNetwork(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Managed: true}, func(r *testCluster) {
		target, member := r.nodes[0], r.nodes[1].HostID()
		other, _ := pki.New("other", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
		text, _ := other.Issue("node", r.nodes[1].options.Address)
		forged, err := tls.X509KeyPair(text, text)
		if err != nil {
			t.Fatal(err)
		}
		r.intrude(member, nil).wantRefused("plaintext", target, "encrypted connections only")
		r.intrude(member, []tls.Certificate{}).wantRefused("no certificate", target, "not belong to a node")
		r.intrude(member, []tls.Certificate{forged}).wantRefused("another CA", target, "not belong to a node")
		r.wantAudited(target, `"type":"PEER_REFUSED"`)
		if !strings.Contains(target.Log(), "refused inbound connection") {
			r.Errorf("the attempts are not logged:\n%s", tail(target.Log()))
		}
	})
}

// In an open cluster a stranger may use the verbs for joining and no others. Claiming a member's host id gets it
// further, but not to admin operations.
func TestAttackerOnTheNetworkOfAnOpenCluster(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		stranger := r.intrude(helenus.HostID{7}, nil)
		if ids, _ := stranger.reached(r.nodes[0]); fmt.Sprint(ids) != "[1 2 3 85 121]" {
			r.Errorf("a stranger is served the verbs %v", ids)
		}
		stranger.stop()
		impostor := r.intrude(r.nodes[1].HostID(), nil)
		_, refusal := impostor.reached(r.nodes[0])
		r.wantError("an impostor", refusal, "OPERATE is accepted only from members that connect from their own address")
		impostor.stop()
		if !strings.Contains(r.nodes[0].Log(), "this node is not secured") {
			r.Errorf("no warning at startup")
		}
	})
}

// A signature by the cluster's own CA does not make a node, neither on an application's certificate nor on one that was
// forged with the CA's key.
func TestAttackerWithClientCertificate(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Managed: true}, func(r *testCluster) {
		for refusal, hosts := range map[string][]string{"not a node certificate": nil,
			"not belong to a node": {r.nodes[1].options.Address}} {
			text, _ := r.authority.Issue("app", hosts...)
			cert, err := tls.X509KeyPair(text, text)
			if err != nil {
				t.Fatal(err)
			}
			for _, claimed := range []helenus.HostID{{7}, r.nodes[1].HostID()} {
				r.intrude(claimed, []tls.Certificate{cert}).wantRefused("application", r.nodes[0], refusal)
			}
		}
		r.wantAudited(r.nodes[0], `"type":"PEER_REFUSED"`)
	})
}

// A removed node is refused, on new connections and on those that it already has, although its disk has the CA's key.
func TestAttackerRemovedNode(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 5, Racks: 3, Managed: true}, func(r *testCluster) {
		target := r.nodes[0]
		dead := r.nodes[3]
		leaving := r.nodes[4]
		deadID, leavingID := dead.HostID(), leaving.HostID()
		deadCert, leavingCert := r.stolenCertificate(dead), r.stolenCertificate(leaving)

		r.awaitJob(leaving, admin[report.Job](r, leaving, "/decommission", "{}"), "")
		r.RunFor(2 * time.Second)
		r.intrude(leavingID, leavingCert).wantRefused("decommissioned", target, "revoked")
		if _, err := leaving.disk.Stat("/data/node-identity/node.key"); err == nil || target.State().Security.Exposed {
			r.Errorf("the decommissioned node has not erased its key")
		}
		r.removed(leaving)

		r.die(dead)
		connected := r.intrude(deadID, deadCert)
		if ids, err := connected.reached(target); len(ids) < 20 {
			r.Errorf("a member's key reaches only the verbs %v: %v", ids, err)
		}
		secrets := string(target.State().Security.Secrets)
		r.awaitJob(target, admin[report.Job](r, target, "/removenode", fmt.Sprintf(`{"host_id": %q}`, deadID)), "")
		r.RunFor(5 * time.Second)
		connected.wantRefused("removed, with an open connection", target, "")
		r.intrude(r.nodes[1].HostID(), deadCert).wantRefused("removed, as a member", target, "revoked")
		if s := target.State().Security; string(s.Secrets) == secrets || s.Rekey || !s.Exposed {
			r.Errorf("after the removal: rekey %t, exposed %t", s.Rekey, s.Exposed)
		}
		r.wantAudited(target, `"type":"PEER_REFUSED"`)

		// It cannot start, and no token brings it back, not even with a new key.
		r.do("operator", func(*Actor) error {
			r.wantError("start", dead.Start(), "no longer a member")
			return nil
		})
		token := r.joinToken(target, 1)
		r.wantError("join", r.join(dead, token, ""), "was removed")
		if err := dead.disk.Remove("/data/node-identity/node.key"); err != nil {
			t.Fatal(err)
		}
		r.wantError("join with a new key", r.join(dead, token, ""), "was removed")
	})
}

// A node that is removed during a partition stops when it reaches the cluster again.
func TestRemovedNodeStops(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Racks: 3, Managed: true}, func(r *testCluster) {
		target, paused := r.nodes[0], r.nodes[3]
		id := paused.HostID()
		paused.Pause(true)
		r.RunFor(convicted)
		r.awaitJob(target, admin[report.Job](r, target, "/removenode", fmt.Sprintf(`{"host_id": %q}`, id)), "")
		paused.Pause(false)
		if !r.RunUntil(30*time.Second, paused.Exited) {
			r.Errorf("the removed node still runs:\n%s", tail(paused.Log()))
		}
		r.removed(paused)
	})
}

func TestAttackerWithJoinToken(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Managed: true}, func(r *testCluster) {
		first := r.nodes[0]
		thief := r.blankNode()
		late := r.blankNode()
		used := r.joinToken(first, 1)
		revoked := r.joinToken(r.nodes[1], 1)
		expired := r.joinToken(first, 1)

		// Refusals do not use the token up.
		mistyped, otherCA := used, used
		mistyped.Token = "helenus1-" + strings.Repeat("0", 32) + used.Token[41:]
		otherCA.Token = used.Token[:42] + strings.Repeat("0", 64)
		r.wantError("mistyped", r.join(thief, mistyped, ""), "token is unknown")
		r.wantError("another CA", r.join(thief, otherCA, ""), "not signed by the CA that the token names")
		r.wantError("unknown replacement", r.join(late, used, "10.9.9.9"), "is not a member")
		for _, skew := range []time.Duration{time.Hour, -400 * 24 * time.Hour} {
			late.skew.Store(int64(skew))
			r.wantError("skewed clock", r.join(late, used, ""), "synchronize the clocks")
		}
		late.skew.Store(0)
		r.mustJoin(late, used)
		r.mustJoin(late, used) // as a provisioning tool would

		r.wantError("used", r.join(thief, used, ""), "used up")
		r.operate(r.nodes[2], "/join-tokens/revoke", fmt.Sprintf(`{"id": %q}`, revoked.ID))
		r.RunFor(2 * time.Second)
		r.wantError("revoked", r.join(thief, revoked, ""), "token is unknown")
		r.wantAudited(first, "join with token")

		// A node that has joined but not started may only use the verbs for joining, and can be revoked.
		lateID, _ := late.storedHostID()
		pending := r.intrude(lateID, r.stolenCertificate(late))
		if ids, _ := pending.reached(first); fmt.Sprint(ids) != "[1 2 3 85 121]" {
			r.Errorf("a pending node is served the verbs %v", ids)
		}
		r.operate(first, "/certificates/revoke", fmt.Sprintf(`{"id": %q}`, lateID))
		pending.wantRefused("revoked pending node", first, "")

		for _, n := range r.nodes {
			n.SetSkew(11 * time.Minute)
		}
		thief.SetSkew(11 * time.Minute)
		r.wantError("expired", r.join(thief, expired, ""), "token expired at")
		for _, n := range r.nodes {
			if strings.Contains(n.Log(), used.Token[9:41]) {
				r.Errorf("the log of %s contains a token", n.name)
			}
		}
	})
}

// A member that has lost its key gets back in with a token. One that has lost its disk never founds a cluster, and is
// replaced at its own address.
func TestRejoin(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Racks: 2, Managed: true}, func(r *testCluster) {
		first, keyless := r.nodes[0], r.nodes[2]
		r.quorumLoad(5*time.Second, r.nodes[1])
		r.RunFor(6 * time.Second)
		startFails := func(n *Node, words string) {
			r.do("operator", func(*Actor) error { r.wantError("start of "+n.name, n.Start(), words); return nil })
		}
		r.stop(keyless)
		if err := vfs.RemoveAll(keyless.disk, "/data/node-identity"); err != nil {
			t.Fatal(err)
		}
		startFails(keyless, "run `helenus-agent join` here")
		r.mustJoin(keyless, r.joinToken(r.nodes[1], 1))
		r.RunFor(2 * time.Second)
		r.restart(keyless)

		oldID := first.HostID()
		r.die(first)
		first.disk = vfstest.NewMem()
		r.epochs.RolledBack(first.name)
		startFails(first, "does not belong to a cluster")
		token := r.joinToken(r.nodes[1], 1)
		r.wantError("at a member's address", r.join(first, token, ""), "--replace "+oldID.String())
		if err := r.join(first, token, oldID.String()); err != nil {
			r.Errorf("%v", err)
		}
		r.Restart(first)
		r.awaitStable(2 * time.Minute)
		if s := first.State(); s == nil || len(s.Nodes) != 4 || !s.Security.IsRevoked(oldID) {
			r.Errorf("the old node was not replaced and revoked")
		}
		r.settle(false)
	})
}

// If every node has lost its key, the procedure for securing an open cluster creates new keys and a new CA.
func TestAllKeysLost(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Managed: true}, func(r *testCluster) {
		for round, options := range []string{"{internode_encryption: all, optional: true}",
			"{internode_encryption: all}"} {
			r.stop(r.nodes...)
			for _, n := range r.nodes {
				if round == 0 {
					_ = vfs.RemoveAll(n.disk, "/data/node-identity")
				}
				n.configure(t, "server_encryption_options", options)
			}
			r.restart(r.nodes...)
			r.RunFor(30 * time.Second)
		}
		ca := admin[report.Certificates](r, r.nodes[0], "/certificates", "").Trusted
		if _, err := r.serverCertificate(r.nodes[1], ca); err != nil || ca == string(r.authority.Trusted()) {
			r.Errorf("the nodes do not use a new CA: %v", err)
		}
		r.add()
		r.awaitStable(time.Minute)
	})
}

// With internode_encryption: dc, peers refuse plaintext from a member's new address. It then uses TLS to announce it.
func TestAddressChangeWithPartialEncryption(t *testing.T) {
	layout := Layout{Nodes: 3, Settings: map[string]string{
		"server_encryption_options": "{internode_encryption: dc, keystore: n1.pem, truststore: trusted.pem}"}}
	synctest.Test(t, func(t *testing.T) { layout.Files = keystores(t, 1) }) // valid at the simulation's time
	inCluster(t, 1, layout, func(r *testCluster) {
		moved := r.nodes[2]
		id := moved.HostID()
		r.stop(moved)
		if err := r.Readdress([]*Node{moved}, []string{address(9)}, r.nodes[0].options.Seeds); err != nil {
			t.Fatal(err)
		}
		r.restart(moved)
		if !r.RunUntil(time.Minute, func() bool {
			return r.nodes[0].State().Node(id).Broadcast.Addr() == moved.host.addr
		}) {
			r.Errorf("the new address is not registered:\n%s", tail(moved.Log()))
		}
	})
}

// configure changes settings of a stopped node. pairs are names and values.
func (n *Node) configure(t testing.TB, pairs ...string) {
	n.options.Settings = withSettings(n.options.Settings, pairs...)
	var err error
	if n.cfg, err = n.options.config(); err != nil {
		t.Fatal(err)
	}
}

// init could not reach the seeds of a wiped host. The node must still not create a second cluster.
func TestInitOnWipedHost(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Managed: true}, func(r *testCluster) {
		wiped := r.blankNode()
		host, err := wiped.storedHostID()
		if err = errors.Join(err, ca.Found(wiped.trustStore(), host, nil, wiped.Now())); err != nil {
			t.Fatal(err)
		}
		r.do("operator", func(*Actor) error {
			r.wantError("start", wiped.Start(), "already belongs to a cluster")
			return nil
		})
	})
}
