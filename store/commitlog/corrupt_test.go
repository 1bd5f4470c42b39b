package commitlog_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

// written creates a log of several segments, some recycled, with one record per group. If closed is set, it ends with a
// closing record.
func written(t *testing.T, closed bool) *vfstest.Mem {
	mem := vfstest.NewMem()
	l := open(t, mem, tiny(commitlog.Batch))
	var last commitlog.Position
	for i := range 60 {
		w := newWaiter()
		pos, err := l.Append([]commitlog.TableID{table(i % 2)}, w,
			fmt.Appendf(nil, "record %d %s", i, strings.Repeat("y", i*13%600)))
		must(t, err)
		must(t, w.wait())
		if i == 30 {
			must(t, l.DiscardSync(table(0), pos))
			must(t, l.DiscardSync(table(1), last))
		}
		last = pos
	}
	if l.Stats().Recycled == 0 {
		t.Fatal("no segment was recycled")
	}
	image := mem.CrashNone()
	must(t, l.Close())
	if closed {
		return mem
	}
	return image
}

// flip flips one bit.
func flip(t *testing.T, m *vfstest.Mem, name string, bit int64) {
	t.Helper()
	f, err := m.OpenReadWrite(name)
	must(t, err)
	var b [1]byte
	_, err = f.ReadAt(b[:], bit/8)
	must(t, err)
	b[0] ^= 1 << (bit % 8)
	_, err = f.WriteAt(b[:], bit/8)
	must(t, err)
	must(t, f.Close())
}

func payloads(all []got) string {
	var b strings.Builder
	for _, g := range all {
		fmt.Fprintf(&b, "%s %.14q\n", g.pos, g.payload)
	}
	return b.String()
}

// missing compares the replay of a corrupt log with that of the intact one and returns the number of lost records.
// Every delivered record must be correct and needed, and every lost one must be in a reported range.
func missing(want, all []got, stats commitlog.ReplayStats) (n int, err error) {
	for _, w := range want {
		if len(all) > 0 && all[0].pos == w.pos {
			if all[0].payload != w.payload || !slices.Equal(all[0].needed, w.needed) {
				return 0, fmt.Errorf("the record at %s is another one", w.pos)
			}
			all = all[1:]
			continue
		}
		n++
		named := slices.ContainsFunc(stats.Corruptions, func(d commitlog.Corruption) bool {
			return !d.Recovered && d.Segment == w.pos.Segment && d.From <= w.pos.Offset && w.pos.Offset < d.To
		})
		if !named {
			return 0, fmt.Errorf("the record at %s is missing, and only this is named: %v", w.pos, stats.Corruptions)
		}
	}
	if len(all) > 0 {
		return 0, fmt.Errorf("a record at %s that nobody needs", all[0].pos)
	}
	return n, nil
}

// TestEveryFlippedBit checks that a bit flip loses at most the affected record. The loss must be reported on the first
// replay only.
func TestEveryFlippedBit(t *testing.T) {
	testenv.NeedLong(t)
	for _, closed := range []bool{true, false} {
		t.Run(fmt.Sprintf("closed=%v", closed), func(t *testing.T) {
			mem, opts := written(t, closed), tiny(commitlog.Batch)
			_, want, _, err := scan(mem.Kill(), opts)
			must(t, err)
			names, err := mem.List(dir)
			must(t, err)
			rnd := rand.New(rand.NewPCG(7, 7))
			lost, harmless := 0, 0
			for _, name := range names {
				info, err := mem.Stat(dir + "/" + name)
				must(t, err)
				for bit := int64(0); bit < info.Size*8; bit += 1 + rnd.Int64N(400) {
					m := mem.Kill()
					flip(t, m, dir+"/"+name, bit)
					_, all, stats, err := scan(m, opts)
					if err != nil {
						t.Fatalf("%s bit %d: %v", name, bit, err)
					}
					n, err := missing(want, all, stats)
					if err != nil || n > 1 {
						t.Fatalf("%s bit %d: %d missing, %v", name, bit, n, err)
					}
					if n > 0 {
						lost++
					} else {
						harmless++
					}
				}
			}
			if lost < 80 || harmless < 80 {
				t.Fatalf("%d losses, %d harmless: the test tests nothing", lost, harmless)
			}
		})
	}
}

// scan replays and closes.
func scan(fsys vfs.FS, opts commitlog.Options) (*commitlog.Log, []got, commitlog.ReplayStats, error) {
	l, all, stats, err := replay(fsys, opts)
	if err == nil {
		err = l.Close()
	}
	return l, all, stats, err
}

