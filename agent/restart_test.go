package agent

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/vfs/vfstest"
)

// A port that is in use prevents a restart, unless the node itself holds it.
func TestCheckNewPorts(t *testing.T) {
	held, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = held.Close() }()
	port := held.Addr().(*net.TCPAddr).Port
	next := config.Config{RPCAddress: "127.0.0.1", NativePort: port}
	a := &Agent{resources: &platform.Resources{Env: platform.Env{Net: platform.RealNet()}}}
	if a.checkNewPorts(t.Context(), &next) == nil {
		t.Error("the port of another process was accepted")
	}
	a.resources.Config = config.Config{AdminAddress: "localhost", AdminPort: port}
	if err := a.checkNewPorts(t.Context(), &next); err != nil {
		t.Errorf("the node's own port: %v", err)
	}
}

// The doctor learns that a node could not restart, but only operators see the error, which can quote the configuration.
func TestPreviewRestart(t *testing.T) {
	a := start(t, vfstest.NewMem())
	a.resources.CheckRestart = func(context.Context, meta.Level) (report.RestartCheck, error) {
		return report.RestartCheck{}, errors.New("line 3: password: hunter2")
	}
	for level, wantsDetails := range map[operation.Level]bool{operation.View: false, operation.Operate: true} {
		ctx := operation.WithCaller(t.Context(), operation.Caller{Level: level})
		got, err := a.previewRestart(ctx, report.Empty{})
		if err != nil || got.Error == "" || strings.Contains(got.Error, "hunter2") != wantsDetails {
			t.Errorf("level %s: %+v, %v", level, got, err)
		}
	}
}
