package store

import (
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/sstable"
)

// belowLevel5 is a cluster whose SSTables have only a number as their name.
type belowLevel5 struct{ Standalone }

func (belowLevel5) Level() meta.Level { return meta.Level5 - 1 }

func openWithRandomNumbers(t *testing.T, mem *vfstest.Mem, def *schema.Table, epoch, seed uint64) *Store {
	return openWithRandomNames(t, mem, def, epoch, seed, belowLevel5{})
}

func openWithRandomNames(
	t *testing.T, mem *vfstest.Mem, def *schema.Table, epoch, seed uint64, cluster Cluster,
) *Store {
	o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(seed, 0)))
	withAutoSnapshot(&o)
	o.Log = slog.New(slog.DiscardHandler)
	o.numbersFromOne = false
	o.Cluster = cluster
	s, err := Open(o, schemaOf(def), epoch)
	must(t, err)
	return s
}

func flushOneSSTable(t *testing.T, s *Store, def *schema.Table) sstable.Descriptor {
	before, err := s.table(def.ID).acquireFiles(anyFile)
	must(t, err)
	defer s.table(def.ID).releaseFiles(before)
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	after, err := s.table(def.ID).acquireFiles(anyFile)
	must(t, err)
	defer s.table(def.ID).releaseFiles(after)
	return withoutFiles(after, before)[0].Descriptor()
}

// A start with another node's SSTable in the directory must not make this node use that node's next names.
func TestForeignSSTableDoesNotMoveSequence(t *testing.T) {
	def := definition(t, 0, 0)
	dir, same := tableDir("data/ks", def), 0
	for seed := range uint64(10) {
		memA, memB := vfstest.NewMem(), vfstest.NewMem()
		a, b := openWithRandomNumbers(t, memA, def, 1, 2*seed), openWithRandomNumbers(t, memB, def, 1, 2*seed+1)
		flushOneSSTable(t, a, def)
		must(t, a.Close())
		flushOneSSTable(t, b, def)
		for _, name := range everyFile(t, memB, dir) {
			data, err := vfs.ReadFile(memB, name, 1<<20)
			must(t, err)
			must(t, vfs.WriteFile(memA, name, data))
		}
		a = openWithRandomNumbers(t, memA, def, 1, 1000+seed)
		if flushOneSSTable(t, a, def) == flushOneSSTable(t, b, def) {
			same++
		}
		must(t, a.Close())
		must(t, b.Close())
	}
	if same > 0 {
		t.Errorf("in %d of 10 pairs, both nodes gave their next SSTable the same name", same)
	}
}

// Two copies of a volume continue the same sequence. An SSTable of one must not overwrite a live one of the other.
func TestClonedVolumeUsesOtherNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // both flush at the same time
		def, mem := definition(t, 0, 0), vfstest.NewMem()
		s := openWithRandomNumbers(t, mem, def, 1, 1)
		old := flushOneSSTable(t, s, def)
		must(t, s.Close())
		first, _ := old.ID.Sequence()

		var names []sstable.Descriptor
		for seed, disk := range []*vfstest.Mem{mem.Kill(), mem.Kill()} {
			s := openWithRandomNames(t, disk, def, 1, uint64(2+seed), Standalone{})
			d := flushOneSSTable(t, s, def)
			must(t, s.Close())
			if n, ok := d.ID.Sequence(); !ok || n != first+1 {
				t.Errorf("%s does not follow %s", d, old)
			}
			names = append(names, d)

			s = openWithRandomNames(t, disk, def, 1, 9, Standalone{})
			if got := len(s.table(def.ID).version.Load().files); got != 2 || len(s.Losses()) > 0 {
				t.Errorf("after a restart, the table has %d SSTables and the losses %v", got, s.Losses())
			}
			must(t, s.Close())
		}
		if names[0] == names[1] {
			t.Errorf("both copies have written %s", names[0])
		}
	})
}
