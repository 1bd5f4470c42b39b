// Package ca manages the credentials of a cluster that is its own certificate authority (certificates: managed): the
// node keys, the CA, the gossip key, join tokens and client certificates. docs/SECURITY.md has the threat model, and
// FORMAT.md the bytes.
//
// Found and Join prepare a new node's Store before its first start. Open loads it as an Identity, which then follows
// the metadata. A Keeper changes the cluster's credentials.
//
// # Nodes recognize each other by their keys
//
// Each node has one private key, which never leaves it. The metadata binds the key's fingerprint to the node's host id,
// and nodes recognize each other by that binding alone. Removing a node deletes the binding in the same metadata
// change, which is how its certificate is revoked.
//
// Suppose that node C is removed, and its disk is stolen. The removal has revoked C's key, so A and B refuse the
// thief's connections, although C's certificate has not expired.
//
// The invariant is that a peer is accepted only if the metadata lists its key, which a new node registers by joining.
// On the storage port, both sides of a TLS connection check the other's key, and ignore the certificate's issuer and
// validity period. The metadata already says who is a member, so a CA would be a second, weaker list of members.
//
//   - Revocation is immediate. Open connections are checked again whenever the metadata changes.
//   - A client certificate is never a node certificate, even if it is forged with the CA's key.
//   - Clocks cannot partition the cluster. A node that was off for a year is still recognized.
//
// # Every node has the CA's key
//
// The CA exists for clients, which know nothing about the metadata. Each node signs its own certificate, and renews it
// when half of certificate_lifetime has passed. With the CA's key on one node, losing that node would stop renewals. If
// using the key required a quorum, a cluster whose certificates had expired could not start. Fewer copies would also
// protect little, because root on any member can already read and change all data.
//
//   - The CA's key is never on disk in plaintext. It is in the metadata with the gossip key, encrypted with a data key.
//     The data key is stored once per node, encrypted with that node's public key.
//   - The data key and the gossip key are replaced after each removal, so the removed node learns no later secret.
//
// # Rotation
//
// The CA is replaced in two steps. The first creates the new CA, and signs its certificate with the old one. Each
// node's chain then verifies under either CA, so clients can be updated in any order. The second step drops the old CA.
//
// The gossip key is replaced by one metadata change. Each node then accepts the new key, sends with it, and drops the
// old one, with ten seconds between the steps. A node that lags fails a few probes, which alone never marks a node down
// (see agent/cluster/gossip).
//
// # Joining
//
// A join token is a random secret and the fingerprint of the CA.
//
//  1. The new node connects with TLS, and checks the member's chain against the fingerprint.
//  2. It signs a value from that TLS session with a key that is derived from the secret. The secret is thus never sent
//     or stored, and a request cannot be replayed on another connection.
//  3. The member proves that it knows the token's public key, which an impostor who has only the CA's key cannot do.
//  4. The member counts the token's use and registers the node's key in one compare-and-set, so two hosts cannot both
//     join with a single-use token.
//
// The first node needs no token. It founds a cluster only if it finds the unused credentials that helenus-agent init
// has written, and then marks them as used.
//
// Package internode decides what a peer may do once it is connected.
//
// # A shared secret
//
// Containers start together, from one file, and no operator is there to carry a join token. With cluster_secret, each
// node derives the same CA from the secret, and issues itself a certificate when it starts. From there on it is a
// cluster with certificate files: seeds agree on a founder, and a claim proves the secret, because TLS precedes every
// message. The price is that a removal revokes nothing.
//
// # Cost and limitations
//
//   - A node refuses a newer node until it has fetched the metadata that lists it, which normally takes a second. If
//     all members that a node knows are replaced while it is down, the node recognizes no peer, and must be replaced
//     too.
//   - A removed node may still have the CA's key. That gives it no access, because a client certificate is accepted
//     only if the metadata records its fingerprint. It could, however, impersonate a node to a client whose traffic it
//     can intercept. A decommissioned node erases its key. After any other removal, ctl cert list recommends ctl cert
//     rotate-ca, which is not automatic because every client needs the new CA.
//   - A copy of the metadata is sensitive, because it has the password hashes.
package ca