// TestCorruptionIsReported corrupts whole regions and checks the report. The next start must report nothing and replay
// the same records.
func TestCorruptionIsReported(t *testing.T) {
	whole := written(t, false)
	_, want, _, err := scan(whole.Kill(), tiny(commitlog.Batch))
	must(t, err)
	oldest, newest := want[0].pos.Segment, want[len(want)-1].pos.Segment
	fileOf := files(t, whole)
	cases := []struct {
		name    string
		damage  func(m *vfstest.Mem)
		segment uint64
		from    uint32
		lost    int
		reason  string
	}{
		{"middle of an old segment", func(m *vfstest.Mem) {
			overwrite(t, m, fileOf[oldest+1], 1024, 512)
		}, oldest + 1, 1024, 1, "checksum"},
		{"end of an old segment", func(m *vfstest.Mem) {
			overwrite(t, m, fileOf[newest-1], 512, 3584)
		}, newest - 1, 512, 6, "checksum"},
		{"middle of the newest", func(m *vfstest.Mem) { overwrite(t, m, fileOf[newest], 512, 512) }, newest, 512, 1,
			"checksum"},
		{
			"header of an old one",
			func(m *vfstest.Mem) { overwrite(t, m, fileOf[oldest], 0, 64) },
			oldest,
			0,
			0,
			"header",
		},
		{
			"header of the newest",
			func(m *vfstest.Mem) { overwrite(t, m, fileOf[newest], 0, 64) },
			newest,
			0,
			0,
			"header",
		},
		{"bytes changed before they were summed up", func(m *vfstest.Mem) { resum(t, m, fileOf[oldest+1], 512, 100) },
			oldest + 1, 536, 1, "record checksum"},
		{"record size changed", func(m *vfstest.Mem) { resum(t, m, fileOf[oldest+1], 512, 26) }, oldest + 1, 536, 1,
			"size"},
		{"blocks swapped", func(m *vfstest.Mem) { swap(t, m, fileOf[newest-1], 1024, 1536) }, newest - 1, 1024, 2,
			"checksum"},
		{
			"file gone",
			func(m *vfstest.Mem) { must(t, m.Remove(fileOf[oldest+1])) },
			oldest + 1,
			0,
			3,
			"file is missing",
		},
		{"file empty", func(m *vfstest.Mem) { cut(t, m, fileOf[oldest+1], 0) }, oldest + 1, 0, 3, "no valid block"},
		{"newest empty", func(m *vfstest.Mem) { cut(t, m, fileOf[newest], 0) }, newest, 0, 3, "no valid block"},
		{"file cut", func(m *vfstest.Mem) { cut(t, m, fileOf[newest], 1024) }, newest, 1024, 2, "truncated"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			m := whole.Kill()
			c.damage(m)
			_, all, stats, err := scan(m, tiny(commitlog.Batch))
			must(t, err)
			n, err := missing(want, all, stats)
			if err != nil || n != c.lost || len(stats.Corruptions) == 0 {
				t.Fatalf("%d missing, %v: %v", n, err, stats.Corruptions)
			}
			if d := stats.Corruptions[0]; d.Segment != c.segment || d.From != c.from ||
				!strings.Contains(d.Reason, c.reason) {
				t.Fatalf("first corruption = %v, want segment %v, offset %v and reason %q",
					d, c.segment, c.from, c.reason)
			}
			_, again, stats, err := scan(m, tiny(commitlog.Batch))
			must(t, err)
			if payloads(again) != payloads(all) || len(stats.Corruptions) > 0 {
				t.Fatalf("the second start gives\n%swith %v, the first gave\n%s", payloads(again), stats.Corruptions,
					payloads(all))
			}
		})
	}
}

// TestReplayNeedsOperator checks that replay fails in the cases that an operator must resolve.
func TestReplayNeedsOperator(t *testing.T) {
	whole := written(t, false)
	_, all, _, err := scan(whole.Kill(), tiny(commitlog.Batch))
	must(t, err)
	fileOf := files(t, whole)
	first, last := fileOf[all[0].pos.Segment], fileOf[all[len(all)-1].pos.Segment]
	for name, damage := range map[string]func(m *vfstest.Mem){
		"another file": func(m *vfstest.Mem) {
			copyFile(t, m, first, dir+"/commitlog-00000077.log")
			must(t, m.Remove(dir+"/commitlog-catalog"))
		},
		"no catalog entry": func(m *vfstest.Mem) {
			overwrite(t, m, last, 0, 64)
			must(t, m.Remove(dir+"/commitlog-catalog"))
		},
	} {
		m := whole.Kill()
		damage(m)
		_, all, _, err := scan(m, tiny(commitlog.Batch))
		var bad *commitlog.CorruptError
		if !errors.As(err, &bad) || !strings.Contains(bad.Reason, name) || len(all) != 0 {
			t.Fatalf("%s: %v, %d records", name, err, len(all))
		}
	}
}

// TestLostMarkers checks that losing any one file does not resurrect discarded records.
func TestLostMarkers(t *testing.T) {
	for _, closed := range []bool{true, false} {
		whole := written(t, closed)
		_, want, _, err := scan(whole.Kill(), tiny(commitlog.Batch))
		must(t, err)
		names, err := whole.List(dir)
		must(t, err)
		for _, name := range names {
			info, err := whole.Stat(dir + "/" + name)
			must(t, err)
			for size := range info.Size / 512 {
				m := whole.Kill()
				cut(t, m, dir+"/"+name, int(size)*512)
				_, all, stats, err := scan(m, tiny(commitlog.Batch))
				if err == nil {
					_, err = missing(want, all, stats)
				}
				if err != nil {
					t.Fatalf("%s cut to %d: %v", name, size*512, err)
				}
			}
		}
	}
}

