package cql

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
)

func TestFromCqlsh(t *testing.T) {
	for args, want := range map[string]string{
		"-u,a,-p,b,-e,SELECT,db,9142": "cql,-u,a,--password=b,-e,SELECT,db,9142",
		"-u a,-p b":                   "cql,-u a,--password= b", // a common mistake in Compose files
		"-pb,-p=c":                    "cql,--password=b,--password=c",
		"-p,-pw,--password,-h":        "cql,--password=-pw,--password=-h",
		"-h":                          "cql,--help",
		"db,--version":                "--version",
	} {
		if got := strings.Join(FromCqlsh(strings.Split(args, ",")), ","); got != want {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

// TestCqlshAtSilentNode checks cqlsh's variables and timeouts against a node that stops responding.
func TestCqlshAtSilentNode(t *testing.T) {
	for _, tt := range []struct {
		flag      string
		handshake bool
		code      int
		want      string
	}{
		{"--connect-timeout=1", false, 1, "timed out; see --connect-timeout"},
		{"--request-timeout=1", true, 2, "OperationTimedOut"},
	} {
		t.Run(tt.flag, func(t *testing.T) {
			t.Parallel()
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			if tt.handshake {
				go serveHandshake(ln)
			}
			_, port, _ := net.SplitHostPort(ln.Addr().String())
			variables := map[string]string{"CQLSH_PORT": port, "CTL_CONFIG": "/dev/null"}
			var out bytes.Buffer
			code := cli.Run(t.Context(), cli.Env{Name: "/usr/bin/cqlsh", Out: &out, Err: &out,
				Args:   FromCqlsh([]string{"--debug", "--cqlversion=3.4.7", tt.flag, "-e", "SELECT * FROM t"}),
				Getenv: func(name string) string { return variables[name] }}, Module())
			if code != tt.code || !strings.Contains(out.String(), tt.want) {
				t.Errorf("exit code %d: %s", code, &out)
			}
		})
	}
}

// serveHandshake accepts one connection, responds to its STARTUP with READY, and ignores all later requests.
func serveHandshake(ln net.Listener) {
	conn, err := ln.Accept()
	if err != nil {
		return
	}
	defer conn.Close()
	const response, ready = 0x80, 0x02
	var header [9]byte
	_, _ = io.ReadFull(conn, header[:])
	_, _ = io.CopyN(io.Discard, conn, int64(binary.BigEndian.Uint32(header[5:])))
	_, _ = conn.Write([]byte{header[0] | response, 0, header[2], header[3], ready, 0, 0, 0, 0})
	_, _ = io.Copy(io.Discard, conn)
}

// TestCqlshrc checks which host, login and TLS settings result from cqlshrc, flags and variables.
func TestCqlshrc(t *testing.T) {
	const (
		login   = "\ufeff[connection]\r\nHostname = db\r\nport: 9142\r\n; note\r\n[authentication]\r\nusername = ops\r\npassword = a\\b\r\n"
		secure  = "[connection]\nssl = True\n[ssl]\ncertfile = ~/ca.pem\nusercert = me.pem\n"
		ctlYAML = "cluster: prod\nclusters:\n  prod: {address: 127.0.0.1}\ndefaults: {username: admin}\n"
	)
	for _, tt := range []struct{ rc, credentials, args, variable, want string }{
		{rc: login, want: `db:9142 ops a\b plain`},
		{rc: login, args: "[fd00::2] -p own", want: "[fd00::2]:9142 ops own plain"},
		{rc: login, args: "-u other", want: "db:9142 other  plain"},
		{rc: login, variable: "CQLSH_HOST=near", want: `near:9142 ops a\b plain`},
		{rc: login, variable: "CTL_PASSWORD=own", want: "db:9142 ops own plain"},
		{rc: login, args: "--cluster prod", want: "127.0.0.1:9042 admin  plain"},
		{rc: login, credentials: "[PlainTextAuthProvider]\nusername = app\npassword = c\n", want: "db:9142 app c plain"},
		{rc: "[connection]\nhostname = db\n", want: "db:9042   plain"},
		{rc: "[ui]\ncolor = on\n", want: "127.0.0.1:9042 admin  plain"},
		{rc: secure, want: "127.0.0.1:9042   TLS HOME/ca.pem me.pem false"},
		{rc: secure + "validate = false\n[certfiles]\ndb = db.pem\n", args: "db", want: "db:9042   TLS db.pem me.pem true"},
		{rc: secure, variable: "SSL_CERTFILE=other.pem", want: "127.0.0.1:9042   TLS  me.pem false"},
		{rc: secure, args: "--ssl=false", want: "127.0.0.1:9042   plain"},
		{rc: "[ssl]\ncertfile = ca.pem\n", want: "127.0.0.1:9042   plain"},
		{rc: "[ssl]\ncertfile = ca.pem\n", args: "--ssl", want: "127.0.0.1:9042   TLS ca.pem  false"},
		{rc: "[DEFAULT]\nssl = true\nport = 1\n[connection]\nport = 2\n[ssl]\ncertfile = ca.pem\n", want: ":2   TLS ca.pem"},
		{rc: secure + "version = TLSv1\n", want: "[ssl] version = TLSv1 is not supported"},
		{rc: secure + "ciphers = RC4\n", want: "[ssl] ciphers is not supported"},
		{rc: "[connection]\nssl = maybe\n", want: `[connection] ssl is "maybe"`},
		{rc: "[auth_provider]\nclassname = SigV4AuthProvider\n", want: "SigV4AuthProvider is not supported"},
		{rc: "hostname = db\n", want: "cqlshrc:1: expected a section"},
		{args: "--cqlshrc missing", want: "open missing: no such file"},
	} {
		home := t.TempDir()
		for name, text := range map[string]string{".cassandra/cqlshrc": tt.rc, ".cassandra/credentials": tt.credentials,
			"ctl.yaml": ctlYAML} {
			name = filepath.Join(home, name)
			if err := errors.Join(
				os.MkdirAll(filepath.Dir(name), 0o700),
				os.WriteFile(name, []byte(text), 0o600),
			); err != nil {
				t.Fatal(err)
			}
		}
		name, value, _ := strings.Cut(tt.variable, "=")
		variables := map[string]string{"HOME": home, "CTL_CONFIG": filepath.Join(home, "ctl.yaml"), name: value}

		var out bytes.Buffer
		cli.Run(t.Context(), cli.Env{Name: "cqlsh", Out: &out, Err: &out, Args: FromCqlsh(strings.Fields(tt.args)),
			Getenv: func(name string) string { return variables[name] }}, cli.Module{Commands: showAccess})
		if got := strings.ReplaceAll(out.String(), home, "HOME"); !strings.Contains(got, tt.want) {
			t.Errorf("%+v:\ngot %s", tt, got)
		}
	}
}

// showAccess returns a cql command that prints how it would connect.
func showAccess(c *cli.Context) []*cobra.Command {
	o := new(cqlOptions)
	cmd := cqlCmd(c, o)
	cmd.Use = "cql"
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a, err := cqlAccess(cmd.Context(), c, args, o.rc)
		fmt.Fprint(c.Out, a.Address, " ", a.Username, " ", a.Password, " ")
		if a.TLS.Enabled {
			fmt.Fprintln(c.Out, "TLS", a.TLS.CAFile, a.TLS.CertFile, a.TLS.SkipVerify)
		} else {
			fmt.Fprintln(c.Out, "plain")
		}
		return err
	}
	return []*cobra.Command{cmd}
}

// TestSignalStopsWaitingShell checks that a script from a pipe can be interrupted while the pipe is silent.
func TestSignalStopsWaitingShell(t *testing.T) {
	in, w := io.Pipe()
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := standardInput(ctx, &cli.Context{In: in}).Line(""); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
