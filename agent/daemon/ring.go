package daemon

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"

	"helenus/agent/backup/inventory"
	"helenus/internal/bucket"
	"helenus/internal/textfile"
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
	inventory.Request
	url bucket.URL
}

// printRing implements "helenus-agent ring".
func printRing(ctx context.Context, out io.Writer, args []string) error {
	var q ringRequest
	if err := q.parse(args); err != nil {
		return err
	}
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

func (r *ringRequest) parse(args []string) error {
	f := flag.NewFlagSet("helenus-agent ring", flag.ContinueOnError)
	f.Func("to", "The restore point, as a `time` in RFC 3339 (default latest)", r.setTime)
	keyFiles := []string{}
	f.Func("key", "Read the private key of an encrypted backup from this `file` (repeatable)", func(name string) error {
		keyFiles = append(keyFiles, name)
		return nil
	})
	f.Func("datacenters", "Require only the datacenters with these `names` to be backed up", func(names string) error {
		r.Query.Datacenters = strings.Split(names, ",")
		return nil
	})
	f.IntVar(&r.History, "history", 0, "Read the history with this `number`, if the backup has several")
	f.BoolVar(&r.Ansible, "ansible", false, "Print the hosts of an Ansible inventory instead of flags")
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
