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

	"helenus/agent/config"
	"helenus/agent/network/internode"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/textfile"
)

const joinUsage = `Add this host to a cluster.

ADDRESS is any member, and TOKEN is from "ctl join-token create"; use - to read it from standard input. The node creates
its own key, and writes the cluster's settings to FILE (default ` + defaultConfigPath + `). Its address defaults to
the one from which it reaches ADDRESS, and its datacenter and rack to those of that member, or of the node that it
replaces. Running the command again changes nothing. With a new token, it also lets a member that has lost its key
back in.

Usage:
  helenus-agent join ADDRESS TOKEN [flags] [FILE]

Examples:
  helenus-agent join 10.0.0.1 helenus1-9f2c... --rack rack2
  helenus-agent join 10.0.0.1 - --replace 10.0.0.3 < token
`

const (
	defaultStoragePort = 7000
	tokenBytesMax      = 1 << 10
)

// join implements "helenus-agent join".
func (s *setup) join(ctx context.Context, args []string) error {
	s.Address = ""
	f := s.flags("join", joinUsage)
	replace := f.String("replace", "", "Take over the tokens of the dead member with this `address` or host ID")
	values, err := s.parse(f, args, "ADDRESS", "TOKEN")
	if err != nil {
		return err
	}
	if s.file == "-" {
		return errors.New("join needs a FILE to write, because it also prepares the data directory")
	}

	token, err := readToken(values[1])
	if err != nil {
		return err
	}
	member := withPort(values[0], defaultStoragePort)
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

	if *replace != "" {
		dead, err := internode.Resolver(nil).NodeName(ctx, *replace)
		if err != nil {
			return fmt.Errorf("--replace: %w; give an address or a host ID of `ctl status`", err)
		}
		*replace = dead.String()
	}

	belonged := false
	if err := s.prepare(c, func(n node) error {
		belonged = n.store.Belongs(n.host)
		joined, err := ca.Join(ctx, ca.Applicant{Store: n.store, Host: n.host, Used: n.used,
			Address: netip.AddrPortFrom(address, uint16(c.StoragePort)), Replace: *replace, Now: s.now,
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
