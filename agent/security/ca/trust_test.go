package ca

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/pki"
	"helenus/internal/vfs/vfstest"
)

// founder returns the identity of a node on which init has run. Its clock reads *now.
func founder(t testing.TB, authority []byte, now *time.Time) *Identity {
	store, host := Store{vfstest.NewMem(), "/data"}, helenus.HostID{1}
	if err := Found(store, host, authority, *now); err != nil {
		t.Fatal(err)
	}
	id, err := Open(Options{Store: store, Hosts: []string{"10.0.0.1"}, Lifetime: time.Hour,
		Now: func() time.Time { return *now }, Log: slog.New(slog.DiscardHandler)})
	if err == nil {
		err = id.Start(host, false)
	}
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// The certificate is valid at all times: as time passes, after a long shutdown, and after the clock is set back.
func TestRenewal(t *testing.T) {
	now := time.Now()
	id := founder(t, nil, &now)
	trusted, err := pki.ParseTrust(id.Trusted())
	if err != nil {
		t.Fatal(err)
	}
	var last *x509.Certificate
	for _, step := range []struct {
		elapse  time.Duration
		renewed bool
	}{{0, true}, {29 * time.Minute, false}, {2 * time.Minute, true}, {400 * 24 * time.Hour, true},
		{-48 * time.Hour, true}} {
		now = now.Add(step.elapse)
		cert, err := id.Certificate()
		if err == nil {
			err = trusted.Verify([]*x509.Certificate{cert.Leaf}, x509.ExtKeyUsageServerAuth, now)
		}
		if err != nil || (cert.Leaf != last) != step.renewed {
			t.Fatalf("after %v: %v; want renewed %t", step.elapse, err, step.renewed)
		}
		if host, revoked := id.Identify(cert.Leaf); host != (helenus.HostID{1}) || revoked ||
			cert.Leaf.URIs[0].String() != "urn:uuid:"+host.String() {
			t.Errorf("the certificate is of host %s, with URIs %v", host, cert.Leaf.URIs)
		}
		last = cert.Leaf
	}
}

// The metadata goes into backups and support bundles, so it must not contain a usable secret. A revoked node cannot
// decrypt the secrets that replace the ones it knows.
func TestSecretsStaySecret(t *testing.T) {
	now := time.Now()
	id := founder(t, nil, &now)
	v := id.version.Load()
	text, err := v.secrets.authority.PEM()
	if err != nil {
		t.Fatal(err)
	}
	stored := codec.Append(nil, v.security)
	for name, secret := range map[string][]byte{"CA key": text[30:90], "gossip key": v.secrets.gossipKey,
		"data key": v.secrets.dataKey} {
		if bytes.Contains(stored, secret) {
			t.Errorf("the metadata contains the %s", name)
		}
	}
	next := v.security.Clone()
	next.Revoke(helenus.HostID{1}, false)
	if err := rekey(next, v.secrets.authority); err != nil {
		t.Fatal(err)
	}
	if _, err := id.key.decrypt(next, v.security.Nodes[0].DataKey); err == nil {
		t.Error("a revoked node decrypts the new secrets with its old data key")
	}
}

func TestOrganizationCA(t *testing.T) {
	now := time.Now()
	root, err := pki.New("root", now.Add(-time.Hour), now.Add(48*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	intermediate, err := pki.New("intermediate", now.Add(-time.Hour), now.Add(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	signed, err := root.CrossSign(intermediate)
	if err != nil {
		t.Fatal(err)
	}
	own, _ := intermediate.PEM()
	key, _, _ := bytes.Cut(own, []byte("-----BEGIN CERTIFICATE"))
	cert, err := founder(t, append(key, pki.Encode(signed, root.Chain()[0])...), &now).Certificate()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := x509.ParseCertificates(bytes.Join(cert.Certificate, nil))
	if err != nil {
		t.Fatal(err)
	}
	trusted, _ := pki.ParseTrust(root.Trusted())
	if err := trusted.Verify(chain, x509.ExtKeyUsageServerAuth, now); err != nil {
		t.Errorf("a client that trusts only the organization's root: %v", err)
	}
	private, _ := pki.NewKey()
	template := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		Subject: pkix.Name{CommonName: "constrained"}, NotBefore: now.Add(-time.Hour), NotAfter: now.Add(time.Hour),
		PermittedDNSDomains: []string{"corp.example"}}
	der, _ := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	constrained, _ := pki.Keystore(private, der)
	if _, err := newAuthority(constrained, now); err == nil || !strings.Contains(err.Error(), "clients would reject") {
		t.Errorf("a CA with name constraints: %v", err)
	}
	if _, err := newAuthority(own, now.Add(30*time.Hour)); err == nil ||
		!strings.Contains(err.Error(), "valid only from") {
		t.Errorf("an expired CA: %v", err)
	}
}

// A removed node has the CA's key, but does not know a token that was created after its removal.
func TestAttackerPosesAsMember(t *testing.T) {
	now := time.Now()
	removed := founder(t, nil, &now)
	cert, err := removed.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	stolen := removed.version.Load().security.Clone()
	near, far := net.Pipe()
	go func() {
		conn := tls.Server(far,
			&tls.Config{Certificates: []tls.Certificate{*cert}, ClientAuth: tls.RequireAnyClientCert,
				SessionTicketsDisabled: true})
		_, _ = conn.Read(make([]byte, 1))
		r, _ := readMessage[joinRequest](conn, requestBytesMax)
		state := conn.ConnectionState()
		signed, _ := challenge(state)
		stolen.Nodes = append(stolen.Nodes,
			meta.NodeKey{Host: r.Host, TLS: pki.KeyFingerprint(state.PeerCertificates[0].PublicKey)})
		_ = writeMessage(conn, nil, joinResponse{Level: meta.CurrentLevel, Security: stolen, Epoch: 1,
			Proof: memberProof(r.Token[:], signed)})
	}()
	_, err = Join(
		t.Context(),
		Applicant{Store: Store{vfstest.NewMem(), "/data"}, Host: helenus.HostID{2}, Now: time.Now,
			Dial: func(context.Context, string) (net.Conn, error) { return near, nil }},
		"member",
		Token{ca: pki.Fingerprint(stolen.Chain[0])},
	)
	if err == nil || !strings.Contains(err.Error(), "impostor") {
		t.Errorf("join: %v", err)
	}
}

func TestApplicantMustFitCluster(t *testing.T) {
	keeper := &Keeper{opts: KeeperOptions{Self: helenus.HostID{1}, Now: time.Now,
		Binding: map[string]string{"endpoint_snitch": "Ec2Snitch", "cluster_name": "shop"}}}
	for _, tt := range []struct{ member, applicant, snitch, want string }{
		{"10.0.0.1:7000", "10.0.0.2:7000", "Ec2Snitch", ""},
		{"127.0.0.1:7000", "127.0.0.2:7000", "Ec2Snitch", ""},
		{"10.0.0.1:7000", "127.0.0.1:7000", "Ec2Snitch", "loopback"},
		{"[::1]:7000", "10.0.0.2:7000", "Ec2Snitch", "loopback"},
		{"10.0.0.1:7000", "10.0.0.2:7000", "SimpleSnitch", `the cluster's is "Ec2Snitch"`},
	} {
		state := meta.New(nil)
		state.Nodes = []*meta.Node{{HostID: helenus.HostID{1}, Broadcast: netip.MustParseAddrPort(tt.member)}}
		err := keeper.checkApplicant(state, &meta.Security{}, &joinRequest{Host: helenus.HostID{2},
			Now: time.Now().Unix(), Address: netip.MustParseAddrPort(tt.applicant),
			Chosen: map[string]string{"endpoint_snitch": tt.snitch}})
		if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

// fixedState is metadata that never changes.
type fixedState struct{ meta.Committer }

func (fixedState) State() *meta.State       { return meta.New(nil) }
func (fixedState) Changed() <-chan struct{} { return nil }

// scriptedConn reads from a script and records what is written.
type scriptedConn struct {
	net.Conn
	in  *bytes.Reader
	out bytes.Buffer
}

func (c *scriptedConn) Read(b []byte) (int, error)  { return c.in.Read(b) }
func (c *scriptedConn) Write(b []byte) (int, error) { return c.out.Write(b) }
func (c *scriptedConn) SetDeadline(time.Time) error { return nil }

// No bytes from an unauthenticated peer crash the node or get credentials out of it.
func FuzzJoinRequest(f *testing.F) {
	for _, r := range []joinRequest{{}, {Token: tokenHash{1}, Signature: make([]byte, 64), Replace: "10.0.0.1"}} {
		var b bytes.Buffer
		_ = writeMessage(&b, nil, r)
		f.Add(b.Bytes())
	}
	now := time.Now()
	keeper := NewKeeper(founder(f, nil, &now), KeeperOptions{Metadata: fixedState{}})
	f.Fuzz(func(t *testing.T, request []byte) {
		conn := &scriptedConn{in: bytes.NewReader(request)}
		_ = keeper.ServeJoin(conn, wire.Peer{})
		if response, _ := readMessage[joinResponse](&conn.out, securityBytesMax); response.Security != nil ||
			response.Settings != nil {
			t.Errorf("response %+v", response)
		}
	})
}

func FuzzToken(f *testing.F) {
	f.Add(Token{}.String())
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil && !strings.EqualFold(token.String(), strings.TrimSpace(text)) {
			t.Errorf("%q parses as %s", text, token)
		}
	})
}
