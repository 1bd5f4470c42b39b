package diagnose

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// written is the result of a command that writes a file.
type written struct {
	File    string   `json:"file"`
	Bytes   int64    `json:"bytes"`
	Missing []string `json:"missing,omitempty"` // what a bundle lacks, and why
}

func pprofCmd(c *cli.Context) *cobra.Command {
	var duration time.Duration
	var member string
	cmd := &cobra.Command{
		Long: `KIND is one of:
  cpu        where the node spends CPU time, sampled for --duration
  heap       what holds memory on the Go heap, which excludes memtables and the block cache
  mutex      which locks make goroutines wait, sampled for --duration
  block      where goroutines wait for locks and channels, sampled for --duration
  goroutine  what all goroutines are doing now

A profile has stack traces and counts, but no row data.`,
		ValidArgs: operation.PprofKinds(),
		Args:      cli.MaxArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || !slices.Contains(operation.PprofKinds(), args[0]) {
				return cli.Usagef("name the kind of profile: %s", strings.Join(operation.PprofKinds(), ", "))
			}
			if err := checkDuration(duration); err != nil {
				return err
			}
			n := c.Node()
			if member != "" {
				n = cli.Member(n, member)
			}
			out, err := create(args[1:], args[0], ".pprof", func(w io.Writer) error {
				data, err := profile(cmd.Context(), n, args[0], duration)
				if err == nil {
					_, err = w.Write(data)
				}
				return err
			})
			if err != nil {
				return err
			}
			return c.Print(out, func(w io.Writer) {
				fmt.Fprintf(w, "Wrote %s (%s). To view it: go tool pprof -top %[1]s\n", out.File,
					bytesize.Format(out.Bytes))
			})
		},
	}
	cmd.Flags().DurationVar(&duration, "duration", 30*time.Second, "How long to sample a cpu, mutex or block profile")
	cmd.Flags().StringVar(&member, "node", "", "Profile the member with this `address` or host ID, through --host")
	return cmd
}

func checkDuration(d time.Duration) error {
	if d < time.Second || d > operation.PprofSecondsMax*time.Second || d%time.Second != 0 {
		return cli.Usagef("--duration %s: use whole seconds from 1s to %ds", d, operation.PprofSecondsMax)
	}
	return nil
}

func profile(ctx context.Context, n operation.Node, kind string, d time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, d+time.Minute)
	defer cancel()
	p, err := ask(ctx, n, operation.Pprof, report.PprofRequest{Kind: kind, Seconds: int(d / time.Second)})
	if err != nil {
		return nil, err
	}
	return base64.StdEncoding.DecodeString(p.Profile)
}

// create writes a new file that only its owner can read. Its name is the argument in args, or else has the current time
// between prefix and suffix. The file is created first, so that a bad name is reported before any waiting, and it is
// removed if write fails.
func create(args []string, prefix, suffix string, write func(io.Writer) error) (written, error) {
	name := prefix + time.Now().UTC().Format("-20060102-150405") + suffix
	if len(args) > 0 {
		name = args[0]
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return written{}, cli.Errorf("%w; name another file", err)
	}
	out := written{File: name}
	if err = write(f); err == nil {
		out.Bytes, err = f.Seek(0, io.SeekCurrent)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return written{}, errors.Join(err, os.Remove(name))
	}
	return out, nil
}
