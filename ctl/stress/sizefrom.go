package stress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/cql/client"
	"helenus/internal/escape"
	"helenus/internal/pause"
	"helenus/internal/textfile"
	"helenus/stress"
	"helenus/stress/sizing"
	"helenus/stress/sizing/survey"
)

// fromFlags holds the flags of ctl size --from.
type fromFlags struct {
	set                              *pflag.FlagSet
	host, dir, cql                   string
	username, passwordFile, certFile string
	interval                         time.Duration
}

func (f *fromFlags) register(flags *pflag.FlagSet) {
	s := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.SortFlags = false
	s.StringVar(&f.host, "from", "", "Write profiles and a need for the running Cassandra or Helenus cluster of this "+
		"`host`, with its JMX or admin port")
	s.StringVar(&f.dir, "dir", "sizing", "New directory for the files of --from")
	s.DurationVar(&f.interval, "interval", time.Minute, "How long --from counts requests")
	s.StringVar(&f.cql, "cql", "", "CQL address for --from, as host:port (default: that of the same node)")
	s.StringVar(&f.username, "cql-username", "", "Role for --from to log in to CQL as (default: --username)")
	s.StringVar(&f.passwordFile, "cql-password-file", "", "File with the password of --cql-username")
	s.StringVar(&f.certFile, "cql-certfile", "", "PEM file of CA certificates, if only CQL uses TLS for --from")
	f.set = s
	flags.AddFlagSet(s)
}

// given reports whether the command line has any of the flags.
func (f *fromFlags) given() (given bool) {
	f.set.VisitAll(func(flag *pflag.Flag) { given = given || flag.Changed })
	return given
}

// applyConfig is c.ApplyConfig with --from as --host. Otherwise the password of the default cluster in ctl.yaml would
// be sent to a host that is not one of its members.
func (f *fromFlags) applyConfig(cmd *cobra.Command, c *cli.Context) error {
	if f.host == "" {
		return c.ApplyConfig(cmd)
	}
	if cmd.Flags().Changed("host") {
		return cli.Usagef("--from takes the place of --host; give only one")
	}
	if err := cmd.Flags().Set("host", f.host); err != nil {
		return cli.Usagef("--from: %v", err)
	}
	return c.ApplyConfig(cmd)
}

func (f *fromFlags) check(cmd *cobra.Command, c *cli.Context, args []string) error {
	switch {
	case f.host == "":
		return cli.Usagef("--dir, --interval and the --cql flags require --from HOST")
	case len(args) > 0:
		return cli.Usagef("--from names the cluster to read, so it takes no file")
	case !slices.Contains([]string{"text", "json", "yaml"}, c.Output):
		return cli.Usagef("unknown output format %q for --from; use text, json or yaml", c.Output)
	case f.interval < time.Second:
		return cli.Usagef("--interval must be at least 1s")
	case (f.username == "") != (f.passwordFile == ""):
		return cli.Usagef("give both --cql-username and --cql-password-file, or neither")
	}
	if err := allowOnly(cmd, "--from", func(name string) bool { return f.set.Lookup(name) != nil }); err != nil {
		return err
	}
	switch files, err := os.ReadDir(f.dir); {
	case len(files) > 0:
		return cli.Errorf("%s is not empty, and its files may have been edited; remove it, or use another --dir", f.dir)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return cli.Errorf("--dir: %v", err)
	}
	return nil
}

func (f *fromFlags) run(cmd *cobra.Command, c *cli.Context, args []string) error {
	if err := f.check(cmd, c, args); err != nil {
		return err
	}
	source, err := f.source(cmd.Context(), c)
	if err != nil {
		return err
	}
	s, err := survey.Read(cmd.Context(), source)
	if err != nil {
		return err
	}
	if err := f.write(s); err != nil {
		return cli.Errorf("--dir: %v", err)
	}
	next, err := nextSteps(filepath.Join(f.dir, survey.NeedFile))
	if err != nil {
		return err
	}
	return c.Print(s, func(w io.Writer) {
		printSurvey(w, s)
		fmt.Fprint(w, next)
	})
}

// source returns the cluster to read.
func (f *fromFlags) source(ctx context.Context, c *cli.Context) (s survey.Source, err error) {
	node := c.AnyNode()
	s = survey.Source{Node: node, Member: membersOf(node)}
	s.Wait = func(ctx context.Context) {
		fmt.Fprintf(c.Err, "Counting requests for %s\n", f.interval)
		pause.For(ctx, f.interval)
	}
	version, err := operation.Version.Ask(ctx, node, report.Empty{})
	if err != nil {
		return s, err
	}

	access, err := f.cqlAccess(ctx, c, version)
	if err != nil {
		return s, err
	}
	s.CQL = access.Address
	s.Connect, err = f.connector(c, access.Credentials)
	return s, err
}

