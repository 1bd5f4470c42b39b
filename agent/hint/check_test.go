package hint

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/assert"
	"helenus/internal/meta"
)

// withHint runs f with a delivery that is positioned at one stored hint, for the tables t and u.
func withHint(t *testing.T, f func(s *story, d *delivery)) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		s.cluster(2, "")
		defer s.all[1].end()
		s.all[0].end()
		h := s.all[0].hints
		h.ended = false // the test takes the place of Run
		h.opts.Refusals = &assert.Refusals{Log: slog.New(slog.DiscardHandler)}
		h.Store(hostID(1), s.State(), s.mutation(1, "t", "u"), startAt(time.Now()))
		h.each(h.flush)
		defer h.each(h.closeFile)
		d := &delivery{hints: h, queue: h.findLocked(hostID(1)), grant: 1 << 20}
		defer d.close()
		if err := d.open(); err != nil || d.reader == nil {
			t.Fatalf("cannot read the hint: %v", err)
		}
		f(s, d)
	})
}

func TestDroppingNeededHintIsRefused(t *testing.T) {
	withHint(t, func(s *story, d *delivery) {
		rec, _, err := d.reader.next()
		if err != nil {
			s.t.Fatal(err)
		}
		for _, kept := range [][]byte{nil, s.mutation(1, "t"), s.mutation(1, "u")} {
			if d.checkDropped(s.State(), rec, kept, time.Now()) == nil {
				s.t.Errorf("it was allowed to deliver only %q", s.describe(kept))
			}
		}
		s.apply(meta.Truncate{Table: s.State().Schema.Find("ks", "u").ID})
		if err := d.checkDropped(s.State(), rec, s.mutation(1, "t"), time.Now()); err != nil {
			s.t.Errorf("the update of a truncated table: %v", err)
		}
		if count := d.hints.opts.Refusals.Count(assert.DiscardHint); count != 3 {
			s.t.Errorf("counted %d refusals, want 3", count)
		}
	})
}

// A hint of a batch is not sent, so that there seems to be nothing to wait for.
func TestUnacknowledgedHintIsKept(t *testing.T) {
	withHint(t, func(s *story, d *delivery) {
		d.next()
		d.attempts[0].route = routeKeep
		if err := d.send(s.t.Context()); err != nil || d.queue.bytes == 0 || d.queue.keptBytes != d.queue.bytes {
			s.t.Errorf("error %v, and %d of %d bytes kept; want the hint", err, d.queue.keptBytes, d.queue.bytes)
		}
	})
}
