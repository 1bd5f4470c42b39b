package diagnose

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

const (
	// concurrency bounds the nodes that are collected from at once.
	concurrency = 16
	// probeTimeout is how long a node has for its first response. A hung node would otherwise use up the deadline of
	// every operation in turn.
	probeTimeout = 10 * time.Second
	// entryBytes is set aside for each file: for its tar header and padding, or for its line in the manifest.
	entryBytes = 2 << 10
	// reasonBytesMax keeps a line of the manifest below entryBytes.
	reasonBytesMax = 500
)

// item is a file of a bundle.
type item struct {
	name  string
	fetch func(context.Context, operation.Node) ([]byte, error)
	// sampled means that fetch takes the whole --duration. Such items are fetched at the same time.
	sampled bool
}

// encoded returns the item that has the response to an operation with an empty request.
func encoded[Request, Response any](
	name string, o operation.Operation[Request, Response], encode func(Response) ([]byte, error),
) item {
	return item{name: name, fetch: func(ctx context.Context, n operation.Node) ([]byte, error) {
		var empty Request
		response, err := ask(ctx, n, o, empty)
		if err != nil {
			return nil, err
		}
		return encode(response)
	}}
}

func asJSON[Request, Response any](o operation.Operation[Request, Response]) item {
	return encoded(o.Spec.Name+".json", o, func(r Response) ([]byte, error) { return redactedJSON(r) })
}

// clusterItems and nodeItems list the contents of a bundle, the most valuable first. Before adding a report, read the
// comment in redact.go.
func clusterItems() []item {
	return []item{
		encoded("doctor.json", operation.Doctor, redactedDiagnosis),
		asJSON(operation.DescribeCluster),
		asJSON(operation.Movement),
		asJSON(operation.RepairStatus),
		asJSON(operation.Ring),
	}
}

func nodeItems(sampling time.Duration) []item {
	items := []item{
		asJSON(operation.Version), asJSON(operation.Settings), encoded("log.txt", operation.Logs, redactedLog),
		encoded("events.json", operation.Events, redactedEvents), asJSON(operation.Host), asJSON(operation.Info),
		asJSON(operation.Status), asJSON(operation.Metadata), asJSON(operation.Jobs), asJSON(operation.TPStats),
		asJSON(operation.NetStats), asJSON(operation.CompactionStats), asJSON(operation.ListPendingHints),
		asJSON(operation.GossipInfo), asJSON(operation.Metrics), asJSON(operation.History),
		asJSON(operation.TableStats),
	}
	if sampling == 0 {
		return items
	}
	for _, kind := range operation.PprofKinds() {
		items = append(items, item{name: kind + ".pprof", sampled: kind != "heap" && kind != "goroutine",
			fetch: func(ctx context.Context, n operation.Node) ([]byte, error) {
				return profile(ctx, n, kind, sampling)
			}})
	}
	return items
}

// source is a directory of a bundle.
type source struct {
	dir   string
	node  operation.Node
	items []item
}

