package agent

import (
	"context"
	"errors"
	"fmt"

	"helenus/internal/report"
)

// checkRestart returns an error if this node would not start again. ctl rolling calls it before it stops the node.
func (a *Agent) checkRestart(ctx context.Context, _ report.Empty) (report.RestartCheck, error) {
	if a.env.CheckRestart == nil {
		return report.RestartCheck{Build: a.env.Build}, nil
	}
	out, err := a.env.CheckRestart(ctx)
	if err == nil {
		err = a.checkUnchanged()
	}
	if err != nil {
		return report.RestartCheck{}, report.Errorf(report.Conflict, "%s", err.Error())
	}
	return out, nil
}

// checkUnchanged returns an error if the configuration file is valid by itself, but contradicts this node's data.
func (a *Agent) checkUnchanged() error {
	cfg, err := a.env.Reload()
	if err != nil {
		return nil //nolint:nilerr // the installed build has accepted the file, so it has settings that are new
	}
	next := &Agent{cfg: cfg, env: a.env}
	if err := next.findPlace(); err != nil {
		return err
	}
	datacenter, rack := next.place.Location()
	var errs []error
	for _, s := range []struct {
		name      string
		old, next any
	}{
		{"cluster_name", a.cfg.ClusterName, cfg.ClusterName},
		{"partitioner", a.cfg.Partitioner, cfg.Partitioner},
		{"num_tokens", a.cfg.NumTokens, cfg.NumTokens},
		{"the datacenter", a.node.Datacenter, datacenter},
		{"the rack", a.node.Rack, rack},
	} {
		if s.old != s.next {
			errs = append(errs, fmt.Errorf("%s cannot change from %v to %v", s.name, s.old, s.next))
		}
	}
	return errors.Join(errs...)
}
