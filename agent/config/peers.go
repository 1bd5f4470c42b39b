package config

import "errors"

// This file has the rules that decide which peers a node accepts on its storage port.

// Secured reports whether the storage port accepts only authenticated, encrypted connections.
func (c *Config) Secured() bool {
	return c.NodeTLS.Internode == EncryptAll && !c.NodeTLS.Optional && c.NodeTLS.ClientAuth == "true"
}

// GuardsOpenPort reports whether the node authenticates its clients, but not all of its peers. Such a node accepts no
// peer while it is alone, and otherwise no new node without a certificate, because a member reads all data without a
// login.
func (c *Config) GuardsOpenPort() bool {
	return c.Authenticator != AllowAllAuthenticator && !c.Secured()
}

// RefusesAllPeers reports whether the node accepts no peer in a cluster with the given number of members.
func (c *Config) RefusesAllPeers(members int) bool { return c.GuardsOpenPort() && members == 1 }

// CheckJoin returns an error if a new node with this configuration can only be a cluster of one.
func (c *Config) CheckJoin() error {
	checksCertificates := c.NodeTLS.Internode != EncryptNone && c.NodeTLS.ClientAuth != "false"
	if c.GuardsOpenPort() && !checksCertificates {
		return errors.New(
			"a node with an authenticator joins other nodes only with a secret, and this node has none. " +
				"Give all nodes the same cluster_secret (HELENUS_CLUSTER_SECRET), or see " +
				"docs/operations/security.md#close-the-storage-port",
		)
	}
	return nil
}

// applyClusterSecret turns on mutual TLS between nodes if there is a cluster secret.
func (l *loader) applyClusterSecret() {
	c, nodes := &l.config, &l.config.NodeTLS
	if c.ClusterSecret == (Password{}) {
		return
	}

	from := l.origins["cluster_secret"].From
	if c.ClusterSecret.Text == "" {
		from = l.origins["cluster_secret_file"].From
	}
	// Cassandra's stock file names keystores, but does not use them.
	usesKeystore := nodes.Internode != EncryptNone && nodes.Key+nodes.KeyFile+nodes.OutboundKeyFile != ""
	switch {
	case c.ClusterSecret.Text != "" && c.ClusterSecret.File != "":
		l.fail(from, "set cluster_secret or cluster_secret_file, not both")
	case c.Certificates == CertificatesManaged:
		l.fail(from, "a cluster with certificates: managed admits nodes by join tokens; remove cluster_secret")
	case usesKeystore:
		l.fail(from, "cluster_secret replaces the keystores of server_encryption_options; remove one of the two")
	}
	*nodes = NodeTLS{
		Internode: EncryptAll,
		TLS: TLS{
			Optional:     nodes.Optional,
			ClientAuth:   "true",
			Protocols:    nodes.Protocols,
			CipherSuites: nodes.CipherSuites,
		},
	}
}
