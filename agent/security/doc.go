// Package security assembles what protects a node: its keys and certificates, the authentication of clients, and the
// audit log. docs/SECURITY.md has the threat model, and agent/security/ca/doc.go the design.
//
// # Packages
//
//   - ca makes the cluster its own certificate authority: node keys, certificates, join tokens and the gossip key.
//   - tlsconfig builds the TLS configuration of each port, from managed certificates or from the operator's files.
//   - auth checks the passwords and certificates of clients and operators, and the permissions of roles.
//   - audit writes the audit log and the full query log.
//
// Peers are authenticated by agent/network/internode, and the statements that change roles are in agent/query/roles.
//
// # The life of a connection
//
// A peer shows its certificate in the TLS handshake. With managed certificates, the gate in internode then looks up the
// certificate's key in the metadata, which decides whether the peer is a member and which requests it may send. A host
// without a registered key can only redeem a join token, which ca.Keeper serves.
//
// A client logs in through agent/server, and an operator through agent/admin/httpapi. Both ask auth.Guard, which is nil
// if authentication is disabled. Each later request is checked against the roles in the metadata that the node has
// applied, so a revoked permission also affects open connections.
//
// # Invariants
//
//   - Roles, grants and node keys are part of the cluster's metadata. No table holds them, and no cache must expire.
//   - LoadCredentials writes nothing, so a configuration can be checked beside a running node.
//   - The audit log never uses the disk reserve, because a caller who has not logged in can cause records.
//
// Credentials is immutable after startup. Its subsystems have their own locks, and none calls another while it holds
// one.
package security
