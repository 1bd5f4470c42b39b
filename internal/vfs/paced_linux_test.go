package vfs

import (
	"bytes"
	"io"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// pacedFixture is a large file, and a Paced whose pauses last until the test ends them.
type pacedFixture struct {
	*Paced
	name    string
	content []byte
	pauses  chan struct{}
}

func newPacedFixture(t *testing.T) *pacedFixture {
	f := &pacedFixture{name: t.TempDir() + "/data", content: bytes.Repeat([]byte("row "), pacedBytesMin/4),
		pauses: make(chan struct{})}
	f.Paced = &Paced{now: time.Now, sleep: func(time.Duration) { f.pauses <- struct{}{} }}
	if err := os.WriteFile(f.name, f.content, 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(f.name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, short := spaceOf(file); short || !isOnlyUser(file) {
		t.Skip("the temporary directory is nearly full, or has no leases")
	}
	return f
}

// remove removes a name, and returns in how many steps the file was freed.
func (f *pacedFixture) remove(t *testing.T, name string) (steps int) {
	if err := f.Remove(name); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(name); !os.IsNotExist(err) {
		t.Fatalf("the name still exists: %v", err)
	}
	for f.queued() > 0 {
		select {
		case <-f.pauses:
			steps++
		case <-time.After(time.Millisecond):
		}
	}
	return steps
}

func (f *pacedFixture) queued() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.queue)
}

func TestPacedKeepsOtherLinks(t *testing.T) {
	f := newPacedFixture(t)
	snapshot, symbolic := t.TempDir()+"/snapshot", t.TempDir()+"/symbolic"
	if os.Link(f.name, snapshot) != nil || os.Symlink(snapshot, symbolic) != nil {
		t.Fatal("cannot link")
	}
	steps := f.remove(t, f.name) + f.remove(t, symbolic)
	if got, _ := os.ReadFile(snapshot); steps != 0 || !bytes.Equal(got, f.content) {
		t.Fatalf("after %d steps, the snapshot has %d bytes", steps, len(got))
	}
	if steps := f.remove(t, snapshot); steps != pacedBytesMin/shrinkBytes {
		t.Errorf("the last link was freed in %d steps", steps)
	}
}

// The commit log fails for good if it cannot remove a segment.
func TestPacedRemovesWithoutDescriptors(t *testing.T) {
	for spare := range 3 {
		f := newPacedFixture(t)
		var before unix.Rlimit
		lowest, err := unix.Open(os.DevNull, unix.O_RDONLY, 0)
		if err != nil || unix.Close(lowest) != nil || unix.Getrlimit(unix.RLIMIT_NOFILE, &before) != nil {
			t.Fatal("cannot find the lowest free descriptor and the limit")
		}
		func() {
			if err := unix.Setrlimit(unix.RLIMIT_NOFILE,
				&unix.Rlimit{Cur: uint64(lowest + spare), Max: before.Max}); err != nil {
				t.Fatal(err)
			}
			defer func() { _ = unix.Setrlimit(unix.RLIMIT_NOFILE, &before) }()
			f.remove(t, f.name)
		}()
	}
}

func TestPacedKeepsOpenFiles(t *testing.T) {
	f := newPacedFixture(t)
	reader, err := os.Open(f.name)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	steps := f.remove(t, f.name)
	if got, _ := io.ReadAll(reader); steps != 0 || !bytes.Equal(got, f.content) {
		t.Errorf("after %d steps, the reader gets %d bytes", steps, len(got))
	}
}

func TestPacedKeepsMappedFiles(t *testing.T) {
	f := newPacedFixture(t)
	reader, err := os.Open(f.name)
	if err != nil {
		t.Fatal(err)
	}
	mapped, err := unix.Mmap(int(reader.Fd()), 0, len(f.content), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil || reader.Close() != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(mapped) }()
	if steps := f.remove(t, f.name); steps != 0 || !bytes.Equal(mapped, f.content) {
		t.Errorf("the mapping has changed in %d steps", steps)
	}
}

// A suspended process must resume freeing its files, however long the interrupted step seems to have taken.
func TestPacedPauseIsBounded(t *testing.T) {
	for step, want := range map[time.Duration]time.Duration{
		0:                     shrinkPauseMin,
		10 * time.Millisecond: 40 * time.Millisecond,
		2 * time.Minute:       shrinkPauseMax,
	} {
		f := newPacedFixture(t)
		var clock time.Time
		f.now = func() time.Time {
			clock = clock.Add(step)
			return clock
		}
		var got time.Duration
		f.sleep = func(d time.Duration) { got = d }
		f.remove(t, f.name)
		if got != want {
			t.Errorf("the pause after a step of %v is %v, want %v", step, got, want)
		}
	}
}

func TestPacedHurriesOnLargeFullVolume(t *testing.T) {
	if u := (Usage{Total: 1000 << 30, Free: 50 << 30}); !u.isShort() {
		t.Errorf("files are freed slowly with %+v", u)
	}
}
