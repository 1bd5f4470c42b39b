package history

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testlog"
)

func as(level operation.Level) context.Context {
	return operation.WithCaller(context.Background(), operation.Caller{Level: level})
}

func TestLogsWithholdData(t *testing.T) {
	var logs Logs
	next, written := testlog.New()
	log := slog.New(logs.Tee(next.Handler())).With("table", "ks.t")
	log.Info("routine")
	log.Error("failed", "statement", "INSERT 'card'", slog.Group("g", "key", "cafe"), "error", "bad value 7")
	for level, want := range map[operation.Level]string{
		operation.Administer: `ERROR failed table=ks.t statement=(removed) key=(removed) error="bad value 7"`,
		operation.Operate:    "ERROR failed table=ks.t",
	} {
		got, err := logs.list(as(level), report.LogsRequest{Problems: true})
		if err != nil || len(got.Records) != 1 || !strings.HasSuffix(got.Records[0].String(), "Z "+want) ||
			got.Records[0].Withheld != (level == operation.Operate) {
			t.Errorf("%s: got %v, %v; want %s", level, got, err, want)
		}
	}
	if !strings.Contains(written.String(), "INSERT 'card'") {
		t.Errorf("the node's own log has changed: %s", written)
	}
}

func TestLogsAreBounded(t *testing.T) {
	var logs Logs
	next, _ := testlog.New()
	log := slog.New(logs.Tee(next.Handler()))
	log.Error("the cause")
	for i := range 200 {
		log.Warn("a flood", "i", i, "text", strings.Repeat("x", 2*valueBytesMax))
	}
	all, _ := logs.list(as(operation.Administer), report.LogsRequest{})
	if n := len(all.Records); n < 50 || n > 1+levelBytesMax/valueBytesMax || all.Records[0].Message != "the cause" ||
		all.Records[n-1].Fields[0].Value != "199" {
		t.Errorf("%d records, the first is %q", n, all.Records[0].Message)
	}
	if few, _ := logs.list(as(operation.Administer), report.LogsRequest{Limit: 2}); len(few.Records) != 3 {
		t.Errorf("%d records, want one error and two warnings", len(few.Records))
	}
}
