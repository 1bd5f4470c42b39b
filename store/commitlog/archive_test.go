package commitlog_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

// tap is a log with archiving on, together with its clock and an archiver's position.
type tap struct {
	*commitlog.Log
	t      *testing.T
	mem    *vfstest.Mem
	opts   commitlog.Options
	second atomic.Int64
	jumps  atomic.Uint32
	after  commitlog.Position
}

func newTap(t *testing.T, mode commitlog.Mode) *tap {
	p := &tap{t: t, mem: vfstest.NewMem(), opts: tiny(mode)}
	p.second.Store(100)
	p.opts.Witness, p.opts.ArchiveBytes = "witness", 1<<20
	p.opts.Second = func() (int64, uint32) { return p.second.Load(), p.jumps.Load() }
	return p
}

// eachMode runs a test in virtual time for each sync mode, with a log whose first gap has been read.
func eachMode(t *testing.T, test func(t *testing.T, p *tap)) {
	for _, mode := range []commitlog.Mode{commitlog.Group, commitlog.Batch, commitlog.Periodic} {
		t.Run(mode.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTap(t, mode)
				p.Log = open(t, p.mem, p.opts)
				defer func() { _ = p.Close() }()
				p.want("gap @100")
				test(t, p)
			})
		})
	}
}

// restart cuts the power, lets change modify the disk, and opens the log again.
func (p *tap) restart(change ...func()) {
	image := p.mem.CrashNone()
	_ = p.Close() // it may be stalled
	p.mem = image
	for _, f := range change {
		f()
	}
	p.Log = open(p.t, p.mem, p.opts)
}

// put appends a record of at least size bytes and waits for its acknowledgement.
func (p *tap) put(text string, size int) error {
	w := newWaiter()
	if _, err := p.Append([]commitlog.TableID{table(1)}, w, fmt.Appendf(nil, "%-*s", size, text)); err != nil {
		return err
	}
	return w.wait()
}

// fill writes one segment for each text, and discards them, so that only the archive needs them.
func (p *tap) fill(texts ...string) {
	for _, text := range texts {
		must(p.t, p.put(text, 2400))
		must(p.t, p.DiscardSync(table(1), p.Appended()))
	}
}

// read seals the log and returns what is new. It stops after every record if stepwise is set. A time mark that repeats
// the previous one is left out.
func (p *tap) read(stepwise bool) (out []string) {
	end, _, err := p.Seal()
	must(p.t, err)
	stop, mark := errors.New("stop"), ""
	for err = stop; errors.Is(err, stop); {
		err = p.Read(p.after, end, func(a *commitlog.Archived) error {
			text := strings.TrimSpace(string(a.Payload))
			switch a.Kind {
			case commitlog.Gap:
				out, mark = append(out, "gap"), ""
			case commitlog.Mark:
				if text = fmt.Sprint("@", a.Second); text != mark {
					out, mark = append(out, text), text
				}
			case commitlog.Note:
				out = append(out, "note:"+text)
			case commitlog.Mutation:
				out = append(out, text)
			}
			p.after = a.Pos
			if stepwise {
				return stop
			}
			return nil
		})
	}
	must(p.t, err)
	if p.after != end {
		p.t.Fatalf("reading ended at %s, want %s", p.after, end)
	}
	return out
}

// want checks what is new in the archive, and that an archiver which resumes after every record sees the same.
func (p *tap) want(text string) {
	p.t.Helper()
	from := p.after
	for _, stepwise := range []bool{false, true} {
		p.after = from
		if got := strings.Join(p.read(stepwise), " "); got != text {
			p.t.Fatalf("stepwise %t: got %q, want %q", stepwise, got, text)
		}
	}
	p.Archived(p.after)
}

