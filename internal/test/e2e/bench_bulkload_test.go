//go:build linux

package e2e

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"helenus/stress/preset"

	"golang.org/x/sys/unix"
)

// TestBenchBulkLoad compares ctl load with sstableloader, on three nodes that each get all rows. -mib is the
// uncompressed size of the data. Without Checksums.db, the SSTables look like Cassandra's, which ctl verifies in full.
func TestBenchBulkLoad(t *testing.T) {
	benchWanted(t)
	data := writeFiles(t, movedTable(cmp.Or(*mibFlag, 512)))
	helenusRing := func(b *bench) *server { return newHelenusRing(b, "Helenus", helenusPeriodic, nil) }
	for _, one := range []struct {
		name      string
		checksums bool
		launch    func(b *bench) *server
	}{
		{"Helenus", true, helenusRing},
		{"Helenus with Cassandra's SSTables", false, helenusRing},
		{"Cassandra", false, func(b *bench) *server {
			return newCassandra(b.t, "Cassandra", b.size.heap, cassandraPeriodic, 3)
		}},
	} {
		t.Run(one.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), data.Keyspace, data.Name)
			files, _ := filepath.Glob(filepath.Join(data.dir, "*-big-*"))
			err := os.MkdirAll(dir, 0o700)
			for _, file := range files {
				if one.checksums || (!strings.HasSuffix(file, "Checksums.db") && !strings.HasSuffix(file, "TOC.txt")) {
					err = cmp.Or(err, os.Link(file, filepath.Join(dir, filepath.Base(file))))
				}
			}
			if err != nil {
				t.Fatal(err)
			}
			b := newRingBench(t)
			s := one.launch(b)
			b.setup(s, workload(data.Table, preset.Sequential, preset.Insert))
			b.setup(s, awake())
			b.agree(s)
			unix.Sync()
			// The loader is this process or its child, whose time counts once it has exited.
			nodes := s.cpu()
			loader := processCPU(t, os.Getpid())
			began := time.Now()
			s.bulkLoad(dir)
			t.Logf("%d MiB in %.1f s; CPU time of the loader %.1f s, and of the nodes %.1f s", dirBytes(t, dir)>>20,
				time.Since(began).Seconds(), (processCPU(t, os.Getpid()) - loader).Seconds(),
				(s.cpu() - nodes).Seconds())
		})
	}
}
