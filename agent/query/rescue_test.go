package query

import (
	"strings"
	"testing"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/test/testlog"
)

// A panic in a request becomes that request's error, and is counted and logged with its statement. Later requests are
// still served.
func TestPanics(t *testing.T) {
	for _, elsewhere := range []bool{false, true} {
		to := newNodeTarget(newNode(t, elsewhere))
		open(t, to, "q")
		mustRun(t, to, "CREATE TABLE l (k int PRIMARY KEY, v list<int>)")
		mustRun(t, to, "INSERT INTO l (k, v) VALUES (1, [1])")
		p := mustPrepare(t, to, "UPDATE l SET v = v + [2] WHERE k = ?")
		logger, log := testlog.New()
		panics := &assert.Panics{Log: logger}
		fill := to.engine.node.Rand
		to.engine.opts.Panics, to.engine.node.Rand = panics, func([]byte) { panic("no chance") }
		for i, c := range []struct {
			ask   ask
			shown string
		}{
			{ask{text: "UPDATE l SET v = v + [3] WHERE k = 1"}, "v + [3]"},
			{ask{text: "UPDATE l SET v[0] = 5, v = v + [4] WHERE k = 1"}, "v + [4]"}, // on a goroutine of its own
			{ask{verb: VerbExecute, id: p.id, values: []Value{intValue(1)}}, "v + [2]"},
			{ask{verb: VerbBatch, batch: []ask{{text: "DELETE FROM l WHERE k = 2"},
				{text: "UPDATE l SET v = v + [6] WHERE k = 1"}}}, "v + [6]"},
		} {
			log.Reset()
			c.ask.cl = helenus.One
			got := to.do(c.ask)
			if got.err == nil || got.err.Code != helenus.CodeServer ||
				!strings.Contains(got.err.Message, "internal error: no chance") {
				t.Errorf("%s: %v", c.shown, got.err)
			}
			if n := panics.Count(); n != uint64(i+1) || !strings.Contains(log.String(), c.shown) {
				t.Errorf("%s: %d panics, log: %s", c.shown, n, log)
			}
			to.request = Request{} // it was abandoned
		}
		to.engine.node.Rand = fill
		mustRun(t, to, "UPDATE l SET v = v + [7] WHERE k = 1")
		if got := mustRun(t, to, "SELECT v FROM l"); len(got.rows) != 1 || len(got.rows[0][0]) != 4+2*8 {
			t.Errorf("got %x", got.rows)
		}
	}
}