// TestManyRecordsInABlock checks that records outside a corrupt block survive. Only the last group is cut at the
// corruption, because it may be a torn write.
func TestManyRecordsInABlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := tiny(commitlog.Group)
		opts.GroupWindow = time.Millisecond
		mem := vfstest.NewMem()
		l := open(t, mem, opts)
		for i := range 50 {
			_, err := l.Append([]commitlog.TableID{table(1)}, nil, fmt.Appendf(nil, "record %d", i))
			must(t, err)
		}
		time.Sleep(2 * time.Millisecond)
		whole := mem.Kill()
		must(t, l.Close())
		_, want, _, err := scan(whole.Kill(), opts)
		must(t, err)
		for _, c := range []struct {
			block       int64
			least, most int
			unconfirmed bool
		}{{1, 12, 14, false}, {2, 12, 15, false}, {3, 22, 27, true}, {4, 8, 14, true}} {
			image := whole.Kill()
			overwrite(t, image, dir+"/commitlog-00000001.log", c.block*512, 512)
			for range 2 {
				_, all, stats, err := scan(image.Kill(), opts)
				must(t, err)
				n, err := missing(want, all, stats)
				must(t, err)
				if len(want) != 50 || n < c.least || n > c.most || len(stats.Corruptions) != 1 ||
					stats.Corruptions[0].Unconfirmed != c.unconfirmed {
					t.Fatalf("block %d: %d of %d missing: %v", c.block, n, len(want), stats.Corruptions)
				}
			}
		}
	})
}

// files returns the file of each live segment.
func files(t *testing.T, m *vfstest.Mem) map[uint64]string {
	t.Helper()
	names, err := m.List(dir)
	must(t, err)
	out := map[uint64]string{}
	for _, n := range names {
		if !strings.HasSuffix(n, ".log") {
			continue
		}
		data, err := vfs.ReadFile(m, dir+"/"+n, 1<<20)
		must(t, err)
		out[uint64(data[12])|uint64(data[13])<<8] = dir + "/" + n
	}
	return out
}

func overwrite(t *testing.T, m *vfstest.Mem, name string, off int64, size int) {
	t.Helper()
	f, err := m.OpenReadWrite(name)
	must(t, err)
	_, err = f.WriteAt([]byte(strings.Repeat("?", size)), off)
	must(t, err)
	must(t, f.Close())
}

// resum modifies a block or header and fixes up its checksum.
func resum(t *testing.T, m *vfstest.Mem, name string, off int, at ...int) {
	t.Helper()
	data, err := vfs.ReadFile(m, name, 1<<20)
	must(t, err)
	b := data[off : off+512]
	for _, i := range at {
		b[i] ^= 0xff
		if off == 0 && len(at) > 1 {
			b[i] = 0
		}
	}
	end := 64
	if off > 0 {
		end = 24 + int(binary.LittleEndian.Uint16(b[20:]))
	}
	binary.LittleEndian.PutUint32(b, crc32.Checksum(b[4:end], crc32.MakeTable(crc32.Castagnoli)))
	must(t, vfs.WriteFile(m, name, data))
}

func swap(t *testing.T, m *vfstest.Mem, name string, a, b int) {
	t.Helper()
	data, err := vfs.ReadFile(m, name, 1<<20)
	must(t, err)
	for i := range 512 {
		data[a+i], data[b+i] = data[b+i], data[a+i]
	}
	must(t, vfs.WriteFile(m, name, data))
}

func copyFile(t *testing.T, m *vfstest.Mem, from, to string) {
	t.Helper()
	data, err := vfs.ReadFile(m, from, 1<<20)
	must(t, err)
	must(t, vfs.WriteFile(m, to, data))
}

func cut(t *testing.T, m *vfstest.Mem, name string, size int) {
	t.Helper()
	data, err := vfs.ReadFile(m, name, 1<<20)
	must(t, err)
	must(t, vfs.WriteFile(m, name, data[:size]))
}

// TestReadErrorIsNotTornTail checks that an I/O error is not mistaken for the end of the log.
func TestReadErrorIsNotTornTail(t *testing.T) {
	mem := written(t, false)
	reads := 0
	count := vfstest.NewFaulty(mem.Kill(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpRead {
			reads++
		}
		return vfstest.Fault{}
	})
	_, _, _, err := replay(count, tiny(commitlog.Batch))
	must(t, err)
	for bad := range reads {
		n := 0
		faulty := vfstest.NewFaulty(mem.Kill(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind != vfstest.OpRead {
				return vfstest.Fault{}
			}
			n++
			if n == bad+1 {
				return vfstest.Fault{Err: errDisk}
			}
			return vfstest.Fault{}
		})
		if _, _, _, err := replay(faulty, tiny(commitlog.Batch)); !errors.Is(err, errDisk) {
			t.Fatalf("read %d of %d failed, replay says %v", bad, reads, err)
		}
	}
}

var errDisk = errors.New("disk on fire")
