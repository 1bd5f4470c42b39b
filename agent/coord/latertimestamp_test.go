package coord

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/store/row"
)

// setting is a conditional write whose condition always holds.
type setting struct {
	c     *nodes
	k     int
	value string
	done  chan error
}

// Decide implements CASOwner.
func (s *setting) Decide(row.Partitions) (bool, error) { return true, nil }

// Mutation implements CASOwner.
func (s *setting) Mutation(micros int64) ([]byte, error) {
	w, _ := s.c.newWrite(helenus.Quorum, "ks", rowText(s.k, micros, s.value))
	return w.Mutation, nil
}

// CASDone implements CASOwner.
func (s *setting) CASDone(op *CAS) { s.done <- op.Err }

func rowText(k int, micros int64, value string) string {
	return fmt.Sprintf("partition %d\nrow 1 live=%d v=%s@%[2]d", k, micros, value)
}

// set writes a row as a conditional statement does.
func (c *nodes) set(i, k int, value string) error {
	c.Helper()
	s := &setting{c: c, k: k, value: value, done: make(chan error, 1)}
	c.all[i].coord.CAS(&CAS{Command: c.command("ks", k), State: c.state, Serial: helenus.Serial,
		Consistency: helenus.Quorum, Done: s})
	return <-s.done
}

// stamped writes a row with the time of the node's own clock, and reports whether it had to be written again with a
// later one.
func (c *nodes) stamped(i int, cl helenus.Consistency, k int, value string) (again bool, err error) {
	c.Helper()
	micros := c.all[i].coord.opts.Clock.Micros()
	w, owner := c.newWrite(cl, "ks", rowText(k, micros, value))
	w.Stamp.Micros = micros
	c.all[i].coord.Write(w)
	<-owner.done
	return w.Stamp.Micros != micros, w.Err
}

// TestPlainAfterConditional: of acknowledged writes that follow each other the last one
// wins, plain or conditional, though the clocks of the nodes that ask differ.
func TestPlainAfterConditional(t *testing.T) {
	behind := []time.Duration{0, 0, 0, 2 * time.Second, 2500 * time.Millisecond}
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "3"},
		change: func(i int, o *Options) {
			o.Clock = clock.New(func() time.Time { return time.Now().Add(-behind[i]) })
		}}
	for _, cl := range []helenus.Consistency{helenus.Quorum, helenus.All} {
		run(t, s, func(c *nodes) {
			k, last := c.key(0), ""
			for i, by := range []int{0, 3, 4, 0, 4, 3, 3, 0, 3} {
				last = fmt.Sprint("v", i)
				var err error
				if by == 0 {
					err = c.set(by, k, last)
				} else {
					_, err = c.stamped(by, cl, k, last)
				}
				if err != nil {
					t.Fatal(err)
				}
				cmd := c.command("ks", k)
				if got, err := c.read(1, helenus.Serial, cmd); err != nil || !strings.Contains(got, "="+last+"@") {
					t.Errorf("%s: write %d, by node %d, is acknowledged, and a read finds\n%s%v", cl, i, by, got, err)
				}
			}
		})
	}
}

// TestPlainWithoutConditional: where there are no conditional statements, no write is sent
// twice, whatever the clocks say.
func TestPlainWithoutConditional(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}, change: func(i int, o *Options) {
		o.Clock = clock.New(func() time.Time { return time.Now().Add(-time.Duration(i) * time.Second) })
	}}
	run(t, s, func(c *nodes) {
		for i := range c.all {
			if again, err := c.stamped(i, helenus.All, 1, fmt.Sprint("v", i)); again || err != nil {
				t.Errorf("node %d: sent again: %v, %v", i, again, err)
			}
		}
	})
}

// TestPlainAfterLocalSerial: the replicas of another datacenter have not voted on a
// conditional statement, but they have its rows. A plain write there follows them, too.
func TestPlainAfterLocalSerial(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc2/r1 dc2/r2 dc2/r3", keyspaces: map[string]string{"ks": "dc1:3 dc2:3"},
		change: func(i int, o *Options) {
			if i >= 3 {
				o.Clock = clock.New(func() time.Time { return time.Now().Add(-2 * time.Second) })
			}
		}}
	run(t, s, func(c *nodes) {
		w := &setting{c: c, k: 1, value: "a", done: make(chan error, 1)}
		c.all[0].coord.CAS(&CAS{Command: c.command("ks", 1), State: c.state, Serial: helenus.LocalSerial,
			Consistency: helenus.All, Done: w})
		if err := <-w.done; err != nil {
			t.Fatal(err)
		}
		again, err := c.stamped(3, helenus.LocalQuorum, 1, "b")
		if text, readErr := c.read(3, helenus.All, c.command("ks", 1)); err != nil || readErr != nil || !again ||
			!strings.Contains(text, "v=b") {
			t.Errorf("written again: %t, %v; read %q, %v", again, err, text, readErr)
		}
	})
}
