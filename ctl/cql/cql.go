// Package cql implements ctl cql, the CQL shell.
//
// It parses the flags, decides where statements come from (a terminal, a file, a pipe or -e), finds the node's CQL
// address and connects, with TLS and credentials if needed. Executing statements and printing results is left to
// ctl/cql/cqlshell.
package cql

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"helenus"
	"helenus/ctl/cli"
	"helenus/ctl/cql/cqlshell"
	"helenus/internal/cql/client"
	"helenus/internal/escape"
)

// Module returns the cql command.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicStart,
			cli.Define("cql [host [port]]", "Start a cqlsh-compatible CQL shell",
				"ctl cql\nctl cql 10.0.0.1 --username ops --ssl\nctl cql -e 'SELECT release_version FROM system.local'",
				cqlCmd(c, new(cqlOptions))),
		)
	}}
}

// nativePort is the default CQL port.
const nativePort = "9042"

// cqlOptions are the flags of `ctl cql`.
type cqlOptions struct {
	keyspace             string
	execute, file        string
	noColor              bool
	cqlshrc, credentials string
	rc                   *cqlshrc // nil unless those files have settings
	// In seconds, as in cqlsh; 0 means no limit.
	connectTimeout, requestTimeout uint32
}

func cqlCmd(c *cli.Context, o *cqlOptions) *cobra.Command {
	cmd := &cobra.Command{
		Long: `The shell has cqlsh's commands, output and error messages. Without a host argument, it
connects to the node whose admin API is at --host and --port, with TLS if that node requires it.
On a new cluster's first node, sudo ctl cql logs in as the initial superuser. Piped input is
executed like a file. Through a link named cqlsh, ctl is this shell, and takes -p as the
password. It then reads ~/.cassandra/cqlshrc too.`,
		Args:              cli.MaxArgs(2),
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error { return configure(c, cmd, args, o) },
		RunE:              func(cmd *cobra.Command, args []string) error { return runShell(cmd.Context(), c, args, *o) },
	}

	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		if strings.Contains(err.Error(), "-p, --port") {
			return cli.Usagef("-p is the port, as in nodetool; pass a password with --password or --password-file")
		}
		return cli.UsageError(err)
	})

	flags := cmd.Flags()
	flags.StringVarP(&o.keyspace, "keyspace", "k", "", "Keyspace to use")
	flags.StringVarP(&o.execute, "execute", "e", "", "Execute these statements and exit")
	flags.StringVarP(&o.file, "file", "f", "", "Execute the statements in this file and exit")
	flags.BoolVar(&o.noColor, "no-color", false, "Disable colors (same as setting NO_COLOR)")
	flags.Uint32Var(&o.connectTimeout, "connect-timeout", 0, "Seconds to wait for a connection (default: no limit)")
	flags.Uint32Var(&o.requestTimeout, "request-timeout", 0, "Seconds to wait for each response (default: no limit)")
	if IsCqlsh(c.Name) {
		flags.StringVar(&o.cqlshrc, "cqlshrc", "", "Read the host, login and TLS settings from this `file` of cqlsh")
		flags.StringVar(&o.credentials, "credentials", "", "Read the login from this credentials `file` of cqlsh")
	}
	flags.Bool("debug", false, "Ignored; accepted for cqlsh compatibility")
	flags.String("cqlversion", "", "Ignored; accepted for cqlsh compatibility")
	flags.Lookup("debug").Hidden = true
	flags.Lookup("cqlversion").Hidden = true
	return cmd
}

// hostAndPort returns the address of the arguments. Where ctl stands in for cqlsh, it has cqlsh's defaults. Otherwise
// the host may be empty. rc may be nil.
func hostAndPort(c *cli.Context, args []string, rc *cqlshrc) (host, port string) {
	port = nativePort
	if IsCqlsh(c.Name) {
		host = cmp.Or(c.Getenv("CQLSH_HOST"), rc.get("connection", "hostname"), "127.0.0.1")
		port = cmp.Or(c.Getenv("CQLSH_PORT"), rc.get("connection", "port"), port)
	}
	if len(args) > 0 {
		host = args[0]
	}
	if h, p, err := net.SplitHostPort(host); err == nil {
		host, port = h, p
	}
	if len(args) > 1 {
		port = args[1]
	}
	return strings.Trim(host, "[]"), port
}

// cqlAccess returns the access to the address of hostAndPort, or else asks the admin API.
func cqlAccess(ctx context.Context, c *cli.Context, args []string, rc *cqlshrc) (cli.CQLAccess, error) {
	host, port := hostAndPort(c, args, rc)
	if host == "" {
		return c.FindCQL(ctx)
	}
	address := net.JoinHostPort(host, port)
	credentials, err := c.GivenCQL(ctx, address)
	return cli.CQLAccess{Address: address, Credentials: credentials}, err
}

