// Package sstabletool implements ctl sstable, whose commands work on SSTable files without a node.
//
// They need no schema either, because an SSTable's serialization header has the types of all its columns. They never
// change the files that they are given, so it is safe to run them on the data directory of a running node.
package sstabletool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/budget"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// Module returns the command sstable.
func Module() cli.Module { return moduleOn(vfs.NewReal()) }

func moduleOn(fsys vfs.FS) cli.Module {
	return cli.Module{RewriteArgs: rewriteArgs, Commands: func(c *cli.Context) []*cobra.Command {
		x := &tool{Context: c, fs: fsys}
		return cli.InTopic(cli.TopicSSTables, cli.Define("sstable",
			"Inspect, verify and repair SSTable files without a node", "ctl sstable dump nb-1-big-Data.db",
			cli.Parent(
				cli.Define("dump FILE", "Print the contents of an SSTable as JSON, like sstabledump",
					"ctl sstable dump nb-1-big-Data.db\nctl sstable dump nb-1-big-Data.db -k alice -d", x.dumpCmd()),
				cli.Define("metadata PATH...", "Print the statistics of SSTables, like sstablemetadata",
					"ctl sstable metadata nb-1-big-Data.db", x.metadataCmd()),
				cli.Define("partitions PATH...",
					"Find large partitions and those with many tombstones, like sstablepartitions",
					"ctl sstable partitions --min-size 100MiB -r /var/lib/helenus/data/shop", x.partitionsCmd()),
				cli.Define("verify PATH...", "Check SSTables for corruption, like sstableverify",
					"ctl sstable verify -r /backup/shop", x.verifyCmd()),
				cli.Define("scrub PATH...", "Copy the readable data of corrupt SSTables to new ones, like sstablescrub",
					"ctl sstable scrub --to /tmp/shop/orders /backup/shop/orders", x.scrubCmd()),
				cli.Define("expired-blockers PATH...",
					"List the SSTables that keep expired ones from being dropped, like sstableexpiredblockers",
					"ctl sstable expired-blockers --gc-grace-seconds 3600 /backup/shop/events", x.blockersCmd()),
			)))
	}}
}

// rewriteArgs translates the syntax of Cassandra's tools that pflag lacks: several keys after one -k or -x that follows
// the path, and the options -o and -u of sstablepartitions, which are global flags in ctl.
func rewriteArgs(args []string) []string {
	if len(args) < 3 || args[0] != "sstable" {
		return args
	}
	if args[1] != "dump" && args[1] != "partitions" {
		return args
	}
	numeric := map[string]string{"-o": "--min-tombstones", "-u": "--current-timestamp"}
	out := slices.Clone(args[:2])
	keyFlag := ""
	for i := 2; i < len(args); i++ {
		arg := args[i]
		switch hasValue := i+1 < len(args); {
		case (arg == "-k" || arg == "-x") && hasValue && !strings.HasPrefix(args[2], "-"):
			keyFlag, i = arg, i+1
			out = append(out, arg, args[i])
		case keyFlag != "" && (!strings.HasPrefix(arg, "-") || isNumber(arg)):
			out = append(out, keyFlag, arg)
		case args[1] == "partitions" && numeric[arg] != "" && hasValue && isNumber(args[i+1]):
			keyFlag = ""
			out = append(out, numeric[arg])
		default:
			keyFlag = ""
			out = append(out, arg)
		}
	}
	return out
}

func isNumber(text string) bool {
	_, err := strconv.ParseInt(text, 10, 64)
	return err == nil
}

// tool is the state of one command line.
type tool struct {
	*cli.Context
	fs vfs.FS
	// These flags say which subdirectories are searched for SSTables.
	recursive, snapshots, backups bool
}

func (tl *tool) addSearchFlags(cmd *cobra.Command) *cobra.Command {
	f := cmd.Flags()
	f.BoolVarP(&tl.recursive, "recursive", "r", false, "Search subdirectories too, except snapshots and backups")
	f.BoolVarP(&tl.snapshots, "snapshots", "s", false, "Search snapshots too (implies --recursive)")
	f.BoolVarP(&tl.backups, "backups", "b", false, "Search incremental backups too (implies --recursive)")
	return cmd
}

// find returns the SSTables that some paths name. A path is a directory, or any file of an SSTable.
func (tl *tool) find(paths []string) (out []transfer.Location, err error) {
	if len(paths) == 0 {
		return nil, cli.Usagef("name at least one SSTable file or directory")
	}
	seen := map[transfer.Location]bool{} // a wildcard matches several files of each SSTable
	for _, path := range paths {
		found, err := tl.findAt(filepath.Clean(path))
		if err != nil {
			return nil, cli.Errorf("cannot read %s: %w", path, err)
		}
		for _, at := range found {
			if !seen[at] {
				seen[at], out = true, append(out, at)
			}
		}
	}
	if len(out) == 0 {
		return nil, cli.Errorf("found no SSTables; name *-Data.db files or the directories that contain them")
	}
	return out, nil
}

