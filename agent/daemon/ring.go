package daemon

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"helenus/agent/backup/chain"
	"helenus/internal/bucket"
	"helenus/internal/escape"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

const ringUsage = `Print the datacenter, rack and tokens of each node of a backup, as flags for init and join.

A restore is cheapest on a cluster with the same ring. The command reads only the bucket, with this
host's credentials, and needs no running node.

Usage:
  helenus-agent ring URL [flags]

Examples:
  helenus-agent ring s3://acme-backups/shop --key backup.key
  helenus-agent ring file:///mnt/backup --to 2026-03-01T14:30:00Z --ansible

Flags:
`

// ringRequest is a command line of "helenus-agent ring".
type ringRequest struct {
	url     bucket.URL
	query   chain.Query
	history int
	keys    string
	ansible bool
}

// PrintRing implements "helenus-agent ring". args are the arguments after the command's name.
func PrintRing(
	ctx context.Context, out io.Writer, open func(context.Context, bucket.URL) (bucket.Bucket, error), args []string,
) error {
	var q ringRequest
	if err := q.parse(args); err != nil {
		return err
	}
	b, err := open(ctx, q.url)
	if err != nil {
		return err
	}

	s, second, err := q.read(ctx, b)
	if errors.Is(err, bucket.ErrNoKey) {
		return fmt.Errorf("read the ring at %s: the backup is encrypted; pass its private key with --key FILE", q.url)
	}
	if err != nil { // it can have names from the bucket
		return fmt.Errorf("read the ring at %s: %s", q.url, escape.Line(err.Error()))
	}

	text, err := formatRing(s, q.ansible)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "# The ring of cluster %q at %s\n%s", s.ClusterName, chain.FormatTime(second), text)
	return err
}

func (q *ringRequest) parse(args []string) error {
	f := flag.NewFlagSet("helenus-agent ring", flag.ContinueOnError)
	f.Func("to", "The restore point, as a `time` in RFC 3339 (default latest)", q.setTime)
	keyFiles := []string{}
	f.Func("key", "Read the private key of an encrypted backup from this `file` (repeatable)", func(name string) error {
		keyFiles = append(keyFiles, name)
		return nil
	})
	f.Func("datacenters", "Require only the datacenters with these `names` to be backed up", func(names string) error {
		q.query.Datacenters = strings.Split(names, ",")
		return nil
	})
	f.IntVar(&q.history, "history", 0, "Read the history with this `number`, if the backup has several")
	f.BoolVar(&q.ansible, "ansible", false, "Print the hosts of an Ansible inventory instead of flags")
	f.Usage = func() {
		fmt.Fprint(f.Output(), ringUsage)
		f.PrintDefaults()
	}

	values, err := parseInterspersed(f, args)
	if err != nil {
		return err
	}
	if len(values) != 1 {
		return errors.New("expected the URL of one backup; see helenus-agent ring --help")
	}

	for _, name := range keyFiles {
		text, err := os.ReadFile(name)
		if err != nil { // without the name, in case that is the key itself
			return fmt.Errorf("--key needs a readable file: %w", errors.Unwrap(err))
		}
		q.keys += string(text) + "\n"
	}
	q.url, err = bucket.ParseURL(values[0])
	return err
}

func (q *ringRequest) setTime(text string) error {
	if text == "latest" {
		q.query.Time = 0
		return nil
	}

	t, err := time.Parse(time.RFC3339, text)
	if err != nil || t.Unix() <= 0 {
		return errors.New("expected latest, or a time such as 2026-03-01T14:30:00Z")
	}
	q.query.Time = t.Unix()
	return nil
}

// read returns the metadata and the Unix second of the restore point that ctl restore would choose.
func (q *ringRequest) read(ctx context.Context, b bucket.Bucket) (*meta.State, int64, error) {
	keys, err := bucket.ParseKeys(q.keys)
	if err != nil {
		return nil, 0, err
	}

	catalog, err := chain.Open(ctx, b)
	if err != nil {
		return nil, 0, err
	}
	catalog, err = catalog.ChooseHistory(ctx, q.history, q.query, chain.Viewer{})
	if err != nil {
		return nil, 0, err
	}
	plan, err := catalog.Plan(ctx, q.query)
	if err != nil {
		return nil, 0, err
	}

	s, err := catalog.State(ctx, plan.Point, keys)
	return s, plan.Point.Time, err
}

// The text for one node. The arguments are its address, datacenter and rack, the partitioner, and the number and the
// list of its tokens. join would otherwise copy num_tokens from a node that may have another number.
const (
	nodeAsFlags = "\n# %s\n--dc %s --rack %s --set partitioner=%s --set num_tokens=%d --set initial_token=%s\n"
	nodeAsHost  = `    %q:
      helenus_datacenter: %q
      helenus_rack: %q
      helenus_partitioner: %s
      helenus_tokens: %[6]q
`
)

// plainName matches the names that mean nothing to a terminal, and that Ansible does not run as a template.
var plainName = regexp.MustCompile(`^[\pL\pN_ .:/@+-]+$`)

// formatRing describes the nodes that own tokens, by datacenter and address.
func formatRing(s *meta.State, ansible bool) (string, error) {
	nodes := slices.SortedFunc(slices.Values(s.Topology.Nodes()), func(a, b *ring.Node) int {
		return cmp.Or(cmp.Compare(a.Datacenter, b.Datacenter), a.Endpoint.Compare(b.Endpoint))
	})
	nodes = slices.DeleteFunc(nodes, func(n *ring.Node) bool { return len(n.Tokens) == 0 })

	var out strings.Builder
	if ansible {
		out.WriteString("helenus:\n  hosts:\n")
	}
	for _, n := range nodes {
		// Whoever can write to the bucket chooses these names, and the output is run as root.
		address := n.Endpoint.Addr().WithZone("").String()
		datacenter, rack := string(n.Datacenter), string(n.Rack)
		if !plainName.MatchString(datacenter) || !plainName.MatchString(rack) {
			return "", fmt.Errorf("node %s has datacenter %q and rack %q, which are not safe in a command; check who "+
				"can write to the bucket, or restore onto new tokens", address, datacenter, rack)
		}

		var tokens []string
		for _, t := range n.Tokens {
			tokens = append(tokens, s.Partitioner.Format(t))
		}

		format := nodeAsHost
		if !ansible {
			format = nodeAsFlags
			datacenter, rack = escape.Shell(datacenter), escape.Shell(rack)
		}
		fmt.Fprintf(&out, format, address, datacenter, rack, s.Partitioner.Name(), len(tokens),
			strings.Join(tokens, ","))
	}
	return out.String(), nil
}
