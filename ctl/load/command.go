package load

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
	"helenus/internal/pause"
	"helenus/internal/vfs"
)

// Module returns the command load.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicSSTables, cli.Define("load DIR...",
			"Send SSTables from this machine to their replicas, like sstableloader",
			"ctl load /backup/shop/orders-ba1026fefd6511f1a38ba3a53c094b19/snapshots/weekly\n"+
				"ctl load --keyspace shop --table orders --throttle-mib 50 node1/ node2/ node3/", loadCmd(c)))
	}}
}

const (
	// ParallelMax is the number of concurrent uploads that a node accepts.
	ParallelMax = 16
	// DefaultPieceBytes is the Loader.PieceBytes of the commands.
	DefaultPieceBytes = 1 << 30
)

func loadCmd(c *cli.Context) *cobra.Command {
	l := &Loader{FS: vfs.NewReal(), PieceBytes: DefaultPieceBytes}
	var throttleMiB uint32
	cmd := &cobra.Command{
		Long: `The last two elements of each directory's path name the keyspace and the table, which must exist.
A table ID and a final snapshots/NAME or backups are ignored. The node at --host passes the
data on, and all replicas must be up. To resume an interrupted load, run the same command again.`,
		RunE: func(cmd *cobra.Command, dirs []string) (err error) {
			if len(dirs) == 0 || l.Parallel < 1 || l.Parallel > ParallelMax {
				return cli.Usagef("load requires at least one directory, and a --parallel from 1 to %d", ParallelMax)
			}
			for i := range dirs {
				dirs[i], err = filepath.Abs(dirs[i])
				if err != nil {
					return cli.Error(err)
				}
			}

			if home := c.Getenv("HOME"); home != "" || c.Getenv("XDG_CACHE_HOME") != "" {
				l.JournalDir = filepath.Join(cmp.Or(c.Getenv("XDG_CACHE_HOME"), filepath.Join(home, ".cache")),
					"helenus")
			}
			l.Node = c.AnyNode()
			l.BytesPerSec = int64(throttleMiB) << 20
			l.Warnings = c.Err
			return run(cmd.Context(), c, l, dirs)
		},
	}

	f := cmd.Flags()
	f.StringVarP(&l.Keyspace, "keyspace", "k", "", "Keyspace to load into (default: from the path)")
	f.StringVar(&l.Table, "table", "", "Table to load into (default: from the path)")
	f.Uint32Var(&throttleMiB, "throttle-mib", 0, "Limit the upload to this many MiB per second (default: no limit)")
	f.IntVar(&l.Parallel, "parallel", 4, "Number of concurrent uploads")
	f.StringVar(&l.TempDir, "temp-dir", "",
		"Directory for SSTables that are being converted (default: $TMPDIR or /tmp)")
	f.BoolVar(&l.BringBackDeleted, "bring-back-deleted", false, cli.BringBackDeletedHelp)
	return cmd
}

// run performs a load, shows its progress and prints its result.
func run(ctx context.Context, c *cli.Context, l *Loader, dirs []string) error {
	if err := l.Prepare(ctx, dirs); err != nil {
		return err
	}
	began := time.Now()
	watching, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { watch(watching, c, l, began) })
	err := l.Run(ctx)
	stop()
	watcher.Wait()
	p := l.Progress()
	if err != nil {
		if l.Incomplete() {
			fmt.Fprintln(c.Err, "The load is incomplete.", howToResume(err), "Until then the "+
				"table may purge no tombstones; to abandon the load, run ctl endload KEYSPACE TABLE.")
		}
		return err
	}
	return c.Print(p, func(w io.Writer) {
		fmt.Fprintf(w, "Loaded %s from %d SSTable(s) in %s.\n", bytesize.Format(p.Total), p.SSTables,
			time.Since(began).Round(100*time.Millisecond))
		if p.Resumed > 0 {
			fmt.Fprintf(w, "An earlier run had already loaded %s of that.\n", bytesize.Format(p.Resumed))
		}
	})
}

// watch prints the progress until ctx is done. In a terminal it overwrites one line.
func watch(ctx context.Context, c *cli.Context, l *Loader, began time.Time) {
	interval, end := 10*time.Second, "\n"
	if c.Interactive() {
		const clearLine = "\x1b[K"
		interval, end = time.Second, clearLine+"\r"
		defer fmt.Fprint(escape.Raw(c.Err), clearLine)
	}
	for pause.For(ctx, interval) {
		p := l.Progress()
		line := fmt.Sprintf("Sent %s of %s", bytesize.Format(p.Resumed+p.Sent), bytesize.Format(p.Total))
		if rate := float64(p.Sent) / time.Since(began).Seconds(); rate >= 1 {
			line += fmt.Sprintf(" at %s/s, ETA %s", bytesize.Format(int64(rate)),
				time.Duration(float64(p.Total-p.Resumed-p.Sent)/rate)*time.Second)
		}
		fmt.Fprint(escape.Raw(c.Err), line, end)
	}
}

// howToResume returns the remedy for the error that has stopped a load.
func howToResume(err error) string {
	if report.KindOf(err) != report.Invalid {
		return "Run the same command again to resume it."
	}
	return "A node has refused an SSTable, so correct the cause before you run the command again. If the table lacks " +
		"a column of the files, create it from the snapshot's schema.cql, or ADD that column and then DROP it."
}