// cqlAccess returns the CQL address to read from, and the credentials that the global flags give for it.
func (f *fromFlags) cqlAccess(ctx context.Context, c *cli.Context, version report.Version) (cli.CQLAccess, error) {
	if f.cql == "" && !version.IsCassandra() {
		return c.NodeCQL(ctx)
	}

	host, _, _ := net.SplitHostPort(f.host) // empty without a port
	address := cmp.Or(f.cql, host, f.host)
	if _, _, err := net.SplitHostPort(address); err != nil {
		address = net.JoinHostPort(strings.Trim(address, "[]"), "9042")
	}
	credentials, err := c.GivenCQL(ctx, address)
	return cli.CQLAccess{Address: address, Credentials: credentials}, err
}

// connector returns a function that opens CQL connections with the given credentials, unless the --cql flags override
// them.
func (f *fromFlags) connector(
	c *cli.Context, credentials cli.Credentials,
) (_ func(context.Context, string) (*client.Conn, error), err error) {
	if f.certFile != "" {
		given := c.Access.TLS
		credentials = credentials.WithTLS(cli.TLSOptions{Enabled: true, CAFile: f.certFile, FlagName: "--cql-certfile",
			CertFile: given.CertFile, KeyFile: given.KeyFile, ServerName: given.ServerName})
	}
	if f.username != "" {
		password, err := c.ReadPassword(f.passwordFile, f.username)
		if err != nil {
			return nil, cli.Usagef("--cql-password-file: %v", err)
		}
		credentials = credentials.WithUser(f.username, password)
	}

	cfg := stress.Config{Username: credentials.Username, Password: credentials.Password}
	cfg.Dial, err = c.CQLDialer(credentials)
	return func(ctx context.Context, address string) (*client.Conn, error) {
		return stress.Connect(ctx, cfg, address)
	}, err
}

// write writes the need last, so that it never refers to a missing profile.
func (f *fromFlags) write(s *survey.Survey) error {
	if err := os.MkdirAll(f.dir, 0o750); err != nil {
		return err
	}
	for _, t := range s.Tables {
		if err := writeNew(filepath.Join(f.dir, t.File), t.Profile); err != nil {
			return err
		}
	}
	return writeNew(filepath.Join(f.dir, survey.NeedFile), s.Need())
}

// writeNew fails if the file exists.
func writeNew(name, text string) error {
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644) //nolint:gosec // it has no secrets
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

func printSurvey(w io.Writer, s *survey.Survey) {
	var rows [][]string
	for _, t := range s.Tables {
		row := []string{t.Name, bytesize.Format(int64(t.DiskBytes))}
		for _, n := range []float64{t.Rows, t.RowBytes, t.RowsPerPartition, t.Reads, t.RowsPerRead, t.Writes,
			t.RowsPerWrite} {
			row = append(row, fmt.Sprintf("%.0f", n))
		}
		rows = append(rows, row)
	}
	cli.WriteTable(w, []string{"Table", "One replica", "Rows", "Bytes/row", "Rows/partition", "Reads/s", "Rows/read",
		"Writes/s", "Rows/write"}, rows)
	list := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(w, "\n%s:\n", escape.Line(title))
		}
		for _, line := range lines {
			fmt.Fprintf(w, "- %s\n", escape.Line(line))
		}
	}
	list("Left out", s.LeftOut)
	list("Assumed", s.Assumptions)
	for _, t := range s.Tables {
		list("Assumed for "+t.Name, t.Assumptions)
	}
}

// nextSteps returns the instructions for sizing a need file. It reads the file as ctl size does, so that the suggested
// commands do not fail for having too few nodes or replicas.
func nextSteps(file string) (string, error) {
	data, err := textfile.Read(file)
	if err != nil {
		return "", cli.Error(err)
	}
	list, _ := tablesOf(data) // readNeed rejects an empty list
	tables, err := readNeed(file, list, false /* hasLog */)
	if err != nil {
		return "", err
	}

	var need sizing.Need
	nodes := 3
	for _, t := range tables {
		need.Tables = append(need.Tables, &t.Table)
		nodes = max(nodes, t.workload.Replicas)
	}

	unavailable := func(t *tableFlags) bool { return need.CheckAvailability(&t.Table, &t.workload) != nil }
	// Find the worst failure that all tables survive.
	for _, failure := range []sizing.Failure{sizing.ZoneFailure, sizing.NodeFailure, sizing.NoFailure} {
		need.Survive = failure
		if !slices.ContainsFunc(tables, unavailable) {
			break
		}
	}

	var warning, flags string
	if need.Survive != sizing.ZoneFailure {
		warning = "\nA table's replicas cannot survive the failure of a zone. Change them, or keep --survive below.\n"
		flags = " --survive " + string(need.Survive)
	}

	return fmt.Sprintf(
		"%s\nWrote the need and the profiles. Check them, and then measure them on a Helenus cluster:\n\n"+
			"    ctl up --nodes %d\n    ctl size %s%s\n\n"+
			"That assumes no skew, so it may find too large a cluster. For the real skew, give it the full query\n"+
			"logs of the nodes, and a Helenus cluster with a copy of the data:\n\n"+
			"    ctl size %[3]s logs/* -h COPY%[4]s\n",
		warning,
		nodes,
		escape.Shell(file),
		flags,
	), nil
}
