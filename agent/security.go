package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/security/audit"
	"helenus/agent/security/ca"
	"helenus/agent/security/tlsconfig"
	"helenus/internal/meta"
)

// This file wires up the node's credentials.

// MetadataDir returns the directory in which a node keeps the cluster's metadata.
func MetadataDir(dataDir string) string { return dataDir + "/metadata" }

// loadCredentials reads the node's key, the gossip key and the certificates. It writes nothing.
func (a *Agent) loadCredentials() (err error) {
	var managed tlsconfig.Managed
	if a.cfg.Certificates == config.CertificatesManaged {
		a.identity, err = ca.Open(ca.Options{Store: ca.Store{FS: a.env.FS, DataDir: a.dataDir()},
			Hosts: a.certificateHosts(), Lifetime: a.cfg.CertificateLifetime, Now: a.env.Now, Log: a.env.Log})
		if err != nil {
			return err
		}
		managed = a.identity
		joined := a.identity.Enrollment()
		a.cfg.Seeds = slices.Concat(a.cfg.Seeds, joined.Seeds)
		a.cfg.ReplaceAddress = cmp.Or(joined.Replace, a.cfg.ReplaceAddress)
	}
	a.certs, err = tlsconfig.Load(&a.cfg, a.readFile, managed, a.env.Log)
	return errors.Join(err, a.loadGossipKey())
}

