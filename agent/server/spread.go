package server

import (
	"helenus/agent/query"
	"helenus/internal/workers"
)

// Drivers open one connection to a node, so a single reader goroutine would limit a client to one core. The reader
// therefore collects the requests of one socket read that do not depend on their order, and lets the server's workers
// start them. It waits for the workers before it does anything else, so such requests never run at the same time as a
// USE or a control message, and their responses still share one socket write.

// collectedMax limits the requests that the reader collects. The connection's limits apply to their responses only once
// all of them have been started.
const collectedMax = 16 * workers.PartItemsMin

// execute starts a request, or collects it for startCollected.
func (c *conn) execute(r *query.Request) {
	s := c.server
	// During an overload, the time slices need the time that each request takes on the reader.
	if s.workers == nil || s.queue.isOverloaded(c.begins) || !s.opts.Statements.Detach(r) {
		c.startCollected()
		s.opts.Engine.Execute(r)
		return
	}
	if c.collected = append(c.collected, r); len(c.collected) == collectedMax {
		c.startCollected()
	}
}

// startCollected starts the collected requests. The reader must call it before it waits for anything.
func (c *conn) startCollected() {
	if len(c.collected) == 0 {
		return
	}
	c.server.workers.Run(&c.batch, c.server.workers.Parts(len(c.collected)))
	clear(c.collected)
	c.collected = c.collected[:0]
}

// startPart starts one worker's share of the collected requests.
func (c *conn) startPart(part int) {
	n := len(c.collected)
	parts := c.server.workers.Parts(n)
	for _, r := range c.collected[part*n/parts : (part+1)*n/parts] {
		c.server.opts.Engine.Execute(r)
	}
}
