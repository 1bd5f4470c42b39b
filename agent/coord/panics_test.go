package coord

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/store/row"
)

// brokenStates are a fault at a replica, while they are switched on: looking up a table panics.
type brokenStates struct {
	meta.Source
	on atomic.Bool
}

func (b *brokenStates) State() *meta.State {
	s := b.Source.State()
	if b.on.Load() {
		return &meta.State{Epoch: s.Epoch}
	}
	return s
}

// brokenOwner panics when it is shown partitions.
type brokenOwner struct{ done chan error }

func (o *brokenOwner) Partitions(row.Partitions) error { panic("a fault at the coordinator") }
func (o *brokenOwner) ReadDone(r *Read)                { o.done <- r.Err }

// A panic in a read, at its coordinator or at any replica, becomes that read's error, and later requests are still
// served.
func TestPanics(t *testing.T) {
	broken, panics := new(brokenStates), &assert.Panics{Log: slog.New(slog.DiscardHandler)}
	runServing(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"},
		replica: func(i int, o *replica.Options) {
			if i == 1 {
				broken.Source = o.States
				o.States = broken
				o.Panics = panics
			}
		}}, func(c *nodes) {
		if err := c.put(0, helenus.All, "ks", 1, 1, "x"); err != nil {
			t.Fatal(err)
		}
		for _, cmd := range []*row.Command{c.command("ks", 1), c.command("ks")} {
			for _, cl := range []helenus.Consistency{helenus.Quorum, helenus.All} {
				o := &brokenOwner{done: make(chan error, 1)}
				c.all[0].coord.Read(&Read{State: c.state, Consistency: cl, Command: cmd, Done: o})
				var caught *assert.Panic
				if err := <-o.done; !errors.As(err, &caught) {
					t.Errorf("at %s: %v", cl, err)
				}
			}
			broken.on.Store(true)
			before := panics.Count()
			if _, err := c.read(0, helenus.All, cmd); err == nil || panics.Count() == before {
				t.Errorf("a replica's fault is no error: %v, %d panics", err, panics.Count())
			}
			if _, err := c.read(0, helenus.Quorum, cmd); err != nil {
				t.Errorf("one of three replicas has a fault: %v", err)
			}
			broken.on.Store(false)
			if text, err := c.read(0, helenus.All, cmd); err != nil || rowsOf(text) == "" {
				t.Errorf("got %q, %v", text, err)
			}
		}
	})
}
