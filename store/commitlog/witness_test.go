package commitlog_test

import (
	"errors"
	"math/rand/v2"
	"testing"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

func witnessed() commitlog.Options {
	o := tiny(commitlog.Batch)
	o.Witness = "witness"
	return o
}

// certainLosses opens a log and counts the corruptions that a crash cannot explain.
func certainLosses(t *testing.T, m *vfstest.Mem) (n int) {
	t.Helper()
	l, _, stats, err := replay(m, witnessed())
	must(t, err)
	must(t, l.Close())
	for _, d := range stats.Corruptions {
		if !d.Unconfirmed && !d.Recovered {
			n++
		}
	}
	return n
}

// TestWipedLog checks that a deleted log is reported once, and that a power failure never causes that report.
func TestWipedLog(t *testing.T) {
	mem, r := vfstest.NewMem(), rand.New(rand.NewPCG(1, 1))
	var cuts []*vfstest.Mem
	l := open(
		t,
		vfstest.NewTraced(mem, nil, func(vfstest.Op) { cuts = append(cuts, mem.Crash(r), mem.Kill()) }),
		witnessed(),
	)
	pos, err := l.Append([]commitlog.TableID{table(1), table(2)}, nil, []byte("row"))
	must(t, err)
	must(t, l.DiscardSync(table(1), pos))
	killed := mem.Kill()
	must(t, l.Close())
	for i, m := range cuts {
		if certainLosses(t, m) > 0 {
			t.Errorf("a false alarm after crash %d", i)
		}
	}
	names, err := killed.List(dir)
	must(t, err)
	for _, how := range []string{"removed", "emptied", "zeroed behind the header"} {
		m := killed.Kill()
		for _, name := range names {
			path := dir + "/" + name
			switch {
			case how == "removed":
				must(t, m.Remove(path))
			case how == "emptied":
				must(t, vfs.WriteFile(m, path, nil))
			case name != "commitlog-catalog":
				b, err := vfs.ReadFile(m, path, 1<<20)
				must(t, err)
				clear(b[witnessed().BlockSize:])
				must(t, vfs.WriteFile(m, path, b))
			}
		}
		if first, second := certainLosses(t, m), certainLosses(t, m); first != 1 || second != 0 {
			t.Errorf("%s: %d losses at the first start, %d at the second", how, first, second)
		}
	}
}

// TestRolledBackLog replaces the log, but not its witness, with an earlier copy.
func TestRolledBackLog(t *testing.T) {
	mem := vfstest.NewMem()
	l := open(t, mem, witnessed())
	write := func() commitlog.Position {
		pos, err := l.Append([]commitlog.TableID{table(1)}, nil, []byte("row"))
		must(t, err)
		must(t, l.SyncAndWait())
		must(t, l.Witness())
		return pos
	}
	first := write()
	old := mem.Kill()
	rolledBack := func() *vfstest.Mem {
		witness, err := vfs.ReadFile(mem, witnessed().Witness, 1<<10)
		must(t, err)
		m := old.Kill()
		must(t, vfs.WriteFile(m, witnessed().Witness, witness))
		return m
	}
	if certainLosses(t, rolledBack()) > 0 {
		t.Error("a false alarm for a log that is current")
	}
	write()
	m := rolledBack()
	if first, second := certainLosses(t, m), certainLosses(t, m); first != 1 || second != 0 {
		t.Errorf("%d losses at the first start, %d at the second", first, second)
	}

	for write().Segment == first.Segment {
	}
	must(t, l.Close())
	m = rolledBack()
	if _, _, _, err := replay(m, witnessed()); !errors.Is(err, commitlog.ErrRolledBack) {
		t.Fatalf("the replay of a log without its later segments returns %v", err)
	}
	accepted, accepting := m.Kill(), witnessed()
	accepting.AcceptRollback = true
	restored, records, stats, err := replay(accepted, accepting)
	must(t, err)
	must(t, restored.Close())
	if len(records) != 1 || len(stats.Corruptions) != 1 || certainLosses(t, accepted) != 0 {
		t.Errorf("with AcceptRollback: the records %v, and the losses %v", records, stats.Corruptions)
	}
	uncataloged := m.Kill()
	must(t, uncataloged.Remove(dir+"/commitlog-catalog"))
	if first, second := certainLosses(t, uncataloged), certainLosses(t, uncataloged); first != 1 || second != 0 {
		t.Errorf("without a catalog: %d losses at the first start, %d at the second", first, second)
	}
	must(t, vfs.RemoveAll(m, dir))
	if first, second := certainLosses(t, m), certainLosses(t, m); first != 1 || second != 0 {
		t.Errorf("emptied: %d losses at the first start, %d at the second", first, second)
	}
}