// runShell runs the shell. Unless it is interactive, a failed statement makes the command fail.
func runShell(ctx context.Context, c *cli.Context, args []string, o cqlOptions) error {
	if o.execute != "" && o.file != "" {
		return cli.Usagef("-e and -f cannot be used together")
	}
	if c.Output != "text" {
		return cli.Usagef("ctl cql supports only text output; for machine-readable output, use COPY table TO STDOUT")
	}
	access, err := cqlAccess(ctx, c, args, o.rc)
	if err != nil {
		return err
	}
	dial, err := c.CQLDialer(access.Credentials)
	if err != nil {
		return err
	}

	var script io.Reader
	switch {
	case o.execute != "":
		script = strings.NewReader(o.execute)
	case o.file != "":
		f, err := os.Open(o.file)
		if err != nil {
			return cli.Usagef("%v", err)
		}
		defer f.Close()
		script = interruptibleReader{ctx, f}
	}
	in, terminal := cqlLines(ctx, c, script)
	if terminal != nil {
		var end context.CancelFunc
		ctx, end = context.WithCancel(context.WithoutCancel(ctx)) // Ctrl-C cancels a statement, not the shell
		defer end()
		go func() {
			select {
			case <-c.Terminated:
				end()
			case <-ctx.Done():
			}
		}()
		defer func() {
			if err := terminal.Close(); err != nil {
				fmt.Fprintln(c.Err, "ctl: cannot save the history:", err)
			}
		}()
	}
	options := cqlshell.Options{
		In:       in,
		File:     o.file,
		Home:     c.Getenv("HOME"),
		Out:      c.Out,
		Err:      c.Err,
		Terminal: terminal != nil,
		Release:  c.Version,
		Keyspace: o.keyspace,
		Color:    terminal != nil && !o.noColor && c.Getenv("NO_COLOR") == "",
		Connect:  connector(access.Address, cqlshell.Login{Username: access.Username, Password: access.Password}, dial),

		ConnectTimeout: time.Duration(o.connectTimeout) * time.Second,
		RequestTimeout: time.Duration(o.requestTimeout) * time.Second,
	}
	if o.execute != "" {
		options.Rows = standardInput(ctx, c)
	}
	if options.Color {
		options.Out, options.Err = escape.Styled(c.Out), escape.Styled(c.Err)
	}
	if !c.Terminal {
		options.Export = escape.Raw(c.Out)
	}
	if terminal != nil {
		options.Interrupts = c.Interrupts
	}
	s, err := cqlshell.New(ctx, options)
	if err != nil {
		return cli.Errorf("%v", err)
	}
	defer s.Close()
	if terminal != nil {
		terminal.Complete(s.Complete)
	}
	succeeded, err := s.Run(ctx)
	scriptFailed := err == nil && !succeeded && terminal == nil
	// The shell has printed the error.
	if errors.Is(err, context.Canceled) || scriptFailed {
		return cli.Exit(cli.ExitFailure, nil)
	}
	return err
}

// cqlLines returns the source of statements, which is standard input if script is nil. The Terminal is non-nil only for
// an interactive session.
func cqlLines(ctx context.Context, c *cli.Context, script io.Reader) (cqlshell.Lines, *cqlshell.Terminal) {
	if script != nil {
		return cqlshell.Stream(script), nil
	}
	if f, ok := c.In.(*os.File); ok && c.Terminal {
		if info, err := f.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			history := ""
			if home := c.Getenv("HOME"); home != "" {
				history = filepath.Join(home, ".helenus", "cql_history")
			}
			t := cqlshell.NewTerminal(history, c.Terminated)
			return t, t
		}
	}
	return standardInput(ctx, c), nil
}

func standardInput(ctx context.Context, c *cli.Context) cqlshell.Lines {
	if c.In == nil {
		return cqlshell.Text(nil)
	}
	return cqlshell.Stream(interruptibleReader{ctx, c.In})
}

// interruptibleReader lets a signal stop the shell while it waits for a pipe.
type interruptibleReader struct {
	ctx context.Context
	r   io.Reader
}

// Read implements io.Reader.
func (r interruptibleReader) Read(p []byte) (int, error) {
	own := make([]byte, len(p)) // an abandoned read must not write to p
	n, err := cli.Interruptible(r.ctx, func() (int, error) { return r.r.Read(own) })
	return copy(p, own[:n]), err
}

// connector returns a function that connects to one node, and adds a hint to common errors. dialTLS is nil for
// plaintext.
func connector(
	address string, given cqlshell.Login, dialTLS func(context.Context, string) (net.Conn, error),
) func(context.Context, cqlshell.Login) (*client.Conn, error) {
	dial := dialTLS
	if dial == nil {
		dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}

	return func(ctx context.Context, login cqlshell.Login) (*client.Conn, error) {
		if login.Username == "" {
			login = given
		}
		conn, err := client.Connect(ctx, address, client.Config{DriverName: "ctl cql", Username: login.Username,
			Password: login.Password, Consistency: helenus.One, Dial: dial})

		var refused *helenus.Error
		var unknown *tls.CertificateVerificationError
		switch denied := errors.As(err, &refused) && refused.Code == helenus.CodeBadCredentials; {
		case denied && login.Username == "":
			return nil, fmt.Errorf("%w; see -u", err)
		case denied && login.Password == "":
			return nil, fmt.Errorf("%w; see --password-file", err)
		case errors.Is(err, context.DeadlineExceeded):
			return nil, fmt.Errorf("connect to %s: timed out; see --connect-timeout", address)
		case errors.As(err, &unknown):
			return nil, fmt.Errorf("%w; see --certfile", err)
		case dialTLS == nil && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)):
			return nil, fmt.Errorf("%w; if the node requires TLS, use --ssl", err)
		}
		return conn, err
	}
}
