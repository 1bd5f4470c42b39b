package ca

import (
	"context"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/pki"
)

// The join protocol is one request and one response on a connection to the storage port. The client connects with
// TLS 1.3, presents a self-signed certificate of its node key, and sends the byte C3. Each message is a length (u32,
// big-endian) and CBOR. doc.go explains the steps, and FORMAT.md the token.
const (
	requestBytesMax  = 1 << 10
	securityBytesMax = 16 << 20
	// joinTimeout bounds the exchange on the member, including the metadata commit.
	joinTimeout = 25 * time.Second
	// exporterLabel selects the TLS keying material (RFC 5705) that the token signs.
	exporterLabel = "EXPORTER-helenus-join"
)

// joinRequest asks a member to register the key of the connection's client certificate. A request without a token only
// asks whether the receiver is in a cluster, and needs no TLS.
//
// Most fields are those of the Applicant. They let the member refuse before the token is used. Each side refuses a
// Level that it does not support.
type joinRequest struct {
	Token     tokenHash
	Signature []byte // of the connection, by the token
	Host      helenus.HostID
	Recipient []byte
	Address   netip.AddrPort // the node's storage address
	Replace   string
	Used      bool
	Now       int64             // the node's clock, in Unix seconds
	Instance  meta.Instance     `cbor:",omitzero"`
	Chosen    map[string]string `cbor:",omitempty"`
	Level     meta.Level        // of the node's build
	// Datacenter and Rack are set if flags have given them.
	Datacenter, Rack string `cbor:",omitempty"`
}

type joinResponse struct {
	Level     meta.Level // of the member's build
	InCluster bool
	Refusal   string
	Uncertain bool   // the refusal is a failed commit, which may still take effect
	Proof     []byte // see memberProof
	Joined
	Security *meta.Security
	Epoch    meta.Epoch
}

func writeMessage(w io.Writer, prefix []byte, message any) error {
	body := codec.Append(nil, message)
	_, err := w.Write(append(binary.BigEndian.AppendUint32(prefix, uint32(len(body))), body...))
	return err
}

func readMessage[T any](r io.Reader, bytesMax uint32) (message T, err error) {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return message, err
	}
	if size > bytesMax {
		return message, fmt.Errorf("message of %d bytes is too large", size)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return message, err
	}
	return message, codec.Decode(body, &message)
}

// challenge returns the bytes that a token signs on a connection.
func challenge(s tls.ConnectionState) ([]byte, error) {
	return s.ExportKeyingMaterial(exporterLabel, nil, 32)
}

// Dial opens a TCP connection.
type Dial func(ctx context.Context, address string) (net.Conn, error)

// Applicant describes a node that wants to join a cluster.
type Applicant struct {
	Store   Store
	Host    helenus.HostID
	Used    bool           // an agent has run in its data directory, so the cluster must already know Host
	Address netip.AddrPort // its storage address
	Replace string         // see Enrollment
	// Datacenter and Rack are the location that the operator has asked for, if any. A replacement is refused unless
	// this is the dead node's location.
	Datacenter, Rack string
	// Instance has the region and ID of the node's EC2 instance. The standing token needs it.
	Instance meta.Instance
	// Chosen has the settings of config.Binding that the operator has given, by name.
	Chosen map[string]string
	Now    func() time.Time
	Dial   Dial
}

// Joined is the result of Join.
type Joined struct {
	Settings map[string]string // the settings that all nodes of the cluster share, as YAML by name
	Seeds    []string
	// Datacenter and Rack are the location of the node to replace, or else of the member that has responded.
	Datacenter, Rack string
}

var (
	// ErrUnreachable is wrapped by the errors of Join that mean that the member did not respond.
	ErrUnreachable = errors.New("cannot reach the cluster")
	// ErrUncertain is wrapped if the cluster may have registered the node's key although Join failed. The caller must
	// keep the key: repeating Join with it succeeds even if the token is now used up.
	ErrUncertain = errors.New("run the same command again")
)

// Join registers a node's key with the member at address, and stores the cluster's credentials. It creates the key if
// necessary. A node whose key is already registered succeeds with any token, so Join is idempotent.
func Join(ctx context.Context, a Applicant, address string, token Token) (Joined, error) {
	key, err := a.Store.ensureKey()
	if err != nil {
		return Joined{}, err
	}

	previous, _ := a.Store.read() // empty for a new node
	response, err := a.ask(ctx, key, previous.Security, address, token)
	if err != nil {
		return Joined{}, err
	}
	if response.Uncertain {
		return Joined{}, fmt.Errorf("%s could not register this node: %s; %w", address, response.Refusal, ErrUncertain)
	}
	if response.Refusal != "" {
		return Joined{}, fmt.Errorf("%s refused this node: %s", address, response.Refusal)
	}

	own := response.Security.Node(a.Host)
	if own == nil || own.TLS != key.fingerprint || response.Epoch == 0 {
		return Joined{}, fmt.Errorf("the response of %s does not contain this node's key", address)
	}

	if response.Security.Node(own.Replaces) != nil {
		a.Replace = own.Replaces.String() // the cluster has chosen
	}
	content := saved{a.Host, response.Security, response.Epoch, Enrollment{response.Seeds, a.Replace},
		response.Settings}
	if previous.servesAs(content) {
		return response.Joined, nil // a repeated join changes nothing; a running agent keeps the file current itself
	}
	return response.Joined, a.Store.write(content)
}

