package report

// AuditLogRequest enables the optional audit log.
type AuditLogRequest struct {
	// Options override the keys of audit_logging_options that have the same names. Lists are separated by commas.
	Options map[string]string `json:"options,omitempty"`
}

// AuditLog has the settings of the optional audit log: those in effect if it is enabled, and otherwise those of the
// configuration file.
type AuditLog struct {
	Enabled            bool     `json:"enabled"`
	Logger             string   `json:"logger"`
	Directory          string   `json:"audit_logs_dir"`
	RollCycle          string   `json:"roll_cycle"`
	Block              bool     `json:"block"`
	LogBytesMax        int64    `json:"max_log_size"`
	QueueBytesMax      int64    `json:"max_queue_weight"`
	SecurityBytesMax   int64    `json:"max_security_log_size"`
	IncludedKeyspaces  []string `json:"included_keyspaces,omitempty"`
	ExcludedKeyspaces  []string `json:"excluded_keyspaces,omitempty"`
	IncludedCategories []string `json:"included_categories,omitempty"`
	ExcludedCategories []string `json:"excluded_categories,omitempty"`
	IncludedUsers      []string `json:"included_users,omitempty"`
	ExcludedUsers      []string `json:"excluded_users,omitempty"`
}
