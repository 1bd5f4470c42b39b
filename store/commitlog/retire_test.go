package commitlog

import (
	"log/slog"
	"testing"

	"helenus/internal/assert"
	"helenus/internal/vfs/vfstest"
)

// A segment is taken for clean although no marker covers its records. It must stay until the table is flushed.
func TestRetireIsRefused(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	fs := vfstest.NewMem()
	must(fs.MkdirAll("/log"))
	refusals := &assert.Refusals{Log: slog.New(slog.DiscardHandler)}
	l, err := Open(fs, "/log", Options{Mode: Group, SegmentSize: 16 << 10, BlockSize: 1024, PreparePause: -1,
		Refusals: refusals})
	must(err)
	defer l.Close()
	_, err = l.Replay(func(*Record) error { return nil })
	must(err)
	needy, other := TableID{1}, TableID{2}
	at, err := l.Append([]TableID{needy}, nil, []byte("record"))
	must(err)
	l.mu.Lock()
	l.live[0].discard(needy)
	l.mu.Unlock()
	for l.Appended().Segment == at.Segment {
		_, err = l.Append([]TableID{other}, nil, make([]byte, 4000))
		must(err)
	}
	must(l.DiscardSync(other, l.Appended()))
	if after, n := l.NeededAfter(
		needy,
	), refusals.Count(
		assert.DiscardCommitLog,
	); after.Segment != at.Segment ||
		n != 1 {
		t.Errorf("the table needs the log after %s, with %d refusals; want segment %d and 1", after, n, at.Segment)
	}
	must(l.DiscardSync(needy, l.Appended()))
	if live := l.Stats().LiveSegments; live != 1 {
		t.Errorf("%d segments are live after the flush, want 1", live)
	}
}
