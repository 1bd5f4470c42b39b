package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"helenus/agent/config"
	"helenus/agent/network/wire"
	"helenus/agent/platform"
	"helenus/agent/security/auth"
	"helenus/agent/security/ca"
	"helenus/internal/textfile"
)

func (p Program) initCommand() *cobra.Command {
	cmd := define("init [flags] [FILE]", "Create a cluster whose first node is this host", `
The cluster has TLS, passwords and permissions turned on. The configuration is written to FILE
(default `+defaultConfigPath+`). If FILE is -, it is only printed, and no cluster is created.
Running the command again changes nothing. Add further nodes with helenus-agent join.

With --ec2, the first instance to claim the cluster in the bucket creates it, and all others join.
`+ec2Help, `
  helenus-agent init --cluster shop --address 10.0.0.1 --rack zone-a --seeds 10.0.0.2,10.0.0.3
  helenus-agent init --cluster shop --address eth0 --dc east --rack a --data /mnt/disk1 --data /mnt/disk2
  helenus-agent init --insecure --data /tmp/helenus /tmp/helenus.yaml
  helenus-agent init --ec2 --cluster shop --bucket shop-helenus --volume '{"size_gib": 200}'
  helenus-agent init --ec2 --cluster shop --bucket shop-helenus --format-instance-store`)

	s := newSetup(p.Now)
	if config.InImage(os.Environ()) {
		s.Address = config.AddressAuto
	}
	s.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&s.cluster, "cluster", s.cluster, "Cluster `name`")
	f.StringVar(&s.Seeds, "seeds", "",
		"Comma-separated `addresses` of the other hosts; init refuses if one is already "+
			"in a cluster. With --insecure, the node joins that cluster instead")
	f.BoolVar(&s.Insecure, "insecure", false,
		"Configure an open node, without TLS and passwords, that any host can access")
	caFile := f.String("ca", "", "Use the CA key and certificate chain in this PEM `file` instead of a generated CA")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if s.ec2.enabled {
			return s.onEC2(cmd, args)
		}
		if err := s.parse(cmd, args); err != nil {
			return err
		}
		return s.initialize(cmd.Context(), *caFile)
	}
	return cmd
}

// initialize implements "helenus-agent init".
func (s *setup) initialize(ctx context.Context, caFile string) error {
	if err := s.resolveAddress(); err != nil {
		return err
	}
	if caFile != "" && (s.Insecure || s.file == "-") {
		return errors.New("--ca cannot be combined with --insecure, or with - as FILE")
	}

	if s.file == "-" {
		text, _, err := s.render()
		if err == nil {
			_, err = io.WriteString(s.out, text)
		}
		return err
	}

	c, err := s.inspect()
	if err != nil {
		return err
	}

	if s.Insecure {
		fmt.Fprintln(s.out, "WARNING: this node is not secured. Any host that reaches it can join the cluster "+
			"and read and change all data.")
		if err := asNewOwner(s.file, directories(c), func() error { return checkDirectories(c) }); err != nil {
			return err
		}
		_, err := s.finish(ctx, false)
		return err
	}

	var authority []byte
	if caFile != "" {
		if authority, err = textfile.Read(caFile); err != nil {
			return fmt.Errorf("--ca: %w; it must be a PEM file that this user can read", err)
		}
	}

	created := false
	if err := s.prepare(c, func(n node) error {
		if n.store.Belongs(n.host) {
			return nil
		}
		if err := n.store.CheckKey(); err != nil {
			return err
		}
		if n.used {
			return fmt.Errorf("%s has the data of an earlier node, so no cluster was created. If that node "+
				"has lost its key, use `helenus-agent join`; if it is in an open cluster, see "+
				"docs/operations/security.md; otherwise see `helenus-agent recover`, or give another --data",
				n.store.DataDir)
		}
		if err := s.checkSeeds(ctx, c); err != nil {
			return err
		}
		created = true
		return ca.Found(n.store, n.host, authority, s.now())
	}); err != nil {
		return err
	}

	if created {
		fmt.Fprintf(s.out, "Created cluster %q with its own CA. TLS, passwords and permissions are on.\n",
			c.ClusterName)
	} else {
		fmt.Fprintf(s.out, "This node already belongs to cluster %q.\n", c.ClusterName)
	}

	running, err := s.finish(ctx, false)
	if err == nil && created {
		s.printNextSteps(c, running)
	}
	return err
}

// checkSeeds returns an error if another host is already in a cluster. In that case this host is probably a member that
// has lost its disk, and a second cluster at the same address would confuse clients and operators.
func (s *setup) checkSeeds(ctx context.Context, c *config.Config) error {
	seeds := slices.Concat(c.Seeds, strings.Split(s.Seeds, ","))
	slices.Sort(seeds)
	for _, seed := range slices.Compact(seeds) {
		if seed = strings.TrimSpace(seed); seed == "" || seed == c.ListenAddress {
			continue
		}
		dial, address := platform.RealNet().Dial, withPort(seed, c.StoragePort)
		member, err := ca.InCluster(ctx, dial, address)
		isClosed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
		switch {
		case member:
			return fmt.Errorf("%s already belongs to a cluster, so no second one was created. To add this "+
				"host to it, run `ctl join-token create` there, and the command that it prints here", seed)
		case isClosed && wire.IsCassandra(ctx, dial, address):
			// Not an error, because that host may get Helenus later.
			fmt.Fprintf(s.out, "WARNING: %s %s\n", seed, wire.CassandraRemedy)
		case err != nil && !errors.Is(err, syscall.ECONNREFUSED):
			fmt.Fprintf(s.out, "WARNING: cannot check whether %s already belongs to a cluster: %v\n", seed, err)
		}
	}
	return ctx.Err()
}

// withPort adds a port to a host unless it has one.
func withPort(address string, port int) string {
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	return net.JoinHostPort(strings.Trim(address, "[]"), strconv.Itoa(port))
}

func (s *setup) printNextSteps(c *config.Config, running bool) {
	when := "is"
	if !running {
		when = "will be"
	}
	fmt.Fprintf(s.out, `
The password of the superuser %q %s in %s
Add a node:             sudo ctl join-token create
Get the CA for clients: sudo ctl cert ca > ca.pem
`, auth.InitialSuperuser, when, filepath.Join(c.DataDirectories[0], auth.PasswordFile))
	if ip := net.ParseIP(c.ListenAddress); ip.IsLoopback() && !s.given["address"] {
		fmt.Fprintf(s.out, "\nOther hosts cannot reach this node at %s. Change the addresses in %s before "+
			"adding nodes.\n",
			ip, s.file)
	}
}
