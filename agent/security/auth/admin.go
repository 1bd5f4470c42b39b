package auth

import (
	"context"
	"net/netip"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// Admin serves the admin operations on CIDR groups, which ACCESS FROM CIDRS refers to.
type Admin struct {
	Metadata meta.Committer
}

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{operation.CIDRGroups.By(a.cidrGroups), operation.SetCIDRGroup.By(a.setCIDRGroup)}
}

func (a *Admin) cidrGroups(_ context.Context, r report.CIDRRequest) (out report.CIDRGroups, err error) {
	roles := a.Metadata.State().Roles
	names := []string(nil)
	if r.Address == "" {
		names = roles.CIDRGroups()
	} else {
		at, err := netip.ParseAddr(r.Address)
		if err != nil {
			return out, report.Errorf(report.Invalid, "%q is no IP address", r.Address)
		}
		names = roles.GroupsOf(at)
	}
	for _, name := range names {
		g := report.CIDRGroup{Name: name}
		for _, p := range roles.CIDRGroup(name) {
			g.CIDRs = append(g.CIDRs, p.String())
		}
		out.Groups = append(out.Groups, g)
	}
	return out, nil
}

func (a *Admin) setCIDRGroup(ctx context.Context, g report.CIDRGroup) (report.Empty, error) {
	change := meta.SetCIDRGroup{Name: g.Name}
	for _, text := range g.CIDRs {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return report.Empty{}, report.Errorf(report.Invalid, "%q is no CIDR, such as 10.0.0.0/8", text)
		}
		change.Prefixes = append(change.Prefixes, p.Masked())
	}
	_, err := a.Metadata.Commit(ctx, change)
	return report.Empty{}, err
}
