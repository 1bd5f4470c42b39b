package liveconfig

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus/agent/config"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// live is an immutable snapshot of the configuration. A change publishes a new one.
//
// Its Config has three layers, each of which overrides the one before: the configuration that the node was started
// with, the values that are persisted in the cluster metadata, and the values that an operator has set on this node.
type live struct {
	config.Config
	persisted map[string]meta.Setting
	rejected  map[string]error  // the persisted values that this node cannot use
	changed   map[string]string // until the node restarts
}

// The origins shown for settings that were changed at run time.
const (
	fromOperator = "an operator, until restart"
	fromCluster  = "an operator, persisted for the cluster"
)

// origin returns the source of a setting's value. loaded is its source in the configuration that the node started with.
func (l *live) origin(name, loaded string) string {
	_, changed := l.changed[name]
	_, persisted := l.persisted[name]
	switch err := l.rejected[name]; {
	case changed:
		return fromOperator
	case err != nil:
		return fmt.Sprintf("%s; the persisted value is ignored: %v", loaded, err)
	case persisted:
		return fromCluster
	}
	return loaded
}

// Applied puts the settings that are persisted in the cluster metadata into effect. A newly persisted value replaces a
// change that was made on this node. Applied cannot fail: it logs and skips the values that this node cannot use, such
// as values from another release. Since only settings that can change at run time are persisted, none of them is needed
// to open the node's data or ports.
func (s *Settings) Applied(state *meta.State) {
	s.changing.Lock()
	defer s.changing.Unlock()

	was := s.live.Load()
	if state.Epoch <= s.adopted {
		return
	}
	s.adopted = state.Epoch
	if maps.Equal(was.persisted, state.Settings) {
		return
	}

	changed := maps.Clone(was.changed)
	var names []string
	for name, p := range state.Settings {
		if was.persisted[name] != p {
			delete(changed, name)
			names = append(names, name)
		}
	}
	for name := range was.persisted {
		if _, kept := state.Settings[name]; !kept {
			names = append(names, name)
		}
	}
	slices.Sort(names)

	now := s.publishLocked(state.Settings, changed, names...)
	for _, name := range names {
		if err := now.rejected[name]; err != nil {
			s.opts.Log.Warn("ignoring a persisted setting; remove it with ctl config unset --persist", "name", name,
				"error", err)
		} else if p, ok := state.Settings[name]; ok {
			s.opts.Log.Info("using a persisted setting", "name", name, "value", p.Value)
		} else {
			s.opts.Log.Info("a persisted setting was removed", "name", name)
		}
	}
}

// publishLocked computes the configuration from its layers and publishes it. names are the settings whose value may
// have changed.
func (s *Settings) publishLocked(persisted map[string]meta.Setting, changed map[string]string, names ...string) *live {
	next, all := &live{s.opts.Config, persisted, map[string]error{}, changed}, hotSettings()
	set := func(name, value string) error {
		if _, ok := all[name]; !ok {
			return fmt.Errorf("%s cannot be changed at run time", name)
		}
		cfg, err := next.With(name, value)
		if err == nil {
			next.Config = cfg
		}
		return err
	}

	for name, p := range persisted {
		next.rejected[name] = set(name, p.Value)
	}
	for name, value := range changed {
		_ = set(name, value) // it was validated when it was changed
	}

	next.Config = Resolve(next.Config, s.opts.Machine)
	s.live.Store(next)

	for _, name := range names {
		if apply := all[name].apply; apply != nil {
			apply(s, &next.Config)
		}
	}
	for _, update := range s.subscribers {
		update(&next.Config)
	}
	return next
}

// validate returns a change with the setting's current name and syntax, or an error if it cannot be made at run time.
func (s *Settings) validate(r report.SettingChange) (_ report.SettingChange, err error) {
	r.Name, r.Value, err = config.Current(r.Name, r.Value)
	if err != nil {
		return r, report.Errorf(report.Invalid, "%s", err.Error())
	}
	all := hotSettings()
	if _, ok := all[r.Name]; !ok {
		if slices.Contains(config.Names(), r.Name) {
			return r, report.Errorf(report.Invalid, "%s cannot be changed at run time: edit the configuration and "+
				"restart the node. Settings that can be changed: %s",
				r.Name, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
		}
		return r, report.Errorf(report.NotFound, "unknown setting %s", r.Name)
	}
	if _, err := s.Config().With(r.Name, r.Value); err != nil {
		return r, report.Errorf(report.Invalid, "%s", err.Error())
	}
	return r, nil
}

// change changes a setting on this node until it restarts.
func (s *Settings) change(_ context.Context, r report.SettingChange) (report.Settings, error) {
	r, err := s.validate(r)
	if err != nil {
		return report.Settings{}, err
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	was := s.live.Load()
	changed := maps.Clone(was.changed)
	changed[r.Name] = r.Value
	s.publishLocked(was.persisted, changed, r.Name)
	s.opts.Log.Info("changed setting", "name", r.Name, "value", r.Value)
	return report.Settings{Settings: s.List()}, nil
}

// persist changes a setting on all present and future nodes.
func (s *Settings) persist(
	ctx context.Context,
	r report.SettingChange,
	metadata meta.Committer,
) (report.Settings, error) {
	r, err := s.validate(r)
	if err == nil {
		_, err = metadata.Commit(ctx, meta.SetSetting{Name: r.Name, Value: &r.Value})
	}
	return report.Settings{Settings: s.List()}, err
}

// unset removes a persisted value, or a change that was made on this node.
func (s *Settings) unset(
	ctx context.Context,
	r report.SettingRemoval,
	metadata meta.Committer,
) (report.Settings, error) {
	// A name that this release does not accept may still have been persisted by another one.
	if name, _, err := config.Current(r.Name, ""); err == nil {
		r.Name = name
	}
	_, persisted := s.live.Load().persisted[r.Name]
	var err error
	switch {
	case !persisted && !slices.Contains(config.Names(), r.Name):
		err = report.Errorf(report.NotFound, "unknown setting %s", r.Name)
	case r.Persisted:
		_, err = metadata.Commit(ctx, meta.SetSetting{Name: r.Name})
	case !s.undoChange(r.Name) && persisted:
		err = report.Errorf(report.Conflict, "%s is persisted for the cluster; remove it with --persist", r.Name)
	}
	return report.Settings{Settings: s.List()}, err
}

// undoChange removes the change of a setting that was made on this node, and reports whether there was one.
func (s *Settings) undoChange(name string) bool {
	s.changing.Lock()
	defer s.changing.Unlock()
	was := s.live.Load()
	if _, ok := was.changed[name]; !ok {
		return false
	}
	changed := maps.Clone(was.changed)
	delete(changed, name)
	s.publishLocked(was.persisted, changed, name)
	s.opts.Log.Info("removed the change of a setting", "name", name)
	return true
}
