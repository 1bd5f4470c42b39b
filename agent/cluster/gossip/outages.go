package gossip

import (
	"time"

	"helenus"
)

// This file remembers the recent outages of the members. A member cannot report them itself: it forgets everything when
// it crashes, and does not know what the others think of it.

// crashesMax bounds the crashes that are kept for a member.
const crashesMax = 32

// outages is the recent past of a member. Its times are those of instant.at, and are 0 if there was no such event.
type outages struct {
	downUntil     time.Duration   // when it last came back after it was down or had restarted
	impairedUntil time.Duration   // when it was last known to be impaired
	crashes       []time.Duration // when it restarted without having announced a shutdown, oldest first
}

// noteOutages is called before a delta of the given generation is applied to the node.
func (n *node) noteOutages(generation int64, at time.Duration) {
	o := &n.outages
	if textOf(n.values, KeyImpaired) == "true" {
		o.impairedUntil = at
	}
	if n.generation == 0 || generation == n.generation {
		return
	}

	o.downUntil = at
	if textOf(n.values, KeyStatus) != StatusShutdown {
		o.crashes = append(o.crashes[max(0, len(o.crashes)-crashesMax+1):], at)
	}
}

// Outages describes the recent past of a member, as this node has seen it.
type Outages struct {
	Host helenus.HostID
	// WasDown is set if the member has restarted, or has come back after it was marked down. WasImpaired is set if it
	// has announced that it does not work as a replica.
	WasDown, WasImpaired bool
	// CrashAges has the time since each of its last restarts that no shutdown has preceded, oldest first. It is not
	// limited to the period.
	CrashAges []time.Duration
}

// Outages returns the other members that were down or impaired in a period that ends now, sorted by host ID.
func (g *Gossip) Outages(period time.Duration) []Outages {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.core.outages(g.now().at, period)
}

func (c *core) outages(now, period time.Duration) (out []Outages) {
	isRecent := func(at time.Duration) bool { return at > 0 && now-at < period }
	for _, n := range c.members {
		o := Outages{
			Host:        n.target.ID,
			WasDown:     isRecent(n.outages.downUntil),
			WasImpaired: isRecent(n.outages.impairedUntil),
		}
		if !o.WasDown && !o.WasImpaired {
			continue
		}

		for _, at := range n.outages.crashes {
			o.CrashAges = append(o.CrashAges, now-at)
		}
		out = append(out, o)
	}
	return out
}