// servesAs reports whether s lets the node do all that fresh would. It must have the node's current key, and the key of
// another node from which to fetch the rest. Until the node has started, it must also name the same node to replace.
func (s *saved) servesAs(fresh saved) bool {
	known := func(k meta.NodeKey) bool { old := s.Security.Node(k.Host); return old != nil && old.TLS == k.TLS }
	replacesSame := len(s.Seeds) == 0 || s.Replace == fresh.Replace
	return known(*fresh.Security.Node(fresh.Host)) && replacesSame &&
		slices.ContainsFunc(fresh.Security.Nodes, func(k meta.NodeKey) bool { return k.Host != fresh.Host && known(k) })
}

// ask sends a join request. known is nil unless the node has joined before.
func (a *Applicant) ask(
	ctx context.Context, key *nodeKey, known *meta.Security, address string, token Token,
) (response joinResponse, err error) {
	own, err := key.certify(pki.Subject{Name: "joining node", NotAfter: a.Now().Add(time.Hour)}, &version{})
	if err != nil {
		return response, err
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout+5*time.Second)
	defer cancel()
	socket, err := a.Dial(ctx, address)
	if err != nil {
		return response, fmt.Errorf("%w at %s: %w; check the address, that the node is running, and that firewalls "+
			"allow its storage port", ErrUnreachable, address, err)
	}
	defer func() { _ = socket.Close() }() // the exchange is over
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()

	// The member is authenticated below, by the token's fingerprint instead of by a name.
	conn := tls.Client(socket, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil }})
	if err := conn.HandshakeContext(ctx); err != nil {
		if wire.IsCassandra(ctx, a.Dial, address) {
			return response, fmt.Errorf("%s %s", address, wire.CassandraRemedy)
		}
		return response, fmt.Errorf("TLS handshake with %s failed: %w; the address must be the storage port of a node "+
			"with `certificates: managed`", address, err)
	}
	state := conn.ConnectionState()
	if !pki.SignedBy(state.PeerCertificates, token.ca) && !isMember(known, state) {
		return response, fmt.Errorf("the certificate of %s is not signed by the CA that the token names, so the token "+
			"was not used. Either the address belongs to another cluster, or the CA was rotated; check the address, "+
			"or create a new token", address)
	}
	signed, err := challenge(state)
	if err != nil {
		return response, err
	}
	request := joinRequest{
		Token:      hashToken(token.publicKey()),
		Signature:  ed25519.Sign(token.signingKey(), signed),
		Host:       a.Host,
		Recipient:  key.public(a.Host).Recipient,
		Address:    a.Address,
		Replace:    a.Replace,
		Datacenter: a.Datacenter,
		Rack:       a.Rack,
		Used:       a.Used,
		Now:        a.Now().Unix(),
		Instance:   a.Instance,
		Chosen:     a.Chosen,
		Level:      meta.CurrentLevel,
	}
	if err = writeMessage(conn, []byte{wire.FirstJoin}, request); err == nil {
		response, err = readMessage[joinResponse](conn, securityBytesMax)
	}
	if err != nil {
		return response, fmt.Errorf("%w at %s: no response: %w; %w", ErrUnreachable, address, err, ErrUncertain)
	}
	if response.Refusal == "" && !isMember(known, state) &&
		!hmac.Equal(response.Proof, memberProof(token.publicKey(), signed)) {
		return response, fmt.Errorf("%s has accepted this node without knowing the token, so it may be an "+
			"impostor; check the address, or create a new token", address)
	}
	return response, nil
}

// isMember reports whether the other end of a connection has the key of a node in s, which may be nil.
func isMember(s *meta.Security, connection tls.ConnectionState) bool {
	if s != nil {
		shown := pki.KeyFingerprint(connection.PeerCertificates[0].PublicKey)
		for _, k := range s.Nodes {
			if k.TLS == shown {
				return true
			}
		}
	}
	return false
}

// probeTimeout bounds InCluster.
const probeTimeout = 5 * time.Second

// InCluster reports whether the node at address belongs to a cluster, secured or open.
func InCluster(ctx context.Context, dial Dial, address string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := dial(ctx, address)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close() }() // the exchange is over
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := writeMessage(conn, []byte{wire.FirstJoin}, joinRequest{}); err != nil {
		return false, err
	}
	response, err := readMessage[joinResponse](conn, requestBytesMax)
	return response.InCluster, err
}
