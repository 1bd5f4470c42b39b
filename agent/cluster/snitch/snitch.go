// Package snitch determines this node's datacenter and rack, and ranks replicas by latency.
//
// A Snitch finds the node's location once, at startup. Dynamic tracks the recent read latency of each replica.
//
// Package agent creates the Snitch before it registers the node, and passes Dynamic to agent/coord.
package snitch

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"helenus"
	"helenus/internal/ring"
	"helenus/internal/textfile"
)

// The supported snitches, by the simple names of Cassandra's classes.
const (
	Simple         = "SimpleSnitch"
	Gossiping      = "GossipingPropertyFileSnitch"
	PropertyFile   = "PropertyFileSnitch"
	RackInferring  = "RackInferringSnitch"
	EC2            = "Ec2Snitch"
	EC2MultiRegion = "Ec2MultiRegionSnitch"
)

// Names returns the names of the supported snitches.
func Names() []string {
	return []string{Simple, Gossiping, PropertyFile, RackInferring, EC2, EC2MultiRegion}
}

// The location that SimpleSnitch assigns.
const (
	DefaultDatacenter helenus.Datacenter = "datacenter1"
	DefaultRack       helenus.Rack       = "rack1"
)

// classPrefix is the optional Java package prefix of a snitch name.
const classPrefix = "org.apache.cassandra.locator."

// Options configures a Snitch.
type Options struct {
	Name string // endpoint_snitch
	// Datacenter and Rack, if set, replace cassandra-rackdc.properties. Set both or neither.
	Datacenter, Rack string
	// ReadFile reads a file from the configuration directory. It returns fs.ErrNotExist for a missing file.
	ReadFile  func(name string) ([]byte, error)
	Broadcast netip.Addr // this node's broadcast address, which PropertyFileSnitch looks up
	// Dial connects to the cloud's metadata service. If it is nil, the host's network is used.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Snitch holds this node's location in the topology.
type Snitch struct {
	name        string
	datacenter  helenus.Datacenter
	rack        helenus.Rack
	broadcast   netip.Addr
	preferLocal bool
	legacy      bool // ec2_naming_scheme is legacy
	notes       []string
	options     Options // kept for PropertyFileSnitch, which reloads its file
}

// New determines this node's location. ctx bounds requests to the cloud's metadata service.
func New(ctx context.Context, o Options) (*Snitch, error) {
	s := &Snitch{name: strings.TrimPrefix(o.Name, classPrefix)}
	find := map[string]func(context.Context, *Options) error{
		Simple:         s.simple,
		Gossiping:      s.gossiping,
		PropertyFile:   s.propertyFile,
		RackInferring:  s.rackInferring,
		EC2:            s.ec2,
		EC2MultiRegion: s.ec2,
	}[s.name]
	switch {
	case find == nil:
		return nil, fmt.Errorf("snitch: endpoint_snitch %q is not supported; expected one of %s", o.Name,
			strings.Join(Names(), ", "))
	case o.Datacenter == "" && o.Rack == "":
	case o.Datacenter == "" || o.Rack == "":
		return nil, fmt.Errorf("snitch: datacenter is %q and rack is %q: set both, or neither", o.Datacenter, o.Rack)
	case s.name == Simple || s.name == Gossiping:
		s.name, find = Gossiping, s.settings
	default:
		return nil, fmt.Errorf("snitch: datacenter and rack cannot be set with %s; remove them or set "+
			"endpoint_snitch to %s", s.name, Gossiping)
	}

	if err := find(ctx, &o); err != nil {
		return nil, err
	}
	if err := checkName(string(s.datacenter)); err != nil {
		return nil, fmt.Errorf("snitch: datacenter: %w", err)
	}
	if err := checkName(string(s.rack)); err != nil {
		return nil, fmt.Errorf("snitch: rack: %w", err)
	}
	return s, nil
}

// nameBytesMax bounds the name of a datacenter or a rack.
const nameBytesMax = 255

func checkName(s string) error {
	if len(s) > nameBytesMax {
		return fmt.Errorf("name is %d bytes long, exceeding the limit of %d", len(s), nameBytesMax)
	}
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return fmt.Errorf("%q contains non-printable characters", s)
	}
	return nil
}

