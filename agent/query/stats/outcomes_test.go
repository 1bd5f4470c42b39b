package stats

import (
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
)

func TestOutcomeOf(t *testing.T) {
	tombstones := &helenus.Error{Code: helenus.CodeReadFailure, Failures: []helenus.Failure{{Reason: 1}}}
	for err, want := range map[*helenus.Error]Outcome{
		nil:                              slow,
		tombstones:                       tooManyTombstones,
		{Code: helenus.CodeCASUnknown}:   timedOut,
		{Code: helenus.CodeUnavailable}:  unavailable,
		{Code: helenus.CodeOverloaded}:   Overloaded,
		{Code: helenus.CodeWriteFailure}: replicaFailed,
		{Code: helenus.CodeServer}:       serverFailed,
		{Code: helenus.CodeUnauthorized}: clientFailed,
	} {
		if got := OutcomeOf(err, 2*time.Second); got != want {
			t.Errorf("%+v: got %d, want %d", err, got, want)
		}
	}
}

func TestTroublesAreRecent(t *testing.T) {
	r := newTestRegistry()
	e := r.entry(1, r.Role("app", 1), "SELECT")
	e.CountOutcome(clientFailed)
	if got := r.Troubles(); got != nil {
		t.Errorf("the client's own fault is reported: %+v", got)
	}

	e.CountOutcome(timedOut)
	e.CountOutcome(slow)
	r.tick(1)
	got := r.Troubles()
	if len(got) != 1 {
		t.Fatalf("got %+v", got)
	}
	if g := got[0]; g.Role != "app" || g.Requests != 3 || g.Slow != 1 || g.FailedTotal() != 1 {
		t.Errorf("got %+v", g)
	}

	r.tick(1)
	if got := r.Troubles(); got != nil {
		t.Errorf("after two minutes: %+v", got)
	}
}

func TestFailureCountersNeverFall(t *testing.T) {
	r := newTestRegistry()
	r.entry(1, r.Role("app", 1), "SELECT").CountOutcome(timedOut)
	reads := series{tableName{"ks", "t"}, report.ReadOperation}

	r.dropped = "app"
	if got := r.totals().bySeries[reads][timedOut]; got != 1 {
		t.Errorf("without the role, the table has %d timeouts", got)
	}

	r.dropped = "t"
	if got := r.totals(); len(got.bySeries) != 0 || got.byOperation[report.ReadOperation][timedOut] != 1 {
		t.Errorf("without the table: %+v", got)
	}
}

func TestFailuresAreNotFastCalls(t *testing.T) {
	r := newTestRegistry()
	r.call(1, time.Second)
	for range 1000 {
		r.entry(1, Role{}, "SELECT").Record(&Call{Took: time.Microsecond, Outcome: unavailable})
	}

	s := r.Report(report.StatementsRequest{}).Statements[0]
	if s.Calls != 1001 || s.Nanos != int64(time.Second+time.Millisecond) || s.P99Micros < 900_000 {
		t.Errorf("got %+v", s)
	}
	if got := r.TableLatencies()[0].Reads.Count; got != 1 {
		t.Errorf("the table's histogram has %d reads", got)
	}
}
