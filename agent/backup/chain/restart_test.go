package chain

import (
	"bytes"
	"context"
	"io"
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

// unsteadyBucket cuts off listings, and fails uploads that then arrive later.
type unsteadyBucket struct {
	bucket.Bucket
	random *rand.Rand
	late   []func()
}

func (b *unsteadyBucket) Put(ctx context.Context, name string, r io.Reader, _ ...bucket.PutOption) error {
	content, _ := io.ReadAll(r)
	put := func() error { return b.Bucket.Put(ctx, name, bytes.NewReader(content)) }
	if b.random.IntN(4) > 0 {
		return put()
	}
	b.late = append(b.late, func() { _ = put() })
	return bucket.ErrUnreachable
}

// deliver completes the uploads that have failed.
func (b *unsteadyBucket) deliver() {
	for _, put := range b.late {
		put()
	}
	b.late = nil
}

func (b *unsteadyBucket) List(ctx context.Context, prefix, after string, visit func(bucket.Object) error) error {
	listed := 0
	return b.Bucket.List(ctx, prefix, after, func(o bucket.Object) error {
		if listed++; listed > 4 && b.random.IntN(4) == 0 {
			return bucket.ErrUnreachable
		}
		return visit(o)
	})
}

// notedLog returns a commit log with one note in each second. Each note has its second as its epoch. whole reports
// for each second whether the note is the whole metadata.
func notedLog(random *rand.Rand, seconds int64) (log []commitlog.Archived, whole []bool) {
	whole = make([]bool, seconds+1)
	for second := int64(1); second <= seconds; second++ {
		m := &Metadata{Epoch: meta.Epoch(second), Layout: pack(nil, codec.Append(nil, layout{})),
			State: make([]byte, random.IntN(200))}
		note := Note{Repairs: m}
		if whole[second] = second == 1 || random.IntN(3) == 0; whole[second] {
			note = Note{Metadata: m}
		}
		log = append(log, commitlog.Archived{Kind: commitlog.Mark, Second: second})
		for _, record := range Split(codec.Append(nil, note), 200) {
			log = append(log, commitlog.Archived{Kind: commitlog.Note, Payload: record})
		}
	}
	for i := range log {
		log[i].Pos = position(i + 1)
	}
	return log, whole
}

// A node restarts after each upload that fails, and that upload arrives after the restart. Each time that the chain
// covers must still have the last whole metadata before it, and every change of the repair times in between.
func TestMetadataAfterRestarts(t *testing.T) {
	const seconds = 12
	ctx := t.Context()
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 0))
		log, whole := notedLog(random, seconds)
		steady := bucket.Checked(bucket.NewDir(vfstest.NewMem(), "/"))
		b := &unsteadyBucket{Bucket: steady, random: random}
		for end, mark := range log {
			if mark.Kind != commitlog.Mark || random.IntN(3) == 0 {
				continue
			}
			w, err := (&Catalog{bucket: b}).NewWriter(ctx, helenus.HostID{}, nil, position(len(log)))
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			b.deliver()
			batch, after, _ := w.NewBatch(ctx, commitlog.Position{})
			for i := int(after.Offset); i <= end; i++ {
				if err := batch.Add(&log[i]); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}
			_ = w.Append(ctx, batch, bucket.Recipients{}) // the next Writer continues after a failure
		}
		one := newChain(helenus.HostID{})
		if err := one.refresh(ctx, b, 1<<62); err != nil || len(one.lost) > 0 || len(one.runs) > 1 {
			t.Fatalf("seed %d: %v; lost %q; runs %+v", seed, err, one.lost, one.runs)
		}
		var want []meta.Epoch
		for time := int64(2); len(one.runs) > 0 && time <= one.lastRun().seal; time++ {
			if whole[time-1] {
				want = nil
			}
			want = append(want, meta.Epoch(time-1))
			m, _ := one.at(time, noEpochMax)
			repairs, err := m.repairs(ctx, steady, noEpochMax)
			got := []meta.Epoch{m.state.epoch}
			for _, e := range repairs {
				got = append(got, e.epoch)
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("seed %d: the time %d has the epochs %v, %v; want %v", seed, time, got, err, want)
				break
			}
		}
	}
}
