package server

import (
	"helenus/agent/query"
	"helenus/internal/workers"
)

// Drivers open one connection to a node, so a single reader goroutine would limit a client to one core. The reader
// therefore collects the requests of one socket read that do not depend on their order, and lets the server's workers
// start them, if it has any. It waits for the workers before it does anything else, so such requests never run at the
// same time as a USE or a control message, and their responses still share one socket write.

// collectedMax limits the requests that the reader collects. The connection's limits apply to their responses only once
// all of them have been started.
const collectedMax = 16 * workers.PartItemsMin

// execute starts a request, or collects it for startCollected.
func (c *conn) execute(r *query.Request) {
	s := c.server
	var detached, writes bool
	// During an overload, the time slices need the time that each request takes on the reader.
	if s.opts.Statements != nil && !s.queue.isOverloaded(c.begins) {
		detached, writes = s.opts.Statements.Detach(r)
	}
	switch {
	case writes:
		c.writes = append(c.writes, r)
	case detached:
		c.reads = append(c.reads, r)
	default:
		c.startCollected()
		s.opts.Engine.Execute(r)
	}
	if len(c.writes)+len(c.reads) == collectedMax {
		c.startCollected()
	}
}

// startCollected starts the collected requests. The reader must call it before it waits for anything.
//
// The writes share one sync of the commit log. Only they run under the cork, so that no slow statement, and no wait of
// the reader for the client or for its memory, can delay that sync.
func (c *conn) startCollected() {
	if len(c.writes) > 0 {
		cork := c.server.opts.SyncCork
		cork.Begin(len(c.writes))
		c.writes = c.startAll(c.writes)
		cork.End()
	}
	if len(c.reads) > 0 {
		c.reads = c.startAll(c.reads)
	}
}

// startAll starts requests, and returns their slice emptied.
func (c *conn) startAll(requests []*query.Request) []*query.Request {
	c.starting = requests
	c.server.workers.Run(&c.batch, c.server.workers.Parts(len(requests)))
	clear(requests)
	return requests[:0]
}

// startPart starts one worker's share of the batch.
func (c *conn) startPart(part int) {
	n := len(c.starting)
	parts := c.server.workers.Parts(n)
	for _, r := range c.starting[part*n/parts : (part+1)*n/parts] {
		c.server.opts.Engine.Execute(r)
		// All requests of the batch were admitted at once, so a long batch would otherwise look like a pause of the
		// machine, and the connection would never shed requests. The reader does not change c.late while it waits.
		if c.late {
			c.server.queue.noteProgress(c.server.now())
		}
	}
}
