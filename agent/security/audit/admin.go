package audit

import (
	"context"
	"maps"
	"slices"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Handlers returns the operations that show, enable and disable the optional log and the full query log. None of them
// affects the security logs.
func (l *Log) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.AuditLog.By(func(context.Context, report.Empty) (report.AuditLog, error) { return l.show(), nil }),
		operation.EnableAuditLog.By(l.enable),
		operation.DisableAuditLog.By(func(context.Context, report.Empty) (report.AuditLog, error) {
			l.configure(Settings{})
			return l.show(), nil
		}),
		operation.QueryLog.By(func(context.Context, report.Empty) (report.QueryLog, error) {
			return l.showQueries(), nil
		}),
		operation.EnableQueryLog.By(l.enableQueries),
		operation.DisableQueryLog.By(l.disableQueries),
		operation.ResetQueryLog.By(l.resetQueries),
	}
}

// enable starts from the configuration file, not from an earlier call, as nodetool does.
func (l *Log) enable(_ context.Context, r report.AuditLogRequest) (report.AuditLog, error) {
	s := l.opts.Settings
	for _, key := range slices.Sorted(maps.Keys(r.Options)) {
		if slices.Contains(
			[]string{"enabled", "audit_logs_dir", "max_security_log_size", "min_security_log_days"},
			key,
		) {
			return report.AuditLog{}, report.Errorf(report.Invalid, "%s can be set only in the configuration file", key)
		}
		if err := s.Set(key, r.Options[key]); err != nil {
			return report.AuditLog{}, report.Errorf(report.Invalid, "%s: %v", key, err)
		}
	}
	if err := s.Check(); err != nil {
		return report.AuditLog{}, report.Errorf(report.Invalid, "%v", err)
	}
	s.Enabled = true
	l.configure(s)
	return l.show(), nil
}

// show returns the settings in effect, or the settings from the configuration file while the optional log is disabled.
func (l *Log) show() report.AuditLog {
	s, f := l.opts.Settings, l.optional.Load()
	if f != nil {
		s = f.settings
	}
	return report.AuditLog{
		Enabled:            f != nil,
		Logger:             s.Logger,
		Directory:          s.Dir,
		RollCycle:          s.RollCycle,
		Block:              s.Block,
		LogBytesMax:        s.LogBytesMax,
		QueueBytesMax:      s.QueueBytesMax,
		SecurityBytesMax:   s.SecurityBytesMax,
		IncludedKeyspaces:  s.Keyspaces.Included,
		ExcludedKeyspaces:  s.Keyspaces.Excluded,
		IncludedCategories: s.Categories.Included,
		ExcludedCategories: s.Categories.Excluded,
		IncludedUsers:      s.Users.Included,
		ExcludedUsers:      s.Users.Excluded,
	}
}