func TestArchiveDatesRecords(t *testing.T) {
	eachMode(t, func(t *testing.T, p *tap) {
		p.second.Add(1)
		must(t, errors.Join(p.put("a", 0), p.put("b", 1300)))
		p.second.Add(2)
		_, err := p.AppendNote(fmt.Appendf(nil, "%-*s", p.MaxPayload(), "n"))
		must(t, errors.Join(err, p.put("c", 0)))
		p.want("@101 a b @103 note:n c")

		p.second.Add(60)
		p.jumps.Add(1)
		must(t, p.put("d", 0))
		p.want("gap @163 d")
		p.restart()
		if got := p.LastSecond(); got != 163 {
			t.Errorf("the last second is %d after a restart", got)
		}
		p.want("@163")
		p.second.Store(150)
		p.restart()
		p.want("gap @150")
	})
}

func TestArchiveDeliversOnlyDurableRecords(t *testing.T) {
	p := newTap(t, commitlog.Periodic)
	p.opts.Period = time.Hour
	p.Log = open(t, p.mem, p.opts)
	defer p.Close()
	p.want("gap @100")
	must(t, p.put("a", 0))
	must(t, p.Read(p.after, p.Appended(), func(a *commitlog.Archived) error { return fmt.Errorf("got %v", a) }))
}

func TestArchiveRetainsSegments(t *testing.T) {
	eachMode(t, func(t *testing.T, p *tap) {
		p.fill("a", "b", "c", "d", "e", "f")
		if live, kept := p.TotalSize(), p.RetainedBytes(); live > 2*4096 || kept < 4*4096 {
			t.Errorf("%d live and %d retained bytes", live, kept)
		}
		for range 2 {
			p.restart(func() {
				l, records, _, err := replay(p.mem.Kill(), p.opts)
				must(t, errors.Join(err, l.Close()))
				if len(records) > 0 {
					t.Errorf("%d retained records were replayed", len(records))
				}
			})
		}
		p.Archived(commitlog.Position{Segment: 1000}) // of another log
		p.want("a b c d e f @100")
		if n := p.RetainedBytes(); n != 0 {
			t.Errorf("%d bytes are retained after Archived", n)
		}

		must(t, p.SetArchiveBytes(2*4096))
		p.fill("g", "h", "i", "j", "k")
		p.second.Add(1)
		p.fill("l")
		if n := p.RetainedBytes(); n != 2*4096 {
			t.Errorf("%d bytes are retained, want the limit", n)
		}
		p.want("gap @101 l")
	})
}

