package metalog

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta"
)

func address(n byte) helenus.Endpoint {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, n}), 7000)
}

func newFacts(n byte, seeds ...byte) *nodeInfo {
	f := &nodeInfo{Host: helenus.HostID{n}, Addr: address(n), ClusterName: "c", Partitioner: "p", Level: 2}
	for _, s := range seeds {
		f.Seeds = append(f.Seeds, address(s))
	}
	f.Seeds = seedList(f.Seeds)
	return f
}

func TestPlanEntry(t *testing.T) {
	seen := func(f *nodeInfo) seedStatus { return seedStatus{addr: f.Addr, info: f} }
	silent := func(n byte) seedStatus { return seedStatus{addr: address(n), reason: "does not respond"} }
	member := func(n byte, change func(*nodeInfo)) seedStatus {
		f := newFacts(n, 1)
		f.Cluster = meta.ClusterID{9}
		if change != nil {
			change(f)
		}
		return seen(f)
	}
	other := func(n byte, change func(*nodeInfo)) seedStatus {
		f := newFacts(n, 1, 2, 3)
		change(f)
		return seen(f)
	}
	promised := newFacts(1, 1, 2, 3)
	promised.Promised = helenus.HostID{2}
	for _, c := range []struct {
		what   string
		me     *nodeInfo
		sights []seedStatus
		want   string // founds, joins <n>, waits <text>, error <text>
	}{
		{"a seed that has left the cluster", newFacts(4, 1, 2),
			[]seedStatus{member(1, func(f *nodeInfo) { f.Epoch = 10 }), member(2, func(f *nodeInfo) { f.Epoch = 12 })},
			"joins 2"},
		{"two of three, the lowest", newFacts(1, 1, 2, 3), []seedStatus{seen(newFacts(2, 1, 2, 3)), silent(3)},
			"founds"},
		{"all, not the lowest", newFacts(2, 1, 2, 3),
			[]seedStatus{seen(newFacts(1, 1, 2, 3)), seen(newFacts(3, 1, 2, 3))}, "waits 01000000"},
		{"one of three", newFacts(1, 1, 2, 3), []seedStatus{silent(2), silent(3)},
			"waits 127.0.0.2:7000 does not respond"},
		{"one of two", newFacts(1, 1, 2), []seedStatus{silent(2)}, "waits 1 of 2"},
		{"two of four", newFacts(1, 1, 2, 3, 4), []seedStatus{seen(newFacts(2, 1, 2, 3, 4)), silent(3), silent(4)},
			"waits 2 of 4"},
		{"an address given twice counts once", newFacts(1, 1, 2, 2, 2), []seedStatus{silent(2)}, "waits 1 of 2"},
		{"another list", newFacts(1, 1, 2, 3), []seedStatus{seen(newFacts(2, 1, 2)), silent(3)},
			"waits 127.0.0.2:7000 has a different seed list"},
		{"another name", newFacts(1, 1, 2, 3),
			[]seedStatus{other(2, func(f *nodeInfo) { f.ClusterName = "d" }), silent(3)},
			`waits 127.0.0.2:7000 is configured for cluster "d"`},
		{"another partitioner", newFacts(1, 1, 2, 3),
			[]seedStatus{other(2, func(f *nodeInfo) { f.Partitioner = "q" }), silent(3)},
			"waits 127.0.0.2:7000 is configured with q"},
		{"no seed itself", newFacts(4, 1, 2, 3),
			[]seedStatus{seen(newFacts(1, 1, 2, 3)), seen(newFacts(2, 1, 2, 3)), seen(newFacts(3, 1, 2, 3))},
			"waits only a seed can"},
		{"promised to another", promised, []seedStatus{seen(newFacts(2, 1, 2, 3)), silent(3)}, "waits was chosen"},
		{"a cluster there", newFacts(1, 1, 2, 3), []seedStatus{silent(2), member(3, nil)}, "joins 3"},
		{"a cluster before a founding", newFacts(1, 1, 2, 3), []seedStatus{seen(newFacts(2, 1, 2, 3)), member(3, nil)},
			"joins 3"},
		{"another cluster's name", newFacts(1, 1, 2),
			[]seedStatus{member(2, func(f *nodeInfo) { f.ClusterName = "d" })}, `error "d"`},
		{"another cluster's partitioner", newFacts(1, 1, 2),
			[]seedStatus{member(2, func(f *nodeInfo) { f.Partitioner = "q" })}, "error uses q"},
		{"a newer cluster", newFacts(1, 1, 2), []seedStatus{member(2, func(f *nodeInfo) { f.Level = 3 })},
			"error upgrade this node"},
		{"right and wrong cluster", newFacts(1, 1, 2, 3),
			[]seedStatus{member(2, nil), member(3, func(f *nodeInfo) { f.ClusterName = "d" })}, `error "d"`},
	} {
		got, err := planEntry(c.me, c.sights)
		text := ""
		switch {
		case err != nil:
			text = "error " + err.Error()
		case got.step == founds:
			text = "founds"
		case got.step == joins:
			text = fmt.Sprintf("joins %d", c.sights[got.at].addr.Addr().As4()[3])
		default:
			text = "waits " + got.why
		}
		kind, detail, _ := strings.Cut(c.want, " ")
		if !strings.HasPrefix(text, kind) || !strings.Contains(text, detail) {
			t.Errorf("%s: %s, want %s", c.what, text, c.want)
		}
	}
}

