package coord

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus/agent/tracing"

	"helenus"
)

// TestTraceNamesReplicas checks that a trace shows which replicas were contacted, and which of them responded late or
// not at all.
func TestTraceNamesReplicas(t *testing.T) {
	runServing(t, spec{places: three.places, keyspaces: three.keyspaces, latency: time.Millisecond}, func(c *nodes) {
		var mu sync.Mutex
		var events []string
		trace := tracing.NewTrace([16]byte{1}, tracing.Session{}, time.Now, func(p tracing.Part) {
			mu.Lock()
			defer mu.Unlock()
			for _, e := range p.Events {
				events = append(events, e.Activity)
			}
		})
		want := func(what string, wanted ...string) {
			t.Helper()
			trace.Flush()
			mu.Lock()
			defer mu.Unlock()
			for _, w := range wanted {
				if !slices.Contains(events, w) {
					t.Errorf("%s: no event %q in:\n%s", what, w, strings.Join(events, "\n"))
				}
			}
			events = nil
		}
		w, written := c.newWrite(helenus.All, "ks", "partition 1\nrow 1 live=5 v=x@5")
		w.Trace = trace
		c.all[0].coord.Write(w)
		<-written.done
		if w.Err != nil {
			t.Fatal(w.Err)
		}
		var wanted []string
		for i := range 3 {
			if i > 0 {
				wanted = append(wanted, fmt.Sprintf("Sending mutation to 127.0.0.%d", i+1))
			}
			wanted = append(wanted, fmt.Sprintf("Processing response from 127.0.0.%d", i+1))
		}
		want("a write", wanted...)

		o := &shownRows{c: c.command("ks", 1), done: make(chan struct{}, 2)}
		r := &Read{State: c.state, Consistency: helenus.All, Command: o.c, Done: o, Trace: trace}
		c.all[0].coord.Read(r)
		<-o.done
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		trace.Flush()
		mu.Lock()
		data := 0
		for _, e := range events {
			if strings.HasPrefix(e, "Reading data from 127.0.0.") {
				data++
			}
		}
		mu.Unlock()
		if data != 1 {
			t.Errorf("%d replicas were asked for data", data)
		}
		want("a read", "Processing response from 127.0.0.1", "Processing response from 127.0.0.2",
			"Processing response from 127.0.0.3")
	})
}
