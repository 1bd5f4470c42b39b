package security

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
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/agent/security/tlsconfig"
	"helenus/internal/meta"
)

// Credentials are the keys and certificates of a node.
type Credentials struct {
	Identity *ca.Identity // nil unless certificates are managed
	TLS      *tlsconfig.Set

	resources *platform.Resources
	gossipKey []byte           // from gossip_key_file, or nil
	hosts     certificateHosts // after LoadCredentials, only FollowHostNames uses it
}

// LoadCredentials reads the node's key, the gossip key and the certificates, and writes nothing. public is an address
// that the cloud has given the node, or zero. The seeds that helenus-agent join has recorded are added to r.Config.
func LoadCredentials(r *platform.Resources, public netip.Addr) (_ *Credentials, err error) {
	c := &Credentials{resources: r}
	var managed tlsconfig.Managed
	if r.Config.Certificates == config.CertificatesManaged {
		c.hosts = c.configuredHosts(public)
		c.lookUpHostNames(context.Background())
		c.Identity, err = ca.Open(ca.Options{Store: ca.Store{FS: r.FS, DataDir: r.DataDir()},
			Hosts: c.hosts.all(), Lifetime: r.Config.CertificateLifetime, Now: r.Now, Log: r.Log})
		if err != nil {
			return nil, err
		}
		managed = c.Identity
		joined := c.Identity.Enrollment()
		r.Config.Seeds = slices.Concat(r.Config.Seeds, joined.Seeds)
		r.Config.ReplaceAddress = cmp.Or(joined.Replace, r.Config.ReplaceAddress)
	}
	c.TLS, err = tlsconfig.Load(&r.Config, r.ReadFile, managed, r.Log)
	return c, errors.Join(err, c.loadGossipKey())
}

// loadGossipKey reads gossip_key_file, if it is set.
func (c *Credentials) loadGossipKey() error {
	name := c.resources.Config.GossipKeyFile
	if name == "" {
		return nil
	}
	text, err := c.resources.ReadFile(name)
	if err == nil {
		c.gossipKey, err = gossip.ParseKey(text)
	}
	if err != nil {
		return fmt.Errorf("gossip_key_file %s: %w", name, err)
	}
	return nil
}

// GossipKey returns the source of the gossip key, or nil if this node has none.
func (c *Credentials) GossipKey() func() []byte {
	switch {
	case c.gossipKey != nil:
		return func() []byte { return c.gossipKey }
	case c.Identity != nil && c.Identity.GossipKey() != nil:
		return c.Identity.GossipKey
	}
	return nil
}

// GossipKeyFile returns the key in gossip_key_file, or nil if that is not set.
func (c *Credentials) GossipKeyFile() []byte { return c.gossipKey }

// securing reports whether the cluster is being migrated from unauthenticated to authenticated internode connections.
// During that migration an existing member registers its key without a join token.
func (c *Credentials) securing() bool { return c.resources.Config.NodeTLS.Optional }

// ApplyTo adds what managed certificates require to the configuration of the metadata log.
func (c *Credentials) ApplyTo(log *metalog.Config) error {
	if c.Identity == nil {
		return nil
	}
	log.NeverFound, log.OnState = true, c.Identity.Follow
	switch {
	case c.Identity.Prepared():
		host, err := log.HostID(c.resources.FS)
		log.Founding = c.Identity.Founding(
			host,
		)
		if err != nil || log.Founding == nil ||
			metalog.IsUsed(c.resources.FS, log.Dir) {
			return err
		}
		return c.checkNoCluster(log.Node, log.Seeds)
	case c.securing() || metalog.IsUsed(c.resources.FS, log.Dir):
		return nil // Start decides
	}
	// No file has been created yet, so init or join can still be run.
	return helenus.Misconfigured(ca.ErrNotJoined)
}

// checkNoCluster returns an error if a seed is in a cluster. init has checked that too, but the seeds may have been
// unreachable then.
func (c *Credentials) checkNoCluster(self meta.Node, seeds []helenus.Endpoint) error {
	var asked errgroup.Group
	for _, seed := range seeds {
		if seed == self.Broadcast || seed == self.Listen {
			continue
		}
		asked.Go(func() error {
			if member, _ := ca.InCluster(context.Background(), c.resources.Net.Dial, seed.String()); member {
				return fmt.Errorf("seed %s already belongs to a cluster, so this node does not create a second "+
					"one; run `helenus-agent recover --rejoin`, and add it with `helenus-agent join`", seed)
			}
			return nil
		})
	}
	return asked.Wait()
}

// Start checks the node's key against the metadata that has just been loaded.
func (c *Credentials) Start(log *metalog.Log) error {
	cfg := &c.resources.Config
	if !cfg.Secured() && !cfg.RefusesAllPeers(max(1, len(log.State().Nodes))) {
		c.resources.Log.Warn("this node is not secured: hosts that reach its storage port can read "+
			"all data; see docs/operations/security.md", "storage_port", cfg.StoragePort)
	}
	if c.Identity == nil {
		return nil
	}
	if s := log.State(); log.Corruption() == nil && len(s.Nodes) > 0 && s.Node(log.Self()) == nil {
		return metalog.ErrRemoved // it may have erased its key
	}
	return helenus.Misconfigured(c.Identity.Start(log.Self(), c.securing()))
}

// Erase deletes the node's key, if it has one.
func (c *Credentials) Erase() error {
	if c.Identity == nil {
		return nil
	}
	return c.Identity.Erase()
}