// TestFoundingPromises: a promise holds until its holder gives it back in a later round.
func TestFoundingPromises(t *testing.T) {
	me := newFacts(2, 1, 2, 3)
	ask := func(n byte, round uint64, founding bool) *nodeInfo {
		f := newFacts(n, 1, 2, 3)
		f.Round, f.Founding = round, founding
		return f
	}
	var p promise
	for i, c := range []struct {
		asker *nodeInfo
		want  byte // whose promise it is then; 0: nobody's
	}{
		{ask(3, 5, true), 0}, // this node is lower
		{ask(1, 5, true), 1},
		{ask(2, 5, true), 1},  // itself
		{ask(1, 4, false), 1}, // late
		{ask(1, 5, false), 1},
		{ask(1, 5, true), 1},
		{ask(3, 9, false), 1},
		{ask(1, 6, false), 0},
		{ask(2, 7, true), 2},
		{ask(1, 8, true), 2},
	} {
		lowest := min(c.asker.Host[0], me.Host[0])
		p = answerFounding(me, p, c.asker, helenus.HostID{lowest})
		if p.Host != (helenus.HostID{c.want}) {
			t.Errorf("request %d: promised to %v, want %d", i, p.Host, c.want)
		}
	}
	other := ask(1, 9, true)
	other.ClusterName = "d"
	if p := answerFounding(me, promise{}, other, other.Host); p != (promise{}) {
		t.Error("a promise to found another cluster")
	}
	joined := ask(1, 9, false)
	joined.Cluster = meta.ClusterID{1}
	if p := answerFounding(me, promise{Host: joined.Host}, joined, me.Host); p.Host != joined.Host {
		t.Error("a founder gave its promise back")
	}
}

// TestOneFounder tries every interleaving of the requests of three nodes, and checks that at most one of them may found
// a cluster.
func TestOneFounder(t *testing.T) {
	var walk func(promises [3]promise, granted [3][3]bool, next [3]int, path string)
	count := 0
	all := []*nodeInfo{newFacts(1, 1, 2, 3), newFacts(2, 1, 2, 3), newFacts(3, 1, 2, 3)}
	walk = func(promises [3]promise, granted [3][3]bool, next [3]int, path string) {
		count++
		founders := 0
		for i := range 3 {
			n := 0
			for j := range 3 {
				if granted[i][j] {
					n++
				}
			}
			if granted[i][i] && n >= 2 {
				founders++
			}
		}
		if founders > 1 {
			t.Fatalf("two founders after %s", path)
		}
		for i := range 3 { // node i asks the next one: first itself
			if next[i] == 3 || (next[i] > 0 && !granted[i][i]) {
				continue
			}
			j := (i + next[i]) % 3
			asker := *all[i]
			asker.Founding, asker.Round = true, 1
			// It may not have seen those that are lower.
			p := promises
			g := granted
			n := next
			p[j] = answerFounding(all[j], p[j], &asker, asker.Host)
			g[i][j] = p[j].Host == asker.Host
			n[i]++
			walk(p, g, n, fmt.Sprintf("%s %d?%d", path, i, j))
		}
	}
	walk([3]promise{}, [3][3]bool{}, [3]int{}, "")
	if count < 100 {
		t.Errorf("only %d states", count)
	}
}
