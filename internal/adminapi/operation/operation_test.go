package operation

import (
	"context"
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"

	"helenus/internal/adminapi/report"
)

// TestRequestsRoundTrip checks that a server decodes each request exactly as the client encoded it.
func TestRequestsRoundTrip(t *testing.T) {
	yes := true
	for _, tt := range []struct {
		op      *Spec
		request any
	}{
		{Version.Spec, report.Empty{}},
		{Status.Spec, report.KeyspaceRequest{Keyspace: "a&b=c"}},
		{GetEndpoints.Spec, report.KeyRequest{Keyspace: "ks", Table: "t", Key: `a:b\:c/d?e ü`}},
		{TableStats.Spec, report.TablesRequest{Keyspace: "ks", Tables: []string{"a", "b c"}}},
		{Job.Spec, report.JobRequest{ID: "a b/c"}},
		{CancelJob.Spec, report.JobRequest{ID: "x"}},
		{ChangeHints.Spec, report.HintChange{Enabled: &yes, Datacenter: &report.HintsDatacenter{Name: "dc1"}}},
		{StopDaemon.Spec, report.StopRequest{Drain: true, Generation: 7}},
		{CheckMaintenance.Spec, report.MaintenanceRequest{Members: []string{"a", "b"}, Owner: "o", Permanent: true}},
	} {
		var got any
		var failure error
		mux := http.NewServeMux()
		mux.HandleFunc(tt.op.Method()+" "+Prefix+tt.op.Path,
			func(_ http.ResponseWriter, r *http.Request) { got, failure = tt.op.Decode(r) })
		path, body, err := tt.op.Encode(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		r := httptest.NewRequest(tt.op.Method(), path, body)
		r.Header.Set("Content-Type", "application/json")
		mux.ServeHTTP(httptest.NewRecorder(), r)
		if failure != nil || !reflect.DeepEqual(got, tt.request) {
			t.Errorf("%s %s: got %+v, %v, want %+v", tt.op.Name, path, got, failure, tt.request)
		}
	}
}

func TestHandlers(t *testing.T) {
	node := Handlers{Status.By(func(_ context.Context, r report.KeyspaceRequest) (report.Ring, error) {
		return report.Ring{Keyspace: r.Keyspace}, nil
	})}
	if ring, err := Status.Ask(t.Context(), node, report.KeyspaceRequest{Keyspace: "ks"}); err != nil ||
		ring.Keyspace != "ks" {
		t.Errorf("Status = %+v, %v, want keyspace ks", ring, err)
	}
	if _, err := Ring.Ask(t.Context(), node, report.KeyspaceRequest{}); report.KindOf(err) != report.Unsupported {
		t.Errorf("what the node cannot do: %v", err)
	}
	if _, err := Ring.Ask(t.Context(), confused{}, report.KeyspaceRequest{}); err == nil {
		t.Error("an answer of another type is taken")
	}
}

// confused responds to every operation with a string.
type confused struct{}

func (confused) Do(context.Context, *Spec, any) (any, error) { return "?", nil }

func TestRedact(t *testing.T) {
	type request struct {
		Name  string `json:"name"`
		Token string `json:"token" secret:"true"`
		Key   []byte `json:"key"   secret:"true"`
		Uses  int    `json:"uses"`
	}
	op := change[request, report.Empty](Administer, PerNode, "x", "/x", "")
	arguments, problem := op.Spec.Redact(request{Name: "a", Token: "hunter2", Key: []byte("k")},
		report.Errorf(report.NotFound, "no token hunter2"))
	if arguments != `{"key":"*******","name":"a","token":"*******"}` || problem != "no token *******" {
		t.Errorf("Redact = %s, %q, want the key and the token masked, and the name kept", arguments, problem)
	}
	arguments, _ = BalanceRun.Spec.Redact(report.BalanceRequest{Goal: `{"by": "bytes"}`}, nil)
	if arguments != `{"goal":{"by":"bytes"}}` {
		t.Errorf("Redact = %s, want the goal without escapes", arguments)
	}
	if !op.Spec.HasSecrets() || Flush.Spec.HasSecrets() {
		t.Error("HasSecrets does not follow the tags")
	}
}
