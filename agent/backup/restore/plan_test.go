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

func TestChainsGoToTheirNodeOrTheLeastLoaded(t *testing.T) {
	a := attempt{Nodes: []helenus.HostID{{1}, {2}}}
	var parts []*chain.Part
	for _, host := range []byte{7, 1, 8, 2} {
		part := new(chain.Part)
		part.Host = helenus.HostID{host}
		parts = append(parts, part)
	}
	a.assignChains(parts, []int64{10, 50, 60, 0})
	if want := []int{0, 0, 1, -1}; !slices.Equal(a.Downloaders, want) {
		t.Errorf("got %v, want %v", a.Downloaders, want)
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
			both := intersect(token.Normalize([]token.Range{a}), token.Normalize([]token.Range{b}))
			for i := int64(-1); i < 8; i++ {
				at := token.FromInt64(i)
				if want := a.Contains(at) && b.Contains(at); contains(both, at) != want {
					t.Fatalf("token %d in %v and %v: want %t", i, a, b, want)
				}
			}
		}
	}
}

func TestOnlySeveralCopiesAreRewritten(t *testing.T) {
	for copies, want := range map[float64]int64{1: 0, 1 + 1e-12: 0, 1.01: 900, 3: 900} {
		var a attempt
		e := estimate{tables: map[schema.TableID]size{{}: {all: 900, copies: copies}}}
		new(request).addBatches(&a, &e, token.Murmur3Partitioner{}, []*schema.Table{{}}, nil)
		if merge := a.Steps[1]; merge.Phase != report.RestoreMerge || merge.Bytes != want {
			t.Errorf("%v copies: %+v, want a merge of %d bytes", copies, merge, want)
		}
	}
}