// Name returns the short class name.
func (s *Snitch) Name() string { return s.name }

// Location returns this node's datacenter and rack.
func (s *Snitch) Location() (helenus.Datacenter, helenus.Rack) { return s.datacenter, s.rack }

// Broadcast returns the address that overrides the configured broadcast address, or the zero Addr if there is none.
func (s *Snitch) Broadcast() netip.Addr { return s.broadcast }

// PreferLocal reports whether nodes in the same datacenter are contacted at their listen address rather than their
// broadcast address.
func (s *Snitch) PreferLocal() bool { return s.preferLocal }

// Notes returns notices about ignored properties, for the caller to log.
func (s *Snitch) Notes() []string { return s.notes }

// Check verifies, before this node joins, that it uses the same EC2 naming scheme as the existing members.
func (s *Snitch) Check(members []*ring.Node) error {
	if s.name != EC2 && s.name != EC2MultiRegion {
		return nil
	}
	for _, n := range members {
		legacy := legacyRack(n.Rack)
		if s.legacy != legacy || (!s.legacy && legacyDatacenter(n.Datacenter)) {
			return fmt.Errorf("snitch: node %s (datacenter %s, rack %s) uses a different naming scheme "+
				"than this node (datacenter %s, rack %s); set %s in %s to %s",
				n.HostID, n.Datacenter, n.Rack, s.datacenter, s.rack, keyScheme, rackDCFile,
				map[bool]string{true: schemeStandard, false: schemeLegacy}[s.legacy])
		}
	}
	return nil
}

func (s *Snitch) simple(context.Context, *Options) error {
	s.datacenter, s.rack = DefaultDatacenter, DefaultRack
	return nil
}

func (s *Snitch) settings(_ context.Context, o *Options) error {
	s.datacenter, s.rack = helenus.Datacenter(o.Datacenter), helenus.Rack(o.Rack)
	return nil
}

// rackDCFile holds this node's location and the EC2 options.
const rackDCFile = "cassandra-rackdc.properties"

// The keys of rackDCFile.
const (
	keyDC          = "dc"
	keyRack        = "rack"
	keyPreferLocal = "prefer_local"
	keySuffix      = "dc_suffix"
	keyScheme      = "ec2_naming_scheme"
	keyType        = "ec2_metadata_type"
	keyTTL         = "ec2_metadata_token_ttl_seconds"
	keyURL         = "ec2_metadata_url"
	// Cassandra 5.0 has these for all clouds.
	keyAnyURL  = "metadata_url"
	keyTimeout = "metadata_request_timeout"
)

// rackDC reads rackDCFile. heeded lists the keys that the configured snitch uses. Any other valid key in the file
// produces a notice that it has no effect.
func (s *Snitch) rackDC(o *Options, heeded ...string) (*properties, error) {
	p, err := readProperties(o.ReadFile, rackDCFile)
	if err != nil {
		return nil, err
	}
	known := []string{keyDC, keyRack, keyPreferLocal, keySuffix, keyScheme, keyType, keyTTL, keyURL, keyAnyURL,
		keyTimeout}
	s.notes = append(s.notes, p.notes...)
	// Cassandra reads an empty value as false.
	p.entries = slices.DeleteFunc(
		p.entries,
		func(e textfile.Property) bool { return e.Key == keyPreferLocal && e.Value == "" },
	)
	for _, e := range p.entries {
		switch {
		case !slices.Contains(known, e.Key):
			return nil, p.errorAt(e.Line, "unknown key %s; expected one of %s", e.Key, strings.Join(known, ", "))
		case e.Value == "" && e.Key != keySuffix:
			return nil, p.errorAt(e.Line, "%s has no value; set one or remove the line", e.Key)
		case !slices.Contains(heeded, e.Key):
			s.notes = append(s.notes, fmt.Sprintf("%s:%d: %s has no effect with %s", p.name, e.Line, e.Key, s.name))
		}
	}
	return p, nil
}

