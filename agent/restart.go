package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"helenus"
	"helenus/agent/cluster"
	"helenus/agent/cluster/metalog"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/vfs"
	"helenus/store"
)

// checkRestart returns an error if this node would not start again. ctl rolling calls it before it stops the node.
func (a *Agent) checkRestart(ctx context.Context, _ report.Empty) (report.RestartCheck, error) {
	if a.resources.CheckRestart == nil {
		return report.RestartCheck{Build: a.resources.Build}, nil
	}
	out, err := a.resources.CheckRestart(ctx, a.State().Level)
	if err == nil {
		err = a.checkUnchanged(ctx)
	}
	if err != nil {
		return report.RestartCheck{}, report.Errorf(report.Conflict, "%s", err.Error())
	}
	return out, nil
}

// previewRestart tells the doctor whether this node would start again, and what would change.
func (a *Agent) previewRestart(ctx context.Context, _ report.Empty) (out report.RestartPreview, _ error) {
	next, err := a.checkRestart(ctx, report.Empty{})
	switch {
	case ctx.Err() != nil:
		return out, ctx.Err()
	case err != nil && operation.CallerOf(ctx).Level < operation.CheckRestart.Spec.Level:
		out.Error = "the details need the access level operate" // they can quote the configuration file
	case err != nil:
		out.Error = err.Error()
	case next.Build != a.resources.Build:
		out.Build = next.Build
	}
	if a.resources.Reload == nil {
		return out, nil
	}
	if loaded, err := a.resources.Reload(); err == nil { // otherwise it is invalid, or meant for the installed build
		out.Settings = pendingSettings(a.resources.Origins, loaded.Origins, a.resources.Settings.List())
	}
	return out, nil
}

// needNoRestart lists the settings that ctl reloadseeds applies, or that operators remove after the start that has
// needed them.
var needNoRestart = []string{"seed_provider", "replace_address_first_boot"}

// pendingSettings names the settings that differ between the configuration at the node's start and the one now. It
// leaves out the settings that an operator has set at run time, as one does to apply a change without a restart.
func pendingSettings(atStart, now []config.Origin, live []report.Setting) (names []string) {
	for _, was := range atStart {
		isChanged := slices.ContainsFunc(now, func(o config.Origin) bool {
			return o.Name == was.Name && o.Value != was.Value
		})
		isOverridden := slices.ContainsFunc(live, func(s report.Setting) bool {
			return s.Name == was.Name && s.Hot && s.From != was.From
		})
		if isChanged && !isOverridden && !slices.Contains(needNoRestart, was.Name) {
			names = append(names, was.Name)
		}
	}
	return names
}

// checkUnchanged returns an error if the configuration file is valid by itself, but contradicts this node's data or
// names a port that another process holds.
func (a *Agent) checkUnchanged(ctx context.Context) error {
	loaded, err := a.resources.Reload()
	if err != nil {
		return nil //nolint:nilerr // the installed build has accepted the file, so it has settings that are new
	}

	cfg := loaded.Config
	next, err := cluster.NewSnitch(&platform.Resources{Env: a.resources.Env, Config: cfg})
	if err != nil {
		return err
	}
	datacenter, rack := next.Location()

	var errs []error
	for _, s := range []struct {
		name      string
		old, next any
	}{
		{"cluster_name", a.resources.Config.ClusterName, cfg.ClusterName},
		{"partitioner", a.resources.Config.Partitioner, cfg.Partitioner},
		{"num_tokens", a.resources.Config.NumTokens, cfg.NumTokens},
		{"the datacenter", a.cluster.Node.Datacenter, datacenter},
		{"the rack", a.cluster.Node.Rack, rack},
	} {
		if s.old != s.next {
			errs = append(errs, fmt.Errorf("%s cannot change from %v to %v", s.name, s.old, s.next))
		}
	}

	if dir := cfg.DataDirectories[0]; dir != a.resources.DataDir() &&
		metalog.StoredHostID(a.resources.FS, platform.MetadataDir(dir)) != a.cluster.ID() {
		errs = append(errs, fmt.Errorf("the first of data_file_directories cannot change from %s to %s, which does "+
			"not have this node's metadata", a.resources.DataDir(), dir))
	}

	return errors.Join(append(errs, a.checkNewPorts(ctx, &cfg))...)
}

// checkNewPorts returns an error unless the ports of next can be bound. The ports that this node holds will be free
// after it has stopped.
func (a *Agent) checkNewPorts(ctx context.Context, next *config.Config) error {
	for _, l := range next.Listeners() {
		if slices.ContainsFunc(a.resources.Config.Listeners(), l.Collides) {
			continue
		}
		ln, err := a.resources.Net.Listen(ctx, l.String())
		if err != nil {
			return fmt.Errorf("cannot use %s %d: %w", l.PortSetting, l.Port, err)
		}
		_ = ln.Close() // never served
	}
	return nil
}

// CheckDirectories returns an error if a node would refuse to start because a directory that it has used is missing,
// or because one belongs to another node. It writes nothing, and the node may be running.
func CheckDirectories(cfg *config.Config, fsys vfs.FS, log *slog.Logger) error {
	metadata := platform.MetadataDir(cfg.DataDirectories[0])
	host := metalog.StoredHostID(fsys, metadata)
	if host == (helenus.HostID{}) && metalog.IsUsed(fsys, metadata) {
		host = store.OwnerOf(fsys, cfg.CommitLogDirectory) // from which a start restores a corrupt host id
	}

	problems, err := store.SurveyDirectories(store.Options{FS: fsys, Log: log, HostID: host,
		DataDir: cfg.DataDirectories[0], MoreDataDirs: cfg.DataDirectories[1:], LogDir: cfg.CommitLogDirectory})
	if err != nil || len(problems) == 0 {
		return err
	}
	return helenus.Misconfigured(withRemedy(problems[0]))
}
