package sstabletool

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"helenus/store/sstable"
	"helenus/store/transfer"
)

// verified is an SSTable without corruption.
type verified struct {
	Path       string `json:"path"`
	Partitions int64  `json:"partitions"`
}

func (v *verified) print(w io.Writer) {
	printf(w, "%s: OK, %d partitions\n", v.Path, v.Partitions)
}

func (tl *tool) verifyCmd() *cobra.Command {
	var extended bool
	cmd := &cobra.Command{
		Long: `It checks all files of each SSTable against their checksums. Cassandra has checksums only for some files, so
its SSTables are always verified as with --extended. The exit code is 1 if any SSTable is corrupt.`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			return tl.forEach(cmd.Context(), paths, func(at transfer.Location) (result, error) {
				r := &verified{Path: dataPath(at)}
				return r, tl.with(at, func(t *sstable.Table) error {
					r.Partitions = t.Keys()
					if err := t.Verify(extended); err != nil || len(t.Rebuilt()) == 0 {
						return err
					}
					return fmt.Errorf("%v missing or corrupt; no data is lost, and ctl sstable scrub rebuilds it",
						t.Rebuilt())
				})
			})
		},
	}
	cmd.Flags().BoolVarP(&extended, "extended", "e", false,
		"Also decode every row, and compare the data with the index and the bloom filter")
	return tl.addSearchFlags(cmd)
}
