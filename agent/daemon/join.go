package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"helenus/agent/config"
	"helenus/agent/network/internode"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/textfile"
)

const (
	defaultStoragePort = 7000
	tokenBytesMax      = 1 << 10
)

func (p Program) joinCommand() *cobra.Command {
	cmd := define("join ADDRESS TOKEN [flags] [FILE]", "Add this host to a cluster", `
ADDRESS is any member, and TOKEN is from "ctl join-token create"; use - to read it from standard
input. The node creates its own key, and writes the cluster's settings to FILE (default
`+defaultConfigPath+`). Its address defaults to the one from which it reaches ADDRESS, and its
datacenter and rack to those of that member, or of the node that it replaces. Running the command
again changes nothing. With a new token, it also lets a member that has lost its key back in.

With --ec2, there is no ADDRESS and no TOKEN, and the instance never creates a cluster.
`+ec2Help, `
  helenus-agent join 10.0.0.1 helenus1-9f2c... --rack zone-b
  helenus-agent join 10.0.0.1 - --replace 10.0.0.3 < token
  helenus-agent join --ec2 --cluster shop --bucket shop-helenus --bucket-region us-east-1`)

	s := newSetup(p.Now)
	s.Address = ""
	s.addFlags(cmd)
	f := cmd.Flags()
	cluster := f.String("cluster", "", "With --ec2, the cluster's `name`")
	replace := f.String("replace", "", "Take over the tokens of the dead member with this `address` or host ID")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if s.ec2.enabled {
			s.cluster = *cluster
			return s.onEC2(cmd, args)
		}
		if f.Changed("cluster") {
			return errors.New("--cluster needs --ec2; otherwise join takes the name from the member at ADDRESS")
		}
		if err := s.parse(cmd, args, "ADDRESS", "TOKEN"); err != nil {
			return err
		}
		return s.join(cmd.Context(), withPort(args[0], defaultStoragePort), args[1], *replace)
	}
	return cmd
}

// join implements "helenus-agent join". member is a host and a port.
func (s *setup) join(ctx context.Context, member, tokenText, replace string) error {
	if s.file == "-" {
		return errors.New("join needs a FILE to write, because it also prepares the data directory")
	}

	token, err := readToken(tokenText)
	if err != nil {
		return err
	}
	if s.Address == "" || s.Address == config.AddressAuto {
		s.Address, err = sourceAddress(member)
	}
	if err = cmp.Or(err, s.resolveAddress()); err != nil {
		return err
	}

	_, port, _ := net.SplitHostPort(member) // withPort has added it
	s.shared = map[string]string{"storage_port": port}
	c, err := s.inspect()
	if err != nil {
		return err
	}
	address, err := internode.Resolver(nil).Resolve(ctx, c.BroadcastAddress)
	if err != nil {
		return fmt.Errorf("--address: %w", err)
	}

	if replace != "" {
		dead, err := internode.Resolver(nil).NodeName(ctx, replace)
		if err != nil {
			return fmt.Errorf("--replace: %w; give an address or a host ID of `ctl status`", err)
		}
		replace = dead.String()
	}

	belonged := false
	if err := s.prepare(c, func(n node) error {
		belonged = n.store.Belongs(n.host)
		joined, err := ca.Join(ctx, ca.Applicant{Store: n.store, Host: n.host, Used: n.used,
			Address: netip.AddrPortFrom(address, uint16(c.StoragePort)), Replace: replace, Now: s.now,
			Datacenter: s.datacenter, Rack: s.rack,
			Dial: platform.RealNet().Dial, Chosen: s.chosen(c)}, member, token)
		if belonged && s.existing != nil && errors.Is(err, ca.ErrUnreachable) {
			return nil // a repeated run must not fail because one member is down
		}
		s.shared, s.Seeds = joined.Settings, strings.Join(joined.Seeds, ",")
		s.datacenter, s.rack = cmp.Or(s.datacenter, joined.Datacenter), cmp.Or(s.rack, joined.Rack)
		return err
	}); err != nil {
		return err
	}

	if belonged {
		fmt.Fprintln(s.out, "This node already belongs to the cluster.")
	} else {
		fmt.Fprintf(s.out, "The cluster at %s has accepted this node, whose address is %s.\n", member, address)
	}
	_, err = s.finish(ctx, !belonged)
	return err
}

// chosen returns the settings of config.Binding that flags have given.
func (s *setup) chosen(c *config.Config) map[string]string {
	values := config.Binding(c)
	maps.DeleteFunc(values, func(name, _ string) bool {
		_, set := s.set[name]
		return !set && (name != "endpoint_snitch" || s.snitch == "")
	})
	return values
}

func readToken(text string) (ca.Token, error) {
	if text == "-" {
		b, err := textfile.ReadAll(os.Stdin, "standard input", tokenBytesMax)
		if err != nil {
			return ca.Token{}, fmt.Errorf("join token: %w", err)
		}
		text = string(b)
	}
	return ca.ParseToken(text)
}

// sourceAddress returns the local address from which this host reaches another. It sends nothing.
func sourceAddress(to string) (string, error) {
	conn, err := net.Dial("udp", to)
	if err != nil {
		return "", fmt.Errorf("cannot reach the cluster: %w; check ADDRESS", err)
	}
	return conn.LocalAddr().(*net.UDPAddr).IP.String(), conn.Close()
}
