package agent

import (
	"net"
	"testing"

	"helenus/agent/config"
	"helenus/agent/platform"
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
	a := &Agent{r: &platform.Resources{Env: platform.Env{Net: platform.RealNet()}}}
	if a.checkNewPorts(t.Context(), &next) == nil {
		t.Error("the port of another process was accepted")
	}
	a.r.Config = config.Config{AdminAddress: "localhost", AdminPort: port}
	if err := a.checkNewPorts(t.Context(), &next); err != nil {
		t.Errorf("the node's own port: %v", err)
	}
}