func bundleCmd(c *cli.Context) *cobra.Command {
	var selection cli.Selection
	var duration time.Duration
	var noProfiles bool
	var limitMiB int32
	cmd := &cobra.Command{
		Long: `The archive is meant to be attached to a bug report. Passwords, keys, join tokens, statements
and row data are removed. It does have addresses, paths, and the names of keyspaces, tables and roles.

If a node or a report is missing, the archive is still written, manifest.json says why, and
the exit code is 2.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkDuration(duration); err != nil {
				return err
			}
			if noProfiles {
				duration = 0
			}
			sources, err := findSources(cmd.Context(), c, &selection, nodeItems(duration))
			if err != nil {
				return err
			}
			b := &bundle{shareBytes: int64(limitMiB) << 20 / int64(len(sources)), started: time.Now().UTC()}
			if b.shareBytes < 2*entryBytes*int64(len(nodeItems(duration))) {
				return cli.Usagef("--max-mib %d is too small for %s; raise it, or select fewer with --dc or --rack",
					limitMiB, count(len(sources)-1, "node"))
			}
			out, err := create(args, "helenus-bundle", ".tar.gz", func(w io.Writer) error {
				fmt.Fprintf(c.Err, "Collecting from %s...\n", count(len(sources)-1, "node"))
				return b.write(cmd.Context(), w, sources)
			})
			if err != nil {
				return err
			}
			out.Missing = b.missing
			err = c.Print(out, func(w io.Writer) {
				fmt.Fprintf(w, "Wrote %s (%s).\n", out.File, bytesize.Format(out.Bytes))
				for _, m := range out.Missing {
					fmt.Fprintln(w, "Missing", m)
				}
			})
			if err == nil && len(out.Missing) > 0 {
				return cli.Exit(cli.ExitFailure, nil)
			}
			return err
		},
	}
	f := cmd.Flags()
	f.DurationVar(&duration, "duration", 10*time.Second, "How long to sample the cpu, mutex and block profiles")
	f.BoolVar(&noProfiles, "no-profiles", false, "Omit the profiles, which need the access level operate")
	f.Int32Var(&limitMiB, "max-mib", 256, "Limit the archive to this many MiB before compression")
	f.StringSliceVar(&selection.Datacenters, "dc", nil, "Collect only from the nodes in these datacenters")
	f.StringSliceVar(&selection.Racks, "rack", nil, "Collect only from the nodes in these racks")
	return cmd
}

// findSources returns the directory of the cluster-wide reports, and one for each selected node.
func findSources(ctx context.Context, c *cli.Context, selection *cli.Selection, items []item) ([]source, error) {
	gateway := c.AnyNode()
	sources := []source{{"cluster", gateway, clusterItems()}}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	members, err := selection.Members(ctx, gateway)
	switch kind := report.KindOf(err); {
	case kind == report.Overloaded || kind == report.Conflict:
		// The node is not a member, and its log says why.
		return append(sources, source{"nodes/" + c.Host, gateway, items}), nil
	case errors.Is(err, context.DeadlineExceeded):
		return nil, cli.Errorf("%s did not respond in time; name another node with --host", c.Address())
	}
	for _, m := range members {
		// Nodes can share an address: on different ports, or while one replaces the other.
		name := fmt.Sprintf("%s-%.8s", strings.ReplaceAll(m.Address, ":", "_"), m.HostID)
		dir := "nodes/" + url.PathEscape(name) // a node must not choose where the archive is unpacked
		sources = append(sources, source{dir, cli.Member(gateway, m.HostID), items})
	}
	return sources, err
}

// bundle writes an archive. Each source gets an equal share of its size, so that one node cannot displace the others.
type bundle struct {
	shareBytes int64
	started    time.Time

	mu      sync.Mutex // guards the fields below, and is held while the archive is written to
	archive *tar.Writer
	missing []string
}

// manifest is the last file of an archive.
type manifest struct {
	Started time.Time `json:"started"`
	Missing []string  `json:"missing"`
}

func (b *bundle) write(ctx context.Context, w io.Writer, sources []source) error {
	compressed := gzip.NewWriter(w)
	b.archive = tar.NewWriter(compressed)
	b.missing = []string{}
	g, collecting := errgroup.WithContext(ctx)
	g.SetLimit(concurrency)
	for _, s := range sources {
		g.Go(func() error { return b.collect(collecting, s) })
	}
	if err := cmp.Or(g.Wait(), ctx.Err()); err != nil {
		return err
	}
	slices.Sort(b.missing)
	text, err := redactedJSON(manifest{b.started, b.missing})
	if err == nil {
		err = b.add("manifest.json", text)
	}
	return cmp.Or(err, b.archive.Close(), compressed.Close())
}

// collect adds the files of one source. It fails only if the archive cannot be written.
func (b *bundle) collect(ctx context.Context, s source) error {
	probing, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if _, err := ask(probing, s.node, operation.Version, report.Empty{}); err != nil {
		b.miss(s.dir, err)
		return nil
	}

	type result struct {
		data []byte
		err  error
	}
	sampled := map[string]chan result{}
	var sampling sync.WaitGroup
	defer sampling.Wait()
	ctx, cancel = context.WithCancel(ctx)
	defer cancel()
	for _, it := range s.items {
		if it.sampled {
			done := make(chan result, 1)
			sampled[it.name] = done
			sampling.Go(func() {
				data, err := it.fetch(ctx, s.node)
				done <- result{data, err}
			})
		}
	}

	// Reserve one extra entry for the manifest's own header and for the end of the archive.
	left := b.shareBytes - entryBytes*int64(len(s.items)+1)
	for _, it := range s.items {
		var r result
		if it.sampled {
			r = <-sampled[it.name]
		} else {
			r.data, r.err = it.fetch(ctx, s.node)
		}
		if size := int64(len(r.data)); r.err == nil && size > left {
			r.err = fmt.Errorf("its %s do not fit; raise --max-mib", bytesize.Format(size))
		}
		if r.err != nil {
			b.miss(s.dir+"/"+it.name, r.err)
			continue
		}

		left -= int64(len(r.data))
		if err := b.add(s.dir+"/"+it.name, r.data); err != nil {
			return err
		}
	}
	return nil
}

func (b *bundle) add(name string, data []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	err := b.archive.WriteHeader(&tar.Header{Name: "helenus-bundle/" + name, Size: int64(len(data)), Mode: 0o600,
		ModTime: b.started.Truncate(time.Second)})
	if err == nil {
		_, err = b.archive.Write(data)
	}
	return err
}

func (b *bundle) miss(name string, why error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.missing = append(b.missing, fmt.Sprintf("%s: %.*s", name, reasonBytesMax, why))
}
