package metalog

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"helenus/internal/meta"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// TestSecondCopy corrupts each file of one copy in turn. Nothing may be lost, not even a vote, and both copies must be
// equal again after the start.
func TestSecondCopy(t *testing.T) {
	mem := vfstest.NewMem()
	l := mustOpen(t, mem, testConfig(1))
	for i := range 7 {
		mustCommit(t, l, meta.CreateRole{Name: fmt.Sprintf("r%d", i)})
	}
	want, self := l.State().Epoch, l.Self()
	group := meta.GroupID{1, 2, 3}
	f, _, err := l.openRaft(group)
	if err != nil {
		t.Fatal(err)
	}
	term := uint64(7)
	vote := uint64(2)
	commit := uint64(1)
	if err := f.save(&raftRecord{Hard: &raftpb.HardState{Term: &term, Vote: &vote, Commit: &commit}}); err != nil {
		t.Fatal(err)
	}
	f.close()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	dir := testConfig(1).Dir
	names, _ := mem.List(dir)
	damaged := 0
	for _, name := range names {
		if validBytes(name, nil) < 0 {
			continue
		}
		for _, folder := range []string{dir, dir + copySuffix} {
			b, err := vfs.ReadFile(mem, folder+"/"+name, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			flipped := append([]byte{}, b...)
			flipped[len(b)*2/3] ^= 4
			for how, content := range map[string][]byte{"emptied": {}, "zeroed": make([]byte, len(b)),
				"cut": b[:len(b)/2], "flipped": flipped} {
				m := mem.Kill()
				if err := vfs.WriteFile(m, folder+"/"+name, content); err != nil {
					t.Fatal(err)
				}
				what := folder + "/" + name + " " + how
				l, err := Open(m, testConfig(1))
				if err != nil {
					t.Fatalf("%s: %v", what, err)
				}
				if l.State().Epoch != want || l.Self() != self {
					t.Errorf("%s: epoch %d of node %s, want %d of %s", what, l.State().Epoch, l.Self(), want, self)
				}
				if strings.HasPrefix(name, raftPrefix) {
					f, stored, err := l.openRaft(group)
					if err != nil {
						t.Fatalf("%s: %v", what, err)
					}
					if hard, _, _ := stored.InitialState(); hard.GetTerm() != term || hard.GetVote() != vote {
						t.Errorf("%s: the vote is lost: %v", what, hard)
					}
					f.close()
				}
				if err := l.Close(); err != nil {
					t.Fatal(err)
				}
				damaged++
			}
		}
	}
	if damaged < 24 {
		t.Errorf("only %d corruptions were tested", damaged)
	}
}

// TestPowerFailureIsNotCorruption cuts the power at every step of some changes and of a snapshot.
func TestPowerFailureIsNotCorruption(t *testing.T) {
	mem, r := vfstest.NewMem(), rand.New(rand.NewPCG(1, 1))
	var images []*vfstest.Mem
	l := mustOpen(t, vfstest.NewTraced(mem, nil, func(op vfstest.Op) {
		if op.Mutates() {
			images = append(images, mem.Crash(r))
		}
	}), testConfig(1))
	for i := range 20 {
		mustCommit(t, l, meta.CreateRole{Name: fmt.Sprint(strings.Repeat("r", 200), i)})
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	for i, image := range images {
		logger, log := testlog.New()
		cfg := testConfig(1)
		cfg.Log = logger
		if err := mustOpen(t, image, cfg).Close(); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(log.String(), "corrupt") {
			t.Fatalf("crash %d: %s", i, log.String())
		}
	}
}

// TestLostVotes checks that a voter whose raft file is corrupt in both copies does not vote with what is left of it. It
// makes the voters form a new group, and then votes again.
func TestLostVotes(t *testing.T) {
	inBubble(t, 3, 7, func(b *bubble) {
		b.start(all(3)...)
		pass(40 * time.Second)
		before := b.equal()
		n := b.nodes[(b.leader()+1)%3]
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
		n.spoil(t, raftName(before.Group), func(b []byte) []byte { b[raftHeaderSize+1] ^= 1; return b })
		if err := n.start(); err != nil {
			t.Fatal(err)
		}
		pass(10 * time.Second)
		after := b.equal()
		if after.Group == before.Group || !slices.Equal(after.Voters, before.Voters) {
			t.Errorf("voters %v in group %x, before %v in %x", after.Voters, after.Group, before.Voters, before.Group)
		}
		// Its vote counts: one of the others may go.
		other := b.nodes[(slices.Index(b.nodes, n)+1)%3]
		if err := other.stop(); err != nil {
			t.Fatal(err)
		}
		pass(10 * time.Second)
		b.commit(slices.Index(b.nodes, n), createKeyspace(1))
	})
}
