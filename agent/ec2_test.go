package agent

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	"helenus/agent/cluster"
	"helenus/agent/config"
	"helenus/agent/platform"
)

func TestMultiRegionSnitchGivesClientsThePublicAddress(t *testing.T) {
	metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		_, _ = io.WriteString(w, map[string]string{"token": "t", "availability-zone": "us-east-1a",
			"public-ipv4": "192.0.2.1"}[path.Base(r.URL.Path)])
	}))
	defer metadata.Close()
	for set, want := range map[string]string{"": "192.0.2.1:9042", "10.0.0.1": "10.0.0.1:9042"} {
		flags := map[string]string{"endpoint_snitch": "Ec2MultiRegionSnitch", "listen_address": "10.0.0.1",
			"rpc_address": "10.0.0.1"}
		if set != "" {
			flags["broadcast_rpc_address"] = set
		}
		loaded, err := config.Load(config.Sources{Flags: flags})
		if err != nil {
			t.Fatal(err)
		}
		r := &platform.Resources{
			Config: loaded.Config,
			Env: platform.Env{Net: patientNet{platform.RealNet()}, Log: slog.New(slog.DiscardHandler),
				ReadFile: func(string) ([]byte, error) { return []byte("ec2_metadata_url=" + metadata.URL), nil }},
		}
		place, err := cluster.NewSnitch(r)
		if err != nil {
			t.Fatal(err)
		}
		if n, err := cluster.DescribeNode(r, place); err != nil || n.Native.String() != want {
			t.Errorf("with broadcast_rpc_address %q, clients get %v, %v; want %s", set, n.Native, err, want)
		}
	}
}

// patientNet ignores the dial timeout, which a busy machine could exceed.
type patientNet struct{ platform.Net }

func (p patientNet) Dial(ctx context.Context, address string) (net.Conn, error) {
	return p.Net.Dial(context.WithoutCancel(ctx), address)
}
