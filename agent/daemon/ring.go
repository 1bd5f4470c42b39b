package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/agent/backup/inventory"
	"helenus/internal/bucket"
	"helenus/internal/textfile"
)

// ringRequest is a command line of "helenus-agent ring".
type ringRequest struct {
	inventory.Request
	url      bucket.URL
	keyFiles []string
}

func ringCommand() *cobra.Command {
	cmd := define("ring URL", "Print the datacenter, rack and tokens of each node of a backup", `
They are printed as flags for init and join, because a restore is cheapest on a cluster with the
same ring. The command reads only the bucket, with this host's credentials, and needs no running
node.`, `
  helenus-agent ring s3://acme-backups/shop --key backup.key
  helenus-agent ring file:///mnt/backup --to 2026-03-01T14:30:00Z --ansible`)

	var q ringRequest
	q.addFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := q.parse(args); err != nil {
			return err
		}
		return printRing(cmd.Context(), cmd.OutOrStdout(), &q)
	}
	return cmd
}

// printRing implements "helenus-agent ring".
func printRing(ctx context.Context, out io.Writer, q *ringRequest) error {
	b, err := bucketOpener("")(ctx, q.url)
	if err != nil {
		return err
	}

	text, err := q.Describe(ctx, b)
	if err != nil {
		return fmt.Errorf("read the ring at %s: %w", q.url, err)
	}
	_, err = io.WriteString(out, text)
	return err
}

func (r *ringRequest) addFlags(f *pflag.FlagSet) {
	f.Func("to", "The restore point, as a `time` in RFC 3339 (default latest)", r.setTime)
	f.StringArrayVar(
		&r.keyFiles,
		"key",
		nil,
		"Read the private key of an encrypted backup from this `file` (repeatable)",
	)
	f.Func("datacenters", "Require only the datacenters with these `names` to be backed up", func(names string) error {
		r.Query.Datacenters = strings.Split(names, ",")
		return nil
	})
	f.IntVar(&r.History, "history", 0, "Read the history with this `number`, if the backup has several")
	f.BoolVar(&r.Ansible, "ansible", false, "Print the hosts of an Ansible inventory instead of flags")
}

// parse completes r from the arguments, once the flags are set.
func (r *ringRequest) parse(values []string) (err error) {
	if len(values) != 1 {
		return errors.New("expected the URL of one backup; see helenus-agent ring --help")
	}

	for _, name := range r.keyFiles {
		text, err := textfile.Read(name)
		if err != nil { // without the name, in case that is the key itself
			return fmt.Errorf("--key needs a readable file: %w", errors.Unwrap(err))
		}
		r.Keys += string(text) + "\n"
	}
	r.url, err = bucket.ParseURL(values[0])
	return err
}

func (r *ringRequest) setTime(text string) error {
	if text == "latest" {
		r.Query.Time = 0
		return nil
	}

	t, err := time.Parse(time.RFC3339, text)
	if err != nil || t.Unix() <= 0 {
		return errors.New("expected latest, or a time such as 2026-03-01T14:30:00Z")
	}
	r.Query.Time = t.Unix()
	return nil
}
