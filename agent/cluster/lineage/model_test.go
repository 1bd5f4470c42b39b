package lineage

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus/internal/vfs/vfstest"
)

// modelProcess is a process of host 1, with the truth beside it: every start and checkpoint that
// its disk has gone through.
type modelProcess struct {
	*Lineage
	disk   *vfstest.Mem
	events []int
	lost   int // the event at which its disk last lost the file or began a new history, or 0
}

// TestRandomHistories starts, copies and advances the directories of one host at random, and lets
// its processes meet two peers. A handshake must succeed if and only if the process has gone through
// everything that the peer has seen. So no healthy node is ever refused, and no stale one accepted. The exception
// is a process whose file was lost: it is accepted unless the peer has seen a history that began later.
// A Reset counts as such a loss. Its directories may be copied before their first start too, and each peer must accept
// only one of those copies.
func TestRandomHistories(t *testing.T) {
	for seed := range uint64(2000) {
		r, event := rand.New(rand.NewPCG(seed, 0)), 0
		timeOf := func(event int) time.Time { return time.Unix(int64(60*event), 0) }
		start := func(from *modelProcess) *modelProcess {
			event++
			disk := from.disk.Kill()
			opts := options(1, disk, timeOf(event))
			return &modelProcess{begin(t, opts), disk, append(slices.Clone(from.events), event), from.lost}
		}
		// reset returns a stopped copy of a process's directories, on which helenus-agent recover has kept the data.
		reset := func(from *modelProcess) *modelProcess {
			event++
			opts := options(1, from.disk.Kill(), timeOf(event))
			opts.Stopped = true
			l, err := Open(opts)
			if err == nil {
				err = l.Reset(timeOf(event))
			}
			if err != nil {
				t.Fatal(err)
			}
			return &modelProcess{disk: opts.FS.(*vfstest.Mem), lost: event}
		}
		running := []*modelProcess{start(&modelProcess{disk: vfstest.NewMem()})}
		peers := []*Lineage{open(t, 2, vfstest.NewMem()), open(t, 3, vfstest.NewMem())}
		seen := make([]int, len(peers)) // the last event that each peer has seen; 0: none
		seenLost := make([]int, len(peers))
		for step := 0; step < 25 && len(running) > 0; step++ {
			i := r.IntN(len(running))
			p := running[i]
			switch r.IntN(8) {
			case 0: // a restart
				running[i] = start(p)
			case 1: // a clone, or a snapshot that is restored later
				running = append(running, start(p))
			case 2:
				event++
				p.events = append(p.events, event)
				if err := p.save(nextCheckpoint); err != nil {
					t.Fatal(err)
				}
			case 3: // a restart without the file
				running[i] = start(&modelProcess{disk: vfstest.NewMem(), lost: event + 1})
			case 4:
				stopped := reset(p)
				running = append(running, start(stopped), start(stopped))
			default:
				k := r.IntN(len(peers))
				current := seen[k] == 0 || slices.Contains(p.events, seen[k]) || p.lost > seenLost[k]
				if ok := handshake(p.Lineage, peers[k]); ok != current || (p.Err() == nil) != current ||
					peers[k].Err() != nil {
					t.Fatalf("seed %d: peer saw %d, process has %v: accepted %v, error %v", seed, seen[k], p.events, ok,
						p.Err())
				}
				if current {
					seen[k] = p.events[len(p.events)-1]
					seenLost[k] = p.lost
				} else {
					running = slices.Delete(running, i, i+1)
				}
			}
		}
	}
}
