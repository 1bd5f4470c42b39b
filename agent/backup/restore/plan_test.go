package restore

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

func TestRequestedNames(t *testing.T) {
	for _, c := range []struct{ keyspace, table, as, want string }{
		{"", "", "", "<nil>"},
		{"ks", "", "copy", "<nil>"},
		{"ks", "t", "other.t", "<nil>"},
		{"ks", "t", "system", "<nil>"}, // a table of that name
		{"", "", "copy", "name the keyspace"},
		{"ks", "", "other.t", "only as another keyspace"},
		{"ks", "t", "other.", "use TABLE or KEYSPACE.TABLE"},
		{"ks", "", "system", "system keyspaces"},
		{"ks", "t", "system.t", "system keyspaces"},
		{"system_auth", "", "", "--roles"},
	} {
		err := checkNames(report.RestoreRequest{Keyspace: c.keyspace, Table: c.table, As: c.as})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestReplicationInOtherDatacenters(t *testing.T) {
	ks := &schema.Keyspace{Name: "ks",
		Replication: schema.Replication{Class: ring.NetworkName, Options: map[string]string{"east": "2", "west": "3"}}}
	for _, c := range []struct {
		datacenters, want string
		warns             bool
	}{
		{"east west north", "map[east:2 west:3] <nil>", false},
		{"east", "map[east:2] <nil>", true},
		{"north", "map[north:3] <nil>", true},
		{"east north", "create the keyspace", false},
	} {
		live := meta.New(nil)
		for dc := range strings.FieldsSeq(c.datacenters) {
			live.Nodes = append(live.Nodes, &meta.Node{Datacenter: helenus.Datacenter(dc)})
		}
		got, warning, err := replicationIn(live, ks)
		if !strings.Contains(fmt.Sprint(got.Options, err), c.want) || (warning != "") != c.warns {
			t.Errorf("%+v: got %v, %q, %v", c, got.Options, warning, err)
		}
	}
}

func TestChainsGoToTheirNodeOrItsSuccessor(t *testing.T) {
	a := attempt{Nodes: []helenus.HostID{{1}, {2}, {3}}}
	parts := []*chain.Part{{Host: helenus.HostID{7}}, {Host: helenus.HostID{1}}, {Host: helenus.HostID{8}}, nil}
	a.chooseReaders(parts, map[chainOnNode]float64{{0, a.Nodes[0]}: 1, {0, a.Nodes[2]}: 0.5, {2, a.Nodes[2]}: 1})
	if want := []int{2, 0, 1, -1}; !slices.Equal(a.Readers, want) {
		t.Errorf("got %v, want %v", a.Readers, want)
	}
}

// A table without writes keeps its base backup for a day, so its part has a day of the other tables' log.
func TestPlanCountsOnlyLogThatTablesCanUse(t *testing.T) {
	const gib = 1 << 30
	s := &meta.State{Partitioner: token.Murmur3Partitioner{}, Schema: schemaOf("quiet", "busy")}
	for _, c := range []struct{ base, log, want int64 }{
		{0, 500 * gib, 1 * gib},
		{5 * gib, 500 * gib, 5 * gib},
		{900 * gib, 500 * gib, 250 * gib},
	} {
		quiet := chain.TablePart{ID: s.Schema.Find("ks", "quiet").ID, Ranges: []token.Range{token.Whole()},
			Files: []chain.File{{Size: c.base}}}
		part := &chain.Part{Tables: []chain.TablePart{quiet}, Chunks: []chain.Chunk{{Size: c.log}}}
		a := attempt{Nodes: []helenus.HostID{{1}}, Readers: []int{0}}
		e := newEstimate(s, &a, []*chain.Part{part})
		e.addReader(0, part)
		if got := e.disk(a.Nodes[0]); got != c.want {
			t.Errorf("%+v: the reader needs %d bytes for the log", c, got)
		}
	}
}

// The estimate for the commit log can be far too high, so it must not keep an operator from restoring.
func TestPlanRefusesOnlyIfSSTablesDoNotFit(t *testing.T) {
	host := helenus.HostID{1}
	e := estimate{peak: map[helenus.HostID]int64{host: 100}, kept: map[helenus.HostID]int64{host: 300}}
	for _, c := range []struct {
		free                    int64
		isDrill, refuses, warns bool
	}{
		{free: 99, refuses: true},
		{free: 100, warns: true},
		{free: 100, isDrill: true, refuses: true},
		{free: 300},
	} {
		d := &draft{}
		d.shown.Nodes = []report.RestoreNode{{NeededBytes: e.disk(host), FreeBytes: &c.free}}
		if c.isDrill {
			d.Sample = new(sample)
		}
		err := d.checkSpace([]helenus.HostID{host}, e)
		if (err != nil) != c.refuses || (len(d.shown.Warnings) > 0) != c.warns {
			t.Errorf("%+v: got the error %v and the warnings %q", c, err, d.shown.Warnings)
		}
	}
}

// A mistake at the end of a range would make a restore skip rows.
func TestIntersectionOfAllSmallRanges(t *testing.T) {
	var all []token.Range
	for i := range int64(16) {
		all = append(all, token.Range{Left: token.FromInt64(i / 4 * 2), Right: token.FromInt64(i % 4 * 2)})
	}
	for _, a := range all {
		for _, b := range all {
			var both []token.Range
			for _, r := range token.Normalize([]token.Range{b}) {
				both = append(both, within(token.Normalize([]token.Range{a}), r)...)
			}
			for i := int64(-1); i < 8; i++ {
				at := token.FromInt64(i)
				if want := a.Contains(at) && b.Contains(at); contains(both, at) != want {
					t.Fatalf("token %d in %v and %v: want %t", i, a, b, want)
				}
			}
		}
	}
}
