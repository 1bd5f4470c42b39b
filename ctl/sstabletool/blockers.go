package sstabletool

import (
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/compact"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// blockersReport says which SSTables keep expired ones on disk.
type blockersReport struct {
	GCGraceSeconds int64     `json:"gc_grace_seconds"`
	SSTables       int       `json:"sstables"`
	Blockers       []blocker `json:"blockers"` // the SSTables that block the most come first
}

type blocker struct {
	timeSpan
	Blocks       []timeSpan `json:"blocks"`
	BlockedBytes int64      `json:"blocked_bytes"`
}

// timeSpan is an SSTable with the range of its timestamps.
type timeSpan struct {
	Path         string `json:"path"`
	MinTimestamp int64  `json:"min_timestamp"`
	MaxTimestamp int64  `json:"max_timestamp"`
}

func (s timeSpan) String() string {
	return fmt.Sprintf("%s (minTS = %d, maxTS = %d)", s.Path, s.MinTimestamp, s.MaxTimestamp)
}

func (tl *tool) blockersCmd() *cobra.Command {
	var grace uint32
	cmd := &cobra.Command{
		Long: `Name all SSTables of one table on one node. An SSTable whose data has all expired is dropped only if no
overlapping SSTable has older data, which its tombstones might delete.`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			found, err := tl.find(paths)
			if err != nil {
				return err
			}
			r := &blockersReport{GCGraceSeconds: int64(grace), SSTables: len(found), Blockers: []blocker{}}
			if grace == 0 && !cmd.Flags().Changed("gc-grace-seconds") {
				r.GCGraceSeconds = gcGraceIn(tl.fs, found[0].Dir)
			}
			if err := r.fill(tl, found); err != nil {
				return err
			}
			return tl.Print(r, r.print)
		},
	}
	cmd.Flags().Uint32VarP(&grace, "gc-grace-seconds", "g", 0,
		"The table's gc_grace_seconds (default: from a snapshot's schema.cql, otherwise 864000)")
	return cmd
}

var gcGraceOption = regexp.MustCompile(`(?m)^\s*AND gc_grace_seconds = (\d{1,10})\b`)

// gcGraceIn returns the gc_grace_seconds of a snapshot, or the default if dir is no snapshot.
func gcGraceIn(fsys vfs.FS, dir string) int64 {
	text, _ := vfs.ReadFile(fsys, filepath.Join(dir, "schema.cql"), 16<<20)
	if match := gcGraceOption.FindSubmatch(text); match != nil {
		seconds, _ := strconv.ParseInt(string(match[1]), 10, 64)
		return seconds
	}
	return int64(schema.DefaultOptions().GCGraceSeconds)
}

func (r *blockersReport) fill(x *tool, found []transfer.Location) error {
	state := compact.State{Now: time.Now().Unix(), MemtableMinTimestamp: compact.NoMemtable}
	gcBefore := token.Times{Plus: state.Now - r.GCGraceSeconds}

	var infos []compact.Info
	byID := map[sstable.Descriptor]*blocker{}
	for i, at := range found {
		err := x.with(at, func(t *sstable.Table) error {
			info := compact.InfoOf(t, gcBefore)
			// The names of SSTables are unique only within a directory.
			info.ID.ID, state.Compare = sstable.SequenceID(uint64(i)), t.Partitioner().CompareTie
			infos = append(infos, info)
			byID[info.ID] = &blocker{timeSpan: timeSpan{dataPath(at), info.MinTimestamp, info.MaxTimestamp}}
			return nil
		})
		if err != nil {
			return cli.Errorf("cannot read %s: %w", dataPath(at), err)
		}
	}

	for _, blocked := range compact.ExpiryBlockers(infos, state, compact.Options{}) {
		for _, id := range blocked.By {
			b := byID[id]
			b.Blocks = append(b.Blocks, byID[blocked.ID].timeSpan)
			b.BlockedBytes = b.BlockedBytes + blocked.Bytes
		}
	}

	for i := range infos {
		if b := byID[infos[i].ID]; len(b.Blocks) > 0 {
			r.Blockers = append(r.Blockers, *b)
		}
	}
	slices.SortStableFunc(r.Blockers, func(a, b blocker) int { return len(b.Blocks) - len(a.Blocks) })
	return nil
}

func (r *blockersReport) print(w io.Writer) {
	if len(r.Blockers) == 0 {
		printf(w, "None of the %d SSTables blocks an expired one, with gc_grace_seconds = %d.\n", r.SSTables,
			r.GCGraceSeconds)
	}
	for _, b := range r.Blockers {
		printf(w, "%v blocks %d expired sstables from getting dropped (%s):\n", b.timeSpan, len(b.Blocks),
			bytesize.Format(b.BlockedBytes))
		for _, blocked := range b.Blocks {
			printf(w, "  %v\n", blocked)
		}
	}
}
