package stress

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/escape"
	"helenus/internal/textfile"
	"helenus/stress/campaign"
	"helenus/stress/classic"
	"helenus/stress/gen"
	"helenus/stress/gocql"
)

// classicCommand is the hidden subcommand that receives cassandra-stress command lines.
const classicCommand = "classic"

// builtinCommand has the built-in load.
const builtinCommand = "builtin"

// ownCommands lists the subcommands that have ctl's own syntax.
var ownCommands = []string{builtinCommand, "explain", "init", "capacity", "compare", "replay"}

// routeClassic recognizes a cassandra-stress command line, and rewrites it to "stress classic -- ...". The double dash
// keeps pflag from parsing options such as -rate. Other command lines are returned unchanged.
func routeClassic(args []string) []string {
	at := slices.Index(args, "stress")
	if at < 0 || at+1 >= len(args) || slices.ContainsFunc(args[:at], func(a string) bool {
		return !strings.HasPrefix(a, "-") && !isFlagValue(args, a)
	}) {
		return args
	}
	rest := args[at+1:]
	isOwn := slices.Contains(ownCommands, rest[0]) || rest[0] == "--help"
	isClassic := isClassicCommand(rest[0]) || classic.Is(rest[1:])
	if isOwn || !isClassic {
		return args
	}
	return slices.Concat(args[:at+1], []string{classicCommand, "--"}, rest)
}

// isFlagValue reports whether word follows a global flag that takes a value.
func isFlagValue(args []string, word string) bool {
	i := slices.Index(args, word)
	return i > 0 && slices.Contains([]string{"-h", "--host", "-p", "--port", "-o", "--output", "-u", "--username",
		"--password", "--password-file", "--certfile", "--server-name", "--usercert", "--userkey", "--cluster", "-D",
		"--define"}, args[i-1])
}

func isClassicCommand(word string) bool {
	word = strings.ReplaceAll(strings.ToLower(word), "_", "")
	return slices.Contains([]string{"write", "insert", "read", "mixed", "counterwrite", "counteradd", "counterread",
		"counterget", "user", "print", "help", "version", "-?"}, word)
}

// classicCmd runs a cassandra-stress command line.
func classicCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Use:    classicCommand,
		Hidden: true,
		Args:   cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if c.Output != "text" {
				return cli.Usagef("-o %s is not supported with cassandra-stress syntax; use --json FILE", c.Output)
			}
			if len(args) == 2 && args[1] == "--help" {
				args = []string{"help", args[0]}
			}

			s, err := classic.Parse(args)
			if err != nil {
				return classicUsageError(err)
			}

			switch s.Command {
			case "help":
				if err := classic.Help(c.Out, s.Topic); err != nil {
					return cli.Usagef("%v", err)
				}
				return nil
			case "version":
				fmt.Fprintf(c.Out, "Version: %s\n", c.Version)
				return nil
			case "print":
				printDistribution(c.Out, s.Distribution)
				return nil
			}

			env, err := campaignEnv(cmd.Context(), c, s)
			if err != nil {
				return err
			}
			if !s.Log.NoSettings {
				fmt.Fprintf(c.Out, "ctl stress %s\n", s.Line)
			}
			return withExitCode(campaign.Run(cmd.Context(), s, env))
		},
	}
}

// withExitCode gives an error from stress/campaign the right exit code.
func withExitCode(err error) error {
	if errors.Is(err, campaign.ErrFailed) {
		return cli.ErrReported
	}
	if e := (*classic.Error)(nil); errors.As(err, &e) {
		return classicUsageError(err)
	}
	if errors.Is(err, context.Canceled) {
		err = errors.New("interrupted before the load started")
	}
	if err != nil {
		return cli.Error(err)
	}
	return nil
}

func classicUsageError(err error) error {
	var e *classic.Error
	if errors.As(err, &e) {
		return cli.Exit(cli.ExitUsage, fmt.Errorf("%w\nSee '%s'", err, strings.TrimSpace("ctl stress help "+e.Topic)))
	}
	return cli.Usagef("%v", err)
}

// printDistribution prints the quantiles of a distribution, as cassandra-stress print does.
func printDistribution(w io.Writer, spec gen.Spec) {
	fmt.Fprintf(w, "%-15s %-18s %s\n", "% of samples", "Range", "% of total")
	d := spec.New()
	low, high := gen.Bounds(d)
	for _, p := range []float64{.1, .2, .3, .4, .5, .6, .7, .8, .9, .95, .99, 1} {
		v := d.Quantile(p)
		fmt.Fprintf(w, "%-15.1f %-18d %10.1f\n", p*100, v, 100*float64(v-low+1)/float64(high-low+1))
	}
}

