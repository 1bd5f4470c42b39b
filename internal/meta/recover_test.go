package meta

import (
	"fmt"
	"testing"

	"helenus"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

func TestDivergence(t *testing.T) {
	base := threeNodes(t, "3")
	add := func(name string, kind types.Kind) Change {
		return ddl.AddColumns{Keyspace: "ks", Table: "t",
			Columns: []ddl.ColumnDef{{Name: name, Type: types.Native(kind)}}}
	}
	recoverOn := func(n byte) Change { return Recover{helenus.HostID{n}, GroupID{n}} }
	voters := SetVoters{[]helenus.HostID{{2}}, GroupID{9}}
	for _, test := range []struct {
		name        string
		here, later []Change
		want        string // dropped, conflicts
	}{
		{"behind", nil, []Change{add("a", types.Int), recoverOn(1)}, "none"},
		{"other voters", []Change{voters}, []Change{recoverOn(1), add("b", types.Int)}, "none"},
		{"same recovery", []Change{recoverOn(1), add("a", types.Int)},
			[]Change{recoverOn(1), add("a", types.Int), recoverOn(2)}, "none"},
		{"idle second recovery", []Change{recoverOn(1)}, []Change{recoverOn(2)}, "none"},
		{"other column", []Change{add("a", types.Text)}, []Change{recoverOn(1), add("b", types.Int)},
			"[] [column ks.t.a]"},
		{"two recoveries later", []Change{add("a", types.Text)}, []Change{recoverOn(1), recoverOn(2)},
			"[] [column ks.t.a]"},
		{"same column", []Change{add("a", types.Text)}, []Change{recoverOn(1), add("a", types.Text)},
			"[column ks.t.a] []"},
		{"same name", []Change{add("a", types.Text)}, []Change{recoverOn(1), add("a", types.Int)},
			"[] [column ks.t.a]"},
		{"both recovered", []Change{recoverOn(1), add("a", types.Text)}, []Change{recoverOn(2), add("b", types.Int)},
			"[] [column ks.t.a]"},
		{"truncation", []Change{Truncate{Table: base.Schema.Find("ks", "t").ID}}, []Change{recoverOn(1)},
			"[this node's rows of table ks.t] []"},
		{"movement", []Change{BeginMovement{Leaving: []helenus.HostID{{3}}, Force: true}}, []Change{recoverOn(1)},
			"[] [] other ring"},
		{"role", []Change{CreateRole{Name: "r"}}, []Change{recoverOn(1)}, "[] []"},
	} {
		states := [2]*State{base, base}
		for i, changes := range [][]Change{test.here, test.later} {
			for _, c := range changes {
				states[i] = must(t, states[i], c)
			}
			var err error
			if states[i], err = DecodeState(EncodeState(nil, states[i]), nil); err != nil {
				t.Fatal(err)
			}
		}
		got := "none"
		if d := states[0].DivergenceFrom(states[1]); d != nil {
			got = fmt.Sprint(d.Dropped, d.Conflicts)
			if d.RingDiffers {
				got += " other ring"
			}
		}
		if got != test.want || states[0].Epoch >= states[1].Epoch {
			t.Errorf("%s: epochs %d and %d, divergence %s, want %s", test.name, states[0].Epoch, states[1].Epoch, got,
				test.want)
		}
	}
}
