// Package internode decides how this node reaches other nodes. Seeds resolves the seed list. Dialer chooses between a
// peer's broadcast and local address, and encrypts connections as server_encryption_options requires. Gate
// authenticates peers. Package wire runs the protocol on the resulting connections.
//
// # What a peer may do
//
// Each verb requires one of three levels, and Gate assigns a level to each connection. Package ca explains the keys.
//
//   - The level "join" is for a node with a registered key that is not a member yet. In an open cluster without an
//     authenticator, any host has it. The peer may fetch the metadata, and propose its own membership.
//   - The level "member" is for members, and for a decommissioned node while it hands over its hints, for up to 15
//     minutes. The peer may use all reads, writes, streaming and gossip.
//   - The level "operate" is for members that are identified by their key. Without managed certificates, it is for
//     members that connect from their registered address. The peer may relay admin operations.
//
// # Passwords need a closed port
//
// A node with an authenticator whose storage port does not require certificates accepts no peer while it is alone. So
// an open cluster with passwords can only be one that was open before. Its members keep each other, and accept a new
// node only with a certificate. That stops an agent that is merely started with their addresses, but not a program that
// claims a member's host ID.
package internode