// localEnv returns the files, clock and shell that a workload uses.
func localEnv(ctx context.Context, c *cli.Context) campaign.Env {
	return campaign.Env{
		Out: escape.Styled(c.Out), // for the progress bar
		Err: c.Err,
		Now: time.Now,
		Read: func(name string) ([]byte, error) {
			return cli.Interruptible(ctx, func() ([]byte, error) { return readFileOrURL(name) })
		},
		Create:   func(name string) (io.WriteCloser, error) { return os.Create(name) },
		Metrics:  func(ctx context.Context, host string) ([]byte, error) { return nodeMetrics(ctx, c, host) },
		Serve:    serve,
		Terminal: c.Interactive(),
		Command: func(ctx context.Context, text string, out, err io.Writer) error {
			shell := c.Shell(ctx, text)
			shell.Stdout, shell.Stderr = out, err
			shell.WaitDelay = time.Second // do not wait for background processes that inherit the pipes
			if err := shell.Run(); !errors.Is(err, exec.ErrWaitDelay) {
				return err
			}
			return nil
		},
	}
}

// campaignEnv adds the network to localEnv. It completes the contact points and the credentials in s, which must not be
// changed afterwards, because a stored password is only for the nodes of its own cluster.
func campaignEnv(ctx context.Context, c *cli.Context, s *classic.Settings) (campaign.Env, error) {
	env := localEnv(ctx, c)
	if s.Own.Driver == "gocql" {
		env.Driver = gocql.Open
	}
	if s.CredentialsFile != "" {
		if err := credentials(s); err != nil {
			return env, err
		}
	}

	// The global flags apply where the command line has no options of cassandra-stress's for the same thing.
	access, err := findContacts(ctx, c, &s.Nodes, env.Read)
	if err != nil {
		return env, err
	}
	if s.TLS.On {
		access = access.WithTLS(cli.TLSOptions{
			Enabled:     true,
			CAFile:      s.TLS.Truststore,
			CAPassword:  s.TLS.TruststorePassword,
			CertFile:    s.TLS.Keystore,
			KeyPassword: s.TLS.KeystorePassword,
			FlagName:    "-transport",
		})
	}
	if s.Mode.User != "" {
		access = access.WithUser(s.Mode.User, s.Mode.Password)
	}
	s.Mode.User, s.Mode.Password = access.Username, access.Password

	env.Worker = func(ctx context.Context, host string) (io.ReadWriteCloser, error) {
		return startWorker(ctx, c, host, cli.Credentials{TLS: access.TLS, Username: access.Username})
	}
	env.Dial, err = c.CQLDialer(access)
	if err != nil {
		return env, cli.Errorf("%v", err)
	}
	return env, nil
}

// findContacts sets the addresses of nodes to the contact points, and returns the credentials that the global flags
// give for them. If nodes has none, the contact point is ctl's own node.
func findContacts(
	ctx context.Context, c *cli.Context, nodes *classic.Nodes, read func(string) ([]byte, error),
) (cli.Credentials, error) {
	if nodes.IsDefault() {
		access, err := c.FindCQL(ctx)
		if err == nil {
			nodes.Addresses = []string{access.Address}
			return access.Credentials, nil
		}
		// The default contact point may be a node without an admin API, such as Cassandra. But it must not stand in
		// for a cluster of ctl.yaml.
		if !c.NodeIsLocal(ctx) || c.UsesCluster() {
			return cli.Credentials{}, fmt.Errorf("find a contact point: %w; or name one with --node or -node", err)
		}
	}

	contacts, err := nodes.Contacts(read)
	if err != nil {
		return cli.Credentials{}, cli.Error(err)
	}
	nodes.Addresses = contacts
	nodes.File = "" // a second reading could name other nodes
	return c.GivenCQL(ctx, contacts...)
}

// credentials fills in user names and passwords from a properties file. The command line takes precedence.
func credentials(s *classic.Settings) error {
	data, err := textfile.Read(s.CredentialsFile)
	if err != nil {
		return cli.Errorf("-credentials-file: %v", err)
	}
	for _, p := range textfile.Properties(data) {
		into := map[string]*string{
			"cql.username":                  &s.Mode.User,
			"cql.password":                  &s.Mode.Password,
			"transport.truststore.password": &s.TLS.TruststorePassword,
			"transport.keystore.password":   &s.TLS.KeystorePassword,
		}[p.Key]
		if into != nil && *into == "" {
			*into = p.Value
		}
	}
	return nil
}

// serve serves h on address until the result is closed.
func serve(address string, h http.Handler) (io.Closer, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	s := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	go func() { _ = s.Serve(l) }() // returns when s is closed
	return s, nil
}

// nodeMetrics fetches a Helenus node's Prometheus metrics from the default admin port.
func nodeMetrics(ctx context.Context, c *cli.Context, host string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	client, err := c.Client(net.JoinHostPort(host, "7199"))
	if err != nil {
		return nil, err
	}
	return client.Metrics(ctx)
}

// readFileOrURL reads a local file or an HTTP(S) URL.
func readFileOrURL(name string) ([]byte, error) {
	if !strings.HasPrefix(name, "http://") && !strings.HasPrefix(name, "https://") {
		return textfile.ReadUpTo(strings.TrimPrefix(name, "file://"), textfile.DataBytesMax) // a trace can be long
	}
	client := http.Client{Timeout: time.Minute}
	res, err := client.Get(name)
	if err != nil {
		return nil, err
	}
	// The body has only been read, so an error from closing it does not matter.
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", name, res.Status)
	}
	return textfile.ReadAll(res.Body, name, textfile.SettingsBytesMax)
}
