package sstabletool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/cql/types"
	"helenus/store/compact"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// scrubbed describes what has become of one SSTable.
type scrubbed struct {
	Path       string              `json:"path"`
	Outputs    []string            `json:"outputs"`
	Corruption string              `json:"corruption,omitempty"` // why the rows were rewritten
	Rebuilt    []sstable.Component `json:"rebuilt,omitempty"`
	Partitions int64               `json:"partitions"` // in the outputs
	Lost       int64               `json:"lost_partitions"`
	LostKeys   []string            `json:"lost_keys,omitempty"` // the first matchesMax of the keys that are known
}

func (s *scrubbed) print(w io.Writer) {
	switch {
	case s.Corruption != "":
		printf(w, "%s: corrupt: %s\n  Recovered %d partitions and lost %d\n", s.Path, s.Corruption, s.Partitions,
			s.Lost)
	case len(s.Rebuilt) > 0:
		printf(w, "%s: rebuilt %v; no data was lost\n", s.Path, s.Rebuilt)
	default:
		printf(w, "%s: OK\n", s.Path)
	}
	for _, key := range s.LostKeys {
		printf(w, "  Lost partition '%s'\n", key)
	}
	for _, path := range s.Outputs {
		printf(w, "  Wrote %s\n", path)
	}
}

// scrubber writes the outputs of scrub to a directory.
type scrubber struct {
	*tool
	dir    string
	lastID uint64
}

func (tl *tool) scrubCmd() *cobra.Command {
	s := &scrubber{tool: tl}
	cmd := &cobra.Command{
		Long: `Name the SSTables of one table. They are not changed: the directory at --to receives an intact replacement
for each, ready for ctl import or ctl load. Intact files are hard-linked if possible. A partition with any corrupt
part is dropped, including its tombstones, so repair the table afterwards.`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			if s.dir == "" {
				return cli.Usagef("scrub requires --to, an empty or new directory for the repaired SSTables")
			}
			if names, _ := tl.fs.List(s.dir); len(names) > 0 {
				return cli.Errorf("%s is not empty; give --to an empty or new directory", s.dir)
			}
			return tl.forEach(cmd.Context(), paths, func(at transfer.Location) (result, error) {
				return s.scrub(cmd.Context(), at)
			})
		},
	}
	cmd.Flags().StringVar(&s.dir, "to", "", "Write the repaired SSTables to this empty or new directory")
	return cmd
}

func (s *scrubber) newID() sstable.ID {
	s.lastID++
	return sstable.SequenceID(s.lastID)
}

// scrub treats a copy of an SSTable as a node would. Opening the copy rebuilds the components that can be derived from
// others. The rows are rewritten only if that is not enough.
func (s *scrubber) scrub(ctx context.Context, from transfer.Location) (*scrubbed, error) {
	r := &scrubbed{Path: dataPath(from), Outputs: []string{}}
	to := transfer.Location{Dir: s.dir, Descriptor: from.Descriptor}
	to.Descriptor.ID = s.newID()
	if err := s.fs.MkdirAll(s.dir); err != nil {
		return nil, err
	}

	err := transfer.Link(s.fs, from, to, false)
	if err == nil {
		// An SSTable of another version is not repaired in place. Its conversion needs neither summary nor filter.
		o := sstable.OpenOptions{Dir: to.Dir, Descriptor: to.Descriptor, ReadOnly: !to.Descriptor.Version.Native()}
		err = s.withOptions(o, func(t *sstable.Table) error {
			r.Partitions = t.Keys()
			if !o.ReadOnly {
				r.Rebuilt = t.Rebuilt()
			}
			return t.Verify(true)
		})
	}

	switch {
	case err == nil:
		r.Outputs = append(r.Outputs, dataPath(to))
	case errors.Is(err, sstable.ErrCorrupt):
		r.Corruption = err.Error()
		err = s.with(to, func(t *sstable.Table) error { return s.salvage(ctx, t, r) })
	}

	if err != nil {
		_ = transfer.Remove(s.fs, to) // the copy may be incomplete, and the first error matters more
	}
	return r, err
}

// salvage replaces t with its readable partitions.
func (s *scrubber) salvage(ctx context.Context, t *sstable.Table, r *scrubbed) error {
	def := *t.Schema()
	def.Options.Compression, def.Options.BloomFilterFPChance = t.Compression(), t.Meta().FilterChance
	r.Partitions = 0
	job := &compact.Job{FS: s.fs, Dir: s.dir, Table: &def, Partitioner: t.Partitioner(), Inputs: []*sstable.Table{t},
		NewID: s.newID, HostID: t.Meta().HostID, TxnID: types.TimeUUIDFromMicros(time.Now().UnixMicro(), [8]byte{}),
		Appended: func(sstable.WrittenPartition) { r.Partitions++ }}
	done, err := compact.Scrub(ctx, job, nil, func(key []byte, _ error) error {
		if key != nil && len(r.LostKeys) < matchesMax {
			r.LostKeys = append(r.LostKeys, def.FormatKey(key))
		}
		return nil
	})
	if err != nil {
		return err
	}
	done.Retire()
	if r.Partitions == 0 {
		return fmt.Errorf("no partition could be recovered: %s", r.Corruption)
	}
	r.Lost = max(0, t.Keys()-r.Partitions)
	for _, d := range done.New {
		r.Outputs = append(r.Outputs, dataPath(transfer.Location{Dir: s.dir, Descriptor: d}))
	}
	return nil
}