// certificateHosts returns the addresses and names at which clients may reach this node.
func (a *Agent) certificateHosts() []string {
	hosts := []string{"localhost", "127.0.0.1", "::1"}
	for host, at := range a.ownAddresses() {
		// Drivers connect to the addresses in system.peers, so a name is not enough.
		hosts = append(hosts, host, at.String())
	}
	if a.place != nil && a.place.Broadcast().IsValid() {
		hosts = append(hosts, a.place.Broadcast().String())
	}
	hosts = append(hosts, a.cfg.CertificateNames...)
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// loadGossipKey reads gossip_key_file, if it is set.
func (a *Agent) loadGossipKey() error {
	name := a.cfg.GossipKeyFile
	if name == "" {
		return nil
	}
	text, err := a.readFile(name)
	if err == nil {
		a.gossipKey, err = gossip.ParseKey(text)
	}
	if err != nil {
		return fmt.Errorf("gossip_key_file %s: %w", name, err)
	}
	return nil
}

// currentGossipKey returns the source of the gossip key, or nil if this node has none.
func (a *Agent) currentGossipKey() func() []byte {
	switch {
	case a.gossipKey != nil:
		return func() []byte { return a.gossipKey }
	case a.identity != nil && a.identity.GossipKey() != nil:
		return a.identity.GossipKey
	}
	return nil
}

// prober returns the implementation with which gossip probes its peers, or nil to use memberlist. A node that has
// internode TLS but no gossip key probes over its TLS connections, because memberlist's UDP packets would be the
// cluster's only unencrypted traffic.
func (a *Agent) prober() gossip.Members {
	if a.env.Members == nil && a.currentGossipKey() == nil && a.cfg.NodeTLS.Internode != config.EncryptNone {
		return gossip.NewProbes(uint64(a.generation))
	}
	return a.env.Members
}

// securing reports whether the cluster is being migrated from unauthenticated to authenticated internode connections.
// During that migration an existing member registers its key without a join token.
func (a *Agent) securing() bool { return a.cfg.NodeTLS.Optional }

// applyIdentity adds what managed certificates require to the configuration of the metadata log.
func (a *Agent) applyIdentity(c *metalog.Config) error {
	if a.identity == nil {
		return nil
	}
	c.NeverFound, c.OnState = true, a.identity.Follow
	switch {
	case a.identity.Prepared():
		host, err := metalog.HostID(a.env.FS, c.Dir, c.Rand)
		if c.Founding = a.identity.Founding(host); err != nil || c.Founding == nil || metalog.IsUsed(a.env.FS, c.Dir) {
			return err
		}
		return a.checkNoCluster(c.Seeds)
	case a.securing() || metalog.IsUsed(a.env.FS, c.Dir):
		return nil // startIdentity decides
	}
	// No file has been created yet, so init or join can still be run.
	return helenus.Misconfigured(ca.ErrNotJoined)
}

// checkNoCluster returns an error if a seed is in a cluster. init has checked that too, but the seeds may have been
// unreachable then.
func (a *Agent) checkNoCluster(seeds []helenus.Endpoint) error {
	var asked errgroup.Group
	for _, seed := range seeds {
		if seed == a.node.Broadcast || seed == a.node.Listen {
			continue
		}
		asked.Go(func() error {
			if member, _ := ca.InCluster(context.Background(), a.env.Net.Dial, seed.String()); member {
				return fmt.Errorf("seed %s already belongs to a cluster, so this node does not create a second "+
					"one; empty its data directory, and add it with `helenus-agent join`", seed)
			}
			return nil
		})
	}
	return asked.Wait()
}

// startIdentity checks the node's key against the metadata that has just been loaded.
func (a *Agent) startIdentity() error {
	if !a.cfg.Secured() {
		a.env.Log.Warn("this node is not secured: hosts that reach its storage port can join the cluster and read all "+
			"data; see docs/operations/encryption.md", "storage_port", a.cfg.StoragePort)
	}
	if a.identity == nil {
		return nil
	}
	if s := a.cluster.State(); a.cluster.Corruption() == nil && len(s.Nodes) > 0 && s.Node(a.cluster.Self()) == nil {
		return metalog.ErrRemoved // it may have erased its key
	}
	return helenus.Misconfigured(a.identity.Start(a.cluster.Self(), a.securing()))
}

// newKeeper returns the service behind join tokens and ctl cert.
func (a *Agent) newKeeper() *ca.Keeper {
	return ca.NewKeeper(a.identity, ca.KeeperOptions{
		Self:     a.cluster.Self(),
		States:   a.cluster,
		Commit:   func(ctx context.Context, c meta.Change) (*meta.State, error) { return a.catalog.Commit(ctx, c) },
		Alive:    func(id helenus.HostID) bool { return a.members.Alive(id) },
		Settings: config.Shared(&a.cfg, a.env.Settings),
		Binding:  config.Binding(&a.cfg),
		Enrolled: func(from netip.AddrPort, host helenus.HostID, token string) {
			a.env.Log.Info("registered the key of a joining node", "host_id", host, "address", from.Addr(),
				"token", token)
			a.audit.Record(audit.Record{Type: audit.AdminOperation, Interface: audit.Internode, Source: from,
				User: "token " + token, Operation: "join " + host.String()})
		},
		Vouch: a.vouch,
		Now:   a.env.Now,
		Log:   a.loggers.For(liveconfig.LogRing),
	})
}

// refusedPeer records a refusal on the storage port.
func (a *Agent) refusedPeer(from netip.AddrPort, reason string) {
	a.audit.Record(audit.Record{Type: audit.PeerRefused, Interface: audit.Internode, Source: from, Error: reason})
}

// revoked stops this node after a member has told it that its key is revoked. Such a node gets no more metadata, so it
// would otherwise keep serving clients from an outdated ring. A decommissioned node need not be stopped here, because
// it already knows that it has left.
func (a *Agent) revoked() {
	if s := a.cluster.State(); len(s.Nodes) == 0 || s.Node(a.cluster.Self()) != nil {
		a.requestExit(metalog.ErrRemoved)
	}
}

// depart is the last step of a decommission: the node erases its key and gives up its access to the cluster.
func (a *Agent) depart(ctx context.Context) error {
	var erase error
	if a.identity != nil {
		erase = a.identity.Erase()
	}
	return errors.Join(erase, a.cluster.Depart(ctx, erase == nil))
}
