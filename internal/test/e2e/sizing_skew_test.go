//go:build linux

package e2e

import (
	"strings"
	"testing"

	"helenus/internal/test/testenv"
	"helenus/stress/sizing"
)

// TestSizeUsesSkewOfProfile measures a table with a composite key, one of whose columns is skewed.
func TestSizeUsesSkewOfProfile(t *testing.T) {
	testenv.NeedLong(t)
	l := newSizedLab(t, buildPrograms(t), 3)
	l.run(`cat >p.yaml <<EOF
keyspace: ks
table: t
table_definition: CREATE TABLE t (a int, b bigint, v blob, PRIMARY KEY ((a, b)))
columnspec: [{name: a, population: uniform(1..4)}, {name: b, population: zipf(1..500m)}]
queries: {get: {cql: 'SELECT v FROM t WHERE a = ? AND b = ?', fields: samerow}}
EOF`)
	l.run("ctl size $ADMIN p.yaml --rate 10k --data 1b --slo 'p99<1m' --sample 5k --trial 1s --allow-busy")

	var m sizing.Measurement
	l.decode(&m, l.run("cat p.size.json"))
	if m.Distribution != "zipf(1..500m)" {
		t.Errorf("the partitions were chosen by %s", m.Distribution)
	}
	l.awaitSchema()
	for _, p := range l.nodes {
		if out := l.run("ctl -h %s -p %d listsnapshots", p.host, p.admin); strings.Contains(out, "ctl_size") {
			t.Errorf("%s has a snapshot:\n%s", p.host, out)
		}
	}
}
