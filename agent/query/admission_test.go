package query

import (
	"fmt"
	"testing"

	"helenus"
	"helenus/agent/admission"
	"helenus/internal/cql/schema"
)

// closedGate rejects every partition.
type closedGate struct{ asked []string }

func (g *closedGate) AdmitPartition(t *schema.Table, key []byte) error {
	g.asked = append(g.asked, fmt.Sprintf("%s %x", t.Name, key))
	return helenus.Errorf(helenus.CodeOverloaded, "hot")
}

// The gate is asked about each request for a single partition, and what it rejects has no effect.
func TestPartitionGate(t *testing.T) {
	to := session(t)
	mustRun(t, to, "ALTER TABLE t ADD l list<int>")
	const asked = "[t 00000001]"
	for text, want := range map[string]string{
		"SELECT v FROM t WHERE k = 1":                          asked,
		"INSERT INTO t (k) VALUES (1)":                         asked,
		"INSERT INTO t (k) VALUES (1) IF NOT EXISTS":           asked,
		"UPDATE t SET l[0] = 1 WHERE k = 1":                    asked,
		"BEGIN BATCH INSERT INTO t (k) VALUES (1) APPLY BATCH": asked,
		"SELECT v FROM t WHERE k IN (1, 2)":                    "[]",
		"DELETE FROM t WHERE k IN (2, 3)":                      "[]",
		"SELECT v FROM t":                                      "[]",
	} {
		gate := &closedGate{}
		to.session.Gate = gate
		got := to.do(ask{text: text, cl: helenus.One, serial: helenus.Serial, now: epoch})
		if fmt.Sprint(gate.asked) != want || (got.err != nil) != (want == asked) {
			t.Errorf("%s: the gate was asked about %v, and the error is %v", text, gate.asked, got.err)
		}
	}
	if rows := mustRun(t, to, "SELECT k FROM t").rows; len(rows) > 0 {
		t.Errorf("rejected writes have left %v", rows)
	}
}

func TestKindsOfText(t *testing.T) {
	reads := admission.KindsOf(admission.Read, admission.Scan)
	writes := admission.KindsOf(admission.Write, admission.Conditional)
	for text, want := range map[string]admission.Kinds{
		"select * from t": reads, "\n INSERT INTO t (k) VALUES (1)": writes, "Begin batch apply batch": writes,
		"DELETE FROM t WHERE k = 1": writes, "DROP TABLE t": 0, "USE ks": 0, "": 0,
	} {
		if got := new(Engine).KindsOf(&Request{Verb: VerbQuery, Text: text, ID: []byte("left over")}); got != want {
			t.Errorf("%q may need the kinds %b, want %b", text, got, want)
		}
	}
}
