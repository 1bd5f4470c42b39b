package ec2

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"helenus/internal/meta"
)

// rewriteInterval is how often an unchanged record is written, in case it was deleted or overwritten.
const rewriteInterval = 10 * time.Minute

// registrar keeps the DNS record of the contact name current. It works on the nodes that the record lists, and not on
// the leader, which may be in another region.
type registrar struct {
	*Fleet
	addresses []netip.Addr // the record as it was at written
	written   time.Time
}

func (r *registrar) step(ctx context.Context, s *meta.State) error {
	me := s.Node(r.opts.Self)
	if r.opts.ContactName == "" || me == nil {
		return nil
	}
	wanted := contacts(s, me.Datacenter)
	current := slices.Equal(wanted, r.addresses) && time.Since(r.written) < rewriteInterval
	if current || !slices.Contains(wanted, me.Native.Addr()) {
		return nil
	}
	self, err := r.opts.Cloud.Identity(ctx)
	if err != nil {
		return err
	}
	r.addresses = nil // a request that fails may have taken effect
	if err := r.opts.Cloud.SetAddresses(ctx, self.Region, r.opts.HostedZone, r.opts.ContactName, wanted); err != nil {
		return err
	}
	r.addresses, r.written = wanted, time.Now()
	return nil
}
