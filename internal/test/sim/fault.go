package sim

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"time"

	"helenus/agent"
	"helenus/agent/cluster/metalog"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// Kind is a type of fault.
type Kind string

// The kinds of faults. In the descriptions, A and B are the nodes Fault.A and Fault.B.
const (
	CutOneWay Kind = "cut one way" // blocks traffic from A to B
	CutBoth   Kind = "cut"         // blocks traffic between A and B
	Isolate   Kind = "isolate"     // partitions A from other nodes, but not from clients
	Split     Kind = "split"       // partitions nodes 0 to A from the remaining nodes
	Slow      Kind = "slow"        // delays traffic from A to B by up to 500 ms
	Lossy     Kind = "lossy"       // drops 30% of the packets between A and B
	Narrow    Kind = "narrow"      // limits traffic from A to B to 16 KiB/s
	Break     Kind = "break"       // resets the connections between A and B
	Pause     Kind = "pause"       // suspends A
	Kill      Kind = "kill"        // kills A's process and later restarts it
	Power     Kind = "power"       // cuts A's power and later restarts it
	KillAll   Kind = "kill all"    // Kill, for all nodes
	PowerAll  Kind = "power all"   // Power, for all nodes
	Skew      Kind = "skew"        // offsets A's clock by up to 10 s
	ClockJump Kind = "clock jump"  // shifts the clocks of some or all nodes by up to a month either way
	SlowDisk  Kind = "slow disk"   // delays A's disk operations by up to 50 ms
	BadDisk   Kind = "bad disk"    // fails a few of A's disk operations, then kills and restarts A
)

// More kinds of faults. LoseNode and LoseDatacenter cannot be undone, so PlanFaults never chooses them.
const (
	Mute           Kind = "mute"            // blocks traffic from A to all other nodes
	Deaf           Kind = "deaf"            // blocks traffic from all other nodes to A
	FullDisk       Kind = "full disk"       // A's disk has no free space
	LoseNode       Kind = "lose node"       // destroys A and its disk
	LoseDatacenter Kind = "lose datacenter" // destroys all nodes in A's datacenter
)

// kinds lists the faults that PlanFaults chooses from, with their relative weights.
var kinds = []struct {
	kind   Kind
	weight int
	two    bool // the fault involves a second node, B
}{
	{Mute, 1, false}, {Deaf, 1, false}, {FullDisk, 2, false},
	{CutOneWay, 3, true}, {CutBoth, 2, true}, {Isolate, 3, false}, {Split, 2, false}, {Slow, 2, true}, {Lossy, 2, true},
	{Narrow, 2, true},
	{Break, 2, true}, {Pause, 2, false}, {Kill, 3, false}, {Power, 3, false}, {KillAll, 1, false}, {PowerAll, 1, false},
	{Skew, 2, false},
	{SlowDisk, 2, false}, {BadDisk, 2, false}, {ClockJump, 2, false},
}

// Fault is one scheduled failure. It starts at the elapsed time At and ends after the duration For. A and B are indexes
// into the nodes that are passed to Inject.
type Fault struct {
	At, For time.Duration
	Kind    Kind
	A, B    int
	two     bool

	// By and Nodes are used only by ClockJump. By is the offset of the clocks. Nodes is a bit mask of the affected
	// nodes, in which node i is bit i modulo 64.
	By    time.Duration
	Nodes uint64
}

// String is the fault's line in the trace.
func (f Fault) String() string {
	if f.Kind == ClockJump {
		return fmt.Sprintf("%v for %v: %s by %v at nodes %b", f.At, f.For, f.Kind, f.By, f.Nodes)
	}
	text := fmt.Sprintf("%v for %v: %s %d", f.At, f.For, f.Kind, f.A+1)
	if f.two {
		text += fmt.Sprintf(" %d", f.B+1)
	}
	return text
}

// PlanFaults returns a random schedule of faults for a cluster with the given number of nodes. All faults lie between
// the elapsed times from and to. They are of the given kinds, or of any kind if none are given.
func PlanFaults(r *rand.Rand, nodes int, from, to time.Duration, of ...Kind) []Fault {
	const (
		gapMax   = 15 * time.Second
		lastsMin = 200 * time.Millisecond
		lastsMax = 20 * time.Second
	)
	var faults []Fault
	for at := from; ; {
		at += time.Duration(r.Int64N(int64(gapMax))).Round(time.Millisecond)
		if at >= to {
			return faults
		}
		f := ChooseFault(r, nodes, of)
		f.At = at
		f.For = min(lastsMin+time.Duration(r.Int64N(int64(lastsMax))).Round(time.Millisecond), to-at)
		faults = append(faults, f)
	}
}

