// Package inventory lists the nodes of a backup with their tokens and racks, in the forms that init, join and the
// Ansible role accept. It reads only the bucket, because it is needed before the first node of a new cluster starts.
package inventory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"helenus/agent/backup/chain"
	"helenus/internal/bucket"
	"helenus/internal/escape"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Request selects a restore point, and the form of its description.
type Request struct {
	Query   chain.Query
	History int    // 0 for the only one that Query can mean
	Keys    string // the private keys of an encrypted backup
	Ansible bool   // an Ansible inventory instead of flags
}

// Describe returns the ring of the restore point. The text and the error are safe to print on a terminal.
func (r *Request) Describe(ctx context.Context, b bucket.Bucket) (string, error) {
	s, second, err := r.read(ctx, b)
	if errors.Is(err, bucket.ErrNoKey) {
		return "", errors.New("the backup is encrypted; pass its private key with --key FILE")
	}
	if err != nil { // it can have names from the bucket
		return "", errors.New(escape.Line(err.Error()))
	}

	text, err := Format(s, r.Ansible)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("# The ring of cluster %q at %s\n%s", s.ClusterName, chain.FormatTime(second), text), nil
}

// read returns the metadata and the Unix second of the restore point that ctl restore would choose.
func (r *Request) read(ctx context.Context, b bucket.Bucket) (*meta.State, int64, error) {
	keys, err := bucket.ParseKeys(r.Keys)
	if err != nil {
		return nil, 0, err
	}

	catalog, err := chain.Open(ctx, b)
	if err != nil {
		return nil, 0, err
	}
	catalog, err = catalog.ChooseHistory(ctx, r.History, r.Query, chain.Viewer{})
	if err != nil {
		return nil, 0, err
	}
	plan, err := catalog.Plan(ctx, r.Query)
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

// Format describes the nodes that own tokens, by datacenter and address.
func Format(s *meta.State, ansible bool) (string, error) {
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
