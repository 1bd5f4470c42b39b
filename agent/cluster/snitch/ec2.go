package snitch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"helenus"
	"helenus/cloud"
)

// The values of ec2_naming_scheme.
const (
	schemeStandard = "standard" // us-east-1a: datacenter us-east-1, rack us-east-1a
	schemeLegacy   = "legacy"   // us-east-1a: datacenter us-east, rack 1a (before Cassandra 4.0)
)

// The bounds of ec2_metadata_token_ttl_seconds.
const (
	tokenSecondsMin = 30
	tokenSecondsMax = 21600
)

func (s *Snitch) ec2(ctx context.Context, o *Options) error {
	p, err := s.rackDC(o, keySuffix, keyScheme, keyType, keyTTL, keyURL, keyAnyURL)
	if err != nil {
		return err
	}
	suffix := ""
	if e := p.get(keySuffix); e != nil {
		suffix = e.Value
	}

	ask := cloud.InstanceOptions{Dial: o.Dial}
	if err := s.ec2Keys(p, &ask); err != nil {
		return err
	}
	instance, err := cloud.NewInstance(ask)
	if err != nil {
		return fmt.Errorf("snitch: %s: %w", rackDCFile, err)
	}

	zone, err := instance.Zone(ctx)
	if err != nil {
		return fmt.Errorf("snitch: %s cannot get the availability zone "+
			"(check that this is an EC2 instance with IMDSv2 enabled): %w", s.name, err)
	}
	region, rack, err := placeOfZone(zone, s.legacy)
	if err != nil {
		return fmt.Errorf("snitch: %s: %w", s.name, err)
	}
	s.datacenter, s.rack = helenus.Datacenter(region+suffix), helenus.Rack(rack)

	if s.name == EC2MultiRegion {
		s.preferLocal = true
		s.broadcast, err = instance.PublicIPv4(ctx)
		if errors.Is(err, cloud.ErrNotFound) {
			return fmt.Errorf("snitch: %s needs a public IPv4 address; assign one to this instance or use %s: %w",
				s.name, EC2, err)
		}
		if err != nil {
			return fmt.Errorf("snitch: %s cannot get this node's public address: %w", s.name, err)
		}
	}
	return nil
}

// ec2Keys reads the naming scheme and the options for the instance metadata service.
func (s *Snitch) ec2Keys(p *properties, ask *cloud.InstanceOptions) error {
	oneOf := func(key, first, second string) (isSecond bool, err error) {
		e := p.get(key)
		switch {
		case e == nil || strings.EqualFold(e.Value, first):
			return false, nil
		case strings.EqualFold(e.Value, second):
			return true, nil
		}
		return false, p.errorAt(e.Line, "%s is %q, expected %s or %s", key, e.Value, first, second)
	}
	var err error
	s.legacy, err = oneOf(keyScheme, schemeStandard, schemeLegacy)
	if err != nil {
		return err
	}
	ask.Tokenless, err = oneOf(keyType, "v2", "v1")
	if err != nil {
		return err
	}
	if e := p.get(keyTTL); e != nil { // validated but unused: the SDK sets its own TTL
		if n, err := strconv.Atoi(e.Value); err != nil || n < tokenSecondsMin || n > tokenSecondsMax {
			return p.errorAt(e.Line, "%s is %q, expected an integer from %d to %d", e.Key, e.Value, tokenSecondsMin,
				tokenSecondsMax)
		}
	}
	if e := cmp.Or(p.get(keyAnyURL), p.get(keyURL)); e != nil {
		ask.URL = e.Value
	}
	return nil
}

// zoneForm matches availability zone names: hyphenated words, then a number and a letter. Local Zones have extra words.
var zoneForm = regexp.MustCompile(`^[a-z]+(-[a-z0-9]+)*-[0-9]+[a-z]+$`)

// placeOfZone derives the datacenter and rack from an availability zone, as Cassandra does.
func placeOfZone(zone string, legacy bool) (datacenter, rack string, err error) {
	if !zoneForm.MatchString(zone) {
		return "", "", fmt.Errorf("the metadata service returned invalid zone %q, expected a name like us-east-1a",
			zone)
	}
	if !legacy {
		return strings.TrimRight(zone, "abcdefghijklmnopqrstuvwxyz"), zone, nil
	}
	// The legacy scheme omits the region's number if it is 1.
	rack = zone[strings.LastIndexByte(zone, '-')+1:]
	datacenter = zone[:len(zone)-1]
	if strings.HasSuffix(datacenter, "1") {
		datacenter = zone[:len(zone)-len("-1a")]
	}
	return datacenter, rack, nil
}

var (
	legacyDatacenterForm = regexp.MustCompile(`^[a-z]+-[a-z]+$`)
	legacyRackForm       = regexp.MustCompile(`^[0-9][a-z]$`)
)

// legacyDatacenter reports whether only the legacy scheme can produce the name. Most names are valid in both schemes.
func legacyDatacenter(dc helenus.Datacenter) bool {
	return legacyDatacenterForm.MatchString(string(dc))
}

func legacyRack(rack helenus.Rack) bool { return legacyRackForm.MatchString(string(rack)) }
