package nodetool

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// As in nodetool, a view is named by two arguments or as keyspace.view.
func TestViewArguments(t *testing.T) {
	node := operation.Handlers{
		operation.ViewBuildStatus.By(func(_ context.Context, r report.ViewRequest) (report.ViewBuild, error) {
			return report.ViewBuild{Built: r == report.ViewRequest{Keyspace: "ks", View: "v"}}, nil
		}),
		operation.VerifyView.By(func(_ context.Context, r report.VerifyViewRequest) (report.Job, error) {
			return report.Job{}, report.Errorf(report.NotFound, "no view %s in %s", r.View, r.Keyspace)
		}),
	}
	const usage = "require a keyspace and a materialized view"
	for line, want := range map[string]string{
		"viewbuildstatus ks v":   "ks.v has finished building",
		"viewbuildstatus ks.v":   "ks.v has finished building",
		"verifyview ks.v":        "no view v in ks",
		"viewbuildstatus ks":     usage,
		"viewbuildstatus ks.v.w": usage,
	} {
		var out bytes.Buffer
		cli.Run(t.Context(), cli.Env{Args: strings.Fields(line), Out: &out, Err: &out,
			Dial: func(string) operation.Node { return node }}, Module())
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s: want %q:\n%s", line, want, out.String())
		}
	}
}