func (tl *tool) findAt(path string) ([]transfer.Location, error) {
	info, err := tl.fs.Stat(path)
	if err != nil {
		return nil, err
	}

	if !info.IsDir {
		d, _, ok := sstable.ParseFile(filepath.Base(path))
		if !ok {
			return nil, cmp.Or(sstable.CheckName(filepath.Base(path)),
				errors.New("not the name of an SSTable file, such as nb-1-big-Data.db"))
		}
		return []transfer.Location{{Dir: filepath.Dir(path), Descriptor: d}}, nil
	}

	out, err := transfer.List(tl.fs, path)
	descends := tl.recursive || tl.snapshots || tl.backups
	if err != nil || !descends {
		return out, err
	}

	names, err := tl.fs.List(path)
	for _, name := range names {
		unwanted := (name == "snapshots" && !tl.snapshots) || (name == "backups" && !tl.backups)
		// Cassandra keeps secondary indexes in hidden directories. Their SSTables are not ordered by token.
		if unwanted || name[0] == '.' {
			continue
		}

		below := filepath.Join(path, name)
		if info, err := tl.fs.Stat(below); err == nil && info.IsDir {
			more, err := tl.findAt(below)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			out = append(out, more...)
		}
	}
	return out, err
}

func dataPath(at transfer.Location) string {
	return filepath.Join(at.Dir, at.Descriptor.File(sstable.Data))
}

// with calls fn with an SSTable that is open for reading.
func (tl *tool) with(at transfer.Location, fn func(*sstable.Table) error) error {
	return tl.withOptions(sstable.OpenOptions{Dir: at.Dir, Descriptor: at.Descriptor, Unverified: true}, fn)
}

// cacheBytes suffices for the blocks of the small components that one scan uses. Scans do not cache rows.
const cacheBytes = 4 << 20

func (tl *tool) withOptions(o sstable.OpenOptions, fn func(*sstable.Table) error) error {
	o.FS, o.Cache = tl.fs, cache.New(budget.New("sstable", cacheBytes))
	o.Limits.ValueBytes = sstable.ToolValueBytesMax
	defer o.Cache.Close()
	t, err := sstable.Open(o)
	if err == nil {
		err = errors.Join(fn(t), t.Unref())
	}
	lacks := func(c sstable.Component) bool {
		_, err := tl.fs.Stat(filepath.Join(o.Dir, o.Descriptor.File(c)))
		return err != nil
	}
	// An SSTable has one of these files. If it was copied without either, compressed rows look like corrupt ones.
	if errors.Is(err, sstable.ErrCorrupt) && lacks(sstable.CompressionInfo) && lacks(sstable.CRC) {
		return fmt.Errorf("%w; if the SSTable is compressed, its %s is missing", err, sstable.CompressionInfo)
	}
	return err
}

// result is what a command has found out about one SSTable.
type result interface{ print(w io.Writer) }

// failure takes the place of a result in JSON and YAML.
type failure struct {
	Path  string `json:"path"`
	Error string `json:"error"`
}

// forEach calls do for the SSTables that paths name, and prints the results. An SSTable that fails does not keep the
// others from being processed, but the command then fails too.
func (tl *tool) forEach(ctx context.Context, paths []string, do func(transfer.Location) (result, error)) error {
	found, err := tl.find(paths)
	if err != nil {
		return err
	}
	var all []any
	failed := 0
	for _, at := range found {
		r, err := do(at)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			printf(tl.Err, "ctl: %s: %v\n", dataPath(at), err)
			all = append(all, failure{dataPath(at), err.Error()})
			failed = failed + 1
		case tl.Output == "text":
			r.print(tl.Out)
		default:
			all = append(all, r)
		}
	}
	if err := tl.Print(all, func(io.Writer) {}); err != nil || failed == 0 {
		return err
	}
	return cli.Errorf("%d of %d SSTables failed", failed, len(found))
}

// printf is fmt.Fprintf for values from an SSTable, whose line breaks could forge lines.
func printf(w io.Writer, format string, args ...any) {
	for i, arg := range args {
		if text := fmt.Sprint(arg); strings.Contains(text, "\n") {
			args[i] = cli.SingleLine(text)
		}
	}
	fmt.Fprintf(w, format, args...)
}
