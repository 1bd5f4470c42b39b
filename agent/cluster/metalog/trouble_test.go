package metalog

import (
	"errors"
	"slices"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/vfs/vfstest"
)

// TestChangesResumeAfterFullDisk fills the disk at each step of some changes and a snapshot.
func TestChangesResumeAfterFullDisk(t *testing.T) {
	for steps := range 40 {
		mem, left := vfstest.NewMem(), -1
		l := mustOpen(t, vfstest.NewFaulty(mem, func(op vfstest.Op) (fault vfstest.Fault) {
			switch {
			case op.Kind != vfstest.OpCreate && op.Kind != vfstest.OpWrite && op.Kind != vfstest.OpSync:
			case left == 0:
				fault.Err = syscall.ENOSPC
			default:
				left--
			}
			return fault
		}), testConfig(1))
		left = steps
		for i := 0; ; i++ {
			if _, err := l.Commit(t.Context(), createKeyspace(i)); err != nil {
				break
			}
		}
		if _, err := l.Commit(t.Context(), createKeyspace(100)); err == nil || l.StorageError() == nil {
			t.Fatalf("step %d, on a full disk: %v, trouble %v", steps, err, l.StorageError())
		}
		left = -1
		mustCommit(t, l, createKeyspace(100))
		again := mustOpen(t, mem.CrashNone(), testConfig(1))
		if l.StorageError() != nil || again.published.Load().history.end() != l.published.Load().history.end() {
			t.Errorf("step %d: trouble %v; epoch %d, after a power cut %d", steps, l.StorageError(), l.State().Epoch,
				again.State().Epoch)
		}
		l.Close()
		again.Close()
	}
}

// TestVoterResumes fills the disk of a voter during a change. Once there is space, it and one other voter are a
// majority.
func TestVoterResumes(t *testing.T) {
	// The write fails in the first copy of the raft file, in the second, or in the log of epochs.
	for _, free := range []int64{0, 250, 600} {
		inBubble(t, 3, 1, func(b *bubble) {
			b.start(all(3)...)
			pass(40 * time.Second)
			leader := b.leader()
			full, other := b.nodes[(leader+1)%3], b.nodes[(leader+2)%3]
			u, err := full.fs.DiskUsage("/")
			if err != nil {
				t.Fatal(err)
			}
			full.fs.SetCapacity(int64(u.Total-u.Free) + free)
			for i := range 3 {
				b.commit(leader, createKeyspace(i))
			}
			pass(10 * time.Second)
			if full.log.StorageError() == nil {
				t.Fatalf("%d bytes free: no trouble is reported", free)
			}
			full.fs.SetCapacity(int64(u.Total))
			pass(10 * time.Second)
			if err := full.log.StorageError(); err != nil {
				t.Fatalf("%d bytes free, then plenty: %v", free, err)
			}
			b.net.set(func(from, to helenus.Endpoint) bool { return from == other.at || to == other.at })
			b.commit(leader, createKeyspace(3))
		})
	}
}

// TestUndecodableSnapshotNeverReplacesLog covers the periodic snapshot and the one that follows a full disk.
func TestUndecodableSnapshotNeverReplacesLog(t *testing.T) {
	mem, full := vfstest.NewMem(), false
	cfg := testConfig(1)
	cfg.apply = applyEncoded
	cfg.decode = func([]byte, []*schema.Keyspace) (*meta.State, error) { return nil, errors.New("a bug") }
	l := mustOpen(t, vfstest.NewFaulty(mem, func(op vfstest.Op) (fault vfstest.Fault) {
		if full && op.Kind == vfstest.OpWrite {
			fault.Err = syscall.ENOSPC
		}
		return fault
	}), cfg)
	defer l.Close()
	for i := range cfg.SnapshotEntries {
		mustCommit(t, l, createKeyspace(i))
	}
	for _, full = range []bool{true, false} {
		if _, err := l.Commit(t.Context(), createKeyspace(100)); err == nil {
			t.Errorf("disk full: %t; the change succeeded", full)
		}
	}
	again := mustOpen(t, mem.CrashNone(), cfg)
	defer again.Close()
	if again.State().Epoch != l.State().Epoch {
		t.Errorf("restarted at epoch %d, want %d", again.State().Epoch, l.State().Epoch)
	}
}

// Voters that respond, but cannot elect a leader, are no majority. A statement that the local schema satisfies would
// otherwise wait for their election in vain.
func TestLeaderlessVotersAreNoMajority(t *testing.T) {
	for name, disable := range map[string]func(b *bubble, voter int){
		"full disk": func(b *bubble, voter int) { b.nodes[voter].fs.SetCapacity(1) },
		"abstains":  func(b *bubble, voter int) { b.restartAbstaining(b.t, voter) },
		"no link": func(b *bubble, _ int) {
			voters := b.voters()
			isVoter := func(at helenus.Endpoint) bool {
				return slices.ContainsFunc(voters, func(i int) bool { return b.nodes[i].at == at })
			}
			b.net.set(func(from, to helenus.Endpoint) bool { return from != to && isVoter(from) && isVoter(to) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 4, 1, func(b *bubble) {
				b.start(all(4)...)
				pass(40 * time.Second)
				voters := b.voters()
				other := b.nodes[slices.IndexFunc(all(4), func(i int) bool { return !slices.Contains(voters, i) })]
				leader := b.leader()
				if err := b.nodes[leader].stop(); err != nil {
					t.Fatal(err)
				}
				disable(b, voters[(slices.Index(voters, leader)+1)%3])
				pass(30 * time.Second)
				if err := other.log.CheckMajority(b.t.Context()); !meta.NoMajority(err) {
					t.Errorf("without a leader: %v", err)
				}
				b.start(leader)
				b.net.set(nil)
				pass(30 * time.Second)
				if err := other.log.CheckMajority(b.t.Context()); err != nil {
					t.Errorf("with a leader: %v", err)
				}
			})
		})
	}
}
