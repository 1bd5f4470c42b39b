package harness

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/test/sim"
)

// This file has the helpers that stop, start and isolate nodes, and change their settings and clocks.

// ConvictionTime is long enough for all nodes to detect that a node is down.
const ConvictionTime = 25 * time.Second

// KillAndWait kills nodes and waits until the others have noticed.
func (r *Cluster) KillAndWait(nodes ...*sim.Node) {
	if len(nodes) == 0 || r.T.Failed() {
		return
	}
	for _, n := range nodes {
		r.Kill(n)
	}
	r.RunFor(ConvictionTime)
}

// StopAndWait shuts nodes down gracefully, which notifies their peers.
func (r *Cluster) StopAndWait(nodes ...*sim.Node) {
	for _, n := range nodes {
		r.Do("operator", func(*sim.Actor) error { return n.Stop() })
	}
	if len(nodes) > 0 {
		r.RunFor(2 * time.Second)
	}
}

// RestartAndWait starts nodes and waits until the running nodes have noticed.
func (r *Cluster) RestartAndWait(nodes ...*sim.Node) {
	if len(nodes) == 0 || r.T.Failed() {
		return
	}
	for _, n := range nodes {
		r.Restart(n)
	}
	r.Do("observer", func(a *sim.Actor) error {
		a.Pause = 100 * time.Millisecond
		for _, n := range nodes {
			for ; ; a.Turn() {
				c, err := a.Connect(context.Background(), n)
				if err == nil {
					return c.Close()
				}
			}
		}
		return nil
	})
	r.RunFor(4 * time.Second)
}

// StartFails starts a node that must refuse to start, and returns its error.
func (r *Cluster) StartFails(n *sim.Node) (err error) {
	r.Do("operator", func(*sim.Actor) error {
		err = n.Start()
		return nil
	})
	if err == nil {
		r.T.Fatalf("%s has started", n.Name())
	}
	return err
}

// AwaitExit waits until a running node has exited by itself, and returns its error.
func (r *Cluster) AwaitExit(n *sim.Node) (err error) {
	if !r.RunUntil(time.Minute, n.Exited) {
		r.T.Fatalf("%s is still running:\n%s", n.Name(), sim.Tail(n.Log()))
	}
	r.Do("operator", func(*sim.Actor) error {
		err = n.Stop()
		return nil
	})
	return err
}

// CutOff cuts a node off from all others, or reconnects it.
func (r *Cluster) CutOff(n *sim.Node, on bool) {
	for _, other := range r.AllNodes() {
		if other != n {
			r.Network().Cut(n.Host(), other.Host(), on)
			r.Network().Cut(other.Host(), n.Host(), on)
		}
	}
}

// SetSetting changes a setting of a node that is down.
func (r *Cluster) SetSetting(n *sim.Node, name, value string) {
	n.Options.Settings = maps.Clone(n.Options.Settings)
	if n.Options.Settings == nil {
		n.Options.Settings = map[string]string{}
	}
	n.Options.Settings[name] = value
	if err := n.Reconfigure(); err != nil {
		r.T.Fatal(err)
	}
}

// SetClocks sets the skew of all nodes.
func (r *Cluster) SetClocks(skew time.Duration) {
	for _, n := range r.Nodes {
		n.SetSkew(skew)
	}
}

// JumpTo moves all clocks ahead of the simulation's time, which is much cheaper than simulating hours.
func (r *Cluster) JumpTo(skew time.Duration) {
	r.SetClocks(skew)
	r.RunFor(5 * time.Second)
}

// Flush flushes keyspace ks on the given nodes.
func (r *Cluster) Flush(nodes ...*sim.Node) {
	for _, n := range nodes {
		r.Operate(n, "/flush", `{"keyspace": "ks"}`)
	}
}

// Day and Month are the steps by which tests move clocks.
const (
	Day   = 24 * time.Hour
	Month = 30 * Day
)

// Configure changes settings of a stopped node. pairs are names and values.
func Configure(n *sim.Node, t testing.TB, pairs ...string) {
	n.Options.Settings = sim.WithSettings(n.Options.Settings, pairs...)
	if err := n.Reconfigure(); err != nil {
		t.Fatal(err)
	}
}

// Others returns all nodes except n.
func (r *Cluster) Others(n *sim.Node) []*sim.Node {
	return slices.DeleteFunc(slices.Clone(r.Nodes), func(other *sim.Node) bool { return other == n })
}

// Separate cuts some nodes off from all others but not from each other, or reconnects them.
func (r *Cluster) Separate(side []*sim.Node, on bool) {
	for _, a := range side {
		for _, b := range r.Nodes {
			if !slices.Contains(side, b) {
				r.Network().Cut(a.Host(), b.Host(), on)
				r.Network().Cut(b.Host(), a.Host(), on)
			}
		}
	}
}

// CutApart cuts or restores all links between two groups of nodes.
func (r *Cluster) CutApart(some, others []*sim.Node, on bool) {
	for _, a := range some {
		for _, b := range others {
			r.Network().Cut(a.Host(), b.Host(), on)
			r.Network().Cut(b.Host(), a.Host(), on)
		}
	}
}

// DelayTo slows down what the other nodes send to n. A delay of 0 restores the default.
func (r *Cluster) DelayTo(n *sim.Node, delay time.Duration) {
	var l *sim.Link
	if delay > 0 {
		l = &sim.Link{Delay: delay}
	}
	for _, other := range r.Others(n) {
		r.Network().SetLink(other.Host(), n.Host(), l)
	}
}

// Mute holds back what n sends to the other nodes.
func (r *Cluster) Mute(n *sim.Node) {
	for _, other := range r.Others(n) {
		r.Network().Cut(n.Host(), other.Host(), true)
	}
}

// Unmute delivers what Mute has held back, or loses it.
func (r *Cluster) Unmute(n *sim.Node, loses bool) {
	for _, other := range r.Others(n) {
		if loses {
			r.Network().DropConnections(n.Host(), other.Host())
		}
		r.Network().Cut(n.Host(), other.Host(), false)
	}
}

// SetLinks sets the links in both directions between a node and some others. nil restores the default.
func (r *Cluster) SetLinks(n *sim.Node, others []*sim.Node, l *sim.Link) {
	for _, other := range others {
		r.Network().SetLink(n.Host(), other.Host(), l)
		r.Network().SetLink(other.Host(), n.Host(), l)
	}
}

// SetAllLinks sets the links between all nodes. nil restores the default.
func (r *Cluster) SetAllLinks(l *sim.Link) {
	for i, n := range r.Nodes {
		r.SetLinks(n, r.Nodes[:i], l)
	}
}

// QuietLog returns the end of a log without routine messages.
func QuietLog(log string) string {
	var out strings.Builder
	for line := range strings.Lines(log) {
		if !strings.Contains(line, "msg=flushed") && !strings.Contains(line, "msg=compacted") &&
			!strings.Contains(line, "refused") {
			out.WriteString(line)
		}
	}
	return sim.Tail(out.String())
}
