package lineage

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"math"
	"testing"
	"time"

	"helenus"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func open(t testing.TB, host byte, disk vfs.FS) *Lineage {
	t.Helper()
	return openAt(t, host, disk, time.Time{})
}

func openAt(t testing.TB, host byte, disk vfs.FS, started time.Time) *Lineage {
	t.Helper()
	return begin(t, options(host, disk, started))
}

func options(host byte, disk vfs.FS, started time.Time) Options {
	return Options{FS: disk, File: "/lineage", Self: helenus.HostID{host}, Log: slog.New(slog.DiscardHandler),
		Member: func(id helenus.HostID) bool { return id[0] < 10 }, Rand: func(b []byte) { rand.Read(b) },
		Started: started}
}

func begin(t testing.TB, opts Options) *Lineage {
	t.Helper()
	l, err := Open(opts)
	if err == nil {
		err = l.Begin()
	}
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// handshake reports whether a and b accept each other.
func handshake(a, b *Lineage) bool {
	_, refused := b.Check(a.opts.Self, a.Claim(b.opts.Self))
	_, err := a.Check(b.opts.Self, b.Claim(a.opts.Self))
	return refused == nil && err == nil
}

// TestManyRestarts: a peer accepts a node however many of its generations the peer has missed.
func TestManyRestarts(t *testing.T) {
	disk, peer := vfstest.NewMem(), open(t, 2, vfstest.NewMem())
	for missed := range historyMax + 3 {
		for range missed {
			open(t, 1, disk)
		}
		if !handshake(open(t, 1, disk), peer) {
			t.Fatalf("refused after %d missed generations", missed)
		}
	}
}

// TestRestartLoopAfterRollback: restarts that reach no peer do not hide a rollback.
func TestRestartLoopAfterRollback(t *testing.T) {
	disk, peer := vfstest.NewMem(), open(t, 2, vfstest.NewMem())
	node := open(t, 1, disk)
	snapshot := node.own
	if err := node.save(nextCheckpoint); err != nil || !handshake(node, peer) {
		t.Fatal(err)
	}
	if err := node.save(func(history) history { return snapshot }); err != nil {
		t.Fatal(err)
	}
	for range 3 * historyMax {
		node = open(t, 1, disk)
	}
	if handshake(node, peer) || !errors.Is(node.Err(), ErrStale) {
		t.Errorf("the node is accepted: %v", node.Err())
	}
}

// TestMemoryRollback: a VM that resumes from a snapshot of its memory has the right generation, but
// an old checkpoint. It finds out whichever side connects.
func TestMemoryRollback(t *testing.T) {
	for _, connects := range []bool{true, false} {
		node, peer := open(t, 1, vfstest.NewMem()), open(t, 2, vfstest.NewMem())
		snapshot, slowHello := node.own, node.Claim(peer.opts.Self)
		if err := node.save(nextCheckpoint); err != nil || !handshake(node, peer) {
			t.Fatal(err)
		}
		if _, err := peer.Check(node.opts.Self, slowHello); err != nil || !handshake(node, peer) {
			t.Fatalf("a delayed handshake is taken for a rollback: %v", err)
		}
		node.own = snapshot
		a, b := node, peer
		if !connects {
			a, b = b, a
		}
		if handshake(a, b) || !errors.Is(node.Err(), ErrStale) || peer.Err() != nil {
			t.Errorf("connects=%v: node: %v; peer: %v", connects, node.Err(), peer.Err())
		}
	}
}

// TestCheckpointIsDurableFirst: a checkpoint that could not be written is not announced.
func TestCheckpointIsDurableFirst(t *testing.T) {
	disk := vfstest.NewMem()
	node, peer := open(t, 1, disk), open(t, 2, vfstest.NewMem())
	disk.SetCapacity(1)
	if node.save(nextCheckpoint) == nil || !handshake(node, peer) {
		t.Fatal("the checkpoint was written, or the handshake failed")
	}
	disk.SetCapacity(1 << 20)
	if !handshake(open(t, 1, disk.CrashNone()), peer) {
		t.Error("the node is refused after a crash")
	}
}

// TestNonMemberCannotStopNode: a host outside the cluster cannot stop a node by what it claims to remember.
func TestNonMemberCannotStopNode(t *testing.T) {
	node := open(t, 1, vfstest.NewMem())
	claim := appendHistory(appendMark(nil, mark{generation: 1 << 50}), history{{generation: 1}})
	if _, err := node.Check(helenus.HostID{10}, claim); err != nil || node.Err() != nil {
		t.Errorf("Check of a non-member's claim = %v and Err = %v, want both nil", err, node.Err())
	}
}

// TestLongestClaim: a full history fits into the 998 bytes that a handshake has for it.
func TestLongestClaim(t *testing.T) {
	largest := mark{math.MaxInt64, 1, math.MaxInt64}
	if n := len(appendMark(nil, largest))*(historyMax+1) + 1; n > 998 {
		t.Errorf("a claim can have %d bytes", n)
	}
}

func FuzzDecode(f *testing.F) {
	node, peer := open(f, 1, vfstest.NewMem()), open(f, 2, vfstest.NewMem())
	handshake(node, peer)
	f.Add(peer.Claim(node.opts.Self))
	f.Add(node.encodeLocked(node.own))
	f.Fuzz(func(t *testing.T, b []byte) {
		l := open(t, 1, vfstest.NewMem())
		l.Check(helenus.HostID{2}, b)
		l.decode(b)
		if err := l.decode(l.encodeLocked(l.own)); err != nil {
			t.Errorf("cannot read back the file: %v", err)
		}
	})
}