func TestArchiveGaps(t *testing.T) {
	each := func(p *tap, suffix string, f func(path string)) {
		names, err := p.mem.List(dir)
		must(p.t, err)
		for _, name := range names {
			if strings.HasSuffix(name, suffix) {
				f(dir + "/" + name)
			}
		}
	}
	for name, cause := range map[string]func(p *tap){
		"switched off": func(p *tap) {
			must(p.t, errors.Join(p.SetArchiveBytes(0), p.put("unseen", 0), p.SetArchiveBytes(1<<20)))
		},
		"switched off without writes": func(p *tap) {
			must(p.t, p.SetArchiveBytes(0))
			p.restart()
		},
		"started without archiving": func(p *tap) {
			p.opts.ArchiveBytes = 0
			p.restart()
			p.opts.ArchiveBytes = 1 << 20
			p.restart()
		},
		"failed note": func(p *tap) {
			if _, err := p.AppendNote(make([]byte, 4096)); err == nil {
				p.t.Error("the note fits")
			}
			p.restart()
		},
		"corrupt retained segment": func(p *tap) {
			p.fill("corrupt", "unseen", "unseen", "unseen")
			each(p, ".log", func(path string) {
				b, err := vfs.ReadFile(p.mem, path, 1<<20)
				must(p.t, err)
				if at := strings.Index(string(b), "corrupt"); at >= 0 {
					b[at]++
					must(p.t, vfs.WriteFile(p.mem, path, b))
				}
			})
		},
		"emptied twice": func(p *tap) {
			for range 2 {
				p.read(false)
				p.restart(func() { each(p, "", func(path string) { must(p.t, p.mem.Remove(path)) }) })
				p.restart()
				if end, _, err := p.Seal(); err != nil || end.Segment <= p.after.Segment {
					p.t.Errorf("the log ends at %s after it had reached %s: %v", end, p.after, err)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachMode(t, func(t *testing.T, p *tap) {
				cause(p)
				p.want("gap @100")
				must(t, p.put("a", 0))
				_, _, err := p.Seal()
				must(t, err)
				p.restart()
				p.want("a @100")
			})
		})
	}
}

func TestArchivePositionBeyondTheEnd(t *testing.T) {
	eachMode(t, func(t *testing.T, p *tap) {
		p.after.Segment += 5
		p.want("gap @100")
	})
}

func TestArchiveYieldsToFullDisk(t *testing.T) {
	eachMode(t, func(t *testing.T, p *tap) {
		p.mem.SetCapacity(12 * 4096)
		for range 40 {
			p.fill("unseen")
		}
		if p.RetainedBytes() == 0 {
			t.Error("no segment is retained although some fit")
		}
		p.want("gap @100")
	})
}

// The retained and the prepared segments together must leave space for the catalog and other small files.
func TestArchiveLeavesSpaceBesidePreparedSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTap(t, commitlog.Group)
		p.opts.PreparePause = time.Millisecond
		p.mem.SetCapacity(12 * 4096)
		p.Log = open(t, p.mem, p.opts)
		defer p.Close()
		for range 40 {
			p.fill("unseen")
			time.Sleep(time.Second) // lets the preparer finish
			u, err := p.mem.DiskUsage("/")
			must(t, err)
			if u.Free < 4096 {
				t.Fatalf("only %d bytes are free", u.Free)
			}
		}
	})
}

// TestArchiveAfterStall checks that a stalled log has a gap exactly if it has lost something that took effect.
func TestArchiveAfterStall(t *testing.T) {
	for _, failedNote := range []bool{false, true} {
		eachMode(t, func(t *testing.T, p *tap) {
			var full atomic.Bool
			must(t, p.Close())
			p.Log = open(t, vfstest.NewFaulty(p.mem, func(op vfstest.Op) vfstest.Fault {
				if full.Load() && op.Kind == vfstest.OpCreate {
					return vfstest.Fault{Err: syscall.ENOSPC}
				}
				return vfstest.Fault{}
			}), p.opts)
			full.Store(true)
			p.second.Add(1)
			acknowledged := p.put("lost", 0) == nil
			must(t, p.SyncArchive())
			if _, _, err := p.Seal(); err == nil {
				t.Fatal("the log has not stalled")
			}
			if failedNote {
				_, _ = p.AppendNote([]byte("lost"))
			}
			want := "@101 a"
			if acknowledged || failedNote {
				want = "gap " + want
			}
			crashed := &tap{t: t, Log: open(t, p.mem.CrashNone(), p.opts), after: p.after}
			defer crashed.Close()
			full.Store(false)
			time.Sleep(2 * time.Second)
			for _, x := range []*tap{p, crashed} {
				must(t, x.put("a", 0))
				x.want(want)
			}
		})
	}
}

