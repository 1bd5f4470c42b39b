package chain

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

func position(n int) commitlog.Position {
	return commitlog.Position{Segment: 1 << 32, Offset: uint32(n)}
}

// TestChunks archives a log that is larger than one chunk, with a gap in it, and reads it back up to a second.
func TestChunks(t *testing.T) {
	ctx := context.Background()
	c := &Catalog{bucket: bucket.Checked(bucket.NewDir(vfstest.NewMem(), "/"))}
	private, public, _ := bucket.GenerateKey()
	keys, _ := bucket.ParseKeys(private)
	to, _ := bucket.ParseRecipients([]string{public})

	var log []commitlog.Archived
	random := rand.NewChaCha8([32]byte{})
	for second := range int64(12) {
		if second == 0 || second == 10 {
			log = append(log, commitlog.Archived{Kind: commitlog.Gap})
		}
		payload := make([]byte, 1<<20)
		_, _ = random.Read(payload)
		log = append(log, commitlog.Archived{Kind: commitlog.Mark, Second: 100 + second},
			commitlog.Archived{Kind: commitlog.Mutation, Payload: payload},
			commitlog.Archived{Kind: commitlog.Mutation})
	}
	for i := range log {
		log[i].Pos = position(i + 1)
	}
	for full := true; full; {
		w, err := c.NewWriter(ctx, helenus.HostID{}, nil, commitlog.Position{Segment: 1 << 62}) // as after a restart
		if err != nil {
			t.Fatal(err)
		}
		batch, after, _ := w.NewBatch(ctx, commitlog.Position{})
		full = slices.ContainsFunc(log[after.Offset:], func(r commitlog.Archived) bool { return batch.Add(&r) != nil })
		if err := w.Append(ctx, batch, to); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Refresh(ctx); err != nil {
		t.Fatal(err)
	}
	var runs []string
	for _, r := range c.chains[0].runs {
		runs = append(runs, fmt.Sprintf("chunks %d-%d, seconds %d-%d", r.first, r.last, r.start, r.seal))
	}
	if want := []string{"chunks 1-2, seconds 100-109", "chunks 3-3, seconds 110-111"}; !slices.Equal(runs, want) {
		t.Errorf("the runs are %q, want %q", runs, want)
	}

	replay := func(keys bucket.Keys) (count int, err error) {
		err = c.chains[0].list(ctx, c.bucket, 0, 3, func(e entry) error {
			return c.Replay(ctx, Point{Time: 109}, helenus.HostID{}, Chunk{Name: e.name()}, keys,
				func(at commitlog.Position, mutation []byte) error {
					count++
					if !bytes.Equal(mutation, log[at.Offset-1].Payload) {
						t.Errorf("the mutation at %s differs", at)
					}
					return nil
				})
		})
		return count, err
	}
	if _, err := replay(bucket.Keys{}); !errors.Is(err, bucket.ErrNoKey) {
		t.Errorf("without the key: %v", err)
	}
	if count, err := replay(keys); count != 9 || err != nil {
		t.Errorf("replayed %d mutations, %v; want those of the 9 seconds before 109", count, err)
	}
}

// A note in pieces survives a batch that fills up, and an earlier note that a crash has cut short.
func TestNoteInPieces(t *testing.T) {
	state := make([]byte, 1000)
	pieces := Split(codec.Append(nil, Note{Metadata: &Metadata{Epoch: 7, State: state}}), 300)
	large := make([]byte, chunkBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(large)
	log := []commitlog.Archived{{Kind: commitlog.Mark, Second: 100}}
	for _, piece := range slices.Concat(pieces[2:], pieces[:2], pieces) {
		if len(piece) > 300 {
			t.Errorf("a piece has %d bytes", len(piece))
		}
		log = append(log, commitlog.Archived{Kind: commitlog.Note, Payload: piece})
	}
	log = slices.Insert(log, len(log)-1, commitlog.Archived{Kind: commitlog.Mutation, Payload: large})
	var b Batch
	for i := range log {
		log[i].Pos = position(i + 1)
		if err := b.Add(&log[i]); err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}
	if len(b.states) != 1 || b.states[0].end != position(len(log)) || !bytes.Equal(b.states[0].State, state) {
		t.Errorf("the batch has the metadata %+v", b.states)
	}
	if err := b.Add(&commitlog.Archived{Kind: commitlog.Mark}); !errors.Is(err, ErrFull) {
		t.Errorf("after the note: %v", err)
	}
}

// The repairs of a moment skip what was uploaded twice, and are never incomplete.
func TestRepairsOfMoment(t *testing.T) {
	repairs := func(at int) entry {
		return entry{kind: repairsEntry, end: position(at), start: int64(at), epoch: meta.Epoch(at)}
	}
	state := entry{number: 1, kind: stateEntry, end: position(2), start: 2, epoch: 2}
	sequence := []entry{state, repairs(3), repairs(4), repairs(1), state, repairs(3), repairs(4), repairs(5),
		{kind: chunkEntry, end: position(6), seal: 6}}
	for _, c := range []struct {
		time     int64
		epochMax meta.Epoch
		lost     uint64
		want     string
	}{
		{6, noEpochMax, 0, "[3 4 5] false"},
		{5, noEpochMax, 0, "[3 4] false"},
		{6, 3, 0, "[3] false"},
		{6, noEpochMax, 8, "[3 4] true"},
		{7, noEpochMax, 0, "[3 4 5] true"},
	} {
		b := bucket.NewDir(vfstest.NewMem(), "/")
		m := moment{chain: newChain(helenus.HostID{}), time: c.time, state: state}
		for i, e := range sequence {
			if e.number = uint64(i + 1); e.number != c.lost {
				_ = b.Put(t.Context(), sequencePrefix(m.host)+e.name(), bytes.NewReader(nil))
			}
		}
		entries, err := m.repairs(t.Context(), b, c.epochMax)
		var epochs []meta.Epoch
		for _, e := range entries {
			epochs = append(epochs, e.epoch)
		}
		if got := fmt.Sprint(epochs, IsLost(err)); got != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
}

// FuzzDecode feeds arbitrary bytes to everything that reads a name or an object.
func FuzzDecode(f *testing.F) {
	for _, e := range []entry{{number: 1, kind: chunkEntry, after: position(1), end: position(2), start: 3, seal: 4},
		{number: 2, kind: stateEntry, end: position(1), start: 3, epoch: 5, content: 4},
		{number: 3, kind: manifestEntry, hash: 1 << 63}} {
		if got, ok := parseEntry(e.name()); !ok || got != e {
			f.Errorf("%s is parsed as %+v, %v", e.name(), got, ok)
		}
		f.Add([]byte(e.name()))
	}
	f.Add([]byte{100, 1, 2, 1, 0})
	f.Add(manifest{Bases: []Base{{Files: []File{{ID: "a"}}}}}.upload().plain)
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, ok := parseEntry(string(b)); ok && e.name() != string(b) {
			t.Errorf("%q is parsed as %q", b, e.name())
		}
		for _, object := range [][]byte{b, pack(nil, append(b, 0))} {
			_ = readChunk(bytes.NewReader(object), 1<<62, func(commitlog.Position, []byte) error { return nil })
			_ = decodeAll(bytes.NewReader(object), new(manifest))
		}
		_, _ = decodeLayout(b)
		_, _ = decodeNote(b)
	})
}

// TestRunsUnderWrongClocks checks which run pruning keeps after the clocks were ahead or behind for a while.
func TestRunsUnderWrongClocks(t *testing.T) {
	good := run{start: 1000, seal: 2000}
	ahead := run{start: 9000, seal: 9060}
	behind := run{start: 10, seal: 70}
	later := run{start: 2060, seal: 4000}
	for _, c := range []struct {
		runs    []run
		horizon int64
		want    int // the index of the oldest run to keep
	}{
		{[]run{good, ahead, later}, 1500, 0},
		{[]run{good, ahead, later}, 3000, 2},
		{[]run{good, behind}, 5, 0},
		{[]run{good, behind, later}, 1500, 0},
	} {
		one := chain{runs: c.runs}
		if got := one.runAt(c.horizon); got != &c.runs[c.want] {
			t.Errorf("with %v and the horizon %d, pruning keeps %v", c.runs, c.horizon, got)
		}
	}
}