// ChooseFault returns a random fault for a cluster of the given size. If of is not empty, the fault has one of those
// kinds.
func ChooseFault(r *rand.Rand, nodes int, of []Kind) Fault {
	var choices []int
	for i, k := range kinds {
		wanted := len(of) == 0
		for _, o := range of {
			wanted = wanted || o == k.kind
		}
		if !wanted || (nodes < 2 && k.two) {
			continue
		}
		for range k.weight {
			choices = append(choices, i)
		}
	}
	k := kinds[choices[r.IntN(len(choices))]]
	f := Fault{Kind: k.kind, A: r.IntN(nodes), two: k.two}
	if f.Kind == Split {
		f.A = r.IntN(max(nodes-1, 1)) // both sides must have a node
	}
	if f.Kind == ClockJump {
		f.By, f.Nodes = chooseJump(r, nodes)
	}
	if f.two {
		f.B = (f.A + 1 + r.IntN(nodes-1)) % nodes
	}
	return f
}

// chooseJump returns a random offset and node mask for a ClockJump. Half of the jumps affect all nodes at once, as a
// faulty time server would.
func chooseJump(r *rand.Rand, nodes int) (by time.Duration, at uint64) {
	const day = 24 * time.Hour
	by = []time.Duration{time.Minute, 2 * time.Hour, day, 30 * day}[r.IntN(4)]
	if r.IntN(2) == 0 {
		by = -by
	}
	all := uint64(math.MaxUint64) >> max(0, 64-nodes)
	if r.IntN(2) == 0 {
		return by, all
	}
	return by, 1 + r.Uint64N(all)
}

// jump sets the clock skew of the nodes that are selected by f.Nodes.
func (f Fault) jump(nodes []*Node, skew time.Duration) {
	for i, n := range nodes {
		if f.Nodes>>(i%64)&1 != 0 {
			n.SetSkew(skew)
		}
	}
}

// Inject schedules the start and end of each fault. Fault.A and Fault.B index into nodes.
func (s *Sim) Inject(nodes []*Node, faults []Fault) {
	for _, f := range faults {
		after := f.At - s.Elapsed()
		s.At(after, "fault "+f.String(), func() { s.StartFault(nodes, f) })
		s.At(after+f.For, "fault over "+f.String(), func() { s.EndFault(nodes, f) })
	}
}

// StartFault begins a fault now. The numbers in f are indexes of nodes.
func (s *Sim) StartFault(nodes []*Node, f Fault) {
	a, b := nodes[f.A], nodes[f.B]
	n := s.net
	switch f.Kind {
	case CutOneWay, CutBoth, Isolate, Split, Mute, Deaf:
		s.CutLinks(nodes, f, true)
	case Slow:
		n.SetLink(a.host, b.host, &Link{Delay: 20 * time.Millisecond, Jitter: 480 * time.Millisecond})
	case Lossy:
		lossy := defaultLink
		lossy.Loss = 0.3
		n.SetLink(a.host, b.host, &lossy)
		n.SetLink(b.host, a.host, &lossy)
	case Narrow:
		narrow := defaultLink
		narrow.BytesPerSecond = 16 << 10
		n.SetLink(a.host, b.host, &narrow)
	case FullDisk:
		a.SetDiskFull(true)
	case LoseNode, LoseDatacenter:
		for _, x := range nodes {
			if x == a || (f.Kind == LoseDatacenter && x.Options.Datacenter == a.Options.Datacenter) {
				x.Lose()
			}
		}
	case Break:
		n.Break(a.host, b.host)
	case Pause:
		a.Pause(true)
	case Kill:
		s.Kill(a)
	case Power:
		s.CutPower(a)
	case KillAll:
		for _, x := range nodes {
			s.Kill(x)
		}
	case PowerAll:
		for _, x := range nodes {
			s.CutPower(x)
		}
	case Skew:
		a.SetSkew(time.Duration(s.rand.Int64N(int64(20*time.Second))) - 10*time.Second)
	case ClockJump:
		f.jump(nodes, f.By)
	case SlowDisk:
		a.SetDiskDelay(50 * time.Millisecond)
	case BadDisk:
		a.FailDisk(1+s.rand.IntN(3),
			fmt.Errorf("%w: %w", ErrInjected, []error{syscall.EIO, syscall.ENOSPC}[s.rand.IntN(2)]))
	}
}

// EndFault undoes StartFault, and restarts the nodes that the fault has stopped.
func (s *Sim) EndFault(nodes []*Node, f Fault) {
	a, b := nodes[f.A], nodes[f.B]
	n := s.net
	switch f.Kind {
	case CutOneWay, CutBoth, Isolate, Split, Mute, Deaf:
		s.CutLinks(nodes, f, false)
	case Slow, Lossy, Narrow:
		n.SetLink(a.host, b.host, nil)
		n.SetLink(b.host, a.host, nil)
	case Pause:
		a.Pause(false)
	case FullDisk:
		a.SetDiskFull(false)
	case Kill, Power:
		s.Restart(a)
	case KillAll, PowerAll:
		for _, x := range nodes {
			s.Restart(x)
		}
	case Skew:
		a.SetSkew(0)
	case ClockJump:
		f.jump(nodes, 0)
	case SlowDisk:
		a.SetDiskDelay(0)
	case BadDisk:
		a.FailDisk(0, nil)
		s.Kill(a) // a node does not recover from disk errors without a restart
		s.Restart(a)
	}
}