// TestArchiveCrashAfterEveryOperation checks that an archiver can continue after any power failure. It must get the
// records in order and with their seconds, with no gap, and at least all that were durable.
func TestArchiveCrashAfterEveryOperation(t *testing.T) {
	type crash struct {
		image             *vfstest.Mem
		after             commitlog.Position
		archived, durable int // numbers of records
	}
	eachMode(t, func(t *testing.T, p *tap) {
		var (
			mu      sync.Mutex
			now     = crash{after: p.after}
			crashes []crash
			written []string // each is "number@second"
		)
		update := func(f func()) { mu.Lock(); f(); mu.Unlock() }
		images, r := rand.New(rand.NewPCG(1, 2)), rand.New(rand.NewPCG(3, 4))
		must(t, p.Close())
		p.Log = open(t, vfstest.NewTraced(p.mem, nil, func(vfstest.Op) {
			update(func() { now.image = p.mem.Crash(images); crashes = append(crashes, now) })
		}), p.opts)
		for range 70 {
			text := fmt.Sprintf("%d@%d", len(written), p.second.Load())
			switch r.IntN(12) {
			case 0, 1:
				p.second.Add(1)
			case 2, 3:
				must(t, p.DiscardSync(table(1), p.Appended()))
			case 4:
				p.read(false)
				update(func() {
					now.after = p.after
					now.archived = len(written)
					now.durable = len(written)
				})
				p.Archived(p.after)
			default:
				written = append(written, text)
				must(t, p.put(text, r.IntN(1500)))
				if p.opts.Mode != commitlog.Periodic {
					update(func() { now.durable = len(written) })
				}
			}
		}
		must(t, p.Close())
		for i, c := range crashes {
			again := &tap{t: t, Log: open(t, c.image, p.opts), after: c.after}
			var got []string
			mark := ""
			for _, text := range again.read(false) {
				if text[0] == '@' {
					mark = text
				} else {
					got = append(got, text)
					if !strings.HasSuffix(text, mark) {
						t.Fatalf("crash %d: %s follows the mark %s", i, text, mark)
					}
				}
			}
			must(t, again.Close())
			if end := c.archived + len(got); end < c.durable ||
				!slices.Equal(got, written[c.archived:min(end, len(written))]) {
				t.Fatalf("crash %d: got %v, want records %d to %d or later", i, got, c.archived, c.durable)
			}
		}
	})
}

// TestArchiveWithConcurrentWriters checks that each record's second lies between the start of its append and its
// acknowledgement, while the clock advances at every reading and the archiver releases segments.
func TestArchiveWithConcurrentWriters(t *testing.T) {
	eachMode(t, func(t *testing.T, p *tap) {
		p.opts.Second = func() (int64, uint32) { return p.second.Add(1), 0 }
		p.restart()
		const writers, each = 4, 50
		var acknowledged sync.Map
		var running sync.WaitGroup
		for w := range writers {
			running.Go(func() {
				for i := range each {
					text := fmt.Sprint(p.second.Load(), w, i)
					if err := errors.Join(p.put(text, 200), p.Discard(table(1), p.Appended(), nil)); err != nil {
						t.Error(err)
					}
					acknowledged.Store(text, p.second.Load())
				}
			})
		}
		var all []string
		for range 20 {
			all = append(all, p.read(false)...)
			p.Archived(p.after)
		}
		running.Wait()
		records, second := 0, int64(0)
		for _, text := range append(all, p.read(false)...) {
			var n int64
			_, _ = fmt.Sscan(strings.TrimPrefix(text, "@"), &n)
			if end, ok := acknowledged.Load(text); ok && n <= second && second <= end.(int64) {
				records++
			} else if text[0] != '@' || n < second {
				t.Fatalf("%q follows the mark %d", text, second)
			} else {
				second = n
			}
		}
		if records != writers*each {
			t.Errorf("got %d records", records)
		}
	})
}

func TestArchiveAllocations(t *testing.T) {
	p := newTap(t, commitlog.Periodic)
	p.opts.SegmentSize, p.opts.BufferSize = 1<<20, 1<<19
	p.Log = open(t, p.mem, p.opts)
	defer p.Close()
	tables, payload := []commitlog.TableID{table(1)}, make([]byte, 100)
	appends := testing.AllocsPerRun(2000, func() { _, _ = p.Append(tables, nil, payload) })
	end, _, err := p.Seal()
	must(t, err)
	reads := testing.AllocsPerRun(2, func() {
		must(t, p.Read(commitlog.Position{}, end, func(*commitlog.Archived) error { return nil }))
	})
	if appends > 0 || reads > 50 {
		t.Errorf("%v allocations per append, and %v to read 2000 records", appends, reads)
	}
}