func (s *Snitch) gossiping(_ context.Context, o *Options) error {
	p, err := s.rackDC(o, keyDC, keyRack, keyPreferLocal)
	if err != nil {
		return err
	}
	if p.missingErr != nil {
		return fmt.Errorf("snitch: %s needs %s with dc= and rack= beside the configuration file, "+
			"or the settings datacenter and rack: %w", s.name, rackDCFile, p.missingErr)
	}
	for _, key := range []string{keyDC, keyRack} {
		if p.get(key) == nil {
			return fmt.Errorf("snitch: %s has no %s=: %s needs both dc and rack", rackDCFile, key, s.name)
		}
	}
	dc, rack := p.get(keyDC), p.get(keyRack)
	s.datacenter, s.rack = helenus.Datacenter(dc.Value), helenus.Rack(rack.Value)
	if e := p.get(keyPreferLocal); e != nil {
		s.preferLocal, err = strconv.ParseBool(strings.ToLower(e.Value))
		if err != nil {
			return p.errorAt(e.Line, "%s is %q, expected true or false", e.Key, e.Value)
		}
	}
	return nil
}

// rackInferring derives the location from the address: the second octet is the datacenter and the third is the rack.
func (s *Snitch) rackInferring(_ context.Context, o *Options) error {
	if !o.Broadcast.IsValid() {
		return fmt.Errorf("snitch: %s needs a broadcast_address", s.name)
	}
	b := o.Broadcast.Unmap().AsSlice()
	s.datacenter, s.rack = helenus.Datacenter(strconv.Itoa(int(b[1]))), helenus.Rack(strconv.Itoa(int(b[2])))
	return nil
}

// topologyFile lists the locations of all nodes.
const topologyFile = "cassandra-topology.properties"

// keyDefault gives the location of nodes that have no entry.
const keyDefault = "default"

func (s *Snitch) propertyFile(_ context.Context, o *Options) error {
	s.options = *o
	p, err := readProperties(o.ReadFile, topologyFile)
	if err != nil {
		return err
	}
	s.notes = append(s.notes, p.notes...)
	if p.missingErr != nil {
		return fmt.Errorf("snitch: %s needs %s with ADDRESS=DATACENTER:RACK beside the configuration file: %w", s.name,
			topologyFile, p.missingErr)
	}

	found := false
	for _, e := range p.entries { // validate every line, not only ours
		own := false
		if e.Key != keyDefault {
			a, err := netip.ParseAddr(strings.ReplaceAll(e.Key, "/", ""))
			if err != nil {
				return p.errorAt(e.Line,
					`%q is not an IP address; escape IPv6 colons as \: (host names are not supported yet)`, e.Key)
			}
			own = a.Unmap() == o.Broadcast.Unmap()
		}

		dc, rack, _ := strings.Cut(e.Value, ":")
		rack, _, _ = strings.Cut(rack, ":")
		dc, rack = strings.TrimSpace(dc), strings.TrimSpace(rack)
		if dc == "" || rack == "" {
			return p.errorAt(e.Line, "%s is %q, expected DATACENTER:RACK", e.Key, e.Value)
		}

		// This node's own entry overrides the default, whichever comes first in the file.
		if own || (e.Key == keyDefault && !found) {
			s.datacenter, s.rack = helenus.Datacenter(dc), helenus.Rack(rack)
		}
		found = found || own
	}

	if s.datacenter == "" {
		return fmt.Errorf("snitch: %s has no entry for this node's broadcast_address; add %s=DATACENTER:RACK or %s=",
			topologyFile,
			strings.ReplaceAll(o.Broadcast.String(), ":", `\:`), keyDefault)
	}
	return nil
}
