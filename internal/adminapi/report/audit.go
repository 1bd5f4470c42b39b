package report

import "time"

// AuditLogRequest enables the optional audit log or the full query log.
type AuditLogRequest struct {
	// Options override the keys of audit_logging_options or full_query_logging_options that have the same names. Lists
	// are separated by commas.
	Options map[string]string `json:"options,omitempty"`
}

// AuditLog has the settings of the optional audit log. If the log is enabled, they are the settings in effect.
// Otherwise they come from the configuration file.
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

// QueryLog has the settings of the full query log. If the log is enabled, they are the settings in effect. Otherwise
// they come from the configuration file.
type QueryLog struct {
	Enabled       bool   `json:"enabled"`
	Directory     string `json:"log_dir"`
	RollCycle     string `json:"roll_cycle"`
	Block         bool   `json:"block"`
	LogBytesMax   int64  `json:"max_log_size"`
	QueueBytesMax int64  `json:"max_queue_weight"`
}

// QueryLogName is the first part of the file names of the full query log.
const QueryLogName = "queries"

// LoggedQuery is a line of the full query log. docs/format/audit.md describes the fields.
type LoggedQuery struct {
	Started     time.Time `json:"timestamp"`
	Host        string    `json:"host"`
	Type        string    `json:"type"`
	User        string    `json:"user,omitempty"`
	Source      string    `json:"source,omitempty"`
	Port        int       `json:"port,omitempty"`
	Protocol    int       `json:"protocol,omitempty"`
	Consistency string    `json:"consistency,omitempty"`
	Serial      string    `json:"serial_consistency,omitempty"`
	Timestamp   int64     `json:"write_timestamp,omitempty"`
	PageSize    int       `json:"page_size,omitempty"`
	Micros      int64     `json:"micros,omitempty"`
	Batch       string    `json:"batch,omitempty"`
	BatchKind   string    `json:"batch_kind,omitempty"`
	Keyspace    string    `json:"keyspace,omitempty"`
	Query       string    `json:"query,omitempty"`
	Values      []string  `json:"values,omitempty"`
	Bound       []*string `json:"bound,omitempty"` // the values in base64; nil for null, and "unset" for unset
	Page        bool      `json:"page,omitempty"`
	Redacted    bool      `json:"redacted,omitempty"`
	Error       string    `json:"error,omitempty"`
	Truncated   bool      `json:"truncated,omitempty"`
	Count       int       `json:"count,omitempty"` // of dropped statements
}
