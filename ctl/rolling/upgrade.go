package rolling

import (
	"context"
	"fmt"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// checkSupported returns an error if this release cannot upgrade the cluster. It runs before --install, which would
// leave a node with a build that refuses its data.
func (r *rolling) checkSupported(ctx context.Context) error {
	m, err := operation.Metadata.Ask(ctx, r.c.Node(), report.Empty{})
	if err != nil {
		return err
	}
	if err := meta.Level(m.Level).CheckSupported("the cluster"); err != nil {
		return cli.Errorf("no node was stopped, because %v", err)
	}
	return nil
}

// outdated returns the members that do not run the target build yet.
func (r *rolling) outdated(ctx context.Context, members []report.Member) (out []report.Member, err error) {
	for _, m := range members {
		v, err := operation.Version.Ask(ctx, r.member(m), report.Empty{})
		if err != nil {
			return nil, fmt.Errorf("ask %s for its build: %w", m.Address, err)
		}
		if v.Build == r.build {
			r.printf(m, "already runs %s", r.build)
			continue
		}
		out = append(out, m)
	}
	return out, nil
}

// checkInstalled returns an error unless the build that is installed on node m is the one to upgrade to.
func (r *rolling) checkInstalled(ctx context.Context, m report.Member, installed string) error {
	v, err := operation.Version.Ask(ctx, r.member(m), report.Empty{})
	switch {
	case err != nil:
		return err
	case r.build != "" && installed != r.build:
		return fmt.Errorf("the node was not stopped, because it has %s installed instead of %s", installed, r.build)
	case installed == v.Build:
		return fmt.Errorf("the node was not stopped, because it already runs the installed build %s; install the "+
			"new one first or with --install, or use --to to skip upgraded nodes", installed)
	}
	return nil
}

// upgrade restarts a node with a new build. Without --to, the first node's new build becomes the target for the rest.
func (r *rolling) upgrade(ctx context.Context, m report.Member) error {
	node := r.member(m)
	before, err := operation.Version.Ask(ctx, node, report.Empty{})
	if err != nil {
		return err
	}
	r.printf(m, "stopping build %s, and waiting for the node to start with the new one", before.Build)
	now := ""
	err = r.cycle(ctx, m, func() error {
		v, err := operation.Version.Ask(ctx, node, report.Empty{})
		switch now = v.Build; {
		case err != nil:
			return err
		case r.build != "" && now != r.build:
			return fmt.Errorf("it runs %s instead of %s; replace its binary and restart it", now, r.build)
		case now == before.Build:
			return fmt.Errorf("it still runs %s; replace its binary and restart it", now)
		}
		return nil
	})
	if err == nil {
		r.build = now
	}
	return err
}