// CutLinks cuts or restores the links that a partition of the given nodes affects.
func (s *Sim) CutLinks(nodes []*Node, f Fault, on bool) {
	for i, a := range nodes {
		for j, b := range nodes {
			blocked := false
			switch f.Kind {
			case CutOneWay:
				blocked = i == f.A && j == f.B
			case CutBoth:
				blocked = (i == f.A && j == f.B) || (i == f.B && j == f.A)
			case Mute:
				blocked = i == f.A && j != f.A
			case Deaf:
				blocked = i != f.A && j == f.A
			case Isolate:
				blocked = (i == f.A) != (j == f.A)
			case Split:
				blocked = (i <= f.A) != (j <= f.A)
			}
			if blocked {
				s.net.Cut(a.host, b.host, on)
			}
		}
	}
}

// Kill kills the process of a node, if it has one. Its disk keeps all writes, even those that were not synced.
func (s *Sim) Kill(n *Node) {
	if n.Alive() {
		n.Crash(n.disk.Kill())
	}
}

// CutPower cuts the power of a node, if it is running. Its disk loses a random part of what was not synced.
func (s *Sim) CutPower(n *Node) {
	if n.Alive() {
		n.CutPower(n.disk.Crash(s.rand))
	}
}

// Restart starts a node unless it is already running or was lost. It returns immediately; the start happens in a new
// actor, which retries while a disk fault makes it fail.
func (s *Sim) Restart(n *Node) {
	// Two actors for one incarnation would run at the same time, and could both start an agent.
	next := len(n.lives) + 1
	if n.Alive() || n.lost || n.requestedLife == next {
		return
	}
	n.requestedLife = next
	s.Go(fmt.Sprintf("start of %s, life %d", n.name, next), func(a *Actor) {
		for !n.Alive() && !n.lost {
			// Remember the index of this incarnation. If the node is killed while it starts, n.life may already be the
			// next incarnation when Start returns.
			life := len(n.lives)
			err := n.Start()
			switch {
			case err == nil || n.lives[life].dead.Load() || errors.Is(err, metalog.ErrRemoved):
				return
			case n.MayBeStale && (agent.IsStale(err) || errors.Is(err, metalog.ErrCloned)):
				return
			case !errors.Is(err, ErrInjected) && !(n.filled && vfs.ResourceExhausted(err)):
				s.Errorf("start of %s: %v\n%s", n.name, err, Tail(n.Log()))
				return
			}
			a.Turn() // retry until the disk fault is over
		}
	})
}

// ErrInjected is wrapped in every error that BadDisk injects.
var ErrInjected = errors.New("injected")

// Heal ends all faults on the nodes and the links between them, and restarts the nodes that are down.
func (s *Sim) Heal(nodes []*Node) {
	s.Note("all faults are over")
	for _, a := range nodes {
		for _, b := range nodes {
			if a != b {
				s.net.Cut(a.host, b.host, false)
				s.net.SetLink(a.host, b.host, nil)
			}
		}
		a.Pause(false)
		a.SetSkew(0)
		a.SetDiskDelay(0)
		a.FailDisk(0, nil)
		a.SetDiskFull(false)
		s.Restart(a)
	}
}

// Errorf fails the test and prints how to replay the run. Only the first failure of a run is reported, because
// later ones usually follow from it.
func (s *Sim) Errorf(format string, args ...any) {
	if s.failed.Swap(true) {
		return
	}
	s.t.Errorf("seed %d, at %v: %s\n%s", s.seed, s.Elapsed(), fmt.Sprintf(format, args...), s.Replay())
}

// Replay returns the command that reproduces this run, followed by the end of the trace.
func (s *Sim) Replay() string {
	test, _, _ := strings.Cut(s.t.Name(), "/")
	return replayPrefix + testenv.ReplayCommand(test, os.Environ()) + "\nthe last events:\n" + Tail(s.Trace())
}

const replayPrefix = "to reproduce: "

// Tail returns the last 4 KiB of text, starting at a line boundary.
func Tail(text string) string {
	const bytesMax = 4 << 10
	if len(text) > bytesMax {
		text = text[len(text)-bytesMax:]
		if _, whole, _ := strings.Cut(text, "\n"); whole != "" {
			text = whole
		}
	}
	return text
}
