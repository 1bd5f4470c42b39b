package alarm

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/metrics"
)

// cluster has the members 1 and 2, and is seen from member 2.
type cluster struct{ firstIsUp bool }

func (c *cluster) Alive(id helenus.HostID) bool { return c.firstIsUp || id[0] == 2 }

func (c *cluster) Running() bool { return true }

func TestAlarm(t *testing.T) {
	posts := make(chan string, 1)
	statuses := make(chan int, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Text string }
		_ = json.NewDecoder(r.Body).Decode(&body) // the text is checked
		posts <- body.Text
		select {
		case status := <-statuses:
			w.WriteHeader(status)
		default:
		}
	}))
	defer receiver.Close()

	var found []report.Finding
	var log bytes.Buffer
	members := &cluster{}
	doctor := func(ctx context.Context, _ report.Empty) (report.Diagnosis, error) {
		if level := operation.CallerOf(ctx).Level; level != operation.View {
			t.Errorf("the doctor runs with the access level %s", level)
		}
		return report.Diagnosis{Findings: found}, nil
	}
	a := New(Options{Self: helenus.HostID{2}, Members: members, Gossip: members, Interval: time.Hour, Now: time.Now,
		Node: operation.Handlers{operation.Doctor.By(doctor)}, Log: slog.New(slog.NewTextHandler(&log, nil)),
		Webhook: &Webhook{
			ReadFile: func(string) ([]byte, error) { return []byte(receiver.URL + "/secret\n"), nil },
			Dial: func(ctx context.Context, address string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", address)
			},
		}})
	state := &meta.State{ClusterName: "shop",
		Nodes: []*meta.Node{{HostID: helenus.HostID{1}}, {HostID: helenus.HostID{2}}}}
	down := []report.Finding{{Rule: "down", Severity: report.Critical, Nodes: []string{"n1"}, Problem: "<!here>\n."}}
	const appeared, cleared = "CRITICAL down on n1: &lt;!here&gt;", "CLEARED down on n1"
	for i, round := range []struct {
		found            []report.Finding
		rejects, standby bool
		post             string
		exported         float64
	}{
		{found: down},
		{},
		{found: down},
		{found: down, rejects: true, post: appeared, exported: 1},
		{found: down, post: appeared, exported: 1},
		{found: down, exported: 1},
		{post: cleared},
		{found: down},
		{found: down, post: appeared, exported: 1},
		{standby: true, post: cleared},
		{standby: true, found: down},
		{standby: true, found: down},
	} {
		found = round.found
		members.firstIsUp = round.standby
		if round.rejects {
			statuses <- http.StatusNotFound
		}
		a.began = time.Time{}
		if err := a.step(t.Context(), state); err != nil {
			t.Fatal(err)
		}
		post := ""
		if len(posts) > 0 {
			post = <-posts
		}
		if (post == "") != (round.post == "") || !strings.Contains(post, round.post) || strings.Count(post, "\n") > 1 {
			t.Errorf("round %d: posted %q, want %q", i, post, round.post)
		}
		var exported float64
		a.readFindings(func(v metrics.Value) { exported += v.Number })
		if exported != round.exported || (a.latest.Load() == nil) != round.standby {
			t.Errorf("round %d: exports %v findings of the run %v", i, exported, a.latest.Load())
		}
	}
	if text := log.String(); !strings.Contains(text, "404") || strings.Contains(text, "secret") {
		t.Errorf("log: %s", text)
	}
}
