package ctl

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// echoNode reports as its version the address and member that it was reached through.
type echoNode struct{ address, member string }

func (f echoNode) To(member string) operation.Node { return echoNode{f.address, member} }

func (f echoNode) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	return operation.Handlers{operation.Version.By(func(context.Context, report.Empty) (report.Version, error) {
		return report.Version{Release: strings.TrimSpace(f.address + " " + f.member)}, nil
	})}.Do(ctx, s, request)
}

const ctlYAML = `
cluster: Home
defaults:
  version: {verbose: true}
clusters:
  home: {address: 127.0.5.1}
  prod.eu: # a name may have dots
    address: 127.0.0.1:17199
    output: json
    cql: {username: ops, certfile: ~/ca.pem}
`

const remoteYAML = `
cluster: prod
clusters:
  prod: {address: 192.0.2.1}
`

func TestClusters(t *testing.T) {
	home := t.TempDir()
	file := filepath.Join(home, ".config", "helenus", "ctl.yaml")
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name, args, vars, text string // the variable 0 is the program name
		code                   int
		want                   string
	}{
		{"no file", "version", "", "", 0, "ReleaseVersion: 127.0.0.1:7199\n"},
		{"no file, a cluster", "--cluster prod version", "", "", 1,
			"unknown cluster prod: ~/.config/helenus/ctl.yaml does not exist"},
		{"the usual one", "version", "", ctlYAML, 0, "ReleaseVersion: 127.0.5.1:7199\nGitSHA"},
		{"by name", "--cluster prod.eu version", "", ctlYAML, 0, `"release": "127.0.0.1:17199"`},
		{"the command line wins", "--cluster prod.eu -o text version", "", ctlYAML, 0,
			"ReleaseVersion: 127.0.0.1:17199\n"},
		{"a member of it", "--cluster prod.eu -o text -h db7 version", "", ctlYAML, 0,
			"ReleaseVersion: 127.0.0.1:17199 db7\n"},
		{"a member by its host name", "-h localhost version", "", ctlYAML, 0,
			"ReleaseVersion: 127.0.5.1:7199 127.0.0.1\n"},
		{"the configured node itself", "--cluster prod.eu -o text -h localhost version", "", ctlYAML, 0,
			"ReleaseVersion: 127.0.0.1:17199\n"},
		{"a remote default", "version", "", remoteYAML, 0, "ReleaseVersion: 192.0.2.1:7199\n"},
		{"localhost despite a remote default", "-h localhost version", "", remoteYAML, 0,
			"ReleaseVersion: localhost:7199\n"},
		{"nodetool means the local node", "version", "0=/bin/nodetool", remoteYAML, 0,
			"ReleaseVersion: 127.0.0.1:7199\n"},
		{"nodetool with a host", "-h 192.0.2.2 version", "0=nodetool", remoteYAML, 0,
			"ReleaseVersion: 192.0.2.1:7199 192.0.2.2\n"},
		{"nodetool with a cluster", "version", "0=nodetool CTL_CLUSTER=prod", remoteYAML, 0,
			"ReleaseVersion: 127.0.0.1:7199\n"},
		{"a host from a variable", "version", "CTL_HOST=203.0.113.2", remoteYAML, 0,
			"ReleaseVersion: 192.0.2.1:7199 203.0.113.2\n"},
		{"a port means this machine", "-p 7204 version", "", remoteYAML, 0, "ReleaseVersion: 127.0.0.1:7204\n"},
		{"variables", "version", "CTL_CLUSTER=prod.eu CTL_OUTPUT=text CTL_VERSION_VERBOSE=false", ctlYAML, 0,
			"ReleaseVersion: 127.0.0.1:17199\n"},
		{"a variable that is wrong", "version", "CTL_PORT=x", "", 1, "CTL_PORT: --port x"},
		{"unknown cluster", "--cluster pord version", "", ctlYAML, 1, "has home, prod.eu"},
		{"unknown flag", "version", "", "defaults: {cql: {usrname: x}}", 1, "defaults: cql: usrname is not a ctl flag"},
		{"unknown key", "version", "", "clustres: {a: b}", 1, "unknown key clustres"},
		{"a password taken for a port", "cql -u me -p secret", "", "", 1, "--password-file"},
		{"no YAML", "version", "", "a: [", 1, "ctl.yaml: "},
		{"list", "clusters", "", ctlYAML, 0, "prod.eu"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := os.RemoveAll(file); err != nil {
				t.Fatal(err)
			}
			if tt.text != "" {
				if err := os.WriteFile(file, []byte(tt.text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			vars := map[string]string{"HOME": home}
			for _, pair := range strings.Fields(tt.vars) {
				name, value, _ := strings.Cut(pair, "=")
				vars[name] = value
			}
			var out bytes.Buffer
			code := Run(t.Context(),
				Env{Name: vars["0"], Args: strings.Fields(tt.args), Out: &out, Err: &out,
					Getenv: func(name string) string { return vars[name] },
					Dial:   func(address string) operation.Node { return echoNode{address: address} }})
			if code != tt.code || !strings.Contains(out.String(), tt.want) {
				t.Errorf("code %d, want %d\n%s\nwant %s", code, tt.code, out.String(), tt.want)
			}
		})
	}
}

func TestTLSToPlaintextNode(t *testing.T) {
	node := httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	_, port, _ := net.SplitHostPort(node.Listener.Addr().String())
	var out bytes.Buffer
	code := Run(t.Context(), Env{Args: strings.Fields("--ssl -u a -pw b status -p " + port), Out: &out, Err: &out})
	if code != 1 || !strings.Contains(out.String(), "without --ssl") {
		t.Errorf("code %d: %s", code, &out)
	}
}
