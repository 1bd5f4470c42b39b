package config

import (
	"slices"
	"strings"

	"helenus/agent/security/audit"
)

// auditOptions defines audit_logging_options. Package audit parses the values, because ctl enableauditlog sets them,
// too.
func auditOptions(c *Config) *setting {
	var keys []*setting
	for _, key := range slices.DeleteFunc(audit.Keys(), func(key string) bool { return key == "logger" }) {
		keys = append(keys, auditKey(key, func(text string) error { return c.Audit.Set(key, text) }))
	}
	logger := mapping("logger", "parameters",
		auditKey("class_name", func(text string) error { return c.Audit.Set("logger", text) }))
	s := mapping("audit_logging_options", "max_archive_retries allow_nodetool_archive_command key_value_separator",
		append(keys, logger)...)
	set := s.set
	s.set = func(v value) error {
		c.Audit = audit.DefaultSettings()
		return set(v)
	}
	return s
}

// queryLogOptions defines full_query_logging_options. Only ctl enablefullquerylog uses them, so it is also what rejects
// an archive_command.
func queryLogOptions(c *Config) *setting {
	var keys []*setting
	for _, key := range audit.QueryKeys() {
		keys = append(keys, auditKey(key, func(text string) error { return c.QueryLog.Set(key, text) }))
	}
	s := mapping("full_query_logging_options", "max_archive_retries allow_nodetool_archive_command", keys...)
	set := s.set
	s.set = func(v value) error {
		c.QueryLog = audit.DefaultQuerySettings()
		return set(v)
	}
	return s
}

// auditKey defines a key whose value is a single value or a list. set is called only if the key is present.
func auditKey(name string, set func(text string) error) *setting {
	return &setting{name: name, set: func(v value) error {
		if v.node.IsNull() {
			return nil
		}
		text, err := v.scalar()
		if v.node.IsSequence() {
			var texts []string
			texts, err = v.list()
			text = strings.Join(texts, ",")
		}
		if err != nil {
			return err
		}
		return set(text)
	}}
}

// checkAudit rejects audit_logging_options that Helenus cannot implement. If the optional audit log is disabled, it
// only reports a notice instead, so that a cassandra.yaml with unused audit options still loads.
func (l *loader) checkAudit() {
	c, from := &l.config, l.origins["audit_logging_options"].From
	if err := c.Audit.Check(); err != nil && c.Audit.Enabled {
		l.fail(from, "audit_logging_options: %v", err)
	} else if err != nil {
		l.notes = append(l.notes, from+": audit_logging_options cannot be enabled as written: "+err.Error())
	}
}
