package metalog

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// TestVoters is data-driven. Each case lists the members as `<n> <datacenter> <rack>`, with `voter`, `dead` (briefly
// down) or `lost` (down for long). The output is the planned voters.
func TestVoters(t *testing.T) {
	datadriven.RunTest(t, "testdata/voters.txt", func(t *testing.T, d *datadriven.TestData) string {
		s := meta.New(nil)
		apply := func(c meta.Change) {
			next, err := meta.Apply(s, c)
			if err != nil {
				d.Fatalf(t, "%v", err)
			}
			s = next
		}
		apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c",
			Partitioner: token.Murmur3Partitioner{}.Name()})
		var voters []helenus.HostID
		dead, lost := map[helenus.HostID]bool{}, map[helenus.HostID]bool{}
		for line := range strings.Lines(d.Input) {
			f := strings.Fields(line)
			var n byte
			fmt.Sscan(f[0], &n)
			id := helenus.HostID{n}
			at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, n}), 7000)
			apply(meta.Register{Node: meta.Node{HostID: id, Broadcast: at, Listen: at, Native: at,
				Datacenter: helenus.Datacenter(f[1]),
				Rack:       helenus.Rack(f[2]), Tokens: []token.Token{token.FromInt64(int64(n))},
				Level: meta.CurrentLevel}})
			for _, word := range f[3:] {
				switch word {
				case "voter":
					voters = append(voters, id)
				case "lost":
					lost[id], dead[id] = true, true
				case "dead":
					dead[id] = true
				}
			}
		}
		apply(meta.SetVoters{Voters: voters, Group: meta.GroupID{1}})
		want := planVoters(s, func(id helenus.HostID) bool { return !dead[id] },
			func(id helenus.HostID) bool { return lost[id] })
		if want == nil {
			return "no change\n"
		}
		var out []string
		for _, id := range want {
			out = append(out, fmt.Sprint(id[0]))
		}
		return strings.Join(out, " ") + "\n"
	})
}

// TestLeavingVoterHandsOver: a movement cannot end while a leaving node votes, so that node gives up its
// vote to a live majority even if possible successors are dead.
func TestLeavingVoterHandsOver(t *testing.T) {
	for _, dead := range [][]helenus.HostID{{{6}}, {{2}, {3}, {6}}} {
		isDead := func(id helenus.HostID) bool { return slices.Contains(dead, id) }
		got := planVoters(withLeavingVoter(t), func(id helenus.HostID) bool { return !isDead(id) },
			func(helenus.HostID) bool { return false })
		if alive := slices.DeleteFunc(slices.Clone(got), isDead); len(got) != 3 || len(alive) < 2 ||
			slices.Contains(got, helenus.HostID{1}) {
			t.Errorf("with %v dead the next voters are %v, want three of the nodes 2 to 5, most of them alive", dead,
				got)
		}
	}
}

// TestNewVotersDoNotDependOnLeases plans voters for random clusters in which the leased nodes can all stop.
func TestNewVotersDoNotDependOnLeases(t *testing.T) {
	changed := 0
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := &meta.State{}
		var leases []string
		dead, remains := map[helenus.HostID]bool{}, map[helenus.HostID]bool{}
		for i := range 3 + r.IntN(5) {
			id := helenus.HostID{byte(i + 1)}
			s.Nodes = append(s.Nodes,
				&meta.Node{HostID: id, State: ring.Normal, Rack: helenus.Rack(fmt.Sprint(r.IntN(3)))})
			switch r.IntN(8) {
			case 0:
				dead[id] = true
			case 1, 2, 3:
				leases = append(leases, fmt.Sprintf(`{"host": "%s", "owner": "tool"}`, id))
			default:
				remains[id] = true
			}
		}
		s.Jobs = []meta.Job{{Kind: meta.LeasesJob, Cursor: "[" + strings.Join(leases, ",") + "]"}}
		for _, n := range s.Nodes[:votersOf(1+r.IntN(len(s.Nodes)))] {
			s.Voters = append(s.Voters, n.HostID)
		}
		if r.IntN(2) == 0 {
			s.Nodes[0].State = ring.Leaving
			s.Movement = &meta.Movement{Phase: meta.Switched, Nodes: []meta.Relocation{{Host: s.Nodes[0].HostID}}}
		}
		alive := func(id helenus.HostID) bool { return !dead[id] }
		lost := func(id helenus.HostID) bool { return dead[id] }
		isSafe := func(voters []helenus.HostID) bool {
			return (&meta.State{Voters: voters}).HasLiveMajority(func(id helenus.HostID) bool { return remains[id] })
		}
		unleased, got := planVoters(s, alive, lost), planVotersAroundLeases(s, alive, lost)
		if !slices.Equal(got, unleased) {
			changed++
		}
		// The only voter may stop under a lease, and must be able to hand over to a leased node if there is no other.
		if len(got) > 1 && isSafe(s.Voters) && !isSafe(got) {
			t.Fatalf("seed %d: the leases take the majority of the new voters %v away", seed, got)
		}
		if isSafe(unleased) && !slices.Equal(got, unleased) {
			t.Fatalf("seed %d: the leases have changed the safe plan %v to %v", seed, unleased, got)
		}
		hasSuccessor := len(unleased) == 1 ||
			slices.ContainsFunc(s.Nodes[1:], func(n *meta.Node) bool { return remains[n.HostID] })
		if s.Movement != nil && hasSuccessor && unleased != nil && got == nil {
			t.Fatalf("seed %d: the leases keep a voter from leaving", seed)
		}
	}
	if changed == 0 {
		t.Error("no plan was affected by a lease")
	}
}

// withLeavingVoter returns a State with six nodes. The first five vote, and the first is about to leave.
func withLeavingVoter(t *testing.T) *meta.State {
	changes := []meta.Change{meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c",
		Partitioner: token.Murmur3Partitioner{}.Name()}}
	for n := byte(1); n <= 6; n++ {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, n}), 7000)
		changes = append(changes,
			meta.Register{Node: meta.Node{HostID: helenus.HostID{n}, Broadcast: at, Listen: at, Native: at,
				Datacenter: "dc", Rack: "r", Tokens: []token.Token{token.FromInt64(int64(n))},
				Level: meta.CurrentLevel}})
	}
	changes = append(changes, meta.SetVoters{Voters: []helenus.HostID{{1}, {2}, {3}, {4}, {5}}, Group: meta.GroupID{1}},
		meta.BeginMovement{Leaving: []helenus.HostID{{1}}})
	s := meta.New(nil)
	for _, c := range changes {
		var err error
		if s, err = meta.Apply(s, c); err != nil {
			t.Fatal(err)
		}
	}
	return s
}
