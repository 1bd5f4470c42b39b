package nodetool

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"helenus/agent/security/audit"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/vfs/vfstest"
)

// TestAuditCommands runs the commands against a real audit log, so that a flag that the node would refuse is noticed.
func TestAuditCommands(t *testing.T) {
	log, err := audit.Open(audit.Options{FS: vfstest.NewMem(), Settings: audit.DefaultSettings(), DefaultDir: "/audit",
		Now: time.Now, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	for _, step := range []struct {
		line string
		code int
		want string
	}{
		{"enableauditlog --included-keyspaces a,b --excluded-keyspaces= --included-categories dml,ddl " +
			"--excluded-categories DDL --included-users ann --excluded-users bob --roll-cycle DAILY --blocking false " +
			"--max-queue-weight 1000000 --max-log-size 2MiB --logger FileAuditLogger", 0, ""},
		{"enableauditlog --archive-command cp", 1, "--archive-command is not supported"},
		{"getauditlog", 0, `enabled               true
logger                FileAuditLogger
audit_logs_dir        /audit
archive_command
roll_cycle            DAILY
block                 false
max_log_size          2097152
max_queue_weight      1000000
max_archive_retries   0
included_keyspaces    a,b
excluded_keyspaces
included_categories   DML,DDL
excluded_categories   DDL
included_users        ann
excluded_users        bob
max_security_log_size 1073741824
`},
		{"disableauditlog", 0, ""},
		{"getauditlog", 0, "enabled               false\nlogger                BinAuditLogger\n"},
	} {
		var out bytes.Buffer
		code := cli.Run(context.Background(), cli.Env{Args: strings.Fields(step.line), Out: &out, Err: &out,
			Dial: func(string) operation.Node { return log.Handlers() }}, Module())
		if code != step.code || !strings.Contains(out.String(), step.want) || (step.want == "" && out.Len() > 0) {
			t.Errorf("%s: code %d\n%s", step.line, code, &out)
		}
	}
}
